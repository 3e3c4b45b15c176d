//! A fixed series of requests of every kind. The answers must be the same at every node, whichever
//! nodes hold the keys and whichever release they run.

use anyhow::{Context as _, Result};
use meridian_harness::NodeProcess;
use meridian_harness::http::{Answer, Client};
use serde_json::{Value as Json, json};

/// Headers whose values are compared.
const COMPARED: [&str; 5] =
    ["content-type", "meridian-type", "meridian-siblings", "meridian-consistency", "preference-applied"];
/// Headers whose presence is compared.
const PRESENT: [&str; 6] = [
    "etag",
    "meridian-context",
    "meridian-session",
    "meridian-staleness",
    "meridian-expires-in",
    "meridian-served-by",
];

/// Method, path after the bucket, and body.
const REQUESTS: &[(&str, &str, &str)] = &[
    ("PUT", "/a/text", "grün \"1\"\n"),
    ("PUT", "?key64=_y9r", "a key that is not UTF-8"),
    ("PUT", "/a/multi?type=multi", "one"),
    ("PUT", "/a/multi?type=multi", "without a context"),
    ("POST", "/b/json", r#"{"op":"set","value":{"n":1.50}}"#),
    ("POST", "/b/null", r#"{"op":"set","value":null}"#),
    ("POST", "/counter", r#"{"op":"increment","by":-5}"#),
    ("POST", "/counter", r#"{"op":"enable"}"#),
    ("POST", "/counter", "no operation"),
    ("POST", "/set", r#"{"op":"add","members":["x","y","z"]}"#),
    ("POST", "/flag", r#"{"op":"enable"}"#),
    ("POST", "/min?type=min", r#"{"op":"observe","value":3}"#),
    (
        "POST",
        "/map",
        r#"{"ops":[{"op":"increment","path":["n"]},{"op":"add","path":["m","s"],"members":["x"]}]}"#,
    ),
    ("PUT", "/gone?ttl=1h", "soon"),
    ("POST", "/gone", r#"{"op":"expire","ttl":"2h"}"#),
    ("DELETE", "/gone", ""),
    ("GET", "/gone", ""),
    ("GET", "/a/text", ""),
    ("HEAD", "/a/text", ""),
    ("GET", "?key64=_y9r", ""),
    ("GET", "/set?contains=y", ""),
    ("GET", "/set?limit=2", ""),
    ("GET", "/map?path=/m", ""),
    ("GET", "/map?path=/none", ""),
    ("GET", "?values=true", ""),
    ("GET", "?delimiter=/&limit=3", ""),
    ("GET", "?delimiter=/&limit=4&reverse=true", ""),
    ("GET", "?cursor=wrong", ""),
];

/// Sends the requests to a node, for an empty bucket. Returns a line for each answer.
///
/// # Errors
/// If the node does not answer.
pub fn of(node: &NodeProcess, bucket: &str) -> Result<Vec<String>> {
    let mut transcript = Transcript { client: node.client()?, session: None, lines: Vec::new() };
    let mut watch = node.client()?;
    watch.send(format!("GET /v1/watch/{bucket} HTTP/1.0\r\n\r\n").as_bytes())?;
    watch.read_until("event: bookmark")?;
    let deep =
        format!(r#"{{"op":"set","path":["a","b","c"],"value":{}{}}}"#, "[".repeat(127), "]".repeat(127));
    for (method, path, body) in [("POST", "/deep", &deep[..])].iter().chain(REQUESTS) {
        let target = format!("/v1/kv/{bucket}{path}");
        let mut answer = transcript.send(method, &target, body)?.text();
        while let Some(cursor) = text_of(&answer, "next") {
            answer = transcript.send(method, &format!("{target}&cursor={cursor}"), body)?.text();
        }
    }
    watch.read_until(r#"{"key":"map","type":"map","value":{"m":{"s":["x"]},"n":1},"node":"#)?;
    watch.read_until(r#"{"key":"gone","deleted":true,"node":"#)?;
    watch.read_until(r#","hlc":"20"#)?;
    let op = |key: &str, name: &str, value: Json| json!({"bucket": bucket, "key": key, name: value});
    let get = |key| op(key, "get", json!(true));
    let increment = |key| op(key, "op", json!("increment"));
    for batch in [
        json!({"ops": [increment("counter"), {"key": "no bucket"}, get("counter"), get("gone"), increment("set"), get("b/null"), get("map")]}),
        json!({"atomic": true, "ops": [increment("{t}a"), op("{t}b", "put", json!(1))]}),
        json!({"atomic": true, "ops": [get("{t}a"), increment("{t}b")]}),
        json!({"ops": []}),
    ] {
        transcript.send("POST", "/v1/batch", &batch.to_string())?;
    }
    transcript.send(
        "POST",
        "/v1/batch",
        &json!({"atomic": true, "ops": [get("{t}a"), get("{u}a")]}).to_string(),
    )?;
    Ok(transcript.lines)
}

struct Transcript {
    client: Client,
    session: Option<String>,
    lines: Vec<String>,
}

impl Transcript {
    fn send(&mut self, method: &str, target: &str, body: &str) -> Result<Answer> {
        let session = self.session.as_deref().map(|token| ("meridian-session", token));
        let answer = self.client.request(method, target, session.as_slice(), body.as_bytes())?;
        self.session = answer.header("meridian-session").map(String::from).or(self.session.take());
        let mut text = answer.text();
        for name in ["next", "context"] {
            while let Some(token) = text_of(&text, name) {
                text = text.replace(&format!("\"{token}\""), "…");
            }
        }
        // The advice for another type is newer than the previous release.
        while let Some((before, advice)) = text.split_once(" this operation: ") {
            let end = advice.find('"').context("a detail ends")?;
            text = format!("{before} this operation{}", &advice[end..]);
        }
        let compared = COMPARED.map(|name| answer.header(name));
        let present = PRESENT.map(|name| answer.header(name).map(|_| name));
        self.lines.push(format!("{method} {} {compared:?} {present:?} {text}", answer.status));
        Ok(answer)
    }
}

/// Returns the first string with this name in JSON of any depth.
fn text_of(json: &str, name: &str) -> Option<String> {
    Some(json.split_once(&format!("\"{name}\":\""))?.1.split_once('"')?.0.into())
}

/// Checks that a node gives the `expected` answers for an empty bucket.
///
/// # Panics
/// At the first difference.
pub fn check(node: &NodeProcess, bucket: &str, expected: &[String]) {
    let lines = of(node, bucket).expect("the node answers");
    for (line, expected) in lines.iter().zip(expected) {
        assert_eq!(line, expected, "{bucket} at {}", node.name());
    }
    assert_eq!(lines.len(), expected.len());
}
