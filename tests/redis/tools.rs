//! The tools of Redis, HAProxy and the Prometheus exporter, with their usual settings.

use crate::setup::{expect, numbered, spread, start};
use meridian_harness::http::Client;
use meridian_harness::redis_server::{program, unpacked};
use meridian_harness::resp::Connection;
use meridian_harness::{NodeProcess, Program, Scratch, ports, wait_until};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;
use std::{env, fs};

/// Names a program that `make check` has unpacked, or else one in the search path.
fn tool(variable: &str, name: &str) -> Program {
    unpacked(Path::new(&env::var(variable).ok().filter(|path| !path.is_empty()).unwrap_or(name.into())))
}

fn redis_cli(node: &NodeProcess, arguments: &str) -> Program {
    program("redis-cli").words(&format!("-h 127.0.0.1 -p {} {arguments}", node.redis().port()))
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
    let table = run("redis-benchmark", "--csv -c 4 -n 400 -P 4");
    assert!(["SPOP", "ZPOPMIN", "LRANGE_600", "MSET"].iter().all(|name| table.contains(name)), "{table}");
    let count: u64 = run("redis-cli", "GET counter:__rand_int__").trim().parse().unwrap();
    assert!(count >= 400, "{count}");
}

#[test]
fn pipe_stat_and_memkeys_show_the_keys_of_spread_data() {
    let scratch = Scratch::new("redis-cli");
    let node = &spread(&scratch).nodes[0];
    let lines: String = (0..500).map(|key| format!("SET key:{key:03} \"a value\"\n")).collect();
    let piped = redis_cli(node, "--pipe").input(&lines).run().unwrap();
    assert!(piped.contains("errors: 0, replies: 500"), "{piped}");
    let connection = &mut node.redis_client();
    expect(connection, &format!("HSET h {}; SADD s ab cd", numbered("f# 0123456789", 10)));
    let sizes = redis_cli(node, "--memkeys").run().unwrap();
    for line in ["500 strings with 7000 bytes", "1 hashs with 121 bytes", "1 sets with 5 bytes"] {
        assert!(sizes.contains(line), "{sizes}");
    }
    let members: Vec<_> = (1_000..3_000).map(|member| member.to_string()).collect();
    expect(connection, &format!("SADD s {}; SREM s ab cd; MEMORY USAGE s -> 8001", members.join(" ")));
    expect(connection, "MEMORY USAGE s SAMPLES 0 -> 8001; EXPIRE s 1000; EXPIRE h 3000");
    let keyspace = connection.ask("INFO keyspace").text();
    let (_, mean_ms) = keyspace.trim_end().split_once("db0:keys=502,expires=2,avg_ttl=").expect(&keyspace);
    assert!((1_800_000..=2_000_000).contains(&mean_ms.parse().unwrap()), "{keyspace}");

    // Without a terminal, the tool writes its lines only when its buffer is full.
    let mut stat = redis_cli(node, "--stat -i 0.01").start().unwrap();
    let line = (0..3).map(|_| stat.line().unwrap()).last().unwrap();
    let columns: Vec<&str> = line.split_whitespace().collect();
    assert!(columns[0] == "502" && columns[1].ends_with('M') && !line.contains('-'), "{line}");
    assert!(columns[4].parse::<u64>().unwrap() > 1_500, "{line}");
}

#[test]
fn haproxy_uses_the_nodes_that_run_as_documented() {
    let scratch = Scratch::new("haproxy");
    let mut cluster = start(&scratch, &["", ""]);
    let [address, http] = [(); 2].map(|()| ports::unused().unwrap());
    let page = include_str!("../../docs/proxies.md");
    let documented = page.split("```haproxy\n").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
    let configuration = documented
        .replace("127.0.0.1:6379", &address.to_string())
        .replace("127.0.0.1:8080", &http.to_string())
        .replace("127.0.0.1:7480", &cluster.nodes[0].address().to_string())
        .replace("127.0.0.1:7481", &cluster.nodes[1].address().to_string())
        .replace("127.0.0.1:7680", &cluster.nodes[0].redis().to_string())
        .replace("127.0.0.1:7681", &cluster.nodes[1].redis().to_string());
    let path = scratch.path().join("haproxy.cfg");
    fs::write(&path, format!("global\n    maxconn 100\n{configuration}")).unwrap();
    let mut haproxy = tool("HAPROXY", "haproxy").words("-db -f").arg(&path).start().unwrap();
    haproxy.wait_listening(address).unwrap();
    for node in &cluster.nodes {
        // QUIT is the last step of a check.
        let is_checked = || node.redis_client().say("INFO commandstats").contains("cmdstat_quit");
        wait_until(is_checked, || haproxy.log());
    }
    let port = |_| {
        let info = Connection::open(address).ask("INFO server");
        info.text().lines().find(|line| line.starts_with("tcp_port:")).unwrap().to_owned()
    };
    assert!((0..8).map(port).all(|later| later == port(0)), "a client reaches several nodes");
    // The node that has the clients falls silent.
    let silent = usize::from(port(0) == format!("tcp_port:{}", cluster.nodes[1].redis().port()));
    let mut waiting = TcpStream::connect(address).unwrap();
    waiting.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    waiting.write_all(b"PING\r\n").unwrap();
    waiting.read_exact(&mut [0; 7]).unwrap();
    cluster.nodes[silent].freeze().unwrap();
    assert_eq!(waiting.read(&mut [0]).expect("the connection is closed"), 0);
    haproxy.wait_for_log(&format!("Server http/n{} is DOWN", silent + 1));
    for _ in 0..4 {
        let answer = Client::connect(http).unwrap().request("PUT", "/v1/kv/b/k", &[], b"v").unwrap();
        assert_eq!(answer.status, 204, "{}", answer.text());
    }
    cluster.nodes[silent].go_on().unwrap();
    haproxy.wait_for_log(&format!("Server redis/n{} is UP", silent + 1));
    let downs = || haproxy.log().matches(&format!("Server redis/n{} is DOWN", silent + 1)).count();
    let before = downs();
    cluster.nodes[silent].terminate().unwrap();
    wait_until(|| downs() > before, || haproxy.log());
    (1..=4).for_each(|count| expect(&mut Connection::open(address), &format!("INCR k -> {count}")));
}

#[test]
fn the_exporter_shows_true_figures_at_a_gateway() {
    let scratch = Scratch::new("redis-exporter");
    let gateway = &start(&scratch, &["", "--gateway"]).nodes[1];
    let connection = &mut gateway.redis_client();
    expect(
        connection,
        "SET a 1; SET b 1 EX 600; MGET a b c; GET d; SADD a m -> -WRONGTYPE…; SELECT 3; SET a 1",
    );
    let address = ports::unused().unwrap();
    let options = format!("-redis.addr redis://{} -web.listen-address {address}", gateway.redis());
    let mut exporter = tool("EXPORTER", "prometheus-redis-exporter").words(&options).start().unwrap();
    exporter.wait_listening(address).unwrap();
    let scrape =
        || Program::new("curl").words(&format!("-sS --noproxy * http://{address}/metrics")).run().unwrap();
    let expected = r#"up 1; db_keys{db="db0"} 2; db_keys_expiring{db="db0"} 1; db_keys{db="db3"} 1;
        keyspace_hits_total 2; keyspace_misses_total 2; commands_total{cmd="set"} 3; connected_clients 2;
        commands_failed_calls_total{cmd="sadd"} 1; errors_total{err="WRONGTYPE"} 1; blocked_clients 0"#;
    let has_all =
        |text: String| expected.split(';').all(|line| text.contains(&format!("\nredis_{}\n", line.trim())));
    wait_until(|| has_all(scrape()), scrape);
    let text = scrape();
    for name in ["memory_used_bytes", "cpu_user_seconds_total", "net_input_bytes_total", "slowlog_length"] {
        assert!(text.contains(&format!("\nredis_{name} ")), "{name}: {text}");
    }
    assert!(!exporter.log().contains("level=error"), "{}", exporter.log());
}
