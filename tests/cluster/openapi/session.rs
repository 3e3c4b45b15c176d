//! Requests in one line, and a record of their answers.

use meridian_harness::http::Answer;
use meridian_harness::{NodeProcess, wait_until};
use serde_json::{Value, json};
use std::cell::RefCell;

/// An administrator who sends requests of the form `METHOD TARGET [BODY][|HEADER]`.
#[derive(Default)]
pub(super) struct Session {
    pub(super) record: RefCell<Vec<Value>>,
}

impl Session {
    /// Enables strong keys, and writes data of every type to buckets. Returns the id of a lease,
    /// and a token that may read: the administrator's token opens no watch by ticket.
    pub(super) fn seed(&self, node: &NodeProcess, buckets: &[&str]) -> (String, String) {
        self.run(node, "200 POST /v1/cluster/strong/enable");
        for bucket in buckets {
            self.run(node, &include_str!("seed.txt").replace('@', bucket));
        }
        let lease = self.until(node, 200, r#"POST /v1/leases {"ttl":"1h"}"#);
        let reader =
            self.until(node, 201, r#"POST /v1/tokens {"name":"reader","allow":["read"],"buckets":["*"]}"#);
        (lease.field("lease"), reader.field("token"))
    }

    /// Runs lines of the form `STATUS REQUEST`. A HEAD follows each GET that has one.
    pub(super) fn run(&self, node: &NodeProcess, lines: &str) {
        for line in lines.trim().lines().map(str::trim).filter(|line| !line.starts_with('#')) {
            let (status, request) = line.split_once(' ').expect("a space");
            self.until(node, status.parse().expect("a status"), request);
            if let Some(target) = request.strip_prefix("GET ").filter(|target| !is_stream(target)) {
                self.until(node, status.parse().expect("a status"), &format!("HEAD {target}"));
            }
        }
    }

    /// Repeats a request until the cluster is in the state that gives this status.
    pub(super) fn until(&self, node: &NodeProcess, status: u16, request: &str) -> Answer {
        let mut last = None;
        let seen = || format!("{request}: {}", self.send(node, request).text());
        wait_until(|| last.insert(self.send(node, request)).status == status, seen);
        last.expect("an answer")
    }

    /// Sends a request. The body of a watch is its events up to the first bookmark.
    pub(super) fn send(&self, node: &NodeProcess, request: &str) -> Answer {
        let (line, header) = request.split_once('|').unwrap_or((request, "accept: */*"));
        let (method, rest) = line.split_once(' ').expect("a space");
        let (target, body) = rest.split_once(' ').unwrap_or((rest, ""));
        let mut head = format!("host: localhost\r\n{header}");
        if !header.starts_with("authorization") {
            head +=
                &format!("\r\nauthorization: Bearer {}", node.admin_token().expect("the node has a token"));
        }
        let text =
            format!("{method} {target} HTTP/1.1\r\n{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let mut client = node.client().expect("the node listens");
        client.send(text.as_bytes()).expect("the node reads");
        let mut answer = client.answer(method == "HEAD" || is_stream(target)).expect("the node answers");
        if is_stream(target) && answer.status == 200 {
            let end = if target.starts_with("/v1/watch/") { "data: {}\n\n" } else { "\r\n0\r\n" };
            client.read_until(end).expect("the node sends it");
            // Each chunk follows a line with its length.
            answer.body = client.unread().split("\r\n").skip(1).step_by(2).collect::<String>().into();
        } else if is_stream(target) {
            // An error ends with the field `retryable`.
            client.read_until("e}").expect("the node sends it");
            answer.body = client.unread().into();
        }
        assert_ne!(answer.status, 500, "{request}: {}", answer.text());
        let Answer { status, headers, body } = &answer;
        let entry =
            json!({"method": method, "target": target, "status": status, "headers": headers, "body": body});
        self.record.borrow_mut().push(entry);
        answer
    }
}

fn is_stream(target: &str) -> bool {
    target.starts_with("/v1/watch/") && !target.contains("/ticket") || target.starts_with("/v1/backup/")
}
