//! The log as a disk has it, decoded without the code of core.

use meridian_core::base::id::{Dot, OriginId, ShardId};
use meridian_core::store::rows::{self, LogEpoch};
use meridian_core::store::storage::{Batch, Read, Space, Storage};
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// The first byte of the row of a segment.
const SEGMENT: u8 = 0x1b;
/// Number of bytes of the name of a delta, which ends the key of its row.
const NAME_BYTES: usize = 18;

/// A row of the log.
pub struct LoggedRow {
    /// The shard of the delta.
    pub shard: ShardId,
    /// The dot of the delta.
    pub dot: Dot,
    /// The bytes that count for the size of the log.
    pub bytes: u64,
}

/// Returns the shard and the dot in the key of a log row.
pub fn name_of(key: &[u8]) -> (ShardId, Dot) {
    let name = &key[key.len() - NAME_BYTES..];
    let number = |at: usize| u64::from_be_bytes(name[at..at + 8].try_into().expect("eight bytes"));
    (ShardId(u16::from_be_bytes([name[0], name[1]])), Dot::new(OriginId(number(2)), number(10)))
}

/// Returns the epoch in the key of a log row; 0 if it has none.
fn epoch_of(key: &[u8]) -> u32 {
    key[..key.len() - NAME_BYTES].last_chunk().map_or(0, |epoch| u32::from_be_bytes(*epoch))
}

/// Returns the rows of the log by shard and dot, without those that a cut has left in old epochs.
pub fn rows(disk: &dyn Read) -> Vec<LoggedRow> {
    let mut segments = BTreeMap::new();
    let scanned = disk.scan(Space::Meta, &[SEGMENT], &[], &mut |key, _| {
        let (name, epoch) = key.split_last_chunk().expect("a segment has an epoch");
        segments.insert(name_of(name), u32::from_be_bytes(*epoch));
        Ok(ControlFlow::Continue(()))
    });
    scanned.expect("a healthy disk");
    let mut found = Vec::new();
    let scanned = disk.scan(Space::Log, &[], &[], &mut |key, value| {
        let (shard, dot) = name_of(key);
        let segment = segments.range((shard, Dot::new(dot.origin, 0))..=(shard, dot)).next_back();
        if segment.map_or(0, |(_, epoch)| *epoch) == epoch_of(key) {
            found.push(LoggedRow { shard, dot, bytes: (NAME_BYTES + value.len()) as u64 });
        }
        Ok(ControlFlow::Continue(()))
    });
    scanned.expect("a healthy disk");
    found.sort_by_key(|row| (row.shard, row.dot));
    found
}

/// Returns the number of deltas and segments that a batch deletes.
pub fn deletions(batch: &Batch) -> u64 {
    let is_of_log = |space, key: &[u8]| space == Space::Log || space == Space::Meta && key[0] == SEGMENT;
    batch.iter().filter(|(space, key, value)| value.is_none() && is_of_log(*space, key)).count() as u64
}

/// Drops rows of the epochs that a synced disk does not need, as a database may. Every second row
/// of the last such epoch stays. Returns the number of dropped rows.
pub fn drop_old_epochs(disk: &mut impl Storage) -> u64 {
    // Like the server, this drops nothing while the row of the open epoch is damaged.
    let Ok(LogEpoch(oldest)) = rows::oldest_epoch(disk) else { return 0 };
    let mut batch = Batch::default();
    let scanned = disk.scan(Space::Log, &[0xff], &[], &mut |key, _| {
        if epoch_of(key) >= oldest {
            return Ok(ControlFlow::Break(()));
        }
        if epoch_of(key) + 1 < oldest || name_of(key).1.seq.is_multiple_of(2) {
            batch.delete(Space::Log, key.to_vec());
        }
        Ok(ControlFlow::Continue(()))
    });
    scanned.expect("a healthy disk");
    if !batch.is_empty() {
        disk.write(&batch).and_then(|()| disk.sync()).expect("a healthy disk");
    }
    batch.len() as u64
}
