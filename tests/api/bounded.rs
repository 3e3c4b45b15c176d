//! Bounded counters: HTTP, the Rust client, the command line, and files.

use crate::transfer::{copy_twice, prints};
use meridian_client::{Client, Code};
use meridian_harness::{NodeProcess, Scratch, copy_directory};
use meridian_tests::bench::Bench;

const TV: &str = "/v1/kv/shop/tv";

#[test]
fn what_could_take_a_counter_below_zero_is_refused_and_changes_nothing() {
    let bench = Bench::new("bounded");
    let (typed, sale) = (&format!("{TV}?type=bounded&timeout=20s"), r#"{"op":"increment","by":-1}"#);
    bench.refused("POST", typed, sale, (409, "insufficient"));
    bench.refused("GET", TV, "", (404, "key_not_found"));
    bench.post(typed, r#"{"op":"increment","by":101}"#, "101");
    bench.post(typed, sale, "100");
    for (query, body, refusal) in [
        ("", r#"{"op":"increment","by":-101}"#, (409, "insufficient")),
        ("", r#"{"op":"increment","by":-9223372036854775808}"#, (409, "insufficient")),
        ("", r#"{"op":"increment","by":9223372036854775807}"#, (422, "not_an_integer")),
        ("", r#"{"op":"reset"}"#, (422, "wrong_type")),
        ("", r#"{"op":"expire","ttl":"1h"}"#, (422, "wrong_type")),
        ("?ttl=1h", sale, (422, "wrong_type")),
        ("?type=counter", sale, (422, "wrong_type")),
    ] {
        bench.refused("POST", &format!("{TV}{query}"), body, refusal);
    }
    bench.reads(TV, "bounded", "100");
    bench.post(TV, r#"{"op":"increment","by":-100}"#, "0");
    bench.reads(TV, "bounded", "0");
    bench.done("DELETE", TV, "");
    bench.refused("GET", TV, "", (404, "key_not_found"));
}

#[tokio::test]
async fn a_counter_comes_back_once_from_an_export_and_from_a_backup_and_is_still_bounded() {
    let scratch = Scratch::new("bounded-files");
    let [old, new] = ["old", "new"].map(|name| NodeProcess::start(&scratch.path().join(name), &[]).unwrap());
    prints(&old, "inc shop/tv 7 --type bounded");
    prints(&old, "inc shop/none 0 --type bounded");
    copy_twice(&scratch, &old, &new, "shop");
    for bucket in ["shop", "copy"].map(|name| Client::connect([new.url()]).unwrap().bucket(name)) {
        assert_eq!(bucket.bounded("none").get().await.unwrap(), Some(0));
        assert_eq!(bucket.bounded("tv").increment(-8).await.unwrap_err().code(), Some(Code::Insufficient));
        assert_eq!(bucket.bounded("tv").increment(-7).await.unwrap(), 0);
    }
}

#[test]
fn a_single_node_sells_from_a_copy_of_its_directory() {
    let scratch = Scratch::new("bounded-copy");
    let mut node = NodeProcess::start(scratch.path(), &[]).unwrap();
    node.prints(&["inc", "shop/tv", "7", "--type", "bounded"]);
    node.terminate().unwrap();
    let original = scratch.path().join("original");
    std::fs::rename(node.data(), &original).unwrap();
    copy_directory(&original, &node.data()).unwrap();
    node.restart().unwrap();
    let sale = node.request("POST", &format!("{TV}?timeout=20s"), &[], br#"{"op":"increment","by":-7}"#);
    assert_eq!(sale.unwrap().text(), "0");
}
