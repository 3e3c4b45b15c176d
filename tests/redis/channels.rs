//! Publish and subscribe across nodes.

use crate::setup::{connect_all, expect, home, repeat_until, start};
use meridian_harness::conditions::{slow_disk, start_with_disks};
use meridian_harness::resp::Connection;
use meridian_harness::{Cluster, NodeProcess, Scratch};
use std::time::{Duration, Instant};

/// Time after which a message no longer waits for its write.
const HELD: Duration = Duration::from_secs(1);

#[track_caller]
fn expect_message(subscriber: &mut Connection, payload: &str) {
    let message = subscriber.receive().expect("a message");
    assert_eq!(message.items().last().expect("a payload").text(), payload, "{message}");
}

#[test]
fn a_message_reaches_every_node_once_and_after_its_write() {
    let scratch = Scratch::new("redis-channels");
    let places = ["--region=eu", "--region=us", "--region=us", "--region=us --gateway"];
    // Each data node is its own home. So one of those in `us` gets the writes through a relay.
    let options = places.map(|place| format!("{place} --shards=16 --redis-home=node"));
    let mut cluster = start(&scratch, &options.each_ref().map(String::as_str));
    cluster.wait_voters(3, 4).expect("a coordinator");
    let (mut readers, mut subscribers) = (connect_all(&cluster), connect_all(&cluster));
    let mut publisher = cluster.nodes[0].redis_client();
    for (before, subscriber) in subscribers.iter_mut().enumerate() {
        expect(subscriber, r#"SUBSCRIBE news -> ["subscribe", "news", 1]"#);
        repeat_until(&mut publisher, "PUBSUB NUMSUB news", &format!(r#"["news", {}]"#, before + 1));
    }
    let mut judged = 0;
    for round in 0..100 {
        let began = Instant::now();
        let commands = [format!("SET k{round} {round}"), format!("PUBLISH news {round}")];
        let replies = publisher.pipeline(&commands).expect("the node replies");
        assert_eq!(replies[1].to_string(), "4");
        // Each round begins with another node, which has no time to catch up.
        for at in (round..round + 4).map(|at| at % 4) {
            expect_message(&mut subscribers[at], &round.to_string());
            if began.elapsed() < HELD {
                expect(&mut readers[at], &format!(r#"GET k{round} -> "{round}""#));
                judged += 1;
            }
        }
    }
    assert!(judged > 300, "only {judged} of 400 messages did not wait for the whole time");

    cluster.nodes[2].kill().unwrap();
    cluster.nodes[2].restart().unwrap();
    let mut returned = cluster.nodes[2].redis_client();
    expect(&mut returned, r#"PSUBSCRIBE n*s -> ["psubscribe", "n*s", 1]"#);
    repeat_until(&mut publisher, "PUBSUB NUMPAT", "1");
    repeat_until(&mut publisher, "PUBSUB NUMSUB news", r#"["news", 3]"#);
    expect(&mut publisher, "PUBLISH news again -> 4");
    expect_message(&mut subscribers[1], "again");
    expect_message(&mut returned, "again");
    drop(subscribers);
    repeat_until(&mut publisher, "PUBSUB CHANNELS", "[]");
}

#[test]
fn a_subscriber_is_closed_once_if_it_has_missed_a_message_and_otherwise_stays() {
    let scratch = Scratch::new("redis-missed");
    let mut cluster = start(&scratch, &["--shards=1 --region=eu", "--shards=1 --region=us"]);
    let subscribe = |node: &NodeProcess, command: &str| {
        let mut subscriber = node.redis_client();
        expect(&mut subscriber, command);
        subscriber
    };
    let [mut quiet, mut early, pattern] =
        ["SUBSCRIBE quiet", "SUBSCRIBE early", "PSUBSCRIBE l*"].map(|it| subscribe(&cluster.nodes[1], it));
    let mut publisher = cluster.nodes[0].redis_client();
    repeat_until(&mut publisher, "PUBSUB NUMPAT", "1");
    expect(&mut publisher, "PUBLISH quiet 1 -> 1; PUBLISH early 1 -> 1");
    expect_message(&mut quiet, "1");
    expect_message(&mut early, "1");

    // The first message is sent into the cut link. The second one has no subscriber yet.
    cluster.cut_off(1).unwrap();
    expect(&mut publisher, "PUBLISH early 2; PUBLISH after 2");
    cluster.wait_alone(0).and_then(|()| cluster.wait_alone(1)).unwrap();
    let [mut after, unknown] =
        ["SUBSCRIBE after", "SUBSCRIBE unknown"].map(|it| subscribe(&cluster.nodes[1], it));
    expect(&mut publisher, "PUBLISH late 2 -> 0; PUBLISH unknown 2 -> 0; PUBLISH other 2 -> 0");
    cluster.heal(1).unwrap();
    for (at, mut missed) in [early, pattern, unknown].into_iter().enumerate() {
        assert!(missed.is_closed(), "subscriber {at} is open");
    }

    let mut early = subscribe(&cluster.nodes[1], "SUBSCRIBE early");
    let mut all_get = |publisher: &mut Connection, payload: &str| {
        for (channel, subscriber) in [("quiet", &mut quiet), ("after", &mut after), ("early", &mut early)] {
            repeat_until(publisher, &format!("PUBSUB NUMSUB {channel}"), &format!(r#"["{channel}", 1]"#));
            expect(publisher, &format!("PUBLISH {channel} {payload} -> 1"));
            expect_message(subscriber, payload);
        }
    };
    cluster.cut_off(1).and_then(|()| cluster.wait_alone(0)).unwrap();
    expect(&mut publisher, "PUBLISH other 3 -> 0");
    cluster.heal(1).unwrap();
    all_get(&mut publisher, "4");
    cluster.nodes[0].kill().unwrap();
    cluster.nodes[0].restart().unwrap();
    all_get(&mut cluster.nodes[0].redis_client(), "5");
}

#[test]
fn a_subscriber_whose_link_to_the_publisher_is_cut_gets_the_messages_through_a_third_node() {
    let scratch = Scratch::new("redis-channels-detour");
    let options = ["", "", "", "--gateway"].map(|role| format!("--shards=1 --redis-home=node {role}"));
    let cluster = start(&scratch, &options.each_ref().map(String::as_str));
    cluster.wait_voters(3, 4).expect("a coordinator");
    let mut clients = connect_all(&cluster);
    let [mut early, mut missed] = ["early", "missed"].map(|channel| {
        let mut subscriber = cluster.nodes[1].redis_client();
        expect(&mut subscriber, &format!("SUBSCRIBE {channel}"));
        subscriber
    });
    repeat_until(&mut clients[0], "PUBSUB NUMSUB missed", r#"["missed", 1]"#);
    cluster.cut(0, &[1, 3]).unwrap();
    expect(&mut clients[0], "PUBLISH missed 1");
    assert!(missed.is_closed(), "a subscriber has missed a message, and is open");

    let mut late = [1, 3].map(|at| cluster.nodes[at].redis_client());
    late.iter_mut().for_each(|subscriber| expect(subscriber, "SUBSCRIBE late"));
    let mut all_get = |payload: &str| {
        repeat_until(&mut clients[0], "PUBSUB NUMSUB early late", r#"["early", 1, "late", 2]"#);
        let began = Instant::now();
        expect(&mut clients[0], &format!("SET k {payload}; PUBLISH early {payload} -> 1"));
        expect(&mut clients[0], &format!("PUBLISH late {payload} -> 2"));
        expect_message(&mut early, payload);
        if began.elapsed() < HELD {
            expect(&mut clients[1], &format!(r#"GET k -> "{payload}""#));
        }
        late.iter_mut().for_each(|subscriber| expect_message(subscriber, payload));
    };
    ["2", "3"].into_iter().for_each(&mut all_get);
    cluster.heal(0).and_then(|()| cluster.wait_healthy()).unwrap();
    ["4", "5"].into_iter().for_each(all_get);
}

#[test]
fn a_confirmed_subscription_counts_at_other_nodes_and_a_slow_subscriber_is_closed() {
    let scratch = Scratch::new("redis-subscribers");
    let cluster = start(&scratch, &["--shards=16", "--shards=16 --gateway", "--shards=16"]);
    let mut publisher = cluster.nodes[0].redis_client();
    let [mut fast, mut slow] = [(); 2].map(|()| cluster.nodes[1].redis_client());
    for round in 0..20 {
        expect(&mut fast, &format!("SUBSCRIBE c{round}"));
        expect(&mut publisher, &format!("PUBLISH c{round} first -> 1"));
        expect_message(&mut fast, "first");
        expect(&mut fast, &format!(r#"UNSUBSCRIBE -> ["unsubscribe", "c{round}", 0]"#));
        expect(&mut publisher, &format!("PUBLISH c{round} second -> 0"));
    }
    expect(&mut fast, "SUBSCRIBE large");
    expect(&mut slow, "SUBSCRIBE large");
    let payload = "x".repeat(1 << 20);
    for _ in 0..48 {
        publisher.call(&["PUBLISH", "large", &payload]);
        expect_message(&mut fast, &payload);
    }
    repeat_until(&mut publisher, "PUBSUB NUMSUB large", r#"["large", 1]"#);
    let received = std::iter::from_fn(|| slow.receive().ok()).count();
    assert!(received < 16 && slow.is_closed(), "{received} messages");
}

#[test]
fn timed_quiet_a_new_subscriber_gets_the_message_or_finds_the_write_before_it() {
    let scratch = Scratch::alone("redis-new-subscriber");
    let cluster = start(&scratch, &["--shards=8"; 2]);
    cluster.wait_healthy().expect("the nodes agree");
    let first = home(&mut connect_all(&cluster)[0]);
    let [mut writer, mut subscriber, mut reader] =
        [first, 1 - first, 1 - first].map(|at| cluster.nodes[at].redis_client());
    for round in 0..200 {
        // In some rounds the subscription arrives between PUBLISH and the end of its transaction.
        let spin = format!(r#"EVAL "for i = 1, {} do end" 0"#, round % 4 * 200_000);
        let lines = format!("MULTI\r\nSET k{round} v\r\nPUBLISH k{round} done\r\n{spin}\r\nEXEC\r\n");
        writer.send(lines.as_bytes()).unwrap();
        expect(&mut subscriber, &format!("SUBSCRIBE k{round}"));
        let is_found = reader.say(&format!("GET k{round}")) != "nil";
        let is_told = [(); 5].map(|()| writer.receive().unwrap())[4].to_string() == "[OK, 1, nil]";
        assert!(is_found || is_told, "round {round}");
        if is_told {
            expect_message(&mut subscriber, "done");
        }
        subscriber = cluster.nodes[1 - first].redis_client();
    }
}

#[test]
fn timed_a_subscriber_need_not_await_its_confirmation_to_read_the_key_of_its_channel() {
    let scratch = Scratch::new("redis-unconfirmed");
    let builder = Cluster::build(scratch.path()).nodes(2).options(&["--shards=8"]).redis();
    let cluster = start_with_disks(builder).unwrap();
    cluster.wait_healthy().unwrap();
    let first = home(&mut connect_all(&cluster)[0]);
    // The disk is not so slow that the home would hand over.
    slow_disk(&cluster.nodes[first], Duration::from_millis(40), Duration::ZERO).unwrap();
    for round in 0..10 {
        let [mut writer, mut subscriber, mut reader] =
            [first, 1 - first, 1 - first].map(|at| cluster.nodes[at].redis_client());
        let [earlier, key] = ["a", "b"].map(|task| format!("result-of-{task}{round}"));
        expect(&mut subscriber, &format!("SUBSCRIBE {earlier}"));
        writer.send(format!("MULTI\r\nSET {key} v\r\nPUBLISH {key} done\r\nEXEC\r\n").as_bytes()).unwrap();
        expect(&mut reader, "EXISTS none");
        if round % 2 == 0 {
            // The next subscription arrives while this one waits for the home.
            subscriber.send(b"SUBSCRIBE other\r\n").unwrap();
            expect(&mut reader, "EXISTS none");
        }
        // The node finds the reader's socket ready first, although its command is the later one.
        cluster.nodes[1 - first].freeze().unwrap();
        reader.send(b"GET ").unwrap();
        subscriber.send(format!("SUBSCRIBE {key}\r\n").as_bytes()).unwrap();
        reader.send(format!("{key}\r\n").as_bytes()).unwrap();
        cluster.nodes[1 - first].go_on().unwrap();
        let is_found = reader.receive().unwrap().to_string() != "nil";
        let is_told = [(); 4].map(|()| writer.receive().unwrap())[3].to_string() == "[OK, 1]";
        assert!(is_found || is_told, "round {round}");
    }
}
