//! Lists, streams and HyperLogLogs: HTTP, the Rust client, the command line, and files.

use crate::transfer::{copy_twice, prints};
use meridian_client::{Client, Code, End, Span};
use meridian_harness::{Cluster, NodeProcess, Scratch, wait_until};
use meridian_tests::bench::Bench;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use std::time::Duration;

const FEED: &str = "/v1/kv/app/feed";
const LOG: &str = "/v1/kv/app/log";
const PATIENCE: Duration = Duration::from_secs(60);

/// Adds 11,000 numbers to a list and to a stream.
fn fill(node: &NodeProcess) {
    for first in (0..11_000).step_by(1_000) {
        let numbers = first..first + 1_000;
        let pushes: Vec<_> = numbers.clone().map(|n| json!({"op": "push", "value": n})).collect();
        let appends: Vec<_> = numbers.map(|n| json!({"op": "append", "fields": {"n": n}})).collect();
        for (key, ops) in [(FEED, pushes), (LOG, appends)] {
            let answer = node.request("POST", key, &[], json!({ "ops": ops }).to_string().as_bytes());
            assert_eq!(answer.expect("the node answers").status, 200);
        }
    }
}

#[test]
fn items_are_added_and_taken_by_end_and_by_id() {
    let bench = Bench::new("list");
    let post = |body: Value| bench.with("POST", FEED, &[], body.to_string()).json();
    assert_eq!(bench.with("POST", &format!("{FEED}?wait=20ms"), &[], r#"{"op":"pop"}"#).status, 204);
    let b = post(json!({"op": "push", "value": "b"}))["id"].clone();
    let a = post(json!({"op": "push", "value": {"a": 1}, "end": "front"}))["id"].clone();
    assert_eq!(post(json!({"op": "insert", "after": a, "value": null}))["count"], 3);
    assert_eq!(post(json!({"op": "replace", "id": b, "value": 2})), json!({"id": b, "count": 3}));
    let context =
        bench.reads(FEED, "list", r#"[{"a":1},null,2]"#).header("meridian-context").unwrap().to_owned();
    let last = json!({"items": [{"id": b, "value": 2}], "count": 3});
    assert_eq!(bench.get(&format!("{FEED}?offset=2")).json(), last);

    for body in [
        r#"{"op":"push"}"#,
        r#"{"op":"push","value":1,"end":"middle"}"#,
        r#"{"op":"push","value":1,"path":["a"]}"#,
        r#"{"op":"insert","value":1}"#,
        r#"{"op":"insert","after":"x","value":1}"#,
        r#"{"op":"trim","length":-1}"#,
        r#"{"ops":[{"op":"push","value":1},{"op":"append","fields":{"a":"b"}}]}"#,
        r#"{"op":"append","fields":{"a":"b"}}"#,
        r#"{"op":"add","members":["a"]}"#,
    ] {
        let answer = bench.with("POST", FEED, &[], body);
        assert!((400..500).contains(&answer.status), "{body}: {}", answer.text());
    }
    for query in ["after=x", "wait=1s", "after=0&wait=2m"] {
        bench.refused("GET", &format!("{FEED}?{query}"), "", (400, "invalid_parameter"));
    }
    assert_eq!(post(json!({"op": "pop"})), json!({"id": a, "value": {"a": 1}}));
    let replace = json!({"op": "replace", "id": a, "value": 1}).to_string();
    bench.refused("POST", FEED, &replace, (404, "item_not_found"));
    post(json!({"op": "push", "value": "new"}));
    let cleared = bench.with("POST", FEED, &[("meridian-context", &context)], r#"{"op":"clear"}"#);
    assert_eq!(cleared.json(), json!({"removed": 2, "count": 1}));
    bench.reads(FEED, "list", r#"["new"]"#);
}

#[test]
fn the_operations_of_one_write_act_one_after_the_other() {
    let (bench, mut rng) = (Bench::new("list-operations"), ChaCha8Rng::seed_from_u64(1));
    // The items have an id once they were read.
    let mut items: Vec<Value> = Vec::new();
    for write in 0..200 {
        let mut ops = Vec::new();
        for value in (10 * write..).take(rng.random_range(1..10)) {
            let (at, is_front) = (rng.random_range(0..=items.len()), rng.random());
            let (end, item) = (if is_front { "front" } else { "back" }, json!({ "value": value }));
            ops.push(match (rng.random_range(0..10), items.get(at).and_then(|it| it.get("id")).cloned()) {
                (0, _) => {
                    let length = items.len().saturating_sub(rng.random_range(0..5));
                    items.drain(if is_front { 0..items.len() - length } else { length..items.len() });
                    json!({"op": "trim", "end": end, "length": length})
                }
                (1, Some(id)) => {
                    items.remove(at);
                    json!({"op": "remove", "id": id})
                }
                (2, Some(id)) => {
                    items[at]["value"] = value.into();
                    json!({"op": "replace", "id": id, "value": value})
                }
                (3, Some(id)) => {
                    items.insert(at + 1, item);
                    json!({"op": "insert", "after": id, "value": value})
                }
                _ => {
                    items.insert(if is_front { 0 } else { items.len() }, item);
                    json!({"op": "push", "end": end, "value": value})
                }
            });
        }
        let body = json!({ "ops": ops }).to_string();
        assert_eq!(bench.with("POST", FEED, &[], &body).status, 200, "{body}");
        let stored = bench.get(&format!("{FEED}?offset=0&limit=1000")).json()["items"].take();
        let stored: Vec<Value> = serde_json::from_value(stored).unwrap();
        assert!(stored.iter().map(|it| &it["value"]).eq(items.iter().map(|it| &it["value"])), "{body}");
        items = stored;
    }
}

#[test]
fn a_stream_uses_no_id_twice_and_a_member_counts_once() {
    let bench = Bench::new("stream");
    let append = r#"{"op":"append","id":"7-1","fields":{"b":1,"a":{"base64":"/w=="},"b":"x"}}"#;
    bench.post(LOG, append, r#"{"id":"7-1"}"#);
    bench.reads(LOG, "stream", r#"[{"id":"7-1","fields":{"b":"1","a":{"base64":"/w=="},"b":"x"}}]"#);
    bench.post(LOG, r#"{"op":"remove","id":"7-1"}"#, r#"{"removed":1,"count":0}"#);
    bench.refused("POST", LOG, append, (409, "id_unavailable"));
    let older = r#"{"op":"restore","type":"stream","value":{"entries":[],"last_id":"1-0"}}"#;
    assert_eq!(bench.with("POST", LOG, &[], older).status, 200);
    bench.refused("POST", LOG, append, (409, "id_unavailable"));
    assert_eq!(bench.get(&format!("{LOG}?after=0&wait=20ms")).json()["entries"], json!([]));

    let day = "/v1/kv/app/day";
    bench.post(&format!("{day}?type=distinct"), r#"{"op":"add","members":["ada","bob"]}"#, "2");
    bench.post(day, r#"{"op":"add","members":["bob","cy"]}"#, "3");
    bench.reads(day, "distinct", "3");
}

#[test]
fn a_node_that_stops_sends_a_waiting_client_to_another_one() {
    let scratch = Scratch::new("elements-stop");
    let mut node = NodeProcess::start(scratch.path(), &[]).unwrap();
    let mut client = node.client().unwrap();
    let head = format!("POST {FEED}?wait=60s HTTP/1.1\r\nHost: localhost\r\nContent-Length: 12\r\n\r\n");
    client.send((head + r#"{"op":"pop"}"#).as_bytes()).unwrap();
    node.wait_for_metric("meridian_waiting_clients", |waiting| waiting == 1);
    assert!(node.terminate().unwrap().success());
    assert_eq!(client.answer(false).unwrap().field("code"), "not_ready");
}

#[tokio::test]
async fn the_client_waits_for_elements_and_reads_all_pages() {
    let scratch = Scratch::new("elements-client");
    let node = NodeProcess::start(scratch.path(), &[]).unwrap();
    let app = Client::connect([node.url()]).unwrap().bucket("app");
    let (feed, log) = (app.list("feed"), app.stream("log"));
    assert!(feed.push(End::Back, meridian_client::Value::new("application/ld+json", "text")).await.is_err());
    assert!(feed.pop(End::Front, Duration::ZERO).await.unwrap().is_none());
    let (popped, followed, pushed, appended) = tokio::join!(
        feed.pop(End::Front, PATIENCE),
        log.follow("0", PATIENCE),
        feed.push(End::Back, "é"),
        log.append([("level", "warn")]),
    );
    let (popped, followed) = (popped.unwrap().unwrap(), followed.unwrap().entries.remove(0));
    assert_eq!((popped.bytes(), Some(popped.id)), (Some("é".into()), pushed.unwrap().id));
    assert_eq!(
        (followed.fields.text("level"), Some(&followed.id)),
        (Some("warn"), appended.unwrap().id.as_ref())
    );
    assert_eq!(log.remove(&followed.id).await.unwrap().removed, 1);

    fill(&node);
    assert!(feed.get().await.unwrap().unwrap().into_iter().eq((0..11_000).map(Value::from)));
    let entries = log.get().await.unwrap().unwrap();
    assert!(entries.iter().map(|it| it.fields.text("n").unwrap().parse::<u32>().unwrap()).eq(0..11_000));
    let last = feed.page(&Span::descending().limit(2)).await.unwrap().items.remove(1);
    feed.insert(End::Back, &last.id, "between").await.unwrap();
    assert_eq!(feed.page(&Span::ascending().after(&last.id)).await.unwrap().items.len(), 2);
    assert!(feed.trim(End::Front, 5_000).await.unwrap().more);
    assert_eq!(feed.trim(End::Front, 5).await.unwrap().removed, 9_996);
    assert_eq!(feed.clear().await.unwrap().removed, 5);
    assert_eq!(feed.replace(&last.id, "late").await.unwrap_err().code(), Some(Code::ItemNotFound));
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_elements_come_back_from_an_export_and_from_a_backup() {
    let scratch = Scratch::new("elements-files");
    let [old, new] = ["old", "new"].map(|name| NodeProcess::start(&scratch.path().join(name), &[]).unwrap());
    for line in [
        "push app/few b --ttl 1h",
        "push app/few a --front",
        "push app/few [1] --content-type application/json",
    ] {
        assert!(prints(&old, line).contains(r#""id":"#));
    }
    let refused = old.cli(&["push", "app/few", "text", "--content-type=application/ld+json"]).fails();
    assert!(refused.unwrap().contains("not JSON"));
    assert_eq!(prints(&old, "pop app/few --wait 1s"), "a");
    assert_eq!(prints(&old, "add app/day ada bob --type distinct"), r#"{"key":"app/day","value":2}"#);
    for line in ["push app/none a", "clear app/none", "append app/empty a=b=c d=", "trim app/empty 0"] {
        prints(&old, line);
    }
    fill(&old);
    assert_eq!(prints(&old, "trim app/log 8500"), r#"{"key":"app/log","removed":2500,"count":8500}"#);
    let groups = json!([
        {"group": "g", "delivered_id": "1-1"},
        {"group": "g", "consumer": "c", "seen_ms": 5, "active_ms": 5},
        {"group": "g", "consumer": "c", "id": "1-1", "delivered_ms": 5, "deliveries": 2},
    ]);
    let jobs = json!({"entries": [{"id": "1-1", "fields": {"a": "b"}}], "groups": groups});
    let jobs = json!({"op": "restore", "type": "stream", "value": jobs}).to_string();
    assert_eq!(old.request("POST", "/v1/kv/app/jobs", &[], jobs.as_bytes()).unwrap().status, 200);

    copy_twice(&scratch, &old, &new, "app");
    for bucket in ["app", "copy"] {
        for target in [
            "few?offset=0",
            "none",
            "empty?offset=0",
            "day?registers=true",
            "feed?offset=10990",
            "log?offset=8490",
        ] {
            let [copy, right] = [(&new, bucket), (&old, "app")]
                .map(|(node, bucket)| node.get(&format!("/v1/kv/{bucket}/{target}")).unwrap().json());
            assert!(copy == right && right.get("code").is_none(), "{bucket}/{target}: {copy:.200}");
        }
        assert!(new.get(&format!("/v1/kv/{bucket}/few")).unwrap().header("meridian-expires-in").is_some());
        assert_eq!(new.get(&format!("/v1/kv/{bucket}/jobs?groups=true")).unwrap().json()["groups"], groups);
    }
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_the_command_line_finishes_a_trim_whose_steps_do_not_reach_their_level() {
    let scratch = Scratch::new("elements-unconfirmed");
    let cluster = Cluster::build(scratch.path()).nodes(2).links(0).options(&["--shards=1"]).start().unwrap();
    cluster.wait_healthy().unwrap();
    fill(&cluster.nodes[0]);
    cluster.wait_converged().unwrap();
    // The other node can be reached, but a round trip takes longer than a write waits.
    cluster.links().change(|_, _, link| link.delay = Duration::from_millis(700));
    // The read ends when a poll has measured that round trip.
    let read = || cluster.nodes[0].request("GET", "/v1/kv/app/none?consistency=all&timeout=20s", &[], b"");
    wait_until(|| read().unwrap().status == 404, || "the other node does not answer".into());
    let output = cluster.nodes[0].cli(&["trim", "app/feed", "9500", "--consistency=all"]).output().unwrap();
    assert!(output.stderr.contains("1 of 2 nodes have the write"), "{}", output.stderr);
    assert_eq!(output.stdout.trim(), r#"{"key":"app/feed","removed":1500,"count":9500}"#);
}
