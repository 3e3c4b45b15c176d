//! Limits of requests and connections. After each abuse the node still serves.

use crate::abuse::{send, with_node};
use meridian_harness::{NodeProcess, Scratch, wait_until};

#[test]
fn garbage_is_a_bad_request() {
    with_node(Scratch::new("garbage"), &[], |node| {
        for garbage in [
            &b"garbage\r\n\r\n"[..],
            b"GET / HTTP/9.9\r\n\r\n",
            b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
            b"GET /a b HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n",
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
            b"GET / HTTP/1.1\r\nHost: 127.0.0.1\r\nbad header\r\n\r\n",
            b"PUT /v1/kv/b/k HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: -5\r\n\r\n",
        ] {
            let answer = send(node, garbage);
            assert_eq!((answer.status, answer.field("code").as_str()), (400, "bad_request"), "{garbage:?}");
        }
        let chunks =
            b"PUT /v1/kv/b/k HTTP/1.1\r\nHost: 127.0.0.1\r\nTransfer-Encoding: chunked\r\n\r\nnonsense\r\n";
        assert_eq!(send(node, chunks).field("code"), "bad_request");
        assert_eq!(node.get("/v1/kv/b/k").expect("it answers").status, 404);
    });
}

#[test]
fn garbage_after_a_request_does_not_change_its_answer() {
    with_node(Scratch::new("pipeline"), &[], |node| {
        let value = b"HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n";
        assert_eq!(node.request("PUT", "/v1/kv/b/k", &[], value).expect("it answers").status, 204);
        let mut client = node.client().expect("it listens");
        let get = "GET /v1/kv/b/k HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n";
        client.send(format!("{get}{get}garbage\r\n\r\n").as_bytes()).expect("it takes them");
        for _ in 0..2 {
            assert_eq!(client.answer(false).expect("an answer").body, value);
        }
        let last = client.answer(false).expect("an answer");
        assert_eq!((last.status, last.field("code").as_str()), (400, "bad_request"));
        client.has_ended().expect("that was all");
    });
}

#[test]
fn only_allowed_hosts_and_origins_are_served() {
    with_node(Scratch::new("guard"), &["--http-cors-origins", "https://app.example"], |node| {
        for host in ["evil.example", "127.0.0.1.evil.example", "10.0.0.1:7480"] {
            let answer = node.request("GET", "/healthz", &[("host", host)], b"").expect("it answers");
            assert_eq!((answer.status, answer.field("code").as_str()), (421, "wrong_host"), "{host}");
        }
        for host in ["localhost", "127.0.0.1:1", "[::1]:7480"] {
            assert_eq!(
                node.request("GET", "/healthz", &[("host", host)], b"").expect("it answers").status,
                200
            );
        }
        for origin in ["https://evil.example", "null", "https://app.example.evil.example"] {
            let answer = node.request("PUT", "/v1/kv/b/k", &[("origin", origin)], b"v").expect("it answers");
            assert_eq!(
                (answer.status, answer.field("code").as_str()),
                (403, "origin_not_allowed"),
                "{origin}"
            );
            assert_eq!(answer.header("x-content-type-options"), Some("nosniff"), "{origin}");
            assert!(answer.header("meridian-served-by").is_some(), "{origin}");
        }
        assert_eq!(node.get("/v1/kv/b/k").expect("it answers").status, 404);
        let listed = [("origin", "https://app.example"), ("access-control-request-method", "PUT")];
        let preflight = node.request("OPTIONS", "/v1/kv/b/k", &listed, b"").expect("it answers");
        assert_eq!(preflight.status, 204);
        let put = node.request("PUT", "/v1/kv/b/k", &listed[..1], b"v").expect("it answers");
        assert_eq!(put.header("access-control-allow-origin"), Some("https://app.example"));
        assert_eq!(put.status, 204);
    });
}

#[test]
fn too_large_requests_are_refused() {
    with_node(Scratch::new("large"), &["--value-bytes-max", "1000"], |node| {
        let put = |bytes: usize| {
            let answer = node.request("PUT", "/v1/kv/b/k", &[], &vec![b'x'; bytes]).expect("it answers");
            (answer.status, answer.field("code"))
        };
        assert_eq!(put(1000).0, 204);
        assert_eq!(put(1001), (413, "value_too_large".into()));
        assert_eq!(
            put(100 << 20),
            (413, "value_too_large".into()),
            "it is told also to one who sends it all"
        );
        let post = |body: &str| {
            let answer = node.request("POST", "/v1/kv/b/s", &[], body.as_bytes()).expect("it answers");
            (answer.status, answer.field("code"))
        };
        let many = |count: usize| {
            let members: Vec<String> = (0..count).map(|n| format!("\"{n}\"")).collect();
            format!(r#"{{"op":"add","members":[{}]}}"#, members.join(","))
        };
        assert_eq!(post(&many(1000)).0, 200);
        assert_eq!(post(&many(1001)), (413, "too_many_operations".into()));
        assert_eq!(post(&" ".repeat((4 << 20) + 1)), (413, "request_too_large".into()));
        let long = |bytes: usize| format!(r#"{{"op":"add","members":["{}"]}}"#, "m".repeat(bytes));
        assert_eq!(post(&long(4096)).0, 200);
        assert_eq!(post(&long(4097)), (400, "body_invalid".into()));
        assert_eq!(post(&long(0)), (400, "body_invalid".into()));
        let deep =
            |depth: usize| format!(r#"{{"op":"set","value":{}{}}}"#, "[".repeat(depth), "]".repeat(depth));
        assert_eq!(post(&deep(10_000)), (400, "body_invalid".into()));
        assert_eq!(post(&"[".repeat(10_000)), (400, "body_invalid".into()));
        let header = "x".repeat(70_000);
        let answer = node.request("GET", "/healthz", &[("x-long", &header)], b"").expect("it answers");
        assert_eq!((answer.status, answer.field("code").as_str()), (431, "headers_too_large"));
        let many = vec![("x-many", "1"); 200];
        assert_eq!(node.request("GET", "/healthz", &many, b"").expect("it answers").status, 431);
    });
}

#[test]
fn a_refused_write_keeps_the_connection_or_announces_its_end() {
    with_node(Scratch::new("refused"), &[], |node| {
        let head = |bytes: usize| {
            format!("PUT /v1/kv/A!/b HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {bytes}\r\n\r\n")
        };
        let mut client = node.client().expect("it listens");
        client.send(head(5).as_bytes()).expect("it takes them");
        // Another request gives the node the time to read the head.
        assert_eq!(node.get("/healthz").expect("it answers").status, 200);
        client.send(b"hello").expect("it takes them");
        assert_eq!(client.answer(false).expect("an answer").field("code"), "bucket_invalid");
        assert_eq!(client.request("GET", "/healthz", &[], b"").expect("it answers").status, 200);
        client.send(head(1 << 20).as_bytes()).expect("it takes them");
        let refused = client.answer(false).expect("an answer to a long body that was not sent yet");
        assert_eq!((refused.status, refused.header("connection")), (400, Some("close")));
    });
}

#[test]
fn a_body_is_requested_only_if_it_is_accepted() {
    with_node(Scratch::new("expect"), &["--value-bytes-max", "1000"], |node| {
        let head = |bytes: usize| {
            format!(
                "PUT /v1/kv/b/k HTTP/1.1\r\nHost: 127.0.0.1\r\nExpect: 100-continue\r\nContent-Length: {bytes}\r\n\r\n"
            )
        };
        let mut client = node.client().expect("it listens");
        client.send(head(2000).as_bytes()).expect("it takes them");
        assert_eq!(client.answer(false).expect("an answer").status, 413);
        let mut client = node.client().expect("it listens");
        client.send(head(5).as_bytes()).expect("it takes them");
        assert_eq!(client.answer(false).expect("an answer").status, 100);
        client.send(b"hello").expect("it takes them");
        assert_eq!(client.answer(false).expect("an answer").status, 204);
        assert_eq!(node.get("/v1/kv/b/k").expect("it answers").body, b"hello");
    });
}

#[test]
fn connections_and_bytes_are_limited() {
    let options = [
        "--http-connections-max",
        "4",
        "--http-bytes-in-flight-max",
        "1000000",
        "--value-bytes-max",
        "900000",
        "--http-header-timeout-ms",
        "2000",
    ];
    with_node(Scratch::new("crowd"), &options, |node| {
        let mut crowd = Vec::new();
        for _ in 0..5 {
            let mut client = node.client().expect("it listens");
            assert_eq!(client.request("GET", "/healthz", &[], b"").expect("it answers").status, 200);
            crowd.push(client);
        }
        // An idle connection was closed for the fifth. The others ask whether to send a body.
        let head = "PUT /v1/kv/b/k HTTP/1.1\r\nHost: 127.0.0.1\r\nExpect: 100-continue\r\nContent-Length: 900000\r\n\r\n";
        crowd.retain_mut(|client| {
            client.send(head.as_bytes()).is_ok()
                && client.answer(false).is_ok_and(|answer| answer.status == 100)
        });
        assert_eq!(crowd.len(), 4);
        let refused = node.get("/metrics").expect("an answer after waiting for a slot");
        assert_eq!((refused.status, refused.field("code").as_str()), (503, "overloaded"));
        assert!(refused.header("retry-after").is_some());
        assert_eq!(["/healthz", "/readyz"].map(|path| node.get(path).expect("an answer").status), [200; 2]);
        let status = node.cli(&["cluster", "status"]).arg("--data-dir").arg(node.data());
        status.run().expect("the socket needs no slot");
        let mut waiting = node.client().expect("it listens");
        waiting.send(b"GET /v1/limits HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n").expect("it takes them");
        drop(crowd.pop());
        assert_eq!(waiting.answer(false).expect("an answer").status, 200, "one that waits gets the slot");

        crowd[0].send(&vec![b'x'; 800_000]).expect("it takes them");
        let held = "meridian_http_bytes_in_flight 800000";
        let mut metrics = || waiting.request("GET", "/metrics", &[], b"").expect("it answers").text();
        wait_until(|| metrics().contains(held), || "an unfinished body is not held".into());
        crowd[1].send(&vec![b'y'; 600_000]).expect("it takes them");
        let refused = crowd[1].answer(false).expect("an answer");
        assert_eq!((refused.status, refused.field("code").as_str()), (503, "overloaded"), "too many bytes");
    });
}

#[test]
fn only_removals_are_accepted_while_the_disk_is_nearly_full() {
    let scratch = Scratch::new("full");
    let mut node = NodeProcess::start(scratch.path(), &[]).expect("it starts");
    assert_eq!(node.request("PUT", "/v1/kv/b/k", &[], b"v").expect("it answers").status, 204);
    node.kill().expect("it runs");
    let full = NodeProcess::start(scratch.path(), &["--disk-reserve-bytes", "9000000000000000000"])
        .expect("it starts");
    for (method, body) in [("PUT", &b"w"[..]), ("POST", br#"{"op":"increment"}"#)] {
        let answer = full.request(method, "/v1/kv/b/k", &[], body).expect("it answers");
        assert_eq!((answer.status, answer.field("code").as_str()), (507, "disk_full"), "{method}");
        assert!(answer.field("detail").starts_with(&format!("the disk of {} is", node.name())));
        assert_eq!(answer.field("outcome"), "not_applied");
    }
    let batch = br#"{"ops":[{"bucket":"b","key":"k","get":true},{"bucket":"b","key":"k","put":1}]}"#;
    assert_eq!(full.request("POST", "/v1/batch", &[], batch).expect("it answers").status, 507);
    assert_eq!(full.get("/v1/kv/b/k").expect("it answers").body, b"v", "reads go on");
    assert_eq!(full.request("DELETE", "/v1/kv/b/k", &[], b"").expect("it answers").status, 204);
    assert_eq!(full.get("/v1/kv/b/k").expect("it answers").status, 404);
    let batch = br#"{"ops":[{"bucket":"b","key":"k","delete":true}]}"#;
    assert_eq!(full.request("POST", "/v1/batch", &[], batch).expect("it answers").status, 200);
}

#[test]
fn health_and_metrics() {
    with_node(Scratch::new("metrics"), &["--zone", "z1"], |node| {
        assert_eq!(node.get("/readyz").expect("it answers").text(), "ready\n");
        node.request("PUT", "/v1/kv/b/k", &[], b"v").expect("it answers");
        let metrics = node.get("/metrics").expect("it answers");
        assert!(metrics.header("content-type").is_some_and(|is| is.starts_with("text/plain; version=0.0.4")));
        let text = metrics.text();
        for line in
            ["meridian_divergence_total 0", r#"meridian_http_requests_total{method="PUT",status="2xx"} 1"#]
        {
            assert!(text.lines().any(|known| known == line), "{line} in {text}");
        }
    });
}
