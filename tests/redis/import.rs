//! `meridian import redis://…` from a real Redis.

use crate::setup::{expect, numbered, repeat_until, start};
use meridian_harness::redis_server::RedisServer;
use meridian_harness::resp::Connection;
use meridian_harness::{Output, Program, Scratch, Signal, ports};
use serde_json::{Value, json};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::{mem, thread};

/// The rights that docs/redis.md asks for. Without PEXPIRETIME, the source looks like Redis 6.
const READER: &str = "ACL SETUSER reader on >hidden@%/ ~* &* +@read +ping +select +info +time +multi +exec \
    +psubscribe +config|get -pexpiretime";

fn import(arguments: &str) -> Program {
    Program::meridian().env_clear().arg("import").words(arguments).arg("--timeout=60s")
}

/// Checks the exit code and a message of an import, and returns its summary.
#[track_caller]
fn check_end(output: anyhow::Result<Output>, code: i32, message: &str) -> Value {
    let output = output.expect("the import ends");
    assert!(!output.stderr.contains("hidden") && !output.stderr.contains('\x1b'), "{}", output.stderr);
    serde_json::from_str(&output.assert_exit(code, message)).unwrap_or_default()
}

#[test]
fn an_import_copies_a_live_redis_and_follows_its_changes() {
    let scratch = Scratch::new("redis-import");
    let (server, cluster) = (RedisServer::start(&scratch), start(&scratch, &["--value-bytes-max=1MiB"]));
    let (mut source, mut target) = (Connection::open(server.address()), cluster.nodes[0].redis_client());
    let (from, to) = (server.address(), format!("--to redis://{}", cluster.nodes[0].redis()));
    expect(&mut source, READER);
    copies(&format!("redis://{from} {to}"), &mut source, &mut target);
    assert_eq!(cluster.nodes[0].get("/v1/kv/redis-0/seen").unwrap().text().trim(), "2");

    let reader = format!("redis://reader:hidden%40%25%2F@{from}");
    for (arguments, code, message) in [
        (format!("{reader} {to} --follow"), 1, "run `CONFIG SET notify-keyspace-events EA`"),
        (format!("redis://reader:hidden@{from} {to}"), 1, "refuses the user or the password"),
        (format!("{reader} --to redis://{from}"), 1, "the same server"),
        (format!("{reader} --to redis://{}", cluster.nodes[0].address()), 1, "check the port"),
        (format!("redis://{} --to redis://{from}", cluster.nodes[0].redis()), 1, "it is a Meridian node"),
        (format!("{reader}/0 {to}/32"), 1, "cannot use database 32"),
        (format!("{reader}/first {to}"), 2, "the database is not a number"),
        (format!("{reader} {reader}"), 2, "--to redis://NODE"),
    ] {
        check_end(import(&arguments).output(), code, message);
    }

    let follow = || {
        let following = import(&format!("{reader}/3 {to}/5 --follow")).start().unwrap();
        following.wait_for_log("until Ctrl-C");
        following
    };
    expect(&mut source, "CONFIG SET notify-keyspace-events EA; SELECT 3; MSET a 1 b 2 c 3 d 4");
    let following = follow();
    expect(&mut target, r#"SELECT 5; MGET a b other -> ["1", "2", "3"]"#);
    let time: i64 = target.say("PEXPIRETIME other").parse().unwrap();
    assert!((time - 4_000_000_000_000).abs() < 1000, "{time}");
    expect(&mut source, "INCR a; DEL b; RENAME c e; DEL d; HSET d f v; PEXPIRE other 1");
    repeat_until(&mut target, "MGET a b c e other", r#"["2", nil, nil, "3", nil]"#);
    expect(&mut source, "SET last 1");
    following.signal(Signal::INT).unwrap();
    assert_eq!(check_end(following.finish(), 0, "")["imported"], 5);
    expect(&mut target, r#"KEYS * -> ["a", "d", "e", "last"]; HGETALL d -> ["f", "v"]"#);

    for loss in ["CLIENT KILL TYPE pubsub", "FLUSHDB", "CONFIG SET notify-keyspace-events K"] {
        let following = follow();
        expect(&mut source, loss);
        check_end(following.finish(), 1, "notifications were lost");
    }
    expect(&mut source, "CONFIG SET notify-keyspace-events KA");
    let following = follow();
    expect(&mut source, "SET by__:channel 1");
    repeat_until(&mut target, "EXISTS by__:channel", "1");
    drop(server);
    check_end(following.finish(), 1, "closed the connection");
}

#[test]
fn timed_quiet_an_import_into_a_queue_database_copies_consumer_groups_as_they_are_at_its_end() {
    let scratch = Scratch::alone("redis-import-groups");
    let (server, cluster) = (RedisServer::start(&scratch), start(&scratch, &["--shards=4"]));
    let (source, target) =
        (&mut Connection::open(server.address()), &mut crate::queue_databases::connect(&cluster)[0]);
    crate::groups::deliver(source, 1_200);
    expect(source, "CONFIG SET notify-keyspace-events EA; XADD s * n new; XCLAIM s g bob 0 5-1 IDLE 9000000");
    let arguments =
        format!("redis://{}/0 --to redis://{}/16 --follow", server.address(), cluster.nodes[0].redis());
    let following = import(&arguments).start().unwrap();
    following.wait_for_log("until Ctrl-C");
    expect(source, "XACK s g 1-1");
    following.signal(Signal::INT).unwrap();
    check_end(following.finish(), 0, "");
    for line in ["XPENDING s g", "XREADGROUP GROUP g ada STREAMS s >", "XAUTOCLAIM s g ada 8000000 0 COUNT 1"]
    {
        assert_eq!(target.ask(line), source.ask(line), "{line}");
    }
}

/// Imports keys of all types and sizes twice.
fn copies(arguments: &str, source: &mut Connection, target: &mut Connection) {
    let (long, large) = ("k".repeat(4097), "v".repeat((1 << 20) + 1));
    let part = &large[..600_000];
    let steps = format!(
        "SELECT 3; SET other 3 PXAT 4000000000000; SELECT 0; MSET {}; HSET hash a 1 b 2; HSET paged {}; \
         SADD parts {}; PEXPIREAT hash 4000000000001; PEXPIREAT parts 4000000000002; \
         XGROUP CREATE group\x1b[2J g 0 MKSTREAM; RPUSH list {}; PFADD seen a b; \
         ZADD ranks -inf a 0.1 {long} {}; XADD log * a 1 a 2; XADD log * b 1; XTRIM log MAXLEN 1; XADD empty MAXLEN 0 7-1 a 1; \
         SET {long} 1; SADD long {long}; \
         SET large {large}; HSET half a 1 b {large}; XADD wide * a {part} b {part}",
        numbered("key# #", 1500),
        numbered("field# #", 1500),
        numbered("m#", 21_000),
        numbered("#", 21_000),
        numbered("#.5 m#", 1500),
    );
    expect(source, &steps);
    source.call(&[&b"SADD"[..], b"\xff\0", b"\xfe", b""]);
    expect(
        target,
        "SET hash string; HSET paged stale 1; SET key1 old EX 1000; SET untouched 1; SET large old",
    );
    for _ in 0..2 {
        let output = import(arguments).output().expect("it runs");
        let summary = check_end(Ok(output.clone()), 1, "skipped `group\\u{1b}[2J` of database 0: ");
        assert_eq!([&summary["imported"], &summary["skipped"]], [&json!(1510), &json!(6)]);
        for name in ["kkk…`", "`long`", "`large`", "`half`", "`wide`"] {
            assert!(output.stderr.contains(name), "{}", output.stderr);
        }
        expect(target, "EXISTS large -> 0");
        let strings = format!("MGET {}", numbered("key#", 1500));
        let fields = format!("HMGET paged stale {}", numbered("field#", 1500));
        let times = ["PEXPIRETIME hash", "PEXPIRETIME parts", "PEXPIRETIME key1"];
        for read in
            [&strings, &fields, "HGETALL hash", "SCARD parts", "ZRANGE ranks 0 -1", "ZMSCORE ranks a m7"]
                .into_iter()
                .chain(["LRANGE list 0 -1", "XRANGE log - +", "XLEN empty", "PFCOUNT seen"])
                .chain(times)
        {
            assert_eq!(target.ask(read), source.ask(read), "{read:.30}");
        }
        let mut members = target.call(&[&b"SMEMBERS"[..], b"\xff\0"]).items().to_vec();
        members.sort();
        assert_eq!(members.iter().map(ToString::to_string).collect::<Vec<_>>(), [r#""""#, r#""\xfe""#]);
        expect(
            target,
            "DBSIZE -> 1510; XADD empty 7-1 a 1 -> -ERR…; SELECT 3; PEXPIRETIME other -> 4000000000000; SELECT 0",
        );
    }
}

/// Passes the lines of a connection on, with replacements, until it ends.
fn rewrite(from: &TcpStream, mut to: &TcpStream, rules: &[(&str, &str)]) -> io::Result<()> {
    let mut text = String::new();
    for line in BufReader::new(from).lines() {
        let line = line? + "\r\n";
        text += &line;
        // The length stays with its name.
        if line != "$8\r\n" {
            to.write_all(
                rules.iter().fold(mem::take(&mut text), |text, (old, new)| text.replace(old, new)).as_bytes(),
            )?;
        }
    }
    to.shutdown(Shutdown::Write)
}

#[test]
fn an_import_copies_the_documents_of_a_source_that_shows_its_strings_as_such() {
    let scratch = Scratch::new("redis-import-json");
    let (server, cluster) = (RedisServer::start(&scratch), start(&scratch, &[""]));
    expect(&mut Connection::open(server.address()), r#"SET d {"a":[1,2]} EX 1000"#);
    let listener = TcpListener::bind(ports::unused().unwrap()).unwrap();
    let arguments =
        format!("redis://{} --to redis://{}", listener.local_addr().unwrap(), cluster.nodes[0].redis());
    let running = import(&arguments).start().unwrap();
    let (near, far) = (listener.accept().unwrap().0, TcpStream::connect(server.address()).unwrap());
    thread::scope(|scope| {
        scope.spawn(|| rewrite(&near, &far, &[("$8\r\nJSON.GET", "$3\r\nGET")]).unwrap());
        rewrite(&far, &near, &[("+string", "+ReJSON-RL")]).unwrap();
    });
    assert_eq!(check_end(running.finish(), 0, "")["imported"], 1);
    expect(&mut cluster.nodes[0].redis_client(), r#"JSON.GET d .a -> "[1,2]"; PERSIST d -> 1"#);
}
