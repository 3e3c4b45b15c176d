//! The delta log: it gives peers the deltas that they lack, in an order in which they can apply
//! them.
//!
//! For each origin the log holds all deltas after its *low mark*. Earlier ones were cut off, or
//! came by a repair and were never in the log. A peer that lacks them is told so
//! ([`Rest::Truncated`]), and repairs its replica. The log of each origin ends where the version
//! vector says, so the version vector is not stored: `log_ranges` finds it from the log.
//!
//! The answer to a pull holds as many deltas as fit, each after all that its author had seen. So
//! the receiver can apply them in order, and every answer brings progress. A peer with a full
//! version vector is not sent deltas that it could not count.
//!
//! The log is cut in two cases. Deltas that all members have are cut off when the log is longer
//! than it is kept for peers that lost some (`cut_acknowledged`). When the log is longer than its
//! limit, the oldest deltas are cut off, whoever lacks them (`cut`).

use crate::base::hlc::Hlc;
use crate::base::id::{Dot, OriginId, ShardId};
use crate::causal::delta::Delta;
use crate::causal::frontier::Frontier;
use crate::causal::version_vector::{ORIGINS_MAX, VersionVector};
use crate::store::rows::{self, LogEntry, LogEpoch, LogRange};
use crate::store::storage::{Overlay, Read, Space, StorageError};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// Bytes of one origin's log that [`cut`] reads at once.
const READ_AHEAD_BYTES: u64 = 16 << 10;

/// The beginnings and ends of the logs of a shard's origins.
pub(crate) struct LogRanges {
    /// The low marks: the last deltas that are not in the log.
    pub(crate) low: VersionVector,
    /// The ends, which are the version vector of the replica.
    pub(crate) ends: VersionVector,
    /// Origins whose log has rows before the low mark.
    pub(crate) garbage: BTreeSet<OriginId>,
    /// The frontier of the replica.
    pub(crate) frontier: Frontier,
}

/// Finds the beginnings and ends of a shard's logs. `noted` says how far each log once reached. A
/// log has no hole after its low mark, so a binary search finds its end without reading all of it.
/// `anchored` is what the anchor of the version vector covers; the log begins after that.
///
/// # Errors
/// [`StorageError`] when the disk cannot be read, or the log lacks what it is known to have had.
pub(crate) fn log_ranges(
    disk: &dyn Read,
    shard: ShardId,
    noted: &BTreeMap<OriginId, LogRange>,
    anchored: &VersionVector,
) -> Result<LogRanges, StorageError> {
    let mut origins: BTreeSet<OriginId> = noted.keys().copied().collect();
    let mut firsts = BTreeMap::new();
    let mut from = Some(OriginId(0));
    while let Some(first) = from.map(|from| rows::first_delta(disk, shard, from)).transpose()?.flatten() {
        origins.insert(first.origin);
        firsts.insert(first.origin, first.seq);
        from = first.origin.0.checked_add(1).map(OriginId);
    }
    let (mut low, mut ends) = (anchored.clone(), anchored.clone());
    let mut garbage = BTreeSet::new();
    let mut seen = anchored.anchored_past();
    for origin in origins {
        let LogRange { low: noted_low, reached, is_seen } = noted.get(&origin).copied().unwrap_or_default();
        let cut = noted_low.max(anchored.at(origin));
        let first = firsts.get(&origin).copied();
        let next = Dot::new(origin, cut + 1);
        if first.is_some_and(|first| first > cut) && !rows::has_delta(disk, shard, next)? {
            return Err(hole(next));
        }
        let known = Dot::new(origin, reached.max(cut));
        if known.seq > cut && !rows::has_delta(disk, shard, known)? {
            return Err(hole(known));
        }
        let end = if first.is_some() { end(disk, shard, known)? } else { known };
        low.cover(Dot::new(origin, cut));
        ends.cover(end);
        if is_seen && end.seq == reached {
            seen.cover(end);
        } else if end.seq > cut {
            seen.join(&seen_by(disk, shard, end)?);
        }
        garbage.extend(first.filter(|first| *first <= cut).map(|_| origin));
    }
    let frontier = Frontier::new(&ends, &seen);
    Ok(LogRanges { low, ends, garbage, frontier })
}

/// Returns the deltas of other origins that the author of a logged delta had seen, or none if the
/// row is damaged. The damage is reported when the row is needed.
pub(crate) fn seen_by(disk: &dyn Read, shard: ShardId, dot: Dot) -> Result<VersionVector, StorageError> {
    match rows::get_delta(disk, shard, dot) {
        Ok(delta) => Ok(delta.map(|delta| delta.deps).unwrap_or_default()),
        Err(StorageError::Io(error)) => Err(StorageError::Io(error)),
        Err(_) => Ok(VersionVector::default()),
    }
}

/// Returns the last delta of an origin's log. The log must have `known`, or be cut off there, and
/// have no hole after it.
fn end(disk: &dyn Read, shard: ShardId, known: Dot) -> Result<Dot, StorageError> {
    let has = |seq| rows::has_delta(disk, shard, Dot::new(known.origin, seq));
    let mut last = known.seq;
    let mut step = 1;
    // The steps double as far as the log goes, and then halve.
    while let Some(next) = last.checked_add(step)
        && has(next)?
    {
        last = next;
        step *= 2;
    }
    while step > 1 {
        step /= 2;
        if let Some(next) = last.checked_add(step)
            && has(next)?
        {
            last = next;
        }
    }
    Ok(Dot::new(known.origin, last))
}

/// The deltas that an answer leaves out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Rest {
    /// None: the answer has all that the peer lacks.
    #[default]
    None,
    /// Deltas that are in the log: pull again.
    More,
    /// Deltas that are not in the log: repair.
    Truncated,
}

/// Deltas for a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Missing {
    /// The deltas, in an order in which they can be applied.
    pub deltas: Vec<Delta>,
    /// The deltas that are left out.
    pub rest: Rest,
}

/// The range of a replica's log.
#[derive(Clone, Copy)]
pub struct Reach<'a> {
    /// The low marks: the last deltas that are not in the log.
    pub low: &'a VersionVector,
    /// The version vector of the replica, where the logs end.
    pub vector: &'a VersionVector,
}

impl Reach<'_> {
    /// Iterates over the first delta of each origin's log, if `upto` covers it.
    pub(crate) fn firsts(self, upto: &VersionVector) -> impl Iterator<Item = Dot> {
        // The log has no deltas of other origins.
        let firsts =
            self.vector.listed().map(move |last| Dot::new(last.origin, self.low.at(last.origin) + 1));
        firsts.filter(move |first| upto.covers(*first) && self.vector.covers(*first))
    }

    /// True if the log has all deltas that `have` does not cover.
    pub(crate) fn goes_on_after(&self, have: &VersionVector) -> bool {
        self.vector.later_than(have).all(|last| have.at(last.origin) >= self.low.at(last.origin))
    }
}

/// Returns deltas that a peer with the version vector `have` lacks: as many as fit into
/// `bytes_max`, but at least one if the log has any. A unit is not divided.
///
/// # Errors
/// [`StorageError`] when a row is damaged, or the log has a hole.
pub fn missing(
    disk: &dyn Read,
    shard: ShardId,
    reach: Reach<'_>,
    have: &VersionVector,
    bytes_max: usize,
) -> Result<Missing, StorageError> {
    let Reach { low, vector } = reach;
    let is_full = have.len() >= ORIGINS_MAX;
    let lacking = vector.later_than(have).filter(|last| !is_full || have.at(last.origin) > 0);
    let (wanted, cut): (Vec<Dot>, Vec<Dot>) =
        lacking.partition(|last| have.at(last.origin) >= low.at(last.origin));
    let mut found = Missing::default();
    let mut reached = have.clone();
    let mut bytes = 0;
    // The delta at which the last scan of each origin has ended, with its epoch. Until its
    // dependencies are met, another scan finds nothing, and each start of a node adds an origin.
    let mut waiting: Vec<Option<(Delta, LogEpoch)>> = alloc::vec![None; wanted.len()];
    loop {
        let before = found.deltas.len();
        for (last, waiting) in wanted.iter().zip(&mut waiting) {
            let next = Dot::new(last.origin, reached.at(last.origin) + 1);
            let ready = waiting.take_if(|(delta, _)| reached.includes(&delta.deps));
            if next.seq > last.seq || waiting.is_some() {
                continue;
            }
            let mut visit = |delta: Delta, epoch| {
                if !reached.includes(&delta.deps) {
                    *waiting = Some((delta, epoch));
                    return ControlFlow::Break(());
                }
                bytes += delta.size();
                if bytes > bytes_max && !found.deltas.is_empty() && !delta.continues {
                    found.rest = Rest::More;
                    return ControlFlow::Break(());
                }
                let is_last = delta.dot == *last;
                reached.raise(delta.dot);
                found.deltas.push(delta);
                if is_last { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            };
            let from = match ready {
                Some((delta, epoch)) => visit(delta, epoch).is_continue().then_some((epoch, next.seq + 1)),
                None => Some((rows::epoch_of(disk, shard, next)?, next.seq)),
            };
            if let Some((epoch, seq)) = from {
                rows::scan_deltas_from(disk, shard, epoch, Dot::new(last.origin, seq), &mut visit)?;
            }
            if found.rest == Rest::More {
                return Ok(found);
            }
            let reached = reached.at(last.origin);
            if waiting.is_none() && reached < last.seq {
                return Err(hole(Dot::new(last.origin, reached + 1)));
            }
        }
        if found.deltas.len() == before {
            let all = is_full || !cut.is_empty() || reached.includes(vector);
            assert!(all, "the log of {shard:?} has no causal order up to {vector:?}");
            found.rest = if cut.is_empty() { Rest::None } else { Rest::Truncated };
            return Ok(found);
        }
    }
}

fn hole(dot: Dot) -> StorageError {
    StorageError::Corrupt {
        space: Space::Log,
        key: dot.seq.to_be_bytes().to_vec(),
        why: "a delta that was applied is not in the log",
    }
}

// -- cutting --------------------------------------------------------------------------------------

/// The part of a log that is to be cut off.
#[derive(Clone, Copy)]
pub(crate) struct Cut<'a> {
    /// The last deltas that may be cut off.
    pub(crate) upto: &'a VersionVector,
    /// The latest stamp of a delta that may be cut off, in milliseconds since 1970.
    pub(crate) until_ms: u64,
    /// The time after which a stamp is of a wrong clock. Such a delta may be cut off too.
    pub(crate) ahead_ms: u64,
    /// Number of bytes to cut off.
    pub(crate) bytes: u64,
    /// Maximum number of rows to cut off at once.
    pub(crate) rows_max: usize,
    /// True if all members have these deltas. Then the oldest need not go first.
    pub(crate) acknowledged: bool,
    /// The epoch before which rows are not deleted, but left for the disk to drop with their epoch.
    pub(crate) leaves_before: LogEpoch,
}

impl Cut<'_> {
    fn takes(&self, stamp: Hlc) -> bool {
        stamp.ms() <= self.until_ms || stamp.ms() > self.ahead_ms
    }
}

/// Returns the deltas to cut off, the oldest first by their stamps, and the new low marks.
///
/// # Errors
/// [`StorageError`] when a row is damaged, or the log has a hole.
pub(crate) fn cut(
    rows: Overlay<'_>,
    shard: ShardId,
    reach: Reach<'_>,
    cut: Cut<'_>,
) -> Result<(Vec<LogEntry>, VersionVector), StorageError> {
    // Several origins take turns, so each is read only a little ahead.
    let ahead = Cut { bytes: cut.bytes.min(READ_AHEAD_BYTES), ..cut };
    let read_from = |first: Dot| {
        let mut front = VecDeque::new();
        scan_cut(rows, shard, reach, ahead, first, &mut |entry, hlc| front.push_back((hlc, entry)))?;
        Ok::<_, StorageError>(front)
    };
    let mut fronts = reach.firsts(cut.upto).map(read_from).collect::<Result<Vec<_>, _>>()?;
    let mut low = reach.low.clone();
    let mut found = Vec::new();
    let mut bytes = 0;
    while found.len() < cut.rows_max && bytes < cut.bytes {
        let filled = fronts.iter_mut().filter(|front| !front.is_empty());
        let Some(front) = filled.min_by_key(|front| (front[0].0, front[0].1.dot)) else { break };
        let (_, entry) = front.pop_front().expect("it is not empty");
        bytes += entry.bytes;
        found.push(entry);
        low.raise(entry.dot);
        if front.is_empty() {
            *front = read_from(Dot::new(entry.dot.origin, entry.dot.seq + 1))?;
        }
    }
    Ok((found, low))
}

/// Returns the deltas to cut off, and the new low marks. The origins are scanned one after the
/// other, which is faster than [`cut`]. Each loses at most one segment, so that all shards leave an
/// epoch at about the same time.
///
/// # Errors
/// [`StorageError`] when a row is damaged, or the log has a hole.
pub(crate) fn cut_acknowledged(
    rows: Overlay<'_>,
    shard: ShardId,
    reach: Reach<'_>,
    mut cut: Cut<'_>,
) -> Result<(Vec<LogEntry>, VersionVector), StorageError> {
    let mut low = reach.low.clone();
    let mut found = Vec::new();
    for first in reach.firsts(cut.upto) {
        if cut.rows_max == 0 || cut.bytes == 0 {
            break;
        }
        scan_cut(rows, shard, reach, cut, first, &mut |entry, _| {
            cut.rows_max -= 1;
            cut.bytes = cut.bytes.saturating_sub(entry.bytes);
            found.push(entry);
            low.raise(entry.dot);
        })?;
    }
    Ok((found, low))
}

/// Visits the deltas that a cut takes from one segment, beginning at `first`.
fn scan_cut(
    rows: Overlay<'_>,
    shard: ShardId,
    reach: Reach<'_>,
    cut: Cut<'_>,
    first: Dot,
    visit: &mut dyn FnMut(LogEntry, Hlc),
) -> Result<(), StorageError> {
    let last = cut.upto.at(first.origin).min(reach.vector.at(first.origin));
    if first.seq > last {
        return Ok(());
    }
    let mut is_logged = false;
    let (mut count, mut bytes) = (0, 0);
    rows::scan_stamps(&rows, shard, first, &mut |entry, hlc| {
        is_logged = true;
        if !cut.takes(hlc) {
            return ControlFlow::Break(());
        }
        visit(entry, hlc);
        count += 1;
        bytes += entry.bytes;
        let is_enough = count >= cut.rows_max || bytes >= cut.bytes || entry.dot.seq == last;
        if is_enough { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    if is_logged { Ok(()) } else { Err(hole(first)) }
}

/// Returns the epoch of the oldest delta in the log.
///
/// # Errors
/// [`StorageError`] when the disk cannot be read.
pub(crate) fn oldest_epoch(
    rows: Overlay<'_>,
    shard: ShardId,
    reach: Reach<'_>,
) -> Result<Option<LogEpoch>, StorageError> {
    let epochs = reach.firsts(reach.vector).map(|first| rows::epoch_of(&rows, shard, first));
    Ok(epochs.collect::<Result<Vec<_>, _>>()?.into_iter().min())
}

/// Returns the stamp of the oldest delta in the log that `upto` covers, in milliseconds since 1970.
///
/// # Errors
/// [`StorageError`] when a row is damaged, or the log has a hole.
pub(crate) fn oldest_ms(
    rows: Overlay<'_>,
    shard: ShardId,
    reach: Reach<'_>,
    upto: &VersionVector,
) -> Result<Option<u64>, StorageError> {
    reach.firsts(upto).try_fold(None, |oldest: Option<u64>, first| {
        let ms = rows::get_delta(&rows, shard, first)?.ok_or_else(|| hole(first))?.hlc.ms();
        Ok(Some(oldest.map_or(ms, |oldest| oldest.min(ms))))
    })
}

/// Returns up to `rows_max` deltas of an origin's log that lie before its low mark. A repair leaves
/// them behind.
///
/// # Errors
/// [`StorageError`] when the disk cannot be read.
pub(crate) fn garbage(
    rows: Overlay<'_>,
    shard: ShardId,
    low: Dot,
    rows_max: usize,
) -> Result<Vec<LogEntry>, StorageError> {
    let mut found = Vec::new();
    rows::scan_log(&rows, shard, Dot::new(low.origin, 0), &mut |entry, _, _| {
        if entry.dot.seq > low.seq || found.len() >= rows_max {
            return Ok(ControlFlow::Break(()));
        }
        found.push(entry);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}
