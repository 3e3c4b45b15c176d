//! The commands of the Redis clients, and the checks that none of them is lost.
//!
//! A round that is interrupted is repeated, so a command that is not idempotent may count once more
//! for each interruption.

use anyhow::{Result, ensure};
use meridian_harness::NodeProcess;
use meridian_harness::resp::{Connection, Frame};
use serde_json::Value as Json;
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// Number of pieces in stock at the start. No run sells that many.
const STOCK: u64 = 1_000_000;

/// The work of one client.
#[derive(Clone, Copy)]
pub(crate) struct Workload {
    /// The commands of a round, in which `#` stands for its number.
    commands: &'static str,
    /// The check of a node after some completed and some interrupted rounds.
    pub(crate) check: fn(&mut Connection, u64, u64),
}

/// Strings, hashes and sets; the types of format 10; and a queue database.
pub(crate) const WORKLOADS: [Workload; 3] = [
    Workload { commands: "SET text:# #; HSET hash # x; SADD set #; INCR count", check: check_plain },
    Workload {
        commands: "ZADD scores # #; RPUSH list #; JSON.SET document $.r# #; BOUNDED.INCRBY stock -1",
        check: check_types,
    },
    Workload {
        commands: "SELECT 16; RPUSH jobs #; LMOVE jobs done LEFT RIGHT; XADD events * round #",
        check: check_queue,
    },
];

impl Workload {
    /// Sends the commands of a round. It fails if the node, or the home of a key, stops meanwhile.
    pub(crate) fn round(self, address: SocketAddr, round: u64) -> Result<()> {
        let mut connection = Connection::try_open(address)?;
        for command in self.commands.replace('#', &round.to_string()).split("; ") {
            let reply = connection.pipeline(&[command])?.remove(0);
            ensure!(!matches!(reply, Frame::Error(_) | Frame::Null(_)), "{command}: {reply}");
        }
        Ok(())
    }
}

/// Creates the keys that the rounds change.
pub(crate) fn prepare(node: &NodeProcess) {
    let mut connection = node.redis_client();
    assert_eq!(connection.say("JSON.SET document $ {}"), "OK");
    assert_eq!(connection.say(&format!("BOUNDED.INCRBY stock {STOCK}")), STOCK.to_string());
}

fn check_plain(connection: &mut Connection, rounds: u64, interrupted: u64) {
    let texts: Vec<String> = (0..rounds).map(|round| format!("text:{round}")).collect();
    for command in ["HLEN hash", "SCARD set", &format!("EXISTS {}", texts.join(" "))] {
        assert_eq!(connection.say(command), rounds.to_string(), "{command:.20}");
    }
    check_count("count", number(&connection.ask("GET count")), rounds, interrupted);
}

fn check_types(connection: &mut Connection, rounds: u64, interrupted: u64) {
    assert_eq!(numbers(connection, "ZRANGE scores 0 -1"), Vec::from_iter(0..rounds));
    check_items("list", &numbers(connection, "LRANGE list 0 -1"), rounds, interrupted);
    let document: Json = serde_json::from_str(&connection.ask("JSON.GET document").text()).expect("JSON");
    assert_eq!(document, Json::from_iter((0..rounds).map(|round| (format!("r{round}"), round))));
    check_count("sales", STOCK - numbers(connection, "MGET stock")[0], rounds, interrupted);
}

fn check_queue(connection: &mut Connection, rounds: u64, interrupted: u64) {
    assert_eq!(connection.say("SELECT 16"), "OK");
    let done = numbers(connection, "LRANGE done 0 -1");
    check_count("moves", done.len() as u64, rounds, interrupted);
    check_items("jobs", &[done, numbers(connection, "LRANGE jobs 0 -1")].concat(), rounds, interrupted);
    check_count("events", connection.say("XLEN events").parse().expect("a number"), rounds, interrupted);
}

/// Checks that a list has the number of each round.
fn check_items(name: &str, items: &[u64], rounds: u64, interrupted: u64) {
    assert_eq!(items.iter().copied().collect::<BTreeSet<_>>(), (0..rounds).collect(), "{name}");
    check_count(name, items.len() as u64, rounds, interrupted);
}

fn check_count(name: &str, count: u64, rounds: u64, interrupted: u64) {
    let is_right = (rounds..=rounds + interrupted).contains(&count);
    assert!(is_right, "{name}: {count} after {rounds} rounds and {interrupted} interruptions");
}

fn numbers(connection: &mut Connection, command: &str) -> Vec<u64> {
    connection.ask(command).items().iter().map(number).collect()
}

fn number(reply: &Frame) -> u64 {
    reply.text().parse().expect("a number")
}
