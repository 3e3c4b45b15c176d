//! The limits of the store. Each gives its error and changes nothing.

use super::setup::{Store, keyed, transaction};
use meridian_harness::{conditions, raise_file_limit};
use serde_json::json;

#[cfg_attr(not(debug_assertions), test)]
fn heavy_a_full_store_takes_deletes_and_takes_and_forgets_old_history_and_answers() {
    let store = Store::new("strong-full", &[]);
    let lease = store.lease("1h");
    store.expect(200, r#"POST ~/q {"op":"push","value":1}"#);
    let value = "x".repeat(1 << 20);
    let put = |key: usize| format!("PUT ~/{key}?timeout=30s {value}");
    (0..255).for_each(|key| drop(store.expect(204, &put(key))));
    store.refuses(&format!(
        "507 strong_full {}\n410 cursor_too_old GET /v1/watch/strong.b?since={lease}",
        put(255)
    ));
    store.node.wait_for("/v1/cluster", "take 99 % of their space");
    assert_eq!(store.node.status().unwrap()["healthy"], false);
    store.expect(200, &format!(r#"POST ~/q?lease={lease} {{"op":"take"}}"#));
    store.expect(204, "DELETE ~/254");
    store.expect(204, &put(255));

    let get = |key: usize| json!({"key": key.to_string(), "get": true});
    store.refuses(&format!("413 request_too_large {}", transaction((0..5).map(get).collect())));
    let large = transaction(json!([get(0), get(1), get(2), {"key": "n", "put": 1}]));
    let large = large.replace("/v1/batch", "/v1/batch?timeout=30s");
    let first = format!("{large}{}", keyed("first"));
    store.expect(200, &first);
    // Each has a later time than all before it.
    let now = keyed("").split([' ', ':']).find_map(|word| word.parse::<u64>().ok()).unwrap();
    for later in 1..=22 {
        store.expect(200, &format!("{large}|idempotency-key: {}:later", now + later));
    }
    store.refuses(&format!("409 idempotency_expired {first}"));
}

#[test]
fn a_full_queue_can_be_drained_and_stops_no_lock() {
    let store = Store::new("strong-drain", &["--strong-bytes-max=1048576"]);
    let items = conditions::fill_queue(&store.node, "strong.b/q").unwrap();
    store.node.wait_for("/v1/cluster", "raise `strong-bytes-max`");
    store.node.cli(&["--timeout=60s", "lock", "strong.b/cron", "--wait=60s", "--", "true"]).run().unwrap();
    let work =
        store.node.cli(&["queue", "work", "strong.b/q", "--", "sh", "-c", "cat >/dev/null; echo done"]);
    let mut worker = work.start().unwrap();
    (0..items).for_each(|_| assert_eq!(worker.line().unwrap(), "done"));
    store.node.wait_for("/v1/kv/strong.b", r#""keys":[]"#);
}

#[test]
fn a_lease_has_a_thousand_keys_and_items() {
    let store = Store::new("strong-lease-full", &[]);
    let lease = store.lease("1h");
    store.expect(200, r#"POST ~/q {"op":"push","value":1}"#);
    let put = |key: usize| json!({"key": key.to_string(), "put": 1, "lease": lease});
    store.refuses(&format!("413 too_many_operations {}", transaction((0..1001).map(put).collect())));
    store.expect(200, &transaction((0..1000).map(put).collect()));
    store.refuses(&format!(
        r#"413 too_many_operations PUT ~/more?lease={lease} 1
        413 too_many_operations POST ~/q?lease={lease} {{"op":"take"}}"#
    ));
    store.expect(204, &format!("DELETE /v1/leases/{lease}"));
    assert_eq!(store.expect(200, "GET ~").json()["keys"].as_array().map(Vec::len), Some(1));
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_requests_beyond_those_that_may_wait_are_refused_until_clients_leave() {
    raise_file_limit().unwrap();
    let store = Store::new("strong-waiting", &[]);
    let waiting: Vec<_> =
        (0..4096).map(|key| store.begin(&format!("PUT ~/{key}?wait=60s 1|if-match: *"))).collect();
    store.wait_for_waiting(4096);
    store.refuses("503 overloaded PUT ~/k?wait=60s 1|if-match: *");
    store.expect(204, "PUT ~/other?timeout=30s 1");
    drop(waiting);
    store.wait_for_waiting(0);
    store.expect(412, "PUT ~/k?wait=50ms 1|if-match: *");
}

#[test]
fn a_session_token_is_repeated_unless_it_is_too_long_to_be_one() {
    let store = Store::new("strong-session", &[]);
    store.expect(204, "PUT ~/k v");
    for (bytes, is_repeated) in [(6_144, true), (65_300, false)] {
        let token = "A".repeat(bytes);
        let answer =
            store.node.request("GET", "/v1/kv/strong.b/k", &[("meridian-session", &token)], b"").unwrap();
        assert_eq!((answer.text().as_str(), answer.header("meridian-session").is_some()), ("v", is_repeated));
    }
}
