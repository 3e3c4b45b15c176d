//! The cost of a listing's page among a million keys in RocksDB. The test counts reads and
//! RocksDB's own operations, and never depends on time. With `--nocapture` it also prints the time.

use meridian_core::base::expiry::ClusterTime;
use meridian_core::base::id::{OriginId, RequestId};
use meridian_core::base::name::{Key, ShardCount};
use meridian_core::causal::version_vector::VersionVector;
use meridian_core::node::{Config, Input, Node, Now, Request};
use meridian_core::query::listing::{self, Position, Query, Replicas};
use meridian_core::store::range_tombstones::RangeTombstones;
use meridian_core::store::storage::{Batch, Look, Read, Space, Storage, StorageError, Visit};
use meridian_server::disk::rocks::{Rocks, Snapshot};
use meridian_tests::lab::{bucket, put, write_of};
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};
use std::cell::Cell;
use std::ops::ControlFlow;
use std::time::Instant;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const KEYS: u32 = 1_000_000;
const SHARDS: ShardCount = ShardCount::DEFAULT;
const PAGE: usize = 100;
const CACHE_BYTES: usize = 128 << 20;
/// Maximum ratio between the most and the least expensive page. They differ because the number of
/// tables that a page reads differs.
const COST_RATIO_MAX: u64 = 2;

/// The reads of one page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Cost {
    scans: usize,
    rows: usize,
    gets: usize,
}

/// A disk that counts reads.
struct CountingDisk<'a>(&'a Snapshot, Cell<Cost>);

impl CountingDisk<'_> {
    fn count(&self, counts: impl FnOnce(&mut Cost)) {
        let mut cost = self.1.get();
        counts(&mut cost);
        self.1.set(cost);
    }

    fn counted_scan(
        &self,
        visit: Visit<'_>,
        scan: impl FnOnce(Visit<'_>) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        self.count(|cost| cost.scans += 1);
        scan(&mut |key, value| {
            self.count(|cost| cost.rows += 1);
            visit(key, value)
        })
    }
}

impl Read for CountingDisk<'_> {
    fn look(&self, space: Space, key: &[u8], look: Look<'_>) -> Result<(), StorageError> {
        self.count(|cost| cost.gets += 1);
        self.0.look(space, key, look)
    }

    fn scan(&self, space: Space, prefix: &[u8], from: &[u8], visit: Visit<'_>) -> Result<(), StorageError> {
        self.counted_scan(visit, |visit| self.0.scan(space, prefix, from, visit))
    }

    fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.counted_scan(visit, |visit| self.0.scan_back(space, prefix, before, visit))
    }
}

fn nth_key(number: u32) -> Vec<u8> {
    format!("{:03}/{:07}", number / 10_000, number).into_bytes()
}

fn row(key: &[u8]) -> Vec<u8> {
    let bucket = bucket();
    let shard = SHARDS.shard_of(&bucket, &Key::new(key).expect("a good key"));
    [&shard.0.to_be_bytes(), bucket.as_str().as_bytes(), &[0], key].concat()
}

/// Fills a database with a million keys, and returns its node. The node writes the first key. The
/// rows of all keys are copies of that one.
fn fill(rocks: &mut Rocks) -> Node {
    let mut node = Node::open(Config::default(), rocks, OriginId(7)).expect("an empty disk opens");
    let request = Request {
        bucket: bucket(),
        key: Key::new(&nth_key(0)).expect("a good key"),
        operation: write_of(put("a value of some bytes"), None, None),
    };
    let now = Now { mono_ms: 1, wall_ms: 1_700_000_000_000 };
    node.step(now, rocks, Input::Request { id: RequestId(0), request }).expect("the disk does not fail");
    rocks.write(&node.end_turn().batch).expect("it is written");
    let first = row(&nth_key(0));
    let first = rocks.get(Space::Head, &first).expect("it can be read").expect("it was written");
    let body = &first[..first.len() - 4];
    let mut batch = Batch::default();
    for number in 0..KEYS {
        let row = row(&nth_key(number));
        let seed = xxh3_64_with_seed(&row, Space::Head as u64);
        let sum = (xxh3_64_with_seed(body, seed) as u32).to_be_bytes();
        batch.put(Space::Head, row, [body, &sum].concat());
        if batch.len() == 10_000 {
            rocks.write(&std::mem::take(&mut batch)).expect("it is written");
        }
    }
    rocks.write(&batch).expect("it is written");
    rocks.flush().expect("it is flushed");
    node
}

/// RocksDB's seeks, steps and comparisons for a page.
type Operations = [u64; 3];

/// Lists a page that is not the last. Returns its reads, RocksDB's operations, and the milliseconds
/// that it took.
fn page(snapshot: &Snapshot, node: &Node, query: &Query) -> (Cost, Operations, f64) {
    let vector = |shard| node.replica(shard).expect("a node holds every shard").vector();
    let vectors: Vec<&VersionVector> = SHARDS.shards().map(vector).collect();
    let range_tombstones = |shard| node.replica(shard).expect("a node holds every shard").range_tombstones();
    let range_tombstones: Vec<&RangeTombstones> = SHARDS.shards().map(range_tombstones).collect();
    let disk = CountingDisk(snapshot, Cell::default());
    let replicas = Replicas {
        disk: &disk,
        origins: node.origins(),
        vectors: &vectors,
        range_tombstones: &range_tombstones,
        now: ClusterTime(0),
        shards: None,
        is_plain: false,
    };
    let mut perf = PerfContext::default();
    perf.reset();
    let mut entries = 0;
    let began = Instant::now();
    let listed = listing::page(replicas, &bucket(), query, &mut |_| {
        entries += 1;
        ControlFlow::Continue(())
    });
    let ms = began.elapsed().as_secs_f64() * 1_000.0;
    assert!(listed.expect("the disk does not fail").is_some() && entries == query.limit, "{entries}");
    let sum = |metrics: &[PerfMetric]| metrics.iter().map(|metric| perf.metric(*metric)).sum();
    let operations = [
        sum(&[PerfMetric::SeekOnMemtableCount, PerfMetric::SeekChildSeekCount]),
        sum(&[
            PerfMetric::NextOnMemtableCount,
            PerfMetric::PrevOnMemtableCount,
            PerfMetric::InternalKeySkippedCount,
        ]),
        sum(&[PerfMetric::UserKeyComparisonCount]),
    ];
    (disk.1.get(), operations, ms)
}

#[test]
fn a_page_costs_the_same_at_any_position_among_a_million_keys() {
    let dir = tempfile::tempdir().expect("a directory for a test");
    let mut rocks = Rocks::open(dir.path(), CACHE_BYTES).expect("it opens");
    let node = fill(&mut rocks);
    let snapshot = rocks.snapshot();
    let shards = SHARDS.shards().count();
    set_perf_stats(PerfStatsLevel::EnableCount);
    for reverse in [false, true] {
        let mut all: Vec<Operations> = Vec::new();
        for number in [1_000, KEYS / 4, KEYS / 2, KEYS / 4 * 3, KEYS - 1_000] {
            let query =
                Query { limit: PAGE, reverse, after: Some(Position(nth_key(number))), ..Query::default() };
            let (cold, _, cold_ms) = page(&snapshot, &node, &query);
            let (cost, operations, ms) = page(&snapshot, &node, &query);
            println!(
                "at {number}, reverse {reverse}: {cost:?}; seeks, steps, comparisons {operations:?}; \
                 {ms:.2} ms, first {cold_ms:.2} ms"
            );
            assert_eq!(cold, cost, "the cache does not change the reads");
            assert_eq!(cost.gets, PAGE + 1, "the head of each entry, and of the next one");
            assert!(
                (shards..shards + PAGE / 2).contains(&cost.scans),
                "one seek in most shards, two in a few: {cost:?}"
            );
            assert!(cost.rows <= 2 * shards + PAGE, "a few rows in each shard: {cost:?}");
            all.push(operations);
        }
        for counter in 0..3 {
            let counts = all.iter().map(|operations| operations[counter]);
            let least = counts.clone().min().expect("pages");
            let most = counts.max().expect("pages");
            assert!(most <= least * COST_RATIO_MAX, "{all:?}");
        }
    }
    let delimiter = Some(b"/".to_vec());
    let (cost, _, ms) = page(&snapshot, &node, &Query { limit: 99, delimiter, ..Query::default() });
    println!("99 prefixes of 10,000 keys each: {cost:?}; {ms:.2} ms");
    assert!(cost.scans <= shards * PAGE, "each prefix is skipped with one seek in each shard: {cost:?}");
}
