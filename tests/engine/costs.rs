//! Cost limits: the reads, writes and bytes of single operations. They are counted, not timed, so
//! they are the same on every machine. `cargo test --release --test engine costs -- --nocapture`
//! prints them.
//!
//! This is one file because all limits are measured on the same counting disk.

use meridian_core::base::codec::Encode;
use meridian_core::base::expiry::ClusterTime;
use meridian_core::base::id::{Dot, NodeId, RequestId};
use meridian_core::base::path::Path;
use meridian_core::causal::cell::{Head, Sibling, Slot, Type};
use meridian_core::causal::delta::{Delta, Effect};
use meridian_core::causal::version_vector::VersionVector;
use meridian_core::message::Message;
use meridian_core::node::{Input, Now, Operation, Output, Reply, Request};
use meridian_core::query::listing::{self, Position, Query, Replicas};
use meridian_core::replica::delta_log::Rest;
use meridian_core::replica::read::ReadRequest;
use meridian_core::replica::write::{Write, WriteRequest};
use meridian_core::store::storage::{
    Disk, DiskSnapshot, Look, MemStorage, Read, Space, Storage, StorageError, Visit,
};
use meridian_core::types::Refusal;
use meridian_tests::lab::{
    Lab, SHARD, add, bucket, clear, config, enable, field, fields, increment, key, observe, put, remove,
    write_of,
};
use std::cell::Cell;
use std::ops::ControlFlow;
use std::sync::Arc;

const N1: usize = 0;
const N2: usize = 1;
const KEY: &str = "key-000005-between";
const FEW: usize = 10;
const MANY: usize = 100_000;
/// Three bytes encode a sequence number from here to 2²¹ − 1: the figures are those of a million
/// writes.
const THREE_BYTE_SEQ: u64 = 1 << 14;

// -- independence of size ------------------------------------------------------------------------

/// A write to a collection: its name, the collection of a given size, an earlier write that is not
/// measured, and the measured one.
type Case = (&'static str, MakeLab, Option<Operation>, Operation);
/// Creates a node with a collection of a given size.
type MakeLab = fn(usize) -> Lab;
/// Returns a key and the n-th write to it.
type MakeWrite<'a> = &'a dyn Fn(usize) -> (String, Write);

#[cfg_attr(not(debug_assertions), test)]
fn heavy_a_write_costs_the_same_in_a_small_and_in_a_large_collection() {
    const FIELD: &str = "field-000005-between";
    let write = |write| write_of(write, None, None);
    let at = |name: &str, value| write(field(&format!("{FIELD}/{name}"), value));
    let multi = |text| {
        let request =
            WriteRequest { named: Some(Type::Multi), overwrites: true, ..WriteRequest::of(put(text)) };
        Operation::Write(request)
    };
    let cases: [Case; 13] = [
        ("add a new member", set_of, None, write(add(&["newcomer"]))),
        ("add a known member", set_of, None, write(add(&[&nth("member", FEW / 2)]))),
        ("remove a member", set_of, None, write(remove(&[&nth("member", FEW / 2)]))),
        ("add to a set without a head", headless_set_of, None, write(add(&["newcomer"]))),
        ("put a new field", map_of, None, at("new", put("value"))),
        ("put a known field", map_of, Some(at("title", put("before"))), at("title", put("after!"))),
        ("increment a field", map_of, Some(at("views", increment(1))), at("views", increment(1))),
        ("add to a field", map_of, Some(at("tags", add(&["jazz"]))), at("tags", add(&["newcomer"]))),
        ("increment", keys_beside, Some(write(increment(1))), write(increment(1))),
        ("put", keys_beside, Some(write(put("before"))), write(put("after!"))),
        ("enable", keys_beside, Some(write(enable())), write(enable())),
        ("observe", keys_beside, Some(write(observe(3))), write(observe(7))),
        ("put one of several values", keys_beside, Some(multi("before")), multi("after!")),
    ];
    let costs = [FEW, MANY].map(|size| {
        let mut made: Option<MakeLab> = None;
        let mut lab = Lab::new(0);
        let cost = |(_, make, before, measured): &Case| {
            if !made.is_some_and(|made| std::ptr::fn_addr_eq(made, *make)) {
                (made, lab) = (Some(*make), make(size));
            }
            let mut lab = lab.clone();
            before.iter().for_each(|before| _ = request(&mut lab, before.clone()));
            request(&mut lab, measured.clone()).0
        };
        cases.iter().map(cost).collect::<Vec<Cost>>()
    });
    for ((what, ..), (few, many)) in cases.iter().zip(costs[0].iter().zip(&costs[1])) {
        println!("{what}: {few:?} at {FEW}, {many:?} at {MANY}");
        let operations = |cost: &Cost| (cost.gets, cost.scans, cost.rows_visited, cost.rows_written);
        assert_eq!(operations(few), operations(many), "{what}");
        // Sequence numbers are longer in a large collection.
        let is_flat = |few: usize, many: usize| 2 * many <= 5 * few;
        assert!(is_flat(few.bytes_read, many.bytes_read), "{what}");
        assert!(is_flat(few.bytes_written, many.bytes_written), "{what}");
    }
    let clear = [FEW, MANY].map(|size| request(&mut set_of(size), write(clear())).0.rows_visited);
    assert!(
        clear[1] > 10 * clear[0],
        "the measurement shows an operation that visits all members: {clear:?}"
    );
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_a_page_of_a_listing_costs_the_same_wherever_it_begins() {
    const PAGE: usize = 100;
    for reverse in [false, true] {
        let mut costs = Vec::new();
        for keys in [10 * PAGE, MANY] {
            let lab = keys_beside(keys);
            for first in [2 * PAGE, keys / 2, keys - 2 * PAGE] {
                let disk = Counted::new(&lab.members[N1].disk);
                let replicas = Replicas {
                    disk: &disk,
                    origins: lab.members[N1].node.origins(),
                    vectors: &[lab.replica(N1).vector()],
                    range_tombstones: &[lab.replica(N1).range_tombstones()],
                    now: ClusterTime(0),
                    shards: None,
                    is_plain: false,
                };
                let after = Some(Position(nth("key", first).into_bytes()));
                let query = Query { limit: PAGE, reverse, after, ..Query::default() };
                let mut entries = 0;
                let next = listing::page(replicas, &bucket(), &query, &mut |_| {
                    entries += 1;
                    ControlFlow::Continue(())
                });
                assert!(entries == PAGE && next.expect("the disk works").is_some());
                let Cost { gets, scans, rows_visited, .. } = disk.cost.get();
                costs.push([gets, scans, rows_visited]);
            }
        }
        assert!(costs.iter().all(|cost| *cost == costs[0]), "reverse {reverse}: {costs:?}");
    }
}

#[test]
fn a_pulled_delta_costs_the_same_however_often_the_nodes_have_started() {
    let mut lab = Lab::new(2);
    for start in 0..20 {
        lab.stop_and_start(start % 2);
        for turn in 0..30 {
            lab.write(turn % 2, KEY, put("value"));
            lab.exchange_all();
        }
    }
    let have = VersionVector::default();
    let deltas = missing(&mut lab, have.clone()).0.len();
    assert_eq!(deltas, 600);
    let pull = Message::Pull { shard: SHARD, number: 1, bytes_max: u64::MAX, have };
    let (cost, _) = turn(&mut lab, Input::Message { from: NodeId(9), message: pull });
    println!("a pull of {deltas} deltas: {cost:?}");
    assert!(cost.rows_visited <= 2 * deltas, "{cost:?}");
}

// -- large removals ------------------------------------------------------------------------------

/// A large removal: its name, a node with the collection, the removal, the maximum number of rows
/// that it visits, and a later write to the same place.
type Removal = (&'static str, Lab, Write, usize, Write);

fn large_removals() -> [Removal; 4] {
    const VISITED_MAX: usize = 1_000;
    /// A clear first counts up to so many members.
    const COUNTED_MAX: usize = 10_000;
    let member = || add(&[&nth("member", MANY / 2)]);
    let value = |map: &str| field(&(map.to_string() + &nth("field", MANY / 2)), put("value"));
    [
        ("DELETE of a set", set_of(MANY), Write::Delete, VISITED_MAX, member()),
        ("clear of a set", set_of(MANY), clear(), COUNTED_MAX + VISITED_MAX, member()),
        ("DELETE of a map", map_of(MANY), Write::Delete, VISITED_MAX, value("")),
        (
            "removal of a subtree",
            map_at("records/", MANY),
            field("records", Write::Delete),
            VISITED_MAX,
            value("records/"),
        ),
    ]
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_a_large_removal_is_one_small_delta_and_leaves_reads_and_writes_cheap() {
    const DELTA_BYTES_MAX: usize = 64;
    let is_cheap = |cost: Cost| cost.gets + cost.scans <= 24 && cost.rows_visited <= 24;
    let read = || Operation::Read(ReadRequest::default());
    for (what, mut lab, removal, visited_max, later) in large_removals() {
        let before = lab.replica(N1).vector().clone();
        let (cost, _) = request(&mut lab, write_of(removal, None, None));
        println!("{what} of {MANY}: {cost:?}");
        assert!(cost.rows_visited <= visited_max + FEW && cost.rows_written < FEW, "{what}: {cost:?}");
        let (deltas, _) = missing(&mut lab, before);
        let [delta] = &deltas[..] else { panic!("{what} is {} deltas", deltas.len()) };
        assert!(delta.size() - payload_bytes(delta) <= DELTA_BYTES_MAX, "{what}: {delta:?}");

        assert_eq!(lab.root(N1), None, "{what}: the root is unknown until the rows are purged");
        for operation in [read(), write_of(later.clone(), None, None), read()] {
            let (cost, _) = request(&mut lab, operation);
            assert!(is_cheap(cost), "after the {what}: {cost:?}");
        }
        let written = lab.read(N1, KEY, None);
        let mut restarted = lab.clone();
        purge(&mut lab);
        assert_eq!(lab.read(N1, KEY, None), written, "{what}: the later write stays");
        request(&mut lab, write_of(Write::Delete, None, None));
        assert_eq!(rows(&lab), [0, 0], "heads and cells after the {what}");
        assert!(lab.root(N1).is_some(), "{what}: the root is known again");

        // A restart forgets which rows are newer: reads visit the removed ones, up to a limit.
        restarted.crash(N1, 0);
        let (cost, reply) = request(&mut restarted, read());
        assert!(cost.rows_visited <= 20_000 + 24, "{what}: {cost:?}");
        assert_eq!(reply, Reply::Refused(Refusal::Purging), "{what}");
        purge(&mut restarted);
        assert_eq!(restarted.read(N1, KEY, None), written, "{what}, restarted");
    }
}

// -- metadata on the disk ------------------------------------------------------------------------

#[cfg_attr(not(debug_assertions), test)]
fn heavy_metadata_of_a_value_on_the_disk_is_small() {
    const COUNT: usize = 1_000;
    /// The generation comes on top of each maximum. It is a time, so the test runs in 2026.
    const GENERATION_BYTES: f64 = 6.0;
    let value = "v".repeat(100);
    let at = |way: &str, n| (KEY.to_string(), field(&format!("{way}{}", nth("field", n)), put(&value)));
    // What is stored, the maximum of its metadata in bytes, and the write.
    let cases: [(&str, f64, MakeWrite<'_>); 5] = [
        ("set member", 16.0, &|n| (KEY.into(), add(&[&nth("member", n)]))),
        ("register", 28.0, &|n| (nth("key", n), put(&value))),
        ("field", 32.0, &|n| at("", n)),
        ("field at depth 2", 34.0, &|n| at("settings/", n)),
        ("field at depth 3", 36.0, &|n| at("settings/display/", n)),
    ];
    for (what, bytes_max, nth_write) in cases {
        let mut lab = used_until(THREE_BYTE_SEQ);
        lab.now_ms = 1_795_000_000_000;
        let before = stored(&lab);
        // Each is written twice: metadata does not grow with overwrites.
        for n in (0..COUNT).chain(0..COUNT) {
            let (key, write) = nth_write(n);
            lab.write(N1, &key, write);
        }
        let next = lab.replica(N1).next_dot();
        let others = lab.replica(N1).vector().without(next.origin);
        let have = others.iter().chain([Dot::new(next.origin, next.seq - 2)]).collect();
        let payload = payload_bytes(&missing(&mut lab, have).0[0]);
        let bytes = (stored(&lab) - before) as f64 / COUNT as f64 - payload as f64;
        println!("metadata of a {what}: {bytes:.2} bytes on the disk");
        assert!(bytes <= bytes_max + GENERATION_BYTES, "{what}: {bytes:.2} bytes");
    }
}

#[test]
fn a_deleted_key_leaves_only_the_spent_slots_of_its_counters() {
    let mut lab = Lab::new(2);
    for (key, write) in [
        ("set", add(&["a", "b"])),
        ("register", put("text")),
        ("flag", enable()),
        ("max", observe(7)),
        ("map", fields(vec![("a/b", put("text")), ("a/tags", add(&["jazz"])), ("on", enable())])),
    ] {
        lab.write(N1, key, write);
        lab.write(N1, key, Write::Delete);
    }
    assert_eq!(rows(&lab), [0, 0], "heads and cells");
    lab.write(N1, KEY, increment(5));
    lab.write(N2, KEY, increment(7));
    lab.exchange();
    lab.write(N1, KEY, Write::Delete);
    lab.reads(KEY, ["none", "12"]);
    assert_eq!(rows(&lab), [0, 2], "one slot for each origin that incremented");
    let is_spent = |(space, _, slot): &(Space, Vec<u8>, Vec<u8>)| {
        *space == Space::Cell && Slot::from_bytes(slot).expect("a slot").is_spent()
    };
    assert!(lab.content(N1).iter().all(is_spent));
}

// -- deltas on the wire --------------------------------------------------------------------------

#[cfg_attr(not(debug_assertions), test)]
fn heavy_a_delta_takes_at_most_36_bytes_beyond_its_names_and_value() {
    const DELTAS: usize = 100;
    const OVERHEAD_BYTES_MAX: f64 = 36.0;
    let value = "v".repeat(100);
    let cases: [(&str, MakeWrite<'_>); 4] = [
        ("overwriting put", &|n| (nth("key", n), put(&value))),
        ("set add", &|n| (KEY.into(), add(&[&nth("member", n)]))),
        ("increment", &|n| (KEY.into(), increment(n as i64 + 1))),
        ("overwritten field", &|n| {
            (KEY.into(), field(&format!("settings/{}", nth("field", n)), put(&value)))
        }),
    ];
    // The version vectors have three origins. The other two are idle, or write as often.
    for (what, nth_write) in cases {
        for others_write in [false, true] {
            let mut lab = used_until(THREE_BYTE_SEQ);
            for n in 0..DELTAS {
                let (key, write) = nth_write(n);
                lab.write(N1, &key, write);
            }
            lab.exchange_all();
            let last = Dot::new(lab.replica(N1).author(), lab.replica(N1).next_dot().seq - 1);
            for n in 0..DELTAS {
                if others_write {
                    lab.write(1 + n % 2, "elsewhere", increment(1));
                    lab.carry(1 + n % 2, N1);
                }
                let (key, write) = nth_write(n);
                lab.write(N1, &key, write);
            }
            let have = lab.replica(N1).vector().without(last.origin).iter().chain([last]).collect();
            let (deltas, rest) = missing(&mut lab, have);
            assert_eq!((deltas.len(), rest), (DELTAS, Rest::None), "one message has them all");
            let payload: usize = deltas.iter().map(|delta| payload_bytes(delta)).sum();
            for message in [
                Message::Fresh { shard: SHARD, deltas: deltas.clone() },
                Message::Missing { shard: SHARD, number: 1, deltas, rest },
            ] {
                let bytes = (message.to_bytes().len() - payload) as f64 / DELTAS as f64;
                println!("{what}, others write {others_write}: {bytes:.2} bytes beyond names and value");
                assert!(bytes <= OVERHEAD_BYTES_MAX, "{what}: {bytes:.2} bytes");
            }
        }
    }
}

/// Returns the bytes of a delta that are its user's: names and values.
fn payload_bytes(delta: &Delta) -> usize {
    let of_path = |path: &Path| path.fields().iter().map(|field| field.as_bytes().len()).sum::<usize>();
    let of_effect = |(path, effect): &(Path, Effect)| {
        let content = match effect {
            Effect::Member { member, .. } => member.as_bytes().len(),
            Effect::Head { put: Some(Sibling { head: Some(Head::Register(register)), .. }), .. } => {
                register.value.len()
            }
            _ => 0,
        };
        of_path(path) + content
    };
    let of_change = delta.changes.iter().map(|change| {
        let names = change.bucket.as_str().len() + change.key.as_bytes().len();
        names + change.effects.iter().map(of_effect).sum::<usize>()
    });
    of_change.sum()
}

// -- measuring -----------------------------------------------------------------------------------

/// The cost of one request.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cost {
    pub(crate) gets: usize,
    pub(crate) scans: usize,
    pub(crate) rows_visited: usize,
    bytes_read: usize,
    rows_written: usize,
    bytes_written: usize,
}

/// A disk that counts reads.
pub(crate) struct Counted<'a> {
    disk: &'a MemStorage,
    pub(crate) cost: Cell<Cost>,
}

impl Counted<'_> {
    pub(crate) fn new(disk: &MemStorage) -> Counted<'_> {
        Counted { disk, cost: Cell::default() }
    }

    fn count(&self, counts: impl FnOnce(&mut Cost)) {
        let mut cost = self.cost.get();
        counts(&mut cost);
        self.cost.set(cost);
    }

    /// Counts a scan and the rows that it visits.
    fn scanned(
        &self,
        visit: Visit<'_>,
        scan: impl FnOnce(Visit<'_>) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        self.count(|cost| cost.scans += 1);
        scan(&mut |key, value| {
            self.count(|cost| {
                cost.rows_visited += 1;
                cost.bytes_read += key.len() + value.len();
            });
            visit(key, value)
        })
    }
}

impl Disk for Counted<'_> {
    fn snapshot(&self) -> DiskSnapshot {
        self.disk.snapshot()
    }
}

impl Read for Counted<'_> {
    fn look(&self, space: Space, key: &[u8], look: Look<'_>) -> Result<(), StorageError> {
        self.count(|cost| cost.gets += 1);
        self.disk.look(space, key, &mut |value| {
            self.count(|cost| cost.bytes_read += key.len() + value.len());
            look(value);
        })
    }

    fn scan(&self, space: Space, prefix: &[u8], from: &[u8], visit: Visit<'_>) -> Result<(), StorageError> {
        self.scanned(visit, |visit| self.disk.scan(space, prefix, from, visit))
    }

    fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.scanned(visit, |visit| self.disk.scan_back(space, prefix, before, visit))
    }
}

/// Runs one turn of n1 on its counting disk.
fn turn(lab: &mut Lab, input: Input) -> (Cost, Vec<Output>) {
    lab.now_ms += 250;
    let now = Now { mono_ms: lab.now_ms, wall_ms: lab.now_ms };
    let member = &mut lab.members[N1];
    let counted = Counted::new(&member.disk);
    member.node.step(now, &counted, input).expect("the disk works");
    let mut cost = counted.cost.get();
    let turn = member.node.end_turn();
    member.disk.write(&turn.batch).and_then(|()| member.disk.sync()).expect("the disk works");
    for (_, key, value) in turn.batch.iter() {
        cost.rows_written += 1;
        cost.bytes_written += key.len() + value.map_or(0, <[u8]>::len);
    }
    (cost, turn.outputs)
}

/// Sends a request about [`KEY`] to n1.
fn request(lab: &mut Lab, operation: Operation) -> (Cost, Reply) {
    let request = Request { bucket: bucket(), key: key(KEY), operation };
    let (cost, outputs) = turn(lab, Input::Request { id: RequestId(0), request });
    let reply = outputs.into_iter().find_map(|output| match output {
        Output::Reply { reply, .. } => Some(reply),
        _ => None,
    });
    (cost, reply.expect("every request is answered"))
}

/// Returns the deltas of n1 that a peer with the version vector `have` lacks.
fn missing(lab: &mut Lab, have: VersionVector) -> (Vec<Arc<Delta>>, Rest) {
    let pull = Message::Pull { shard: SHARD, number: 1, bytes_max: u64::MAX, have };
    match turn(lab, Input::Message { from: NodeId(9), message: pull }).1.pop() {
        Some(Output::Send { message: Message::Missing { deltas, rest, .. }, .. }) => (deltas, rest),
        other => panic!("a pull was answered {other:?}"),
    }
}

/// Purges removed rows, a portion in each turn.
fn purge(lab: &mut Lab) {
    while lab.members[N1].node.has_work() {
        let (cost, _) = turn(lab, Input::Work);
        assert!(cost.rows_visited <= 2 * config().portion_rows + FEW, "a portion is small: {cost:?}");
    }
}

/// Returns the number of heads and of cells of n1.
fn rows(lab: &Lab) -> [usize; 2] {
    [Space::Head, Space::Cell].map(|space| lab.members[N1].disk.rows(space).count())
}

/// Returns the bytes of all heads and cells of n1.
fn stored(lab: &Lab) -> usize {
    let disk = &lab.members[N1].disk;
    let rows = disk.rows(Space::Head).chain(disk.rows(Space::Cell));
    rows.map(|(key, value)| key.len() + value.len()).sum()
}

// -- collections ---------------------------------------------------------------------------------

fn nth(what: &str, n: usize) -> String {
    format!("{what}-{n:06}")
}

fn alone() -> Lab {
    let mut lab = Lab::new(1);
    lab.works = false;
    lab
}

/// Adds so many members to the set at [`KEY`], a hundred with each write.
fn fill(lab: &mut Lab, members: usize) {
    let members: Vec<String> = (0..members).map(|n| nth("member", n)).collect();
    for some in members.chunks(100) {
        lab.write(N1, KEY, add(&some.iter().map(String::as_str).collect::<Vec<_>>()));
    }
}

fn set_of(members: usize) -> Lab {
    let mut lab = alone();
    fill(&mut lab, members);
    lab
}

/// Returns a set whose head was removed by a concurrent DELETE.
fn headless_set_of(members: usize) -> Lab {
    let mut lab = Lab::new(2);
    lab.write(N1, KEY, add(&["first"]));
    lab.exchange();
    lab.write(N2, KEY, Write::Delete);
    fill(&mut lab, members);
    lab.carry(N2, N1);
    assert_eq!(rows(&lab), [1, members], "a mark, and the members");
    lab
}

fn map_of(fields: usize) -> Lab {
    map_at("", fields)
}

/// Returns a node with so many fields below a path.
fn map_at(way: &str, count: usize) -> Lab {
    let mut lab = alone();
    let names: Vec<String> = (0..count).map(|n| way.to_string() + &nth("field", n)).collect();
    for some in names.chunks(100) {
        lab.write(N1, KEY, fields(some.iter().map(|name| (name.as_str(), put("value"))).collect()));
    }
    lab
}

/// Returns a node with so many keys of several types, around [`KEY`].
fn keys_beside(keys: usize) -> Lab {
    let mut lab = alone();
    for n in 0..keys {
        let write = [put("a value"), increment(1), add(&["member"])][n % 3].clone();
        lab.write(N1, &nth("key", n), write);
    }
    lab
}

/// Returns three nodes of which each has made deltas up to `seq`.
fn used_until(seq: u64) -> Lab {
    let mut lab = Lab::new(3);
    for at in 0..3 {
        while lab.replica(at).next_dot().seq < seq {
            lab.write(at, "used-up", increment(1));
        }
        lab.exchange_all();
    }
    lab
}
