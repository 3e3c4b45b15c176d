//! Keyspace events. The differential test has those of one node's commands.

use crate::access::{administer, create, log_in};
use crate::setup::{connect_all, expect, home, numbered, repeat_until, spread, start};
use meridian_harness::resp::Connection;
use meridian_harness::{Cluster, Scratch};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Subscribes to the events of all keys of all databases.
fn listen(mut connection: Connection) -> Connection {
    expect(&mut connection, "PSUBSCRIBE __keyspace@*");
    connection
}

/// Returns the next event in the form `0:key set`.
#[track_caller]
fn next_event(subscriber: &mut Connection) -> String {
    let message = subscriber.receive().expect("an event");
    let [_, _, channel, event] = message.items() else { panic!("{message}") };
    format!("{} {}", channel.text().replace("__keyspace@", "").replace("__:", ":"), event.text())
}

#[track_caller]
fn expect_events(subscriber: &mut Connection, events: &str) {
    events.split(", ").for_each(|event| assert_eq!(next_event(subscriber), event, "in: {events}"));
}

fn enable(cluster: &Cluster) {
    repeat_until(&mut cluster.nodes[0].redis_client(), "CONFIG SET notify-keyspace-events KA", "OK");
    for mut connection in connect_all(cluster) {
        repeat_until(
            &mut connection,
            "CONFIG GET notify-keyspace-events",
            r#"["notify-keyspace-events", "AK"]"#,
        );
    }
}

#[test]
fn timed_every_node_hears_once_of_the_changes_of_another_region_and_of_http() {
    let scratch = Scratch::new("redis-events");
    let places = ["--region=eu", "--region=us", "--region=us", "--region=us --gateway"];
    let cluster =
        start(&scratch, &places.map(|it| format!("{it} --shards=16")).each_ref().map(String::as_str));
    cluster.wait_voters(3, 4).expect("a coordinator");
    enable(&cluster);
    let mut subscribers: Vec<_> = connect_all(&cluster).into_iter().map(listen).collect();
    let (mut readers, mut writer) = (connect_all(&cluster), cluster.nodes[0].redis_client());
    // Each command has its events in its own region, and those in the other one.
    let changes = [
        ("SET k v EX 100", "0:k set, 0:k expire", "0:k set, 0:k expire"),
        ("APPEND k w", "0:k append", "0:k set"),
        ("PERSIST k", "0:k persist", "0:k persist"),
        ("EXPIRE k 100", "0:k expire", "0:k expire"),
        ("DEL k", "0:k del", "0:k del"),
        ("INCR n", "0:n incrby", "0:n incrby"),
        ("HSET h a 1 b 2", "0:h hset", "0:h hset"),
        ("HINCRBY h c 1", "0:h hincrby", "0:h hincrby"),
        ("HDEL h a", "0:h hdel", "0:h hdel"),
        ("SADD s a b", "0:s sadd", "0:s sadd"),
        ("SPOP s", "0:s spop", "0:s srem"),
        ("SPOP s", "0:s spop, 0:s del", "0:s del"),
        ("ZADD z 1 a 2 b", "0:z zadd", "0:z zadd"),
        ("ZINCRBY z 1 a", "0:z zincr", "0:z zincr"),
        ("ZPOPMIN z", "0:z zpopmin", "0:z zrem"),
        ("RPUSH l a b", "0:l rpush", "0:l rpush"),
        ("LPUSH l c", "0:l lpush", "0:l lpush"),
        ("LPOP l", "0:l lpop", "0:l lrem"),
        ("XADD x 1 a b", "0:x xadd", "0:x xadd"),
        ("XTRIM x MAXLEN 0", "0:x xtrim", "0:x xdel"),
        ("PFADD p a", "0:p pfadd", "0:p pfadd"),
        (r#"JSON.SET j $ {"a":1,"b":2}"#, "0:j json.set", "0:j json.set"),
        ("JSON.DEL j $.a", "0:j json.del", "0:j json.del"),
        ("SET t v PX 1500", "0:t set, 0:t expire, 0:t expired", "0:t set, 0:t expire, 0:t expired"),
    ];
    for (command, here, there) in changes {
        expect(&mut writer, command);
        expect_events(&mut subscribers[0], here);
        subscribers[1..].iter_mut().for_each(|subscriber| expect_events(subscriber, there));
    }
    for at in 0..4 {
        assert!(cluster.request(at, "PUT", "/v1/kv/other/web", "1").unwrap().status < 300);
        assert!(cluster.request(at, "PUT", "/v1/kv/redis-0/web", &at.to_string()).unwrap().status < 300);
        for (subscriber, reader) in subscribers.iter_mut().zip(&mut readers) {
            expect_events(subscriber, "0:web set");
            expect(reader, &format!(r#"GET web -> "{at}""#));
        }
    }
    repeat_until(&mut writer, "SELECT 16", "OK");
    repeat_until(&mut writer, "RPUSH jobs a", "1");
    subscribers.iter_mut().for_each(|subscriber| expect_events(subscriber, "16:jobs rpush"));
}

#[test]
fn timed_a_subscriber_that_comes_as_its_node_stops_following_the_homes_stays_open() {
    let scratch = Scratch::new("redis-events-linger");
    let cluster = start(&scratch, &["--shards=1 --notify-keyspace-events=K$"]);
    let mut writer = cluster.nodes[0].redis_client();
    let mut write_for = |ms| {
        let end = Instant::now() + Duration::from_millis(ms);
        while Instant::now() < end {
            expect(&mut writer, "SET other v");
        }
        expect(&mut writer, "SET k v");
    };
    // The node stops two seconds after its last look that found a subscriber, and looks every 100
    // ms.
    for absence_ms in [1_900, 1_940, 1_980, 0] {
        let mut subscriber = cluster.nodes[0].redis_client();
        expect(&mut subscriber, "PSUBSCRIBE __keyspace@0__:k");
        write_for(250);
        expect_events(&mut subscriber, "0:k set");
        drop(subscriber);
        write_for(absence_ms);
    }
}

#[test]
fn with_spread_data_a_node_hears_of_the_shards_that_it_lacks() {
    let scratch = Scratch::new("redis-events-spread");
    let cluster = spread(&scratch);
    cluster.wait_healthy().unwrap();
    enable(&cluster);
    let (mut subscriber, mut writer) =
        (listen(cluster.nodes[0].redis_client()), cluster.nodes[1].redis_client());
    for (command, event) in [("SET k# v", "0:k# set"), ("DEL k#", "0:k# del")] {
        let numbered =
            |form: &'static str| (0..100).map(move |number| form.replace('#', &number.to_string()));
        numbered(command).for_each(|command| expect(&mut writer, &command));
        let heard: BTreeSet<String> = (0..100).map(|_| next_event(&mut subscriber)).collect();
        assert_eq!(heard, numbered(event).collect());
    }
}

#[test]
fn a_subscriber_gets_the_events_of_a_cut_link_later_and_is_closed_when_its_home_dies() {
    let scratch = Scratch::new("redis-events-missed");
    let options =
        ["eu", "us", "us"].map(|region| format!("--shards=4 --region={region} --notify-keyspace-events=KA"));
    let mut cluster = start(&scratch, &options.each_ref().map(String::as_str));
    cluster.wait_voters(3, 3).expect("a coordinator");
    let first = home(&mut cluster.nodes[1].redis_client());
    let other = 3 - first;
    let mut subscriber = listen(cluster.nodes[other].redis_client());
    let mut plain = cluster.nodes[other].redis_client();
    expect(&mut plain, "SUBSCRIBE news");
    let mut writer = cluster.nodes[0].redis_client();
    cluster.cut_off(0).and_then(|()| cluster.wait_alone(0)).unwrap();
    expect(&mut writer, "SET during v");
    cluster.heal(0).unwrap();
    expect_events(&mut subscriber, "0:during set");

    cluster.nodes[first].kill().unwrap();
    assert!(subscriber.is_closed(), "the subscriber may have missed an event, and is open");
    assert_eq!(cluster.nodes[other].metric("meridian_redis_news_breaks_total").unwrap(), 1);
    expect(&mut plain, r#"PING -> ["pong", ""]"#);
    let mut subscriber = listen(cluster.nodes[other].redis_client());
    expect(&mut writer, "SET after v");
    expect_events(&mut subscriber, "0:after set");
}

#[test]
fn timed_a_merge_has_an_event_and_a_change_without_one_closes_the_subscriber() {
    let scratch = Scratch::new("redis-events-merges");
    let cluster = start(&scratch, &["--shards=1 --region=eu", "--shards=1 --region=us"]);
    cluster.wait_healthy().unwrap();
    let [mut eu, mut us] = [0, 1].map(|at| cluster.nodes[at].redis_client());
    let [mut near, mut far] = [0, 1].map(|at| listen(cluster.nodes[at].redis_client()));
    expect(&mut eu, "CONFIG SET notify-keyspace-events Kx$h; SET n 10; SET kept v PX 3000");
    expect_events(&mut near, "0:n set, 0:kept set");
    assert!(far.is_closed(), "its node has begun the events later");

    cluster.wait_converged().unwrap();
    let mut far = listen(cluster.nodes[1].redis_client());
    cluster.cut_off(1).unwrap();
    expect(&mut eu, "DEL n; PERSIST kept -> 1; HSET h a 1; PEXPIRE h 8000");
    expect(&mut us, "INCR n -> 11");
    expect_events(&mut far, "0:n incrby, 0:kept expired");
    expect(&mut us, "HSET h b 1; PEXPIRE h 100000");
    cluster.heal(1).unwrap();
    expect_events(&mut far, "0:h hset, 0:n set, 0:kept set, 0:h hset, 0:h hdel");
    expect(&mut us, r#"MGET n kept -> ["1", "v"]; HKEYS h -> ["b"]"#);

    let mut broadcast = cluster.nodes[0].redis_client();
    expect(&mut eu, &format!("SELECT 7; MSET {}", numbered("k# v", 300)));
    (0..300).for_each(|number| expect_events(&mut far, &format!("7:k{number} set")));
    expect(&mut broadcast, "HELLO 3; CLIENT TRACKING ON BCAST PREFIX other");
    expect(&mut eu, "FLUSHDB");
    assert!(far.is_closed(), "the flush has named no key");
    assert_eq!(broadcast.receive().unwrap().to_string(), r#">["invalidate", null]"#);
}

#[test]
fn a_token_hears_only_of_its_keys_and_only_an_administrator_removes_classes() {
    let scratch = Scratch::new("redis-events-tokens");
    let mut cluster = start(&scratch, &["--shards=4"]);
    let node = &cluster.nodes[0];
    let admin = crate::access::issue(
        node,
        &serde_json::json!({"name": "root", "allow": ["admin", "read", "write"], "buckets": ["*"]}),
    );
    let (app, reader) =
        (create(node, "app", &["read", "write"], "app/"), create(node, "reader", &["read"], ""));
    let classes = |letters: &str| {
        format!(r#"CONFIG GET notify-keyspace-events -> ["notify-keyspace-events", "{letters}"]"#)
    };
    let set = |connection: &mut Connection, letters: &str| {
        connection.call(&["CONFIG", "SET", "notify-keyspace-events", letters]).to_string()
    };
    let (mut writer, mut owner) = (log_in(node, &app), log_in(node, &admin));
    assert!(set(&mut log_in(node, &reader), "KA").starts_with("-NOPERM"));
    assert!(set(&mut writer, "Kq").starts_with("-ERR CONFIG SET failed"));
    assert_eq!([set(&mut writer, "K$"), set(&mut writer, "Eg")], ["OK", "OK"]);
    assert!(set(&mut writer, "").starts_with("-NOPERM"));
    expect(&mut writer, &classes("g$KE"));
    assert_eq!(set(&mut owner, "K$"), "OK");

    let (mut narrow, mut wide) = (listen(log_in(node, &app)), listen(log_in(node, &reader)));
    expect(&mut owner, "SET secret 1; SELECT 1; SET app/other 1; SELECT 0; DEL secret; SET app/k 1");
    expect_events(&mut narrow, "0:app/k set");
    expect_events(&mut wide, "0:secret set, 0:app/k set");
    administer(node, "DELETE", "/v1/tokens/app", "");
    expect(&mut owner, "SET app/k 2");
    while let Ok(reply) = narrow.receive() {
        assert!(reply.to_string().starts_with("-NOAUTH"), "{reply}");
    }
    assert!(narrow.is_closed());

    cluster.nodes[0].kill().unwrap();
    cluster.nodes[0].restart().unwrap();
    expect(&mut log_in(&cluster.nodes[0], &admin), &classes("$K"));
}

#[test]
fn timed_an_undone_script_has_no_events_and_a_key_expires_once_at_its_last_time() {
    let scratch = Scratch::new("redis-events-undone");
    let cluster = start(&scratch, &["--shards=4 --notify-keyspace-events=Kx$ --redis-script-timeout-ms=100"]);
    let mut writer = cluster.nodes[0].redis_client();
    expect(&mut writer, "SET early v PX 2000");
    let mut subscriber = listen(cluster.nodes[0].redis_client());
    let endless = writer.call(&["EVAL", "redis.call('SET', 'undone', 1) while true do end", "0"]);
    assert!(endless.to_string().starts_with("-ERR"), "{endless}");
    let steps = [
        "SET kept v PX 2100",
        "PERSIST kept",
        "SET gone v PX 2100",
        "DEL gone",
        "SET late v PX 2100",
        "PEXPIRE late 2500",
    ];
    writer.pipeline(&steps).unwrap();
    expect_events(&mut subscriber, "0:kept set, 0:gone set, 0:late set, 0:early expired, 0:late expired");
    expect(&mut writer, "GET late -> nil; SET late again");
    expect_events(&mut subscriber, "0:late set");
}
