//! JSON documents: HTTP, the Rust client, the command line, and files.

use crate::transfer::{copy_twice, prints};
use meridian_client::{Client, Code};
use meridian_harness::{NodeProcess, Scratch};
use meridian_tests::bench::Bench;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

const DOCUMENT: &str = "/v1/kv/app/d";
const TYPED: &str = "/v1/kv/app/d?type=json";
const MERGE_PATCH: (&str, &str) = ("content-type", "application/merge-patch+json");

#[test]
fn the_examples_of_rfc_7396_give_their_results() {
    // The target, the patch and the result, from appendix A and the sections 1 and 3.
    let examples = json!([
        [{"a":"b"}, {"a":"c"}, {"a":"c"}],
        [{"a":"b"}, {"b":"c"}, {"a":"b","b":"c"}],
        [{"a":"b"}, {"a":null}, {}],
        [{"a":"b","b":"c"}, {"a":null}, {"b":"c"}],
        [{"a":["b"]}, {"a":"c"}, {"a":"c"}],
        [{"a":"c"}, {"a":["b"]}, {"a":["b"]}],
        [{"a":{"b":"c"}}, {"a":{"b":"d","c":null}}, {"a":{"b":"d"}}],
        [{"a":[{"b":"c"}]}, {"a":[1]}, {"a":[1]}],
        [["a","b"], ["c","d"], ["c","d"]],
        [{"a":"b"}, ["c"], ["c"]],
        [{"a":"foo"}, null, null],
        [{"a":"foo"}, "bar", "bar"],
        [{"e":null}, {"a":1}, {"e":null,"a":1}],
        [[1,2], {"a":"b","c":null}, {"a":"b"}],
        [{}, {"a":{"bb":{"ccc":null}}}, {"a":{"bb":{}}}],
        [{"a":"b","c":{"d":"e","f":"g"}}, {"a":"z","c":{"f":null}}, {"a":"z","c":{"d":"e"}}],
        [
            {"title":"Goodbye!","author":{"givenName":"John","familyName":"Doe"},"tags":["example","sample"],"content":"This will be unchanged"},
            {"title":"Hello!","phoneNumber":"+01-123-456-7890","author":{"familyName":null},"tags":["example"]},
            {"title":"Hello!","author":{"givenName":"John"},"tags":["example"],"content":"This will be unchanged","phoneNumber":"+01-123-456-7890"},
        ],
    ]);
    let bench = Bench::new("json-examples");
    for [target, patch, result] in serde_json::from_value::<Vec<[Value; 3]>>(examples).unwrap() {
        for (method, body) in [("POST", json!({"op": "merge", "value": patch})), ("PATCH", patch)] {
            bench.put(TYPED, "application/json", target.to_string());
            assert_eq!(bench.with(method, DOCUMENT, &[MERGE_PATCH], body.to_string()).status, 200, "{body}");
            assert_eq!(bench.get(DOCUMENT).json(), result, "{body}");
        }
    }
}

const NAMES: [&str; 3] = ["a", "", "é/\0~"];

fn any_value(rng: &mut ChaCha8Rng, depth: u32) -> Value {
    match rng.random_range(0..if depth == 0 { 4 } else { 9 }) {
        0 => Value::Null,
        1 => rng.random_range(0..3).into(),
        2 => "\"}".into(),
        3 => json!([{"a": null}]),
        _ => (0..rng.random_range(0..4))
            .map(|_| (NAMES[rng.random_range(0..3)], any_value(rng, depth - 1)))
            .collect(),
    }
}

fn patched(target: &Value, patch: &Value) -> Value {
    let Some(changes) = patch.as_object() else { return patch.clone() };
    let kept = target.as_object().into_iter().flatten().filter(|(name, _)| !changes.contains_key(*name));
    let changed =
        changes.iter().filter(|(_, it)| !it.is_null()).map(|(name, it)| (name, patched(&target[name], it)));
    kept.map(|(name, it)| (name, it.clone())).chain(changed).collect()
}

/// Changes a place that exists, and returns the operation.
fn any_change(rng: &mut ChaCha8Rng, place: &mut Value, mut path: Vec<String>) -> Value {
    let name = if place.is_array() { "0" } else { NAMES.choose(rng).expect("a name") };
    let inner = if place.is_array() { place.get_mut(0) } else { place.get_mut(name) };
    if let Some(inner) = inner.filter(|_| path.len() < 8 && rng.random_bool(0.85)) {
        path.push(name.into());
        if rng.random_bool(0.9) {
            return any_change(rng, inner, path);
        }
        place.as_array_mut().map(|items| items.remove(0)).or_else(|| place.as_object_mut()?.remove(name));
        return json!({"op": "remove", "path": path, "type": "json"});
    }
    let value = any_value(rng, 2);
    let (op, new) = match (&*place, rng.random_range(0..4)) {
        (Value::Number(number), 1..) => {
            *place = (number.as_i64().expect("an integer") + 2).into();
            return json!({"op": "increment", "path": path, "by": 2, "type": "json"});
        }
        (Value::Array(items), 1..) => ("push", items.iter().chain([&value]).cloned().collect()),
        (_, 1..) if value.is_object() => ("merge", patched(place, &value)),
        _ => ("set", value.clone()),
    };
    *place = new;
    json!({"op": op, "path": path, "value": value, "type": "json"})
}

#[test]
fn random_operations_give_what_they_give_on_a_value_in_memory() {
    let (bench, rng, mut right) = (Bench::new("json-random"), &mut ChaCha8Rng::seed_from_u64(1), json!({}));
    bench.put(TYPED, "application/json", "{}");
    for _ in 0..meridian_harness::sized(600, 20_000) {
        let before = right.clone();
        let ops: Value =
            (0..rng.random_range(1..5)).map(|_| any_change(rng, &mut right, Vec::new())).collect();
        let answer = bench.with("POST", DOCUMENT, &[], json!({ "ops": ops }).to_string());
        assert_eq!(bench.get(DOCUMENT).json(), right, "{before} {ops}: {}", answer.text());
    }
}

#[test]
fn numbers_keep_their_digits_and_a_bad_request_changes_nothing() {
    let bench = Bench::new("json-input");
    let patch =
        "\u{feff}{ \"s\": \"x\", \"n\": 0.1,\r\n \"big\": 123456789012345678901234567890, \"l\": [1.0] }";
    assert_eq!(bench.with("PATCH", DOCUMENT, &[], patch).status, 200);
    for by in ["0.2", "1e3", "-1.5E1", "-985"] {
        bench.post(DOCUMENT, &format!(r#"{{"op":"increment","path":["n"],"by":{by}}}"#), r#"{"changed":1}"#);
    }
    let wide: Value = (0..10_001).map(|n| (n.to_string(), n)).collect();
    let deep = (0..40).fold(json!(1), |inner, _| json!({ "a": inner }));
    for (method, body, refusal) in [
        ("PATCH", "", (400, "body_invalid")),
        ("PATCH", r#"{"s":1} x"#, (400, "body_invalid")),
        ("PATCH", &"[".repeat(100_000), (400, "body_invalid")),
        ("PATCH", &deep.to_string(), (400, "body_invalid")),
        ("PATCH", &wide.to_string(), (413, "too_many_operations")),
        ("PUT", &wide.to_string(), (413, "too_many_operations")),
        ("PATCH", r#"[{"op":"remove","path":"/s"}]"#, (415, "encoding_unsupported")),
        ("POST", r#"{"op":"update"}"#, (400, "body_invalid")),
        ("POST", r#"{"op":"update","from":{"s":"y"},"to":{"s":"z"}}"#, (412, "condition_failed")),
        ("POST", r#"{"op":"set","path":["x",0],"value":1}"#, (404, "field_not_found")),
        ("POST", r#"{"op":"set","path":["l",0.5],"value":1}"#, (400, "body_invalid")),
        ("POST", r#"{"op":"increment","path":["n"],"by":1e-20}"#, (400, "body_invalid")),
        ("PUT", "text", (400, "body_invalid")),
        ("POST", r#"{"op":"merge"}"#, (400, "body_invalid")),
        ("POST", r#"{"op":"add","path":["l"],"members":["a"]}"#, (422, "wrong_type")),
        ("POST", r#"{"op":"increment","path":["s"]}"#, (422, "wrong_type")),
        ("POST", r#"{"op":"set","path":["l","1"],"value":1}"#, (404, "field_not_found")),
        (
            "POST",
            r#"{"ops":[{"op":"remove","path":["n"]},{"op":"push","path":["s"],"value":1}]}"#,
            (422, "wrong_type"),
        ),
    ] {
        bench.refused(method, DOCUMENT, body, refusal);
    }
    let other_patch = [("content-type", "application/json-patch+json")];
    bench.refused_with("PATCH", DOCUMENT, &other_patch, "[]", (415, "encoding_unsupported"));
    bench.reads(DOCUMENT, "json", r#"{"big":123456789012345678901234567890,"l":[1.0],"n":0.3,"s":"x"}"#);
    assert_eq!(bench.get(&format!("{DOCUMENT}?path=/l/0")).text(), "1.0");

    // `changed` counts each push, and no null for a missing member.
    let other = "/v1/kv/app/other";
    bench.post(other, r#"{"op":"merge","value":{"a":1,"b":null}}"#, r#"{"changed":1}"#);
    bench.post(other, r#"{"op":"merge","value":{"a":null,"b":null}}"#, r#"{"changed":1}"#);
    let pushes = vec![json!({"op": "push", "path": ["l"], "value": 1}); 3];
    bench.post(other, &json!({ "ops": pushes }).to_string(), r#"{"changed":3}"#);
}

#[test]
fn a_document_is_written_back_without_inventing_numbers_or_undoing_edits() {
    let bench = Bench::new("json-back");
    bench.put(TYPED, "application/json", r#"{"":{"":0},"card":1,"city":"a","name":"a"}"#);
    bench.post(DOCUMENT, r#"{"op":"increment","path":["credit"],"by":100}"#, r#"{"changed":1}"#);
    for credit in [99, 98, 97] {
        let read = bench.get(DOCUMENT);
        bench.post(DOCUMENT, r#"{"op":"increment","path":["credit"],"by":-1}"#, r#"{"changed":1}"#);
        let context = read.context();
        let seen = [("meridian-context", &*context)];
        bench.refused_with("PUT", DOCUMENT, &seen, &read.text(), (422, "context_too_old"));
        bench.refused_with("PATCH", DOCUMENT, &seen, r#"{"credit":0}"#, (422, "context_too_old"));
        assert_eq!(bench.get(DOCUMENT).json()["credit"], credit);
    }
    let from = bench.get(DOCUMENT).json();
    bench.post(DOCUMENT, r#"{"op":"merge","value":{"card":null,"city":"b"}}"#, r#"{"changed":2}"#);
    let mut to = from.clone();
    to["name"] = "b".into();
    let batch = json!({"ops": [{"bucket": "app", "key": "d", "op": "update", "from": from, "to": to}]});
    assert_eq!(bench.with("POST", "/v1/batch", &[], batch.to_string()).json()["results"][0]["status"], 200);
    bench.post(TYPED, r#"{"op":"set","path":["",""],"value":5}"#, r#"{"changed":1}"#);
    assert_eq!(bench.get(&format!("{DOCUMENT}?path=//")).text(), "5");
    let set = json!({"op": "set", "path": [""], "value": 6});
    let batch = json!({"ops": [{"bucket": "app", "key": "d", "type": "json", "ops": [set]}]});
    assert_eq!(bench.with("POST", "/v1/batch", &[], batch.to_string()).json()["results"][0]["status"], 200);
    bench.post(DOCUMENT, r#"{"op":"remove","path":[""],"type":"json"}"#, r#"{"changed":1}"#);
    bench.reads(DOCUMENT, "json", r#"{"city":"b","credit":97,"name":"b"}"#);
}

#[test]
fn a_policy_makes_documents_and_bounded_counters_the_default() {
    let bench = Bench::new("json-policy");
    bench.put("/v1/kv/app/old", "application/json", r#"{"name":"Ada"}"#);
    let refused = bench.with("PATCH", "/v1/kv/app/old", &[], "{}").field("detail");
    assert!(["a register", "?type=json", "put=json"].iter().all(|word| refused.contains(word)), "{refused}");
    let policy = r#"{"defaults":{"put":"json","increment":"bounded"}}"#;
    assert_eq!(bench.with("PUT", "/v1/buckets/app", &[], policy).status, 204);
    bench.put(DOCUMENT, "application/json", r#"{"name":"Ada"}"#);
    bench.reads(DOCUMENT, "json", r#"{"name":"Ada"}"#);
    for (key, by) in [("whole", "2"), ("half", "0.5")] {
        let (target, increment) =
            (format!("/v1/kv/app/{key}"), format!(r#"{{"op":"increment","path":["n"],"by":{by}}}"#));
        bench.post(&target, &increment, r#"{"changed":1}"#);
        bench.reads(&target, "json", &format!(r#"{{"n":{by}}}"#));
    }
    bench.refused("PUT", "/v1/kv/app/text", "Ada", (400, "body_invalid"));
    bench.refused("POST", "/v1/kv/app/stock", r#"{"op":"increment","by":-1}"#, (409, "insufficient"));
    bench.post("/v1/kv/app/stock", r#"{"op":"increment","by":3}"#, "3");
    bench.reads("/v1/kv/app/stock", "bounded", "3");
    bench.put("/v1/kv/app/old", "text/plain", "a key keeps its type");
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_a_document_with_ten_thousand_members_is_written_read_and_written_back() {
    let bench = Bench::with_options("json-wide", &["--value-bytes-max=1MiB"]);
    let wide = |n: u32| (0..10_000).map(|name| (name.to_string(), n)).collect::<Value>();
    bench.put(TYPED, "application/json", wide(1).to_string());
    let read = bench.get(DOCUMENT);
    assert!(read.json() == wide(1));
    assert_eq!(
        bench.with("PUT", DOCUMENT, &[("meridian-context", &read.context())], read.text()).status,
        204
    );
    let update = json!({"op": "update", "from": wide(1), "to": wide(2)}).to_string();
    bench.post(DOCUMENT, &update, r#"{"changed":10000}"#);
    assert_eq!(bench.with("PATCH", DOCUMENT, &[], wide(3).to_string()).status, 200);
    assert!(bench.get(DOCUMENT).json() == wide(3));

    // An update may change a document that is larger than a value, but store no such value.
    let text = "x".repeat(700_000);
    for name in ["a", "b"] {
        assert_eq!(bench.with("PATCH", "/v1/kv/app/long", &[], json!({name: text}).to_string()).status, 200);
    }
    let update = |to: Value| json!({"op": "update", "from": {"a": text, "b": text}, "to": to}).to_string();
    bench.post("/v1/kv/app/long", &update(json!({"a": text, "b": text, "n": 1})), r#"{"changed":1}"#);
    bench.refused("POST", "/v1/kv/app/long", &update(json!({"a": text.repeat(2)})), (413, "value_too_large"));
}

#[cfg_attr(not(debug_assertions), tokio::test)]
async fn heavy_large_and_small_documents_come_back_from_the_client_an_export_and_a_backup() {
    let scratch = Scratch::new("json-files");
    let [old, new] = ["old", "new"].map(|name| NodeProcess::start(&scratch.path().join(name), &[]).unwrap());
    check_import_joins_fields(&new);
    let app = Client::connect([old.url()]).unwrap().bucket("app");
    let part: Value =
        (0..990).map(|n| (n.to_string(), if n == 0 { json!(null) } else { json!([n]) })).collect();
    for number in 0..11 {
        let path = [meridian_api::name::PREFIX, &number.to_string()];
        app.json("large").set(path, &part).await.unwrap();
    }
    prints(&old, r#"merge app/small {"a":{},"n":1,"x":1} --ttl 1h"#);
    app.json("small").increment("n", 0.5).await.unwrap();
    app.json("small").push("tags", &"é").await.unwrap();
    app.json("small").remove("x").await.unwrap();
    assert_eq!(app.json("small").push("n", &1).await.unwrap_err().code(), Some(Code::WrongType));
    app.json("null").put(&()).await.unwrap();

    copy_twice(&scratch, &old, &new, "app");
    let large = json!({"": (0..11).map(|n| (n.to_string(), part.clone())).collect::<Value>()});
    let right =
        [("large", large), ("small", json!({"a": {}, "n": 1.5, "tags": ["é"]})), ("null", json!(null))];
    for (node, bucket) in [(&old, "app"), (&new, "app"), (&new, "copy")] {
        for (key, right) in &right {
            let read = Client::connect([node.url()]).unwrap().bucket(bucket).json(*key).get().await.unwrap();
            assert!(read.as_ref() == Some(right), "{bucket}/{key}");
        }
        assert!(node.get(&format!("/v1/kv/{bucket}/small")).unwrap().header("meridian-expires-in").is_some());
    }
}

/// Checks that a new node imports the fields of documents in few writes.
fn check_import_joins_fields(node: &NodeProcess) {
    let wide: Value = (0..3_000).map(|n| (n.to_string(), n)).collect();
    let whole = json!({"key": "d", "type": "json", "value": wide});
    let members =
        (0..3_000).map(|n| json!({"key": "e", "type": "json", "path": [n.to_string()], "value": n}));
    let lines = Vec::from_iter([whole].into_iter().chain(members).map(|line| line.to_string())).join("\n");
    node.cli(&["import", "wide", "-"]).input(&lines).run().expect("it imports");
    assert!(
        ["/v1/kv/wide/d", "/v1/kv/wide/e"].iter().all(|key| node.get(key).expect("an answer").json() == wide)
    );
    let syncs = node.metric("meridian_sync_seconds_count").expect("the node has the metric");
    assert!(syncs < 300, "{syncs} syncs");
}

#[test]
fn a_nearly_full_disk_takes_a_patch_that_only_removes() -> anyhow::Result<()> {
    let scratch = Scratch::new("json-full");
    let mut node = NodeProcess::start(scratch.path(), &[])?;
    let patch = |node: &NodeProcess, body: &str| {
        node.request("PATCH", DOCUMENT, &[MERGE_PATCH], body.as_bytes()).map(|answer| answer.status)
    };
    assert_eq!(patch(&node, r#"{"a":1,":":2,"b":{"c":3,"d":4}}"#)?, 200);
    node.kill()?;
    let full = NodeProcess::start(scratch.path(), &["--disk-reserve-bytes", "9000000000000000000"])?;
    for body in [r#"{"a":null,"e":1}"#, r#"{"e":[null]}"#, r#"{"e":{}}"#, r#"{"e":"n"}"#, "[]", "null"] {
        assert_eq!(patch(&full, body)?, 507, "{body}");
    }
    assert_eq!(patch(&full, r#"{"a": null, ":": null, "b": {"c": null}}"#)?, 200);
    assert_eq!(full.get(DOCUMENT)?.json(), json!({"b": {"d": 4}}));
    Ok(())
}
