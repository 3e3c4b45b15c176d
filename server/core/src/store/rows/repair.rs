//! Rows of repairs and rebuilds: the state of a replica that is out of service, staged rows,
//! retained deltas, and Merkle trees.

use super::keys;
use super::log::{open_delta, scan_logs};
use super::sealed::{corrupt, open_row, put_row};
use super::segments::scan_segments;
use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::id::{Dot, ShardId};
use crate::causal::delta::Delta;
use crate::causal::version_vector::{Anchors, VersionVector};
use crate::store::merkle::{LEAVES, NodeIndex, Tree};
use crate::store::storage::{Batch, Read, Space, StorageError, prefix_end};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// The state of a replica that is out of service. It is stored where it must survive a restart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StoredStatus {
    /// A row is damaged while a repair was only partly installed. The replica had applied this
    /// vector.
    Damaged(VersionVector),
    /// The replica deletes its own rows, to install the staged ones.
    Emptying {
        /// The vector of the replica before that.
        had: VersionVector,
        /// The vector of the source of the staged rows.
        theirs: VersionVector,
    },
    /// The staged rows are being installed.
    Installing {
        /// The vector of their source.
        theirs: VersionVector,
        /// The vector of the replica before it was emptied, if it was.
        had: Option<VersionVector>,
    },
    /// The replica applies the deltas that it had retained from its log. This is its vector before
    /// it was emptied.
    Filling(VersionVector),
    /// All rows of the shard are being deleted, because other nodes hold it.
    Leaving,
}

impl StoredStatus {
    /// Looks up the anchors of the vectors.
    pub(crate) fn look_up(&mut self, anchors: &Anchors) {
        let vectors = match self {
            StoredStatus::Damaged(had) | StoredStatus::Filling(had) => [Some(had), None],
            StoredStatus::Emptying { had, theirs } => [Some(had), Some(theirs)],
            StoredStatus::Installing { theirs, had } => [Some(theirs), had.as_mut()],
            StoredStatus::Leaving => [None, None],
        };
        for vector in vectors.into_iter().flatten() {
            anchors.look_up(vector);
        }
    }
}

const DAMAGED: u8 = 1;
const EMPTYING: u8 = 2;
const INSTALLING: u8 = 3;
const REPLACING: u8 = 4;
const FILLING: u8 = 5;
const LEAVING: u8 = 6;

pub(crate) fn put_status(batch: &mut Batch, shard: ShardId, stored_status: &StoredStatus) {
    let (kind, vectors) = match stored_status {
        StoredStatus::Damaged(had) => (DAMAGED, [Some(had), None]),
        StoredStatus::Emptying { had, theirs } => (EMPTYING, [Some(had), Some(theirs)]),
        StoredStatus::Installing { theirs, had: None } => (INSTALLING, [Some(theirs), None]),
        StoredStatus::Installing { theirs, had: Some(had) } => (REPLACING, [Some(had), Some(theirs)]),
        StoredStatus::Filling(had) => (FILLING, [Some(had), None]),
        StoredStatus::Leaving => (LEAVING, [None, None]),
    };
    let mut body = alloc::vec![kind];
    vectors.into_iter().flatten().for_each(|vector| vector.encode(&mut body));
    put_row(batch, Space::Meta, keys::shard_row(keys::META_STATUS, shard), body);
}

fn decode_status(input: &mut Reader<'_>) -> Result<StoredStatus, DecodeError> {
    let kind = input.u8()?;
    if kind == LEAVING {
        return Ok(StoredStatus::Leaving);
    }
    let first = VersionVector::decode(input)?;
    match kind {
        DAMAGED => Ok(StoredStatus::Damaged(first)),
        EMPTYING => Ok(StoredStatus::Emptying { had: first, theirs: VersionVector::decode(input)? }),
        INSTALLING => Ok(StoredStatus::Installing { theirs: first, had: None }),
        REPLACING => Ok(StoredStatus::Installing { theirs: VersionVector::decode(input)?, had: Some(first) }),
        FILLING => Ok(StoredStatus::Filling(first)),
        tag => Err(DecodeError::Tag { what: "state of a replica", tag }),
    }
}

pub(crate) fn delete_status(batch: &mut Batch, shard: ShardId) {
    batch.delete(Space::Meta, keys::shard_row(keys::META_STATUS, shard));
}

pub(crate) fn get_status(disk: &dyn Read, shard: ShardId) -> Result<Option<StoredStatus>, StorageError> {
    let row = keys::shard_row(keys::META_STATUS, shard);
    let value = disk.get(Space::Meta, &row)?;
    value.map(|value| open_row(Space::Meta, &row, &value, decode_status)).transpose()
}

// -- staged rows ----------------------------------------------------------------------------------

/// Stages the content of a row at the source in canonical form, or `None` if the source has no such
/// row.
pub(crate) fn put_staged(
    batch: &mut Batch,
    shard: ShardId,
    space: Space,
    row: &[u8],
    canonical: Option<&[u8]>,
) {
    let body = canonical.unwrap_or_default().to_vec();
    put_row(batch, Space::Stage, keys::staged_row(shard, space, row), body);
}

/// True if there is staged content for a row.
pub(crate) fn is_staged(
    disk: &dyn Read,
    shard: ShardId,
    space: Space,
    row: &[u8],
) -> Result<bool, StorageError> {
    Ok(disk.get(Space::Stage, &keys::staged_row(shard, space, row))?.is_some())
}

/// A staged row.
pub(crate) struct StagedRow {
    pub(crate) space: Space,
    pub(crate) row: Vec<u8>,
    /// The content at the source, or `None` if the source has no such row.
    pub(crate) canonical: Option<Vec<u8>>,
}

/// A limit for reading rows. The row that reaches either number is the last one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScanLimit {
    pub(crate) rows: usize,
    pub(crate) bytes: usize,
}

impl ScanLimit {
    /// Limits the number of rows, and the bytes to those of a portion.
    pub(crate) fn rows(rows: usize) -> ScanLimit {
        ScanLimit { rows, bytes: PORTION_BYTES_MAX }
    }

    /// Counts a row. Breaks if the limit is reached.
    pub(crate) fn count(&mut self, bytes: usize) -> ControlFlow<()> {
        self.rows = self.rows.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
        if self.rows == 0 || self.bytes == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}

/// Maximum number of bytes that one portion of background work reads into memory, not counting the
/// last row.
const PORTION_BYTES_MAX: usize = 4 << 20;

/// Reads the first staged rows of a shard, and returns whether there are more.
pub(crate) fn first_staged(
    disk: &dyn Read,
    shard: ShardId,
    mut limit: ScanLimit,
) -> Result<(Vec<StagedRow>, bool), StorageError> {
    let prefix = stage_prefix(shard, keys::STAGED);
    let mut found = Vec::new();
    let mut more = false;
    let mut full = false;
    disk.scan(Space::Stage, &prefix, &[], &mut |row, value| {
        more = full;
        if full {
            return Ok(ControlFlow::Break(()));
        }
        let canonical = open_row(Space::Stage, row, value, |input| {
            let bytes = input.take(input.left())?;
            Ok((!bytes.is_empty()).then(|| bytes.to_vec()))
        })?;
        let space = row.get(3).and_then(|number| Space::numbered(*number));
        let space = space.ok_or_else(|| corrupt(Space::Stage, row, "invalid staged row"))?;
        found.push(StagedRow { space, row: row[4..].to_vec(), canonical });
        full = limit.count(row.len() + value.len()).is_break();
        Ok(ControlFlow::Continue(()))
    })?;
    Ok((found, more))
}

pub(crate) fn delete_staged(batch: &mut Batch, shard: ShardId, space: Space, row: &[u8]) {
    batch.delete(Space::Stage, keys::staged_row(shard, space, row));
}

fn stage_prefix(shard: ShardId, kind: u8) -> [u8; 3] {
    let [high, low] = shard.0.to_be_bytes();
    [high, low, kind]
}

/// Returns the keys of the first rows of a kind, at most `rows_max`. Their values are not decoded.
pub(crate) fn rows_first(
    disk: &dyn Read,
    shard: ShardId,
    what: Remove,
    rows_max: usize,
) -> Result<(Space, Vec<Vec<u8>>), StorageError> {
    let (space, prefix) = match what {
        Remove::Staged => (Space::Stage, stage_prefix(shard, keys::STAGED).to_vec()),
        Remove::Former => (Space::Stage, stage_prefix(shard, keys::FORMER).to_vec()),
        Remove::Counts => (Space::Meta, keys::shard_row(keys::META_COUNTS, shard)),
        Remove::Segments => (Space::Meta, keys::shard_row(keys::META_SEGMENT, shard)),
        Remove::Heads => (Space::Head, keys::shard_prefix(shard).to_vec()),
        Remove::Cells => (Space::Cell, keys::shard_prefix(shard).to_vec()),
    };
    let mut found = Vec::new();
    disk.scan(space, &prefix, &[], &mut |row, _| {
        found.push(row.to_vec());
        Ok(if found.len() >= rows_max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    Ok((space, found))
}

/// Returns the next rows of a shard in all spaces, at most `rows_max`, except for the state of the
/// replica. They come after the row `last`, since a scan of deleted rows takes time too.
pub(crate) fn rows_of_shard(
    disk: &dyn Read,
    shard: ShardId,
    last: Option<&(Space, Vec<u8>)>,
    rows_max: usize,
) -> Result<Vec<(Space, Vec<u8>)>, StorageError> {
    let of_space = |space| (space, keys::shard_prefix(shard).to_vec());
    let of_kind = |kind| (Space::Meta, keys::shard_row(kind, shard));
    let kinds = [
        keys::META_LOG_RANGE,
        keys::META_TREE,
        keys::META_RANGE_TOMBSTONE,
        keys::META_EXPIRY,
        keys::META_LEFTOVER,
        keys::META_INDEXED,
        keys::META_ANCHORED,
        keys::META_ANCHOR,
        keys::META_COUNTS,
        keys::META_WIPE,
        keys::META_SEGMENT,
    ];
    let spaces = [Space::Head, Space::Cell, Space::Log, Space::Stage];
    // The segments are deleted after the rows of their epochs.
    let mut epochs = BTreeSet::new();
    scan_segments(disk, &keys::shard_prefix(shard), &[], &mut |segment| {
        epochs.insert(segment.epoch);
        ControlFlow::Continue(())
    })?;
    let logs = epochs.into_iter().map(|epoch| (Space::Log, epoch.row(&keys::shard_prefix(shard))));
    let mut found = Vec::new();
    let has_last = |(space, prefix): &(Space, Vec<u8>)| {
        last.is_none_or(|(last_space, row)| last_space == space && row.starts_with(prefix))
    };
    let parts = spaces.map(of_space).into_iter().chain(logs).chain(kinds.map(of_kind));
    for (space, prefix) in parts.skip_while(|part| !has_last(part)) {
        if found.len() < rows_max {
            let from = last.filter(|_| has_last(&(space, prefix.clone()))).map_or(&[][..], |(_, row)| row);
            disk.scan(space, &prefix, from, &mut |row, _| {
                found.push((space, row.to_vec()));
                let is_full = found.len() >= rows_max;
                Ok(if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
            })?;
        }
    }
    Ok(found)
}

/// The kinds of rows that are removed in portions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Remove {
    Staged,
    Former,
    Counts,
    Segments,
    Heads,
    Cells,
}

// -- retained deltas ------------------------------------------------------------------------------

/// A log row with its delta, or with `None` if the delta cannot be read.
pub(crate) type LogRow = (Vec<u8>, Option<Delta>);

/// Reads the first rows of a shard's log.
pub(crate) fn log_first(
    disk: &dyn Read,
    shard: ShardId,
    mut limit: ScanLimit,
) -> Result<Vec<LogRow>, StorageError> {
    let mut found = Vec::new();
    scan_logs(disk, shard, &[], &mut |entry, row, value| {
        found.push((row.to_vec(), open_delta(entry.dot, row, value).ok()));
        Ok(limit.count(row.len() + value.len()))
    })?;
    Ok(found)
}

/// Retains a delta.
pub(crate) fn put_retained(batch: &mut Batch, shard: ShardId, delta: &Delta) {
    put_row(batch, Space::Stage, keys::retained_row(shard, delta.dot), delta.to_bytes());
}

/// Visits the retained deltas of a shard from `from` on, ascending by origin and sequence. A delta
/// that cannot be read is `None`.
pub(crate) fn scan_retained(
    disk: &dyn Read,
    shard: ShardId,
    from: Dot,
    visit: &mut dyn FnMut(Dot, Option<Delta>) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    let prefix = stage_prefix(shard, keys::RETAINED);
    disk.scan(Space::Stage, &prefix, &keys::retained_row(shard, from), &mut |row, value| {
        let name = row.get(1..).and_then(keys::log_dot);
        let dot = name.ok_or_else(|| corrupt(Space::Stage, row, "invalid delta name in key"))?;
        let delta = open_row(Space::Stage, row, value, Delta::decode).ok();
        Ok(visit(dot, delta.filter(|delta| delta.dot == dot)))
    })
}

/// Reads a retained delta.
pub(crate) fn get_retained(disk: &dyn Read, shard: ShardId, dot: Dot) -> Result<Option<Delta>, StorageError> {
    let row = keys::retained_row(shard, dot);
    let value = disk.get(Space::Stage, &row)?;
    let delta = value.map(|value| open_row(Space::Stage, &row, &value, Delta::decode)).transpose()?;
    match delta {
        Some(delta) if delta.dot != dot => Err(corrupt(Space::Stage, &row, "delta with another name")),
        delta => Ok(delta),
    }
}

pub(crate) fn delete_retained(batch: &mut Batch, shard: ShardId, dot: Dot) {
    batch.delete(Space::Stage, keys::retained_row(shard, dot));
    batch.keep();
}

/// Returns the shards that have staged rows, and those that have retained deltas or former slots.
pub(crate) fn staged_shards(disk: &dyn Read) -> Result<[BTreeSet<ShardId>; 2], StorageError> {
    let mut found = [BTreeSet::new(), BTreeSet::new()];
    let mut from = Some(Vec::new());
    while let Some(first) = from {
        let mut next = None;
        disk.scan(Space::Stage, &[], &first, &mut |row, _| {
            let of = row.first_chunk::<3>().filter(|[.., kind]| (keys::STAGED..=keys::FORMER).contains(kind));
            next = Some(*of.ok_or_else(|| corrupt(Space::Stage, row, "unknown kind of staged row"))?);
            Ok(ControlFlow::Break(()))
        })?;
        let Some([high, low, kind]) = next else { break };
        let shard = ShardId(u16::from_be_bytes([high, low]));
        found[usize::from(kind != keys::STAGED)].insert(shard);
        from = prefix_end(&[high, low, kind]);
    }
    Ok(found)
}

// -- Merkle trees ---------------------------------------------------------------------------------

/// A Merkle tree, with the version vector and the size of the log at that time.
pub(crate) struct KeptTree {
    pub(crate) vector: VersionVector,
    pub(crate) log_bytes: u64,
    pub(crate) tree: Tree,
}

pub(crate) fn put_tree(batch: &mut Batch, shard: ShardId, kept: &KeptTree) {
    let mut body = Vec::new();
    kept.vector.encode(&mut body);
    codec::put_varint(&mut body, kept.log_bytes);
    for (leaf, sum) in kept.tree.leaves() {
        body.extend_from_slice(&leaf.to_be_bytes());
        body.extend_from_slice(&sum.to_be_bytes());
    }
    put_row(batch, Space::Meta, keys::shard_row(keys::META_TREE, shard), body);
}

pub(crate) fn delete_tree(batch: &mut Batch, shard: ShardId) {
    batch.delete(Space::Meta, keys::shard_row(keys::META_TREE, shard));
}

/// Reads the stored Merkle tree. If it cannot be read, this returns `None` and the tree is rebuilt
/// from the rows.
pub(crate) fn get_tree(disk: &dyn Read, shard: ShardId) -> Result<Option<KeptTree>, StorageError> {
    let row = keys::shard_row(keys::META_TREE, shard);
    let value = disk.get(Space::Meta, &row)?;
    Ok(value.and_then(|value| open_row(Space::Meta, &row, &value, decode_tree).ok()))
}

fn decode_tree(input: &mut Reader<'_>) -> Result<KeptTree, DecodeError> {
    let vector = VersionVector::decode(input)?;
    let log_bytes = input.varint()?;
    let mut leaves = Vec::new();
    while input.left() > 0 {
        let leaf = NodeIndex::from_be_bytes(input.array()?);
        if usize::from(leaf) >= LEAVES {
            return Err(DecodeError::Invalid("tree: unknown leaf"));
        }
        match u128::from_be_bytes(input.array()?) {
            0 => return Err(DecodeError::Invalid("tree: empty leaf")),
            sum => leaves.push((leaf, sum)),
        }
    }
    codec::ascending(&leaves, |(leaf, _)| *leaf, "tree: leaves ascend")?;
    Ok(KeptTree { vector, log_bytes, tree: Tree::of_leaves(leaves) })
}
