//! Salvage: reads the deltas that the log of a damaged database still holds, for a node that has
//! started anew without it.
//!
//! - Every row has a checksum, so a row that can be read is good, whatever lies around it.
//! - No error of the disk ends the salvage: it continues with the next readable row.
//! - Deltas are given in causal order, so that a node can apply them at once. Deltas that depend on
//!   unreadable ones come last.
//! - One delta is in memory at a time, and the names of all origins.

use crate::base::id::{Dot, OriginId, Seq, ShardId};
use crate::base::placement_name::PlacementName;
use crate::causal::delta::Delta;
use crate::causal::version_vector::VersionVector;
use crate::store::rows;
use crate::store::storage::{Read, Space, StorageError};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// The position of a row in one shard's log: its origin in the high half, its sequence in the low
/// half.
type LogPosition = u128;

/// An overview of the log of a damaged database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// The last readable delta of each origin, by shard.
    ends: BTreeMap<ShardId, BTreeMap<OriginId, Seq>>,
    /// The origins that may have deltas.
    origins: BTreeSet<OriginId>,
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
        let mut survey = Survey::default();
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
        let mut next = Some(0);
        while let Some(from) = next {
            let mut last = None;
            let scanned = scan(disk, shard, from, &mut |position, is_whole| {
                last = Some(position);
                // A damaged name may hold any sequence, and looking for all deltas up to it could
                // take forever.
                if is_whole() {
                    self.count(shard, dot_at(position));
                }
                ControlFlow::Continue(())
            });
            if scanned.is_ok() {
                return;
            }
            self.stretches += 1;
            next = last.unwrap_or(from).checked_add(1).and_then(|after| first_readable(disk, shard, after));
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
                while let Some(delta) = read(disk, shard, next_of(&found.vector, *origin))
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
                if let Some(delta) = read(disk, shard, Dot::new(*origin, seq)) {
                    found.waiting += 1;
                    give(delta)?;
                }
            }
        }
        ControlFlow::Continue(found)
    }
}

/// Returns the placements of which the log may have deltas. The map may have lost them.
pub fn placements(disk: &dyn Read) -> Vec<PlacementName> {
    let may_have_deltas = |name: &PlacementName| {
        let mut first = None;
        let from = ShardId::at(Some(*name), 0).0.to_be_bytes();
        let scanned = disk.scan(Space::Log, &[], &from, &mut |row, _| {
            first = row.first_chunk().and_then(|shard| ShardId(u16::from_be_bytes(*shard)).placement());
            Ok(ControlFlow::Break(()))
        });
        scanned.is_err() || first == Some(*name)
    };
    PlacementName::all().filter(may_have_deltas).collect()
}

/// Returns the region in which the rows of placements were written, if that can be read.
pub fn region(disk: &dyn Read) -> Option<String> {
    Some(rows::get_residence(disk).ok()??.0)
}

fn next_of(vector: &VersionVector, origin: OriginId) -> Dot {
    Dot::new(origin, vector.at(origin).saturating_add(1))
}

/// Reads a delta from the log, or from the retained deltas; `None` if it is unreadable.
fn read(disk: &dyn Read, shard: ShardId, dot: Dot) -> Option<Delta> {
    let logged = rows::get_delta(disk, shard, dot).ok().flatten();
    logged.or_else(|| rows::get_retained(disk, shard, dot).ok().flatten())
}

/// Finds the first readable row from a position on, after the unreadable stretch there. Returns
/// `None` if there is none.
///
/// The steps double until a read succeeds. Then a binary search goes back to the end of the damage.
/// It may skip a few rows between two unreadable stretches.
fn first_readable(disk: &dyn Read, shard: ShardId, from: LogPosition) -> Option<LogPosition> {
    let mut bad = None;
    let mut step = 1;
    let mut at = from;
    let mut good = loop {
        match first(disk, shard, at) {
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
        match first(disk, shard, middle) {
            Ok(found) => good = (middle, found),
            Err(_) => bad = Some(middle),
        }
    }
    good.1
}

/// Returns the position of the first row from a position on.
fn first(disk: &dyn Read, shard: ShardId, from: LogPosition) -> Result<Option<LogPosition>, StorageError> {
    let mut first = None;
    scan(disk, shard, from, &mut |position, _| {
        first = Some(position);
        ControlFlow::Break(())
    })?;
    Ok(first)
}

/// Called with the position of a row, and a check of its name and value.
type VisitRow<'a> = &'a mut dyn FnMut(LogPosition, &dyn Fn() -> bool) -> ControlFlow<()>;

/// Visits the rows of a shard's log from a position on. Rows with a malformed name are skipped.
fn scan(disk: &dyn Read, shard: ShardId, from: LogPosition, visit: VisitRow<'_>) -> Result<(), StorageError> {
    let prefix = shard.0.to_be_bytes();
    let from: Vec<u8> = prefix.into_iter().chain(from.to_be_bytes()).collect();
    disk.scan(Space::Log, &prefix, &from, &mut |row, value| {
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
mod tests {
    use super::*;
    use crate::base::codec::Encode as _;
    use crate::base::hlc::Hlc;
    use crate::base::name::{Bucket, Key};
    use crate::base::path::Path;
    use crate::causal::delta::{Change, Effect};
    use crate::store::merkle::{CountProgress, Seed};
    use crate::store::rows::Tally;
    use crate::store::storage::{Batch, MemStorage, Storage, Visit};
    use alloc::vec;
    use proptest::prelude::*;

    const SHARD: ShardId = ShardId(3);

    /// A disk with ranges of rows that neither a read nor a scan can pass.
    struct BadBlocks {
        disk: MemStorage,
        bad: Vec<(LogPosition, LogPosition)>,
    }

    fn broken() -> StorageError {
        StorageError::Io("a bad block".into())
    }

    impl BadBlocks {
        fn is_bad(&self, row: &[u8]) -> bool {
            let position = row.get(2..).and_then(|row| row.try_into().ok()).map(LogPosition::from_be_bytes);
            position.is_some_and(|at| self.bad.iter().any(|(first, last)| (*first..=*last).contains(&at)))
        }
    }

    impl Read for BadBlocks {
        fn look(
            &self,
            space: Space,
            key: &[u8],
            look: crate::store::storage::Look<'_>,
        ) -> Result<(), StorageError> {
            if self.is_bad(key) { Err(broken()) } else { self.disk.look(space, key, look) }
        }

        fn scan(
            &self,
            space: Space,
            prefix: &[u8],
            from: &[u8],
            visit: Visit<'_>,
        ) -> Result<(), StorageError> {
            if space == Space::Log && self.is_bad(from) {
                return Err(broken());
            }
            self.disk.scan(space, prefix, from, &mut |key, value| {
                if self.is_bad(key) { Err(broken()) } else { visit(key, value) }
            })
        }

        fn scan_back(
            &self,
            space: Space,
            prefix: &[u8],
            before: Option<&[u8]>,
            visit: Visit<'_>,
        ) -> Result<(), StorageError> {
            self.disk.scan_back(space, prefix, before, &mut |key, value| {
                if self.is_bad(key) { Err(broken()) } else { visit(key, value) }
            })
        }
    }

    fn position(origin: u64, seq: u64) -> LogPosition {
        (LogPosition::from(origin) << 64) + LogPosition::from(seq)
    }

    fn delta(origin: u64, seq: Seq, deps: &[(u64, Seq)]) -> Delta {
        let change = Change {
            bucket: Bucket::new("b").unwrap(),
            key: Key::new(b"k").unwrap(),
            effects: vec![(Path::default(), Effect::Clear { seen: None })],
            generation: Default::default(),
        };
        let deps = deps.iter().map(|(origin, seq)| Dot::new(OriginId(*origin), *seq)).collect();
        Delta::new(Dot::new(OriginId(origin), seq), deps, Hlc(seq), vec![change])
    }

    fn disk_with(deltas: &[Delta], bad: &[(LogPosition, LogPosition)]) -> BadBlocks {
        let mut disk = MemStorage::default();
        let mut batch = Batch::default();
        let mut tally = Tally::new(Seed(0), CountProgress::All, None);
        for delta in deltas {
            rows::put_delta(&mut batch, &mut tally, SHARD, delta);
        }
        rows::put_applied(&mut batch, deltas.len() as u64);
        disk.write(&batch).unwrap();
        BadBlocks { disk, bad: bad.to_vec() }
    }

    /// Salvages a disk. Returns the survey, the given deltas in order, and the result.
    fn salvage(disk: &BadBlocks, have: &[(u64, Seq)]) -> (Survey, Vec<(u64, Seq)>, Salvaged) {
        let have = have.iter().map(|(origin, seq)| Dot::new(OriginId(*origin), *seq)).collect();
        let mut survey = Survey::begin(disk);
        for shard in 0..5 {
            survey.look(disk, ShardId(shard));
        }
        let mut given = Vec::new();
        let done = survey.give(disk, SHARD, &have, &mut |delta| {
            given.push((delta.dot.origin.0, delta.dot.seq));
            ControlFlow::Continue(())
        });
        let ControlFlow::Continue(salvaged) = done else { panic!("nobody has broken off") };
        (survey, given, salvaged)
    }

    #[test]
    fn what_the_node_lacks_is_given_in_an_order_in_which_it_can_be_applied() {
        let deltas = [delta(1, 1, &[]), delta(1, 2, &[(2, 2)]), delta(2, 1, &[]), delta(2, 2, &[(1, 1)])];
        let disk = disk_with(&deltas, &[]);
        let (survey, given, salvaged) = salvage(&disk, &[(2, 1)]);
        assert_eq!(given, [(1, 1), (2, 2), (1, 2)]);
        assert_eq!((salvaged.given, salvaged.waiting), (3, 0));
        assert_eq!(
            salvaged.vector,
            [Dot::new(OriginId(1), 2), Dot::new(OriginId(2), 2)].into_iter().collect()
        );
        assert_eq!((survey.readable, survey.unreadable(&disk)), (4, 0));
    }

    #[test]
    fn damage_is_read_on_behind_and_counted() {
        let mut deltas: Vec<Delta> = (1..=9).map(|seq| delta(5, seq, &[])).collect();
        deltas.extend((1..=3).map(|seq| delta(u64::MAX, seq, &[])));
        // From within one origin's log into another's.
        let disk =
            disk_with(&deltas, &[(position(5, 3), position(5, 4)), (position(5, 8), position(u64::MAX, 1))]);
        let (survey, given, salvaged) = salvage(&disk, &[(5, 2)]);
        assert_eq!((survey.readable, survey.stretches, survey.unreadable(&disk)), (7, 2, 5));
        assert_eq!(given, [(5, 5), (5, 6), (5, 7), (u64::MAX, 2), (u64::MAX, 3)]);
        assert_eq!((salvaged.given, salvaged.waiting), (0, 5));
        // With what a peer had, they wait no longer.
        let (_, given, salvaged) = salvage(&disk, &[(5, 4), (u64::MAX, 1)]);
        assert_eq!(given, [(5, 5), (5, 6), (5, 7), (u64::MAX, 2), (u64::MAX, 3)]);
        assert_eq!((salvaged.given, salvaged.waiting), (5, 0));
    }

    #[test]
    fn what_had_been_cut_off_is_not_missed_and_what_was_held_is_given() {
        let mut disk = disk_with(&[delta(1, 3, &[]), delta(1, 4, &[])], &[]);
        let mut batch = Batch::default();
        rows::put_log_range(
            &mut batch,
            SHARD,
            OriginId(1),
            rows::LogRange { low: 2, reached: 4, ..Default::default() },
        );
        rows::put_applied(&mut batch, 4);
        rows::put_retained(&mut batch, SHARD, &delta(2, 1, &[(1, 3)]));
        disk.disk.write(&batch).unwrap();
        let (survey, given, salvaged) = salvage(&disk, &[(1, 2)]);
        assert_eq!((survey.readable, survey.unreadable(&disk)), (2, 0));
        assert_eq!(given, [(1, 3), (1, 4), (2, 1)]);
        assert_eq!((salvaged.given, salvaged.waiting), (3, 0));
    }

    #[test]
    fn a_name_that_is_damaged_is_not_followed() {
        // Two bits of a name are flipped: as many deltas as it says would take for ever to look
        // for.
        let mut disk = disk_with(&[delta(1, 1, &[]), delta(2, 1, &[])], &[]);
        let mut batch = Batch::default();
        for (space, row) in [
            (Space::Log, [&[0, 3][..], &[0, 0, 0, 0, 0, 0, 0, 2], &[0xff; 8]].concat()),
            (Space::Stage, [&[0, 3, 2][..], &[0, 0, 0, 0, 0, 0, 0, 2], &[0xff; 8]].concat()),
        ] {
            batch.put(space, row, delta(2, 2, &[]).to_bytes());
        }
        disk.disk.write(&batch).unwrap();
        let (survey, given, salvaged) = salvage(&disk, &[]);
        assert_eq!((given, salvaged.given, survey.readable), (vec![(1, 1), (2, 1)], 2, 2));
    }

    #[test]
    fn a_disk_that_reads_nothing_gives_nothing_and_ends() {
        let disk = disk_with(&[delta(1, 1, &[])], &[(0, LogPosition::MAX)]);
        let (survey, given, _) = salvage(&disk, &[]);
        assert_eq!((survey.readable, survey.stretches, given.len()), (0, 5, 0));
        assert_eq!(survey.unreadable(&disk), 5, "each shard's, as nothing says more");
    }

    /// Writes origins into the database's table, as a replica does with the first delta of each.
    fn name_origins(disk: &mut BadBlocks, named: impl Iterator<Item = OriginId>) {
        let mut batch = Batch::default();
        let mut origins = rows::Origins::default();
        for origin in named {
            origins.number(&mut batch, origin);
        }
        disk.disk.write(&batch).unwrap();
    }

    #[test]
    fn what_stands_between_two_stretches_of_damage_is_found_by_its_origins_name() {
        // A leap from the first stretch ends behind the second, and the way back leads to the
        // second's end.
        let deltas = [delta(0, 1, &[]), delta(2, 1, &[]), delta(3, 1, &[])];
        let mut disk =
            disk_with(&deltas, &[(position(2, 1), position(2, 2)), (position(3, 2), position(3, 2))]);
        assert_eq!(salvage(&disk, &[]).1, [(0, 1)], "nothing names the last");
        name_origins(&mut disk, deltas.iter().map(|delta| delta.dot.origin));
        assert_eq!(salvage(&disk, &[]).1, [(0, 1), (3, 1)]);
    }

    #[test]
    fn an_origin_that_only_the_table_names_is_found() {
        let mut disk = disk_with(&[delta(7, 1, &[])], &[]);
        name_origins(&mut disk, [OriginId(7)].into_iter());
        // Scans do not come as far, a read of the row does.
        disk.bad = vec![(0, position(7, 0)), (position(7, 2), LogPosition::MAX)];
        let (_, given, _) = salvage(&disk, &[]);
        assert_eq!(given, [(7, 1)]);
    }

    proptest! {
        #[test]
        fn all_that_can_be_applied_is_given_once_and_in_order(
            seen in proptest::collection::vec((0..4u64, any::<bool>()), 1..40),
            bad in proptest::collection::vec((0..4u64, 1..12u64, 0..4u64), 0..4),
        ) {
            // Authors that have seen everything before, or nothing of others.
            let mut deltas = Vec::new();
            let mut vector = VersionVector::default();
            for (origin, sees) in seen {
                let deps: Vec<(u64, Seq)> = vector.without(OriginId(origin)).iter().filter(|_| sees)
                    .map(|dot| (dot.origin.0, dot.seq)).collect();
                let next = next_of(&vector, OriginId(origin));
                vector.raise(next);
                deltas.push(delta(origin, next.seq, &deps));
            }
            let bad: Vec<(LogPosition, LogPosition)> =
                bad.iter().map(|(origin, seq, more)| (position(*origin, *seq), position(*origin, seq + more))).collect();
            let mut disk = disk_with(&deltas, &bad);
            name_origins(&mut disk, vector.iter().map(|dot| dot.origin));
            let (_, given, salvaged) = salvage(&disk, &[]);
            let mut expected = VersionVector::default();
            for delta in &deltas {
                let row = rows::get_delta(&disk, SHARD, delta.dot);
                if row.is_ok() && next_of(&expected, delta.dot.origin) == delta.dot
                    && expected.includes(&delta.deps) {
                    expected.raise(delta.dot);
                }
            }
            prop_assert_eq!(&salvaged.vector, &expected);
            let mut applied = VersionVector::default();
            for (origin, seq) in &given[..salvaged.given as usize] {
                let dot = Dot::new(OriginId(*origin), *seq);
                let delta = deltas.iter().find(|delta| delta.dot == dot).unwrap();
                prop_assert!(applied.includes(&delta.deps));
                prop_assert!(applied.advance(dot).is_ok());
            }
            prop_assert_eq!(applied, expected);
            let unique: BTreeSet<_> = given.iter().collect();
            prop_assert_eq!(unique.len(), given.len());
        }
    }
}
