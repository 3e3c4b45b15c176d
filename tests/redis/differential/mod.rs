//! Seeded random commands get the same replies from Meridian as from Redis.
//!
//! `REDIS_COMMANDS` sets the number of commands for databases that merge. A queue database gets a
//! quarter as many. `REDIS_SEED` is the seed of each test's first round.
//!
//! Replies, error texts, keyspace events and the final data must be equal, with these exceptions:
//!
//! - Members, fields and keys may have any order, and a scan counts as a whole iteration.
//! - Times that count from now may differ by two minutes.
//! - Of `SPOP`, the number of members counts, and the union of those popped and those left.
//! - An error replaces the quoted bytes that are not UTF-8.
//! - `HELLO`, `INFO`, `COMMAND`, `CLIENT`, `CONFIG` and `TIME` describe the server.
//!
//! Not sent are the documented differences: errors of Lua's own operators, a `SET` with a past time
//! after `WATCH`, keys outside 1 to 4,096 bytes, TTLs of over 100 years, and a saturating `BITFIELD
//! SET` of a number near −2⁶³.

mod commands;
mod compare;
mod round;

use crate::setup::{spread, start};
use commands::Database;
use meridian_harness::Scratch;
use meridian_harness::redis_server::RedisServer;
use meridian_harness::resp::Connection;
use round::Round;
use std::env;
use std::net::SocketAddr;

/// Number of failed rounds after which a test ends.
const FAILURES_MAX: usize = 10;

fn variable(name: &str, default: u64) -> u64 {
    env::var(name).map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{name} is no number")))
}

/// Runs rounds until they have had so many commands, and prints and returns the differences.
fn differences(scratch: &Scratch, tested: SocketAddr, commands: u64, database: Database) -> Vec<String> {
    let redis = RedisServer::start(scratch);
    let (mut seed, mut count, mut failures) = (variable("REDIS_SEED", 1), 0, Vec::new());
    while count < commands && failures.len() < FAILURES_MAX {
        match Round::run([redis.address(), tested], seed, database) {
            Ok(compared) => count += compared as u64,
            Err(error) => {
                println!("make redis-test SEED={seed} COMMANDS=1: {error:#}\n");
                failures.push(error.to_string());
            }
        }
        seed += 1;
    }
    println!("{count} commands in rounds without a difference");
    failures
}

/// Compares a server with Redis, with a share of all commands.
fn compare(scratch: &Scratch, tested: SocketAddr, divisor: u64, database: Database) {
    let commands = variable("REDIS_COMMANDS", 40_000).div_ceil(divisor);
    let failures = differences(scratch, tested, commands, database);
    assert!(failures.is_empty(), "{} rounds differ", failures.len());
}

#[test]
fn one_node_replies_like_redis() {
    let scratch = Scratch::new("redis-same-node");
    // FLUSHALL visits each shard, and in a script it has a time limit.
    let cluster = start(&scratch, &["--shards=16"]);
    compare(&scratch, cluster.nodes[0].redis(), 2, Database::Whole);
}

#[test]
fn a_gateway_replies_like_redis() {
    let scratch = Scratch::new("redis-same-gateway");
    let cluster = start(&scratch, &["--shards=16", "--shards=16", "--shards=16 --gateway"]);
    compare(&scratch, cluster.nodes[2].redis(), 4, Database::Whole);
}

#[test]
fn spread_data_replies_like_redis() {
    let scratch = Scratch::new("redis-same-spread");
    let cluster = spread(&scratch);
    compare(&scratch, cluster.nodes[0].redis(), 4, Database::Spread);
}

#[test]
fn timed_quiet_a_queue_database_with_consumer_groups_replies_like_redis() {
    let scratch = Scratch::alone("redis-same-queue");
    let cluster = start(&scratch, &["--shards=16"]);
    compare(&scratch, cluster.nodes[0].redis(), 4, Database::Queue);
}

#[test]
fn a_second_redis_differs_only_when_it_is_broken() {
    let scratch = Scratch::new("redis-same-redis");
    let second = RedisServer::start(&scratch);
    let failures =
        differences(&scratch, second.address(), variable("REDIS_COMMANDS", 40_000) / 8, Database::Whole);
    assert!(failures.is_empty(), "{} rounds differ", failures.len());
    assert_eq!(Connection::open(second.address()).say("ACL SETUSER default -hstrlen"), "OK");
    let failures = differences(&scratch, second.address(), 5_000, Database::Whole);
    assert!(failures[0].to_uppercase().contains("HSTRLEN"), "{}", failures[0]);
}
