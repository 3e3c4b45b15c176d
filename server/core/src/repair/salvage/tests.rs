//! Tests of the salvage, on disks with unreadable stretches.

use super::*;
use crate::base::codec::Encode as _;
use crate::base::hlc::Hlc;
use crate::base::name::{Bucket, Key, ShardCount};
use crate::base::path::Path;
use crate::causal::delta::{Change, Effect};
use crate::store::merkle::{CountProgress, Seed};
use crate::store::rows::Tally;
use crate::store::storage::{Batch, Look, MemStorage, Storage, Visit};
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
        let (_, row) = LogEpoch::split(row);
        let position = row.get(2..).and_then(|row| row.try_into().ok()).map(LogPosition::from_be_bytes);
        position.is_some_and(|at| self.bad.iter().any(|(first, last)| (*first..=*last).contains(&at)))
    }
}

impl Read for BadBlocks {
    fn look(&self, space: Space, key: &[u8], look: Look<'_>) -> Result<(), StorageError> {
        if self.is_bad(key) { Err(broken()) } else { self.disk.look(space, key, look) }
    }

    fn scan(&self, space: Space, prefix: &[u8], from: &[u8], visit: Visit<'_>) -> Result<(), StorageError> {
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
        rows::put_delta(&mut batch, &mut tally, SHARD, LogEpoch::NONE, delta);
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
    assert_eq!(salvaged.vector, [Dot::new(OriginId(1), 2), Dot::new(OriginId(2), 2)].into_iter().collect());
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
fn a_key_that_ends_within_its_epoch_costs_one_step_and_hides_no_delta() {
    let mut disk = disk_with(&[], &[]);
    let mut batch = Batch::default();
    let mut tally = Tally::new(Seed(0), CountProgress::All, None);
    for (seq, epoch) in [(1, 7), (2, 0x100), (3, 0x101)] {
        rows::put_delta(&mut batch, &mut tally, SHARD, LogEpoch(epoch), &delta(1, seq, &[]));
    }
    for row in [&[0xff, 0, 0, 1][..], &[0xff, 0, 1], &[0xff, 0xff]] {
        batch.put(Space::Log, row.to_vec(), Vec::new());
    }
    disk.disk.write(&batch).unwrap();
    let (survey, given, _) = salvage(&disk, &[]);
    assert_eq!(given, [(1, 1), (1, 2), (1, 3)]);
    assert_eq!(survey.epochs, [0, 7, 0x100, 0x101, 0x1_0000, 0xff00_0000].map(LogEpoch).into());
}

#[test]
fn deltas_are_found_in_their_epochs_without_the_index() {
    let mut disk = disk_with(&[delta(1, 1, &[]), delta(1, 2, &[])], &[(position(1, 6), position(1, 6))]);
    let mut batch = Batch::default();
    let mut tally = Tally::new(Seed(0), CountProgress::All, None);
    for (seq, epoch) in [(3, 1), (4, 1), (5, 700), (6, 701), (7, 701)] {
        rows::put_delta(&mut batch, &mut tally, SHARD, LogEpoch(epoch), &delta(1, seq, &[]));
    }
    let name = PlacementName::new(b"eu").unwrap();
    rows::put_delta(&mut batch, &mut tally, ShardId::at(Some(name), 3), LogEpoch(701), &delta(1, 1, &[]));
    disk.disk.write(&batch).unwrap();
    let (_, given, salvaged) = salvage(&disk, &[]);
    assert_eq!(given, [1, 2, 3, 4, 5, 7].map(|seq| (1, seq)));
    assert_eq!((salvaged.given, salvaged.waiting), (5, 1));
    assert_eq!(placements(&disk), [name]);
}

#[test]
fn an_unreadable_log_may_have_only_the_placements_that_were_opened() {
    struct LostLog(MemStorage);
    impl Read for LostLog {
        fn look(&self, space: Space, key: &[u8], look: Look<'_>) -> Result<(), StorageError> {
            self.0.look(space, key, look)
        }

        fn scan(
            &self,
            space: Space,
            prefix: &[u8],
            from: &[u8],
            visit: Visit<'_>,
        ) -> Result<(), StorageError> {
            if space == Space::Log { Err(broken()) } else { self.0.scan(space, prefix, from, visit) }
        }

        fn scan_back(&self, _: Space, _: &[u8], _: Option<&[u8]>, _: Visit<'_>) -> Result<(), StorageError> {
            Err(broken())
        }
    }
    let (mut disk, mut batch) = (LostLog(MemStorage::default()), Batch::default());
    assert_eq!(placements(&disk).len(), PlacementName::all().count(), "the notes are lost too");
    rows::put_format(&mut batch, 11, ShardCount::new(4).unwrap());
    disk.0.write(&batch).unwrap();
    assert_eq!(placements(&disk), []);
    let name = PlacementName::new(b"eu").unwrap();
    rows::put_residence(&mut batch, "eu", &[name]);
    disk.0.write(&batch).unwrap();
    assert_eq!(placements(&disk), [name]);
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
    let mut disk = disk_with(&deltas, &[(position(2, 1), position(2, 2)), (position(3, 2), position(3, 2))]);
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
