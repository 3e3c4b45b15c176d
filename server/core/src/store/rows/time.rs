//! The row with the last confirmed cluster time.

use super::keys;
use super::sealed::{get_row, put_row};
use crate::base::codec;
use crate::base::expiry::ClusterTime;
use crate::store::storage::{Batch, Read, Space, StorageError};
use alloc::vec::Vec;

const ROW: [u8; 1] = [keys::META_TIME];

/// Writes the row, or deletes it if there is no time.
pub(crate) fn put_time(batch: &mut Batch, time: Option<ClusterTime>) {
    let Some(time) = time else { return batch.delete(Space::Meta, ROW.to_vec()) };
    let mut body = Vec::new();
    codec::put_varint(&mut body, time.0);
    put_row(batch, Space::Meta, ROW.to_vec(), body);
}

pub(crate) fn get_time(disk: &dyn Read) -> Result<Option<ClusterTime>, StorageError> {
    get_row(disk, Space::Meta, &ROW, |input| input.varint().map(ClusterTime))
}
