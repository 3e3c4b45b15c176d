//! Requests and commands that wait, and end in time.

#[path = "../api/abuse.rs"]
mod abuse;
#[expect(dead_code, reason = "the tests in `api` use the rest")]
#[path = "../api/strong/setup.rs"]
mod setup;

use abuse::{send, with_node};
use meridian_harness::{Cluster, Program, Scratch, ports, wait_until, wait_within};
use serde_json::json;
use setup::{Store, etag};
use std::net::TcpListener;
use std::time::{Duration, Instant};

const TV: &str = "/v1/kv/shop/tv";

#[test]
fn timed_each_sale_of_a_batch_waits_for_its_rights_in_its_order() {
    let scratch = Scratch::new("bounded-batch");
    let cluster = Cluster::start(scratch.path(), 3).unwrap();
    cluster.wait_healthy().unwrap();
    let sale = |by: i64| json!({"bucket": "shop", "key": "tv", "op": "increment", "by": by});
    // The first sale shows that all nodes give their rights.
    for by in [9, -9, 9] {
        let body = json!({"op": "increment", "by": by}).to_string();
        cluster.request(0, "POST", &format!("{TV}?type=bounded&timeout=20s"), &body).unwrap();
    }
    let batch = json!({"ops": ([-4, -4, -2, -1].map(sale))}).to_string();
    let answer = cluster.request(0, "POST", "/v1/batch", &batch).unwrap().json();
    assert_eq!(
        [0, 1, 2, 3].map(|at| answer["results"][at]["status"].clone()),
        [200, 200, 409, 200],
        "{answer}"
    );
}

#[test]
fn timed_a_command_ends_after_its_timeout() {
    let hangs = TcpListener::bind(ports::unused().unwrap()).expect("a free port");
    let endpoint = format!("http://{}", hangs.local_addr().expect("it is bound"));
    let began = Instant::now();
    let output = Program::meridian()
        .args(["get", "b/k", "--endpoint", &endpoint, "--timeout", "0.5"])
        .output()
        .unwrap();
    assert_eq!(output.code(), Some(1));
    assert!(output.stderr.contains("does not answer in time"), "{}", output.stderr);
    assert!((0.5..5.0).contains(&began.elapsed().as_secs_f64()), "{:?}", began.elapsed());
}

#[test]
fn timed_slow_clients_are_disconnected() {
    let options = [
        "--http-header-timeout-ms",
        "300",
        "--http-body-timeout-ms",
        "300",
        "--http-idle-timeout-ms",
        "1000",
    ];
    with_node(Scratch::new("slow"), &options, |node| {
        for half in [
            &b"GET /healthz HTTP/1.1\r\nHos"[..],
            b"PUT /v1/kv/b/k HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 10\r\n\r\nhalf",
        ] {
            let began = Instant::now();
            let answer = send(node, half);
            assert_eq!((answer.status, answer.field("code").as_str()), (408, "request_timeout"));
            assert!(began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
        }
        let mut silent = node.client().expect("it listens");
        silent.has_ended().expect("a connection without a request ends without a word");
        let mut idle = node.client().expect("it listens");
        let began = Instant::now();
        assert_eq!(idle.request("GET", "/healthz", &[], b"").expect("it answers").status, 200);
        idle.has_ended().expect("an idle connection ends without a word");
        assert!(
            (Duration::from_millis(900)..Duration::from_secs(20)).contains(&began.elapsed()),
            "it may be idle for longer than a head may take"
        );
        let mut again = node.client().expect("it listens");
        assert_eq!(again.request("GET", "/healthz", &[], b"").expect("it answers").status, 200);
        again.send(b"GET /healthz HTTP/1.1\r\nHos").expect("it takes them");
        assert_eq!(again.answer(false).expect("an answer").status, 408, "a half head after a whole request");
        assert_eq!(node.get("/v1/kv/b/k").expect("it answers").status, 404);

        let value = vec![b'x'; 1 << 20];
        assert_eq!(node.request("PUT", "/v1/kv/b/k", &[], &value).expect("it answers").status, 204);
        let mut deaf = node.client().expect("it listens");
        let get = "GET /v1/kv/b/k HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n";
        deaf.send(get.repeat(20).as_bytes()).expect("it takes them");
        let is_open = || node.metric("meridian_http_connections").expect("it answers") > 0;
        wait_until(is_open, || "the connection is not counted".into());
        wait_within(
            Duration::from_secs(10),
            || !is_open(),
            || "a client that does not read keeps its connection".into(),
        );
        assert!((0..20).any(|_| deaf.answer(false).is_err()), "it was cut off");
    });
}

#[test]
fn timed_a_waiting_put_gets_the_lock_when_the_lease_of_its_holder_runs_out() {
    let store = Store::disabled(Scratch::new("strong-wait"), &[]).enabled();
    let began = Instant::now();
    let lease = store.lease("2s");
    let token = etag(&store.expect(204, &format!("PUT ~/lock?lease={lease} first|if-none-match: *")));
    let gone = store.begin("PUT ~/lock?wait=60s gone|if-none-match: *");
    store.expect(412, "PUT ~/lock?wait=200ms impatient|if-none-match: *");
    assert!(began.elapsed() >= Duration::from_millis(200));
    drop(gone);
    store.wait_for_waiting(0);
    let next = store.expect(204, "PUT ~/lock?wait=20s second|if-none-match: *");
    assert!(etag(&next) > token && began.elapsed() >= Duration::from_secs(2));
    assert_eq!(store.expect(200, "GET ~/lock").text(), "second");
}
