//! Strong keys are linearizable while leaders are killed, cut off and paused. The judge is
//! `porcupine-rs`, which sees values and times, but no revisions.
//!
//! `MERIDIAN_STRONG_ROUNDS` sets the number of rounds. Each has all faults, and keys of its own.

mod history;
mod clients;

use clients::{KEYS, Recorder};
use history::{Action, Call, Outcome};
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
        let calls = record(&mut cluster, round);
        let unknown = calls.iter().filter(|call| call.outcome == Outcome::Unknown).count();
        let done = calls.iter().filter(|call| call.outcome == Outcome::Done).count();
        println!("round {round}: {} requests, {done} succeeded, {unknown} unknown", calls.len());
        for key in 0..KEYS {
            let mut calls: Vec<Call> = calls.iter().filter(|call| call.key == key).copied().collect();
            let verdict = history::check(&calls);
            assert_eq!(verdict, CheckResult::Ok, "round {round}, key {key}:\n{}", history::lines(&calls));
            history::plant_stale_read(&mut calls);
            assert_eq!(
                history::check(&calls),
                CheckResult::Illegal,
                "round {round}, key {key}: a stale read"
            );
        }
    }
}

/// Runs clients at all nodes through all faults, and returns their requests.
fn record(cluster: &mut Cluster, round: u64) -> Vec<Call> {
    let recorder = &Recorder::new(round, cluster.nodes.iter().map(NodeProcess::address).collect());
    thread::scope(|scope| {
        let _running = recorder.start(scope, CLIENTS_PER_NODE);
        wait_successes(recorder, None, "at first");
        for fault in LeaderFault::ALL {
            fail_leader(scope, cluster, recorder, fault);
            wait_successes(recorder, None, &format!("after the leader was {}", fault.as_str()));
        }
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
