//! The rehearsal of a write reads all rows that the write needs.

use crate::commands::{counted, say};
use crate::wipes::fill;
use meridian_core::base::expiry::ClusterTime;
use meridian_core::base::id::RequestId;
use meridian_core::base::name::Bucket;
use meridian_core::message::Message;
use meridian_core::node::{Input, Node, Now, Operation, Output, Request};
use meridian_core::query::feed::FeedSource;
use meridian_core::query::rehearsal;
use meridian_core::replica::write::Write;
use meridian_core::store::range_tombstones::LiveRows;
use meridian_core::store::storage::{Disk, DiskSnapshot, Look, MemStorage, Read, Space, StorageError, Visit};
use meridian_core::types::databases;
use meridian_redis::command::Command;
use meridian_redis::job::{Job, Run, Unit};
use meridian_redis::terms::Terms;
use meridian_tests::lab::{
    Lab, Nobody, Participant, SHARD, add, bucket, clear, config, field, increment, key, node_id, put, remove,
    reset, write_for, write_of,
};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use std::cell::RefCell;

/// A disk that notes the keys and prefixes that are read in the shard of the keys.
struct Recorder<'a>(&'a MemStorage, RefCell<Vec<(Space, Vec<u8>, bool)>>);

impl Recorder<'_> {
    fn note(&self, space: Space, key: &[u8], is_prefix: bool) {
        if matches!(space, Space::Head | Space::Cell) && key.starts_with(&SHARD.0.to_be_bytes()) {
            self.1.borrow_mut().push((space, key.into(), is_prefix));
        }
    }
}

impl Read for Recorder<'_> {
    fn look(&self, space: Space, key: &[u8], look: Look<'_>) -> Result<(), StorageError> {
        self.note(space, key, false);
        self.0.look(space, key, look)
    }

    fn scan(&self, space: Space, prefix: &[u8], from: &[u8], visit: Visit<'_>) -> Result<(), StorageError> {
        self.note(space, prefix, true);
        self.0.scan(space, prefix, from, visit)
    }

    fn scan_back(&self, _: Space, _: &[u8], _: Option<&[u8]>, _: Visit<'_>) -> Result<(), StorageError> {
        unreachable!("no write scans backwards")
    }
}

impl Disk for Recorder<'_> {
    fn snapshot(&self) -> DiskSnapshot {
        self.0.snapshot()
    }
}

/// Rehearses an input, and gives it to a copy of the node. Returns the outputs.
fn check(member: &Participant, now_ms: u64, input: Input, rehearse: impl Fn(FeedSource<'_>)) -> Vec<Output> {
    let (mut node, now): (Node, _) = (member.node.clone(), Now { mono_ms: now_ms, wall_ms: now_ms });
    let [before, real] = [0, 1].map(|_| Recorder(&member.disk, RefCell::default()));
    let replica = member.node.replica(SHARD).expect("the only shard");
    let rows =
        &LiveRows { disk: &before, origins: node.origins(), range_tombstones: replica.range_tombstones() };
    let (reach, frontier) = (replica.reach(), replica.frontier());
    rehearse(FeedSource { rows, shard: SHARD, reach, frontier, now: ClusterTime(now_ms) });
    let described = format!("{input:?}");
    node.step(now, &real, input).expect("the disk works");
    for (space, key, _) in real.1.take() {
        let covers = |(of, read, is_prefix): &(Space, Vec<u8>, bool)| {
            *of == space && (*read == key || *is_prefix && key.starts_with(read))
        };
        assert!(before.1.borrow().iter().any(covers), "{space:?} {}: {described}", key.escape_ascii());
    }
    node.end_turn().outputs
}

fn operations() -> impl Strategy<Value = Operation> {
    let plain =
        [put("5"), put("x"), increment(2), reset(), add(&["a", "b"]), remove(&["a"]), clear(), Write::Delete];
    let of_fields = plain.iter().flat_map(|write| ["f", "g"].map(|path| field(path, write.clone())));
    let writes: Vec<Write> = of_fields.chain(plain.clone()).chain(plain.clone()).collect();
    (select(writes), 0..4)
        .prop_map(|(write, kind)| if kind == 0 { write_for(write, 3) } else { write_of(write, None, None) })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(0), cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn a_write_and_its_delta_read_only_what_their_rehearsals_have_read(
        is_plain in any::<bool>(),
        writes in vec((0..2_usize, operations(), any::<bool>()), 1..12),
    ) {
        let mut lab = Lab::new(2);
        let request = |bucket, key, operation| Input::Request { id: RequestId(1), request: Request { bucket, key, operation } };
        let (system, name, mark) = databases::mark();
        lab.step(0, request(system, name, write_of(mark, None, None)));
        lab.exchange();
        let bucket = if is_plain { Bucket::of_database(0) } else { bucket() };
        for (at, operation, exchanges) in writes {
            let Operation::Write(write) = &operation else { unreachable!() };
            let input = request(bucket.clone(), key("k"), operation.clone());
            let rehearse = |source: FeedSource<'_>| drop(rehearsal::write(source, &bucket, &key("k"), is_plain, write));
            for output in check(&lab.members[at], lab.now_ms, input.clone(), rehearse) {
                let Output::Send { message: Message::Fresh { shard, deltas }, .. } = output else { continue };
                let message = Message::Fresh { shard, deltas: deltas.clone() };
                let rehearse = |source: FeedSource<'_>| deltas.iter().for_each(|delta| rehearsal::delta(source, delta).unwrap());
                check(&lab.members[1 - at], lab.now_ms, Input::Message { from: node_id(at), message }, rehearse);
            }
            lab.step(at, input);
            if exchanges {
                lab.exchange();
            }
        }
    }
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_the_rehearsal_of_a_removal_in_parts_ends_although_no_part_takes_effect() {
    let lab = &mut counted(1, config());
    fill(lab, "RPUSH l #; ZADD z # #", 0..8_000);
    for line in ["LPOP l 3500", "RPOP l 7000", "LTRIM l 3500 -1", "ZPOPMIN z 3500", "ZPOPMAX z 7000"] {
        let units =
            [Unit::Command(Command::new(0, line.split(' ').map(Vec::from).collect()).unwrap())].into();
        let run = Run::new(Job { units, terms: Terms::unlimited(1 << 20).into(), shards: None });
        let (now, member) = (Now { mono_ms: lab.now_ms, wall_ms: lab.now_ms }, &mut lab.members[0]);
        member
            .node
            .transaction(now, &member.disk, |it| assert!(run.rehearse(it, &Nobody, false), "{line}"))
            .unwrap();
    }
    assert_eq!(["LLEN l", "ZCARD z"].map(|line| say(lab, 0, line)), ["8000"; 2]);
}
