//! A node that gets bad requests, and must still serve after them.

use meridian_harness::http::Answer;
use meridian_harness::{NodeProcess, Scratch};

const OK: (u16, &str) = (200, "ok\n");

/// Runs a test with a node, and checks that the node still serves after it.
pub(crate) fn with_node(scratch: Scratch, options: &[&str], test: impl FnOnce(&NodeProcess)) {
    let node = NodeProcess::start(scratch.path(), options).expect("it starts");
    test(&node);
    let alive = node.get("/healthz").expect("it serves on");
    assert_eq!((alive.status, alive.text().as_str()), OK);
    assert_eq!(node.request("PUT", "/v1/kv/b/after", &[], b"v").expect("it serves on").status, 204);
    assert!(!node.log().contains("panicked"), "{}", node.log());
}

/// Sends raw bytes on a new connection, and returns the answer.
pub(crate) fn send(node: &NodeProcess, bytes: &[u8]) -> Answer {
    let mut client = node.client().expect("it listens");
    client.send(bytes).expect("it takes them");
    let answer = client.answer(false);
    let answer = answer.unwrap_or_else(|error| panic!("{:?}: {error:#}", String::from_utf8_lossy(bytes)));
    assert_eq!(answer.header("content-type"), Some("application/problem+json"), "{answer:?}");
    answer
}
