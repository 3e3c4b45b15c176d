//! The usual requests for a key take a shortcut around the HTTP library, with the same answers.

use meridian_harness::http::{Answer, Client};
use meridian_harness::{NodeProcess, Scratch};

/// A header that changes nothing here, and that the shortcut does not know.
const DETOUR: (&str, &str) = ("via", "1.1 test");

/// Returns an answer without the values that depend on the time, or on `varying` ones.
fn comparable(answer: &Answer, varying: &[&str]) -> (u16, Vec<(String, String)>, String) {
    let value = |(name, value): &(String, String)| {
        let varies = ["date", "meridian-expires-in", "meridian-staleness"]
            .iter()
            .chain(varying)
            .any(|varying| varying == name);
        (name.clone(), if varies { String::new() } else { value.clone() })
    };
    (answer.status, answer.headers.iter().map(value).collect(), answer.text())
}

#[test]
fn both_ways_give_the_same_answers() {
    let scratch = Scratch::new("shortcut");
    let node = NodeProcess::start(scratch.path(), &["--value-bytes-max", "100000"]).unwrap();
    // A new connection begins with the shortcut.
    let both = |method, target: &str, headers: &[(&str, &str)], body: &[u8]| {
        [headers, &[headers, &[DETOUR]].concat()].map(|headers| {
            Client::connect(node.address()).unwrap().request(method, target, headers, body).unwrap()
        })
    };
    both("POST", "/v1/kv/b/counter", &[], br#"{"op":"increment"}"#);
    both("PUT", "/v1/kv/b/large", &[], &[b'x'; 100_000]);
    let [_, seen] = both("PUT", "/v1/kv/b/seen", &[], b"x");
    let (context, session) = (seen.context(), seen.header("meridian-session").unwrap());
    let cases: [(_, &[_], _); 14] = [
        ("b/plain", &[], [404, 204]),
        ("b/plain", &[("content-type", "a/b"), ("meridian-session", session)], [200, 204]),
        ("b/plain?consistency=quorum", &[], [200, 204]),
        ("b/a%20b/c?ttl=1h", &[], [400, 204]),
        ("b/a%20b/c", &[], [200, 204]),
        ("b/seen", &[("meridian-context", &context)], [200, 204]),
        ("b/large", &[], [200, 204]),
        ("b/counter", &[], [200, 422]),
        ("b/plain", &[("meridian-context", &context)], [400, 400]),
        ("b/plain", &[("meridian-session", "?")], [400, 400]),
        ("b/plain", &[("host", "rebound.example")], [421, 421]),
        ("b/plain", &[("authorization", "Bearer unknown")], [401, 401]),
        ("b/plain", &[("origin", "http://page.example")], [403, 403]),
        ("b/%zz", &[], [400, 400]),
    ];
    for (key, headers, statuses) in cases {
        let target = format!("/v1/kv/{key}");
        let [read, read_by_detour] = both("GET", &target, headers, b"");
        assert_eq!(comparable(&read, &[]), comparable(&read_by_detour, &[]), "GET {key}");
        let [written, written_by_detour] = both("PUT", &target, headers, b"value");
        let varying = ["meridian-context", "meridian-session"];
        assert_eq!(comparable(&written, &varying), comparable(&written_by_detour, &varying), "PUT {key}");
        assert_eq!([read.status, written.status], statuses, "{key} {headers:?}");
    }
}

#[test]
fn a_connection_keeps_its_order_when_it_leaves_the_shortcut() {
    let scratch = Scratch::new("shortcut-order");
    let node = NodeProcess::start(scratch.path(), &[]).unwrap();
    let mut client = node.client().unwrap();
    let written = client.request("PUT", "/v1/kv/b/k", &[], b"one").unwrap();
    assert_eq!(client.request("GET", "/v1/kv/b/k", &[], b"").unwrap().context(), written.context());
    let get = "GET /v1/kv/b/k HTTP/1.1\r\nhost: localhost\r\n\r\n";
    client
        .send(
            format!("{get}PUT /v1/kv/b/k HTTP/1.1\r\nhost: localhost\r\ncontent-length: 3\r\n\r\nt")
                .as_bytes(),
        )
        .unwrap();
    assert_eq!(client.answer(false).unwrap().text(), "one");
    client.send(format!("wo{get}").as_bytes()).unwrap();
    assert_eq!(client.answer(false).unwrap().status, 204);
    assert_eq!(client.answer(false).unwrap().text(), "two");
}
