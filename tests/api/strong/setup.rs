//! A node with strong keys, and requests in one line.

use meridian_harness::http::{Answer, Client};
use meridian_harness::{NodeProcess, Scratch, wait_within};
use serde_json::{Value, json};
use std::time::{Duration, SystemTime};

/// A node. A request is `METHOD TARGET [BODY]`, with `|name: value` for each header. `~` in the
/// target stands for `/v1/kv/strong.b`.
pub(super) struct Store {
    pub(super) node: NodeProcess,
    _scratch: Scratch,
}

impl Store {
    /// Starts a node without enabling strong keys.
    pub(super) fn disabled(scratch: Scratch, options: &[&str]) -> Store {
        let node = NodeProcess::start(scratch.path(), options).expect("the node starts");
        Store { node, _scratch: scratch }
    }

    pub(super) fn new(name: &str, options: &[&str]) -> Store {
        Store::disabled(Scratch::new(name), options).enabled()
    }

    pub(super) fn enabled(self) -> Store {
        self.node.command("strong/enable").expect("the node accepts it");
        self
    }

    /// Sends a request, and leaves its answer unread.
    pub(super) fn begin(&self, request: &str) -> Client {
        let mut parts = request.split('|');
        let (method, rest) = parts.next().and_then(|line| line.split_once(' ')).expect("a method");
        let (target, body) = rest.split_once(' ').unwrap_or((rest, ""));
        let target = target.replace('~', "/v1/kv/strong.b");
        let headers: String = parts.map(|header| format!("{header}\r\n")).collect();
        let head = format!("{method} {target} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}", body.len());
        let mut client = self.node.client().expect("the node listens");
        client.send(format!("{head}\r\n{headers}\r\n{body}").as_bytes()).expect("the node reads");
        client
    }

    /// Sends a request that must get a status.
    #[track_caller]
    pub(super) fn expect(&self, status: u16, request: &str) -> Answer {
        let answer = self.begin(request).answer(request.starts_with("HEAD")).expect("the node answers");
        assert_eq!(answer.status, status, "{request:.200}: {:.300}", answer.text());
        answer
    }

    /// Checks lines of the form `STATUS CODE REQUEST`, and that they change nothing.
    #[track_caller]
    pub(super) fn refuses(&self, lines: &str) {
        let before = self.revision();
        for line in lines.trim().lines() {
            let [status, code, request] = line.trim().splitn(3, ' ').collect::<Vec<_>>()[..] else {
                panic!("{line}")
            };
            let answer = self.expect(status.parse().expect("a status"), request);
            assert_eq!(answer.field("code"), code, "{request:.200}: {}", answer.text());
        }
        assert_eq!(self.revision(), before);
    }

    /// Returns the revision of the store.
    pub(super) fn revision(&self) -> u64 {
        revision(&self.expect(404, "GET ~/never-written"))
    }

    /// Creates a lease.
    pub(super) fn lease(&self, ttl: &str) -> u64 {
        let granted = self.expect(200, &format!("POST /v1/leases {}", json!({"ttl": ttl})));
        granted.json()["lease"].as_u64().expect("an id")
    }

    /// Waits until this number of requests waits for a key or an item.
    pub(super) fn wait_for_waiting(&self, count: u64) {
        let waiting = || self.node.metric("meridian_strong_waiting").expect("the node has the metric");
        // Requests that wait for a minute must not have ended by themselves.
        wait_within(Duration::from_secs(30), || waiting() == count, || waiting().to_string());
    }

    /// Opens a watch.
    #[track_caller]
    pub(super) fn watch(&self, query: &str) -> Client {
        let mut client = self.begin(&format!("GET /v1/watch/strong.b{query}"));
        let head = client.answer(true).expect("the node answers");
        assert_eq!((head.status, head.header("meridian-consistency")), (200, Some("strong")), "{query}");
        client
    }
}

pub(super) fn revision(answer: &Answer) -> u64 {
    answer.header("meridian-revision").and_then(|text| text.parse().ok()).expect("a revision")
}

pub(super) fn etag(answer: &Answer) -> u64 {
    answer.header("etag").and_then(|tag| tag.trim_matches('"').parse().ok()).expect("a revision")
}

/// Returns the request for a transaction. Operations without a bucket are in `strong.b`.
pub(super) fn transaction(mut ops: Value) -> String {
    for operation in ops.as_array_mut().expect("a list") {
        operation.as_object_mut().expect("an object").entry("bucket").or_insert("strong.b".into());
    }
    format!("POST /v1/batch {}", json!({"atomic": true, "ops": ops}))
}

/// Returns the header with an idempotency key that was made a minute ago.
pub(super) fn keyed(name: &str) -> String {
    let seconds = SystemTime::UNIX_EPOCH.elapsed().expect("the clock is set").as_secs();
    format!("|idempotency-key: {}:{name}", seconds - 60)
}
