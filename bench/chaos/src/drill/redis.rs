//! The Redis clients of the drill, with sessions, counters and locks. Each has one connection to a
//! node of its region, and goes to the next one after an error. It does not ask for `/readyz`.

use super::tally::Tally;
use crate::sites::REGIONS;
use anyhow::Result;
use meridian_harness::resp::{Connection, Frame};
use meridian_harness::{NodeProcess, pause_until};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::thread::Scope;
use std::time::{Duration, Instant};

/// The name under which the sessions that must exist are noted.
const SESSIONS: &str = "redis";
/// Time between two rounds. The clients of a region want the same new lock in each.
const INTERVAL: Duration = Duration::from_millis(50);
/// Number of rounds after which a session is deleted: enough for a node to be away meanwhile.
const SESSION_ROUNDS: usize = 40;
/// Number of rounds after which a client goes to the next node, so that returning nodes get some.
const CONNECTION_ROUNDS: u32 = 10;
/// The deleted sessions that a round reads, by their distance from the last one.
const READ_BACK: [usize; 4] = [0, 3, 20, 100];

struct RedisClient<'a> {
    tally: &'a Tally,
    region: &'static str,
    name: String,
    /// The nodes of the region, the one in use first.
    nodes: VecDeque<SocketAddr>,
    connection: Option<Connection>,
    /// The own sessions that were written for certain, the oldest first.
    sessions: VecDeque<String>,
}

/// Starts a client at each node of a region.
pub(super) fn start<'a>(
    scope: &'a Scope<'a, '_>,
    tally: &'a Tally,
    region: &'static str,
    nodes: &[SocketAddr],
) {
    let began = Instant::now();
    for first in 0..nodes.len() {
        let mut nodes = VecDeque::from_iter(nodes.iter().copied());
        nodes.rotate_left(first);
        let name = format!("{region}{first}");
        let mut client =
            RedisClient { tally, region, name, nodes, connection: None, sessions: VecDeque::new() };
        scope.spawn(move || {
            while tally.goes_on(&client.name) {
                let round = began.elapsed().div_duration_f64(INTERVAL) as u32 + 1;
                pause_until(began + round * INTERVAL);
                client.play(round);
                if round.is_multiple_of(CONNECTION_ROUNDS) {
                    client.move_on();
                }
            }
            tally.notes().written.entry(SESSIONS).or_default().extend(client.sessions);
        });
    }
}

/// Checks the sessions and counters at a node.
pub(super) fn check(node: &NodeProcess, tally: &Tally) -> Result<()> {
    let mut connection = node.redis_client();
    let (live, deleted) = {
        let notes = tally.notes();
        let live = notes.written.get(SESSIONS).into_iter().flatten().chain(&notes.won);
        (Vec::from_iter(live.cloned()), Vec::from_iter(notes.deleted.values().flatten().cloned()))
    };
    for (keys, expected, what) in [(&live, live.len(), "written"), (&deleted, 0, "deleted")] {
        let reply = connection.pipeline(&[format!("EXISTS {}", keys.join(" "))])?.remove(0);
        if reply != Frame::Integer(expected as i64) {
            tally.violate(format!(
                "{} has {reply} of {} Redis keys that were {what}",
                node.name(),
                keys.len()
            ));
        }
    }
    for counter in REGIONS.map(counter_of) {
        let value = connection.say(&format!("GET {counter}"));
        tally.check_counter(node.name(), &counter, value.trim_matches('"'));
    }
    Ok(())
}

fn counter_of(region: &str) -> String {
    format!("count:{region}")
}

impl RedisClient<'_> {
    fn play(&mut self, round: u32) {
        let (tally, region) = (self.tally, self.region);
        let lock = format!("lock:{region}:{round}");
        let wins = matches!(self.ask(&format!("SET {lock} {} NX", self.name)), Some(Frame::Status(_)));
        if wins && !tally.notes().won.insert(lock.clone()) {
            tally.violate(format!("{lock} has two winners"));
        }
        let counter = counter_of(region);
        tally.count_increment(&counter, self.ask(&format!("INCR {counter}")).is_some());

        let session = format!("session:{}:{round}", self.name);
        let is_written = self.ask(&format!("SET {session} open")).is_some();
        self.sessions.extend(is_written.then_some(session));
        if self.sessions.len() > SESSION_ROUNDS
            && let Some(old) = self.sessions.pop_front()
        {
            match self.ask(&format!("DEL {old}")) {
                Some(Frame::Integer(1)) => tally.notes().deleted.entry(region).or_default().push(old),
                Some(_) => tally.violate(format!("{old} was written, and is gone")),
                None => {}
            }
        }
        let read_back =
            |distance: &usize| tally.notes().deleted.get(region)?.iter().nth_back(*distance).cloned();
        let deleted: Vec<String> = READ_BACK.iter().filter_map(read_back).collect();
        let command = format!("EXISTS {}", deleted.join(" "));
        if !deleted.is_empty() && self.ask(&command).is_some_and(|reply| reply != Frame::Integer(0)) {
            tally.violate(format!("{} reads a deleted session: {command}", self.name));
        }
    }

    /// Sends a command once. Returns `None` after an error, whose outcome may be unknown.
    fn ask(&mut self, command: &str) -> Option<Frame> {
        for _ in 0..self.nodes.len() {
            self.connection = self.connection.take().or_else(|| Connection::try_open(self.nodes[0]).ok());
            if self.connection.is_some() {
                break;
            }
            self.nodes.rotate_left(1);
        }
        let began = Instant::now();
        let reply =
            self.connection.as_mut().and_then(|connection| connection.pipeline(&[command]).ok()?.pop());
        let reply = reply.filter(|reply| !matches!(reply, Frame::Error(_)));
        self.tally.count(|step| &mut step.redis, began, reply.is_none());
        if reply.is_none() {
            self.move_on();
        }
        reply
    }

    fn move_on(&mut self) {
        self.connection = None;
        self.nodes.rotate_left(1);
    }
}
