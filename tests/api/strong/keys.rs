//! Single keys, listings, transactions and retries.

use super::setup::{Store, etag, keyed, revision, transaction};
use meridian_harness::Scratch;
use serde_json::json;

#[test]
fn strong_requests_are_refused_until_an_administrator_enables_them() {
    let store = Store::disabled(Scratch::new("strong-enable"), &[]);
    let put = transaction(json!([{"key": "k", "put": 1, "if_none_match": "*"}]));
    let is_refused = || {
        for request in
            ["GET ~/k", "PUT ~/k 1|if-match: *", "GET ~", "GET /v1/watch/strong.b", "PUT /v1/leases/1", &put]
        {
            let refusal = store.expect(400, request);
            assert_eq!(refusal.field("code"), "not_available", "{request}");
            assert!(refusal.text().contains("meridian cluster enable-strong"), "{request}");
        }
    };
    store.expect(401, "POST /v1/cluster/strong/enable");
    assert!(store.node.administer("strong/enable?dry_run=true").unwrap().text().contains("one disk"));
    is_refused();
    assert_eq!(store.expect(200, "GET /v1/cluster").json()["strong"]["enabled"], false);
    let [first, second] = [(); 2].map(|()| store.node.administer("strong/enable").unwrap());
    assert_eq!((first.status, second.status, first.field("epoch")), (200, 200, second.field("epoch")));
    assert_eq!(store.node.log().matches("enable strong keys").count(), 1, "the audit log has it");
    store.expect(200, &put);
    let strong = store.expect(200, "GET /v1/cluster").json()["strong"].take();
    assert_eq!((&strong["enabled"], &strong["leader"]), (&json!(true), &json!("n1")));
    assert_eq!(store.node.metric("meridian_strong_requests_total").unwrap(), 1);
}

#[test]
fn a_key_has_the_revision_of_its_last_change_and_conditions_compare_it() {
    let store = Store::new("strong-keys", &[]);
    store.expect(412, "PUT ~/k a|if-match: *");
    let put = store.expect(204, "PUT ~/k a|if-none-match: *|content-type: a/b");
    let first = etag(&put);
    assert_eq!((revision(&put), put.header("meridian-consistency")), (first, Some("strong")));
    let other = etag(&store.expect(204, "PUT ~?key64=_w other"));
    let read = store.expect(200, "GET ~/k?consistency=all&max_staleness=1s|meridian-session: mine");
    assert_eq!((read.text(), etag(&read), revision(&read)), ("a".into(), first, other));
    let headers = ["content-type", "meridian-type", "meridian-consistency", "meridian-session"];
    assert_eq!(headers.map(|name| read.header(name)), ["a/b", "register", "strong", "mine"].map(Some));
    assert_eq!(store.expect(200, "HEAD ~/k").header("content-length"), Some("1"));
    assert_eq!(etag(&store.expect(304, &format!("GET ~/k|if-none-match: \"0\", W/\"{first}\""))), first);
    let stale = store.expect(200, "GET ~/k?stale=true");
    assert_eq!((revision(&stale), stale.header("meridian-consistency")), (other, Some("local")));
    for request in ["PUT ~/k b|if-none-match: *", "DELETE ~/k|if-match: \"99\"", "GET ~/k|if-match: \"99\""] {
        let failed = store.expect(412, request);
        assert_eq!((failed.field("code"), revision(&failed)), ("condition_failed".into(), other));
    }
    let second = etag(&store.expect(204, &format!("PUT ~/k b|if-match: \"{first}\"")));
    assert!(second > other);
    store.expect(412, &format!("PUT ~/k c|if-match: \"{first}\""));
    let set = store.expect(200, r#"POST ~/k {"op":"set","value":[1]}|prefer: return=representation"#);
    assert_eq!((set.text(), set.header("preference-applied")), ("[1]".into(), Some("return=representation")));
    store.expect(204, &format!("DELETE ~/k|if-match: \"{}\"", etag(&set)));
    store.expect(204, "DELETE ~/k");
    assert_eq!(store.expect(404, "GET ~/k").field("code"), "key_not_found");
}

#[test]
fn errors_offer_only_what_strong_keys_have() {
    let store = Store::new("strong-advice", &[]);
    for (status, request, said, unsaid) in [
        (400, "POST ~/k push", "push", "increment"),
        (400, "PUT ~/k?x=1 1", "lease", "ttl"),
        (412, "PUT ~/k 1|if-match: *", "the key does not exist", "revision"),
    ] {
        let text = store.expect(status, request).text();
        assert!(text.contains(said) && !text.contains(unsaid), "{text}");
    }
}

#[test]
fn what_strong_keys_lack_is_refused() {
    let store = Store::new("strong-refusals", &["--value-bytes-max=1024"]);
    store.refuses(
        r#"422 wrong_type POST ~/k {"op":"increment"}
        422 wrong_type POST ~/k {"op":"set","path":["a"],"value":1}
        422 wrong_type PUT ~/k?type=multi 1
        422 wrong_type GET ~/k?contains=a
        400 not_available PUT ~/k?ttl=1m 1
        400 not_available POST ~/k {"op":"expire","ttl":"1m"}
        400 not_available DELETE ~/k|meridian-context: x
        400 not_available PUT /v1/buckets/strong.b {}
        400 not_available GET /v1/inspect/strong.b/k
        400 not_available GET ~/k?stale=true&max_staleness=1s
        400 not_available POST /v1/batch {"ops":[{"bucket":"strong.b","key":"k","push":1}]}
        400 unknown_operation POST ~/k {"op":"shift"}
        400 unknown_parameter PUT ~/k?stale=true 1
        400 unknown_parameter POST ~/k?lease=1 {"op":"push","value":1}
        400 unknown_parameter PUT /v1/kv/b/k?lease=1 1
        400 body_invalid POST ~/k {"op":"push"}
        400 body_invalid POST ~/k {"op":"release","value":1}
        400 body_invalid POST ~/k push
        400 invalid_parameter POST ~/k {"op":"take"}
        400 invalid_parameter PUT ~/k?wait=1s 1
        400 invalid_parameter PUT ~/k?wait=61s 1|if-match: *
        400 invalid_parameter PUT ~/k?timeout=0 1
        400 invalid_parameter PUT ~/k?lease=-1 1
        400 invalid_parameter PUT ~/k 1|if-match: "1", "2"
        400 invalid_parameter PUT ~/k 1|if-none-match: "1"
        400 invalid_parameter PUT ~/k 1|if-match: *|if-none-match: *
        400 idempotency_key_invalid PUT ~/k 1|idempotency-key: 9999999999:ahead
        409 idempotency_expired PUT ~/k 1|idempotency-key: 1:old
        400 bad_token GET /v1/watch/strong.b?since=x
        405 method_not_allowed GET /v1/leases/1"#,
    );
    let long = "x".repeat(1025);
    store.refuses(&format!("413 value_too_large PUT ~/k {long}"));
    store.refuses(&format!("413 value_too_large {}", transaction(json!([{"key": "k", "push": long}]))));
    store.refuses(&format!(
        "414 key_too_long POST ~/{} {}",
        "q".repeat(4090),
        json!({"op": "push", "value": 1})
    ));
    let ops = json!([{"bucket": "strong.b", "key": "k", "put": 1}, {"bucket": "b", "key": "k", "put": 1}]);
    let results =
        store.expect(200, &format!("POST /v1/batch {}", json!({"ops": ops}))).json()["results"].take();
    assert_eq!((&results[0]["code"], &results[1]["status"]), (&json!("not_available"), &json!(204)));
}

#[test]
fn a_listing_has_pages_revisions_and_leases() {
    let store = Store::new("strong-listing", &[]);
    let lease = store.lease("1m");
    let created = etag(&store.expect(204, "PUT ~/a old"));
    let changed =
        etag(&store.expect(204, &format!("PUT ~/a?lease={lease} [1]|content-type: application/json")));
    // As JSON, each value takes more than half of a page.
    for key in ["b/1", "b/2", "c", "d"] {
        store.expect(204, &format!("PUT ~/{key} {}", "\u{1}".repeat(100_000)));
    }
    let listed = json!({"key": "a", "type": "register", "value": [1], "content_type": "application/json",
        "bytes": 3, "revision": changed, "created": created, "lease": lease});
    assert_eq!(store.expect(200, "GET ~?end=b&values=true").json(), json!({"keys": [listed]}));
    for (query, expected) in [
        ("limit=2", "a b/1; b/2 c; d"),
        ("limit=2&stale=true&reverse=true&delimiter=/", "d c; a b/"),
        ("values=true&delimiter=/", "a c b/; d"),
        ("prefix=b/&consistency=quorum", "b/1 b/2"),
    ] {
        let mut pages = Vec::new();
        let mut cursor = Some(String::new());
        while let Some(next) = cursor {
            let page = store.expect(200, &format!("GET ~?{query}&cursor={next}")).json();
            let keys = page["keys"].as_array().into_iter().flatten().map(|key| &key["key"]);
            let names = keys.chain(page["prefixes"].as_array().into_iter().flatten());
            pages.push(names.filter_map(|name| name.as_str()).collect::<Vec<_>>().join(" "));
            assert_eq!(page["keys"][0].get("value").is_some(), query.contains("values"));
            cursor = page["next"].as_str().map(String::from);
        }
        assert_eq!(pages.join("; "), expected, "{query}");
    }
}

#[test]
fn a_transaction_applies_together_or_names_the_operation_that_refuses_it() {
    let store = Store::new("strong-transaction", &[]);
    let lease = store.lease("1m");
    let token = etag(&store.expect(204, &format!("PUT ~/lock?lease={lease} me")));
    let done = store.expect(
        200,
        &transaction(json!([
            {"key": "lock", "get": true, "if_match": token},
            {"bucket": "strong.other", "key": "a", "put": "x", "content_type": "a/b", "if_none_match": "*", "lease": lease},
            {"key": "gone", "delete": true},
            {"key": "absent", "get": true},
            {"key": "q", "op": "push", "value": 1},
        ])),
    );
    let at = revision(&done);
    let results = json!([
        {"status": 200, "type": "register", "value": "me", "content_type": "text/plain; charset=utf-8",
         "revision": token, "created": token, "lease": lease},
        {"status": 204}, {"status": 204}, {"status": 404, "code": "key_not_found"},
        {"status": 200, "value": {"key": format!("q/{at:016}"), "revision": at}},
    ]);
    assert_eq!(done.json(), json!({"revision": at, "results": results}));
    assert_eq!(etag(&store.expect(200, "GET /v1/kv/strong.other/a")), at);
    for (second, status, code) in [
        (json!({"key": "lock", "get": true, "if_match": at}), 412, "condition_failed"),
        (json!({"key": "absent", "delete": true, "if_match": "*"}), 412, "condition_failed"),
        (json!({"bucket": "merging", "key": "k", "put": 1}), 422, "spans_shards"),
        (json!({"key": "k", "op": "increment"}), 422, "wrong_type"),
        (json!({"key": "k", "put": 1, "ttl": "1m"}), 400, "not_available"),
        (json!({"key": "k", "put": 1, "if_match": -1}), 400, "body_invalid"),
        (json!({"key": "k", "put": 1, "delete": true}), 400, "body_invalid"),
        (json!({"key": "first", "delete": true}), 400, "body_invalid"),
    ] {
        let refusal = store.expect(status, &transaction(json!([{"key": "first", "put": 1}, second])));
        assert_eq!((refusal.field("code"), refusal.field("operation")), (code.into(), "1".into()));
    }
    assert_eq!(revision(&store.expect(404, "GET ~/first")), at);
}

#[test]
fn a_repeated_request_gets_its_first_answer() {
    let mut store = Store::new("strong-retries", &[]);
    let create = format!("PUT ~/k 1|if-none-match: *{}", keyed("create"));
    let late = format!("PUT ~/k 2|if-none-match: *{}", keyed("late"));
    let grant = format!(r#"POST /v1/leases {{"ttl":"1m"}}{}"#, keyed("grant"));
    let requests = [(204, &create), (412, &late), (200, &grant)];
    let first = requests.map(|(status, request)| store.expect(status, request));
    store.expect(204, "DELETE ~/k");
    store.node.kill().unwrap();
    store.node.restart().unwrap();
    store.expect(404, "GET ~/k?timeout=30s");
    for ((status, request), first) in requests.into_iter().zip(first) {
        let again = store.expect(status, request);
        assert_eq!((again.text(), again.header("etag")), (first.text(), first.header("etag")));
        assert_eq!([&first, &again].map(|answer| answer.header("meridian-duplicate")), [None, Some("true")]);
    }
    store.refuses(&format!("422 idempotency_mismatch {}", create.replace("~/k", "~/other")));
    store.expect(404, "GET ~/k");
}
