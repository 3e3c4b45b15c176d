//! Nodes that require tokens, and requests with one.

use meridian_tests::http::{Answer, Client};
use meridian_tests::process::{NodeProcess, Scratch, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::time::Duration;

/// Maximum time for a condition.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);

/// Starts the data nodes n1 and n2 and the gateway g, and waits until all know each other.
pub(super) fn cluster(scratch: &Scratch) -> [NodeProcess; 3] {
    let mut nodes = ["n1", "n2", "g"].map(|name| prepare(scratch, name));
    let first = nodes[0].peer().to_string();
    nodes[1..].iter_mut().for_each(|node| node.add_option("--join", &first));
    nodes[2].add_option("--gateway", "true");
    nodes.iter_mut().for_each(|node| node.restart().expect("it starts"));
    nodes.iter().for_each(wait_connected);
    nodes
}

pub(super) fn prepare(scratch: &Scratch, name: &str) -> NodeProcess {
    let options = ["--require-token", "--faults", "--shards=4", "--log-requests", "--log-format=json"];
    NodeProcess::prepare(name, &scratch.path().join(name), &scratch.path().join("home"), &options)
        .expect("there are free ports")
}

/// Waits until a node is connected to two others, and no shard moves.
pub(super) fn wait_connected(node: &NodeProcess) {
    let status = || administer(node, "GET /v1/cluster");
    let is_settled =
        |status: Answer| status.text().matches("\"connected\"").count() == 2 && status.field("moving") == "0";
    wait_until(PATIENCE, || is_settled(status()), || status().text());
}

/// Sends a request of the form `METHOD TARGET [BODY]`. An empty secret sends no token. Of a stream
/// only the head is read.
pub(super) fn open(node: &NodeProcess, secret: &str, request: &str) -> (Answer, Client) {
    let (method, rest) = request.split_once(' ').expect("a method");
    let (target, body) = rest.split_once(' ').unwrap_or((rest, ""));
    let token = if secret.is_empty() { String::new() } else { format!("authorization: Bearer {secret}\r\n") };
    let head =
        format!("{method} {target} HTTP/1.1\r\nhost: localhost\r\n{token}content-length: {}", body.len());
    let mut client = node.client().expect("the node listens");
    client.send(format!("{head}\r\n\r\n{body}").as_bytes()).expect("the node reads");
    let is_stream = ["GET /v1/watch/", "GET /v1/backup/"].iter().any(|path| request.starts_with(path));
    let answer = client.answer(method == "HEAD" || is_stream);
    (answer.expect("the node answers"), client)
}

pub(super) fn send(node: &NodeProcess, secret: &str, request: &str) -> Answer {
    open(node, secret, request).0
}

pub(super) fn admin_token(node: &NodeProcess) -> String {
    fs::read_to_string(node.data().join("admin.token")).expect("the node has written it")
}

/// Sends a request that must succeed, with the node's `admin.token`.
pub(super) fn administer(node: &NodeProcess, request: &str) -> Answer {
    let answer = send(node, &admin_token(node), request);
    assert!(answer.status < 300, "{request} at {}: {}", node.name(), answer.text());
    answer
}

/// Creates a token to read and write `users/42/…`, with other values for some fields.
pub(super) fn create(node: &NodeProcess, name: &str, fields: Value) -> String {
    let mut new = json!({"name": name, "allow": ["read", "write"], "buckets": ["users"], "prefix": "42/"});
    fields.as_object().into_iter().flatten().for_each(|(field, value)| new[field] = value.clone());
    administer(node, &format!("POST /v1/tokens {new}")).field("token")
}

/// Revokes a token, and returns the members that have not confirmed that.
pub(super) fn revoke(node: &NodeProcess, name: &str) -> Value {
    administer(node, &format!("DELETE /v1/tokens/{name}")).json()["unconfirmed"].take()
}

/// Returns the status of a request that a token of [`create`] allows, and that needs no other node.
pub(super) fn probe(node: &NodeProcess, secret: &str) -> u16 {
    send(node, secret, "POST /v1/watch/users/ticket?prefix=42/").status
}
