//! Edits of documents, and values that pass unchanged.

use super::node;
use meridian_client::{Code, End, Error, Kind, Level, Outcome, Path, Value};
use serde::Serialize;
use serde_json::json;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::time::Duration;

/// An integer beyond 64 bits.
const ID: i128 = 10_769_150_350_006_150_715_113_082_367;

#[derive(Serialize)]
struct Price(f32);

/// A float in each kind of container that serde has.
#[derive(Serialize)]
enum Nested {
    Newtype(Option<Price>),
    Tuple(u8, Vec<(u8, f64)>),
    Struct { prices: BTreeMap<u8, f32> },
}

fn nested(number: f32) -> [Nested; 3] {
    [
        Nested::Newtype(Some(Price(number))),
        Nested::Tuple(1, vec![(2, number.into())]),
        Nested::Struct { prices: [(3, number)].into() },
    ]
}

#[track_caller]
fn is_invalid<T: std::fmt::Debug>(result: Result<T, Error>) {
    let error = result.expect_err("the call is refused");
    assert!(matches!(error.kind(), Kind::Invalid(_)) && error.outcome() == Outcome::NotApplied, "{error}");
}

#[tokio::test]
async fn the_edits_of_a_document_apply_together() {
    let (_scratch, _node, client) = node("sdk-edits");
    let cart = client.bucket("b").json("cart");
    cart.put(&json!({"coupon": "x", "home": {"zip": 1}})).await.unwrap();
    let edits = cart.edit().push("items", &json!({"qty": 1})).increment(["items", "0", "qty"], 2);
    let edits = edits.remove("coupon").merge("home", &json!({"zip": null, "city": "Oslo"}));
    edits.merge(Path::default(), &json!({"changed": 7})).set("total", &4.5).await.unwrap();
    let whole = json!({"changed": 7, "home": {"city": "Oslo"}, "items": [{"qty": 3}], "total": 4.5});
    assert_eq!(cart.get().await.unwrap().as_ref(), Some(&whole));
    let refused = cart.edit().remove("home").push("total", &1).await.unwrap_err();
    assert_eq!((refused.code(), cart.get().await.unwrap()), (Some(Code::WrongType), Some(whole)));

    assert_eq!(cart.increment_and_get("total", 0.25).await.unwrap(), 4.75);
    assert_eq!(cart.increment_and_get(["items", "-1", "qty"], 1).at(Level::All).await.unwrap().value, 4);
    let mut batch = client.batch();
    batch.add(cart.increment_and_get("changed", 1));
    is_invalid(batch.await);
    let mut batch = client.batch();
    batch.add(cart.edit().increment("changed", 1).remove("total"));
    let changed = batch.add(cart.get_field("changed"));
    assert_eq!(batch.await.unwrap().get(&changed).unwrap(), Some(8));

    // The node answers `{"changed":1}` in place of a large document.
    let part: BTreeMap<u16, u8> = (0..990).map(|name| (name, 0)).collect();
    for number in 0..11 {
        cart.set(format!("part{number}"), &part).await.unwrap();
    }
    assert_eq!(cart.increment_and_get("changed", 1).await.unwrap_err().outcome(), Outcome::Applied);
    assert_eq!(cart.get_field("changed").await.unwrap(), Some(9));
}

#[tokio::test]
async fn numbers_are_written_with_their_digits_or_refused() {
    let (_scratch, node, client) = node("sdk-written");
    let (document, map) = (client.bucket("b").json("d"), client.bucket("b").map("m"));
    let stored = |key: &str| node.get(&format!("/v1/kv/b/{key}")).unwrap().text();
    let raw = RawValue::from_string("[1.10,1e999]".into()).unwrap();
    document.put(&BTreeMap::from([("price", 19.99_f32)])).await.unwrap();
    document.increment("sum", 0.1_f32).await.unwrap();
    document.increment("wide", f64::from(0.1_f32)).await.unwrap();
    let mut batch = client.batch();
    batch.add(document.edit().set("id", &ID).set("raw", &raw).increment("sum", 0.2_f32));
    batch.add(map.change().set("id", &ID).set("price", &19.99_f32).set_multi("raw", &raw));
    batch.await.unwrap().check_writes().unwrap();
    let fields = format!(r#""id":{ID},"price":19.99,"raw":[1.10,1e999]"#);
    let written = [format!(r#"{{{fields},"sum":0.3,"wide":0.10000000149011612}}"#), format!("{{{fields}}}")];
    assert_eq!([stored("d"), stored("m")], written);

    assert_eq!(Value::json(&nested(0.5)).unwrap().bytes, serde_json::to_vec(&nested(0.5)).unwrap());
    for number in [f32::NAN, f32::INFINITY, f32::NEG_INFINITY] {
        nested(number).iter().for_each(|value| is_invalid(Value::json(value)));
        is_invalid(document.merge(&BTreeMap::from([("price", number)])).await);
        is_invalid(document.increment("price", number).await);
        is_invalid(document.edit().remove("id").push("list", &number).await);
        is_invalid(map.change().set("price", &number).await);
    }
    assert_eq!([stored("d"), stored("m")], written);
}

#[tokio::test]
async fn a_long_integer_is_read_with_its_digits_or_refused() {
    let (_scratch, node, client) = node("sdk-read");
    let bucket = client.bucket("b");
    let (document, map, list) = (bucket.json("d"), bucket.map("m"), bucket.list("l"));
    let fitting = json!([u64::MAX, i64::MIN, 1.5e300, format!("\"{ID}\\"), ID.to_string()]);
    document.put(&fitting).await.unwrap();
    assert_eq!(document.get().await.unwrap(), Some(fitting));
    document.put(&("\\", -ID)).await.unwrap();
    map.change().set("id", &ID).await.unwrap();
    list.push(End::Back, Value::json(&ID).unwrap()).await.unwrap();
    let fields = map.fields("").next().await;
    for error in [document.get().await.err(), map.read().await.err(), list.get().await.err(), fields.err()] {
        assert!(matches!(error.as_ref().map(Error::kind), Some(Kind::Decode(_))), "{error:?}");
    }

    let seen = document.read_as::<Box<RawValue>>().await.unwrap().unwrap();
    document.put(&seen.value).seen(&seen.context).await.unwrap();
    assert_eq!(document.get_field("1").await.unwrap(), Some(-ID));
    assert_eq!(map.fields_as("").next().await.unwrap(), Some(("id".into(), ID)));
    assert_eq!(list.get_as().await.unwrap(), Some([ID]));
    let entry = bucket.keys().prefix("l").with_values().next().await.unwrap().unwrap();
    assert_eq!(entry.value_as().unwrap(), Some([ID]));
    bucket.multi("s").put(Value::json(&[ID]).unwrap()).await.unwrap();
    bucket.multi("s").update(|siblings| siblings[0].clone()).await.unwrap();
    assert_eq!(node.get("/v1/kv/b/s").unwrap().text(), format!("[{ID}]"));
}

#[tokio::test]
async fn an_update_writes_only_its_changes_and_begins_again_after_a_conflict() {
    let (_scratch, node, client) = node("sdk-update");
    let cart = client.bucket("b").json("cart");
    let stored = || node.get("/v1/kv/b/cart").unwrap().text();
    let post = |body: &str| {
        assert_eq!(node.request("POST", "/v1/kv/b/cart", &[], body.as_bytes()).unwrap().status, 200);
    };
    assert_eq!(cart.update(|_| {}).await.unwrap(), None);
    let expiring = cart.ttl(Duration::from_secs(600));
    let created = expiring.update(|cart| *cart = Some(json!({"n": 1}))).at(Level::All).await.unwrap();
    assert_eq!((created.value, created.copies), (Some(json!({"n": 1})), 1));
    assert!(cart.read().await.unwrap().unwrap().expires_in.is_some());

    let mut runs = 0;
    let tenfold = cart.update(|n| {
        runs += 1;
        post(r#"{"op":"increment","path":["credit"]}"#);
        if runs == 1 {
            post(r#"{"op":"increment","path":["n"]}"#);
        }
        *n = n.as_ref().and_then(serde_json::Value::as_i64).map(|n| json!(n * 10));
    });
    assert_eq!(tenfold.path("n").await.unwrap(), Some(json!(20)));
    assert_eq!((runs, stored().as_str()), (2, r#"{"credit":2,"n":20}"#));
    let hopeless = cart.update(|cart| {
        post(r#"{"op":"increment","path":["n"]}"#);
        *cart = Some(json!({"n": 0}));
    });
    let error = hopeless.timeout(Duration::from_secs(2)).await.unwrap_err();
    assert_eq!((error.code(), error.outcome()), (Some(Code::ConditionFailed), Outcome::NotApplied));

    let mut batch = client.batch();
    batch.add(cart.edit().update("list", None, Some(&[1]), None).remove("n"));
    batch.await.unwrap().check_writes().unwrap();
    cart.increment(Path::from("list").index(-1), 1).await.unwrap();
    let missing = cart.set(Path::from("none").index(0), &1).await.unwrap_err();
    assert_eq!(
        (missing.code(), stored().as_str()),
        (Some(Code::FieldNotFound), r#"{"credit":2,"list":[2]}"#)
    );

    // These would look alike to the closure, which could then not move them.
    cart.put(&[ID, ID + 1]).await.unwrap();
    assert!(matches!(cart.update(|_| {}).await.unwrap_err().kind(), Kind::Decode(_)));
}
