//! Access tokens on strong keys, queues, watches and leases.

use super::setup::{Store, keyed, transaction};
use serde_json::{Value, json};
use std::thread;

/// Creates a token, and returns its header.
fn token(store: &Store, admin: &str, name: &str, allow: Value, bucket: &str) -> String {
    let new = json!({"name": name, "allow": allow, "buckets": [bucket], "prefix": "app/"});
    format!(
        "|authorization: Bearer {}",
        store.expect(201, &format!("POST /v1/tokens {new}{admin}")).field("token")
    )
}

#[test]
fn a_token_reaches_only_its_own_keys_and_leases() {
    let store = Store::new("strong-rights", &[]);
    let admin = format!("|authorization: Bearer {}", store.node.admin_token().unwrap());
    let [both, other] =
        ["both", "other"].map(|name| token(&store, &admin, name, json!(["read", "write"]), "strong.b"));
    let [reader, writer] =
        ["read", "write"].map(|right| token(&store, &admin, right, json!([right]), "strong.b"));
    let merging = token(&store, &admin, "merging", json!(["read", "write"]), "b");
    let grant = format!(r#"POST /v1/leases {{"ttl":"1m"}}{}"#, keyed("grant"));
    let lease = store.expect(200, &format!("{grant}{both}")).field("lease");
    let writers = store.expect(200, &format!(r#"POST /v1/leases {{"ttl":"1m"}}{writer}"#)).field("lease");
    store.expect(204, &format!("PUT ~/app/k?lease={lease} 1{both}"));
    store.expect(200, &format!(r#"POST ~/app {{"op":"push","value":1}}{writer}"#));
    store.expect(200, &format!("GET ~?prefix=app/{reader}"));
    let outside = transaction(json!([{"key": "app/a", "put": 1}, {"key": "k", "get": true}]));
    let unread = transaction(json!([{"key": "app/k", "get": true}]));
    let mixed = |other: Value| {
        let ops = json!([{"bucket": "b", "key": "app/k", "put": 1}, other]);
        format!("POST /v1/batch {}{merging}", json!({"ops": ops}))
    };
    store.expect(403, &mixed(json!({"bucket": "strong.b", "key": "app/k", "put": 1})));
    store.expect(403, &mixed(json!({"bucket": "c", "key": "k", "op": "unknown"})));
    store.expect(404, "GET /v1/kv/b/app/k");
    store.refuses(&format!(
        r#"403 forbidden GET ~/k{both}
        403 forbidden GET ~/k?stale=true{both}
        403 forbidden PUT ~/app 1{both}
        403 forbidden DELETE /v1/kv/strong.c/app/k{both}
        403 forbidden GET ~{both}
        403 forbidden GET /v1/watch/strong.b{both}
        403 forbidden {outside}{both}
        403 forbidden {unread}{writer}
        403 forbidden GET ~/app/k{writer}
        403 forbidden POST ~/app?lease={writers} {{"op":"take"}}{writer}
        403 forbidden PUT ~/app/k 2{reader}
        403 forbidden POST ~/app/q {{"op":"push","value":1}}{reader}
        403 forbidden {grant}{reader}
        403 forbidden {grant}{merging}
        403 forbidden PUT /v1/leases/{lease}{other}
        403 forbidden DELETE /v1/leases/{lease}{other}
        403 forbidden PUT ~/app/k?lease={lease} 2{other}
        403 forbidden POST ~/app?lease={lease} {{"op":"take"}}{other}
        422 idempotency_mismatch {grant}{other}
        401 unauthorized PUT /v1/leases/{lease}|authorization: Bearer wrong"#
    ));
    store.expect(200, &format!(r#"POST ~/app?lease={lease} {{"op":"take"}}{both}"#));

    let ticket =
        store.expect(200, &format!("POST /v1/watch/strong.b/ticket?prefix=app/{reader}")).field("ticket");
    let mut watch = store.watch(&format!("?prefix=app/&ticket={ticket}"));
    store.expect(204, &format!("DELETE /v1/leases/{lease}{admin}"));
    watch.read_until(r#"{"key":"app/k","deleted":true"#).unwrap();
    store.expect(200, &format!("DELETE /v1/tokens/read{admin}"));
    watch.read_until("unauthorized").unwrap();

    let lease = store.expect(200, &format!(r#"POST /v1/leases {{"ttl":"1h"}}{other}"#)).field("lease");
    thread::scope(|scope| {
        let take = format!(r#"POST ~/app/later?lease={lease}&wait=60s {{"op":"take"}}{other}"#);
        let store = &store;
        let taking = scope.spawn(move || store.expect(401, &take));
        store.node.wait_for_metric("meridian_strong_waiting", |count| count == 1);
        store.expect(200, &format!("DELETE /v1/tokens/other{admin}"));
        assert_eq!(taking.join().unwrap().field("code"), "unauthorized");
    });
    store.node.wait_for_metric("meridian_strong_waiting", |count| count == 0);
    store.expect(200, r#"POST ~/app/later {"op":"push","value":1}"#);
    let lease = store.expect(200, r#"POST /v1/leases {"ttl":"1m"}"#).field("lease");
    store.expect(200, &format!(r#"POST ~/app/later?lease={lease} {{"op":"take"}}"#));
}
