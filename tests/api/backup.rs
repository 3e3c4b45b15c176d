//! `meridian backup` and `meridian restore` between single nodes.

mod chains;
mod clocks;
mod runbook;
mod series;

use crate::transfer::{RECORDS, framed, import, summary};
use meridian_harness::http::Answer;
use meridian_harness::{Cluster, NodeProcess, Output, Program, Scratch, Signal, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::io::{self, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;

fn start(scratch: &Scratch, name: &str, shards: &str) -> NodeProcess {
    NodeProcess::start(&scratch.path().join(name), &["--shards", shards]).expect("it starts")
}

fn folder(scratch: &Scratch, name: &str) -> String {
    scratch.path().join(name).to_str().expect("UTF-8").into()
}

fn send(node: &NodeProcess, method: &str, path: &str, body: &str) -> Answer {
    node.request(method, path, &[], body.as_bytes()).expect("the node answers")
}

#[track_caller]
fn refused(output: Output, expected: &str) {
    let error = &output.stderr;
    assert!(!output.status.success() && error.contains(expected), "expected `{expected}`: {error}");
}

#[test]
fn every_type_expiry_and_policy_comes_back_also_beside_live_data_and_when_repeated() {
    let scratch = Scratch::new("backup-types");
    let (old, new) = (start(&scratch, "old", "8"), start(&scratch, "new", "2"));
    let members: Vec<String> = (0..2_600).map(|number| format!("{number:05}")).collect();
    let large = members
        .chunks(1_000)
        .map(|part| format!("{{\"key\":\"0\",\"type\":\"set\",\"value\":{}}}\n", json!(part)));
    let file = framed(&(large.collect::<String>() + RECORDS));
    summary(import(&old, &scratch, "b", &file, &[]));
    let policy = r#"{"defaults":{"put":"multi"},"ttl":"1h"}"#;
    for (path, body) in
        [("buckets/b", policy), ("buckets/bare", "{}"), ("kv/e/long?ttl=1h", "1"), ("kv/e/short?ttl=3s", "1")]
    {
        assert_eq!(send(&old, "PUT", &format!("/v1/{path}"), body).status, 204);
    }
    let backup = folder(&scratch, "backup");
    let saved = summary(old.cli(&["backup", "--to", &backup]).output().unwrap());
    assert_eq!((&saved["buckets"]["b"], &saved["policies"]), (&json!(14), &json!(2)), "{saved}");
    assert_eq!(summary(Program::meridian().args(["backup", "verify", &backup]).output().unwrap()), saved);
    assert_eq!(fs::metadata(format!("{backup}/tokens.jsonl")).unwrap().permissions().mode() & 0o077, 0);
    refused(old.cli(&["backup", "--to", &backup]).output().unwrap(), "the folder is not empty");
    Program::new("sha256sum").words("--check SHA256SUMS").current_dir(&backup).run().unwrap();

    wait_until(|| old.get("/v1/kv/e/short").unwrap().status == 404, || "it has not expired".into());
    let restored = summary(new.cli(&["restore", "--from", &backup]).output().unwrap());
    assert_eq!(restored["restored"], 15, "{restored}");
    assert_eq!(new.prints(&["export", "b"]), file);
    refused(
        new.cli(&["restore", "--from", &backup]).output().unwrap(),
        "with the same names in b, e. Confirm that with --yes",
    );
    summary(new.cli(&["restore", "--from", &backup, "--yes"]).output().unwrap());
    assert_eq!(new.prints(&["export", "b"]), file);
    assert_eq!(new.get("/v1/buckets").unwrap().json(), old.get("/v1/buckets").unwrap().json());
    let left_ms =
        |node: &NodeProcess| node.get("/v1/kv/e").unwrap().json()["keys"][0]["expires_in"].as_u64().unwrap();
    assert!(left_ms(&old).abs_diff(left_ms(&new)) < 2_500, "the key expires when it would have");
    assert_eq!(new.get("/v1/kv/e/short").unwrap().status, 404);

    old.prints(&["del", "b", "--all", "--yes"]);
    summary(
        old.cli(&["restore", "--from", &backup, "--bucket", "b", "--into", "b-before"]).output().unwrap(),
    );
    assert_eq!((old.prints(&["export", "b-before"]), old.prints(&["export", "b"])), (file, framed("")));
    refused(
        old.cli(&["restore", "--from", &backup, "--bucket", "c"]).output().unwrap(),
        "it has no bucket `c`",
    );
    refused(
        old.cli(&["import", "b", &format!("{backup}/policies.jsonl")]).output().unwrap(),
        "use `meridian restore`",
    );
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_a_map_with_many_counters_is_replaced_and_deleted_at_once() {
    let scratch = Scratch::new("backup-counters");
    let node = start(&scratch, "node", "2");
    let other = restore_over_many_counters(&node, &scratch);
    assert_eq!(send(&node, "DELETE", "/v1/kv/b/m", "").status, 204);
    assert_eq!(node.prints(&["export", "b"]), other);
}

/// Writes a map `m` of 10,101 counters and another key, and restores a backup over them. Returns
/// the export of the other key.
fn restore_over_many_counters(node: &NodeProcess, scratch: &Scratch) -> String {
    let counter =
        |path: Value| format!("{}\n", json!({"key": "m", "path": path, "type": "counter", "value": 2}));
    let nested = (0..10_100).map(|at| counter(json!(["deep", format!("{at:05}")])));
    let map: String = nested.chain([counter(json!(["flat"]))]).collect();
    let other = "{\"key\":\"m2\",\"type\":\"flag\",\"value\":true}\n";
    summary(import(node, scratch, "b", &(map + other), &[]));
    let (before, backup) = (node.prints(&["export", "b"]), folder(scratch, "backup"));
    summary(node.cli(&["backup", "--to", &backup]).output().expect("it runs"));
    summary(node.cli(&["restore", "--from", &backup, "--yes", "--timeout=60s"]).output().expect("it runs"));
    assert!(node.prints(&["export", "b"]) == before);
    framed(other)
}

#[test]
fn a_context_from_before_a_restore_deletes_no_restored_value() {
    let scratch = Scratch::new("backup-contexts");
    let (old, new) = (start(&scratch, "old", "2"), start(&scratch, "new", "2"));
    let backup = folder(&scratch, "backup");
    let context = send(&old, "PUT", "/v1/kv/b/k", "v").context();
    summary(old.cli(&["backup", "--to", &backup]).output().unwrap());
    // The new cluster has another secret, so it refuses the context.
    for (node, status) in [(&old, 204), (&new, 400)] {
        summary(node.cli(&["restore", "--from", &backup, "--yes"]).output().unwrap());
        let delete = |context: &str| {
            node.request("DELETE", "/v1/kv/b/k", &[("meridian-context", context)], b"").unwrap().status
        };
        assert_eq!(delete(&context), status);
        let read = node.get("/v1/kv/b/k").unwrap();
        assert_eq!(read.text(), "v");
        assert_eq!(delete(&read.context()), 204);
        assert_eq!(node.get("/v1/kv/b/k").unwrap().status, 404);
    }
}

#[test]
fn an_interrupted_backup_leaves_no_files() {
    let scratch = Scratch::new("backup-interrupted");
    let (node, backup) = (start(&scratch, "node", "1024"), folder(&scratch, "backup"));
    let running = node.cli(&["backup", "--to", &backup, "--timeout=60s"]).start().unwrap();
    let files = || fs::read_dir(&backup).map_or(0, Iterator::count);
    wait_until(|| files() > 3, || node.log());
    node.freeze().unwrap();
    running.signal(Signal::INT).unwrap();
    refused(running.finish().unwrap(), "interrupted. No files were kept");
    assert_eq!(files(), 0);
}

#[test]
fn a_damaged_or_incomplete_backup_is_refused_by_name_before_anything_is_written() {
    let scratch = Scratch::new("backup-damage");
    let (old, new) = (start(&scratch, "old", "2"), start(&scratch, "new", "2"));
    (0..20).for_each(|key| assert_eq!(send(&old, "PUT", &format!("/v1/kv/b/{key}"), "value").status, 204));
    let backup = folder(&scratch, "backup");
    summary(old.cli(&["backup", "--to", &backup]).output().unwrap());
    type Damage = fn(String) -> Option<String>;
    let cases: [(&str, Damage, &str); 9] = [
        ("shard-001.jsonl", |_| None, "shard-001.jsonl is missing"),
        (
            "shard-001.jsonl",
            |it| Some(it.replacen(":\"value\"", ":\"valve\"", 1)),
            "shard-001.jsonl is damaged: its checksum",
        ),
        (
            "shard-001.jsonl",
            |it| Some(it[..it.len() - 20].into()),
            "shard-001.jsonl is damaged: it breaks off",
        ),
        ("shard-001.jsonl", |it| Some(it.repeat(2)), "it follows the last line"),
        ("policies.jsonl", |_| Some(String::new()), "policies.jsonl is damaged"),
        ("backup.json", |it| Some(it.replace("\"shard-000\",", "")), "backup.json is damaged"),
        ("backup.json", |_| None, "backup.json is missing"),
        ("SHA256SUMS", |_| None, "SHA256SUMS is missing, so the backup is incomplete"),
        ("SHA256SUMS", |it| Some(it.replace("shard-001", "shard-009")), "it lacks shard-001.jsonl"),
    ];
    for (file, damage, expected) in cases {
        let path = format!("{backup}/{file}");
        let whole = fs::read_to_string(&path).unwrap();
        damage(whole.clone()).map_or_else(|| fs::remove_file(&path), |text| fs::write(&path, text)).unwrap();
        refused(Program::meridian().args(["backup", "verify", &backup]).output().unwrap(), expected);
        refused(new.cli(&["restore", "--from", &backup]).output().unwrap(), expected);
        fs::write(&path, whole).unwrap();
    }
    refused(
        Program::meridian().args(["backup", "verify", &folder(&scratch, "other")]).output().unwrap(),
        "the folder does not exist",
    );
    assert_eq!(new.get("/v1/kv").unwrap().json()["buckets"], json!([]));
    assert_eq!(summary(new.cli(&["restore", "--from", &backup]).output().unwrap())["restored"], 20);
}

#[test]
fn fencing_tokens_keep_rising_queues_keep_their_order_and_locks_are_free() {
    let scratch = Scratch::new("backup-strong");
    let (old, new) = (start(&scratch, "old", "2"), start(&scratch, "new", "2"));
    old.command("strong/enable").unwrap();
    let lease =
        |node| send(node, "POST", "/v1/leases?timeout=30s", r#"{"ttl":"1h"}"#).json()["lease"].clone();
    let lock = |node| -> u64 {
        let path = format!("/v1/kv/strong.a/lock?lease={}", lease(node));
        send(node, "PUT", &path, "me").header("etag").unwrap().trim_matches('"').parse().unwrap()
    };
    let take =
        |node| send(node, "POST", &format!("/v1/kv/strong.a/q?lease={}", lease(node)), r#"{"op":"take"}"#);
    let push =
        |node, job| send(node, "POST", "/v1/kv/strong.a/q", &json!({"op": "push", "value": job}).to_string());
    lock(&old);
    send(&old, "PUT", "/v1/kv/strong.a/mode", "fast");
    let names = ["first", "second"].map(|job| push(&old, job).json()["key"].clone());
    assert_eq!(take(&old).json()["value"], "first");
    let backup = folder(&scratch, "backup");
    summary(old.cli(&["backup", "--to", &backup]).output().unwrap());
    let last_token = (0..50).map(|_| lock(&old)).max().unwrap();

    let restore =
        |options: &[&str]| new.cli(&[&["restore", "--from", &backup], options].concat()).output().unwrap();
    refused(restore(&[]), "enable-strong");
    new.command("strong/enable").unwrap();
    refused(restore(&["--bucket", "strong.a", "--into", "a"]), "has strong keys");
    for _ in 0..2 {
        let done = summary(restore(&["--yes"]));
        assert_eq!((&done["restored"], &done["skipped_leased"]), (&json!(3), &json!(1)), "{done}");
    }
    assert_eq!(new.get("/v1/kv/strong.a/mode").unwrap().text(), "fast");
    assert_eq!(new.get("/v1/kv/strong.a/lock").unwrap().status, 404);
    assert!(lock(&new) > last_token);
    push(&new, "third");
    let taken = [(); 3].map(|()| take(&new).json());
    let field = |name: &str| Value::from_iter(taken.iter().map(|job| job[name].clone()));
    assert_eq!((field("value"), field("attempts")), (json!(["first", "second", "third"]), json!([2, 1, 1])));
    assert_eq!([&taken[0]["key"], &taken[1]["key"]], names.each_ref());
    assert_eq!(take(&new).status, 204);

    // The next generation: the source restores its own backup, and issues tokens after that.
    let second = folder(&scratch, "second");
    summary(new.cli(&["backup", "--to", &second]).output().unwrap());
    summary(
        new.cli(&["restore", "--from", &second, "--bucket=strong.a", "--into=strong.b"]).output().unwrap(),
    );
    let last_token = (0..50).map(|_| lock(&new)).max().unwrap();
    summary(old.cli(&["restore", "--from", &second, "--yes"]).output().unwrap());
    assert!(lock(&old) > last_token);
    assert_eq!(send(&new, "POST", &format!("/v1/restore/revision?above={}", u64::MAX), "").status, 400);
}

#[test]
fn access_tokens_return_only_on_request_and_not_after_their_revocation_here() {
    let scratch = Scratch::new("backup-tokens");
    let (old, new) = (start(&scratch, "old", "2"), start(&scratch, "new", "2"));
    let administer = |node: &NodeProcess, words: &[&str]| {
        let token = node.data().join("admin.token");
        node.cli(&[words, &["--token-file", token.to_str().unwrap()]].concat()).output().unwrap()
    };
    let create =
        || summary(administer(&old, &["token", "create", "shop", "--allow", "read", "--bucket", "b"]));
    let revoked = create();
    summary(administer(&old, &["token", "revoke", "shop"]));
    let shop = create();
    let status = |token: &Value| {
        let bearer = format!("Bearer {}", token["token"].as_str().unwrap());
        new.request("GET", "/v1/kv/b", &[("authorization", &bearer)], b"").unwrap().status
    };
    let backup = folder(&scratch, "backup");
    refused(old.cli(&["backup", "--to", &backup]).output().unwrap(), "or --without-tokens");
    assert_eq!(summary(administer(&old, &["backup", "--to", &backup]))["tokens"], 1);
    assert!(!fs::read_to_string(format!("{backup}/tokens.jsonl")).unwrap().contains("mdn_"));

    assert_eq!(summary(new.cli(&["restore", "--from", &backup]).output().unwrap())["skipped_tokens"], 1);
    assert_eq!(status(&shop), 401);
    let words = ["restore", "--from", &backup, "--with-tokens"];
    refused(new.cli(&words).output().unwrap(), "Nothing was written");
    for _ in 0..2 {
        let restored = administer(&new, &words);
        assert!(restored.stderr.contains("even if they were revoked after"));
        assert_eq!((&summary(restored)["tokens"], status(&shop), status(&revoked)), (&json!(1), 200, 401));
    }
    let lines = fs::read_to_string(format!("{backup}/tokens.jsonl")).unwrap();
    let mut other = serde_json::from_str::<Value>(lines.lines().next().unwrap()).unwrap()["token"].take();
    other["hash"] = vec![7_u8; 32].into();
    for (expires_ms, cause) in [(json!(null), "another token has its name"), (json!(1), "it has expired")] {
        other["expires_ms"] = expires_ms;
        let answer = new.request_as_admin("POST", "/v1/restore/token", &other.to_string()).unwrap();
        assert_eq!(answer.field("skipped"), cause);
    }
    other["rights"]["rate"] = 0.into();
    assert_eq!(new.request_as_admin("POST", "/v1/restore/token", &other.to_string()).unwrap().status, 400);
    summary(administer(&new, &["token", "revoke", "shop"]));
    assert!(administer(&new, &words).stderr.contains("its name was revoked in this cluster"));
    assert_eq!(status(&shop), 401);
}

#[test]
fn what_the_nodes_would_refuse_is_found_before_the_first_write() {
    let scratch = Scratch::new("backup-limits");
    let old =
        NodeProcess::start(&scratch.path().join("old"), &["--value-bytes-max=8MiB", "--shards=2"]).unwrap();
    old.command("strong/enable").unwrap();
    (0..20).for_each(|key| assert_eq!(send(&old, "PUT", &format!("/v1/kv/b/{key}"), "1").status, 204));
    assert_eq!(send(&old, "PUT", "/v1/kv/strong.a/large?timeout=30s", &"x".repeat(2 << 20)).status, 204);
    let backup = folder(&scratch, "backup");
    summary(old.cli(&["backup", "--to", &backup]).output().unwrap());
    let large = "--value-bytes-max=8MiB";
    for (number, (options, expected)) in [
        (
            &["--value-bytes-max=1MiB"][..],
            "`large` in the bucket strong.a: the value has 2097152 bytes, and the limit is 1048576",
        ),
        (&[large, "--strong-bytes-max=1MiB"], "--strong-bytes-max. Nothing was written"),
        (&[large, "--disk-reserve-bytes=9000000000000000000"], "nearly full: make room"),
    ]
    .into_iter()
    .enumerate()
    {
        // The gateway must learn the limits from the data node.
        let builder = Cluster::build(&scratch.path().join(number.to_string())).options(&["--shards=2"]);
        let cluster = builder.node("n1", options).node("g", &["--gateway", large]).start().unwrap();
        let only = if number == 2 { &["--bucket=b"][..] } else { &[] };
        if only.is_empty() {
            cluster.enable_strong().unwrap();
        }
        for node in &cluster.nodes {
            refused(node.cli(&["restore", "--from", &backup]).args(only).output().unwrap(), expected);
            if number == 2 {
                refused(import(node, &scratch, "b", &framed(RECORDS), &[]), expected);
            }
        }
        assert_eq!(cluster.nodes[0].prints(&["export", "b"]), framed(""));
    }
}

#[test]
fn values_that_no_write_can_create_are_kept_beside_their_keys_and_stay_in_the_live_ones() {
    let scratch = Scratch::new("backup-conflicts");
    let cluster = Cluster::start_with(&scratch.path().join("old"), 2, &["--shards=2"]).unwrap();
    cluster.cut_off(0).unwrap();
    let huge = format!(r#"{{"op":"increment","by":{}}}"#, i64::MAX);
    for (index, method, key, body) in [
        (0, "PUT", "both", "0"),
        (1, "POST", "both", r#"{"op":"increment","by":700}"#),
        (
            0,
            "POST",
            "map",
            r#"{"ops":[{"path":["f"],"op":"add","members":["m"]},{"path":["g"],"op":"enable"}]}"#,
        ),
        (1, "POST", "map", r#"{"path":["f","inner"],"op":"increment"}"#),
        (0, "POST", "huge", &huge),
        (1, "POST", "huge", &huge),
        (0, "PUT", "plain", "old"),
    ] {
        cluster.wait_alone(index).unwrap();
        cluster.request(index, method, &format!("/v1/kv/b/{key}"), body).unwrap();
    }
    cluster.heal(0).unwrap();
    cluster.wait_converged().unwrap();
    let (old, new, backup) = (&cluster.nodes[0], start(&scratch, "new", "2"), folder(&scratch, "backup"));
    summary(old.cli(&["backup", "--to", &backup]).output().unwrap());
    let restore = |node: &NodeProcess, option: &str| {
        node.cli(&["restore", "--from", &backup, "-y", option]).output().unwrap()
    };
    refused(restore(&new, "--json"), "give --keep-conflicts");
    for _ in 0..2 {
        let done = summary(restore(&new, "--keep-conflicts"));
        assert_eq!(done["conflict_buckets"], json!({"b.conflict-1": 3, "b.conflict-2": 2}), "{done}");
        assert_eq!([&done["restored"], &done["skipped_conflicts"], &done["kept_live"]], [3, 0, 0]);
        let values = |key: &str| {
            let mut values = ["1", "2"].map(|side| new.prints(&["get", &format!("b.conflict-{side}/{key}")]));
            assert_eq!(new.prints(&["get", &format!("b/{key}")]), values[0]);
            values.sort();
            values.concat()
        };
        assert_eq!(values("both"), "0700");
        assert!(
            [r#""f":["m"]"#, r#""f":{"inner":1}"#, r#""g":true"#].iter().all(|it| values("map").contains(it))
        );
        assert_eq!(new.prints(&["get", "b.conflict-1/huge"]), "18446744073709551614");
    }

    let before = old.prints(&["export", "b"]);
    for option in ["--skip-conflicts", "--keep-conflicts"] {
        send(old, "PUT", "/v1/kv/b/plain", "new");
        let done = restore(old, option);
        let is_named = |key: &&str| done.stderr.contains(&format!("`{key}` in b is not replaced"));
        assert!(["both", "huge", "map"].iter().all(is_named), "{}", done.stderr);
        assert_eq!((&summary(done)["kept_live"], &old.prints(&["export", "b"])), (&json!(3), &before));
    }
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_a_part_waits_for_its_client_longer_than_other_answers() {
    let scratch = Scratch::new("backup-slow");
    let node = NodeProcess::start(scratch.path(), &["--shards=1", "--http-body-timeout-ms=1000"]).unwrap();
    let open = |path: &str| {
        let mut stream = TcpStream::connect(node.address()).unwrap();
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n").unwrap();
        stream.peek(&mut [0]).unwrap();
        stream
    };
    let value = "x".repeat(100_000);
    (0..300).for_each(|key| assert_eq!(send(&node, "PUT", &format!("/v1/kv/b/{key}"), &value).status, 204));
    let part = open("/v1/backup/shard-000");
    for _ in 0..2 {
        let mut unread = open("/v1/watch/b?since=start");
        wait_until(|| unread.write_all(b"\n").is_err(), || "a watch that is not read stays open".into());
    }
    assert!(io::read_to_string(part).unwrap().ends_with("{\"complete\":301}\n"));
}

/// Returns the folders that `backup list` shows, each with true if it is complete.
fn listed(root: &str) -> Vec<(String, bool)> {
    let lines = Program::meridian().args(["backup", "list", root]).run().expect("it lists");
    let lines = lines.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    lines.map(|line| (line["folder"].as_str().expect("a name").into(), line["complete"] == true)).collect()
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_a_compressed_backup_is_small_and_restores_and_its_damage_is_found() {
    let scratch = Scratch::new("backup-compressed");
    let (old, new) = (start(&scratch, "old", "1"), start(&scratch, "new", "2"));
    summary(import(&old, &scratch, "b", &framed(RECORDS), &[]));
    for key in 0..10 {
        send(&old, "PUT", &format!("/v1/kv/b/long{key}"), &"a cart ".repeat(100_000));
    }
    let backup = folder(&scratch, "backup");
    let saved = summary(old.cli(&["backup", "--compress", "--to", &backup]).output().unwrap());
    assert!(saved["bytes"].as_u64().unwrap() < 100_000, "{saved}");
    assert_eq!(summary(Program::meridian().args(["backup", "verify", &backup]).output().unwrap()), saved);
    Program::new("sha256sum").words("--check SHA256SUMS").current_dir(&backup).run().unwrap();
    assert_eq!(listed(&backup), [(backup.clone(), true)]);
    summary(new.cli(&["restore", "--from", &backup]).output().unwrap());
    assert!(new.prints(&["export", "b"]) == old.prints(&["export", "b"]));

    let file = format!("{backup}/shard-000.jsonl.zst");
    let whole = fs::read(&file).unwrap();
    let flipped = [&whole[..100], &[!whole[100]], &whole[101..]].concat();
    for bytes in [&whole[..whole.len() - 1], &flipped, &[&whole[..], b"x"].concat(), b""] {
        fs::write(&file, bytes).unwrap();
        refused(new.cli(&["restore", "--from", &backup, "--yes"]).output().unwrap(), "jsonl.zst is damaged");
    }
}
