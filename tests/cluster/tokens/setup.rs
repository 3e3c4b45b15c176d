//! Nodes that require tokens, and requests with one.

use meridian_harness::http::{Answer, Client};
use meridian_harness::{Cluster, ClusterBuilder, NodeProcess, Scratch};
use serde_json::{Value, json};

/// Starts the data nodes n1 and n2 and the gateway g, and waits until all know each other.
pub(super) fn cluster(scratch: &Scratch) -> [NodeProcess; 3] {
    let cluster = build(scratch).nodes(2).gateway("g").start().expect("the nodes start");
    cluster.nodes.iter().for_each(settle);
    cluster.nodes.try_into().unwrap_or_else(|_| unreachable!("there are three nodes"))
}

pub(super) fn build(scratch: &Scratch) -> ClusterBuilder {
    let options = ["--require-token", "--faults", "--shards=4", "--log-requests", "--log-format=json"];
    Cluster::build(scratch.path()).options(&options)
}

/// Waits until a node is connected to two others, and no shard moves.
pub(super) fn settle(node: &NodeProcess) {
    let is_settled =
        |status: &Value| status.to_string().matches("\"connected\"").count() == 2 && status["moving"] == 0;
    node.wait_status(is_settled).expect("the node settles");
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
    node.admin_token().expect("the node has written it")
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
