//! A queue database is one Redis through the failures of its home. Database 0 is one through all
//! changes of its home that are no failure, and loses no write in the others.

use crate::history::{Action, Call, NODES, Recorder, check, explain, log, record};
use crate::queue_databases::{connect, home};
use crate::setup::{self, expect, start};
use anyhow::{Context as _, Result, ensure};
use meridian_harness::strong::LeaderFault;
use meridian_harness::{Cluster, NodeProcess, Scratch, conditions, sized};
use porcupine_rs::CheckResult;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::env;
use std::time::SystemTime;

fn undergo_faults(cluster: &mut Cluster, recorder: &Recorder) -> Result<()> {
    recorder.wait_for_answers(None, "at first");
    for fault in LeaderFault::ALL {
        let at = home(cluster);
        fault.inject(cluster, at)?;
        recorder.wait_for_answers(Some(at), &format!("while the home is {}", fault.as_str()));
        fault.end(cluster, at)?;
        recorder.wait_for_answers(None, &format!("after the home was {}", fault.as_str()));
    }
    cluster.wait_healthy()?;
    cluster.spread(3)?;
    recorder.wait_for_answers(None, "after the move");
    let at = home(cluster);
    conditions::replace_disk(&mut cluster.nodes[at]).context("cannot replace the disk")?;
    recorder.wait_for_answers(None, "after the disk was replaced");
    ensure!(recorder.calls().iter().any(|call| !call.is_answered), "no fault has met a write");
    Ok(())
}

#[test]
fn scripts_pops_watches_and_reads_at_quorum_are_linearizable_through_faults() -> Result<()> {
    let scratch = Scratch::new("queue-linearizable");
    let mut cluster = start(&scratch, &["--shards=8"; NODES]);
    cluster.wait_healthy()?;
    let mut calls = record(&mut cluster, 16, undergo_faults)?;
    let log = log(&mut connect(&cluster)[0]);
    assert_eq!(check(&calls, &log), CheckResult::Ok, "the queue database is not one Redis");

    let is_count = |call: &Call| matches!(call.action, Action::Count(seen) if seen > 2 * NODES as i64 + 1);
    let read = calls.iter().position(is_count).expect("a count was read");
    calls[read].action = Action::Count(0);
    assert_eq!(check(&calls, &log), CheckResult::Illegal, "the judge misses a stale read");
    Ok(())
}

/// An event in a region.
#[derive(Clone, Copy, Debug)]
enum RegionEvent {
    /// A node gets SIGTERM, and starts again.
    Restart,
    /// The link between two nodes is cut for a while.
    CutLink,
    /// A node fails for a while.
    Failure(LeaderFault),
}

impl RegionEvent {
    /// Lets the event happen to the first of two nodes, and waits until all answer again.
    fn undergo(self, [at, other]: [usize; 2], cluster: &mut Cluster, recorder: &Recorder) -> Result<()> {
        recorder.wait_for_answers(None, "before the event");
        match self {
            RegionEvent::Restart => {
                ensure!(cluster.nodes[at].terminate()?.success(), "{}", cluster.nodes[at].log());
                recorder.wait_for_answers(Some(at), "while the node is stopped");
                cluster.nodes[at].restart()?;
            }
            RegionEvent::CutLink => {
                cluster.cut(at, &[other])?;
                cluster.nodes[other].wait_connected(NODES - 2)?;
                recorder.wait_for_answers(None, "while the link is cut");
                cluster.heal(at)?;
            }
            RegionEvent::Failure(fault) => {
                fault.inject(cluster, at)?;
                recorder.wait_for_answers(Some(at), "during the failure");
                fault.end(cluster, at)?;
            }
        }
        cluster.wait_healthy()?;
        recorder.wait_for_answers(None, "after the event");
        Ok(())
    }
}

/// The seed chooses the order of the events, and their nodes. Two in three happen to the home.
#[test]
fn a_region_is_one_redis_through_restarts_and_a_cut_link_and_loses_no_write_in_a_failure() -> Result<()> {
    let seed = env::var("REDIS_SEED").map_or(Ok(1), |seed| seed.parse())?;
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let scratch = Scratch::new("home-linearizable");
    let mut cluster = start(&scratch, &["--shards=8"; NODES]);
    cluster.wait_healthy()?;
    let mut events = [RegionEvent::Restart, RegionEvent::CutLink].repeat(2);
    events.extend(LeaderFault::ALL.map(RegionEvent::Failure));
    let mut events = events.repeat(sized(1, 5));
    events.shuffle(&mut rng);
    let restarts = env::var("MERIDIAN_RESTARTS").map_or(Ok(0), |count| count.parse())?;
    events.extend([RegionEvent::Restart].repeat(restarts));
    for (step, event) in events.into_iter().enumerate() {
        let home = setup::home(&mut cluster.nodes[0].redis_client());
        let at = if rng.random_ratio(2, 3) { home } else { (home + rng.random_range(1..NODES)) % NODES };
        let nodes = [at, (at + rng.random_range(1..NODES)) % NODES];
        let replay = format!("REDIS_SEED={seed}, step {step}: {event:?} of {nodes:?}, with the home {home}");
        println!("{replay}");
        let began = SystemTime::now();
        let calls = record(&mut cluster, 0, |cluster, recorder| event.undergo(nodes, cluster, recorder))?;
        cluster.wait_converged()?;
        let connection = &mut cluster.nodes[0].redis_client();
        let log = log(connection);
        for call in calls.iter().filter(|call| call.is_answered) {
            if let Action::Push(name, _) | Action::Raise(name, _) = call.action {
                ensure!(log.contains(&name), "an answered write is lost: {call:?}; {replay}");
            }
        }
        // In a failure, two homes may serve.
        if !matches!(event, RegionEvent::Failure(_)) {
            let verdict = check(&calls, &log);
            ensure!(
                verdict == CheckResult::Ok,
                "the region is not one Redis ({verdict:?}); {replay}\nThe calls began at {began:?}. {}{}",
                explain(&calls, &log),
                cluster.nodes.iter().map(NodeProcess::log).collect::<Vec<_>>().join("\n")
            );
        }
        expect(connection, "DEL log count jobs");
    }
    Ok(())
}
