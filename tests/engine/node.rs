//! The node without random schedules: which disks it refuses to open, what a turn contains, its
//! limits, and messages that no correct peer sends.

use meridian_core::base::codec::Encode;
use meridian_core::base::hlc::Hlc;
use meridian_core::base::id::{Dot, NodeId, OriginId, RequestId, ShardId};
use meridian_core::base::name::ShardCount;
use meridian_core::base::path::Path;
use meridian_core::base::version::{FORMAT, FORMAT_OLDEST};
use meridian_core::causal::cell::Type;
use meridian_core::causal::delta::{Change, Delta, Effect};
use meridian_core::causal::version_vector::{ORIGINS_MAX, VersionVector};
use meridian_core::message::Message;
use meridian_core::node::{
    Config, Input, Members, Now, OpenError, Operation, Output, Reply, Request, Room, Turn,
};
use meridian_core::replica::read::{Part, ReadRequest};
use meridian_core::replica::write::Write;
use meridian_core::store::range_tombstones::RANGE_TOMBSTONES_MAX;
use meridian_core::store::storage::{
    Batch, Disk, DiskSnapshot, Look, Read, Space, Storage, StorageError, Visit,
};
use meridian_core::types::counter::CounterOp;
use meridian_core::types::register::SIBLINGS_MAX;
use meridian_core::types::{Refusal, Value};
use meridian_tests::lab::{
    Lab, SHARD, add, bucket, clear, config, field, increment, key, node_id, put, reset, write_of,
};
use std::env;
use std::sync::Arc;

const N1: usize = 0;
const N2: usize = 1;

// -- opening a disk ------------------------------------------------------------------------------

/// Damages a disk on which the origin `0x101` has written two deltas.
type Damage = fn(&mut Lab);
/// Returns true for the expected error.
type IsExpected = fn(&OpenError) -> bool;

#[test]
fn a_disk_that_lacks_a_part_of_the_data_is_refused() {
    let cases: [(&str, Damage, IsExpected); 7] = [
        (
            "a newer format, with a longer row",
            |lab| put_meta(lab, 1, &[FORMAT as u8 + 1, 1, 7]),
            |error| matches!(error, OpenError::FormatUnknown { .. }),
        ),
        (
            "an older format",
            |lab| put_meta(lab, 1, &[FORMAT_OLDEST as u8 - 1, 1]),
            |error| matches!(error, OpenError::FormatUnknown { .. }),
        ),
        (
            "no format",
            |lab| delete(lab, Space::Meta, vec![1]),
            |error| matches!(error, OpenError::FormatMissing),
        ),
        (
            "another number of shards",
            |lab| put_meta(lab, 1, &[FORMAT as u8, 2]),
            |error| matches!(error, OpenError::ShardCount { found: 2, told: 1 }),
        ),
        (
            "the last delta is gone",
            |lab| delete_delta(lab, 2),
            |error| matches!(error, OpenError::PartOlder { found: 1, told: 2 }),
        ),
        (
            "the first delta is gone",
            |lab| delete_delta(lab, 1),
            |error| matches!(error, OpenError::Storage(StorageError::Corrupt { space: Space::Log, .. })),
        ),
        (
            "the log is newer than the rest",
            |lab| {
                let older = lab.rows(N1, Space::Meta);
                lab.write(N1, "k", put("c"));
                let mut batch = Batch::default();
                older.into_iter().for_each(|(row, value)| batch.put(Space::Meta, row, value));
                lab.members[N1].disk.write(&batch).expect("the disk works");
            },
            |error| matches!(error, OpenError::PartOlder { found: 3, told: 2 }),
        ),
    ];
    for (what, damage, is_expected) in cases {
        let mut lab = Lab::new(1);
        lab.write(N1, "k", put("a"));
        lab.write(N1, "k", put("b"));
        damage(&mut lab);
        let error = lab.restart(N1, OriginId(7)).expect_err(what);
        assert!(is_expected(&error), "{what}: {error}");
    }
}

fn delete(lab: &mut Lab, space: Space, row: Vec<u8>) {
    let mut batch = Batch::default();
    batch.delete(space, row);
    lab.members[N1].disk.write(&batch).expect("the disk works");
}

fn delete_delta(lab: &mut Lab, seq: u64) {
    let (row, _) = lab.rows(N1, Space::Log).swap_remove(seq as usize - 1);
    delete(lab, Space::Log, row);
}

/// Replaces the value of a row of the space `Meta`, with a valid checksum.
fn put_meta(lab: &mut Lab, row: u8, body: &[u8]) {
    lab.members[N1].disk.damage(Space::Meta, &[row], |value| *value = sealed_meta(row, body));
}

/// Returns the value of a row of `Meta`, with its checksum.
pub(crate) fn sealed_meta(row: u8, body: &[u8]) -> Vec<u8> {
    let seed = xxhash_rust::xxh3::xxh3_64_with_seed(&[row], Space::Meta as u64);
    let sum = xxhash_rust::xxh3::xxh3_64_with_seed(body, seed) as u32;
    [body, &sum.to_be_bytes()].concat()
}

// -- turns ---------------------------------------------------------------------------------------

#[test]
fn requests_of_one_turn_see_each_other_and_are_answered_when_it_ends() {
    let mut lab = Lab::new(1);
    let member = &mut lab.members[N1];
    for id in 1..=3 {
        let operation = write_of(increment(1), None, None);
        let request = Request { bucket: bucket(), key: key("hits"), operation };
        let input = Input::Request { id: RequestId(id), request };
        member.node.step(Now::default(), &member.disk, input).expect("the disk works");
    }
    assert_eq!(member.disk.rows(Space::Log).count(), 0, "a node does not write");
    let turn = member.node.end_turn();
    for (sum, reply) in [1, 2, 3].iter().zip(&turn.outputs) {
        assert!(format!("{reply:?}").contains(&format!("Counter({sum})")), "{reply:?}");
    }
    assert_eq!(member.node.end_turn(), Turn::default());
}

#[test]
fn a_delta_that_meets_a_damaged_row_changes_nothing() {
    for is_own in [true, false] {
        let mut lab = Lab::new(2);
        lab.write(N1, "tags", add(&["b"]));
        lab.exchange();
        lab.damage_cell(N1);
        let write = write_of(add(&["a", "b", "c"]), None, None);
        let request = Request { bucket: bucket(), key: key("tags"), operation: write };
        let mut input = Input::Request { id: RequestId(1), request };
        if !is_own {
            lab.step(N2, input);
            let (_, bytes) = lab.take_messages(N1).pop().expect("n2 sends its delta");
            let message = Message::from_bytes(&bytes).expect("nodes send valid messages");
            input = Input::Message { from: node_id(N2), message };
        }
        let member = &mut lab.members[N1];
        let origins = member.node.origins().len();
        member.node.step(Now::default(), &member.disk, input).expect("the disk works");
        let turn = member.node.end_turn();
        assert!(turn.batch.is_empty(), "{:?}", turn.batch);
        let is_noticed = turn.outputs.iter().any(|output| matches!(output, Output::Quarantined { .. }));
        assert!(is_noticed, "{:?}", turn.outputs);
        assert_eq!(member.node.origins().len(), origins);
    }
}

#[test]
fn a_failing_disk_ends_the_step_with_its_error() {
    let mut lab = Lab::new(1);
    let operation = Operation::Read(ReadRequest::default());
    let request = Request { bucket: bucket(), key: key("k"), operation };
    let input = Input::Request { id: RequestId(1), request };
    let failed = lab.members[N1].node.step(Now::default(), &DeadDisk, input);
    assert_eq!(failed, Err(StorageError::Io("no such device".into())));
    assert!(!lab.replica(N1).is_out_of_service());
}

/// A disk of which nothing can be read.
struct DeadDisk;

impl Disk for DeadDisk {
    fn snapshot(&self) -> DiskSnapshot {
        Arc::new(DeadDisk)
    }
}

impl Read for DeadDisk {
    fn look(&self, _: Space, _: &[u8], _: Look<'_>) -> Result<(), StorageError> {
        Err(StorageError::Io("no such device".into()))
    }

    fn scan(&self, _: Space, _: &[u8], _: &[u8], _: Visit<'_>) -> Result<(), StorageError> {
        Err(StorageError::Io("no such device".into()))
    }

    fn scan_back(&self, _: Space, _: &[u8], _: Option<&[u8]>, _: Visit<'_>) -> Result<(), StorageError> {
        Err(StorageError::Io("no such device".into()))
    }
}

#[test]
fn the_other_shards_of_a_node_with_a_damaged_row_stay_in_service() {
    let shards = ShardCount::new(256).expect("a power of two");
    let mut lab = Lab::with(1, Config { shards, ..config() });
    lab.write(N1, "tags", add(&["b"]));
    lab.damage_cell(N1);
    assert_eq!(lab.refused(N1, "tags", Operation::Read(ReadRequest::default())), Refusal::Quarantined);
    let of_tags = shards.shard_of(&bucket(), &key("tags"));
    let is_elsewhere = |name: &String| shards.shard_of(&bucket(), &key(name)) != of_tags;
    let elsewhere = (0..).map(|n| format!("k{n}")).find(is_elsewhere).expect("there are other shards");
    lab.write(N1, &elsewhere, put("a"));
    assert_eq!(lab.read(N1, &elsewhere, None), "a");
}

// -- messages that no correct peer sends ---------------------------------------------------------

/// Returns a message with deltas of an unknown origin, each with one effect on a key.
fn forged(shard: ShardId, name: &str, effects: impl Iterator<Item = Effect>) -> Message {
    let deltas = effects.zip(1..).map(|(effect, seq)| {
        let effects = vec![(Path::default(), effect)];
        let changes =
            vec![Change { bucket: bucket(), key: key(name), effects, generation: Default::default() }];
        let (dot, deps) = (Dot::new(OriginId(9), seq), VersionVector::default());
        Arc::new(Delta {
            dot,
            deps,
            hlc: Hlc(1),
            receipts: None,
            flush: None,
            continues: false,
            is_of_removal: false,
            changes,
        })
    });
    Message::Fresh { shard, deltas: deltas.collect() }
}

#[test]
fn a_counter_stops_at_the_largest_sum_and_can_be_reset() {
    let mut lab = Lab::new(1);
    let (total, amount) = (1 << 120, 1 << 120);
    let increments = (1..=200).map(|birth| Effect::Increment {
        birth,
        previous: 0,
        total,
        amount,
        unit: Default::default(),
    });
    lab.step(N1, Input::Message { from: NodeId(9), message: forged(SHARD, "hits", increments) });
    assert_eq!(lab.read(N1, "hits", None), i128::MAX.to_string());
    lab.write(N1, "hits", reset());
    assert_eq!(lab.read(N1, "hits", None), "0");
}

#[test]
fn a_delta_for_another_shard_is_refused() {
    let shards = ShardCount::new(256).expect("a power of two");
    let mut lab = Lab::with(1, Config { shards, ..config() });
    let shard = ShardId((shards.shard_of(&bucket(), &key("k")).0 + 1) % 256);
    let message = forged(shard, "k", [Effect::Clear { seen: None }].into_iter());
    lab.step(N1, Input::Message { from: NodeId(9), message });
    let misplaced = Output::Misplaced { shard, dot: Dot::new(OriginId(9), 1), from: NodeId(9) };
    assert_eq!(lab.news, [(N1, misplaced)]);
    assert!(lab.members[N1].node.replica(shard).expect("a shard").vector().is_empty());
}

#[test]
fn a_running_copy_of_a_node_is_noticed_when_both_have_written() {
    let mut lab = Lab::new(2);
    lab.write(N1, "k", put("before"));
    let mut copy = lab.clone();
    lab.write(N1, "k", put("here"));
    copy.take_messages(N2);
    copy.write(N1, "k", put("there"));
    let from_copy = copy.take_messages(N2);
    lab.deliver(N1, from_copy.into_iter().map(|(_, bytes)| (N2, bytes)).collect());
    let dot = Dot::new(OriginId(0x101), 2);
    assert_eq!(lab.news, [(N1, Output::OriginShared { shard: SHARD, dot, from: node_id(N2) })]);
    assert_eq!(lab.read(N1, "k", None), "here");
}

// -- limits --------------------------------------------------------------------------------------

#[cfg_attr(not(debug_assertions), test)]
fn heavy_nodes_can_start_as_often_as_they_like() {
    // 10,000 starts take some minutes, because each one reads the names of all earlier ones.
    let starts = env::var("MERIDIAN_STARTS").map_or(1_500, |starts| starts.parse().unwrap());
    let mut lab = Lab::with(2, Config { anchor_age_ms: 0, ..config() });
    let know = |lab: &mut Lab, at, own, other| {
        lab.step(at, Input::Members(Members::everywhere(NodeId(own), [NodeId(other)])));
    };
    know(&mut lab, N2, 2, 1);
    for run in 0..starts {
        lab.restart(N1, OriginId(0x1000 + run)).expect("the disk is complete");
        know(&mut lab, N1, 1, 2);
        // A counter keeps a slot for each run that has changed it.
        if run % 10 == 0 {
            lab.write(N1, "hits", increment(1));
        }
        lab.write(N1, "run", put(&run.to_string()));
        lab.tick_all(1_000);
        lab.exchange();
        assert!(lab.replica(N1).vector().len() < 150, "after {run} starts");
    }
    assert_eq!(lab.replica(N1).vector(), lab.replica(N2).vector());
    lab.wipe(N2);
    lab.tick_all(1_000);
    lab.exchange();
    assert_eq!([N1, N2].map(|at| lab.read(at, "hits", None)), [(); 2].map(|()| (starts / 10).to_string()));
    assert_eq!([N1, N2].map(|at| lab.read(at, "run", None)), [(); 2].map(|()| (starts - 1).to_string()));
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_a_version_vector_lists_at_most_1024_origins_while_a_node_is_away() {
    let mut lab = Lab::new(2);
    lab.write(N2, "hits", increment(5));
    let late = lab.take_messages(N1);
    for run in 0..ORIGINS_MAX as u64 {
        lab.restart(N1, OriginId(0x1000 + run)).expect("the disk is complete");
        lab.take_messages(N1);
        lab.take_messages(N2);
        lab.write(N1, "hits", increment(1));
    }
    let full = lab.vector(N1);
    lab.deliver(N1, late);
    assert_eq!(lab.vector(N1), full, "a delta of another origin is not applied");
    lab.write(N1, "hits", increment(1));
    lab.restart(N1, OriginId(7)).expect("the disk is complete");
    assert_eq!(lab.refused(N1, "hits", write_of(increment(1), None, None)), Refusal::OriginsFull);
    assert_eq!(lab.read(N1, "hits", None), "1025");
}

#[test]
fn parked_deltas_stay_within_their_limit() {
    const BYTES_MAX: usize = 2_000;
    let mut lab = Lab::with(2, Config { parked_bytes_max: BYTES_MAX, ..config() });
    lab.write(N1, "tags", add(&["first"]));
    let first = lab.take_messages(N2);
    for n in 0..50 {
        lab.write(N1, "tags", add(&[&format!("m{n}")]));
        lab.carry(N1, N2);
        assert!((1..=BYTES_MAX).contains(&lab.members[N2].node.parked_bytes(SHARD)));
    }
    lab.deliver(N2, first);
    lab.exchange();
    assert_eq!(lab.vector(N2), lab.vector(N1), "the refused ones are pulled");
}

#[test]
fn a_node_without_disk_space_applies_and_parks_no_deltas_of_peers() {
    let mut lab = Lab::new(2);
    lab.write(N1, "k", put("a"));
    lab.write(N1, "l", put("b"));
    let [first, second] = lab.take_messages(N2).try_into().expect("two deltas are on their way");
    let state = |lab: &Lab| (lab.replica(N2).vector().deltas(), lab.members[N2].node.parked_bytes(SHARD) > 0);
    lab.step(N2, Input::Room(Room::None));
    lab.deliver(N2, vec![second.clone()]);
    assert_eq!(state(&lab), (0, false));
    lab.step(N2, Input::Room(Room::Enough));
    lab.deliver(N2, vec![second]);
    assert_eq!(state(&lab), (0, true));
    lab.step(N2, Input::Room(Room::None));
    lab.deliver(N2, vec![first.clone()]);
    assert_eq!(state(&lab), (0, true));
    // Deltas that were recovered from the node's own damaged database are always applied.
    let Ok(Message::Fresh { shard, deltas }) = Message::from_bytes(&first.1) else { panic!("{first:?}") };
    lab.step(N2, Input::RecoverDeltas { own: node_id(N2), shard, deltas });
    assert_eq!(state(&lab), (1, true));
    lab.step(N2, Input::Room(Room::Enough));
    assert_eq!(state(&lab), (2, false));
}

#[test]
fn a_nearly_full_node_takes_removals_and_only_the_writes_that_they_wait_for() {
    let settle = |lab: &mut Lab| {
        for _ in 0..3 {
            lab.tick_all(1_000);
            lab.exchange_all();
        }
    };
    let mut lab = Lab::new(2);
    for name in ["a", "b"] {
        lab.write(N1, name, put("old"));
    }
    lab.exchange();
    lab.step(N2, Input::Room(Room::Removals));
    lab.write(N1, "a", Write::Delete);
    lab.write(N1, "c", put("new"));
    lab.write(N1, "b", Write::Delete);
    drop(lab.take_messages(N2));
    settle(&mut lab);
    assert_eq!(["a", "b", "c"].map(|name| lab.read(N2, name, None)), ["none", "old", "none"]);
    lab.step(N2, Input::Room(Room::Low));
    settle(&mut lab);
    lab.write(N1, "d", put("new"));
    settle(&mut lab);
    assert_eq!(["b", "c", "d"].map(|name| lab.read(N2, name, None)), ["none", "new", "none"]);
    lab.write(N1, "c", Write::Delete);
    lab.exchange_all();
    assert_eq!(lab.content(N1), lab.content(N2));
}

#[test]
fn a_busy_shard_pushes_the_oldest_deltas_of_all_shards_out_of_the_log() {
    const KEPT: u64 = 100_000;
    let shards = ShardCount::new(16).expect("a power of two");
    let mut lab = Lab::with(1, Config { shards, log_keep_bytes: KEPT, ..config() });
    lab.name_members();
    let mut write = |letter: &str, count: usize, keys: usize| {
        for number in 0..count {
            lab.write(N1, &format!("k{}", number % keys), put(&letter.repeat(1_000)));
        }
        lab.tick_all(60_000);
        let log = lab.rows(N1, Space::Log);
        let count = |text| log.iter().filter(|(_, row)| String::from_utf8_lossy(row).contains(text)).count();
        (["aaaa", "bbbb", "cccc"].map(count), lab.members[N1].node.gauges().log_bytes)
    };
    write("a", 60, 60);
    assert_eq!(write("b", 20, 20).0, [60, 20, 0]);
    let ([_, recent, busy], bytes) = write("c", 60, 1);
    assert_eq!((recent, busy), (20, 60));
    assert!((KEPT - 1_200..=KEPT).contains(&bytes), "{bytes} bytes");
}

#[test]
fn writes_beyond_a_limit_are_refused() {
    let mut lab = Lab::new(2);
    let longest = "x".repeat(8 << 20);
    lab.write(N1, "k", put(&longest));
    lab.exchange();
    assert_eq!(lab.read(N2, "k", None).len(), longest.len(), "a peer accepts the longest value");
    let names: Vec<String> = (0..1_001).map(|n| format!("m{n}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    lab.write(N1, "tags", add(&names[..1_000]));
    for (name, write, refusal) in [
        ("k", put(&(longest + "x")), Refusal::ValueTooLarge),
        ("tags", add(&names), Refusal::TooManyOperations),
        ("hits", Write::Counter(vec![CounterOp::Increment(1); 1_001]), Refusal::TooManyOperations),
    ] {
        assert_eq!(lab.refused(N1, name, write_of(write, None, None)), refusal);
    }
}

#[test]
fn old_contexts_leave_at_most_64_siblings() {
    let mut lab = Lab::new(1);
    lab.write(N1, "name", put("first"));
    let old = lab.context(N1, "name");
    for n in 0..SIBLINGS_MAX {
        lab.write_seen(N1, "name", put(&format!("v{n}")), &old);
    }
    assert_eq!(lab.siblings(N1).len(), SIBLINGS_MAX);
    let one_more = write_of(put("refused"), None, Some(old));
    assert_eq!(lab.refused(N1, "name", one_more), Refusal::TooManySiblings);
    lab.write(N1, "name", put("fresh"));
    assert_eq!(lab.siblings(N1), ["fresh"]);
}

#[test]
fn a_replica_with_64_large_removals_refuses_another_until_rows_are_purged() {
    let mut lab = Lab::with(1, Config { removal_rows_max: 2, ..config() });
    lab.works = false;
    let names: Vec<String> = (0..=RANGE_TOMBSTONES_MAX).map(|n| format!("set{n}")).collect();
    for name in &names {
        lab.write(N1, name, add(&["a", "b", "c"]));
    }
    // A set that is filled and cleared again counts once.
    for name in names[..1].iter().chain(&names[..RANGE_TOMBSTONES_MAX]) {
        lab.write(N1, name, add(&["d"]));
        lab.write(N1, name, clear());
    }
    let last = &names[RANGE_TOMBSTONES_MAX];
    for removal in [clear(), Write::Delete] {
        assert_eq!(lab.refused(N1, last, write_of(removal, None, None)), Refusal::Purging);
    }
    lab.write(N1, last, add(&["d"]));
    lab.work(N1);
    lab.write(N1, last, Write::Delete);
    lab.reads(last, ["none"]);
}

#[test]
fn a_large_map_is_read_in_pages_and_an_empty_page_tells_that_it_exists() {
    let mut lab = Lab::new(1);
    for portion in 0..11 {
        let members: Vec<String> = (0..1_000).map(|member| format!("{portion}-{member}")).collect();
        let members: Vec<&str> = members.iter().map(String::as_str).collect();
        lab.write(N1, "map", field("large", add(&members)));
    }
    let mut read = |limit| {
        let part = Part::Page { prefix: String::new(), after: None, limit };
        let request = ReadRequest { named: Some(Type::Map), part, ..ReadRequest::default() };
        lab.ask(N1, "map", Operation::Read(request))
    };
    let Reply::Read(found) = read(1) else { panic!("the page names the field that is too large") };
    assert_eq!((found.value, found.next.as_deref()), (Some(Value::Map(Vec::new())), Some(&b"large"[..])));
    let Reply::Read(found) = read(0) else { panic!("the map has a field") };
    assert_eq!(found.value, Some(Value::Map(Vec::new())));
}
