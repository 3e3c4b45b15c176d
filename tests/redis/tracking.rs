//! Client tracking.

use crate::access::{create, log_in};
use crate::setup::{connect_all, expect, home, numbered, start};
use meridian_harness::resp::{Connection, Frame, encode_line};
use meridian_harness::{Scratch, wait_until};
use std::thread;
use std::time::{Duration, Instant};

const DROP_ALL: &str = r#">["invalidate", null]"#;

fn track(mut connection: Connection, options: &str) -> Connection {
    expect(&mut connection, &format!("HELLO 3; CLIENT TRACKING {options}"));
    connection
}

#[track_caller]
fn expect_invalidation(cache: &mut Connection, key: &str) {
    assert_eq!(cache.receive().expect("a push").to_string(), format!(r#">["invalidate", ["{key}"]]"#));
}

#[test]
fn timed_a_change_in_any_region_invalidates_a_key_once_at_every_node_and_the_next_read_shows_it() {
    let scratch = Scratch::new("redis-tracking");
    let places = ["--region=eu", "--region=us", "--region=us", "--region=us --gateway"];
    let cluster =
        start(&scratch, &places.map(|it| format!("{it} --shards=16")).each_ref().map(String::as_str));
    cluster.wait_voters(3, 4).expect("a coordinator");
    let mut writers = connect_all(&cluster);
    let mut caches: Vec<_> = connect_all(&cluster).into_iter().map(|it| track(it, "ON")).collect();
    caches.iter_mut().for_each(|cache| expect(cache, "GET k -> null"));
    let mut all_read = |value: &str| {
        for cache in &mut caches {
            expect_invalidation(cache, "k");
            expect(cache, &format!("GET k -> {value}"));
        }
    };
    for round in 0..40 {
        if round % 8 < 4 {
            expect(&mut writers[round % 4], &format!("SET unread v; SET k {round}"));
        } else {
            assert!(
                cluster.request(round % 4, "PUT", "/v1/kv/redis-0/k", &round.to_string()).unwrap().status
                    < 300
            );
        }
        all_read(&format!(r#""{round}""#));
    }
    expect(&mut writers[0], "SET k brief PX 2000");
    all_read(r#""brief""#);
    all_read("null");
    expect(&mut writers[0], "SET k v");
    all_read(r#""v""#);
    expect(&mut writers[0], "FLUSHDB");
    for cache in &mut caches {
        // A small flush names its keys.
        assert!(cache.receive().unwrap().to_string().starts_with(r#">["invalidate", "#));
    }
}

#[test]
fn timed_a_cache_that_reads_during_writes_never_keeps_an_old_value() {
    let scratch = Scratch::new("redis-tracking-race");
    let cluster = start(&scratch, &["--shards=4"; 2]);
    cluster.wait_healthy().unwrap();
    let node = &cluster.nodes[1 - home(&mut cluster.nodes[0].redis_client())];
    let (mut cache, mut writer) = (track(node.redis_client(), "ON"), cluster.nodes[0].redis_client());
    for round in 1..=50 {
        thread::scope(|scope| {
            scope.spawn(|| {
                writer.pipeline(&["INCR n"; 3]).and_then(|_| writer.pipeline(&["INCR n"])).unwrap()
            });
            // A lost invalidation would leave this waiting for a push.
            let last = Frame::Bulk((4 * round).to_string().into());
            cache.send(&encode_line("GET n")).unwrap();
            let mut is_reading = true;
            loop {
                match cache.receive().expect("a reply or a push") {
                    Frame::Push(_) if is_reading => {}
                    Frame::Push(_) => {
                        is_reading = true;
                        cache.send(&encode_line("GET n")).unwrap();
                    }
                    value if value == last => break,
                    _ => is_reading = false,
                }
            }
        });
    }
}

#[test]
fn timed_the_options_choose_the_keys_and_a_broadcast_names_only_those_of_the_token() {
    let scratch = Scratch::new("redis-tracking-options");
    let node = &start(&scratch, &["--shards=4"]).nodes[0];
    let mut writer = node.redis_client();
    expect(
        &mut node.redis_client(),
        "CLIENT TRACKING ON -> -ERR client tracking needs RESP3…; HELLO 3; CLIENT CACHING YES -> -ERR…;
        CLIENT TRACKING ON REDIRECT 5 -> -ERR REDIRECT…; CLIENT TRACKING ON PREFIX a -> -ERR PREFIX…;
        CLIENT TRACKING ON BCAST OPTIN -> -ERR…; CLIENT TRACKING ON BCAST PREFIX a PREFIX ab -> -ERR Prefix…;
        CLIENT GETREDIR -> -1; CLIENT TRACKING ON OPTIN; CLIENT TRACKING ON BCAST -> -ERR You can't switch…",
    );
    let [mut chosen, mut excepted, mut quiet, mut prefixed, mut off] =
        ["ON OPTIN", "ON OPTOUT", "ON NOLOOP", "ON BCAST PREFIX app/", "ON"]
            .map(|it| track(node.redis_client(), it));
    let mut narrow = track(log_in(node, &create(node, "app", &["read"], "app/")), "ON BCAST");
    expect(&mut chosen, "GET a; CLIENT CACHING YES; MULTI; GET none; GET app/b; EXEC; GET a");
    expect(&mut excepted, "CLIENT CACHING NO; GET a; EVAL return(redis.call('GET',KEYS[1])) 1 app/b");
    expect(&mut quiet, "MGET own app/b; SET own v");
    expect(&mut off, "GET app/b; CLIENT TRACKING OFF");
    expect(&mut writer, "SET a 1; SET app/b 1");
    for cache in [&mut chosen, &mut excepted, &mut quiet, &mut prefixed, &mut narrow] {
        expect_invalidation(cache, "app/b");
    }
    expect(&mut off, "PING -> PONG");
    expect(
        &mut prefixed,
        r#"CLIENT TRACKINGINFO -> {"flags": ~["on", "bcast"], "redirect": 0, "prefixes": ["app/"]}"#,
    );

    // Without NOLOOP, a client hears of its own write before the reply to its next command.
    expect(&mut excepted, "GET own; SET own w");
    expect_invalidation(&mut excepted, "own");
    expect_invalidation(&mut quiet, "own");
}

#[test]
fn a_client_drops_everything_when_its_node_does_not_hear_from_the_home() {
    let scratch = Scratch::new("redis-tracking-cut");
    let cluster = start(&scratch, &["--shards=4"; 3]);
    cluster.wait_voters(3, 3).expect("a coordinator");
    let first = home(&mut cluster.nodes[0].redis_client());
    let other = (first + 1) % 3;
    let (mut cache, mut writer) =
        (track(cluster.nodes[other].redis_client(), "ON"), cluster.nodes[first].redis_client());
    expect(&mut cache, "GET k -> null");
    expect(&mut writer, "SET k old");
    expect_invalidation(&mut cache, "k");
    expect(&mut cache, r#"GET k -> "old""#);
    cluster.cut_off(other).unwrap();
    expect(&mut writer, "SET k new");
    assert_eq!(cache.receive().unwrap().to_string(), DROP_ALL);

    // Whatever the client reads from now on, it is told when that is no longer the value.
    cluster.wait_alone(other).unwrap();
    let read = |cache: &mut Connection| {
        let mut reply = cache.ask("GET k");
        while let Frame::Push(_) = reply {
            reply = cache.receive().expect("a reply");
        }
        reply.to_string()
    };
    wait_until(|| read(&mut cache) == r#""old""#, || "the node reads its own copy".into());
    cluster.heal(other).unwrap();
    loop {
        assert!(matches!(cache.receive().expect("a push"), Frame::Push(_)));
        if read(&mut cache) == r#""new""# {
            break;
        }
    }
}

#[test]
fn timed_a_cache_is_told_within_a_second_behind_a_waiting_command_and_when_its_home_goes_silent() {
    let scratch = Scratch::new("redis-tracking-second");
    let cluster = start(&scratch, &["--shards=4"; 3]);
    cluster.wait_voters(3, 3).expect("a coordinator");
    let first = home(&mut cluster.nodes[0].redis_client());
    let [primary, own, third] = [0, 1, 2].map(|step| &cluster.nodes[(first + step) % 3]);
    let mut writer = primary.redis_client();
    let told_after = |command: &str, change: &mut dyn FnMut()| {
        let mut cache = track(own.redis_client(), "ON");
        expect(&mut cache, "GET k");
        cache.send(&encode_line(command)).unwrap();
        change();
        let changed = Instant::now();
        while !cache.receive().expect("a push").to_string().starts_with(r#">["invalidate""#) {}
        assert!(changed.elapsed() < Duration::from_secs(1), "behind {command}: {:?}", changed.elapsed());
    };
    told_after("BLPOP list 0", &mut || expect(&mut writer, "SET k 1"));
    // The confirmation of a subscription waits for all peers.
    third.freeze().unwrap();
    told_after("SUBSCRIBE news", &mut || expect(&mut writer, "SET k 2"));
    told_after("PING", &mut || primary.freeze().unwrap());
}

#[test]
fn timed_a_million_tracked_keys_stay_within_the_least_memory_and_more_drop_the_cache() {
    let scratch = Scratch::new("redis-tracking-memory");
    let cluster = start(&scratch, &["--shards=4 --memory-bytes=512MiB"]);
    let node = &cluster.nodes[0];
    let (mut cache, mut other) = (track(node.redis_client(), "ON"), node.redis_client());
    let read = |cache: &mut Connection, page: usize| {
        cache.say(&format!("EXISTS {}", numbered(&format!("k{page}:#"), 1_000)))
    };
    (0..1_000).for_each(|page| assert_eq!(read(&mut cache, page), "0", "page {page}"));
    assert!(other.say("INFO clients").contains(r"tracking_total_items:1000000\r"));
    expect(&mut other, "SET k0:0 v");
    expect_invalidation(&mut cache, "k0:0");
    assert!((1_000..2_000).any(|page| read(&mut cache, page) == DROP_ALL));
    let peak = node.process().and_then(|it| it.memory_bytes("VmHWM")).unwrap().expect("Linux tells");
    println!("the node has taken {} MiB", peak >> 20);
    assert!(peak < node.metric("meridian_memory_max_bytes").unwrap());
}

#[test]
fn a_connection_gets_no_push_after_reset() {
    let scratch = Scratch::new("redis-tracking-reset");
    let cluster = start(&scratch, &["--shards=4"]);
    for _ in 0..5 {
        let mut cache = track(cluster.nodes[0].redis_client(), "ON BCAST");
        cache.send(&["SET z 1", "RESET", "BLPOP none 0.6"].map(encode_line).concat()).unwrap();
        while cache.receive().unwrap().to_string() != "RESET" {}
        assert_eq!(cache.receive().unwrap().to_string(), "*nil");
    }
}
