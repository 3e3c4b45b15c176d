//! Strong keys are linearizable while leaders are killed, cut off and paused, and under the first
//! eight conditions. The judge is `porcupine-rs`, which sees values and times, but no revisions.
//!
//! `MERIDIAN_STRONG_ROUNDS` sets the number of rounds. Each has all faults, and keys of its own.

mod history;
mod clients;

use clients::{KEYS, Recorder};
use history::{Action, Call, Outcome};
use meridian_harness::conditions::{self, SLOW_READ, SLOW_SYNC, Size};
use meridian_harness::strong::{self, LeaderFault, NODES};
use meridian_harness::{Cluster, NodeProcess, Scratch, wait_until};
use porcupine_rs::CheckResult;
use std::thread::{self, Scope};

const ROUNDS: u64 = 2;
const CLIENTS_PER_NODE: usize = 2;
/// Minimum number of successes of each kind of request, at each working node, in each phase.
const SUCCESSES_MIN: usize = 5;

#[test]
fn strong_keys_are_linearizable_while_leaders_fail() {
    let rounds = std::env::var("MERIDIAN_STRONG_ROUNDS").map_or(ROUNDS, |rounds| rounds.parse().unwrap());
    let scratch = Scratch::new("linearizable");
    let mut cluster = strong::start(scratch.path()).unwrap();
    for round in 0..rounds {
        let calls = record(&mut cluster, round, |scope, cluster, recorder| {
            // A leader that commits alone shows that to clients when it is cut off. If it is killed
            // first, it may only fail to come back.
            for fault in [LeaderFault::Cut, LeaderFault::Killed, LeaderFault::Paused] {
                fail_leader(scope, cluster, recorder, fault);
                wait_successes(recorder, None, &format!("after the leader was {}", fault.as_str()));
            }
        });
        judge(&calls, round);
    }
}

#[test]
#[cfg(target_os = "linux")]
fn strong_keys_are_linearizable_under_the_first_eight_conditions() {
    let scratch = Scratch::new("linearizable-conditions");
    let options = ["--shards=4", "--strong-bytes-max=8MB"];
    let builder = Cluster::build(scratch.path()).nodes(NODES).faults().options(&options).links(0);
    let mut cluster = conditions::start_with_disks(builder).unwrap();
    strong::enable(&cluster).unwrap();
    for round in 1..=8 {
        let calls = record(&mut cluster, round, |_, cluster, recorder| {
            undergo(round, cluster, recorder).unwrap();
            wait_successes(recorder, None, &format!("after condition {round}"));
        });
        judge(&calls, round);
    }
}

/// Brings a condition upon the leader, holds it until the nodes have served, and ends it.
#[cfg(target_os = "linux")]
fn undergo(condition: u64, cluster: &mut Cluster, recorder: &Recorder) -> anyhow::Result<()> {
    let leader = strong::wait_leader(cluster)?;
    let other = (leader + 1) % NODES;
    let served = |away| wait_successes(recorder, away, &format!("under condition {condition}"));
    let large = |count| Size::Values { count, bytes: 1_000_000 };
    match condition {
        1 => conditions::enlarge(&cluster.nodes[other], "strong.large", large(4)),
        2 => conditions::pause_repeatedly(&cluster.nodes[leader], 5),
        3 => {
            let disk = conditions::slow_disk(&cluster.nodes[leader], SLOW_SYNC, SLOW_READ)?;
            served(Some(leader));
            disk.heal()
        }
        4 => {
            conditions::narrow_links(cluster, Some(other))?;
            conditions::enlarge(&cluster.nodes[leader], "strong.large", large(2))?;
            served(Some(other));
            cluster.links().change(|_, _, link| link.bottleneck = None);
            cluster.nodes[other].restart()
        }
        5 => {
            cluster.cut(leader, &[other])?;
            served(None);
            cluster.heal(leader)
        }
        6 => conditions::restart_in_turn(cluster),
        7 => conditions::replace_disks(cluster),
        _ => {
            let disk = conditions::fill_disk(&cluster.nodes[leader], 100 << 20)?;
            served(None);
            disk.heal()?;
            conditions::fill_queue(&cluster.nodes[other], "strong.large/queue")?;
            cluster.nodes[other]
                .cli(&["del", "strong.large", "--all", "--yes", "--timeout=60s"])
                .run()
                .map(drop)
        }
    }
}

/// Checks the history of each key, and that the judge would notice a stale read in it.
fn judge(calls: &[Call], round: u64) {
    let unknown = calls.iter().filter(|call| call.outcome == Outcome::Unknown).count();
    let done = calls.iter().filter(|call| call.outcome == Outcome::Done).count();
    println!("round {round}: {} requests, {done} succeeded, {unknown} unknown", calls.len());
    for key in 0..KEYS {
        let mut calls: Vec<Call> = calls.iter().filter(|call| call.key == key).copied().collect();
        let verdict = history::check(&calls);
        assert_eq!(verdict, CheckResult::Ok, "round {round}, key {key}:\n{}", history::lines(&calls));
        history::plant_stale_read(&mut calls);
        assert_eq!(history::check(&calls), CheckResult::Illegal, "round {round}, key {key}: a stale read");
    }
}

/// Runs clients at all nodes through some faults, and returns their requests.
fn record(
    cluster: &mut Cluster,
    round: u64,
    faults: impl for<'a> FnOnce(&'a Scope<'a, '_>, &mut Cluster, &'a Recorder),
) -> Vec<Call> {
    let recorder = &Recorder::new(round, cluster.nodes.iter().map(NodeProcess::address).collect());
    thread::scope(|scope| {
        let _running = recorder.start(scope, CLIENTS_PER_NODE);
        wait_successes(recorder, None, "at first");
        faults(scope, cluster, recorder);
    });
    recorder.calls().clone()
}

fn fail_leader<'a>(
    scope: &'a Scope<'a, '_>,
    cluster: &mut Cluster,
    recorder: &'a Recorder,
    fault: LeaderFault,
) {
    let leader = strong::wait_leader(cluster).expect("the cluster has a leader");
    fault.inject(cluster, leader).expect("the fault begins");
    let began = recorder.now();
    wait_successes(recorder, Some(leader), &format!("while the leader is {}", fault.as_str()));
    let is_served = |call: &&Call| call.node == leader && call.began > began && call.outcome == Outcome::Done;
    let served = recorder.calls().iter().find(is_served).copied();
    assert!(served.is_none(), "a leader that is {} has served {served:?}", fault.as_str());
    // A paused leader finds these reads when it wakes up, with a copy that is out of date.
    for key in 0..KEYS {
        scope.spawn(move || recorder.read(leader, key));
    }
    fault.end(cluster, leader).expect("the fault ends");
}

/// Waits until every node but `away` has served enough new requests of every kind.
fn wait_successes(recorder: &Recorder, away: Option<usize>, phase: &str) {
    let began = recorder.now();
    let counts = || {
        let mut counts = [[0; 4]; NODES];
        let calls = recorder.calls();
        let recent = calls.iter().rev().take_while(|call| call.ended > began);
        for call in recent.filter(|call| call.began > began && call.outcome == Outcome::Done) {
            let kind = match call.action {
                Action::Read(_) => 0,
                Action::Put(_) => 1,
                Action::Swap { .. } => 2,
                Action::Delete => 3,
            };
            counts[call.node][kind] += 1;
        }
        counts
    };
    let is_enough = |(node, counts): (usize, &[usize; 4])| {
        Some(node) == away || counts.iter().all(|count| *count >= SUCCESSES_MIN)
    };
    wait_until(
        || counts().iter().enumerate().all(is_enough),
        || format!("{phase}: reads, puts, swaps and deletes by node: {:?}", counts()),
    );
}
