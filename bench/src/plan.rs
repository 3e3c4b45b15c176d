//! The plan of a run: operations drawn from a seed, and their HTTP requests.
//!
//! - Each connection has its own random stream, derived from the seed.
//! - Registers, counters and sets have different keys, because a key has one type.
//! - Workload d reads only keys whose insert was answered, mostly the newest.

use crate::distribution::{Distribution, Zipfian};
use crate::options::RunOptions;
use crate::workload::{Kind, Workload};
use meridian_api::header;
use meridian_api::kv;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeSet;
use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// Size of the random text from which values are cut, in addition to the size of a value.
const POOL_BYTES: usize = 64 << 10;

/// An operation on a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Operation {
    pub(crate) kind: Kind,
    pub(crate) key: u64,
}

/// The distribution of the keys.
enum Choice {
    Any(Distribution),
    /// Inserted keys. Rank 0 is the newest.
    Newest(Zipfian),
}

/// The part of the plan that all connections share.
pub(crate) struct Plan {
    workload: Workload,
    choice: Choice,
    inserted: Inserted,
    pool: Vec<u8>,
    bucket: String,
    value_bytes: usize,
    seed: u64,
}

impl Plan {
    /// Creates the plan. With a zipfian distribution the time is proportional to the number of
    /// keys.
    pub(crate) fn new(options: &RunOptions) -> Arc<Plan> {
        let keys = options.keys;
        let workload = options.workload;
        let choice = match workload {
            Workload::D => Choice::Newest(Zipfian::new(keys)),
            _ => Choice::Any(Distribution::new(options.shape(), keys)),
        };
        let mut rng = ChaCha8Rng::seed_from_u64(options.seed);
        let letters = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ-abcdefghijklmnopqrstuvwxyz.";
        let pool = (0..POOL_BYTES + options.value_bytes).map(|_| letters[rng.random_range(0..letters.len())]);
        Arc::new(Plan {
            workload,
            choice,
            inserted: Inserted::new(keys),
            pool: pool.collect(),
            bucket: options.bucket.clone(),
            value_bytes: options.value_bytes,
            seed: options.seed.wrapping_add(options.round.into()),
        })
    }

    /// True if the keys must be written before the run.
    pub(crate) fn reads_registers(&self) -> bool {
        self.workload.mix().iter().any(|(kind, _)| matches!(kind, Kind::Get | Kind::ReadModifyWrite))
    }

    /// Creates the request generator of a connection.
    pub(crate) fn requests(self: &Arc<Plan>, number: usize, authority: &str) -> RequestGenerator {
        let mut rng = ChaCha8Rng::seed_from_u64(self.seed);
        // The text pool uses the first stream.
        rng.set_stream(number as u64 + 1);
        let end = format!(" HTTP/1.1\r\nhost: {authority}\r\n");
        RequestGenerator {
            plan: self.clone(),
            rng,
            path: format!("{}{}/", kv::ROOT, self.bucket),
            end,
            request: Vec::new(),
        }
    }
}

/// The generator of the requests of one connection.
pub(crate) struct RequestGenerator {
    plan: Arc<Plan>,
    rng: ChaCha8Rng,
    path: String,
    /// The end of the request line, and the headers that all requests have.
    end: String,
    request: Vec<u8>,
}

impl RequestGenerator {
    /// Draws the next operation.
    pub(crate) fn draw(&mut self) -> Operation {
        let mut left = self.rng.random_range(0..100_u32);
        let mix = self.plan.workload.mix().iter();
        let mut kinds = mix.skip_while(|(_, percent)| {
            let passes = left >= *percent;
            left -= if passes { *percent } else { 0 };
            passes
        });
        let kind = kinds.next().expect("the shares add up to 100 %").0;
        let key = match (&self.plan.choice, kind) {
            (_, Kind::Insert) => self.plan.inserted.begin(),
            (Choice::Any(distribution), _) => distribution.draw(&mut self.rng),
            (Choice::Newest(zipfian), _) => self.plan.inserted.answered() - 1 - zipfian.rank(&mut self.rng),
        };
        Operation { kind, key }
    }

    /// Records the end of an operation. From now on an inserted key can be read.
    pub(crate) fn done(&self, operation: Operation) {
        if operation.kind == Kind::Insert {
            self.plan.inserted.end(operation.key);
        }
    }

    /// Returns the first request of an operation.
    pub(crate) fn request(&mut self, operation: Operation) -> &[u8] {
        match operation.kind {
            Kind::Get | Kind::ReadModifyWrite => self.get(operation.key),
            Kind::Put | Kind::Insert => self.put(operation.key, None),
            Kind::Increment => self.increment(operation.key),
            Kind::Add => self.add(operation.key),
        }
    }

    /// Returns a value that depends only on the key, so that a read can be checked.
    pub(crate) fn value_of(&self, key: u64) -> &[u8] {
        &self.plan.pool[key as usize % POOL_BYTES..][..self.plan.value_bytes]
    }

    /// Builds a GET of a register.
    pub(crate) fn get(&mut self, key: u64) -> &[u8] {
        self.begin("GET", 'r', key);
        self.body("", &[])
    }

    /// Builds a PUT of a register. It replaces what the context has seen, or everything without
    /// one.
    pub(crate) fn put(&mut self, key: u64, context: Option<&[u8]>) -> &[u8] {
        self.begin("PUT", 'r', key);
        if let Some(context) = context {
            for part in [header::CONTEXT.as_bytes(), b": ", context, b"\r\n"] {
                self.request.extend_from_slice(part);
            }
        }
        let from = self.rng.random_range(0..POOL_BYTES);
        let plan = self.plan.clone();
        self.body("application/octet-stream", &[&plan.pool[from..from + plan.value_bytes]])
    }

    fn increment(&mut self, key: u64) -> &[u8] {
        self.begin("POST", 'c', key);
        self.body("application/json", &[br#"{"op":"increment","by":1}"#])
    }

    /// Builds an add of a random member to a set.
    fn add(&mut self, key: u64) -> &[u8] {
        self.begin("POST", 's', key);
        let number = self.rng.random::<u64>();
        let from = self.rng.random_range(0..POOL_BYTES);
        let number = format!("{number:016x}");
        let plan = self.plan.clone();
        let rest = &plan.pool[from..from + plan.value_bytes - number.len()];
        self.body("application/json", &[br#"{"op":"add","members":[""#, number.as_bytes(), rest, br#""]}"#])
    }

    fn begin(&mut self, verb: &str, letter: char, key: u64) {
        let RequestGenerator { path, end, request, .. } = self;
        request.clear();
        write!(request, "{verb} {path}{letter}{key:010}{end}").expect("writing to memory cannot fail");
    }

    fn body(&mut self, content_type: &str, parts: &[&[u8]]) -> &[u8] {
        let request = &mut self.request;
        if !content_type.is_empty() {
            let bytes = parts.iter().map(|part| part.len()).sum::<usize>();
            write!(request, "content-type: {content_type}\r\ncontent-length: {bytes}\r\n")
                .expect("writing to memory cannot fail");
        }
        request.extend_from_slice(b"\r\n");
        parts.iter().for_each(|part| request.extend_from_slice(part));
        request
    }
}

/// The inserted keys. All keys below `answered` exist.
struct Inserted {
    begun: AtomicU64,
    answered: AtomicU64,
    /// Keys whose insert was answered before that of a lower key.
    early: Mutex<BTreeSet<u64>>,
}

impl Inserted {
    fn new(keys: u64) -> Self {
        Inserted { begun: keys.into(), answered: keys.into(), early: Mutex::default() }
    }

    fn begin(&self) -> u64 {
        self.begun.fetch_add(1, Ordering::Relaxed)
    }

    fn end(&self, key: u64) {
        let mut early = self.early.lock().unwrap_or_else(PoisonError::into_inner);
        early.insert(key);
        let mut answered = self.answered();
        while early.remove(&answered) {
            answered += 1;
        }
        self.answered.store(answered, Ordering::Release);
    }

    fn answered(&self) -> u64 {
        self.answered.load(Ordering::Acquire)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::options::{Cli, Command};
    use clap::Parser;

    /// Parses command-line options.
    pub(crate) fn options(words: &[&str]) -> RunOptions {
        let cli = Cli::try_parse_from(["meridian-bench", "run"].iter().chain(words)).unwrap();
        let Command::Run(options) = cli.command else { panic!("not a run") };
        *options
    }

    fn requests(words: &[&str], number: usize) -> RequestGenerator {
        Plan::new(&options(words)).requests(number, "127.0.0.1:7480")
    }

    #[test]
    fn operations_are_drawn_with_the_shares_of_their_workload() {
        for (name, workload) in Workload::ALL {
            let mix = workload.mix();
            assert_eq!(mix.iter().map(|(_, percent)| percent).sum::<u32>(), 100, "{name}");
            let mut requests = requests(&["--workload", name, "--keys", "1000"], 0);
            let mut counts = [0_u32; Kind::ALL.len()];
            (0..20_000).for_each(|_| counts[requests.draw().kind as usize] += 1);
            for kind in Kind::ALL {
                let due =
                    mix.iter().find(|(known, _)| *known == kind).map_or(0, |(_, percent)| percent * 200);
                let off = counts[kind as usize].abs_diff(due);
                assert!(off <= 300 && (due > 0 || off == 0), "{name}: {kind:?} {counts:?}");
            }
        }
    }

    #[test]
    fn kinds_are_listed_in_order_of_their_numbers() {
        assert!(Kind::ALL.iter().enumerate().all(|(index, kind)| *kind as usize == index));
    }

    #[test]
    fn requests_depend_on_the_seed_and_the_connection() {
        let requests_of = |seed: &str, number: usize| -> Vec<Vec<u8>> {
            let mut requests = requests(&["--workload", "a", "--seed", seed], number);
            let draw = |_| {
                let operation = requests.draw();
                requests.request(operation).to_vec()
            };
            (0..50).map(draw).collect()
        };
        assert_eq!(requests_of("1", 0), requests_of("1", 0));
        assert_ne!(requests_of("1", 0), requests_of("2", 0));
        assert_ne!(requests_of("1", 0), requests_of("1", 1));
    }

    #[test]
    fn requests_have_the_form_of_the_api() {
        let text = |requests: &mut RequestGenerator, kind| {
            String::from_utf8(requests.request(Operation { kind, key: 7 }).to_vec()).unwrap()
        };
        let mut requests = requests(&["--value-bytes", "20", "--bucket", "b"], 0);
        let get = "GET /v1/kv/b/r0000000007 HTTP/1.1\r\nhost: 127.0.0.1:7480\r\n\r\n";
        assert_eq!(text(&mut requests, Kind::Get), get);
        assert_eq!(text(&mut requests, Kind::ReadModifyWrite), get);
        let put = text(&mut requests, Kind::Put);
        assert!(put.starts_with("PUT /v1/kv/b/r0000000007 HTTP/1.1\r\n"), "{put}");
        assert!(
            put.contains("\r\ncontent-length: 20\r\n") && put.split("\r\n\r\n").nth(1).unwrap().len() == 20
        );
        assert_ne!(put, text(&mut requests, Kind::Put), "values differ");
        let add = text(&mut requests, Kind::Add);
        let (head, body) = add.split_once("\r\n\r\n").unwrap();
        assert!(
            head.starts_with("POST /v1/kv/b/s0000000007 ") && head.ends_with(&format!(": {}", body.len()))
        );
        let body: serde_json::Value = serde_json::from_str(body).unwrap();
        assert_eq!((body["op"].as_str(), body["members"][0].as_str().unwrap().len()), (Some("add"), 20));
        let increment = text(&mut requests, Kind::Increment);
        assert!(increment.starts_with("POST /v1/kv/b/c0000000007 ") && increment.ends_with(r#""by":1}"#));
        let over = String::from_utf8(requests.put(7, Some(b"ctx")).to_vec()).unwrap();
        assert!(over.contains("\r\nmeridian-context: ctx\r\n"), "{over}");
    }

    #[test]
    fn an_inserted_key_is_read_once_all_before_it_are_answered() {
        let inserted = Inserted::new(10);
        assert_eq!([inserted.begin(), inserted.begin(), inserted.begin()], [10, 11, 12]);
        inserted.end(11);
        assert_eq!(inserted.answered(), 10);
        inserted.end(10);
        assert_eq!(inserted.answered(), 12);
        inserted.end(12);
        assert_eq!(inserted.answered(), 13);
    }

    #[test]
    fn workload_d_reads_only_existing_keys_and_mostly_the_newest() {
        let mut requests = requests(&["--workload", "d", "--keys", "1000"], 0);
        let mut newest = 0;
        let mut reads = 0;
        for _ in 0..20_000 {
            let operation = requests.draw();
            if operation.kind == Kind::Get {
                let existing = requests.plan.inserted.answered();
                assert!(operation.key < existing, "{operation:?} of {existing}");
                newest += u32::from(operation.key + 10 >= existing);
                reads += 1;
            }
            requests.done(operation);
        }
        assert!(requests.plan.inserted.answered() > 1500);
        assert!(newest * 4 > reads, "{newest} of {reads} are of the newest ten");
    }
}
