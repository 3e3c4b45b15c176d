//! The buckets `redis-N` over HTTP, in exports and in backups, and when their rules begin.

use crate::setup::{expect, repeat_until, start};
use meridian_harness::http::Answer;
use meridian_harness::resp::{Connection, Frame};
use meridian_harness::{Cluster, NodeProcess, Scratch};
use serde_json::json;
use std::fs;

const EMPTY: &str = "\u{fffd}base64:";
const FF: &str = "\u{fffd}base64:_w";

fn send(node: &NodeProcess, method: &str, path: &str, body: &str) -> Answer {
    node.request(method, &format!("/v1/{path}"), &[], body.as_bytes()).expect("the node answers")
}

fn without_redis(scratch: &Scratch, name: &str) -> NodeProcess {
    NodeProcess::start(&scratch.path().join(name), &["--shards", "2", "--value-bytes-max", "4000000"])
        .expect("it starts")
}

fn begin_redis(node: &mut NodeProcess) {
    node.terminate().expect("it stops");
    node.serve_redis().expect("a free port");
    node.restart().expect("it starts");
}

fn fill(connection: &mut Connection) {
    expect(
        connection,
        "SET text hello; SET number 5 EX 1000; INCRBY number 7; INCR counter; HSET hash n 5 t x; HINCRBY hash n 2;
        HINCRBY hash c 3; SADD set a; EXPIRE set 1000",
    );
    connection.call(&[&b"HSET"[..], b"hash", b"", b"\xfe", b"\xff", b""]);
    connection.call(&[&b"SADD"[..], b"set", b"", b"\xff", FF.as_bytes()]);
}

#[test]
fn redis_and_http_see_the_same_values() {
    let scratch = Scratch::new("redis-http");
    let cluster = start(&scratch, &["--shards=2", "--shards=2 --gateway", "--shards=2"]);
    let (node, mut connection) = (&cluster.nodes[1], cluster.nodes[0].redis_client());
    let converge = || cluster.wait_converged().unwrap();
    converge();
    let mut watch = node.client().unwrap();
    watch.send(b"GET /v1/watch/redis-0?prefix=number HTTP/1.0\r\n\r\n").unwrap();
    watch.read_until("bookmark").unwrap();
    fill(&mut connection);
    watch.read_until(r#""value":"12""#).unwrap();
    converge();
    let get = |path: &str| send(node, "GET", &format!("kv/redis-0{path}"), "");
    for (path, body) in [
        ("/number", "12"),
        ("/number?type=counter", "12"),
        ("/counter?type=register", "1"),
        ("/hash?path=/n", "7"),
        ("/hash?path=/%EF%BF%BDbase64:_w", ""),
        ("/set?contains=%EF%BF%BDbase64:", "true"),
    ] {
        assert_eq!((get(path).status, get(path).text().trim_end()), (200, body), "{path}");
    }
    let hash = json!({EMPTY: {"base64": "/g=="}, "c": 3, "n": "7", "t": "x", FF: ""});
    let set = json!([EMPTY, "a", "\u{fffd}base64:77-9YmFzZTY0Ol93", FF]);
    let listed = get("?values=true").json();
    let values: Vec<_> = listed["keys"].as_array().unwrap().iter().map(|key| key["value"].clone()).collect();
    assert_eq!(json!(values), json!([1, hash, "12", set, "hello"]));
    let first = get("/set?limit=1").json();
    let rest = get(&format!("/set?cursor={}", first["next"].as_str().unwrap())).json();
    assert_eq!((&first["members"], &rest["members"][0]), (&json!([EMPTY]), &json!("a")));
    assert!(send(node, "GET", "inspect/redis-0/set", "").text().contains(FF));

    let post =
        |key, body: serde_json::Value| send(node, "POST", &format!("kv/redis-0/{key}"), &body.to_string());
    assert_eq!(post("number", json!({"op": "increment"})).json(), 13);
    assert_eq!(post("text", json!({"op": "increment"})).status, 422);
    assert_eq!(post("set", json!({"op": "remove", "members": [EMPTY, FF]})).json()["removed"], 2);
    assert_eq!(
        post("hash", json!({"op": "set", "path": ["n"], "value": "a", "content_type": "text/plain"})).status,
        200
    );
    assert_eq!(send(node, "PUT", "kv/redis-0/counter", "40").status, 204);
    converge();
    expect(&mut connection, r#"GET number -> "13"; SCARD set -> 2; HGET hash n -> "a"; INCR counter -> 41"#);
    assert_eq!(send(node, "PUT", "kv/redis-0/hash", "plain").status, 204);
    converge();
    expect(&mut connection, r#"GET hash -> "plain""#);
    let refused = send(node, "PUT", "buckets/redis-15", r#"{"defaults":{"put":"json"}}"#);
    assert!(refused.status == 400 && refused.text().contains("is a database of Redis"), "{}", refused.text());
    assert_eq!(send(node, "PUT", "buckets/redis-16", "{}").status, 204);
    assert_eq!(send(node, "GET", "buckets", "").json()["buckets"].as_array().unwrap().len(), 1);
}

#[test]
fn a_default_time_to_live_goes_to_the_keys_that_get_none_and_outlasts_a_restore() {
    let scratch = Scratch::new("redis-default-ttl");
    let (mut old, mut new) = (without_redis(&scratch, "old"), without_redis(&scratch, "new"));
    begin_redis(&mut old);
    let mut connection = old.redis_client();
    expect(&mut connection, "SET before v; HSET grown a 1");
    for bucket in ["redis-0", "queue:16"] {
        old.prints(&["bucket", "declare", bucket, "--ttl", "990s"]);
    }
    let creations = "SET # v, MSET # v, SETNX # v, INCR #, APPEND # v, SETBIT # 1 1, HSET # a 1, HINCRBY # a 1, \
        SADD # a, ZADD # 1 a, RPUSH # a, XADD # * a 1, PFADD # a, JSON.SET # $ {}, SUNIONSTORE # members, \
        EVAL redis.call('SET',KEYS[1],1) 1 #";
    for select in ["SELECT 16", "SELECT 0"] {
        repeat_until(&mut connection, select, "OK");
        repeat_until(&mut connection, "SADD members a", "1");
        for creation in creations.split(", ") {
            expect(&mut connection, &format!("{creation}; TTL # -> 9…; DEL #").replace('#', "new"));
        }
    }
    expect(
        &mut connection,
        "HSET grown b 1; TTL grown -> -1; TTL before -> -1; SET before w; TTL before -> 9…;
        SET own v EX 590; APPEND own w; TTL own -> 5…; SET own x KEEPTTL; TTL own -> 5…;
        SET lasting v; PERSIST lasting -> 1; APPEND lasting w; RENAME lasting kept; TTL kept -> -1;
        SELECT 1; SET other v; TTL other -> -1",
    );

    let backup = scratch.path().join("backup").to_str().unwrap().to_owned();
    old.cli(&["backup", "--to", &backup]).run().unwrap();
    new.cli(&["restore", "--from", &backup, "--yes"]).run().unwrap();
    begin_redis(&mut new);
    expect(
        &mut new.redis_client(),
        "TTL kept -> -1; TTL grown -> -1; TTL own -> 5…; SET later v; TTL later -> 9…",
    );
}

#[test]
fn a_value_may_have_8_mib_and_a_larger_one_is_logged_and_counted() {
    let scratch = Scratch::new("redis-value-size");
    let cluster =
        start(&scratch, &["--shards=2 --region=eu", "--shards=2 --region=us", "--shards=2 --gateway"]);
    let (node, value) = (&cluster.nodes[2], vec![b'v'; (8 << 20) + 1]);
    let mut connection = node.redis_client();
    assert_eq!(connection.call(&[&b"RPUSH"[..], b"jobs", &value[1..]]), Frame::Integer(1));
    let refused = connection.call(&[&b"RPUSH"[..], b"jobs", &value]).to_string();
    assert!(refused.starts_with("-ERR value too large"), "{refused}");
    node.wait_for_log("a Redis command was refused for its size");
    assert!(node.log().contains("redis-0/jobs"), "{}", node.log());
    assert_eq!(node.metric("meridian_redis_values_refused_total").unwrap(), 1);
    cluster.wait_converged().unwrap();
    for node in &cluster.nodes {
        assert!(node.redis_client().ask("LRANGE jobs 0 -1").items() == [Frame::Bulk(value[1..].into())]);
    }
}

/// Returns what Redis commands see of the keys of [`fill`], in a database.
fn contents(node: &NodeProcess, database: u8) -> Vec<Frame> {
    let mut connection = node.redis_client();
    expect(&mut connection, &format!("SELECT {database}; TTL text -> -1; TTL number -> 9…; TTL set -> 9…"));
    let commands = ["DBSIZE", "MGET text number counter", "HGETALL hash", "SMEMBERS set"];
    connection.pipeline(&commands).expect("the node answers")
}

#[test]
fn a_backup_and_an_export_keep_what_redis_commands_see() {
    let scratch = Scratch::new("redis-backup");
    let (mut old, mut new) = (without_redis(&scratch, "old"), without_redis(&scratch, "new"));
    begin_redis(&mut old);
    let mut connection = old.redis_client();
    fill(&mut connection);
    expect(&mut connection, "EXPIRE number 990; EXPIRE set 990");
    assert_eq!(connection.call(&[&b"HSET"[..], b"hash", b"large", &vec![1; 3_500_000]]), Frame::Integer(1));
    let expected = contents(&old, 0);
    let path = |name| scratch.path().join(name).to_str().unwrap().to_owned();
    let (backup, export) = (path("backup"), path("export"));
    old.cli(&["backup", "--to", &backup]).run().unwrap();
    fs::write(&export, old.cli(&["export", "redis-0"]).run().unwrap()).unwrap();
    old.cli(&["import", "redis-1", &export]).run().unwrap();
    assert!(contents(&old, 1) == expected);

    let restore = |node: &NodeProcess| node.cli(&["restore", "--from", &backup, "--yes"]);
    send(&new, "PUT", "kv/redis-7/k", "v");
    let refused = restore(&new).fails().unwrap();
    assert!(refused.contains("`redis-7` has keys") && refused.contains("Nothing was written"), "{refused}");
    send(&new, "DELETE", "kv/redis-7/k", "");
    restore(&new).run().unwrap();
    begin_redis(&mut new);
    assert!(contents(&new, 0) == expected);
    expect(&mut new.redis_client(), "INCR number -> 13; HINCRBY hash n 1 -> 8; DEL set; SET set x");
    restore(&new).run().unwrap();
    assert!(contents(&new, 0) == expected);
}

#[test]
fn redis_waits_until_its_buckets_are_unused_and_then_needs_no_other_node() {
    let scratch = Scratch::new("redis-unused");
    let mut cluster = Cluster::start_with(scratch.path(), 3, &["--shards=2"]).unwrap();
    let request = |cluster: &Cluster, method, path, body| send(&cluster.nodes[0], method, path, body).status;
    assert_eq!(request(&cluster, "PUT", "kv/redis-2/k?consistency=all", "5"), 204);
    assert_eq!(request(&cluster, "POST", "kv/redis-2/k", r#"{"op":"increment"}"#), 422);
    assert_eq!(request(&cluster, "PUT", "buckets/redis-9", r#"{"ttl":"1h"}"#), 204);
    begin_redis(&mut cluster.nodes[1]);
    let node = &cluster.nodes[1];
    let mut connection = Connection::open(node.redis());
    for (cause, path) in
        [("`redis-2` has keys", "kv/redis-2/k"), ("`redis-9` has a policy", "buckets/redis-9")]
    {
        node.wait_for_log(cause);
        assert!(connection.say("GET k").starts_with('-'));
        assert_eq!(request(&cluster, "DELETE", path, ""), 204);
    }
    repeat_until(&mut connection, "SET k 5", "OK");
    cluster.wait_converged().unwrap();
    assert_eq!(send(&cluster.nodes[0], "POST", "kv/redis-0/k", r#"{"op":"increment"}"#).json(), 6);
    cluster.wait_converged().unwrap();
    for node in &mut cluster.nodes[..2] {
        node.kill().unwrap();
    }
    begin_redis(&mut cluster.nodes[2]);
    expect(&mut cluster.nodes[2].redis_client(), "INCR k -> 7");
}

#[test]
fn a_gateway_finds_a_key_of_spread_data() {
    let scratch = Scratch::new("redis-unused-spread");
    let cluster = Cluster::build(scratch.path()).nodes(3).gateway("gateway").options(&["--shards=4"]);
    let mut cluster = cluster.start().unwrap();
    cluster.spread(2).unwrap();
    assert_eq!(send(&cluster.nodes[3], "PUT", "kv/redis-15/k", "v").status, 204);
    begin_redis(&mut cluster.nodes[3]);
    let mut connection = Connection::open(cluster.nodes[3].redis());
    repeat_until(
        &mut connection,
        "GET k",
        "-ERR cannot begin to serve Redis while the bucket `redis-15` has keys",
    );
    assert_eq!(send(&cluster.nodes[3], "DELETE", "kv/redis-15/k", "").status, 204);
    repeat_until(&mut connection, "SET k v", "OK");
}

#[test]
fn a_watch_at_another_node_shows_collections_bounded_counters_and_documents() {
    let scratch = Scratch::new("redis-watched-types");
    let cluster = start(&scratch, &["--region=eu", "--region=us"]);
    cluster.wait_healthy().unwrap();
    let connection = &mut cluster.nodes[0].redis_client();
    for (key, steps) in [
        ("sorted", [("ZADD # 1 a", r#"[{"member":"a","score":1}]"#), ("ZINCRBY # 1.5 a", r#""score":2.5"#)]),
        ("list", [("RPUSH # a b", r#""value":["a","b"]"#), ("LPOP #", r#""value":["b"]"#)]),
        ("stream", [("XADD # 7-1 a b", r#""fields":{"a":"b"}"#), ("XDEL # 7-1", r#""value":[]"#)]),
        ("distinct", [("PFADD # a", r#""value":1"#), ("PFADD # b", r#""value":2"#)]),
        ("bounded", [("BOUNDED.INCRBY # 9", r#""value":9"#), ("BOUNDED.INCRBY # 2", r#""value":11"#)]),
        ("json", [("JSON.SET # $ {}", r#""value":{}"#), ("JSON.SET # $.a 1", r#""value":{"a":1}"#)]),
    ] {
        let mut watch = cluster.nodes[1].client().unwrap();
        watch.send(format!("GET /v1/watch/redis-0?prefix={key} HTTP/1.0\r\n\r\n").as_bytes()).unwrap();
        watch.read_until("bookmark").unwrap();
        for (command, shown) in steps {
            expect(connection, &command.replace('#', key));
            watch.read_until(shown).unwrap_or_else(|error| panic!("{command}: {error}: {}", watch.unread()));
        }
        watch.read_until(&format!(r#""type":"{key}""#)).unwrap();
    }
}
