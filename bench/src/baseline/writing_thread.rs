//! The time that the writing thread of two binaries takes for pipelines and for large commands.

use crate::options::BaselineOptions;
use crate::race::driver::DriverClock;
use crate::race::summary::Standing;
use crate::race::{self, Entrant, ageing, servers};
use anyhow::{Result, ensure};
use meridian_harness::NodeProcess;
use meridian_harness::resp::Frame;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::path::Path;

/// Number of elements of a large command.
const ELEMENTS: usize = 10_000;
/// Number of pipelined SETs in a round.
const SETS: usize = 50_000;
/// Number of SETs in flight: as many as 64 connections have with pipelines of 16.
const PIPELINE: usize = 1_024;

/// Measures each kind of work. A rate is in commands for each second of the thread's time.
pub(super) fn run(both: &BaselineOptions, directory: &Path) -> Result<Vec<Standing>> {
    let options = &both.common;
    let mut nodes = Vec::new();
    for (name, binary) in [("new", &options.bin), ("old", &both.old)] {
        let node = servers::redis_node(binary, &directory.join(name))?;
        ageing::fill_log(&node, options)?;
        nodes.push((name, DriverClock::of(node.process()?)?, node));
    }
    let value = &"v".repeat(options.value_bytes);
    let race = |work: &str, commands: &dyn Fn(u32, &mut ChaCha8Rng) -> Vec<String>| {
        let entrants = nodes.iter().map(|(name, clock, node)| {
            let measure = clock.as_ref().map(|clock| {
                move |round: u32| {
                    let commands =
                        commands(round, &mut ChaCha8Rng::seed_from_u64(options.seed ^ u64::from(round)));
                    clock.measure(|| send(node, &commands))
                }
            });
            Entrant::new(name, measure)
        });
        race::run(&format!("{work}, in the writing thread"), options.rounds, &Vec::from_iter(entrants))
    };
    let set = |rng: &mut ChaCha8Rng| format!("SET key:{} {value}", rng.random_range(0..options.keys));
    let mut standings = vec![race("pipelined SET", &|_, rng| (0..SETS).map(|_| set(rng)).collect())?];
    let large = [
        ("SADD of 10,000 members", "SADD members-@", " member-#".to_owned()),
        ("ZADD of 10,000 members", "ZADD scores-@", " # member-#".to_owned()),
        ("MSET of 10,000 keys", "MSET", format!(" many-# {value}")),
        ("RENAME of that sorted set", "RENAME scores-@ renamed-@", String::new()),
    ];
    for (work, begin, element) in large {
        standings.push(race(work, &|round, rng| {
            let elements = (0..ELEMENTS).map(|_| element.replace('#', &rng.random::<u32>().to_string()));
            vec![begin.replace('@', &round.to_string()) + &String::from_iter(elements)]
        })?);
    }
    Ok(standings)
}

/// Sends commands in pipelines. Returns their number.
fn send(node: &NodeProcess, commands: &[String]) -> Result<u64> {
    let mut connection = node.redis_client();
    for part in commands.chunks(PIPELINE) {
        let replies = connection.pipeline(part)?;
        let failed = replies.iter().find(|reply| matches!(reply, Frame::Error(_)));
        ensure!(failed.is_none(), "a write failed: {failed:?}");
    }
    Ok(commands.len() as u64)
}
