//! Timeouts, rounds and the limit of requests in flight.

use crate::node::{NOT_READY, NUMBER, Node, Reaction};
use crate::{TIME_MAX, assert_failed, connect, count, impatient, increment, put, short, wait};
use meridian_client::{Client, Code, Kind, Level, Outcome};
use std::time::{Duration, Instant};

#[tokio::test]
async fn all_nodes_are_tried_until_the_timeout_is_over() {
    let first = Node::start(&[NOT_READY]).await;
    let second = Node::start(&[NOT_READY]).await;
    let began = Instant::now();
    let error = increment(&connect(short(), &[&first, &second])).await.expect_err("no node is ready");
    assert!(began.elapsed() < TIME_MAX, "{:?}", began.elapsed());
    let attempts = error.attempts();
    let refused = attempts.iter().filter(|attempt| attempt.reason.contains("not_ready")).count();
    // The time may be over while the last attempt is under way.
    let expected = if refused == attempts.len() {
        (Outcome::NotApplied, Some(Code::NotReady))
    } else {
        (Outcome::Unknown, None)
    };
    assert_eq!((error.outcome(), error.code()), expected, "{error}");
    assert!(attempts.len() >= 4 && refused + 1 >= attempts.len(), "{error}");

    let third = Node::start(&[NOT_READY, NOT_READY, NUMBER]).await;
    assert_eq!(increment(&connect(impatient(), &[&third])).await.expect("the node becomes ready"), 7);
    assert_eq!(third.requests().len(), 3);
}

#[tokio::test]
async fn the_timeout_of_an_attempt_grows_until_slow_nodes_answer() {
    // The first attempts have only 0.2 s.
    let slow = [Reaction::AnswerAfterMs(500, "7")];
    let first = Node::start(&slow).await;
    let second = Node::start(&slow).await;
    assert_eq!(
        count(&connect(impatient(), &[&first, &second])).await.expect("a later attempt waits long enough"),
        Some(7)
    );
    assert!(first.requests().len() + second.requests().len() > 2, "the first attempts time out");
}

#[tokio::test]
async fn an_only_endpoint_that_is_silent_gets_a_copy_and_may_still_answer_the_first() {
    let (slow, refusal) = (Reaction::AnswerAfterMs(3_000, "7"), crate::node::WRONG_TYPE);
    let client = |node| connect(impatient().timeout(Duration::from_secs(6)).rounds_max(1), &[node]);
    let nodes = [
        Node::start(&[Reaction::Hang, NUMBER]).await,
        Node::start(&[slow, Reaction::Hang]).await,
        Node::start(&[Reaction::Hang, refusal]).await,
    ];
    let [dead, late, refused] = nodes.each_ref().map(client);
    let (dead, late, refused) = tokio::join!(increment(&dead), increment(&late), increment(&refused));
    assert_eq!((dead.unwrap(), late.unwrap()), (7, 7));
    assert_failed(&refused.unwrap_err(), Outcome::Unknown, 1);
    for node in &nodes {
        let keys = node.keys();
        assert!(keys.len() == 2 && keys[0] == keys[1] && node.connections() == 2, "{keys:?}");
    }
}

#[tokio::test]
async fn rounds_max_limits_the_attempts() {
    let first = Node::start(&[NOT_READY]).await;
    let second = Node::start(&[NOT_READY]).await;
    for (rounds, attempts) in [(0, 2), (1, 2), (2, 4)] {
        let patient = Client::builder().rounds_max(rounds);
        let error = increment(&connect(patient, &[&first, &second])).await.expect_err("no node is ready");
        assert_failed(&error, Outcome::NotApplied, attempts);
    }
}

#[tokio::test]
async fn the_client_waits_for_retry_after() {
    let node = Node::start(&[Reaction::RetryAfter(1), NUMBER]).await;
    let began = Instant::now();
    assert_eq!(increment(&connect(impatient(), &[&node])).await.expect("the node becomes ready"), 7);
    assert!(began.elapsed() >= Duration::from_secs(1), "{:?}", began.elapsed());
    assert_eq!(node.requests().len(), 2);

    // A wait beyond the timeout ends the call.
    let node = Node::start(&[Reaction::RetryAfter(u64::MAX)]).await;
    assert_failed(
        &increment(&connect(impatient(), &[&node])).await.expect_err("the wait is too long"),
        Outcome::NotApplied,
        1,
    );
}

#[tokio::test]
async fn a_long_retry_after_does_not_keep_the_client_from_other_nodes() {
    let waits = Reaction::RetryAfter(600);
    let first = Node::start(&[waits]).await;
    let second = Node::start(&[NOT_READY, NUMBER]).await;
    assert_eq!(
        increment(&connect(impatient(), &[&first, &second])).await.expect("the second node has recovered"),
        7
    );

    let first = Node::start(&[waits]).await;
    let second = Node::start(&[waits, NUMBER]).await;
    assert_eq!(
        increment(&connect(impatient(), &[&first, &second])).await.expect("the second node has recovered"),
        7
    );

    let first = Node::start(&[waits]).await;
    let second = Node::start(&[waits]).await;
    let error = increment(&connect(impatient(), &[&first, &second])).await.expect_err("no node is ready");
    assert_failed(&error, Outcome::NotApplied, 4);
}

#[tokio::test]
async fn a_call_waits_for_a_permit_until_its_timeout() {
    let node = Node::start(&[Reaction::Hang]).await;
    let client = connect(short().calls_max(1), &[&node]);
    let slow = tokio::spawn({
        let client = client.clone();
        async move { client.bucket("stats").counter("home").increment(1).timeout(TIME_MAX).await }
    });
    wait("the request is sent", async || !node.requests().is_empty()).await;
    let error = increment(&client).await.expect_err("there is no permit");
    assert_failed(&error, Outcome::NotApplied, 0);
    assert_eq!((error.kind(), node.requests().len()), (&Kind::Busy, 1));
    slow.abort();
}

#[tokio::test]
async fn a_call_has_no_permit_during_a_pause() {
    let node = Node::start(&[Reaction::RetryAfter(20), NUMBER]).await;
    let client = connect(impatient().calls_max(1), &[&node]);
    let pausing = tokio::spawn({
        let client = client.clone();
        async move { increment(&client).await }
    });
    wait("the request is sent", async || !node.requests().is_empty()).await;
    let other = client.bucket("b").counter("k").get().timeout(Duration::from_secs(10)).await;
    assert_eq!(other.expect("there is a permit"), Some(7));
    assert!(!pausing.is_finished());
    pausing.abort();
}

#[tokio::test]
async fn the_timeout_of_each_of_many_calls_begins_when_it_is_sent() {
    let node = Node::start(&[Reaction::AnswerAfterMs(100, "7")]).await;
    let client = connect(impatient().calls_max(2), &[&node]);
    let calls = (0..40).map(|_| client.bucket("b").counter("k").increment(1).timeout(Duration::from_secs(1)));
    let began = Instant::now();
    for call in client.all(calls).await {
        assert_eq!(call.expect("there is a permit"), 7);
    }
    assert!(began.elapsed() >= Duration::from_secs(2), "two at a time");
}

#[tokio::test]
async fn the_longest_timeouts_do_not_overflow() {
    let first = Node::start(&[Reaction::Close, NUMBER]).await;
    let second = Node::start(&[NUMBER]).await;
    let ever = Duration::MAX;
    let client = connect(
        Client::builder().timeout(ever).attempt_timeout(ever).connect_timeout(ever),
        &[&first, &second],
    );
    put(&client).await.expect("the second node answers");
    assert_eq!(client.bucket("b").counter("k").get().timeout(ever).await.expect("an answer"), Some(7));
    wait("the first node has recovered after one probe", async || {
        count(&client).await.expect("an answer");
        first.probes() == 1 && first.requests().len() > 1
    })
    .await;
}

#[tokio::test]
async fn calls_that_wait_at_the_node_hold_up_no_others() {
    let node =
        Node::start(&[Reaction::Depending(
            |line, _| if line.contains("held") { Reaction::Hang } else { NUMBER },
        )])
        .await;
    let client = connect(impatient().calls_max(1), &[&node]);
    let bucket = client.bucket("stats");
    for _ in 0..3 {
        tokio::spawn(bucket.bounded("held").increment(-1).into_future());
        tokio::spawn(bucket.counter("held").get().at(Level::Quorum).into_future());
        tokio::spawn(client.bucket("stats@eu").counter("held").get().into_future());
        tokio::spawn(client.strong("strong.b").key("held").delete().into_future());
    }
    wait("one request of each kind is held", async || node.requests().len() == 4).await;
    assert_eq!(count(&client).await.expect("there is a permit"), Some(7));
    assert_eq!(client.bucket("stats@us").counter("k").get().await.expect("there is a permit"), Some(7));
    assert_eq!(node.requests().len(), 6);
}

#[tokio::test]
async fn a_sale_that_was_only_refused_ends_with_its_refusal() {
    let node = Node::start(&[Reaction::RefuseAfterTimeout]).await;
    let client = connect(Client::builder().timeout(Duration::from_secs(3)), &[&node]);
    let error = client.bucket("shop").bounded("tv").increment(-1).await.expect_err("there are no rights");
    assert_eq!(
        (error.code(), error.outcome()),
        (Some(Code::RightsUnreachable), Outcome::NotApplied),
        "{error}"
    );

    let sale = client.bucket("shop").bounded("tv").increment(-1).timeout(Duration::from_millis(990));
    let error = sale.await.expect_err("there are no rights");
    assert_eq!(error.code(), Some(Code::RightsUnreachable), "{error}");
    assert_failed(&error, Outcome::NotApplied, 1);
}
