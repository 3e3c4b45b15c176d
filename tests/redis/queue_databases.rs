//! The databases 16 to 31: one home for all regions.

use crate::setup::{connect_all, expect, repeat_until, spread, start};
use meridian_harness::conditions::Size;
use meridian_harness::links::Bottleneck;
use meridian_harness::resp::{Connection, Frame, encode, encode_line};
use meridian_harness::{Cluster, Scratch, conditions, wait_until};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

pub(crate) const REGIONS: [&str; 3] =
    ["--shards=8 --region=eu", "--shards=8 --region=us", "--shards=8 --region=ap"];

pub(crate) fn connect(cluster: &Cluster) -> Vec<Connection> {
    let mut connections = connect_all(cluster);
    connections.iter_mut().for_each(|connection| repeat_until(connection, "SELECT 16", "OK"));
    connections
}

pub(crate) fn home(cluster: &Cluster) -> usize {
    let find = || {
        cluster.nodes.iter().position(|node| node.metric("meridian_queue_homes").is_ok_and(|count| count > 0))
    };
    wait_until(|| find().is_some(), || "the database has no home".into());
    find().expect("the home stays")
}

#[test]
fn all_nodes_show_one_database_with_spread_data_and_over_http() {
    let scratch = Scratch::new("queue-spread");
    let cluster = spread(&scratch);
    let mut connections = connect(&cluster);
    for (count, at) in (1..).zip(0..connections.len()) {
        let connection = &mut connections[at];
        expect(
            connection,
            &format!("INCR n -> {count}; MULTI; RPUSH a x; LMOVE a b LEFT LEFT; EXEC; LLEN b -> {count}"),
        );
        let pushed = cluster.request(at, "POST", "/v1/kv/queue:16/h", r#"{"op":"push","value":1}"#).unwrap();
        assert_eq!((pushed.status, &pushed.json()["count"]), (200, &json!(count)), "{}", pushed.text());
        assert_eq!(pushed.header("meridian-consistency"), Some("quorum; acks=2"));
        let ops = ["queue:16", "plain", "queue:17"]
            .map(|bucket| json!({"bucket": bucket, "key": "k", "put": count}));
        let batch = cluster.request(at, "POST", "/v1/batch", &json!({ "ops": ops }).to_string()).unwrap();
        assert!(batch.status == 200 && !batch.text().contains("code"), "{}", batch.text());
        expect(
            &mut connections[(at + 1) % 4],
            &format!(r#"GET k -> "{count}"; LLEN h -> {count}; DBSIZE -> 4"#),
        );
    }
    let [waiting, writer, ..] = &mut connections[..] else { unreachable!() };
    waiting.send(&encode_line("BLPOP one other 0")).unwrap();
    expect(writer, "RPUSH other job");
    assert_eq!(waiting.receive().unwrap().to_string(), r#"["other", "job"]"#);
    expect(
        writer,
        r#"FLUSHALL; KEYS * -> ["b", "h", "k", "n"]; CONFIG GET databases -> ["databases", "32"]"#,
    );
    assert!(writer.say("INFO keyspace").contains("db16:keys=4,"));
    expect(writer, "FLUSHDB; DBSIZE -> 0; SELECT 17; DBSIZE -> 1");
}

#[test]
fn a_unit_keeps_to_its_database_and_to_its_share_of_the_memory() {
    let scratch = Scratch::new("queue-limits");
    let cluster = start(&scratch, &["--memory-bytes=512MiB"]);
    let connection = &mut connect(&cluster)[0];
    let crosses = "-> -ERR a command, MULTI or script cannot use a queue database…";
    expect(
        connection,
        &format!("SET k v; MOVE k 0 {crosses}; COPY k k DB 17 {crosses}; SELECT 32 -> -ERR DB index…"),
    );
    expect(
        connection,
        &format!("MULTI; DEL k; SELECT 0; SET k w; EXEC {crosses}; SELECT 16; WATCH k; SELECT 0"),
    );
    expect(connection, &format!("MULTI; SET k w; EXEC {crosses}; EXISTS k -> 0; SELECT 16"));
    for (script, error) in [
        (
            "redis.call('DEL', 'k') redis.call('SELECT', 0) redis.call('GET', 'k')",
            "cannot use a queue database",
        ),
        (
            "redis.call('DEL', 'k') for i = 1, 17 do redis.call('SET', i, string.rep('v', 2^20)) end",
            "may write 16 MiB",
        ),
    ] {
        let reply = connection.call(&["EVAL", script, "0"]).to_string();
        assert!(reply.contains(error), "{reply}");
    }
    expect(connection, r#"KEYS * -> ["k"]"#);
    let policy = cluster.nodes[0]
        .request_as_admin("PUT", "/v1/buckets/queue:16", r#"{"defaults":{"put":"json"}}"#)
        .unwrap();
    assert_eq!(policy.field("code"), "bucket_invalid");
}

#[test]
fn a_refused_command_fails_no_other_one_of_its_pipeline() {
    let scratch = Scratch::new("queue-pipeline");
    let cluster = start(&scratch, &["--shards=1"; 2]);
    cluster.wait_healthy().unwrap();
    let mut connections = connect(&cluster);
    let fields = Value::from_iter((0..900).map(|field| (field.to_string(), 0))).to_string();
    expect(&mut connections[0], r#"JSON.SET k $ {"part":{}}"#);
    (0..24).for_each(|at| expect(&mut connections[0], &format!("JSON.SET k $.part.old{at} {fields}")));
    // The read finds over 1,000 new rows among over 20,000 hidden ones, so it must wait for a
    // purge. None runs during a script.
    let script = "redis.call('JSON.SET', 'k', '$.part', ARGV[1])
        redis.call('JSON.SET', 'k', '$.part.new', ARGV[1])
        redis.call('JSON.GET', 'k')";
    let pair = [encode(&["EVAL", script, "0", &fields]), encode_line("INCR n")].concat();
    for connection in &mut connections {
        connection.send(&pair.repeat(2)).unwrap();
        for expected in ["-TRYAGAIN", "1", "-TRYAGAIN", "2"] {
            let reply = connection.receive().unwrap().to_string();
            assert_eq!(reply.split(' ').next(), Some(expected), "{reply}");
        }
        expect(connection, "DEL n -> 1");
    }
}

#[test]
fn a_lock_has_one_holder_through_a_cut_and_a_minority_is_told_to_try_again() {
    let scratch = Scratch::new("queue-cut");
    let cluster = start(&scratch, &REGIONS);
    cluster.wait_healthy().unwrap();
    let mut connections = connect(&cluster);
    repeat_until(&mut connections[0], "SET held first NX EX 600", "OK");
    let old = home(&cluster);
    let [one, other] = [1, 2].map(|step| (old + step) % 3);
    // A third node reaches both ends.
    cluster.cut(old, &[one]).unwrap();
    cluster.nodes[one].wait_connected(1).unwrap();
    expect(&mut connections[one], "SET held second NX -> nil");
    cluster.cut_off(old).unwrap();
    cluster.wait_alone(old).unwrap();
    repeat_until(&mut connections[other], "SET free second NX", "OK");
    expect(&mut connections[one], "SET held second NX -> nil; SET free third NX -> nil");
    expect(
        &mut connections[old],
        "SET free first NX -> -LOADING the queue database has no home…; SELECT 0; SET merges 1",
    );
    cluster.heal(old).unwrap();
    cluster.wait_converged().unwrap();
    expect(&mut connections[old], r#"SELECT 16; MGET held free -> ["first", "second"]"#);
}

#[test]
fn info_keyspace_has_writes_that_the_region_lacks_and_answers_without_a_home() {
    let scratch = Scratch::new("queue-info");
    let builder = Cluster::build(scratch.path()).regions(&["eu", "us", "ap"]);
    let options = ["--shards=8", "--log=info,meridian_server::resp=debug"];
    let cluster = builder.options(&options).redis().faults().links(0).start().unwrap();
    cluster.wait_healthy().unwrap();
    let mut connections = connect(&cluster);
    let homes = || cluster.nodes.iter().map(|node| node.metric("meridian_queue_homes").unwrap()).sum::<u64>();
    assert!(connections[0].say("INFO").contains("# Keyspace"));
    assert_eq!(homes(), 0, "a plain INFO asks no home");
    repeat_until(&mut connections[0], "DBSIZE", "0");
    let home = home(&cluster);
    let (far, in_one_shard) = ((home + 1) % 3, homes());
    assert!(in_one_shard < 16, "some databases have no home");
    let check = |connection: &mut Connection, lines: &[&str]| {
        let info = connection.ask("INFO keyspace").text();
        assert!(lines.iter().all(|line| info.contains(line)), "{lines:?}: {info}");
        info
    };
    cluster.links().change(|_, to, link| link.delay = Duration::from_millis(if to == far { 200 } else { 0 }));
    expect(&mut connections[home], "SET first 1");
    check(&mut connections[far], &["db16:keys=1,expires=0,"]);
    cluster.wait_converged().unwrap();
    expect(&mut connections[far], "SELECT 0");
    expect(&mut connections[home], "SET second 1 EX 3600");
    let info = check(&mut connections[far], &["db16:keys=2,expires=1,"]);
    let mean_ms: u64 = info.trim_end().rsplit_once("avg_ttl=").unwrap().1.parse().expect(&info);
    assert!((3_500_000..=3_600_000).contains(&mean_ms), "{info}");
    // Beyond 1,000 keys the count is a long read, which takes another path.
    let pairs = Vec::from_iter((0..1_500).map(|number| format!("key{number} 1")));
    expect(&mut connections[home], &format!("MSET {}", pairs.join(" ")));
    check(&mut connections[far], &["db16:keys=1502,expires=1,"]);
    cluster.wait_converged().unwrap();
    assert_eq!(homes(), in_one_shard, "an unused shard gets no home");
    // On a slow machine the region has the writes in time, so only the log tells who has counted.
    let (node, no_count) = (&cluster.nodes[far], "cannot count keys at the home");
    assert!(!node.log().contains(no_count), "{}", node.log());
    cluster.cut_off(far).unwrap();
    cluster.wait_alone(far).unwrap();
    // This key tells a new count from the one before the cut.
    repeat_until(&mut connections[far], "SET local 1", "OK");
    check(&mut connections[far], &["db0:keys=1,", "db16:keys=1502,expires=1,"]);
    node.wait_for_log(no_count);
    assert!(node.log().contains("no answer in 2s"), "{}", node.log());
}

#[test]
fn a_database_is_served_and_fails_over_while_other_keys_fill_the_links() {
    let scratch = Scratch::new("queue-full-links");
    let builder = Cluster::build(scratch.path()).nodes(3).options(&["--shards=256"]);
    let mut cluster = builder.redis().links(0).start().unwrap();
    cluster.wait_healthy().unwrap();
    let mut connections = connect(&cluster);
    let narrow = Bottleneck { bits_per_s: 2_000_000, ..conditions::NARROW };
    cluster.links().change(|_, _, link| link.bottleneck = Some(narrow));
    // Each link needs 80 s for these. Some of them lie in the shard of the database.
    for node in &cluster.nodes {
        conditions::enlarge(node, node.name(), Size::Values { count: 2_000, bytes: 10_000 }).unwrap();
    }
    repeat_until(&mut connections[0], "LLEN jobs", "0");
    expect(&mut connections[0], "RPUSH jobs a -> 1");
    let old = home(&cluster);
    cluster.nodes[old].kill().unwrap();
    let next = (old + 1) % 3;
    cluster.nodes[next].wait_connected(1).unwrap();
    repeat_until(&mut connections[next], "LLEN jobs", "1");
    expect(&mut connections[next], "RPUSH jobs b -> 2");
    let received = cluster.nodes[next].metric("meridian_peer_bytes_received_total").unwrap();
    assert!(received < 20_000_000, "the database has waited for {received} bytes of other keys");
}

#[test]
fn producers_in_three_regions_get_each_number_once_through_restarts_new_disks_and_a_kill() {
    let scratch = Scratch::new("queue-producers");
    let mut cluster = start(&scratch, &REGIONS);
    cluster.wait_healthy().unwrap();
    let addresses: Vec<_> = cluster.nodes.iter().map(|node| node.redis()).collect();
    let (is_done, answers) = (&AtomicBool::new(false), &AtomicUsize::new(0));
    let add = "local n = redis.call('INCR', 'n') redis.call('RPUSH', 'jobs', ARGV[1]) return n";
    let produce = |(producer, address)| {
        let (mut answered, mut job) = (Vec::new(), 0);
        let mut add_until_error = || -> anyhow::Result<()> {
            let mut connection = Connection::try_open(address)?;
            anyhow::ensure!(
                connection.pipeline(&["SELECT 16"])?[0].to_string() == "OK",
                "the node is loading"
            );
            while !is_done.load(Ordering::Relaxed) {
                job += 1;
                let name = format!("{producer}-{job}");
                connection.send(&encode(&["EVAL", add, "0", &name]))?;
                if let Frame::Integer(number) = connection.receive()? {
                    answered.push((number, name));
                    answers.fetch_add(1, Ordering::Relaxed);
                }
            }
            Ok(())
        };
        while !is_done.load(Ordering::Relaxed) {
            wait_until(
                || is_done.load(Ordering::Relaxed) || std::net::TcpStream::connect(address).is_ok(),
                || "no node".into(),
            );
            let _broken = add_until_error();
        }
        answered
    };
    let answered: Vec<_> = thread::scope(|scope| {
        let producers: Vec<_> =
            (0..).zip(addresses).map(|it: (u8, _)| scope.spawn(move || produce(it))).collect();
        let faults = scope.spawn(|| {
            let goes_on = || {
                let before = answers.load(Ordering::Relaxed);
                wait_until(|| answers.load(Ordering::Relaxed) > before + 50, || "no job is added".into());
            };
            goes_on();
            conditions::restart_in_turn(&mut cluster).unwrap();
            goes_on();
            conditions::replace_disks(&mut cluster).unwrap();
            goes_on();
            let killed = home(&cluster);
            cluster.nodes[killed].kill().unwrap();
            goes_on();
            cluster.nodes[killed].restart().unwrap();
        });
        let ended = faults.join();
        is_done.store(true, Ordering::Relaxed);
        ended.unwrap();
        producers.into_iter().flat_map(|producer| producer.join().unwrap()).collect()
    });
    let numbers: BTreeSet<_> = answered.iter().map(|(number, _)| number).collect();
    assert_eq!(numbers.len(), answered.len(), "a number was given twice");
    let jobs: BTreeSet<_> =
        connect(&cluster)[0].ask("LRANGE jobs 0 -1").items().iter().map(Frame::text).collect();
    assert_eq!(answered.iter().find(|(_, job)| !jobs.contains(job)), None, "an answered job is lost");
}

#[test]
fn timed_the_databases_move_between_regions_and_give_a_lost_one_up_only_by_force() {
    let scratch = Scratch::new("queue-regions");
    let mut cluster = start(&scratch, &[0, 0, 1, 1, 2].map(|region| REGIONS[region]));
    cluster.wait_healthy().unwrap();
    let queues = |cluster: &Cluster, options: &str| {
        let command =
            cluster.nodes[4].cli(&["cluster", "queues", "--yes", "--data-dir"]).arg(cluster.nodes[4].data());
        let output = command.words(options).output().unwrap();
        output.stdout + &output.stderr
    };
    let place = |cluster: &Cluster, options: &str, text: &str| {
        wait_until(|| queues(cluster, options).contains(text), || queues(cluster, options));
    };
    let mut jobs = 0;
    let mut add_job = |cluster: &Cluster, homes: [&str; 2], level: &str| {
        let node = &cluster.nodes[4];
        let is_home = |status: &Value| homes.iter().any(|home| status["queues"]["homes"][home][0] == 16);
        let mut connection = node.redis_client();
        expect(&mut connection, "SELECT 16");
        repeat_until(&mut connection, "SCARD jobs", &jobs.to_string());
        node.wait_status(|status| status["queues"]["changing"].is_null() && is_home(status)).unwrap();
        let body = json!({"op": "add", "members": [jobs.to_string()]}).to_string();
        let add = || node.request("POST", "/v1/kv/queue:16/jobs", &[], body.as_bytes()).unwrap();
        wait_until(|| add().header("meridian-consistency") == Some(level), || add().text());
        jobs += 1;
    };
    place(&cluster, "--region mars", "no data node is in that region");
    place(&cluster, "--region ap --level region_quorum", "need 2 copies of each shard");
    place(&cluster, "--region us", "in us if they can");
    add_job(&cluster, ["n3", "n4"], "quorum; acks=3");
    for (region, homes) in [("eu", ["n1", "n2"]), ("us", ["n3", "n4"])] {
        place(&cluster, &format!("--region {region} --level region_quorum"), "only a majority there");
        add_job(&cluster, homes, "region_quorum; acks=2");
    }
    place(&cluster, "", r#""region":"us","level":"region_quorum""#);
    let plan = cluster.nodes[0].request_as_admin("POST", "/v1/cluster/plan?copies=3", "").unwrap();
    assert!(plan.text().contains("need 2 copies of each shard"), "{}", plan.text());

    cluster.wait_converged().unwrap();
    cluster.nodes[4]
        .wait_status(|it| it["leaders"]["regions_that_may_fail"].to_string().contains("us"))
        .unwrap();
    cluster.nodes[2].kill().and_then(|_| cluster.nodes[3].kill()).unwrap();
    cluster.nodes[4].wait_connected(2).unwrap();
    place(&cluster, "--region eu", "too few nodes of the region us answer");
    place(&cluster, "--region eu --level region_quorum --force", "homes in eu");
    add_job(&cluster, ["n1", "n2"], "region_quorum; acks=2");
    cluster.nodes[4].wait_for_log("eu at region_quorum, forced");

    cluster.nodes[4].wait_for("/v1/kv/queue:16/jobs", r#""3""#);
    cluster.nodes[0].kill().and_then(|_| cluster.nodes[1].kill()).unwrap();
    cluster.wait_alone(4).unwrap();
    place(&cluster, "--region ap --force", "most holders do not answer");
    let removals = (1..=4).map(|number| format!("members/n{number}/remove"));
    for change in ["recover".into()].into_iter().chain(removals) {
        let post =
            || cluster.nodes[4].request_as_admin("POST", &format!("/v1/cluster/{change}"), "").unwrap();
        wait_until(|| post().status == 200, || post().text());
    }
    add_job(&cluster, ["n5"; 2], "quorum; acks=1");
}

#[test]
fn timed_a_node_is_ready_once_it_supports_homes_and_full_disks_refuse_producers() {
    let scratch = Scratch::new("queue-full");
    let builder = Cluster::build(scratch.path()).nodes(3).options(&["--shards=8"]).redis();
    let mut cluster = conditions::start_with_disks(builder).unwrap();
    cluster.wait_healthy().unwrap();
    repeat_until(&mut connect(&cluster)[0], "EXISTS s", "0");
    let at = home(&cluster);
    let (connection, others) = (&mut connect(&cluster)[at], [1, 2].map(|step| (at + step) % 3));
    expect(connection, "XGROUP CREATE s g 0 MKSTREAM; XADD s 1-1 f v");
    cluster.nodes[others[0]].terminate().unwrap();
    let stopped = Instant::now();
    cluster.nodes[others[0]].restart().unwrap();
    assert!(stopped.elapsed().as_secs() >= 3, "the node is ready while it gives no promise");

    let _disks = others.map(|at| conditions::fill_disk(&cluster.nodes[at], 100 << 20).unwrap());
    wait_until(|| connection.say("SET k v").starts_with("-OOM"), || "producers go on".into());
    let put = || cluster.nodes[at].request("PUT", "/v1/kv/queue:16/k", &[], b"v").unwrap();
    wait_until(|| put().text().contains("disk_full"), || put().text());
    expect(connection, r#"XREADGROUP GROUP g c STREAMS s > -> [["s", [["1-1"…; XACK s g 1-1 -> 1"#);

    // Without any space, no node can follow the home. Clients need not wait as for a long script.
    let _disks = others.map(|at| conditions::fill_disk(&cluster.nodes[at], 8 << 20).unwrap());
    for other in others {
        let delete = || cluster.nodes[other].request("DELETE", "/v1/kv/b/k", &[], b"").unwrap();
        wait_until(|| delete().status == 507, || delete().text());
    }
    let mut connection = connect(&cluster).swap_remove(others[0]);
    cluster.nodes[at].terminate().unwrap();
    let asked = Instant::now();
    let reply = connection.say("XLEN s");
    assert!(reply.starts_with("-LOADING") && reply.contains("disk space"), "{reply}");
    assert!(asked.elapsed().as_secs() < 30, "{:?}", asked.elapsed());
}

#[test]
fn the_number_0_can_mean_database_16() {
    let scratch = Scratch::new("queue-alias");
    let mut cluster = start(&scratch, &REGIONS);
    cluster.wait_healthy().unwrap();
    let queues = |cluster: &Cluster, options: &str| {
        let command =
            cluster.nodes[0].cli(&["cluster", "queues", "--yes", "--data-dir"]).arg(cluster.nodes[0].data());
        let output = command.words(options).output().unwrap();
        output.stdout + &output.stderr
    };
    let has = |text: String, expected: &str| assert!(text.contains(expected), "{text}");
    let mut before = connect_all(&cluster);
    has(before[1].say("XGROUP CREATE s g 0 MKSTREAM"), "meridian cluster queues --databases 0");
    expect(&mut before[1], "SET k v");
    has(queues(&cluster, "--databases 0"), "database 0 has keys");
    has(queues(&cluster, "--databases 16"), "numbers from 0 to 15");
    expect(&mut before[1], "DEL k");
    cluster.nodes[2].kill().unwrap();
    has(queues(&cluster, "--databases 0"), "n3 does not answer");
    cluster.nodes[2].restart().unwrap();
    cluster.wait_healthy().unwrap();
    has(queues(&cluster, "--databases 0"), "0 means the queue database 16");
    has(queues(&cluster, ""), r#""databases":[0]"#);
    assert!(before[0].is_closed() && before[1].is_closed());
    cluster.nodes[2].wait_status(|status| status["queues"]["databases"][0] == 0).unwrap();

    let mut connections = connect_all(&cluster);
    repeat_until(&mut connections[0], "XGROUP CREATE s g 0 MKSTREAM", "OK");
    expect(
        &mut connections[1],
        "SET lock ada NX; SELECT 1; SET other 1; MULTI; SELECT 0; INCR n; EXEC -> [OK, 1]",
    );
    expect(
        &mut connections[2],
        r#"SET lock bob NX -> nil; SELECT 16; GET n -> "1"; RESET; COPY n m DB 0 -> 1"#,
    );
    assert_eq!(
        connections[2]
            .call(&["EVAL", "redis.call('SELECT', 0) return redis.call('INCR', 'm')", "0"])
            .to_string(),
        "2"
    );
    has(connections[0].say("INFO keyspace"), "db0:keys=4,");
    expect(
        &mut connections[0],
        "MULTI; FLUSHALL; EXEC -> -ERR a command, MULTI or script cannot use a queue…",
    );
    let replies = connections[0]
        .pipeline(&["SELECT 17", "SET stays 1", "FLUSHALL", "DBSIZE", "SELECT 0", "DBSIZE"])
        .unwrap();
    assert_eq!(Vec::from_iter(replies.iter().map(Frame::to_string)), ["OK", "OK", "OK", "1", "OK", "0"]);

    expect(&mut connections[0], "SET k queued");
    has(queues(&cluster, "--databases none"), "mean their own databases");
    assert!(connections[0].is_closed());
    expect(&mut connect_all(&cluster)[0], r#"GET k -> nil; SELECT 16; GET k -> "queued""#);
}

#[test]
fn the_keys_of_database_0_can_move_to_database_16_first() {
    let scratch = Scratch::new("queue-alias-keys");
    let cluster = start(&scratch, &REGIONS[..1]);
    let (node, mut connection) = (&cluster.nodes[0], connect_all(&cluster).remove(0));
    expect(
        &mut connection,
        "SET k v EX 1000; RPUSH jobs a b -> 2; HSET h f v -> 1; XADD s 1-1 f v -> \"1-1\"",
    );
    let keys = node.prints(&["export", "redis-0"]);
    node.cli(&["import", "queue:16", "-"]).input(&keys).run().unwrap();
    expect(&mut connection, "FLUSHDB");
    let alias = node.cli(&["cluster", "queues", "--databases", "0", "--yes", "--data-dir"]);
    alias.arg(node.data()).run().unwrap();
    expect(
        &mut connect_all(&cluster)[0],
        r#"GET k -> "v"; PERSIST k -> 1; LPOP jobs -> "a"; HGET h f -> "v"; XGROUP CREATE s g 0; DBSIZE -> 4"#,
    );
}
