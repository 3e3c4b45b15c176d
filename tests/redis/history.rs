//! Clients of one database at every node, and the judge of what they have seen. The judge is
//! `porcupine-rs`, which knows only what they sent and got.

use anyhow::Result;
use meridian_harness::http::Client;
use meridian_harness::resp::{Connection, Frame, encode};
use meridian_harness::{Cluster, wait_until};
use porcupine_rs::{CheckResult, Model, Operation, check_operations_info_timeout, check_operations_timeout};
use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

pub(crate) const NODES: usize = 4;
/// Minimum number of answers at each working node, in each phase.
const ANSWERS_MIN: usize = 50;
/// Maximum time of the judge's search. Then its verdict is `Unknown`.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(60);
/// Adds a job. The log tells at the end which writes without an answer have happened.
const PUSH: &str = "redis.call('RPUSH', 'log', ARGV[1])
    return {redis.call('INCR', 'count'), redis.call('RPUSH', 'jobs', ARGV[1])}";

/// A request, with its answer if it has one.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Action {
    /// The job, and then the count and the number of jobs.
    Push(u64, Option<(i64, i64)>),
    Pop(Option<Option<u64>>),
    /// The name of a write that has watched the count, and the count that it has seen.
    Raise(u64, i64),
    Count(i64),
}

/// A request that was not refused. Times are nanoseconds on one monotonic clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    node: usize,
    began: i64,
    ended: i64,
    pub(crate) action: Action,
    pub(crate) is_answered: bool,
}

#[derive(Clone)]
struct OneRedis;

impl Model for OneRedis {
    /// The count and the jobs.
    type State = (i64, VecDeque<u64>);
    type Op = Action;
    type Metadata = Call;

    fn init() -> Self::State {
        (0, VecDeque::new())
    }

    fn step(state: &Self::State, action: &Action) -> (bool, Self::State) {
        let (mut count, mut jobs) = state.clone();
        let is_right = match *action {
            Action::Push(job, answer) => {
                count += 1;
                jobs.push_back(job);
                answer.is_none_or(|answer| answer == (count, jobs.len() as i64))
            }
            Action::Pop(answer) => {
                let first = jobs.pop_front();
                answer.is_none_or(|answer| answer == first)
            }
            Action::Raise(_, seen) => {
                count += 1;
                seen + 1 == count
            }
            Action::Count(seen) => seen == count,
        };
        (is_right, (count, jobs))
    }
}

pub(crate) struct Recorder {
    database: u8,
    epoch: Instant,
    names: AtomicU64,
    is_done: AtomicBool,
    calls: Mutex<Vec<Call>>,
}

/// Runs two clients of an empty database at each node, while `faults` are injected. Returns their
/// calls.
pub(crate) fn record(
    cluster: &mut Cluster,
    database: u8,
    faults: impl FnOnce(&mut Cluster, &Recorder) -> Result<()> + Send,
) -> Result<Vec<Call>> {
    let recorder = &Recorder {
        database,
        epoch: Instant::now(),
        names: AtomicU64::new(1),
        is_done: AtomicBool::new(false),
        calls: Mutex::default(),
    };
    let addresses: Vec<_> = cluster.nodes.iter().map(|node| (node.redis(), node.address())).collect();
    thread::scope(|scope| {
        for (node, (redis, http)) in addresses.into_iter().enumerate().flat_map(|it| [it; 2]) {
            scope.spawn(move || recorder.run_client(node, redis, http));
        }
        let ended = scope.spawn(|| faults(cluster, recorder)).join();
        recorder.is_done.store(true, Ordering::Relaxed);
        ended.expect("the faults end")
    })?;
    Ok(recorder.calls().clone())
}

/// Returns the names of the writes that have happened.
pub(crate) fn log(connection: &mut Connection) -> BTreeSet<u64> {
    let log = connection.ask("LRANGE log 0 -1");
    let names: BTreeSet<_> = log.items().iter().map(|name| number(name) as u64).collect();
    assert_eq!(names.len(), log.items().len(), "a write has happened twice");
    names
}

impl Recorder {
    fn now(&self) -> i64 {
        self.epoch.elapsed().as_nanos() as i64
    }

    pub(crate) fn calls(&self) -> MutexGuard<'_, Vec<Call>> {
        self.calls.lock().expect("nothing panics with this lock")
    }

    /// Sends requests to a node until the end. A connection that breaks is opened again.
    fn run_client(&self, node: usize, redis: SocketAddr, http: SocketAddr) {
        while !self.is_done.load(Ordering::Relaxed) {
            let mut connection = None;
            let connect = || {
                let mut connection = Connection::try_open(redis).ok()?;
                let select = format!("SELECT {}", self.database);
                (connection.pipeline(&[select]).ok()?[0].to_string() == "OK").then_some(connection)
            };
            let is_open = || {
                connection = connect();
                connection.is_some() || self.is_done.load(Ordering::Relaxed)
            };
            wait_until(is_open, || format!("node {node} does not come back"));
            let (Some(mut connection), Ok(mut client)) = (connection, Client::connect(http)) else {
                continue;
            };
            while !self.is_done.load(Ordering::Relaxed) {
                if self.send_some(node, &mut connection, &mut client).is_err() {
                    break;
                }
            }
        }
    }

    /// Sends each kind of request once.
    fn send_some(&self, node: usize, connection: &mut Connection, http: &mut Client) -> Result<()> {
        let name = self.names.fetch_add(2, Ordering::Relaxed);
        self.record(node, Some(Action::Push(name, None)), || {
            connection.send(&encode(&["EVAL", PUSH, "0", &name.to_string()]))?;
            let answer = accepted(connection.receive()?);
            Ok(answer.map(|it| Action::Push(name, Some((number(&it.items()[0]), number(&it.items()[1]))))))
        })?;
        for _ in 0..2 {
            self.record(node, Some(Action::Pop(None)), || {
                let answer = accepted(connection.pipeline(&["LPOP jobs"])?.remove(0));
                Ok(answer.map(|job| Action::Pop(Some(Some(number(&job) as u64).filter(|job| *job > 0)))))
            })?;
        }
        // In other databases, a write is answered before a majority has it.
        if self.database == 16 {
            self.record(node, None, || {
                let answer = http.request("GET", "/v1/kv/queue:16/count?consistency=quorum", &[], b"")?;
                Ok((answer.status == 200).then(|| Action::Count(answer.json().as_i64().expect("a count"))))
            })?;
        }
        let watched = self.record(node, None, || {
            let mut replies = connection.pipeline(&["WATCH count", "GET count"])?.into_iter().map(accepted);
            Ok(replies
                .next()
                .flatten()
                .and(replies.next().flatten())
                .map(|count| Action::Count(number(&count))))
        })?;
        let Some(Action::Count(seen)) = watched else { return connection.pipeline(&["UNWATCH"]).map(drop) };
        let raise = Action::Raise(name + 1, seen);
        self.record(node, Some(raise), || {
            let log = format!("RPUSH log {}", name + 1);
            let replies = connection.pipeline(&["MULTI", "INCR count", &log, "EXEC"])?;
            Ok(matches!(replies[3], Frame::Array(_)).then_some(raise))
        })
        .map(drop)
    }

    /// Records a request. `send` returns `None` if it is refused. Without an answer it is
    /// `unknown`.
    fn record(
        &self,
        node: usize,
        unknown: Option<Action>,
        send: impl FnOnce() -> Result<Option<Action>>,
    ) -> Result<Option<Action>> {
        let began = self.now();
        let answer = send();
        let action = answer.as_ref().map_or(unknown, |action| *action);
        let call = |action| Call { node, began, ended: self.now(), action, is_answered: answer.is_ok() };
        self.calls().extend(action.map(call));
        answer
    }

    /// Waits until every node but `away` has answered enough new requests.
    pub(crate) fn wait_for_answers(&self, away: Option<usize>, phase: &str) {
        let began = self.now();
        let counts = || {
            let mut counts = [0; NODES];
            let calls = self.calls();
            let recent = calls.iter().rev().take_while(|call| call.ended > began);
            recent
                .filter(|call| call.began > began && call.is_answered)
                .for_each(|call| counts[call.node] += 1);
            counts
        };
        let is_enough = |(node, count): (usize, usize)| Some(node) == away || count >= ANSWERS_MIN;
        wait_until(|| counts().into_iter().enumerate().all(is_enough), || format!("{phase}: {:?}", counts()));
    }
}

/// Returns a reply unless it says that nothing was applied.
fn accepted(reply: Frame) -> Option<Frame> {
    match reply {
        Frame::Error(text) => {
            assert!(text.starts_with("LOADING") || text.starts_with("TRYAGAIN"), "{text}");
            None
        }
        reply => Some(reply),
    }
}

/// Returns the number in a reply; 0 for nil.
fn number(reply: &Frame) -> i64 {
    match reply {
        Frame::Null(_) => 0,
        Frame::Integer(number) => *number,
        text => text.text().parse().expect("a number"),
    }
}

/// Judges the calls.
pub(crate) fn check(calls: &[Call], log: &BTreeSet<u64>) -> CheckResult {
    check_operations_timeout(&operations(calls, log), SEARCH_TIME_MAX)
}

/// Describes the end of the longest order that one Redis could have given the calls, and the first
/// calls that do not fit behind it.
pub(crate) fn explain(calls: &[Call], log: &BTreeSet<u64>) -> String {
    let (_, found) = check_operations_info_timeout(&operations(calls, log), SEARCH_TIME_MAX);
    let operations = &found.partition_ops[0];
    let orders = found.partial_linearizations.into_iter().flatten();
    let order = orders.max_by_key(Vec::len).unwrap_or_default();
    let ordered = BTreeSet::from_iter(order.iter().copied());
    let mut rest = Vec::from_iter((0..operations.len()).filter(|at| !ordered.contains(at)));
    rest.sort_by_key(|at| operations[*at].call_time);
    let lines = |part: &[usize]| {
        let calls = part.iter().filter_map(|at| operations[*at].metadata);
        calls.map(|call| format!("  {call:?}\n")).collect::<String>()
    };
    let (last, next) = (&order[order.len().saturating_sub(10)..], &rest[..rest.len().min(10)]);
    format!("{} calls fit, the last of them:\n{}These do not:\n{}", order.len(), lines(last), lines(next))
}

/// Returns the calls for the judge. A write without an answer is left out unless the log has it.
/// Then it must have happened before the first answer to a later write: it cannot take effect late.
fn operations(calls: &[Call], log: &BTreeSet<u64>) -> Vec<Operation<OneRedis>> {
    let operation = |call: &Call| {
        let return_time = match call.action {
            _ if call.is_answered => call.ended,
            Action::Push(name, _) | Action::Raise(name, _) if log.contains(&name) => {
                let is_later =
                    |it: &&Call| it.began > call.ended && matches!(it.action, Action::Push(_, Some(_)));
                calls.iter().filter(is_later).map(|later| later.ended).min().unwrap_or(i64::MAX)
            }
            Action::Pop(_) => i64::MAX,
            _ => return None,
        };
        Some(Operation {
            client_id: None,
            call_time: call.began,
            return_time,
            op: call.action,
            metadata: Some(*call),
        })
    };
    calls.iter().filter_map(operation).collect()
}
