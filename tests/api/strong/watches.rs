//! Watches of strong keys.

use super::setup::{Store, etag, revision, transaction};
use meridian_harness::PATIENCE;
use meridian_harness::http::Client;
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

/// Reads a watch up to a bookmark. Returns the changes as `KEY@REVISION=VALUE`, and the bookmarks.
fn events(watch: &mut Client, last: u64) -> Vec<String> {
    watch.read_until(&format!("id: {last}\n")).expect("the bookmark comes");
    let event = |line: &str| match line.split_once(": ")? {
        ("id", revision) => Some(revision.to_owned()),
        ("data", json) if json != "{}" => {
            let change: Value = serde_json::from_str(json).expect("an event is JSON");
            assert!(change.get("node").is_none() && change.get("hlc").is_none(), "{change}");
            let value =
                if change["deleted"] == true { "deleted".into() } else { change["value"].to_string() };
            Some(format!("{}@{}={value}", change["key"].as_str()?, change["revision"]))
        }
        _ => None,
    };
    watch.unread().lines().filter_map(event).collect()
}

fn changes(events: &[String]) -> Vec<&str> {
    events.iter().map(String::as_str).filter(|event| event.contains('@')).collect()
}

#[test]
fn a_watch_has_every_change_in_order_and_resumes_at_a_revision() {
    let store = Store::new("strong-watch", &[]);
    let before = etag(&store.expect(204, "PUT ~/a/old 0|content-type: application/json"));
    let mut live = store.watch("?prefix=a/");
    let mut expected = Vec::new();
    for value in 1..=20 {
        store.expect(
            200,
            &transaction(json!([{"key": "b", "put": 1}, {"bucket": "strong.c", "key": "a/1", "put": 1}])),
        );
        let both = transaction(json!([{"key": "a/1", "put": value}, {"key": "a/2", "put": value}]));
        let at = revision(&store.expect(200, &both));
        expected.extend([1, 2].map(|key| format!("a/{key}@{at}={value}")));
    }
    let last = revision(&store.expect(204, "DELETE ~/a/1"));
    expected.push(format!("a/1@{last}=deleted"));
    let seen = events(&mut live, last);
    assert_eq!((changes(&seen), &seen[0]), (changes(&expected), &before.to_string()));
    assert!(
        seen.windows(2).all(|pair| !pair[1].starts_with("a/2") || pair[0].starts_with("a/1")),
        "{seen:?}"
    );

    let mut resumed = store.watch(&format!("?prefix=a/&since={before}"));
    assert_eq!(changes(&events(&mut resumed, last)), expected);
    let mut browser = store.watch(&format!("?prefix=a/&since=start|last-event-id: {}", last - 1));
    assert_eq!(changes(&events(&mut browser, last)), expected[40..]);
    let all = [expected[39].clone(), format!("a/old@{before}=0"), last.to_string()];
    assert_eq!(events(&mut store.watch("?prefix=a/&since=start"), last), all);
    store.refuses(&format!("410 cursor_too_old GET /v1/watch/strong.b?since={}", last + 1));
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_a_watcher_that_does_not_read_for_a_while_misses_nothing() {
    let store = Store::new("strong-slow-watch", &["--http-connections-max=10"]);
    let value = "x".repeat(700_000);
    let put = |key| etag(&store.expect(204, &format!("PUT ~/{key}?timeout=30s {value}")));
    let mut revisions: Vec<u64> = (10..14).map(put).collect();
    let mut slow = TcpStream::connect(store.node.address()).unwrap();
    slow.set_read_timeout(Some(PATIENCE)).unwrap();
    slow.write_all(b"GET /v1/watch/strong.b?since=start HTTP/1.0\r\n\r\n").unwrap();
    let mut lines = BufReader::new(&slow).lines();
    assert!(lines.next().unwrap().unwrap().contains("200"));
    revisions.extend((14..44).map(put));
    let changes = lines.map(Result::unwrap).filter(|line| line.starts_with("data: {\"key"));
    let revision = |line: String| serde_json::from_str::<Value>(&line[6..]).unwrap()["revision"].as_u64();
    assert!(changes.map(revision).take(revisions.len()).eq(revisions.into_iter().map(Some)));
    let _others = [(); 6].map(|()| store.watch(""));
    store.refuses("503 overloaded GET /v1/watch/strong.b");
}
