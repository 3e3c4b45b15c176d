//! `meridian import redis://…` from a real Redis.

use crate::setup::{expect, numbered, wait_for};
use meridian_tests::process::{Scratch, binary, wait_until};
use meridian_tests::redis::{self, PATIENCE, RedisServer};
use meridian_tests::resp::Connection;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command};

/// The rights that docs/redis.md asks for. Without PEXPIRETIME, the source looks like Redis 6.
const READER: &str = "ACL SETUSER reader on >hidden@%/ ~* &* +@read +ping +select +info +time +multi +exec \
    +psubscribe +config|get -pexpiretime";

/// A running import. It is killed on drop.
struct ImportProcess {
    child: Child,
    files: [PathBuf; 2],
}

impl ImportProcess {
    fn start(scratch: &Scratch, arguments: &str) -> ImportProcess {
        let files = ["out", "err"].map(|name| scratch.path().join(name));
        let [out, err] = files.each_ref().map(|file| File::create(file).expect("a writable directory"));
        let mut command = Command::new(binary());
        command.env_clear().arg("import").args(arguments.split(' ')).arg("--timeout=60s");
        ImportProcess { child: command.stdout(out).stderr(err).spawn().expect("it starts"), files }
    }

    fn said(&self) -> String {
        fs::read_to_string(&self.files[1]).expect("it was created")
    }

    fn following(self) -> ImportProcess {
        wait_until(PATIENCE, || self.said().contains("until Ctrl-C"), || self.said());
        self
    }

    /// Waits for the exit code and a message, and returns the summary.
    #[track_caller]
    fn ends(&mut self, code: i32, message: &str) -> Value {
        wait_until(
            PATIENCE,
            || self.child.try_wait().expect("a child").is_some(),
            || "the import goes on".into(),
        );
        let said = self.said();
        assert_eq!(self.child.wait().expect("a child").code(), Some(code), "{said}");
        assert!(said.contains(message) && !said.contains("hidden") && !said.contains('\x1b'), "{said}");
        serde_json::from_slice(&fs::read(&self.files[0]).expect("it was created")).unwrap_or_default()
    }
}

impl Drop for ImportProcess {
    fn drop(&mut self) {
        self.child.kill().and_then(|()| self.child.wait()).expect("a child");
    }
}

#[test]
fn an_import_copies_a_live_redis_and_follows_its_changes() {
    let scratch = Scratch::new("redis-import");
    let (server, cluster) = (RedisServer::start(&scratch), redis::start(&scratch, &[""]));
    let (mut source, mut target) = (Connection::open(server.address()), redis::connect(&cluster.nodes[0]));
    let (from, to) = (server.address(), format!("--to redis://{}", cluster.nodes[0].redis()));
    expect(&mut source, READER);
    copies(&scratch, &format!("redis://{from} {to}"), &mut source, &mut target);

    let reader = format!("redis://reader:hidden%40%25%2F@{from}");
    for (arguments, code, message) in [
        (format!("{reader} {to} --follow"), 1, "run `CONFIG SET notify-keyspace-events EA`"),
        (format!("redis://reader:hidden@{from} {to}"), 1, "refuses the user or the password"),
        (format!("{reader} --to redis://{from}"), 1, "the same server"),
        (format!("{reader} --to redis://{}", cluster.nodes[0].address()), 1, "check the port"),
        (format!("redis://{} --to redis://{from}", cluster.nodes[0].redis()), 1, "it is a Meridian node"),
        (format!("{reader}/0 {to}/16"), 1, "cannot use database 16"),
        (format!("{reader}/first {to}"), 2, "the database is not a number"),
        (format!("{reader} {reader}"), 2, "--to redis://NODE"),
    ] {
        ImportProcess::start(&scratch, &arguments).ends(code, message);
    }

    let follow = || ImportProcess::start(&scratch, &format!("{reader}/3 {to}/5 --follow")).following();
    expect(&mut source, "CONFIG SET notify-keyspace-events EA; SELECT 3; MSET a 1 b 2 c 3 d 4");
    let mut import = follow();
    expect(&mut target, r#"SELECT 5; MGET a b other -> ["1", "2", "3"]"#);
    let time: i64 = target.say("PEXPIRETIME other").parse().unwrap();
    assert!((time - 4_000_000_000_000).abs() < 1000, "{time}");
    expect(&mut source, "INCR a; DEL b; RENAME c e; DEL d; HSET d f v; PEXPIRE other 1");
    wait_for(&mut target, "MGET a b c e other", r#"["2", nil, nil, "3", nil]"#);
    expect(&mut source, "SET last 1");
    kill_process(Pid::from_child(&import.child), Signal::INT).unwrap();
    assert_eq!(import.ends(0, "")["imported"], 5);
    expect(&mut target, r#"KEYS * -> ["a", "d", "e", "last"]; HGETALL d -> ["f", "v"]"#);

    for loss in ["CLIENT KILL TYPE pubsub", "FLUSHDB", "CONFIG SET notify-keyspace-events K"] {
        let mut import = follow();
        expect(&mut source, loss);
        import.ends(1, "notifications were lost");
    }
    expect(&mut source, "CONFIG SET notify-keyspace-events KA");
    let mut import = follow();
    expect(&mut source, "SET by__:channel 1");
    wait_for(&mut target, "EXISTS by__:channel", "1");
    drop(server);
    import.ends(1, "closed the connection");
}

/// Imports keys of all types and sizes twice.
fn copies(scratch: &Scratch, arguments: &str, source: &mut Connection, target: &mut Connection) {
    let (long, large) = ("k".repeat(4097), "v".repeat((1 << 20) + 1));
    let steps = format!(
        "SELECT 3; SET other 3 PXAT 4000000000000; SELECT 0; MSET {}; HSET hash a 1 b 2; HSET paged {}; \
         SADD parts {}; PEXPIREAT hash 4000000000001; PEXPIREAT parts 4000000000002; \
         RPUSH list\x1b[2J 1; ZADD ranks 1 a; XADD log * a 1; SET {long} 1; SADD long {long}; \
         SET large {large}; HSET half a 1 b {large}",
        numbered("key# #", 1500),
        numbered("field# #", 1500),
        numbered("m#", 21_000),
    );
    expect(source, &steps);
    source.call(&[&b"SADD"[..], b"\xff\0", b"\xfe", b""]);
    expect(target, "SET hash string; HSET paged stale 1; SET key1 old EX 1000; SET untouched 1");
    for _ in 0..2 {
        let mut import = ImportProcess::start(scratch, arguments);
        let summary = import.ends(1, "skipped `list\\u{1b}[2J` of database 0: unsupported type: list");
        assert_eq!([&summary["imported"], &summary["skipped"]], [&json!(1505), &json!(7)]);
        for name in ["`ranks`", "`log`", "kkk…`", "`long`", "`large`", "`half`"] {
            assert!(import.said().contains(name), "{}", import.said());
        }
        let strings = format!("MGET {}", numbered("key#", 1500));
        let fields = format!("HMGET paged stale {}", numbered("field#", 1500));
        let times = ["PEXPIRETIME hash", "PEXPIRETIME parts", "PEXPIRETIME key1"];
        for read in [&strings, &fields, "HGETALL hash", "SCARD parts"].into_iter().chain(times) {
            assert_eq!(target.ask(read), source.ask(read), "{read:.30}");
        }
        let mut members = target.call(&[&b"SMEMBERS"[..], b"\xff\0"]).items().to_vec();
        members.sort();
        assert_eq!(members.iter().map(ToString::to_string).collect::<Vec<_>>(), [r#""""#, r#""\xfe""#]);
        expect(target, "DBSIZE -> 1505; SELECT 3; PEXPIRETIME other -> 4000000000000; SELECT 0");
    }
}
