//! Input that is refused, long pipelines, and the tools of Redis.

use crate::setup::{expect, start};
use meridian_harness::Scratch;
use meridian_harness::redis_server::program;
use meridian_harness::resp::{Frame, encode, encode_line};

#[test]
fn malformed_and_oversized_input_gets_a_protocol_error_without_waiting_for_more() {
    let scratch = Scratch::new("redis-malformed");
    let node = &start(&scratch, &[""]).nodes[0];
    let set = "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n";
    for input in [
        "SET k v\r\n",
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
fn unsupported_commands_and_exceeded_limits_say_so_and_change_nothing() {
    let scratch = Scratch::new("redis-refused");
    let node = &start(&scratch, &[""]).nodes[0];
    let connection = &mut node.redis_client();
    let refused = "LPUSH k v; BLPOP k 0; XADD k * f v; ZADD k 1 m; BZPOPMIN k 0; INCRBYFLOAT k 1.5; \
        HINCRBYFLOAT k f 1.5; CLIENT TRACKING ON; CONFIG SET notify-keyspace-events KEA";
    for command in refused.split("; ") {
        let reply = connection.say(command);
        assert!(reply.starts_with("-ERR") && reply.contains("support"), "{command}: {reply}");
    }
    expect(connection, "MULTI; SET k 1; LPUSH l v -> -ERR…; EXEC -> -EXECABORT…");
    let (long, huge) = ("x".repeat(4_097), "x".repeat(3 << 20));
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

#[test]
fn redis_cli_and_redis_benchmark_work() {
    let scratch = Scratch::new("redis-tools");
    let node = &start(&scratch, &[""]).nodes[0];
    let run = |name: &str, arguments: &str| {
        let address = ["-h", "127.0.0.1", "-p", &node.redis().port().to_string()];
        let output = program(name).args(address).args(arguments.split(' ')).output().unwrap();
        assert!(output.status.success() && output.stderr.is_empty(), "{name} {arguments}: {output:?}");
        output.stdout
    };
    assert_eq!(run("redis-cli", "-n 2 HSET user name Ada"), "1\n");
    assert_eq!(run("redis-cli", "-n 2 -3 --no-raw HGETALL user"), "1# \"name\" => \"Ada\"\n");
    assert_eq!(run("redis-cli", "-n 2 --scan"), "user\n");
    assert!(run("redis-cli", "-n 2 --bigkeys").contains("1 hashs with 1 fields"));
    let table =
        run("redis-benchmark", "--csv -c 4 -n 400 -P 4 -t ping_inline,set,get,incr,sadd,hset,spop,mset");
    assert_eq!(table.lines().count(), 9, "{table}");
    let count: u64 = run("redis-cli", "GET counter:__rand_int__").trim().parse().unwrap();
    assert!(count >= 400, "{count}");
}

#[test]
fn the_commands_in_the_readme_print_what_it_shows() {
    let scratch = Scratch::new("redis-readme");
    let cluster = start(&scratch, &["--region=eu", "--region=us"]);
    let block = include_str!("../../README.md").split("```").find(|block| block.contains("$ redis-cli"));
    let steps: Vec<&str> = block.unwrap().split("$ redis-cli -p 768").skip(1).collect();
    assert_eq!(steps.len(), 3);
    for step in steps {
        let (line, printed) = step.split_once('\n').unwrap();
        let (node, words) = line.split_once(' ').unwrap();
        let port = cluster.nodes[node.parse::<usize>().unwrap()].redis().port().to_string();
        let options = ["--no-raw", "-h", "127.0.0.1", "-p", &port];
        let output = program("redis-cli").args(options).args(words.split(' ')).output().unwrap();
        assert_eq!(output.stdout, printed, "{line}");
        cluster.wait_converged().unwrap();
    }
}
