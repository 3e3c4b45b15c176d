//! The choice of the endpoint, and the health of the endpoints.

use crate::node::{ClosedPort, NOT_READY, NUMBER, Node, Reaction};
use crate::{TIME_MAX, connect, count, impatient, increment, is_healthy, put, wait};
use meridian_client::{Client, End, Kind, Method, Request};
use std::time::Duration;

#[tokio::test]
async fn the_client_uses_the_first_healthy_endpoint_and_keeps_its_connection() {
    let first = Node::start(&[NUMBER]).await;
    let second = Node::start(&[NUMBER]).await;
    let client = connect(impatient(), &[&first, &second]);
    for _ in 0..50 {
        assert_eq!(increment(&client).await.expect("the node answers"), 7);
    }
    assert_eq!((first.requests().len(), first.connections(), second.requests().len()), (50, 1, 0));
    assert_eq!(first.requests()[0], "POST /v1/kv/stats/home?type=counter");
}

#[tokio::test]
async fn the_client_fails_over_and_returns_when_the_first_node_has_recovered() {
    let closed = ClosedPort::new();
    let second = Node::start(&[NUMBER]).await;
    let client = impatient().connect([closed.endpoint(), second.endpoint()]).expect("endpoints");
    assert_eq!(increment(&client).await.expect("the second node answers"), 7);
    assert!(!is_healthy(&client, 0) && is_healthy(&client, 1));
    let first = closed.listen(&[NUMBER]);
    wait("the first node gets a request", async || {
        assert_eq!(increment(&client).await.expect("a node answers"), 7);
        !first.requests().is_empty()
    })
    .await;
    assert!(first.probes() > 0, "a probe comes before a call");
    assert!(is_healthy(&client, 0));
}

#[tokio::test]
async fn a_failed_probe_extends_the_pause() {
    let first = Node::start(&[NOT_READY]).await;
    let second = Node::start(&[NUMBER]).await;
    let client = connect(impatient(), &[&first, &second]);
    increment(&client).await.expect("the second node answers");
    wait("the first probe fails", async || !is_healthy(&client, 0)).await;
    wait("two probes", async || {
        assert_eq!(increment(&client).await.expect("the second node answers"), 7);
        first.probes() >= 2 && client.endpoint_statuses()[0].failures >= 3
    })
    .await;
    assert!(!is_healthy(&client, 0));
    assert_eq!(first.requests().len(), 1, "no call waits for a paused node");
}

#[tokio::test]
async fn an_idle_connection_that_was_closed_fails_no_call() {
    let node = Node::start(&[Reaction::AnswerAndClose(200, "7")]).await;
    let client = connect(impatient(), &[&node]);
    for asked in 1..=10 {
        assert_eq!(increment(&client).await.expect("the node answers"), 7);
        assert_eq!((node.requests().len(), node.connections()), (asked, asked));
        // Give the client time to notice that the connection is closed.
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn short_timeouts_count_against_a_node_once_they_add_up() {
    let first = Node::start(&[Reaction::Hang]).await;
    let second = Node::start(&[NUMBER]).await;
    let read = |client: &Client| client.bucket("b").counter("k").get().timeout(Duration::from_millis(50));
    let client = connect(Client::builder().attempt_timeout(Duration::from_secs(30)), &[&first, &second]);
    assert_eq!(read(&client).await.expect_err("the node hangs").kind(), &Kind::Unanswered);
    assert!(is_healthy(&client, 0));

    let client = connect(Client::builder().attempt_timeout(Duration::from_millis(400)), &[&first, &second]);
    let asked = first.requests().len();
    wait("the second node answers", async || read(&client).await.is_ok()).await;
    assert!(!is_healthy(&client, 0) && first.requests().len() > asked + 1);
}

#[tokio::test]
async fn a_dropped_call_counts_against_a_node_that_did_not_answer() {
    let first = Node::start(&[Reaction::Hang]).await;
    let second = Node::start(&[NUMBER]).await;
    let patient = impatient().attempt_timeout(Duration::from_secs(60));
    for (connect_timeout, stays_healthy) in
        [(Duration::from_secs(60), true), (Duration::from_millis(300), false)]
    {
        let client = connect(patient.clone().connect_timeout(connect_timeout), &[&first, &second]);
        let dropped = tokio::time::timeout(Duration::from_millis(400), put(&client)).await;
        assert!(dropped.is_err(), "the node hangs");
        assert_eq!(is_healthy(&client, 0), stays_healthy, "{connect_timeout:?}");
        if !stays_healthy {
            assert_eq!(count(&client).await.expect("the next call uses the second node"), Some(7));
        }
    }
}

#[tokio::test]
async fn the_refusal_of_a_request_sends_only_that_call_elsewhere() {
    let refuses = Reaction::Depending(|line, _| match line {
        _ if line.contains("%40eu") => NOT_READY,
        _ if line.contains("strong.") => {
            Reaction::Answer(503, r#"{"code":"no_majority","outcome":"not_applied"}"#)
        }
        _ => NUMBER,
    });
    let first = Node::start(&[refuses]).await;
    let second = Node::start(&[NUMBER]).await;
    let client = connect(impatient().attempt_timeout(TIME_MAX), &[&first, &second]);
    let mut refused = 0;
    wait("a probe has ended and a second one is made", async || {
        for bucket in ["b@eu", "strong.b"] {
            client.bucket(bucket).register("k").get().await.expect("the second node answers");
            refused += 1;
        }
        count(&client).await.expect("the first node answers");
        assert!(is_healthy(&client, 0));
        first.probes() >= 2
    })
    .await;
    assert_eq!(second.requests().len(), refused);
}

#[tokio::test]
async fn after_silence_or_a_broken_connection_no_idle_connection_is_used() {
    for failure in [Reaction::Hang, Reaction::Close] {
        let slow = Reaction::AnswerAfterMs(100, "7");
        let node = Node::start(&[slow, slow, slow, failure, NUMBER]).await;
        let client = connect(impatient().rounds_max(1), &[&node]);
        for result in client.all((0..3).map(|_| increment(&client))).await {
            result.expect("the node answers");
        }
        // A pop is never sent again.
        let pop =
            client.bucket("b").list("k").pop(End::Front, Duration::ZERO).timeout(Duration::from_secs(1));
        pop.await.expect_err("the connection is dead");
        let before = node.connections();
        count(&client).await.expect("the node answers");
        assert!(before >= 2 && node.connections() > before, "{failure:?}");
    }
}

#[tokio::test]
async fn load_is_spread_only_on_request_and_only_in_the_nearest_region() {
    let node = async |served_by| Node::start(&[Reaction::WithHeader(200, served_by, "7")]).await;
    let nodes = [
        &node("meridian-served-by: n1;eu").await,
        &node("meridian-served-by: n2;us").await,
        &node("meridian-served-by: n3;eu").await,
    ];
    let gets = || nodes.map(|node| node.requests().iter().filter(|line| line.starts_with("GET")).count());
    let settings = Client::builder().attempt_timeout(TIME_MAX);
    let get = async |client: &Client, times| {
        for _ in 0..times {
            client.send(Request::new(Method::GET, "/v1/kv/b/k")).await.expect("a node answers");
        }
    };
    get(&connect(settings.clone(), &nodes), 10).await;
    assert_eq!(gets(), [10, 0, 0]);

    let client = connect(settings.spread(true), &nodes);
    wait("the regions are known", async || {
        get(&client, 1).await;
        gets()[2] > 0
    })
    .await;
    let [first, _, third] = gets();
    get(&client, 10).await;
    assert_eq!(gets(), [first + 5, 0, third + 5]);
}
