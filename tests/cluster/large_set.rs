//! Large sets on a real node. Adding to a set with a million members takes as long as adding to a
//! small one, and deleting a large set does not delay other clients.
//!
//! Only `make test-full ONLY=large_set` compares times. `tests/engine/costs.rs` counts the rows
//! that the same operations read and write, which no busy machine can change.

use meridian_harness::conditions::{Size, enlarge};
use meridian_harness::http::Client;
use meridian_harness::{NodeProcess, Scratch, sized};
use std::fs;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

const MEMBERS: usize = 1_000_000;
/// Number of measured adds.
const TIMED: usize = 2_000;
/// Maximum ratio of the time for an add to the large set and to a small one.
const ADD_RATIO_MAX: f64 = 2.5;
/// Number of sets that are deleted while other clients write.
const ROUNDS: usize = 10;
/// Number of members of each set that is deleted while other clients write. The purge of one takes
/// a few seconds.
const MEMBERS_OF_ROUND: usize = 100_000;
/// Pause after a set was filled, so that the node finishes its background work.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// Time during which the other clients are measured before each delete.
const TIME_BEFORE: Duration = Duration::from_secs(2);
/// Length of a slice. The 99th percentile is computed for each slice, so that a single slow moment
/// of the disk affects only one of them.
const SLICE: Duration = Duration::from_millis(500);
/// Share of the processor time that the host of a virtual machine may take in a calm slice.
const STOLEN_SHARE_MAX: f64 = 0.05;
/// Maximum ratio of the other clients' 99th percentile during and before a purge (medians over the
/// calm slices).
const P99_RATIO_MAX: f64 = 2.0;
/// Maximum ratio of the time for a DELETE of a large set and of a small one (medians). Other
/// clients wait as long.
const DELETE_RATIO_MAX: f64 = 5.0;
/// Number of other clients, and the interval of their requests.
const OTHERS: usize = 4;
const INTERVAL: Duration = Duration::from_millis(4);

#[test]
fn timed_quiet_a_large_set_is_deleted_and_purged_while_others_write() {
    let scratch = Scratch::alone("large-set");
    let node = NodeProcess::start(scratch.path(), &[]).expect("a node");
    if sized(false, true) {
        compare_times(&node);
    } else {
        check_answers(&node);
    }
}

/// Deletes a set while other clients write, and waits for its purge.
fn check_answers(node: &NodeProcess) {
    fill(node, "set", MEMBERS_OF_ROUND);
    let (address, stop) = (node.address(), &AtomicBool::new(false));
    thread::scope(|scope| {
        (0..OTHERS).for_each(|other| drop(scope.spawn(move || ask(address, other, stop))));
        let purged = scope.spawn(|| delete_and_purge(node, &mut connect(address), "set")).join();
        stop.store(true, Ordering::Relaxed);
        purged.expect("the set is purged");
    });
}

/// Returns the times of a set's DELETE and of its purge.
fn delete_and_purge(node: &NodeProcess, client: &mut Client, key: &str) -> [Duration; 2] {
    let began = Instant::now();
    let deleted = delete(client, key);
    let tombstones = node.metric("meridian_range_tombstones").expect("the metric exists");
    assert_eq!(tombstones, 1, "the set is not purged yet");
    [deleted, wait_purged(node, began)]
}

fn compare_times(node: &NodeProcess) {
    let address = node.address();
    let filled = Instant::now();
    fill(node, "million", MEMBERS);
    println!("added {MEMBERS} members in {:?}", filled.elapsed());

    add(&mut connect(address), "ten", 0..10);
    let [small, large] = add_times(address);
    println!("an add takes {small:?} with ten members, {large:?} with a million");
    assert!(large.as_secs_f64() <= small.as_secs_f64() * ADD_RATIO_MAX, "{small:?} and {large:?}");

    let mut client = connect(address);
    let mut before = Vec::new();
    let mut during = Vec::new();
    let mut deletes = [Vec::new(), Vec::new()];
    for round in 0..ROUNDS {
        let ([quiet, purged], deleted) = delete_under_load(node, &mut client, round);
        before.extend(quiet);
        during.extend(purged);
        deletes.iter_mut().zip(deleted).for_each(|(all, one)| all.push(one));
    }
    let [small, large] = deletes.map(median);
    println!("a DELETE takes {small:?} with ten members, {large:?} with {MEMBERS_OF_ROUND}");
    assert!(large.as_secs_f64() <= small.as_secs_f64() * DELETE_RATIO_MAX, "{small:?} and {large:?}");
    let before = median(calm(before));
    let during = median(calm(during));
    println!(
        "p99 of the other clients: {before:?} before a purge, {during:?} during it (medians of {SLICE:?} slices)"
    );
    assert!(
        during.as_secs_f64() <= before.as_secs_f64() * P99_RATIO_MAX,
        "other clients are delayed: {before:?} and {during:?}"
    );

    let began = Instant::now();
    let deleted = delete(&mut client, "million");
    let purged = wait_purged(node, began);
    println!("DELETE of the million in {deleted:?}, purged in {purged:?}");
}

/// Fills a set, and deletes it while other clients write. Returns the other clients' 99th
/// percentiles before and during the purge, and the times for the DELETE of a small set and of this
/// one.
fn delete_under_load(
    node: &NodeProcess,
    client: &mut Client,
    round: usize,
) -> ([Vec<Slice>; 2], [Duration; 2]) {
    let address = node.address();
    let key = format!("round-{round}");
    add(client, "small", 0..10);
    fill(node, &key, MEMBERS_OF_ROUND);
    thread::park_timeout(SETTLE_TIME);
    let stop = &AtomicBool::new(false);
    thread::scope(|scope| {
        let others: Vec<_> =
            (0..OTHERS).map(|other| scope.spawn(move || ask(address, other, stop))).collect();
        let ticks = scope.spawn(|| sample_ticks(stop));
        thread::park_timeout(TIME_BEFORE);
        let small = delete(client, "small");
        let began = Instant::now();
        let [deleted, purged] = delete_and_purge(node, client, &key);
        stop.store(true, Ordering::Relaxed);
        println!("round {round}: DELETE in {deleted:?}, purged in {purged:?}");
        let waited: Vec<RequestTime> =
            others.into_iter().flat_map(|other| other.join().expect("the client does not panic")).collect();
        let times = [began - TIME_BEFORE..began, began..began + purged];
        let ticks = ticks.join().expect("the kernel counts the processor time");
        (times.map(|time| p99_of_slices(&waited, &ticks, time)), [small, deleted])
    })
}

/// The 99th percentile of the other clients, and the share of the processor time that the host of a
/// virtual machine has taken meanwhile.
struct Slice {
    p99: Duration,
    stolen_share: f64,
}

/// The processor time of the machine until a moment.
struct Ticks {
    at: Instant,
    all: u64,
    stolen: u64,
}

fn sample_ticks(stop: &AtomicBool) -> Vec<Ticks> {
    let mut samples = Vec::new();
    loop {
        let stat = fs::read_to_string("/proc/stat").expect("the file exists");
        let ticks: Vec<u64> =
            stat.split_whitespace().skip(1).take(8).map(|count| count.parse().expect("a number")).collect();
        samples.push(Ticks { at: Instant::now(), all: ticks.iter().sum(), stolen: ticks[7] });
        if stop.load(Ordering::Relaxed) {
            return samples;
        }
        thread::park_timeout(SLICE / 10);
    }
}

/// Returns the percentiles of the calm slices, but at least of the calmest quarter. The others
/// measure the host: where it takes 40 % of the time, they are tens of milliseconds with no purge.
fn calm(mut slices: Vec<Slice>) -> Vec<Duration> {
    slices.sort_by(|one, other| one.stolen_share.total_cmp(&other.stolen_share));
    let share_max = slices[slices.len() / 4].stolen_share.max(STOLEN_SHARE_MAX);
    slices.iter().filter(|slice| slice.stolen_share <= share_max).map(|slice| slice.p99).collect()
}

/// Returns the 99th percentile of each whole slice of a time range, or of the whole range if it is
/// shorter.
fn p99_of_slices(waited: &[RequestTime], ticks: &[Ticks], time: Range<Instant>) -> Vec<Slice> {
    let ticks_at = |at| &ticks[ticks.partition_point(|ticks| ticks.at < at).min(ticks.len() - 1)];
    let slices = ((time.end - time.start).as_millis() / SLICE.as_millis()).max(1);
    (0..slices as u32)
        .filter_map(|slice| {
            let from = time.start + SLICE * slice;
            let asked = waited.iter().filter(|(asked, _)| (from..from + SLICE).contains(asked));
            let mut waited: Vec<Duration> = asked.map(|(_, waited)| *waited).collect();
            waited.sort_unstable();
            let [first, last] = [from, from + SLICE].map(ticks_at);
            let stolen_share =
                (last.stolen - first.stolen) as f64 / last.all.abs_diff(first.all).max(1) as f64;
            Some(Slice { p99: *waited.get(waited.len() * 99 / 100)?, stolen_share })
        })
        .collect()
}

fn median(mut all: Vec<Duration>) -> Duration {
    all.sort_unstable();
    all[all.len() / 2]
}

/// Deletes a set, and checks that it is gone at once. Returns the time of the DELETE.
fn delete(client: &mut Client, key: &str) -> Duration {
    let path = format!("/v1/kv/large/{key}");
    let began = Instant::now();
    let answer = client.request("DELETE", &path, &[], b"").expect("the node answers");
    let deleted = began.elapsed();
    assert_eq!(answer.status, 204, "{}", answer.text());
    let answer = client.request("GET", &path, &[], b"").expect("the node answers");
    assert_eq!(answer.status, 404, "the set is gone at once: {}", answer.text());
    deleted
}

fn connect(address: SocketAddr) -> Client {
    Client::connect(address).expect("the node listens")
}

fn add(client: &mut Client, key: &str, members: impl Iterator<Item = usize>) {
    let members: Vec<String> = members.map(|member| format!("\"member {member:09}\"")).collect();
    let body = format!("{{\"op\":\"add\",\"members\":[{}]}}", members.join(","));
    let answer = client.request("POST", &format!("/v1/kv/large/{key}"), &[], body.as_bytes());
    let answer = answer.expect("the node answers");
    assert_eq!(answer.status, 200, "{}", answer.text());
}

fn fill(node: &NodeProcess, key: &str, count: usize) {
    enlarge(node, "large", Size::Members { key, count }).expect("the set is filled");
}

/// Returns the median time of an add to a set with ten members and to one with a million, measured
/// alternately.
fn add_times(address: SocketAddr) -> [Duration; 2] {
    let mut client = connect(address);
    let mut took = [Vec::new(), Vec::new()];
    for turn in 0..TIMED {
        for (key, took) in ["ten", "million"].iter().zip(&mut took) {
            let began = Instant::now();
            // Add the same few members again, so that the small set stays small.
            add(&mut client, key, turn % 10..turn % 10 + 1);
            took.push(began.elapsed());
        }
    }
    took.map(median)
}

/// The planned start of a request, and its duration.
type RequestTime = (Instant, Duration);

/// Writes and reads at a fixed rate. Returns the durations, each from its planned start.
///
/// Requests that fall due during a slow response count with their wait for it, and are not sent.
/// Otherwise a slow disk would build up a backlog, and later requests would take longer than
/// earlier ones whatever the node does.
fn ask(address: SocketAddr, other: usize, stop: &AtomicBool) -> Vec<RequestTime> {
    let mut client = connect(address);
    let mut waited = Vec::new();
    let mut next = Instant::now() + INTERVAL;
    for turn in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        thread::park_timeout(next.saturating_duration_since(Instant::now()));
        let (method, body) = if turn % 2 == 0 { ("PUT", &b"value"[..]) } else { ("GET", &b""[..]) };
        let answer = client.request(method, &format!("/v1/kv/other/{other}-{}", turn / 2 % 100), &[], body);
        let answer = answer.expect("the node answers");
        assert!(matches!(answer.status, 200 | 204), "{}", answer.text());
        let answered = Instant::now();
        while next <= answered {
            waited.push((next, answered - next));
            next += INTERVAL;
        }
    }
    waited
}

/// Waits until all removed rows are purged. Returns the time since `began`.
fn wait_purged(node: &NodeProcess, began: Instant) -> Duration {
    node.wait_for_metric("meridian_range_tombstones", |count| count == 0);
    began.elapsed()
}
