//! Redis commands as the operator sees them: in the logs, the metrics, the load and SLOWLOG.

use crate::access::{administer, create, issue, log_in};
use crate::setup::{expect, repeat_until, start};
use meridian_harness::resp::{Connection, Frame, encode_line};
use meridian_harness::{Cluster, NodeProcess, Scratch, conditions, wait_until};
use serde_json::{Value, json};
use std::time::Duration;

/// Starts a node whose syncs are slow.
fn slow_node(scratch: &Scratch, options: &[&str]) -> Cluster {
    let builder = Cluster::build(scratch.path()).nodes(1).options(options).redis();
    let cluster = conditions::start_with_disks(builder).expect("it starts");
    conditions::slow_disk(&cluster.nodes[0], Duration::from_millis(50), Duration::ZERO)
        .expect("it slows down");
    cluster
}

/// Returns the lines of a log, as `caller method path code` or `caller message subject outcome`.
fn logged(node: &NodeProcess, target: &str) -> Vec<String> {
    let lines: Vec<Value> = node.log().lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let describe = |line: &Value| {
        let line = if line["fields"].is_object() { &line["fields"] } else { line };
        let names = if line["outcome"].is_null() {
            "caller method path code"
        } else {
            "caller message subject outcome"
        };
        names.split(' ').filter_map(|name| line[name].as_str()).collect::<Vec<_>>().join(" ")
    };
    lines.iter().filter(|line| line["target"] == target).map(describe).collect()
}

fn results(node: &NodeProcess) -> [u64; 4] {
    let metric = |result| node.metric(&format!("meridian_redis_requests_total{{result=\"{result}\"}}"));
    ["ok", "error", "refused", "failed"].map(|result| metric(result).expect("a metric"))
}

fn monitor(node: &NodeProcess, rate: Option<u32>) -> String {
    let token = json!({"name": format!("monitor{}", rate.unwrap_or(0)), "allow": ["monitor"], "rate": rate});
    issue(node, &token)
}

#[test]
fn refusals_and_flushes_are_audited_and_each_command_is_logged_without_its_values() {
    let scratch = Scratch::new("redis-audit");
    let options = ["--require-token", "--log-requests", "--log-format=json", "--log=info"];
    let cluster = Cluster::build(scratch.path()).nodes(1).options(&options).redis().start().unwrap();
    let node = &cluster.nodes[0];
    let secret = create(node, "app", &["read", "write"], "");
    let app = &mut log_in(node, &secret);
    expect(&mut Connection::open(node.redis()), "GET k -> -NOAUTH…; AUTH hidden -> -WRONGPASS…");
    let steps = format!(
        "SET a\x1b\nb hidden; GEOADD l 1 1 hidden -> -ERR…; GET {secret}; FLUSHDB; MULTI; FLUSHDB; EXEC; SCRIPT FLUSH;
        EVAL redis.call('select',1)redis.call('get','k') 0 -> -NOPERM…; SELECT 2; SET k hidden -> -NOPERM…"
    );
    expect(app, &steps);
    let limited = &mut Connection::open(node.redis());
    expect(limited, &format!("AUTH {}", monitor(node, Some(1))));
    repeat_until(limited, "INFO server", "-TRYAGAIN");
    wait_until(|| logged(node, "request").iter().any(|line| line.ends_with("TRYAGAIN")), || node.log());
    let mut audited = logged(node, "audit");
    audited.retain(|line| !line.starts_with("administrator"));
    let expected = [
        "anonymous GET redis-0/k NOAUTH",
        "anonymous AUTH redis-0 WRONGPASS",
        "token:app flush redis-0 done",
        "token:app flush redis-0 done",
        "token:app flush scripts  done",
        "token:app EVAL redis-0 NOPERM",
        "token:app SET redis-2/k NOPERM",
        "token:monitor1 INFO redis-0 TRYAGAIN",
    ];
    assert_eq!(audited, expected);
    let requests = logged(node, "request");
    for line in [
        "SET redis-0/a\x1b\nb OK",
        "GEOADD redis-0 ERR",
        "GET redis-0/mdn_ OK",
        "FLUSHDB redis-0 QUEUED",
        "EXEC redis-0 OK",
    ] {
        assert!(requests.contains(&format!("token:app {line}")), "{line}: {requests:?}");
    }
    assert!(["hidden", &secret, "\x1b"].iter().all(|text| !node.log().contains(text)), "{}", node.log());
}

#[test]
fn the_metrics_tell_the_mistakes_of_clients_from_the_failures_of_the_cluster() {
    let scratch = Scratch::new("redis-metrics");
    let mut cluster = start(&scratch, &["", "--gateway"]);
    let connection = &mut cluster.nodes[1].redis_client();
    let figures = |node: &NodeProcess| {
        let times = ["read", "write"]
            .map(|kind| node.metric(&format!("meridian_redis_{kind}_seconds_count")).unwrap());
        [&results(node)[..], &times].concat()
    };
    let before = figures(&cluster.nodes[1]);
    connection.pipeline(&["INCR k"; 200]).unwrap();
    connection
        .pipeline(&["GET k", "SADD k m", "NOTHING", "AUTH x", "MULTI", "GET k", "INCR k", "EXEC"])
        .unwrap();
    let rise: Vec<u64> =
        figures(&cluster.nodes[1]).iter().zip(before).map(|(after, before)| after - before).collect();
    assert_eq!(rise, [205, 2, 1, 0, 1, 202]);
    expect(connection, "INFO keyspace");
    let failed = results(&cluster.nodes[1])[3];
    cluster.nodes[0].terminate().unwrap();
    expect(connection, "GET k -> -LOADING…");
    assert_eq!(results(&cluster.nodes[1])[3], failed + 1);
    assert!(connection.say("INFO").contains("db0:keys=1,"), "INFO needs no home");
}

#[test]
fn any_node_shows_the_load_of_all() {
    let scratch = Scratch::new("redis-load");
    let mut cluster = start(&scratch, &["", "", "--gateway"]);
    let app = &mut cluster.nodes[2].redis_client();
    app.pipeline(&["INCR k"; 600]).unwrap();
    cluster.nodes[1].redis_client().pipeline(&["GET k"; 70]).unwrap();
    cluster.request(1, "PUT", "/v1/kv/b/k", "v").unwrap();

    let node = &cluster.nodes[0];
    let load = || node.get("/v1/cluster/load").unwrap().json();
    let sum = |load: &Value, kind: &str| -> u64 {
        load["points"].as_array().unwrap().iter().map(|point| point[kind]["count"].as_u64().unwrap()).sum()
    };
    wait_until(|| sum(&load(), "writes") >= 601, || load().to_string());
    let all = load();
    assert!(sum(&all, "writes") == 601 && (70..100).contains(&sum(&all, "reads")), "{all}");
    assert_eq!(all["missing"], json!([]));

    cluster.nodes[1].terminate().unwrap();
    assert_eq!(cluster.nodes[0].get("/v1/cluster/load").unwrap().json()["missing"], json!(["n2"]));
}

#[test]
fn a_slow_command_is_shown_without_its_value_and_its_key_only_to_a_token_that_may_read_it() {
    let scratch = Scratch::new("redis-slow");
    let node = &slow_node(&scratch, &["--require-token"]).nodes[0];
    let app = &mut log_in(node, &create(node, "app", &["read", "write"], ""));
    let admin = &mut log_in(node, std::fs::read_to_string(node.data().join("admin.token")).unwrap().trim());
    expect(app, "CLIENT SETNAME shop; SLOWLOG GET -> -NOPERM…");
    expect(admin, "SLOWLOG RESET");
    expect(app, "SET cart:7 hidden");
    let entry = admin.ask("SLOWLOG GET").items()[0].clone();
    assert!(matches!(entry.items()[2], Frame::Integer(50_000..)), "{entry}");
    assert_eq!(entry.items()[3].to_string(), r#"["SET", "cart:7", "... (1 more arguments)"]"#);
    assert_eq!(entry.items()[5].text(), "shop");

    let secret = monitor(node, None);
    let watcher = &mut Connection::open(node.redis());
    expect(watcher, &format!("AUTH {secret}; SLOWLOG LEN -> 1; SLOWLOG RESET -> -NOPERM…"));
    assert!(watcher.say("SLOWLOG GET").contains(r#"["SET", "... (2 more arguments)"]"#));
    assert!(watcher.say("INFO keyspace").contains("db0:keys=1,"));
    let authorization = format!("Bearer {secret}");
    let shown = || {
        expect(app, "SET cart:7 hidden");
        administer(node, "GET", "/v1/cluster/load", "").to_string().contains(r#""key":"cart:7""#)
    };
    wait_until(shown, || node.log());
    let load =
        node.request("GET", "/v1/cluster/load", &[("authorization", &authorization)], b"").unwrap().text();
    assert!(
        load.contains(r#""method":"SET""#) && load.contains("token:app") && !load.contains("cart"),
        "{load}"
    );
}

#[test]
fn clients_are_listed_with_their_state_and_a_token_sees_only_its_own() {
    let scratch = Scratch::new("redis-clients");
    let node = &start(&scratch, &[""]).nodes[0];
    let app = &mut log_in(node, &create(node, "app", &["read"], "app/"));
    let [operator, subscriber, queuing, waiting] = &mut [(); 4].map(|()| node.redis_client());
    expect(operator, "SET other 1; CLIENT SETNAME operator; CLIENT SETINFO LIB-NAME kit; SELECT 3");
    expect(subscriber, "SUBSCRIBE a; PSUBSCRIBE b*");
    expect(queuing, "MULTI; GET k");
    waiting.send(&encode_line("WAIT 9 0")).unwrap();
    let has = |line: &str, fields: &str| {
        fields.split(' ').all(|field| line.split_whitespace().any(|it| it == field))
    };
    let id = operator.say("CLIENT ID");
    let own = operator.ask("CLIENT INFO").text();
    assert!(
        has(&own, &format!("id={id} name=operator db=3 lib-name=kit laddr={} resp=2", node.redis())),
        "{own}"
    );
    wait_until(|| operator.say("INFO clients").contains("blocked_clients:1"), || "no client waits".into());
    let all = operator.ask("CLIENT LIST").text();
    for fields in ["flags=P sub=1 psub=1", "flags=x multi=1 cmd=get", "flags=b cmd=wait", "user=token:app"] {
        assert_eq!(all.lines().filter(|line| has(line, fields)).count(), 1, "{fields}: {all}");
    }
    assert_eq!(operator.ask("CLIENT LIST TYPE pubsub").text().lines().count(), 1);
    assert!(operator.ask(&format!("CLIENT LIST ID {id}")).text().starts_with(&format!("id={id} ")));
    assert_eq!(app.ask("CLIENT LIST").text().lines().count(), 1);
    assert!(!app.say("INFO keyspace").contains("db0"), "the token does not read all of the database");
    expect(operator, "GET -> -ERR…");
    assert!(operator.say("INFO commandstats").contains("rejected_calls=1"));
    let replies = operator.pipeline(&["MULTI", "SET new 1", "INFO keyspace", "SET later 1", "EXEC"]).unwrap();
    assert!(replies[4].to_string().contains("db3:keys=2,"), "{}", replies[4]);

    let waiting_bytes = |operator: &mut Connection| -> u64 {
        let line = operator.ask("CLIENT LIST TYPE pubsub").text();
        line.split(' ').find_map(|field| field.strip_prefix("omem=")?.parse().ok()).expect("a number")
    };
    operator.pipeline(&[&*format!("PUBLISH a {}", "m".repeat(50_000)); 400]).unwrap();
    assert!(waiting_bytes(operator) > 5_000_000);
    (0..400).for_each(|_| drop(subscriber.receive().unwrap()));
    wait_until(|| waiting_bytes(operator) == 0, || "the messages still count".into());
    expect(subscriber, "QUIT");
    wait_until(|| operator.ask("CLIENT LIST TYPE pubsub").text().is_empty(), || "it is still listed".into());
}
