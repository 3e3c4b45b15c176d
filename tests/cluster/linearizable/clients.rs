//! Clients that read, put, swap and delete a few strong keys, and record each request.

use super::history::{Action, Call, Outcome};
use meridian_harness::http::{Answer, Client};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::thread::{self, Scope};
use std::time::{Duration, Instant};

/// Number of keys.
pub(super) const KEYS: usize = 3;
/// Maximum pause between two requests of a client.
const PAUSE_US_MAX: u64 = 10_000;

/// The clients of one round, with their requests.
pub(super) struct Recorder {
    round: u64,
    nodes: Vec<SocketAddr>,
    began: Instant,
    next_value: AtomicU64,
    is_over: AtomicBool,
    /// The requests in the order of their ends.
    calls: Mutex<Vec<Call>>,
}

/// A guard that stops the clients when it is dropped, also in a panic.
pub(super) struct Running<'a>(&'a AtomicBool);

/// A connection to one node, with the last value and `ETag` that it has seen of each key.
struct Session<'a> {
    recorder: &'a Recorder,
    node: usize,
    connection: Option<Client>,
    known: [Option<(u64, String)>; KEYS],
}

impl Recorder {
    pub(super) fn new(round: u64, nodes: Vec<SocketAddr>) -> Recorder {
        let calls = Mutex::default();
        Recorder { round, nodes, began: Instant::now(), next_value: 0.into(), is_over: false.into(), calls }
    }

    /// Starts clients at each node.
    pub(super) fn start<'a>(&'a self, scope: &'a Scope<'a, '_>, per_node: usize) -> Running<'a> {
        for client in 0..per_node * self.nodes.len() {
            let rng = ChaCha8Rng::seed_from_u64(self.round << 8 | client as u64);
            scope.spawn(move || self.session(client % self.nodes.len()).run(rng));
        }
        Running(&self.is_over)
    }

    /// Reads a key once, on a new connection.
    pub(super) fn read(&self, node: usize, key: usize) {
        self.session(node).perform(key, Action::Read(None));
    }

    pub(super) fn now(&self) -> i64 {
        self.began.elapsed().as_nanos() as i64
    }

    pub(super) fn calls(&self) -> MutexGuard<'_, Vec<Call>> {
        self.calls.lock().expect("no thread panics while it holds the calls")
    }

    fn session(&self, node: usize) -> Session<'_> {
        Session { recorder: self, node, connection: None, known: Default::default() }
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Session<'_> {
    fn run(mut self, mut rng: ChaCha8Rng) {
        while !self.recorder.is_over.load(Ordering::Relaxed) {
            let key = rng.random_range(0..KEYS);
            let new = self.recorder.next_value.fetch_add(1, Ordering::Relaxed);
            let action = match rng.random_range(0..10) {
                0..4 => Action::Read(None),
                4..6 => Action::Put(new),
                6..9 => Action::Swap { old: self.known[key].as_ref().map(|(value, _)| *value), new },
                _ => Action::Delete,
            };
            self.perform(key, action);
            thread::park_timeout(Duration::from_micros(rng.random_range(0..PAUSE_US_MAX)));
        }
    }

    fn perform(&mut self, key: usize, mut action: Action) {
        let began = self.recorder.now();
        let outcome = match self.send(key, action) {
            Ok(answer) => self.interpret(key, &mut action, &answer),
            Err(outcome) => outcome,
        };
        let mut calls = self.recorder.calls();
        calls.push(Call { node: self.node, key, began, ended: self.recorder.now(), action, outcome });
    }

    /// Sends a request. Without an answer, the error says whether it may have arrived.
    fn send(&mut self, key: usize, action: Action) -> Result<Answer, Outcome> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => Client::connect(self.recorder.nodes[self.node]).map_err(|_| Outcome::Failed)?,
        };
        let (method, condition, body) = match (action, &self.known[key]) {
            (Action::Read(_), _) => ("GET", None, String::new()),
            (Action::Put(new), _) => ("PUT", None, new.to_string()),
            (Action::Swap { new, .. }, Some((_, tag))) => {
                ("PUT", Some(("if-match", &**tag)), new.to_string())
            }
            (Action::Swap { new, .. }, None) => ("PUT", Some(("if-none-match", "*")), new.to_string()),
            (Action::Delete, _) => ("DELETE", None, String::new()),
        };
        let target = format!("/v1/kv/strong.test/{}-{key}", self.recorder.round);
        let answer = connection.request(method, &target, condition.as_slice(), body.as_bytes());
        self.connection = answer.is_ok().then_some(connection);
        answer.map_err(|_| Outcome::Unknown)
    }

    /// Returns the outcome that an answer states, and fills in the value of a read.
    fn interpret(&mut self, key: usize, action: &mut Action, answer: &Answer) -> Outcome {
        let value = match (*action, answer.status) {
            (Action::Read(_), 200) => Some(answer.text().parse().expect("a value is a number")),
            (Action::Put(new) | Action::Swap { new, .. }, 204) => Some(new),
            (Action::Read(_), 404) | (Action::Delete, 204) => None,
            (Action::Swap { .. }, 412) | (_, 503 | 504 | 507) => {
                return if answer.field("outcome") == "not_applied" {
                    Outcome::Failed
                } else {
                    Outcome::Unknown
                };
            }
            (_, status) => panic!("{action:?} is answered with {status}: {}", answer.text()),
        };
        if let Action::Read(seen) = action {
            *seen = value;
        }
        self.known[key] =
            value.map(|value| (value, answer.header("etag").expect("a value has an ETag").to_string()));
        Outcome::Done
    }
}
