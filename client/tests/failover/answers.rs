//! Invalid answers and invalid requests.

use crate::node::{NUMBER, Node, Reaction};
use crate::{assert_failed, connect, count, impatient, increment, is_healthy};
use meridian_client::{Client, Error, Kind, Method, Outcome, Request};
use serde_json::json;

async fn node(bodies: &[&'static str]) -> (Node, Client) {
    let does: Vec<Reaction> = bodies.iter().map(|body| Reaction::Answer(200, body)).collect();
    let node = Node::start(&does).await;
    let client = connect(impatient(), &[&node]);
    (node, client)
}

#[track_caller]
fn invalid_answer<T: std::fmt::Debug>(result: Result<T, Error>, outcome: Outcome) -> Error {
    let error = result.expect_err("the answer is invalid");
    assert!(matches!(error.kind(), Kind::InvalidAnswer(_)) && error.outcome() == outcome, "{error}");
    error
}

#[tokio::test]
async fn an_incomplete_answer_with_a_success_status_means_applied() {
    let first = Node::start(&[Reaction::AnswerHalf]).await;
    let second = Node::start(&[NUMBER]).await;
    let keyless = connect(impatient().idempotency_keys(false), &[&first, &second]);
    let error = increment(&keyless).await.expect_err("the result is lost");
    assert_failed(&error, Outcome::Applied, 1);
    let read = count(&connect(impatient(), &[&first, &second])).await;
    assert_eq!(read.expect("a read is retried"), Some(7));
    let error = invalid_answer(increment(&node(&["<html>"]).await.1).await, Outcome::Applied);
    assert!(error.to_string().contains("is this a Meridian node?"), "{error}");
}

#[tokio::test]
async fn a_kept_write_is_applied_without_a_result() {
    let node = Node::start(&[Reaction::Answer(202, r#"{"acks":0,"wanted":1}"#)]).await;
    let client = connect(impatient(), &[&node]);
    let error = increment(&client).await.expect_err("nobody knows the sum yet");
    assert!(matches!(error.kind(), Kind::Kept) && error.outcome() == Outcome::Applied, "{error}");
    client.bucket("b").register("k").put("v").await.expect("it has no result");
}

#[tokio::test]
async fn an_answer_beyond_the_limit_fails_but_its_endpoint_stays_healthy() {
    let first = Node::start(&[Reaction::Answer(200, "1234567")]).await;
    let second = Node::start(&[NUMBER]).await;
    let client = connect(impatient().answer_bytes_max(6), &[&first, &second]);
    let error = invalid_answer(count(&client).await, Outcome::NotApplied);
    assert!(
        error.to_string().contains("more than 6 bytes") && !error.to_string().contains("Meridian node"),
        "{error}"
    );
    invalid_answer(increment(&client).await, Outcome::Applied);
    assert!(is_healthy(&client, 0) && second.requests().is_empty());
    let client = connect(impatient().answer_bytes_max(7), &[&first, &second]);
    assert_eq!(count(&client).await.expect("the answer is within the limit"), Some(1_234_567));
}

#[tokio::test]
async fn a_value_that_cannot_be_decoded_is_a_decode_error() {
    let (_node, client) = node(&[r#"{"a":"b"}"#]).await;
    let bucket = client.bucket("b");
    let value = bucket.register("k").get().await.expect("a read").expect("the key exists");
    for error in [
        bucket.register("k").get_json::<u8>().await.expect_err("not a number"),
        bucket.map("k").get_as::<u8>().await.expect_err("not a number"),
        bucket.map("k").get_field::<u8>("a").await.expect_err("not a number"),
        value.parse::<u8>().expect_err("not a number"),
    ] {
        assert!(matches!(error.kind(), Kind::Decode(_)), "{error}");
        assert!(
            error.to_string().contains("cannot decode") && !error.to_string().contains("Meridian node"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn an_answer_to_a_write_must_contain_the_number_of_changes() {
    let (_node, client) = node(&["{}", r#"{"removed":2,"more":true}"#]).await;
    let set = client.bucket("b").set("k");
    invalid_answer(set.clear().await, Outcome::Applied);
    let changed = set.clear().await.expect("the answer is valid");
    assert_eq!((changed.added, changed.removed, changed.more), (0, 2, true));
}

#[tokio::test]
async fn unknown_fields_of_a_policy_are_kept() {
    let declared = r#"{"bucket":"docs","declared":true,"defaults":{"put":"multi"},"future":{"days":5}}"#;
    let listed = r#"{"buckets":[{"bucket":"docs","defaults":{"put":"multi"},"future":{"days":5}}]}"#;
    let (_node, client) = node(&[declared, listed]).await;
    let policy = client.bucket("docs").policy().await.expect("a read").expect("the policy is declared");
    assert_eq!(
        serde_json::to_value(&policy).ok(),
        Some(json!({"defaults": {"put": "multi"}, "future": {"days": 5}}))
    );
    let page = client.policies().next_page().await.expect("a read");
    assert_eq!(page, Some(vec![("docs".into(), policy)]));
}

#[tokio::test]
async fn a_page_that_cannot_be_decoded_is_read_again() {
    let (node, client) = node(&[
        r#"{"keys":[{"key64":"no base64url!","type":"set"}],"next":"c"}"#,
        r#"{"keys":[{"key":"a","type":"set"}]}"#,
    ])
    .await;
    let mut keys = client.bucket("b").keys();
    invalid_answer(keys.next().await, Outcome::NotApplied);
    assert_eq!(keys.next().await.expect("a read").expect("the same page").name(), "a");
    assert_eq!(node.requests(), ["GET /v1/kv/b", "GET /v1/kv/b"]);
}

#[tokio::test]
async fn a_listed_value_can_be_null_or_missing_or_impossible_to_hold() {
    let (_node, client) =
        node(&[r#"{"keys":[{"key":"a","type":"register","value":null},{"key":"b","type":"register"},
        {"key":"c","type":"register","value":1e999},{"key":"d","type":"register","value":1}]}"#])
        .await;
    let page = client.bucket("b").keys().with_values().next_page().await.expect("a read").expect("a page");
    let values: Vec<_> = page.keys.into_iter().map(|entry| entry.value).collect();
    assert_eq!(values, [Some(json!(null)), None, None, Some(json!(1))]);
}

#[tokio::test]
async fn next_page_returns_the_rest_of_a_page_that_next_has_begun() {
    let keys = r#"{"keys":[{"key":"a","type":"set"},{"key":"b","type":"set"}],"next":"c"}"#;
    let (_node, client) = node(&[keys, r#"{"keys":[]}"#, r#"{"members":["a","b"],"next":"c"}"#]).await;
    let mut keys = client.bucket("b").keys();
    assert_eq!(keys.next().await.expect("a read").expect("a key").name(), "a");
    assert!(matches!(
        keys.next_page_as_given().await.expect_err("the page is begun").kind(),
        Kind::Invalid(_)
    ));
    let page = keys.next_page().await.expect("a read").expect("the rest");
    assert_eq!(page.keys.iter().map(|entry| entry.name()).collect::<Vec<_>>(), ["b"]);
    assert_eq!(keys.next_page().await.expect("a read").expect("the next").keys, []);
    let mut members = client.bucket("b").set("k").members("");
    assert_eq!(members.next().await.expect("a read").as_deref(), Some("a"));
    assert_eq!(members.next_page().await.expect("a read"), Some(vec!["b".into()]));
}

#[tokio::test]
async fn prefixes_are_sorted_and_the_last_value_of_a_parameter_counts() {
    // In base64url, `____` is 0xff 0xff 0xff and `AA` is 0x00.
    let given = r#"{"keys":[],"prefixes":["a/","b/"],"prefixes64":["AA","____"]}"#;
    let (node, client) = node(&[given]).await;
    let mut expected = vec![b"\0".to_vec(), b"a/".to_vec(), b"b/".to_vec(), b"\xff\xff\xff".to_vec()];
    let keys = || client.bucket("b").keys().delimiter("-").delimiter("/");
    let mut forwards = keys().prefix("x").prefix(b"\xff").prefix("y").page_size(3).page_size(4);
    assert_eq!(forwards.next_page().await.expect("a read").expect("a page").prefixes, expected);
    expected.reverse();
    let mut backwards = keys().reverse().reverse().prefix("x").prefix(b"\xff");
    assert_eq!(backwards.next_page().await.expect("a read").expect("a page").prefixes, expected);
    assert_eq!(
        node.requests(),
        [
            "GET /v1/kv/b?delimiter=%2F&prefix=y&limit=4",
            "GET /v1/kv/b?delimiter=%2F&reverse=true&prefix64=_w"
        ]
    );
}

#[tokio::test]
async fn invalid_requests_are_not_sent() {
    let node = Node::start(&[NUMBER]).await;
    let client = connect(impatient(), &[&node]);
    let with_invalid_type = meridian_client::Value::new("text\nplain", "x");
    for error in [
        client.bucket("b").register("k").put(with_invalid_type).await.expect_err("the header is invalid"),
        client.send(Request::new(Method::GET, "/a b")).await.expect_err("the path is invalid"),
        client
            .send(Request::new(Method::DELETE, "/v1/kv/b/a#b"))
            .await
            .expect_err("it would delete another key"),
    ] {
        assert!(matches!(error.kind(), Kind::Invalid(_)), "{error}");
        assert_eq!((error.outcome(), node.requests().len()), (Outcome::NotApplied, 0));
    }
    for endpoints in [vec![], vec!["localhost"], vec!["http://a:1", "ftp://b:1"]] {
        assert!(matches!(Client::connect(endpoints).expect_err("no endpoints").kind(), Kind::Invalid(_)));
    }
}
