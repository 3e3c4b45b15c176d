//! Leases, requests that wait, and queues.

use super::setup::{Store, etag, revision};
use serde_json::json;

#[test]
fn keys_end_with_their_lease_unless_they_were_unbound() {
    let store = Store::new("strong-leases", &[]);
    let granted = store.expect(200, r#"POST /v1/leases {"ttl":"1h"}"#);
    let lease = revision(&granted);
    assert_eq!(granted.json(), json!({"lease": lease, "ttl_ms": 3_600_000}));
    assert_eq!(store.expect(200, &format!("PUT /v1/leases/{lease}")).json(), granted.json());
    for key in ["bound", "unbound"] {
        store.expect(204, &format!("PUT ~/{key}?lease={lease} 1"));
    }
    store.expect(204, "PUT ~/unbound 2");
    store.expect(204, &format!("DELETE /v1/leases/{lease}"));
    store.expect(204, &format!("DELETE /v1/leases/{lease}"));
    store.expect(404, "GET ~/bound");
    store.expect(200, "GET ~/unbound");
    store.refuses(&format!(
        r#"404 lease_not_found PUT /v1/leases/{lease}
        404 lease_not_found PUT ~/k?lease={lease} 1
        404 lease_not_found POST ~/q?lease={lease} {{"op":"take"}}
        400 body_invalid POST /v1/leases {{"ttl":"999ms"}}
        400 body_invalid POST /v1/leases {{"ttl":"61m"}}
        400 body_invalid POST /v1/leases {{"ttl":"1s","other":1}}
        400 body_invalid POST /v1/leases
        400 invalid_parameter DELETE /v1/leases/x"#
    ));
}

#[test]
fn an_item_has_one_taker_at_a_time_and_is_finished_once() {
    let store = Store::new("strong-queue", &[]);
    let [one, other] = [(); 2].map(|()| store.lease("1m"));
    let take = |lease, wait| format!(r#"POST ~/q?lease={lease}&wait={wait} {{"op":"take"}}"#);
    store.expect(204, &take(one, "100ms"));
    let mut waiting = store.begin(&take(one, "20s"));
    store.wait_for_waiting(1);
    let pushed = store.expect(200, r#"POST ~/q {"op":"push","value":{"to":"ada"}}"#);
    let item = format!("q/{:016}", revision(&pushed));
    assert_eq!(pushed.json(), json!({"key": item, "revision": revision(&pushed)}));
    let taken = waiting.answer(false).unwrap();
    let expected = json!({"key": item, "value": {"to": "ada"}, "content_type": "application/json",
        "revision": etag(&taken), "attempts": 1});
    assert_eq!(taken.json(), expected);
    store.expect(204, &take(other, "0s"));

    store.expect(200, r#"POST ~/q {"op":"push","value":{"base64":"/w=="},"content_type":"a/b"}"#);
    let release = |tag: u64| format!(r#"POST ~/{item} {{"op":"release"}}|if-match: "{tag}""#);
    store.expect(412, &release(revision(&pushed)));
    store.expect(204, &release(etag(&taken)));
    assert_eq!(store.expect(200, &take(one, "0s")).field("attempts"), "2");
    store.expect(204, &format!("DELETE /v1/leases/{one}"));
    let third = store.expect(200, &take(other, "0s"));
    assert_eq!((third.field("key"), third.field("attempts")), (item.clone(), "3".into()));
    assert_eq!(store.expect(200, "GET ~?prefix=q/").json()["keys"][0]["attempts"], 3);
    store.expect(412, &format!("DELETE ~/{item}|if-match: \"{}\"", etag(&taken)));
    store.expect(204, &format!("DELETE ~/{item}|if-match: \"{}\"", etag(&third)));
    assert_eq!(store.expect(200, &take(other, "0s")).json()["value"], json!({"base64": "/w=="}));
    store.expect(204, "PUT ~/plain 1");
    store.refuses(r#"422 wrong_type POST ~/plain {"op":"release"}"#);
}

#[test]
fn a_node_that_stops_answers_the_requests_that_wait() {
    let mut store = Store::new("strong-stop", &[]);
    let mut waiting = store.begin("PUT ~/k?wait=60s 1|if-match: *");
    store.wait_for_waiting(1);
    assert!(store.node.terminate().unwrap().success());
    let answer = waiting.answer(false).unwrap();
    assert!(matches!(answer.status, 503 | 504), "{}", answer.text());
}
