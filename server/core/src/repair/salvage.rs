//! Salvage: reads the deltas that the log of a damaged database still holds, for a node that has
//! started anew without it.
//!
//! - Every row has a checksum, so a row that can be read is good, whatever lies around it.
//! - No error of the disk ends the salvage: it continues with the next readable row.
//! - Deltas are given in causal order, so that a node can apply them at once. Deltas that depend on
//!   unreadable ones come last.
//! - The index of the segments may be damaged too, so scans of the log find the epochs as well.
//! - One delta is in memory at a time, and the names of all origins and segments.

use crate::base::id::{Dot, OriginId, Seq, ShardId};
use crate::base::placement_name::PlacementName;
use crate::causal::delta::Delta;
use crate::causal::version_vector::VersionVector;
use crate::store::rows::{self, LogEpoch};
use crate::store::storage::{Read, Space, StorageError};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// The position of a row in one shard's log: its origin in the high half, its sequence in the low
/// half.
type LogPosition = u128;

/// Number of epochs in a row with an unreadable beginning after which the search for more ends.
const UNREADABLE_EPOCHS_MAX: u32 = 64;

/// An overview of the log of a damaged database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// The last readable delta of each origin, by shard.
    ends: BTreeMap<ShardId, BTreeMap<OriginId, Seq>>,
    /// The origins that may have deltas.
    origins: BTreeSet<OriginId>,
    /// The epochs that may have rows.
    epochs: BTreeSet<LogEpoch>,
    /// The first known delta of each origin in each epoch.
    firsts: BTreeMap<(ShardId, OriginId), BTreeMap<LogEpoch, Seq>>,
    /// The last deltas that had been cut off the logs; `None` if that cannot be read.
    low: Option<BTreeMap<(ShardId, OriginId), Seq>>,
    /// Number of readable deltas.
    pub readable: u64,
    /// Number of unreadable stretches, of whatever length.
    pub stretches: u64,
}

/// The result of salvaging one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Salvaged {
    /// The version vector of a node that has applied all deltas that it can.
    pub vector: VersionVector,
    /// Number of deltas that the node can apply.
    pub given: u64,
    /// Number of deltas that depend on unreadable ones.
    pub waiting: u64,
}

impl Survey {
    /// Starts a survey with the origins in the database's table. In a damaged part of the log,
    /// their rows can only be found by name.
    pub fn begin(disk: &dyn Read) -> Survey {
        let mut survey = Survey { epochs: epochs(disk), ..Survey::default() };
        // Scans find the segments after an error.
        let _damaged = rows::scan_segments(disk, &[], &[], &mut |segment| {
            survey.note_epoch(segment.shard, segment.epoch, segment.first);
            ControlFlow::Continue(())
        });
        // A damaged row only adds an origin without deltas, and the log has most of the origins
        // after an error.
        let _damaged = rows::scan_origins_unchecked(disk, &mut |origin| {
            survey.origins.insert(origin);
        });
        let mut low = BTreeMap::new();
        let noted = rows::scan_log_ranges(disk, &mut |shard, origin, stretch| {
            low.insert((shard, origin), stretch.low);
        });
        survey.low = noted.is_ok().then_some(low);
        survey
    }

    /// Scans the log of a shard, over unreadable stretches, and the deltas that were retained for a
    /// rebuild.
    pub fn look(&mut self, disk: &dyn Read, shard: ShardId) {
        // The log begins after the anchor, and has no notes on older origins.
        let anchored = rows::get_anchors(disk, shard).map(|(_, anchored)| anchored);
        if let (Ok(anchored), Some(low)) = (anchored, &mut self.low) {
            for last in anchored.iter() {
                let low = low.entry((shard, last.origin)).or_default();
                *low = last.seq.max(*low);
            }
        }
        let retained = rows::scan_retained(disk, shard, Dot::new(OriginId(0), 0), &mut |dot, delta| {
            if delta.is_some() {
                self.note(shard, dot);
            }
            ControlFlow::Continue(())
        });
        self.stretches += u64::from(retained.is_err());
        for epoch in self.epochs.clone() {
            self.look_at_epoch(disk, shard, epoch);
        }
    }

    fn look_at_epoch(&mut self, disk: &dyn Read, shard: ShardId, epoch: LogEpoch) {
        let prefix = &epoch.row(&shard.0.to_be_bytes());
        let mut next = Some(0);
        while let Some(from) = next {
            let mut last = None;
            let scanned = scan(disk, prefix, from, &mut |position, is_whole| {
                last = Some(position);
                // A damaged name may hold any sequence, and looking for all deltas up to it could
                // take forever.
                if is_whole() {
                    self.count(shard, dot_at(position));
                    self.note_epoch(shard, epoch, dot_at(position));
                }
                ControlFlow::Continue(())
            });
            if scanned.is_ok() {
                return;
            }
            self.stretches += 1;
            next = last.unwrap_or(from).checked_add(1).and_then(|after| first_readable(disk, prefix, after));
        }
    }

    fn count(&mut self, shard: ShardId, dot: Dot) {
        let low = self.low.as_ref().and_then(|low| low.get(&(shard, dot.origin))).copied().unwrap_or(0);
        self.readable += u64::from(dot.seq > low);
        self.note(shard, dot);
    }

    fn note(&mut self, shard: ShardId, dot: Dot) {
        self.origins.insert(dot.origin);
        let end = self.ends.entry(shard).or_default().entry(dot.origin).or_default();
        *end = dot.seq.max(*end);
    }

    fn note_epoch(&mut self, shard: ShardId, epoch: LogEpoch, dot: Dot) {
        let first = self.firsts.entry((shard, dot.origin)).or_default().entry(epoch).or_insert(dot.seq);
        *first = dot.seq.min(*first);
    }

    /// Returns the number of unreadable deltas: all that the database ever applied, without those
    /// that had been cut off. If these counts cannot be read, each unreadable stretch counts as one
    /// delta.
    pub fn unreadable(&self, disk: &dyn Read) -> u64 {
        let applied = rows::get_applied(disk).unwrap_or(0);
        let in_log =
            self.low.as_ref().map(|low| low.values().fold(applied, |left, low| left.saturating_sub(*low)));
        in_log.unwrap_or(0).saturating_sub(self.readable).max(self.stretches)
    }

    /// Calls `give` with each readable delta of a shard that `have` does not cover, until `give`
    /// breaks.
    ///
    /// # Errors
    /// None. The result is a break if `give` broke.
    pub fn give(
        &self,
        disk: &dyn Read,
        shard: ShardId,
        have: &VersionVector,
        give: &mut dyn FnMut(Delta) -> ControlFlow<()>,
    ) -> ControlFlow<(), Salvaged> {
        let mut found = Salvaged { vector: have.clone(), ..Salvaged::default() };
        loop {
            let before = found.given;
            for origin in &self.origins {
                while let Some(delta) = self.read(disk, shard, next_of(&found.vector, *origin))
                    && found.vector.includes(&delta.deps)
                {
                    found.vector.raise(delta.dot);
                    found.given += 1;
                    give(delta)?;
                }
            }
            if found.given == before {
                break;
            }
        }
        // A peer may have the deltas on which these depend.
        for (origin, end) in self.ends.get(&shard).into_iter().flatten() {
            for seq in next_of(&found.vector, *origin).seq..=*end {
                if let Some(delta) = self.read(disk, shard, Dot::new(*origin, seq)) {
                    found.waiting += 1;
                    give(delta)?;
                }
            }
        }
        ControlFlow::Continue(found)
    }

    /// Reads a delta from the log, or from the retained deltas; `None` if it is unreadable.
    fn read(&self, disk: &dyn Read, shard: ShardId, dot: Dot) -> Option<Delta> {
        let firsts = self.firsts.get(&(shard, dot.origin)).into_iter().flatten();
        let likely = firsts.clone().rfind(|(_, first)| **first <= dot.seq);
        let likely = likely.map_or(LogEpoch::NONE, |(epoch, _)| *epoch);
        // A scan may have missed the first rows of the next segment.
        let next = firsts.map(|(epoch, _)| *epoch).find(|epoch| *epoch > likely);
        let read_in = |epoch| rows::get_delta_in(disk, shard, epoch, dot).ok().flatten();
        let logged = read_in(likely).or_else(|| next.and_then(read_in));
        logged.or_else(|| rows::get_retained(disk, shard, dot).ok().flatten())
    }
}

/// Returns the placements of which the log may have deltas. The map may have lost them.
pub fn placements(disk: &dyn Read) -> Vec<PlacementName> {
    // A lost table of the log fails the search for every possible name, and looking for the shards
    // of them all takes many minutes. The row of the format shows that the notes were not lost.
    let opened = rows::get_residence(disk).ok().filter(|_| matches!(rows::get_format(disk), Ok(Some(_))));
    let opened = opened.map(|row| row.map(|(_, names)| names).unwrap_or_default());
    let may_have_deltas = |name: PlacementName, epoch: LogEpoch| {
        let from = epoch.row(&ShardId::at(Some(name), 0).0.to_be_bytes());
        let Ok(first) = first_row(disk, &epoch.row(&[]), &from) else {
            return opened.as_ref().is_none_or(|opened| opened.contains(&name));
        };
        let shard = first.as_ref().and_then(|row| LogEpoch::split(row).1.first_chunk());
        shard.is_some_and(|shard| ShardId(u16::from_be_bytes(*shard)).placement() == Some(name))
    };
    let epochs = epochs(disk);
    PlacementName::all().filter(|name| epochs.iter().any(|epoch| may_have_deltas(*name, *epoch))).collect()
}

/// Returns the epochs that may have rows: those that the index names, and those that scans find.
fn epochs(disk: &dyn Read) -> BTreeSet<LogEpoch> {
    let mut epochs = BTreeSet::from([LogEpoch::NONE]);
    let indexed = rows::scan_segments(disk, &[], &[], &mut |segment| {
        epochs.insert(segment.epoch);
        ControlFlow::Continue(())
    });
    let mut last = LogEpoch::NONE;
    let mut unreadable = 0;
    while unreadable < UNREADABLE_EPOCHS_MAX && last.after(1) > last {
        let first = first_row(disk, &[], &last.after(1).row(&[]));
        // Empty epochs fail at the damage of a later one, so only the last of them surely has rows.
        if first.is_ok() && unreadable > 0 {
            epochs.insert(last);
        }
        match first {
            Ok(None) => break,
            Ok(Some(mut row)) => {
                // A damaged key may end within its epoch. It lies just before the epoch that zeros
                // complete, and every scan from an earlier one would find it again.
                row.extend([0; size_of::<LogEpoch>()]);
                last = LogEpoch::split(&row).0.max(last.after(1));
                unreadable = 0;
                epochs.insert(last);
            }
            Err(_) => {
                last = last.after(1);
                unreadable += 1;
                // Without the index, any epoch that cannot be read may have rows.
                if indexed.is_err() {
                    epochs.insert(last);
                }
            }
        }
    }
    epochs
}

/// Returns the key of the first log row with a prefix, from a key on.
fn first_row(disk: &dyn Read, prefix: &[u8], from: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
    let mut first = None;
    disk.scan(Space::Log, prefix, from, &mut |row, _| {
        first = Some(row.to_vec());
        Ok(ControlFlow::Break(()))
    })?;
    Ok(first)
}

/// Returns the region in which the rows of placements were written, if that can be read.
pub fn region(disk: &dyn Read) -> Option<String> {
    Some(rows::get_residence(disk).ok()??.0)
}

fn next_of(vector: &VersionVector, origin: OriginId) -> Dot {
    Dot::new(origin, vector.at(origin).saturating_add(1))
}

/// Finds the first readable row from a position on, after the unreadable stretch there. Returns
/// `None` if there is none.
///
/// The steps double until a read succeeds. Then a binary search goes back to the end of the damage.
/// It may skip a few rows between two unreadable stretches.
fn first_readable(disk: &dyn Read, prefix: &[u8], from: LogPosition) -> Option<LogPosition> {
    let mut bad = None;
    let mut step = 1;
    let mut at = from;
    let mut good = loop {
        match first(disk, prefix, at) {
            Ok(found) => break (at, found),
            Err(_) if at == LogPosition::MAX => return None,
            Err(_) => {
                bad = Some(at);
                at = from.saturating_add(step);
                step = step.saturating_mul(2);
            }
        }
    };
    while let Some(low) = bad
        && good.0 - low > 1
    {
        let middle = low + (good.0 - low) / 2;
        match first(disk, prefix, middle) {
            Ok(found) => good = (middle, found),
            Err(_) => bad = Some(middle),
        }
    }
    good.1
}

/// Returns the position of the first row from a position on.
fn first(disk: &dyn Read, prefix: &[u8], from: LogPosition) -> Result<Option<LogPosition>, StorageError> {
    let mut first = None;
    scan(disk, prefix, from, &mut |position, _| {
        first = Some(position);
        ControlFlow::Break(())
    })?;
    Ok(first)
}

/// Called with the position of a row, and a check of its name and value.
type VisitRow<'a> = &'a mut dyn FnMut(LogPosition, &dyn Fn() -> bool) -> ControlFlow<()>;

/// Visits the rows with the prefix of a shard in an epoch, from a position on. Rows with a
/// malformed name are skipped.
fn scan(disk: &dyn Read, prefix: &[u8], from: LogPosition, visit: VisitRow<'_>) -> Result<(), StorageError> {
    let from = [prefix, &from.to_be_bytes()].concat();
    disk.scan(Space::Log, prefix, &from, &mut |row, value| {
        let position = row.get(prefix.len()..).and_then(|position| position.try_into().ok());
        let Some(position) = position else { return Ok(ControlFlow::Continue(())) };
        let is_whole = || rows::is_whole(Space::Log, row, value);
        Ok(visit(LogPosition::from_be_bytes(position), &is_whole))
    })
}

fn dot_at(position: LogPosition) -> Dot {
    Dot::new(OriginId((position >> 64) as u64), position as u64)
}

#[cfg(test)]
mod tests;
