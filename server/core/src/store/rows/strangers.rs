//! The row with the nodes that are no members, and whose writes this disk may have.

use super::keys;
use super::sealed::{get_row, put_row};
use crate::base::codec::{self, DecodeError, Reader};
use crate::base::expiry::ClusterTime;
use crate::base::id::NodeId;
use crate::store::storage::{Batch, Read, Space, StorageError};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

const ROW: [u8; 1] = [keys::META_STRANGERS];

/// Nodes that are no members, with the time at which each last came or went.
pub(crate) type Strangers = BTreeMap<NodeId, ClusterTime>;

/// Writes the row, or deletes it if there are no strangers.
pub(crate) fn put_strangers(batch: &mut Batch, strangers: &Strangers) {
    if strangers.is_empty() {
        return batch.delete(Space::Meta, ROW.to_vec());
    }
    let mut body = Vec::new();
    for (node, seen) in strangers {
        body.extend(node.0.to_be_bytes());
        codec::put_varint(&mut body, seen.0);
    }
    put_row(batch, Space::Meta, ROW.to_vec(), body);
}

pub(crate) fn get_strangers(disk: &dyn Read) -> Result<Strangers, StorageError> {
    Ok(get_row(disk, Space::Meta, &ROW, decode)?.unwrap_or_default())
}

fn decode(input: &mut Reader<'_>) -> Result<Strangers, DecodeError> {
    let mut strangers = Vec::new();
    while strangers.is_empty() || input.left() > 0 {
        strangers.push((NodeId(u128::from_be_bytes(input.array()?)), ClusterTime(input.varint()?)));
    }
    codec::ascending(&strangers, |(node, _)| *node, "strangers out of order")?;
    Ok(strangers.into_iter().collect())
}
