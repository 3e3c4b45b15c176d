//! The row with the placements whose shards this node has opened, and with its region.

use super::keys;
use super::sealed::{get_row, put_row};
use crate::base::codec::{self, DecodeError, Reader};
use crate::base::placement_name::PlacementName;
use crate::store::storage::{Batch, Read, Space, StorageError};
use alloc::string::String;
use alloc::vec::Vec;

const ROW: [u8; 1] = [keys::META_RESIDENCE];

/// The region of a node's last run, and the placements of which it may have rows, ascending.
pub(crate) type StoredResidence = (String, Vec<PlacementName>);

pub(crate) fn put_residence(batch: &mut Batch, region: &str, placements: &[PlacementName]) {
    let mut body = Vec::new();
    codec::put_bytes(&mut body, region.as_bytes());
    codec::put_list(&mut body, placements);
    put_row(batch, Space::Meta, ROW.to_vec(), body);
}

/// Reads the row. A node that has never heard of a placement has none.
pub(crate) fn get_residence(disk: &dyn Read) -> Result<Option<StoredResidence>, StorageError> {
    get_row(disk, Space::Meta, &ROW, decode)
}

fn decode(input: &mut Reader<'_>) -> Result<StoredResidence, DecodeError> {
    let (region, placements): StoredResidence = (input.text()?.into(), input.list(2)?);
    codec::ascending(&placements, |name| *name, "placements out of order")?;
    Ok((region, placements))
}
