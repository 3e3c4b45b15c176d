//! Polls and pulls: how a node finds deltas that were lost, which peers it asks, and how often.

use meridian_core::base::codec::Encode;
use meridian_core::base::id::{NodeId, OriginId, ShardId};
use meridian_core::base::name::ShardCount;
use meridian_core::causal::version_vector::{ORIGINS_MAX, VersionVector};
use meridian_core::message::{Message, ReplicaReport, Report};
use meridian_core::node::{Config, Input, Operation};
use meridian_core::replica::delta_log::Rest;
use meridian_core::replica::read::ReadRequest;
use meridian_core::types::Refusal;
use meridian_tests::lab::{Lab, add, bucket, config, increment, key, put};

const N1: usize = 0;
const N2: usize = 1;
const N3: usize = 2;

// -- polls ---------------------------------------------------------------------------------------

#[test]
fn the_last_delta_before_a_silence_is_found_though_it_was_lost() {
    // n3 may have it, or only its author.
    for has_third in [false, true] {
        let mut lab = in_step(3, config());
        lab.write(N1, "k", put("a"));
        tick(&mut lab, 10);
        lab.write(N1, "k", put("last"));
        if has_third {
            lab.carry(N1, N3);
        }
        lose_all(&mut lab);
        assert_eq!(lab.read(N2, "k", None), "a");
        // It is reported within 500 ms, and pulled when it has been missing for 250 ms.
        tick(&mut lab, 9);
        assert_eq!(lab.read(N2, "k", None), "last");
    }
}

#[test]
fn the_next_report_makes_up_for_lost_ones() {
    let mut lab = in_step(2, config());
    lab.write(N1, "k", put("a"));
    for _ in 0..30 {
        lab.tick_all(100);
        lose_all(&mut lab);
    }
    assert_eq!(lab.read(N2, "k", None), "none");
    tick(&mut lab, 9);
    assert_eq!(lab.read(N2, "k", None), "a");
}

#[test]
fn an_idle_cluster_sends_little() {
    const SECONDS: usize = 60;
    let (mut lab, names) = full_shards(3);
    for name in &names {
        (0..3).for_each(|at| _ = lab.write(at, name, increment(1)));
        lab.exchange_all();
    }
    tick(&mut lab, 20);
    let mut bytes = [0; 3];
    for _ in 0..SECONDS * 10 {
        lab.tick_all(100);
        for to in 0..3 {
            for (from, message) in lab.take_messages(to) {
                bytes[from] += message.len();
                lab.deliver(to, vec![(from, message)]);
            }
        }
    }
    let per_second = bytes.map(|bytes| bytes / SECONDS);
    println!("256 shards, 3 nodes, idle: {per_second:?} bytes per second of each node");
    assert!(per_second.iter().all(|bytes| (100..=400).contains(bytes)), "{per_second:?}");
}

#[test]
fn a_damaged_replica_has_no_age_because_its_rebuild_may_lose_deltas() {
    let mut lab = Lab::new(2);
    lab.name_members();
    lab.write(N1, "tags", add(&["b"]));
    let has_age = |lab: &mut Lab| {
        lab.tick_all(1_000);
        lab.exchange_all();
        lab.members[N1].node.freshness().staleness_ms(ShardId(0), lab.now_ms, |_| true).is_some()
    };
    assert!(has_age(&mut lab));
    lab.damage_cell(N1);
    assert_eq!(lab.refused(N1, "tags", Operation::Read(ReadRequest::default())), Refusal::Quarantined);
    assert!(!has_age(&mut lab));
    let origin = lab.fresh_origin();
    lab.step(N1, Input::Rebuild { shard: ShardId(0), origin });
    lab.exchange_all();
    assert!(has_age(&mut lab));
}

#[test]
fn a_quarantined_replica_pulls_nothing_and_reports_an_empty_version_vector() {
    let mut lab = Lab::new(2);
    lab.write(N1, "tags", add(&["b"]));
    lab.exchange();
    lab.damage_cell(N1);
    assert_eq!(lab.refused(N1, "tags", Operation::Read(ReadRequest::default())), Refusal::Quarantined);
    lab.write(N2, "tags", add(&["c"]));
    lab.reconnect(N1, N2);
    let mut reports = 0;
    for _ in 0..200 {
        lab.carry(N2, N1);
        for (_, bytes) in lab.take_messages(N2) {
            match Message::from_bytes(&bytes).expect("nodes send valid messages") {
                Message::Poll { .. } => {}
                Message::Report(Report { replicas, .. }) => {
                    let is_empty =
                        |replica: &ReplicaReport| replica.vector.is_empty() && replica.root.is_none();
                    assert!(replicas.len() == 1 && replicas.iter().all(is_empty), "{replicas:?}");
                    reports += 1;
                }
                message => panic!("{message:?}"),
            }
        }
        lab.tick_all(100);
    }
    assert!(reports > 20, "it reports its state until a report arrives");
}

#[test]
fn a_message_about_an_unknown_shard_is_ignored() {
    let mut lab = Lab::new(2);
    let (shard, have) = (ShardId(9), VersionVector::default());
    for message in [
        Message::Pull { shard, number: 1, bytes_max: 1, have: have.clone() },
        Message::Fresh { shard, deltas: Vec::new() },
        Message::Missing { shard, number: 1, deltas: Vec::new(), rest: Rest::More },
    ] {
        lab.step(N1, Input::Message { from: NodeId(99), message });
    }
    assert!(lab.take_messages(N2).is_empty());
}

// -- pulls ---------------------------------------------------------------------------------------

#[test]
fn an_unanswered_pull_is_repeated_and_other_peers_are_asked_too() {
    let mut lab = Lab::new(3);
    lab.write(N1, "k", put("a"));
    lab.carry(N1, N3);
    lose_all(&mut lab);
    for peer in [N1, N3] {
        lab.reconnect(peer, N2);
        lab.carry(N2, peer);
        lab.carry(peer, N2);
    }
    for (wait_ms, expected) in [(0, [1, 0]), (100, [0, 0]), (500, [0, 1]), (600, [1, 0])] {
        lab.tick_all(wait_ms);
        assert_eq!([N1, N3].map(|at| pulls_to(&mut lab, at)), expected, "after {wait_ms} ms");
    }
}

#[test]
fn a_peer_that_is_the_only_source_is_asked_again_after_64_seconds_at_most() {
    let mut lab = in_step(2, config());
    report_all(&mut lab, &["k".into()]);
    assert_eq!(pulls_to(&mut lab, N1), 1);
    let mut waits_ms = Vec::new();
    while waits_ms.len() < 9 {
        let before_ms = lab.now_ms;
        while pulls_to(&mut lab, N1) == 0 {
            lab.tick_all(100);
        }
        waits_ms.push((lab.now_ms - before_ms) / 100 * 100);
        lose_all(&mut lab);
    }
    assert_eq!(waits_ms, [1_000, 2_000, 4_000, 8_000, 16_000, 32_000, 64_000, 64_000, 64_000]);
}

#[test]
fn at_most_eight_pulls_to_a_peer_are_open_and_all_shards_arrive() {
    let (mut lab, names) = full_shards(2);
    report_all(&mut lab, &[names.clone(), names].concat());
    let mut open_most = 0;
    for _ in 0..10_000 {
        let messages = [N1, N2].map(|at| lab.take_messages(at));
        let is_of_a_pull = |bytes: &[u8]| {
            matches!(Message::from_bytes(bytes), Ok(Message::Pull { .. } | Message::Missing { .. }))
        };
        let open = messages.iter().flatten().filter(|(_, bytes)| is_of_a_pull(bytes)).count();
        open_most = open_most.max(open);
        for (at, mut messages) in [N1, N2].into_iter().zip(messages) {
            let next = messages.drain(..messages.len().min(1)).collect();
            lab.put_messages(at, messages);
            lab.deliver(at, next);
        }
    }
    assert_eq!(open_most, 8);
    assert_eq!(vectors(&lab, N2), vectors(&lab, N1));
}

#[test]
fn an_answer_to_an_earlier_run_ends_no_pull_of_another_shard() {
    let (mut lab, names) = full_shards(2);
    report_all(&mut lab, &[names.clone(), names].concat());
    lab.carry(N2, N1);
    let answers = lab.take_messages(N2);
    let mut answers: Vec<Message> =
        answers.iter().filter_map(|(_, bytes)| Message::from_bytes(bytes).ok()).collect();
    let numbers = answers.iter_mut().filter_map(|answer| match answer {
        Message::Missing { number, .. } => Some(number),
        _ => None,
    });
    // After a restart, the numbers begin anew.
    let mut numbers: Vec<&mut u64> = numbers.collect();
    assert!(numbers.len() > 1);
    let values: Vec<u64> = numbers.iter().rev().map(|number| **number).collect();
    numbers.iter_mut().zip(values).for_each(|(number, value)| **number = value);
    for answer in answers {
        lab.deliver(N2, vec![(N1, answer.to_bytes())]);
    }
    for _ in 0..20 {
        lab.tick_all(100);
        lab.exchange();
    }
    assert_eq!(vectors(&lab, N2), vectors(&lab, N1));
}

#[test]
fn a_silent_peer_gets_fewer_pulls_and_more_time_until_it_answers() {
    let (mut lab, names) = full_shards(2);
    report_all(&mut lab, &[names.clone(), names].concat());
    for (wait_ms, open) in [(0, 8), (500, 4), (1_000, 2), (2_000, 1), (4_000, 1)] {
        if wait_ms > 0 {
            lab.tick_all(wait_ms - 100);
            assert_eq!(pulls_to(&mut lab, N1), 0, "it has {wait_ms} ms");
            lab.tick_all(100);
        }
        let sent = lab.take_messages(N1);
        assert_eq!(pulls_in(&sent), open, "after {wait_ms} ms");
        if wait_ms == 4_000 {
            lab.put_messages(N1, sent);
        }
    }
    let mut open = Vec::new();
    for _ in 0..5 {
        lab.carry(N2, N1);
        lab.carry(N1, N2);
        let pulls = lab.take_messages(N1);
        open.push(pulls.len());
        lab.put_messages(N1, pulls);
    }
    assert_eq!(open.last(), Some(&8), "{open:?}");
}

#[test]
fn a_silent_peer_does_not_delay_what_another_peer_has() {
    let (mut lab, names) = full_shards(3);
    for name in &names {
        lab.write(N1, name, put("a"));
        lab.carry(N1, N3);
    }
    lose_all(&mut lab);
    lab.reconnect(N2, N1);
    lab.reconnect(N2, N3);
    lab.carry(N2, N1);
    lab.carry(N1, N2);
    assert_eq!(pulls_to(&mut lab, N1), 8, "n1 is asked first, and does not answer");
    for _ in 0..7 {
        lab.tick_all(100);
        for _ in 0..names.len() {
            lab.take_messages(N1);
            lab.carry(N3, N2);
            lab.carry(N2, N3);
        }
    }
    assert_eq!(vectors(&lab, N2), vectors(&lab, N3));
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_an_origin_that_does_not_fit_into_a_version_vector_does_not_delay_the_others() {
    let mut lab = Lab::with(3, Config { pull_bytes_max: 1, ..config() });
    for run in 0..ORIGINS_MAX as u64 - 2 {
        lab.restart(N1, OriginId(0x1000 + run)).unwrap();
        lose_all(&mut lab);
        lab.write(N1, "hits", increment(1));
    }
    lab.write(N3, "n3", put("1"));
    lab.carry(N3, N1);
    lose_all(&mut lab);
    lab.reconnect(N1, N2);
    lab.exchange_all();
    lab.write(N2, "n2", put("1"));
    lose_all(&mut lab);
    lab.restart(N1, OriginId(5)).unwrap();
    lose_all(&mut lab);
    lab.write(N1, "n1", put("1"));
    lab.write(N3, "n3", put("2"));
    lab.carry(N3, N1);
    lose_all(&mut lab);
    let origins = |at| lab.replica(at).vector().len();
    assert_eq!([N1, N2].map(origins), [ORIGINS_MAX; 2], "each has an origin that the other lacks");
    lab.reconnect(N1, N2);
    // A poll and its report, a pull and its answer.
    for _ in 0..2 {
        lab.carry(N2, N1);
        lab.carry(N1, N2);
    }
    assert_eq!(lab.read(N2, "n3", None), "2");
}

// -- shared by the tests above -------------------------------------------------------------------

/// Returns nodes whose time passes only at ticks.
fn in_step(count: usize, config: Config) -> Lab {
    let mut lab = Lab::with(count, config);
    lab.step_ms = 0;
    lab
}

/// Lets 100 ms pass so many times, and delivers all messages each time.
fn tick(lab: &mut Lab, ticks: usize) {
    for _ in 0..ticks {
        lab.tick_all(100);
        lab.exchange_all();
    }
}

/// Returns nodes with 256 shards, and the name of a key in each shard.
fn full_shards(count: usize) -> (Lab, Vec<String>) {
    let shards = ShardCount::new(256).expect("a power of two");
    let name_in = |shard: ShardId| {
        let mut names = (0..).map(|n| format!("k{n}"));
        names.find(|name| shards.shard_of(&bucket(), &key(name)) == shard).expect("a key in each shard")
    };
    let names = (0..shards.get()).map(|shard| name_in(ShardId(shard))).collect();
    (in_step(count, Config { shards, ..config() }), names)
}

/// Writes these keys on n1, and delivers only the report to n2.
fn report_all(lab: &mut Lab, names: &[String]) {
    for name in names {
        lab.write(N1, name, put("a"));
    }
    lose_all(lab);
    lab.reconnect(N1, N2);
    lab.carry(N2, N1);
    lab.carry(N1, N2);
}

/// Returns the version vectors of all shards.
fn vectors(lab: &Lab, at: usize) -> Vec<VersionVector> {
    let replica = |shard| lab.members[at].node.replica(ShardId(shard));
    (0..).map_while(|shard| Some(replica(shard)?.vector().clone())).collect()
}

fn lose_all(lab: &mut Lab) {
    (0..lab.members.len()).for_each(|at| drop(lab.take_messages(at)));
}

/// Takes the messages to a node, and counts the pulls among them.
fn pulls_to(lab: &mut Lab, at: usize) -> usize {
    pulls_in(&lab.take_messages(at))
}

fn pulls_in(messages: &[(usize, Vec<u8>)]) -> usize {
    let is_pull = |bytes: &[u8]| matches!(Message::from_bytes(bytes), Ok(Message::Pull { .. }));
    messages.iter().filter(|(_, bytes)| is_pull(bytes)).count()
}

#[test]
fn catching_up_keeps_within_a_configured_rate() {
    let mut nodes = Lab::with(2, Config { repair_bytes_per_s: 10_000, pull_bytes_max: 2_000, ..config() });
    for number in 0..50 {
        nodes.write(0, &format!("key-{number}"), put(&"x".repeat(1_000)));
    }
    nodes.take_messages(1);
    nodes.reconnect(0, 1);
    let began_ms = nodes.now_ms;
    while nodes.vector(1) != nodes.vector(0) && nodes.now_ms < began_ms + 20_000 {
        nodes.tick_all(100);
        nodes.exchange();
    }
    let took_ms = nodes.now_ms - began_ms;
    assert!((4_500..6_500).contains(&took_ms), "{took_ms} ms for 50 kB at 10 kB/s");
}
