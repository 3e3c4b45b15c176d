//! Access tokens and TLS.

use crate::setup::{expect, repeat_until, scan, start};
use meridian_harness::redis_server::program;
use meridian_harness::resp::{Connection, encode_line};
use meridian_harness::{Cluster, NodeProcess, Program, Scratch, ports};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::slice;
use std::time::{Duration, Instant};

/// Sends a request with the node's `admin.token`, and returns the answer.
pub(crate) fn administer(node: &NodeProcess, method: &str, target: &str, body: &str) -> Value {
    let answer = node.request_as_admin(method, target, body).expect("the node answers");
    assert!(answer.status < 300, "{}", answer.text());
    answer.json()
}

/// Creates a token, and returns its secret.
pub(crate) fn issue(node: &NodeProcess, token: &Value) -> String {
    administer(node, "POST", "/v1/tokens", &token.to_string())["token"].as_str().expect("a secret").into()
}

/// Creates a token for database 0, and returns its secret.
pub(crate) fn create(node: &NodeProcess, name: &str, allow: &[&str], prefix: &str) -> String {
    let token = json!({"name": name, "allow": allow, "buckets": ["redis-0"], "prefix": prefix});
    issue(node, &token)
}

/// Creates the token `app` with so many requests a second, and returns its secret.
fn create_with_rate(node: &NodeProcess, rate: u32) -> String {
    let token = json!({"name": "app", "allow": ["read", "write"], "buckets": ["*"], "rate": rate});
    issue(node, &token)
}

pub(crate) fn log_in(node: &NodeProcess, secret: &str) -> Connection {
    let mut connection = Connection::open(node.redis());
    repeat_until(&mut connection, &format!("AUTH {secret}"), "OK");
    repeat_until(&mut connection, "EXISTS app/none", "0");
    connection
}

/// Checks what a token for the keys `app/…` of database 0 can do.
fn check_prefix(app: &mut Connection) {
    expect(app, r#"SET app/k 1; EVAL return(redis.call('GET','app/k')) 0 -> "1"; PUBLISH app/c x -> 0"#);
    let refused = "GET secret; SET secret 1; MGET app/k secret; MSET app/k 2 secret 2; DEL app/k secret; \
        EXISTS secret; TTL secret; RENAME secret app/k; RENAME app/k secret; SUNION app/s secret; \
        SMOVE app/s secret m; WATCH secret; FLUSHDB; FLUSHALL; PUBLISH secret x; SUBSCRIBE secret; \
        PSUBSCRIBE *";
    refused.split("; ").for_each(|command| expect(app, &format!("{command} -> -NOPERM…")));
    for call in ["'GET','secret'", "'SET','secret',2", "'FLUSHDB'", "'PUBLISH','secret','x'"] {
        let reply = app.say(&format!("EVAL return(redis.call({call})) 0"));
        assert!(reply.starts_with("-NOPERM"), "{call}: {reply}");
    }
    let replies = app.pipeline(&["MULTI", "GET secret", "EXEC"]).expect("the node replies");
    assert!(replies.iter().any(|reply| reply.to_string().contains("NOPERM")), "{replies:?}");
    for listing in ["KEYS *", "SCAN 0 COUNT 1000", "EVAL return(redis.call('KEYS','*')) 0"] {
        let reply = app.say(listing);
        assert!(!reply.contains("secret"), "{listing}: {reply}");
    }
    expect(app, r#"KEYS app/* -> ["app/k"]; GET app/k -> "1""#);
    assert_eq!(scan(slice::from_mut(app), "SCAN CURSOR MATCH app/*"), ["app/k"]);
    expect(app, "SELECT 1; GET app/k -> -NOPERM…; SET app/k 1 -> -NOPERM…; KEYS app/* -> -NOPERM…");
    // A MULTI that has failed still checks each command in its own database.
    expect(app, "MULTI; GET app/k -> -NOPERM…; GET app/k -> -NOPERM…; SELECT 0; GET app/k -> QUEUED");
    expect(app, "EXEC -> -EXECABORT…; SELECT 0");
}

#[test]
fn a_token_reaches_only_its_keys_until_it_is_revoked() {
    let scratch = Scratch::new("redis-tokens");
    let cluster = Cluster::build(scratch.path()).nodes(1).gateway("g1").options(&["--require-token"]).redis();
    let [data, gateway] = &cluster.start().unwrap().nodes[..] else { unreachable!() };
    let mut owner = log_in(data, &create(data, "owner", &["read", "write"], ""));
    expect(&mut owner, "SET secret 42");
    let reader = create(data, "reader", &["read"], "");
    for node in [data, gateway] {
        let secret = create(data, "app", &["read", "write"], "app/");
        let mut app = log_in(node, &secret);
        check_prefix(&mut app);
        expect(
            &mut log_in(node, &reader),
            r#"GET secret -> "42"; EVAL return(redis.call('GET','secret')) 0 -> "42"; DEL secret -> -NOPERM…;
            GETEX secret EX 9 -> -NOPERM…; EVAL redis.call('INCR','secret') 0 -> -NOPERM…"#,
        );
        let steps = r#"GET app/k -> -NOAUTH…; HELLO 3 -> -NOAUTH…; AUTH wrong -> -WRONGPASS…;
            HELLO 3 AUTH ada wrong -> -WRONGPASS…; EVAL return(1) 0 -> -NOAUTH…; SUBSCRIBE app/c -> -NOAUTH…;
            HELLO 3 AUTH ada SECRET -> {…; GET app/none -> null; RESET; GET app/k -> -NOAUTH…;
            AUTH ada SECRET -> OK; GET app/k -> "1""#;
        expect(&mut Connection::open(node.redis()), &steps.replace("SECRET", &secret));

        let mut subscriber = log_in(node, &secret);
        expect(&mut subscriber, "SUBSCRIBE app/news");
        assert_eq!(administer(data, "DELETE", "/v1/tokens/app", "")["unconfirmed"], json!([]));
        expect(&mut owner, "PUBLISH app/news later");
        // The node may close the connections of a revoked token.
        for reply in app.pipeline(&["SET app/k 2"]).into_iter().flatten().chain(subscriber.receive()) {
            assert!(reply.to_string().starts_with("-NOAUTH"), "{reply}");
        }
        expect(&mut Connection::open(node.redis()), &format!("AUTH {secret} -> -WRONGPASS…"));
        expect(&mut owner, r#"MGET secret app/k -> ["42", "1"]"#);
    }
}

#[test]
fn a_revoked_token_runs_no_command_gets_no_message_and_loses_its_connections() {
    let scratch = Scratch::new("redis-revoked");
    let node = &start(&scratch, &[""]).nodes[0];
    let (mut owner, secret) = (node.redis_client(), create(node, "app", &["read", "write"], ""));
    let [mut app, mut idle, mut waiting, mut renewed, mut behind] = [(); 5].map(|()| log_in(node, &secret));
    let mut reader = log_in(node, &create(node, "reader", &["read"], ""));
    expect(&mut reader, "SCRIPT LOAD return(1); SCRIPT FLUSH -> -NOPERM…");
    let monitor = issue(node, &json!({"name": "monitor", "allow": ["monitor"], "rate": 2}));
    let mut monitoring = Connection::open(node.redis());
    expect(&mut monitoring, &format!("AUTH {monitor}; SCRIPT LOAD return(2)"));
    let replies = monitoring.pipeline(&["INFO server"; 50]).unwrap();
    assert!(replies.iter().any(|reply| reply.to_string().starts_with("-TRYAGAIN")), "INFO has a rate");
    waiting.send(&encode_line("WAIT 9 0")).unwrap();
    expect(&mut behind, "SUBSCRIBE news");
    (0..16).for_each(|_| drop(owner.call(&["PUBLISH", "news", &"x".repeat(500_000)])));

    let next = create(node, "next", &["read"], "");
    administer(node, "DELETE", "/v1/tokens/app", "");
    expect(&mut renewed, &format!("AUTH {next}"));
    for command in
        ["SCRIPT FLUSH", "SCRIPT LOAD return(3)", "INFO", "CONFIG GET *", "CLIENT ID", "MULTI", "EVALSHA 0 0"]
    {
        expect(&mut app, &format!("{command} -> -NOAUTH…"));
    }
    expect(&mut owner, "PUBLISH news later");
    // The node may have closed the connection.
    let _closed = behind.send(&encode_line("UNSUBSCRIBE"));
    while let Ok(reply) = behind.receive() {
        assert!(!reply.to_string().contains("later"));
    }
    assert!(idle.is_closed() && waiting.is_closed() && app.is_closed());
    expect(&mut renewed, "GET k -> nil");
}

#[test]
fn a_multi_counts_once_for_the_rate_and_waits_end_with_their_token() {
    let scratch = Scratch::new("redis-waiting-token");
    let node = &start(&scratch, &[""]).nodes[0];
    let (secret, mut http) = (&create_with_rate(node, 10), node.client().unwrap());
    let mut app = log_in(node, secret);
    expect(&mut app, &format!("MULTI; {} EXEC; LLEN l -> 100", "RPUSH l a;".repeat(100)));
    app.send(&encode_line("BLPOP none 0")).unwrap();
    let head = format!("host: localhost\r\nauthorization: Bearer {secret}\r\n\r\n");
    http.send(format!("GET /v1/kv/redis-0/x?after=0&wait=60s HTTP/1.1\r\n{head}").as_bytes()).unwrap();
    node.wait_for_metric("meridian_waiting_clients", |count| count == 2);
    administer(node, "DELETE", "/v1/tokens/app", "");
    assert!(app.receive().unwrap().to_string().starts_with("-NOAUTH"));
    assert_eq!(http.answer(false).unwrap().status, 401);
}

#[test]
fn a_rate_slows_a_queue_database_down_and_refuses_nothing() {
    let scratch = Scratch::new("redis-queue-rate");
    let node = &start(&scratch, &[""]).nodes[0];
    let mut worker = log_in(node, &create_with_rate(node, 20));
    expect(&mut worker, "SELECT 16");
    let began = Instant::now();
    let round = ["MULTI", "RPUSH l a", "EXEC", "BLPOP l 0", "INCR done"];
    worker.send(&round.map(encode_line).concat().repeat(20)).unwrap();
    for line in round.repeat(20) {
        let reply = worker.receive().unwrap().to_string();
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    }
    expect(&mut worker, "LLEN l -> 0; INCR done -> 21");
    assert!(began.elapsed() >= Duration::from_secs(2), "only 20 of 62 commands may come at once");
}

#[test]
fn timed_a_command_that_waits_for_its_rate_does_not_outlive_its_token() {
    let scratch = Scratch::new("redis-rate-revoked");
    let node = &start(&scratch, &[""]).nodes[0];
    let mut owner = node.redis_client();
    expect(&mut owner, "SELECT 16");
    repeat_until(&mut owner, "GET done", "nil");
    let mut worker = log_in(node, &create_with_rate(node, 1));
    repeat_until(&mut worker, "SELECT 16", "OK");
    worker.send(&encode_line("INCR done").repeat(2)).unwrap();
    assert_eq!(worker.receive().unwrap().to_string(), "1");
    administer(node, "DELETE", "/v1/tokens/app", "");
    assert!(worker.is_closed());
    expect(&mut owner, r#"GET done -> "1""#);
}

#[test]
fn connections_and_watches_leave_room_for_requests_and_backups() {
    let scratch = Scratch::new("redis-crowd");
    let node = &start(&scratch, &["--http-connections-max=20 --shards=1"]).nodes[0];
    node.wait_for_metric("meridian_redis_connections", |open| open == 0);
    let _connections = [(); 12].map(|()| node.redis_client());
    let watch = || {
        let mut client = node.client().unwrap();
        client.send(b"GET /v1/watch/b HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
        (client.answer(true).unwrap().status, client)
    };
    let watches = [(); 6].map(|()| watch());
    assert!(watches.iter().all(|(status, _)| *status == 200) && watch().0 == 503);
    assert!(Connection::open(node.redis()).receive().unwrap().to_string().contains("max number of clients"));
    assert_eq!(node.get("/v1/kv/b/k").unwrap().status, 404);
    node.cli(&["backup", "--timeout=60s", "--to"]).arg(scratch.path().join("backup")).run().unwrap();
}

#[test]
fn the_port_takes_tls_and_can_require_it() {
    let scratch = Scratch::new("redis-tls");
    let https = format!("--https={}", ports::unused().unwrap());
    let node = &mut start(&scratch, &[&https]).nodes[0];
    let port = node.redis().port().to_string();
    let increment = program("redis-cli")
        .words(&format!("-h 127.0.0.1 -p {port} --tls --cacert"))
        .arg(scratch.path().join("home/meridian/development/ca.pem"))
        .words("INCR k");
    expect(&mut node.redis_client(), "SET k 1");
    assert_eq!(increment.run().unwrap(), "2\n");
    let handshake = Program::new("openssl").words(&format!("s_client -alpn redis -connect 127.0.0.1:{port}"));
    assert!(handshake.run().unwrap().contains("No ALPN negotiated"));

    node.terminate().unwrap();
    node.add_option("--redis-require-tls", "true");
    node.restart().unwrap();
    let mut plain = Connection::open(node.redis());
    let reply = plain.say("INCR k");
    assert!(reply.starts_with('-') && reply.contains("TLS") && plain.is_closed(), "{reply}");
    assert_eq!(increment.run().unwrap(), "3\n");
}

/// The examples of the fuzzer have every command.
#[test]
fn a_token_that_may_only_write_gets_no_stored_text() {
    let scratch = Scratch::new("redis-write-only");
    let node = &start(&scratch, &["--shards=1"]).nodes[0];
    let secret = issue(node, &json!({"name": "writer", "allow": ["write"], "buckets": ["*"]}));
    let mut writer = Connection::open(node.redis());
    repeat_until(&mut writer, &format!("AUTH {secret}"), "OK");
    let mut telling = BTreeSet::new();
    for example in include_str!("../kit/decoders/commands.txt").split("\n\n") {
        expect(&mut writer, "SELECT 0; FLUSHDB");
        for line in example.lines().filter(|line| !line.starts_with("EVAL")) {
            writer.send(format!("{line}\r\n").as_bytes()).unwrap();
            let reply = writer.receive().unwrap().to_string();
            if !reply.starts_with('-') && reply.contains('"') {
                telling.extend(line.split(' ').next());
            }
        }
    }
    // These read no key, or answer with the result of their own write, as INCR does.
    let own = ["ECHO", "HINCRBYFLOAT", "INCRBYFLOAT", "JSON.NUMINCRBY", "TIME", "XADD", "ZADD", "ZINCRBY"];
    assert_eq!(telling, own.into());
}
