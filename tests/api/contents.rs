//! The list of buckets and the deletion of a prefix, at one node.

use meridian_harness::http::Answer;
use meridian_harness::{NodeProcess, Scratch, wait_until};
use serde_json::{Value, json};

fn send(node: &NodeProcess, method: &str, path: &str, body: &str) -> Answer {
    node.request(method, path, &[], body.as_bytes()).expect("the node answers")
}

/// Writes keys of 10 bytes, with values of 10 bytes.
fn fill(node: &NodeProcess, bucket: &str, prefix: &str, count: usize) {
    let put = |at| json!({"bucket": bucket, "key": format!("{prefix}{at:07}"), "put": 1_000_000_000});
    for ops in Vec::from_iter((0..count).map(put)).chunks(1_000) {
        assert_eq!(send(node, "POST", "/v1/batch", &json!({ "ops": ops }).to_string()).status, 200);
    }
}

fn buckets(node: &NodeProcess) -> Vec<Value> {
    node.prints(&["ls"]).lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_small_buckets_are_counted_and_large_ones_estimated_also_with_tags() {
    let scratch = Scratch::new("contents-sizes");
    let node = NodeProcess::start(scratch.path(), &[]).expect("it starts");
    fill(&node, "large", "key", 16_000);
    fill(&node, "tagged", "{t}", 2_000);
    fill(&node, "tagged", "key", 300);
    let [large, tagged] = buckets(&node).try_into().expect("two buckets");
    assert_eq!(tagged, json!({"bucket": "tagged", "keys": 2_300, "bytes": 46_000, "exact": true}));
    let keys = large["keys"].as_u64().expect("a number");
    assert!((14_400..17_600).contains(&keys), "{large}");
    assert_eq!(large, json!({"bucket": "large", "keys": keys, "bytes": keys * 20, "exact": false}));
}

#[test]
fn a_prefix_is_deleted_with_every_type_and_an_empty_bucket_is_not_listed() {
    let scratch = Scratch::new("contents-delete");
    let node = NodeProcess::start(scratch.path(), &["--shards=4"]).expect("it starts");
    for command in [
        "put b/a 1",
        "put b/a/multi 1 --type multi",
        "put b/a/map 1 --path /f",
        "inc b/a/counter",
        "enable b/a/flag",
        "observe b/a/max 1",
        "put b/a0 1",
        "put expired/k 1 --ttl 1ms",
        "bucket declare declared put=multi",
    ] {
        node.prints(&Vec::from_iter(command.split(' ')));
    }
    for part in 0..11 {
        let members = Vec::from_iter((0..1_000).map(|at| format!("{part:02}{at:04}")));
        let add = json!({"op": "add", "members": members}).to_string();
        assert_eq!(send(&node, "POST", "/v1/kv/b/a/set", &add).status, 200);
    }
    fill(&node, "b", "a/k", 1_100);
    wait_until(|| buckets(&node).len() == 1, || format!("{:?}", buckets(&node)));
    let all = buckets(&node).remove(0);
    assert!(all["keys"] == 1_108 && all["exact"] == true && all["bytes"].as_u64() > Some(88_000), "{all}");

    let count = send(&node, "POST", "/v1/delete/b?all=true&dry_run=true&limit=1", "").field("next");
    for query in
        ["", "prefix=", "prefix64=", "all=false", "all=true&prefix=a", &format!("all=true&cursor={count}")]
    {
        assert_eq!(send(&node, "POST", &format!("/v1/delete/b?{query}"), "").status, 400, "{query}");
    }
    assert_eq!(send(&node, "POST", "/v1/delete/b?all=true", r#"{"dry_run":true}"#).status, 400);
    assert_eq!(send(&node, "GET", "/v1/delete/b?all=true", "").status, 405);
    assert_eq!(send(&node, "DELETE", "/v1/kv/b?prefix=a", "").status, 405);
    assert_eq!(node.cli(&["del", "b", "--all"]).output().unwrap().code(), Some(2), "nobody can be asked");
    let advice = || node.cli(&["del", "b/a/*"]).output().unwrap().stderr;
    node.prints(&["put", "b/a/*", "1"]);
    assert_eq!(advice(), "", "the key existed");
    assert!(advice().contains("`meridian del b --prefix='a/'`"));

    assert_eq!(node.prints(&["del", "b", "--prefix", "a/", "--dry-run"]), r#"{"bucket":"b","keys":1106}"#);
    assert_eq!(node.prints(&["del", "b", "--prefix", "a/", "--yes"]), r#"{"bucket":"b","deleted":1106}"#);
    assert_eq!(buckets(&node), [json!({"bucket": "b", "keys": 2, "bytes": 5, "exact": true})]);
    assert_eq!(node.prints(&["del", "b", "--all", "--yes"]), r#"{"bucket":"b","deleted":2}"#);
    assert_eq!(node.prints(&["ls"]), "");
}
