//! The account of a connection's requests: in the metrics, the load, the logs, INFO and SLOWLOG.
//!
//! A command is gone when its reply is known. So a note of it waits here, with its name and the
//! beginning of its key. Commands that are answered together share their time, and are counted at
//! once.

use super::session::Session;
use super::slowlog::{SLOW, SlowCommand};
use super::stats::Counts;
use crate::auth::RATE_USED_UP;
use crate::auth::audit::{self, AUDIT, Act, REQUEST, loggable};
use crate::load::{SHOWN_KEY_BYTES_MAX, SlowRequest};
use crate::metrics::REDIS_RESULTS;
use crate::node::clock;
use meridian_core::base::name::Bucket;
use meridian_redis::command::Command;
use meridian_redis::job::Unit;
use meridian_redis::reply::Reply;
use meridian_redis::table::{self, Keys, Spec};
use meridian_redis::terms::VALUE_TOO_LARGE;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Maximum bytes that are kept of a command's name.
const NAME_BYTES_MAX: usize = 32;
/// Bytes for names and keys that an idle connection keeps.
const IDLE_BYTES_MAX: usize = 1 << 10;
/// The code of a command whose outcome is unknown. Its connection is closed without a reply.
const UNKNOWN: &str = "UNKNOWN";
/// The codes of errors. Any other, as from a script, counts as `ERR`.
const CODES: [(&str, Verdict); 10] = [
    ("NOAUTH", Verdict::Refused),
    ("NOPERM", Verdict::Refused),
    ("WRONGPASS", Verdict::Refused),
    ("LOADING", Verdict::Failed),
    ("OOM", Verdict::Failed),
    ("TRYAGAIN", Verdict::Failed),
    ("CROSSSLOT", Verdict::Error),
    ("EXECABORT", Verdict::Error),
    ("NOSCRIPT", Verdict::Error),
    ("WRONGTYPE", Verdict::Error),
];

/// The result of a command, in the order of [`REDIS_RESULTS`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Ok,
    /// The client has made a mistake.
    Error,
    /// The client lacks a token, a right or a rate.
    Refused,
    /// The node could not serve the command.
    Failed,
}

/// The requests of a connection that are not counted yet.
pub(super) struct Tally {
    notes: Vec<Note>,
    /// Number of notes whose replies are known.
    answered: usize,
    /// The names and keys of the notes.
    texts: Vec<u8>,
    /// The time at which the first note was made.
    began: Instant,
    /// The last known command, and the time of its pipeline.
    pub(super) last: Option<(&'static str, Instant)>,
}

/// One request.
struct Note {
    /// `None` if the command is unknown.
    spec: Option<&'static Spec>,
    /// True if it is unknown, or has a wrong number of arguments.
    is_malformed: bool,
    name: Range<usize>,
    key: Option<Range<usize>>,
    arguments: usize,
    database: u8,
    /// For a command on data or an EXEC: true if it writes.
    writes: Option<bool>,
    /// For a flush, or an EXEC with one: the buckets.
    flushes: Option<Box<str>>,
    verdict: Verdict,
    code: &'static str,
    /// The number of strings that it has found, and of those that were absent.
    lookups: [u32; 2],
}

impl Tally {
    pub(super) fn new() -> Tally {
        Tally { notes: Vec::new(), answered: 0, texts: Vec::new(), began: Instant::now(), last: None }
    }

    /// Notes a request. Each one gets a call of [`Tally::answer`], in the same order.
    pub(super) fn open(&mut self, database: u8, words: &[Vec<u8>]) {
        if self.notes.is_empty() {
            self.restart();
        }
        let name = self.keep(&words[0], NAME_BYTES_MAX);
        self.notes.push(Note {
            spec: None,
            is_malformed: false,
            name,
            key: None,
            arguments: words.len() - 1,
            database,
            writes: None,
            flushes: None,
            verdict: Verdict::Ok,
            code: "OK",
            lookups: [0; 2],
        });
    }

    /// Notes that the last request is this command.
    pub(super) fn identify(&mut self, command: &Command) {
        let key = command.keys().next().map(|key| self.keep(key, SHOWN_KEY_BYTES_MAX));
        let note = self.notes.last_mut().expect("a request is open");
        (note.spec, note.key) = (Some(command.spec()), key);
        self.last = Some((command.spec().name, self.began));
    }

    /// Notes that the last request runs this unit.
    pub(super) fn run_as(&mut self, unit: &Unit) {
        let note = self.notes.last_mut().expect("a request is open");
        for command in unit.commands() {
            let spec = command.spec();
            if spec.keys != Keys::None || spec.writes() {
                note.writes = Some(note.writes == Some(true) || spec.writes());
            }
            if spec.keys == Keys::Database && spec.writes() {
                let bucket = Bucket::of_database(command.database());
                let bucket = if spec.name == "flushall" { "redis-*" } else { bucket.as_str() };
                let earlier = note.flushes.take().unwrap_or_default();
                let mut all: Vec<&str> = earlier.split_terminator(',').filter(|it| *it != bucket).collect();
                all.push(bucket);
                note.flushes = Some(all.join(",").into());
            }
        }
    }

    /// True if some requests are answered, and not counted yet.
    pub(super) fn has_answers(&self) -> bool {
        self.answered > 0
    }

    /// Lets the time of the requests begin now.
    pub(super) fn restart(&mut self) {
        self.began = Instant::now();
    }

    /// Takes the reply to the next request. Logs it if it is a refusal or a flush.
    pub(super) fn answer(&mut self, reply: &Reply, session: &Session<'_>) {
        let note = &mut self.notes[self.answered];
        self.answered += 1;
        if note.spec.is_none() {
            (note.spec, note.is_malformed) = (table::find(&self.texts[note.name.clone()]), true);
        }
        let name = note.spec.map_or("", |spec| spec.name);
        let items = if let Reply::Array(items) = reply { items } else { std::slice::from_ref(reply) };
        let error = match (name, reply) {
            (_, Reply::Error(text)) => Some(text),
            (_, Reply::Status(text)) if text == "QUEUED" && note.writes.is_none() => {
                note.code = "QUEUED";
                None
            }
            ("exec", _) => {
                items.iter().find_map(|it| if let Reply::Error(text) = it { Some(text) } else { None })
            }
            ("get" | "getdel" | "getex" | "mget", _) if note.writes.is_some() => {
                items.iter().for_each(|item| note.lookups[usize::from(*item == Reply::Null)] += 1);
                None
            }
            _ => None,
        };
        if let Some(text) = error {
            (note.code, note.verdict) = judge(text);
            if text.contains(VALUE_TOO_LARGE) {
                report_large(session, &note.method(&self.texts), &note.path(&self.texts), text);
            }
        }
        if note.verdict == Verdict::Refused {
            let Some(skipped) = audit::count_refusal() else { return };
            let (method, path) = (note.method(&self.texts), note.path(&self.texts));
            let (caller, client, code) = (session.logged_caller(), session.address(), note.code);
            let reason = error.map(|text| loggable(text.split_once(' ').map_or("", |(_, reason)| reason)));
            tracing::warn!(target: AUDIT, %caller, %client, method, path, code, reason, skipped, "refused");
        } else if let Some(buckets) = note.flushes.take().filter(|_| *reply != Reply::NullArray) {
            Act::begin(session.logged_caller(), "flush", &buckets).end(error.map(|text| loggable(text)));
        }
    }

    /// Ends the requests without a reply, because their outcome is unknown.
    pub(super) fn fail(&mut self, session: &Session<'_>) {
        for note in &mut self.notes[self.answered..] {
            (note.code, note.verdict) = (UNKNOWN, Verdict::Failed);
            if let Some(buckets) = note.flushes.take() {
                drop(Act::begin(session.logged_caller(), "flush", &buckets));
            }
        }
        self.answered = self.notes.len();
        self.record(session, [0; 2]);
    }

    /// Counts the requests that are answered, and the bytes that were received and sent.
    pub(super) fn record(&mut self, session: &Session<'_>, [received, sent]: [usize; 2]) {
        let notes = &self.notes[..self.answered];
        let time = self.began.elapsed();
        let mut counts = session.server.stats.own();
        counts.bytes_received += received as u64;
        counts.bytes_sent += sent as u64;
        count(&mut counts, notes, time);
        drop(counts);
        measure(session, notes, time);
        for note in notes {
            let texts = &self.texts;
            tracing::info!(
                target: REQUEST, caller = %session.logged_caller(), client = %session.address(),
                method = note.method(texts), path = note.path(texts), code = note.code,
                micros = time.as_micros() as u64, "answered"
            );
        }
        if let Some(note) = notes.iter().find(|note| note.writes.is_some()) {
            self.offer(session, note, time);
        }
        self.notes.drain(..std::mem::take(&mut self.answered));
        if self.notes.is_empty() {
            self.texts.clear();
            self.texts.shrink_to(IDLE_BYTES_MAX);
        }
    }

    /// Keeps the first command on data of those that are answered, if they were slow.
    fn offer(&self, session: &Session<'_>, note: &Note, time: Duration) {
        session.service.metrics.load.offer(time, || SlowRequest {
            protocol: "redis".into(),
            method: note.method(&self.texts),
            requests: self.answered as u64,
            caller: session.logged_caller().to_string(),
            bucket: Some(Bucket::of_database(note.database).as_str().into()),
            key: note.key.clone().map(|key| shown(&self.texts[key])),
            micros: 0,
        });
        if time >= SLOW {
            session.server.slow_log.add(SlowCommand {
                wall_ms: clock::wall_ms(),
                time,
                name: note.method(&self.texts),
                database: note.database,
                key: note.key.clone().map(|key| self.texts[key].into()),
                arguments: note.arguments,
                others: self.answered - 1,
                client: session.address(),
                client_name: session.entry.client.state().name.clone(),
            });
        }
    }

    fn keep(&mut self, text: &[u8], bytes_max: usize) -> Range<usize> {
        let start = self.texts.len();
        self.texts.extend_from_slice(&text[..text.len().min(bytes_max)]);
        start..self.texts.len()
    }
}

impl Note {
    /// Returns the name of the command. That of an unknown one is the client's text.
    fn method(&self, texts: &[u8]) -> String {
        shown(&texts[self.name.clone()]).to_ascii_uppercase()
    }

    /// Returns the bucket and the key.
    fn path(&self, texts: &[u8]) -> String {
        let key = self.key.clone().map(|key| format!("/{}", shown(&texts[key]))).unwrap_or_default();
        format!("{}{key}", Bucket::of_database(self.database).as_str())
    }
}

/// Counts a command that is refused for its size, and logs one each second. Some libraries hide
/// the error, and lose a job.
pub(super) fn report_large(session: &Session<'_>, method: &str, path: &str, error: &str) {
    static LOGGED_S: AtomicU64 = AtomicU64::new(u64::MAX);
    session.service.metrics.redis_values_refused.increment(1);
    let now_s = clock::mono_ms() / 1_000;
    if LOGGED_S.swap(now_s, Ordering::Relaxed) != now_s {
        let (caller, client, error) = (session.logged_caller(), session.address(), loggable(error));
        tracing::warn!(%caller, %client, method, path, error, "a Redis command was refused for its size");
    }
}

fn shown(text: &[u8]) -> String {
    loggable(&String::from_utf8_lossy(text)).into()
}

/// Returns the code of an error, and its meaning.
fn judge(error: &str) -> (&'static str, Verdict) {
    let (first, rest) = error.split_once(' ').unwrap_or((error, ""));
    let (code, verdict) =
        CODES.into_iter().find(|(code, _)| *code == first).unwrap_or(("ERR", Verdict::Error));
    (code, if rest.starts_with(RATE_USED_UP) { Verdict::Refused } else { verdict })
}

/// Adds requests to the figures of INFO. Each gets its share of their time.
fn count(counts: &mut Counts, notes: &[Note], time: Duration) {
    counts.requests += notes.len() as u64;
    let is_alike =
        |one: &Note, other: &Note| one.spec.map(std::ptr::from_ref) == other.spec.map(std::ptr::from_ref);
    for alike in notes.chunk_by(is_alike) {
        let (mut rejected, mut failed) = (0, 0);
        for note in alike {
            counts.hits += u64::from(note.lookups[0]);
            counts.misses += u64::from(note.lookups[1]);
            if note.verdict != Verdict::Ok {
                *counts.errors.entry(note.code).or_default() += 1;
                *if note.verdict == Verdict::Refused || note.is_malformed {
                    &mut rejected
                } else {
                    &mut failed
                } += 1;
            }
        }
        let Some(spec) = alike[0].spec else { continue };
        let command = counts.commands.entry(spec.name).or_default();
        command.calls += alike.len() as u64 - rejected;
        command.micros += time.as_micros() as u64 * alike.len() as u64 / notes.len() as u64;
        command.rejected += rejected;
        command.failed += failed;
    }
}

/// Adds requests to the metrics.
fn measure(session: &Session<'_>, notes: &[Note], time: Duration) {
    let metrics = &session.service.metrics;
    let (mut results, mut on_data) = ([0; REDIS_RESULTS.len()], [0; 2]);
    for note in notes {
        results[note.verdict as usize] += 1;
        note.writes.into_iter().for_each(|writes| on_data[usize::from(writes)] += 1);
    }
    for (counter, count) in metrics.redis_requests.iter().zip(results).filter(|(_, count)| *count > 0) {
        counter.increment(count);
    }
    if let failed @ 1.. = results[Verdict::Failed as usize] {
        metrics.load.failed.fetch_add(failed, Ordering::Relaxed);
    }
    metrics.load.redis_reads.record(time, on_data[0]);
    metrics.load.redis_writes.record(time, on_data[1]);
}
