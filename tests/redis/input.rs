//! Input that is refused, long pipelines, and inline commands.

use crate::setup::{expect, start};
use meridian_harness::Scratch;
use meridian_harness::redis_server::RedisServer;
use meridian_harness::resp::{Connection, Frame, encode, encode_line};

#[test]
fn malformed_and_oversized_input_gets_a_protocol_error_without_waiting_for_more() {
    let scratch = Scratch::new("redis-malformed");
    let node = &start(&scratch, &[""]).nodes[0];
    let set = "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n";
    for input in [
        "SET k \"v\r\n",
        "SET k 'v'w\r\n",
        "\x16\x03\x01",
        &"x".repeat(70_000),
        &format!("Host: localhost\r\n\r\n{set}"),
        &format!("POST / HTTP/1.1\r\nHost: localhost\r\n\r\n{set}"),
        "*x\r\n",
        "*1\r\n:1\r\n",
        "*1\r\n*1\r\n",
        "*1\r\n$-1\r\n",
        &format!("*1\r\n$2\r\nPING\r\n{set}"),
        "*2147483647\r\n",
        "*99999999999999999999999\r\n",
        "*2\r\n$4\r\nECHO\r\n$16777217\r\n",
        "*1\r\n$18446744073709551615\r\n",
        &format!("*{}", "1".repeat(1_000)),
    ] {
        let mut connection = node.redis_client();
        connection.send(format!("\r\nPING\r\n{input}").as_bytes()).unwrap();
        assert_eq!(connection.receive().unwrap().to_string(), "PONG", "{input:?}");
        let reply = connection.receive().unwrap().to_string();
        assert!(reply.starts_with("-ERR Protocol error") && connection.is_closed(), "{input:?}: {reply}");
    }
    expect(&mut node.redis_client(), "DBSIZE -> 0");
}

#[test]
fn inline_commands_are_split_as_in_redis_and_a_web_page_sends_none() {
    let scratch = Scratch::new("redis-inline");
    let (node, redis) = (&start(&scratch, &[""]).nodes[0], RedisServer::start(&scratch));
    let lines = [
        r#"SET k "a b\x41\n\q\"""#,
        "  get\tk ",
        r"ECHO 'a\'b\n'",
        r#"ECHO a"b c""#,
        r#"ECHO """#,
        r#"ECHO "\xZZ\xff""#,
        "ECHO grün",
        "GET / HTTP/1.1",
    ];
    let [ours, theirs] = [node.redis(), redis.address()].map(|address| {
        let mut connection = Connection::open(address);
        connection.send(format!("{}\n", lines.join("\r\n\n")).as_bytes()).unwrap();
        lines.map(|_| connection.receive().unwrap())
    });
    assert_eq!(ours, theirs);
    for method in ["GET", "HEAD", "OPTIONS", "post"] {
        let mut page = node.redis_client();
        page.send(format!("{method} /a HTTP/1.1\r\nAccept: */*\r\nHost: a\r\n\r\nDEL k\r\n").as_bytes())
            .unwrap();
        while let Ok(reply) = page.receive() {
            assert!(matches!(reply, Frame::Error(_)), "{method}: {reply}");
        }
    }
    expect(&mut node.redis_client(), "EXISTS k -> 1");
}

#[test]
fn rare_commands_and_the_numbers_of_scripts_get_the_replies_of_redis_7_2() {
    let scratch = Scratch::new("redis-rare");
    let node = &start(&scratch, &[""]).nodes[0];
    let connection = &mut node.redis_client();
    // The replies are those of Redis 7.2.11.
    let numbers = "19.99=19.99 1700000000.123=1700000000.123 1e17=100000000000000000 2^62=4611686018427387904 \
        2^63=9223372036854776000 1e19=1e+19 1.5e25=1.5e+25 1e-7=1e-7 1e-6=0.000001 0.00001234=1.234e-5 \
        0.001234567=0.001234567 12345.6789012=1.23456789012e+4 1/3=0.3333333333333333 1/0=inf -0.0=0 -1.5=-1.5";
    for (number, text) in numbers.split(' ').filter_map(|pair| pair.split_once('=')) {
        expect(connection, &format!(r#"EVAL return(server.call('echo',{number})) 0 -> "{text}""#));
    }
    expect(
        connection,
        r#"EVAL return{double=19.99} 0 -> "19.99"; EVAL return(redis.call('incrby','n',1e17)) 0 -> 100000000000000000;
        EVAL return(redis.call('wait',1,0)) 0 -> 0; EVAL return(redis.call('wait',1,-1)) 0 -> -ERR timeout is negative…;
        MULTI; WAIT 1 0; UNSUBSCRIBE; PING; EXEC -> [0, ["unsubscribe", nil, 0], PONG];
        SET b a; WATCH b; BITFIELD b SET u8 0 97; MULTI; PING; EXEC -> [PONG];
        WATCH b; BITFIELD b SET u8 0 1 SET u8 0 97; MULTI; PING; EXEC -> *nil;
        READONLY -> -ERR This instance has cluster support disabled; ROLE -> ["master", 0, []]; LATENCY LATEST -> [];
        MEMORY USAGE none -> nil; MEMORY USAGE n SAMPLES -1 -> -ERR syntax error;
        MEMORY USAGE -> -ERR wrong number of arguments for 'memory|usage' command;
        SLOWLOG GET -2 -> -ERR count should be greater than or equal to -1; KEYSPACE -> -ERR unknown command…;
        CLIENT LIST TYPE x -> -ERR Unknown client type 'x'; CLIENT LIST ID x -> -ERR Invalid client ID;
        HELLO 3; SUBSCRIBE a; HELLO 3 -> {…; HELLO 3 AUTH a b -> -ERR a subscriber…;
        MULTI; UNSUBSCRIBE; EXEC; PUBLISH a x -> 0"#,
    );
    let refused = connection.call(&["CLIENT", "SETINFO", "lib-name", "a b"]).to_string();
    assert_eq!(refused, "-ERR lib-name cannot contain spaces, newlines or special characters.");
}

#[test]
fn unsupported_commands_and_exceeded_limits_say_so_and_change_nothing() {
    let scratch = Scratch::new("redis-refused");
    let node = &start(&scratch, &[""]).nodes[0];
    let connection = &mut node.redis_client();
    let refused = "XGROUP CREATE k g 0; XACK k g 1-1; LCS k l; GEOADD k 1 1 m; \
        CLIENT TRACKING ON REDIRECT 1; CONFIG SET maxmemory 1";
    for command in refused.split("; ") {
        let reply = connection.say(command);
        assert!(reply.starts_with("-ERR") && reply.contains("support"), "{command}: {reply}");
    }
    expect(connection, "MULTI; SET k 1; LCS k l -> -ERR…; EXEC -> -EXECABORT…");
    let (long, huge) = ("x".repeat(4_097), "x".repeat(9 << 20));
    for command in ["SET LONG 1", "SET  1", "MSET k 1 LONG 1", "SADD k m LONG", "HSET k f 1 LONG 1"] {
        expect(connection, &format!("{} -> -ERR…", command.replace("LONG", &long)));
    }
    expect(connection, &format!("MSET k 1 l {huge} -> -ERR…; HSET k f 1 g {huge} -> -ERR…"));
    let mut transaction = vec![format!("SET k {}", &huge[..900_000]); 20];
    transaction.insert(0, "MULTI".into());
    connection.pipeline(&transaction).unwrap();
    expect(connection, "EXEC -> -EXECABORT…; DBSIZE -> 0");
}

#[test]
fn a_client_may_send_a_long_pipeline_before_it_reads() {
    let scratch = Scratch::new("redis-pipeline");
    let node = &start(&scratch, &[""]).nodes[0];
    let (mut connection, text) = (node.redis_client(), "x".repeat(4_000));
    // Each direction has 40 MB, more than the buffers of the sockets.
    expect(&mut connection, &format!("SET {text} {text}"));
    connection.send(&[encode_line("INCR k"), encode(&["GET", &text])].concat().repeat(10_000)).unwrap();
    for count in 1..=10_000 {
        assert_eq!(connection.receive().unwrap(), Frame::Integer(count));
        assert_eq!(connection.receive().unwrap().text(), text);
    }
}
