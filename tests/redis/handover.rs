//! A home that stops, returns, or loses a link, while the clients of the other nodes go on.

use crate::queue_databases::{self, connect};
use crate::setup::{self, connect_all, expect, home, repeat_until};
use meridian_harness::conditions::{SLOW_SYNC, fill_disk, hang_disk, slow_disk, start_with_disks};
use meridian_harness::links::Bottleneck;
use meridian_harness::resp::{Connection, encode_line};
use meridian_harness::{Cluster, Scratch, pause_until, wait_until};
use std::fs;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// Number of values of 100 KB that the home misses.
const MISSED: usize = 40;
/// The limit of the links to the home. With two of them it needs five seconds for those values.
const NARROW: Bottleneck = Bottleneck { bits_per_s: 3_000_000, queue: Duration::from_millis(100) };

/// Ends the clients' work, also if the test fails.
struct End<'a>(&'a AtomicBool);

impl Drop for End<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Starts three nodes in one region. Returns the positions of the home and of the others.
fn start(scratch: &Scratch) -> (Cluster, usize, [usize; 2]) {
    let builder = Cluster::build(scratch.path()).nodes(3).options(&["--shards=8"]);
    let cluster = start_with_disks(builder.faults().redis().links(1)).expect("the nodes start");
    cluster.wait_healthy().expect("the nodes agree");
    let mut connections = connect_all(&cluster);
    expect(&mut connections[0], "SET count 0; SET session ada; WAIT 2 0 -> 2");
    let first = home(&mut connections[0]);
    (cluster, first, [1, 2].map(|step| (first + step) % 3))
}

/// Increments a counter on each connection before, during and after an event. Checks that each
/// command succeeds, and sees all increments that were answered before it.
fn count_during(connections: &mut [Connection], event: impl FnOnce()) {
    let number = |reply: String| reply.trim_matches('"').parse::<u64>().unwrap_or_else(|_| panic!("{reply}"));
    let first = number(connections[0].say("GET count"));
    let (highest, has_ended) = (AtomicU64::new(first), AtomicBool::new(false));
    let count = |connection: &mut Connection| {
        let mut results = Vec::new();
        let round = || {
            let is_last = has_ended.load(Ordering::SeqCst);
            for command in ["INCR count", "GET count", "INCR count"] {
                let known = highest.load(Ordering::SeqCst);
                let result = number(connection.say(command));
                assert!(result >= known, "{command} -> {result}, after a client has seen {known}");
                highest.fetch_max(result, Ordering::SeqCst);
                results.extend(command.starts_with("INCR").then_some(result));
            }
            is_last
        };
        wait_until(round, || "the event has not ended".into());
        results
    };
    let mut results: Vec<u64> = thread::scope(|scope| {
        let end = End(&has_ended);
        let clients: Vec<_> =
            connections.iter_mut().map(|connection| scope.spawn(|| count(connection))).collect();
        wait_until(|| highest.load(Ordering::SeqCst) > first, || "no client counts".into());
        event();
        drop(end);
        clients.into_iter().flat_map(|client| client.join().expect("the client is content")).collect()
    });
    results.sort_unstable();
    let wrong = results.iter().zip(first + 1..).find(|(result, wanted)| **result != *wanted);
    assert_eq!(wrong, None, "an INCR has returned the first number in place of the second");
}

/// Waits until these nodes name a home.
fn wait_for_home(cluster: &Cluster, nodes: &[usize], is_wanted: impl Fn(usize) -> bool) {
    for node in nodes.iter().map(|at| &cluster.nodes[*at]) {
        let mut connection = node.redis_client();
        wait_until(|| is_wanted(home(&mut connection)), || node.log());
    }
}

#[test]
fn clients_of_other_nodes_do_not_notice_that_the_home_stops_and_returns_far_behind() {
    let scratch = Scratch::new("redis-handover");
    let (mut cluster, first, others) = start(&scratch);
    let mut clients = others.map(|at| cluster.nodes[at].redis_client());
    // The deputy gets the last writes late, and jobs are on their way when the home stops.
    cluster.links().change(|from, to, link| {
        link.delay = Duration::from_millis(if from == first || to == first { 20 } else { 0 });
    });
    count_during(&mut clients, || assert!(cluster.nodes[first].terminate().unwrap().success()));

    for key in 0..MISSED {
        assert_eq!(clients[0].call(&["SET", &format!("k{key}"), &"x".repeat(100_000)]).to_string(), "OK");
    }
    expect(&mut clients[0], "DEL session -> 1; SET lock first NX -> OK");
    cluster.links().change(|_, to, link| link.bottleneck = (to == first).then_some(NARROW));
    count_during(&mut clients, || {
        cluster.nodes[first].restart().unwrap();
        expect(&mut cluster.nodes[first].redis_client(), "GET session -> nil; SET lock second NX -> nil");
        wait_for_home(&cluster, &others, |home| home == first);
        let has =
            |key: &usize| cluster.nodes[first].get(&format!("/v1/kv/redis-0/k{key}")).unwrap().status == 200;
        let fetched = (0..MISSED).filter(has).count();
        assert!(fetched > MISSED / 2, "the role has returned to a node with {fetched} of {MISSED} values");
    });
    expect(&mut clients[1], &format!("GET session -> nil; DBSIZE -> {}", MISSED + 2));
}

#[test]
fn timed_a_home_that_returns_and_is_slow_to_connect_serves_no_old_value() {
    let scratch = Scratch::new("redis-late-contact");
    let (mut cluster, first, [other, _]) = start(&scratch);
    assert!(cluster.nodes[first].terminate().unwrap().success());
    expect(&mut cluster.nodes[other].redis_client(), "INCR count -> 1");
    cluster.links().change(|from, to, link| link.is_cut = from == first || to == first);
    cluster.nodes[first].restart().unwrap();
    thread::scope(|scope| {
        scope.spawn(|| expect(&mut cluster.nodes[first].redis_client(), "INCR count -> 2"));
        // The node was ready after 3 s without peers, and its links fail for a little longer.
        pause_until(Instant::now() + Duration::from_secs(2));
        cluster.links().change(|_, _, link| link.is_cut = false);
    });
}

#[test]
fn timed_a_node_that_starts_without_its_peers_serves_within_ten_seconds() {
    let scratch = Scratch::new("redis-no-contact");
    let (mut cluster, first, _) = start(&scratch);
    assert!(cluster.nodes[first].terminate().unwrap().success());
    cluster.links().change(|from, to, link| link.is_cut = from == first || to == first);
    cluster.nodes[first].restart().unwrap();
    let ready = Instant::now();
    expect(&mut cluster.nodes[first].redis_client(), "INCR count -> 1");
    assert!(ready.elapsed() < Duration::from_secs(10), "the command has waited {:?}", ready.elapsed());
}

#[test]
fn a_region_has_one_home_while_one_link_is_cut_and_when_a_cut_off_home_returns() {
    let scratch = Scratch::new("redis-detour");
    let (cluster, first, others) = start(&scratch);
    // One of the two is the deputy.
    for other in others {
        cluster.cut(first, &[other]).unwrap();
        cluster.nodes[other].wait_connected(1).unwrap();
        cluster.nodes[first].wait_connected(1).unwrap();
        let mut clients = connect_all(&cluster);
        count_during(&mut clients, || {
            let mut connections = connect_all(&cluster);
            assert_eq!(connections.iter_mut().map(home).collect::<Vec<_>>(), [first; 3]);
            expect(&mut connections[other], "DEL lock; SET lock a NX -> OK; WAIT 1 0");
            expect(&mut connections[first], "SET lock b NX -> nil");
            cluster.heal(first).unwrap();
            cluster.nodes[other].wait_connected(2).unwrap();
        });
    }

    cluster.wait_converged().unwrap();
    cluster.cut_off(first).unwrap();
    wait_for_home(&cluster, &others, |home| home != first);
    cluster.wait_alone(first).unwrap();
    count_during(&mut others.map(|at| cluster.nodes[at].redis_client()), || {
        cluster.heal(first).unwrap();
        wait_for_home(&cluster, &others, |home| home == first);
    });
}

#[test]
fn a_popped_element_reaches_its_client_although_the_link_to_the_home_fails() {
    let scratch = Scratch::new("redis-popped");
    let (cluster, first, [other, _]) = start(&scratch);
    let mut workers = [(); 5].map(|()| cluster.nodes[other].redis_client());
    expect(&mut workers[0], "RPUSH tasks a; RPUSH jobs b; ZADD ranks 1 c; RPUSH mails d; RPUSH notes e");
    let script = "return(redis.call('lpop',KEYS[1]))";
    let digest = workers[0].call(&["SCRIPT", "LOAD", script]).text().to_owned();
    // The commands still reach the home.
    cluster.links().change(|from, to, link| link.is_cut = (from, to) == (first, other));
    let scripts = [format!("EVAL {script} 1 mails"), format!("EVALSHA {digest} 1 notes")];
    let lines = ["BLPOP tasks 0", "LMOVE jobs taken LEFT LEFT", "ZPOPMIN ranks", &scripts[0], &scripts[1]];
    for (worker, line) in workers.iter_mut().zip(lines) {
        worker.send(&encode_line(line)).unwrap();
    }
    let replies = workers.map(|mut worker| worker.receive().unwrap().to_string());
    assert_eq!(replies, [r#"["tasks", "a"]"#, r#""b""#, r#"["c", "1"]"#, r#""d""#, r#""e""#]);
}

#[test]
fn two_data_centres_keep_one_home_through_their_witness() {
    let scratch = Scratch::new("redis-witness");
    let places = ["--region=a", "--region=b", "--region=c --witness"];
    let options = places.map(|place| format!("{place} --shards=1 --redis-home=cluster"));
    let cluster = setup::start(&scratch, &options.each_ref().map(String::as_str));
    cluster.wait_voters(3, 0).and_then(|_| cluster.wait_healthy()).unwrap();
    expect(&mut cluster.nodes[0].redis_client(), "SET count 0; WAIT 1 0 -> 1");
    cluster.cut(0, &[1]).unwrap();
    cluster.nodes[..2].iter().try_for_each(|node| node.wait_connected(1)).unwrap();
    count_during(&mut connect_all(&cluster), || {
        let mut connections = connect_all(&cluster);
        expect(&mut connections[0], "SET lock a NX -> OK");
        expect(&mut connections[1], "SET lock b NX -> nil");
        cluster.heal(0).and_then(|()| cluster.nodes[0].wait_connected(2)).unwrap();
    });
}

#[test]
fn a_home_with_a_slow_disk_hands_its_role_over() {
    let scratch = Scratch::new("redis-slow-home");
    let (cluster, first, others) = start(&scratch);
    count_during(&mut connect_all(&cluster), || {
        slow_disk(&cluster.nodes[first], SLOW_SYNC, Duration::ZERO).unwrap();
        wait_for_home(&cluster, &[first, others[0], others[1]], |home| home != first);
    });
}

#[test]
fn the_home_answers_while_it_waits_for_its_disk_to_store_a_new_member() {
    let scratch = Scratch::new("redis-new-member");
    let builder = Cluster::build(scratch.path()).nodes(3).options(&["--shards=8"]);
    let mut cluster = start_with_disks(builder.redis()).unwrap();
    cluster.wait_healthy().unwrap();
    let mut connections = connect_all(&cluster);
    expect(&mut connections[0], "SET count 0");
    let first = home(&mut connections[0]);
    let disk = hang_disk(&cluster.nodes[first], "MEMBERS.new").unwrap();
    count_during(&mut connections, || {
        for name in ["g1", "g2"] {
            cluster.add(name, &["--gateway"]).unwrap();
        }
        wait_until(|| disk.delayed_syncs().unwrap() > 0, || cluster.nodes[first].log());
        cluster.nodes[first].wait_connected(4).unwrap();
    });
    // The second gateway has come while the list with the first one was being written.
    disk.heal().unwrap();
    assert!(cluster.nodes[first].terminate().unwrap().success());
    let stored = fs::read_to_string(cluster.nodes[first].data().join("MEMBERS")).unwrap();
    assert!(stored.contains(r#""g1""#) && stored.contains(r#""g2""#), "{stored}");
}

#[test]
fn timed_a_home_with_a_full_disk_hands_its_role_over() {
    let scratch = Scratch::new("redis-full-home");
    let (cluster, first, others) = start(&scratch);
    let connection = &mut cluster.nodes[first].redis_client();
    expect(connection, "RPUSH tasks a");
    let disk = fill_disk(&cluster.nodes[first], 250 << 20).unwrap();
    cluster.nodes[first].wait_for_metric("meridian_disk_full", |is_full| is_full == 1);
    let other = &mut cluster.nodes[others[0]].redis_client();
    other.send(&encode_line("SET k v")).unwrap();
    expect(connection, "RPUSH tasks b -> 2");
    assert_eq!(other.receive().unwrap().to_string(), "OK");
    wait_for_home(&cluster, &[first, others[0], others[1]], |home| home != first);
    count_during(&mut connect_all(&cluster), || {
        disk.heal().unwrap();
        wait_for_home(&cluster, &[first, others[0], others[1]], |home| home == first);
    });
    expect(connection, r#"LRANGE tasks 0 -1 -> ["a", "b"]"#);
}

#[test]
fn no_client_notices_that_the_home_is_removed() {
    let scratch = Scratch::new("redis-removed");
    let (cluster, first, others) = start(&scratch);
    // The deputy gets the last writes late, and hears that the home is off before it has the map.
    let _disks = others.map(|at| slow_disk(&cluster.nodes[at], SLOW_SYNC, Duration::ZERO).unwrap());
    cluster.links().change(|from, _, link| {
        link.bottleneck = (from == first).then_some(NARROW);
    });
    count_during(&mut connect_all(&cluster), || {
        let mut writer = cluster.nodes[first].redis_client();
        let mut write = |key: usize| writer.call(&["SET", &format!("k{key}"), &"x".repeat(100_000)]);
        assert!((0..10).all(|key| write(key).to_string() == "OK"));
        let removal = format!("members/{}/remove", cluster.nodes[first].name());
        cluster.nodes[others[0]].command(&removal).unwrap();
        wait_for_home(&cluster, &[first, others[0], others[1]], |home| home != first);
    });
}

/// Over HTTP, no node looks for a lost reply. So a call that the old home leaves open fails.
#[test]
fn no_call_is_on_its_way_to_the_home_of_a_queue_database_when_that_has_stopped() {
    let scratch = Scratch::new("queue-handover");
    let builder = Cluster::build(scratch.path()).regions(&["eu", "us", "ap"]).options(&["--shards=8"]);
    let mut cluster = start_with_disks(builder.faults().redis().links(1)).unwrap();
    cluster.wait_healthy().unwrap();
    repeat_until(&mut connect(&cluster)[0], "DBSIZE", "0");
    let old = queue_databases::home(&cluster);
    cluster.links().change(|_, _, link| link.delay = Duration::from_millis(10));
    let mut old = cluster.nodes.remove(old);
    // A node that is busy with syncs acts late on the end of the old tenure.
    let slow = &cluster.nodes[0];
    let _disk = slow_disk(slow, Duration::from_millis(400), Duration::ZERO).unwrap();
    let (answered, has_stopped) = (AtomicU64::new(0), AtomicBool::new(false));
    let repeat = |key: &str, body: &str| {
        while !has_stopped.load(Ordering::SeqCst) {
            let answer = slow.request("POST", &format!("/v1/kv/{key}"), &[], body.as_bytes()).unwrap();
            assert!(answer.status < 300, "{}", answer.text());
            answered.fetch_add(1, Ordering::SeqCst);
        }
    };
    thread::scope(|scope| {
        let _end = End(&has_stopped);
        for _ in 0..4 {
            scope.spawn(|| repeat("plain/count", r#"{"op":"increment"}"#));
            // The list is empty, so the old home has no write to hand over.
            scope.spawn(|| repeat("queue:16/jobs", r#"{"op":"pop"}"#));
        }
        wait_until(|| answered.load(Ordering::SeqCst) > 100, || "no client is answered".into());
        assert!(old.terminate().unwrap().success());
    });
}
