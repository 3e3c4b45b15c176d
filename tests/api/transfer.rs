//! `meridian export` and `meridian import` against real nodes.

use meridian_harness::{Cluster, NodeProcess, Output, Program, Scratch, binary, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

/// Records of every type, in the order and form of an export.
pub(crate) const RECORDS: &str = r#"{"key":"a/..","type":"register","value":{"n": 1.50},"content_type":"application/json"}
{"key":"binary","type":"register","base64":"/wA=","content_type":"image/png"}
{"key":"counter","type":"counter","value":-7}
{"key":"counter0","type":"counter","value":0}
{"key":"empty-map","type":"map","value":{}}
{"key":"empty-set","type":"set","value":[]}
{"key":"flag","type":"flag","value":false}
{"key":"invalid","type":"register","text":"{\n","content_type":"application/json"}
{"key":"map","path":["a/~","count"],"type":"counter","value":3}
{"key":"map","path":["a/~","empty"],"type":"map","value":{}}
{"key":"map","path":["a/~","zero"],"type":"counter","value":0}
{"key":"map","path":["list"],"type":"register","value":["x"]}
{"key":"map","path":["low"],"type":"min","value":3}
{"key":"map","path":["multi"],"type":"multi","value":1}
{"key":"map","path":["multi"],"type":"multi","value":null}
{"key":"map","path":["off"],"type":"flag","value":false}
{"key":"map","path":["set"],"type":"set","value":["x"]}
{"key":"max","type":"max","value":9223372036854775807}
{"key":"multi","type":"multi","value":"a","content_type":"text/plain"}
{"key":"multi","type":"multi","text":"{","content_type":"application/json"}
{"key":"multi","type":"multi","value":"a","content_type":"application/json"}
{"key":"multi","type":"multi","base64":"/w==","content_type":"image/png"}
{"key":"multi1","type":"multi","value":[1,2],"content_type":"application/json"}
{"key64":"_w","type":"register","value":"","content_type":"text/csv"}
"#;

pub(crate) fn import(
    node: &NodeProcess,
    scratch: &Scratch,
    bucket: &str,
    content: &str,
    options: &[&str],
) -> Output {
    let file = scratch.path().join("input");
    fs::write(&file, content).expect("it is written");
    node.cli(&[&["import", bucket, file.to_str().expect("UTF-8"), "--timeout", "60s"], options].concat())
        .output()
        .expect("it runs")
}

#[track_caller]
pub(crate) fn summary(output: Output) -> Value {
    assert!(output.status.success(), "{}", output.stderr);
    serde_json::from_str(&output.stdout).expect("it is JSON")
}

/// Runs a command whose words are separated by spaces, and returns its output.
#[track_caller]
pub(crate) fn prints(node: &NodeProcess, line: &str) -> String {
    node.prints(&line.split(' ').collect::<Vec<_>>())
}

/// Restores a backup of `old` at `new`, and imports an export of a bucket as `copy`, both twice.
pub(crate) fn copy_twice(scratch: &Scratch, old: &NodeProcess, new: &NodeProcess, bucket: &str) {
    let [file, backup] = ["all.jsonl", "backup"].map(|name| scratch.path().join(name).display().to_string());
    fs::write(&file, old.prints(&["export", bucket])).expect("it is written");
    old.prints(&["backup", "--to", &backup]);
    for _ in 0..2 {
        new.prints(&["restore", "--from", &backup, "--yes"]);
        new.prints(&["import", "copy", &file]);
    }
}

pub(crate) fn framed(records: &str) -> String {
    format!("{{\"meridian_export\":1}}\n{records}{{\"complete\":{}}}", records.lines().count())
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_every_type_is_the_same_after_import_and_export_also_when_repeated() {
    let scratch = Scratch::new("transfer");
    let node = NodeProcess::start(scratch.path(), &[]).expect("it starts");
    let mut records = String::new();
    let members: Vec<String> = (0..10_500).map(|number| format!("{number:05}")).collect();
    for name in [r#""key":"0""#, r#""key":"1","path":["large"]"#] {
        for part in members.chunks(1_000) {
            records += &format!("{{{name},\"type\":\"set\",\"value\":{}}}\n", json!(part));
        }
    }
    for name in &members[..1_100] {
        records += &format!("{{\"key\":\"1\",\"path\":[\"n{name}\"],\"type\":\"counter\",\"value\":1}}\n");
    }
    for name in &members[..1_100] {
        records += &format!("{{\"key\":\"2{name}\",\"type\":\"counter\",\"value\":1}}\n");
    }
    let file = framed(&(records + RECORDS));
    node.prints(&["inc", "b/binary"]);
    node.prints(&["inc", "b/invalid"]);
    node.prints(&["add", "b/0", "old"]);
    for policy in [None, Some(br#"{"ttl":"1h","defaults":{"put":"multi"}}"#)] {
        if let Some(policy) = policy {
            assert_eq!(node.request("PUT", "/v1/buckets/b", &[], policy).expect("an answer").status, 204);
        }
        assert_eq!(summary(import(&node, &scratch, "b", &file, &[]))["imported"], 1_115);
        let exported = node.prints(&["export", "b"]);
        assert_eq!(exported.lines().zip(file.lines()).find(|(is, expected)| is != expected), None);
        assert_eq!(exported.len(), file.len());
    }
    assert_eq!(node.get("/v1/kv/b/binary").expect("an answer").body, b"\xff\0");
    assert_eq!(node.prints(&["get", "b/multi"]), r#"["a","{","a",{"base64":"/w=="}]"#);

    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a time").as_secs();
    let expiring =
        |key, time| format!("{}\n", json!({"key": key, "type": "set", "value": [], "expires_at": time}));
    let done =
        summary(import(&node, &scratch, "e", &(expiring("a", now + 900) + &expiring("b", now - 1)), &[]));
    assert_eq!((&done["imported"], &done["skipped_expired"]), (&json!(1), &json!(1)));
    let line: Value =
        serde_json::from_str(node.prints(&["export", "e"]).lines().nth(1).expect("a key")).expect("JSON");
    assert!(line["expires_at"].as_u64().expect("a time").abs_diff(now + 900) < 30, "{line}");

    let refused = import(&node, &scratch, "c", "id;n\n1;a\n1;b\n", &["--key", "id"]);
    assert!(refused.stderr.contains("line 3: the key `1` is repeated from line 2"));
    assert_eq!((refused.code(), node.prints(&["export", "c"])), (Some(1), framed("")));
    node.prints(&["put", "c/01", "old", "--type", "multi"]);
    let done = import(&node, &scratch, "c", "id;n\n01;a\nTotal;1\n", &["--key", "id"]);
    assert!(done.status.success() && done.stderr.contains("line 3 looks like a total"));
    assert_eq!(node.prints(&["get", "c/01"]), r#"{"id":"01","n":"a"}"#);

    let shell = Program::new("bash").args(["-c", r#"set -o pipefail; "$0" export b | true"#]).arg(binary());
    shell.env("MERIDIAN_ENDPOINTS", node.url()).output().unwrap().assert_exit(1, "the export is incomplete");
}

#[test]
fn conflicts_leases_and_items_are_exported_and_imported_only_on_request() {
    let scratch = Scratch::new("transfer-cluster");
    let cluster = Cluster::start(scratch.path(), 2).expect("they start");
    let node = &cluster.nodes[0];
    let send =
        |index, method, path: &str, body| cluster.request(index, method, path, body).expect("it succeeds");
    cluster.cut_off(0).expect("links are cut");
    for (index, op) in [r#""op":"increment""#, r#""op":"add","members":["m"]"#].into_iter().enumerate() {
        cluster.wait_alone(index).expect("they part");
        cluster.request(index, "POST", "/v1/kv/b/key", &format!("{{{op}}}")).expect("it is written");
        for bucket in ["expiring", "multi"] {
            let (method, body) = [("PUT", "new"), ("POST", r#"{"op":"increment"}"#)][index];
            cluster.request(index, method, &format!("/v1/kv/{bucket}/key"), body).expect("it is written");
        }
        cluster
            .request(index, "POST", "/v1/kv/b/map", &format!(r#"{{"path":["f"],{op}}}"#))
            .expect("it is written");
    }
    cluster.heal(0).expect("links are healed");
    cluster.wait_converged().expect("they agree");
    for (bucket, policy) in [("expiring", r#"{"ttl":"1h"}"#), ("multi", r#"{"defaults":{"put":"multi"}}"#)] {
        send(0, "PUT", &format!("/v1/buckets/{bucket}"), policy);
        let file = framed(
            "{\"key\":\"key\",\"type\":\"register\",\"value\":1,\"content_type\":\"application/json\"}\n",
        );
        summary(import(node, &scratch, bucket, &file, &[]));
        assert_eq!(node.prints(&["export", bucket]), file, "a register replaces all types");
    }
    let exported = node.prints(&["export", "b"]);
    assert_eq!(summary(import(node, &scratch, "b", &exported, &["--skip-conflicts"]))["kept_live"], 2);
    assert_eq!(node.prints(&["export", "b"]), exported);
    assert_eq!(
        [r#""value":1"#, r#""value":["m"]"#, r#""conflict":true"#].map(|it| exported.matches(it).count()),
        [2; 3]
    );
    assert!(
        import(node, &scratch, "c", &exported, &[]).stderr.contains("line 3: the key or field has several")
    );
    assert_eq!(
        summary(import(node, &scratch, "c", &exported, &["--skip-conflicts"]))["skipped_conflicts"],
        2
    );
    assert_eq!(node.prints(&["get", "c/map"]), r#"{"f":["m"]}"#);

    node.command("strong/enable").expect("the cluster accepts it");
    let lease = send(0, "POST", "/v1/leases?timeout=30s", r#"{"ttl":"1h"}"#).json()["lease"].clone();
    send(0, "PUT", &format!("/v1/kv/strong.a/lock?lease={lease}"), "n1");
    send(0, "PUT", "/v1/kv/strong.a/mode", "fast");
    node.prints(&["put", "strong.a/spaced", "1\n", "--content-type", "application/json"]);
    send(0, "POST", "/v1/kv/strong.a/queue", r#"{"op":"push","value":"job"}"#);
    let exported = node.prints(&["export", "strong.a"]);
    let done = summary(import(node, &scratch, "strong.b", &exported, &[]));
    assert_eq!(["imported", "skipped_leased", "skipped_items"].map(|name| done[name].clone()), [2, 1, 1]);
    let plain = exported.lines().filter(|line| line.contains("\"mode\"") || line.contains(r#""text":"1\n""#));
    assert_eq!(
        node.prints(&["export", "strong.b"]),
        framed(&plain.map(|line| line.to_owned() + "\n").collect::<String>())
    );
    summary(import(node, &scratch, "strong.b", &exported, &["--push-items"]));
    let taken = send(0, "POST", &format!("/v1/kv/strong.b/queue?lease={lease}"), r#"{"op":"take"}"#);
    assert_eq!(taken.json()["value"], "job");
}

#[test]
fn what_a_node_would_refuse_is_found_first_and_can_be_set_aside() {
    let scratch = Scratch::new("transfer-invalid");
    let node = NodeProcess::start(scratch.path(), &["--value-bytes-max=100"]).unwrap();
    let long = format!("3\t{}\n", "x".repeat(100));
    let file = format!("id\tname\n1\t\"Heroes\n2\t12\"\n{long}");
    let aside = scratch.path().join("refused.tsv");
    let options = ["--key=id", "--quote=none", "--separator=tab", "--skip-invalid", aside.to_str().unwrap()];
    import(&node, &scratch, "b", &file, &options[..3]).assert_exit(1, "line 4: the value has 120 bytes");
    assert_eq!(node.prints(&["export", "b"]), framed(""));
    let done = import(&node, &scratch, "b", &file, &options);
    assert!(done.stderr.contains("skipped line 4: ") && done.stderr.contains("--value-bytes-max"));
    assert_eq!(["imported", "skipped_invalid"].map(|name| summary(done.clone())[name].clone()), [2, 1]);
    assert_eq!(node.prints(&["get", "b/1"]), r#"{"id":"1","name":"\"Heroes"}"#);
    import(&node, &scratch, "b", &file, &options).assert_exit(1, "it is not empty");
    assert_eq!(fs::read_to_string(&aside).unwrap(), format!("id\tname\n{long}"));
}

#[test]
fn an_export_takes_a_prefix_and_tells_if_its_node_is_behind() {
    let scratch = Scratch::new("transfer-stale");
    let cluster = Cluster::start(scratch.path(), 2).unwrap();
    let node = &cluster.nodes[0];
    for key in ["b/41", "b/42/a", "b/43"] {
        node.prints(&["inc", key]);
    }
    let token = r#"{"name":"app","allow":["read"],"prefix":"42/"}"#;
    let token = node.request_as_admin("POST", "/v1/tokens", token).unwrap().field("token");
    let export = |options: &[&str]| {
        node.cli(&["export", "b", "--prefix=42/"])
            .args(options)
            .env("MERIDIAN_TOKEN", &token)
            .output()
            .unwrap()
    };
    let whole = framed("{\"key\":\"42/a\",\"type\":\"counter\",\"value\":1}\n") + "\n";
    wait_until(|| export(&[]).stderr.is_empty(), || export(&[]).stderr);
    assert_eq!(export(&["--max-staleness=1m"]).stdout, whole);
    cluster.cut_off(0).unwrap();
    wait_until(|| export(&[]).ended_with(0, "warning: the node has not heard"), || "no warning".into());
    let refused = export(&["--max-staleness=1s"]);
    assert!(refused.ended_with(1, "the export is incomplete") && !refused.stdout.contains("complete"));
}

#[test]
fn records_of_each_format_become_documents() {
    let scratch = Scratch::new("import-documents");
    let node = NodeProcess::start(scratch.path(), &[]).expect("it starts");
    prints(&node, "bucket declare declared put=json");
    let record = r#"{"id":"7","price":"19.990"}"#;
    let export = format!(
        "{}\n{}\n",
        json!({"key": "7", "type": "register", "value": record, "content_type": "text/plain"}),
        json!({"key": "8", "type": "register", "value": 5})
    );
    for (bucket, content, options) in [
        ("lines", record, "--key id --type json"),
        ("array", &format!("[{record}]"), "--key id --type JSON"),
        ("csv", "id;price\r\n7;19.990\r\n", "--key id --type json"),
        ("export", &export, "--type json"),
        ("declared", record, "--key id"),
    ] {
        // The second import replaces the document.
        for _ in 0..2 {
            summary(import(&node, &scratch, bucket, content, &options.split(' ').collect::<Vec<_>>()));
            assert_eq!(prints(&node, &format!("get {bucket}/7 --type json")), record);
            prints(&node, &format!(r#"merge {bucket}/7 {{"new":1}}"#));
        }
    }
    assert_eq!(prints(&node, "get export/8 --type register"), "5");
    // An export keeps its types, whatever the policy says.
    summary(import(&node, &scratch, "declared", &export, &[]));
    assert_eq!(prints(&node, "get declared/7 --type register"), record);
    let strong = import(&node, &scratch, "strong.b", record, &["--key", "id", "--type", "json"]);
    assert_eq!(strong.code(), Some(2), "{}", strong.stderr);
}

#[tokio::test]
async fn a_long_array_and_a_wide_object_come_back_from_an_export_and_a_backup() {
    let scratch = Scratch::new("json-long");
    let [old, new] = ["old", "new"].map(|name| NodeProcess::start(&scratch.path().join(name), &[]).unwrap());
    let app = meridian_client::Client::connect([old.url()]).unwrap().bucket("app");
    // Together they are just below 4 MiB.
    let items: Vec<Value> = (0..32).map(|n| json!([n, "x".repeat(131_000)])).collect();
    for item in &items {
        app.json("long").push("log", item).await.unwrap();
    }
    let wide: Value = (0..10_000).map(|n| (n.to_string(), n)).collect();
    app.json("wide").put(&wide).await.unwrap();
    copy_twice(&scratch, &old, &new, "app");
    for (key, right) in [("long", json!({ "log": items })), ("wide", wide)] {
        for bucket in ["app", "copy"] {
            assert!(new.get(&format!("/v1/kv/{bucket}/{key}")).unwrap().json() == right, "{bucket}/{key}");
        }
    }
}
