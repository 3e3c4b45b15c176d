//! A node with a connection, for tests of single requests.
//!
//! Every answer is checked against the general rules of `docs/reference/http.md`: an error has all
//! fields of a problem, browsers must not run stored bytes as a page, and answers about keys name
//! the node.

use meridian_harness::http::{Answer, Client};
use meridian_harness::{NodeProcess, Scratch};
use std::cell::RefCell;

/// A node with a connection. The methods panic if an answer breaks a rule.
pub struct Bench {
    client: RefCell<Client>,
    node: NodeProcess,
    _scratch: Scratch,
}

impl Bench {
    /// Starts a node in a directory that is named after the test.
    ///
    /// # Panics
    /// If the node does not start.
    pub fn new(name: &str) -> Bench {
        Bench::with_options(name, &[])
    }

    /// Like [`Bench::new`], for a node with options.
    pub fn with_options(name: &str, options: &[&str]) -> Bench {
        let scratch = Scratch::new(name);
        let node = NodeProcess::start(scratch.path(), options).expect("the node starts");
        let client = RefCell::new(node.client().expect("the node listens"));
        Bench { client, node, _scratch: scratch }
    }

    /// Sends a request, and returns the answer.
    ///
    /// # Panics
    /// If there is no answer, or if it breaks a rule.
    #[track_caller]
    pub fn with(
        &self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: impl AsRef<[u8]>,
    ) -> Answer {
        let answer = self.client.borrow_mut().request(method, target, headers, body.as_ref());
        let answer = answer.unwrap_or_else(|error| panic!("{method} {target}: {error:#}"));
        if answer.status >= 400 && method != "HEAD" {
            check_problem(&answer);
        }
        if target.starts_with("/v1/kv/") || target.starts_with("/v1/inspect/") {
            assert_eq!(answer.header("x-content-type-options"), Some("nosniff"), "{method} {target}");
            let policy = answer.header("content-security-policy");
            assert_eq!(policy, Some("sandbox; default-src 'none'"), "{method} {target}");
        }
        if target.starts_with("/v1/kv/") {
            assert_eq!(answer.header("meridian-served-by"), Some("n1;local"), "{method} {target}");
        }
        answer
    }

    /// Sends a GET.
    #[track_caller]
    pub fn get(&self, target: &str) -> Answer {
        self.with("GET", target, &[], "")
    }

    /// Sends a request that must succeed.
    ///
    /// # Panics
    /// If the request fails.
    #[track_caller]
    pub fn done(&self, method: &str, target: &str, body: &str) -> Answer {
        let answer = self.with(method, target, &[], body);
        let status = if matches!(method, "PUT" | "DELETE") { 204 } else { 200 };
        assert_eq!(answer.status, status, "{method} {target:.80} {body:.80}: {}", answer.text());
        answer
    }

    /// Puts a value with a content type.
    ///
    /// # Panics
    /// If the request fails.
    #[track_caller]
    pub fn put(&self, target: &str, content_type: &str, value: impl AsRef<[u8]>) -> Answer {
        let answer = self.with("PUT", target, &[("content-type", content_type)], value);
        assert_eq!(answer.status, 204, "{target:.80}: {}", answer.text());
        answer
    }

    /// Checks the answer of a POST.
    ///
    /// # Panics
    /// If the answer is another.
    #[track_caller]
    pub fn post(&self, target: &str, body: &str, expected: &str) -> Answer {
        let answer = self.with("POST", target, &[], body);
        assert_eq!((answer.status, answer.text().as_str()), (200, expected), "{target} {body}");
        assert_eq!(answer.header("content-type"), Some("application/json"), "{target} {body}");
        answer
    }

    /// Checks the value and the type that a GET returns.
    ///
    /// # Panics
    /// If the answer is another.
    #[track_caller]
    pub fn reads(&self, target: &str, key_type: &str, expected: &str) -> Answer {
        let answer = self.get(target);
        assert_eq!((answer.status, answer.text().as_str()), (200, expected), "{target}");
        assert_eq!(answer.header("meridian-type"), Some(key_type), "{target}");
        assert_eq!(answer.header("meridian-consistency"), Some("local"), "{target}");
        assert!(answer.header("meridian-context").is_some(), "{target}");
        answer
    }

    /// Checks that a request is refused without an effect. Reconnects if the refusal closes the
    /// connection.
    ///
    /// # Panics
    /// If the answer is another.
    #[track_caller]
    pub fn refused(&self, method: &str, target: &str, body: &str, expected: (u16, &str)) {
        self.refused_with(method, target, &[], body, expected);
    }

    /// Like [`Bench::refused`], with headers.
    ///
    /// # Panics
    /// If the answer is another.
    #[track_caller]
    pub fn refused_with(
        &self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: &str,
        (status, code): (u16, &str),
    ) {
        let answer = self.with(method, target, headers, body);
        let told = (answer.status, answer.field("code"), answer.field("outcome"));
        let expected = (status, code.to_string(), "not_applied".to_string());
        assert_eq!(told, expected, "{method} {target:.80} {headers:.80?} {body:.80}");
        if answer.header("connection") == Some("close") {
            *self.client.borrow_mut() = self.node.client().expect("the node listens");
        }
    }
}

#[track_caller]
fn check_problem(answer: &Answer) {
    assert_eq!(answer.header("content-type"), Some("application/problem+json"), "{answer:?}");
    for field in ["type", "title", "status", "detail", "code", "outcome", "retryable"] {
        assert_ne!(answer.field(field), "", "{field} of {}", answer.text());
    }
    assert_eq!(answer.field("status"), answer.status.to_string());
}

/// Returns damaged copies of a token: an empty one, other text, parts, and one with another letter.
///
/// # Panics
/// If the token is too short.
pub fn spoiled(token: &str) -> [String; 6] {
    let other = if &token[5..6] == "A" { "B" } else { "A" };
    let flipped = [&token[..5], other, &token[6..]].concat();
    let tail = &token[1..];
    let head = &token[..token.len() - 1];
    ["".into(), "x".into(), "AAAA".into(), tail.into(), head.into(), flipped]
}
