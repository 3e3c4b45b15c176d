//! Shards that only some nodes hold. Each node answers every request, and nothing is lost while
//! shards move and nodes are killed.

use meridian_harness::http::Client;
use meridian_harness::{Cluster, NodeProcess, Scratch, eventually, wait_until};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value as Json, json};
use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

/// The regions of the nodes.
const REGIONS: [&str; 5] = ["eu", "eu", "us", "us", "ap"];
/// Age of the keys that clients delete. By then their PUTs must have reached all holders. A node
/// may have sent a PUT to a node that was killed, and then to another one. The first one may bring
/// the key back when it returns.
const DELETED_AFTER: Duration = Duration::from_secs(5);
/// Number of times that a node leaves and returns. The variable `MERIDIAN_MOVES` sets another one.
const ROUNDS: u64 = 2;

/// Starts a node in each region, and spreads three copies of each shard over them.
fn start(scratch: &Scratch) -> Cluster {
    let cluster = Cluster::build(scratch.path()).regions(&REGIONS).faults().start().expect("five nodes");
    cluster.spread(3).expect("the shards move");
    cluster
}

fn view(node: &NodeProcess) -> Json {
    node.status().expect("the node answers")
}

/// Returns true if the shards are spread, and none moves.
fn is_placed(status: &Json) -> bool {
    status["placement"].as_str().is_some_and(|text| text.contains("copies") && !text.contains("moving"))
}

/// Returns the keys of a bucket that a node lists, page by page.
fn listed(node: &NodeProcess, bucket: &str) -> Vec<String> {
    let mut keys = Vec::new();
    let mut cursor = String::new();
    loop {
        let page = node.get(&format!("/v1/kv/{bucket}?limit=300{cursor}")).expect("the node answers").json();
        let entries = page["keys"].as_array().unwrap_or_else(|| panic!("{page}"));
        keys.extend(entries.iter().map(|entry| entry["key"].as_str().expect("a text").to_owned()));
        let Some(next) = page["next"].as_str() else { return keys };
        cursor = format!("&cursor={next}");
    }
}

#[test]
fn every_node_answers_every_request() {
    let scratch = Scratch::new("placement-requests");
    let mut cluster = start(&scratch);
    let members = view(&cluster.nodes[0])["members"].clone();
    for member in members.as_array().unwrap() {
        let shards = member["shards"].as_u64().unwrap();
        assert!((if member["region"] == "ap" { 256..257 } else { 127..130 }).contains(&shards), "{member}");
    }
    let keys: Vec<String> = (0..100).map(|number| format!("k{number:02}")).collect();
    for (number, key) in keys.iter().enumerate() {
        let path = format!("/v1/kv/t/{key}?consistency=quorum");
        let put = cluster.request(number % 5, "PUT", &path, key).unwrap();
        assert_eq!((put.status, put.header("meridian-consistency")), (204, Some("quorum; acks=2")), "{key}");
    }
    for (index, node) in cluster.nodes.iter().enumerate() {
        for key in &keys {
            let read =
                cluster.request(index, "GET", &format!("/v1/kv/t/{key}?consistency=quorum"), "").unwrap();
            assert_eq!(&read.text(), key);
        }
        wait_until(|| listed(node, "t") == keys, || format!("{:?}", listed(node, "t")));
        let backwards =
            cluster.request(index, "GET", "/v1/kv/t?reverse=true&limit=2&prefix=k1&values=true", "").unwrap();
        let shown: Vec<_> =
            backwards.json()["keys"].as_array().unwrap().iter().map(|key| key["key"].clone()).collect();
        assert_eq!(shown, ["k19", "k18"]);
        let folded = cluster.request(index, "GET", "/v1/kv/t?reverse=true&delimiter=1&limit=9", "").unwrap();
        let folded = folded.json();
        let count = folded["keys"].as_array().map(Vec::len);
        assert_eq!((count, &folded["prefixes"]), (Some(8), &json!(["k91"])), "{folded}");
        assert_eq!(cluster.request(index, "HEAD", "/v1/kv/t", "").unwrap().body, b"");
        let reads = keys.iter().map(|key| json!({ "bucket": "t", "key": key, "get": true }));
        let batch = json!({ "ops": reads.collect::<Vec<_>>() });
        let results = cluster.request(index, "POST", "/v1/batch", &batch.to_string()).unwrap().json();
        let results = results["results"].as_array().unwrap();
        assert!(results.iter().zip(&keys).all(|(result, key)| result["value"] == **key), "{results:?}");
    }

    // The node in the region of its own had a copy of every shard.
    cluster.nodes[4].kill().unwrap();
    fs::remove_dir_all(cluster.nodes[4].data()).unwrap();
    cluster.nodes[4].restart().unwrap();
    cluster.wait_converged().unwrap();
    let cancelled = cluster.nodes[4].command("plan/cancel").unwrap();
    assert!(cancelled.text().contains("stay where they are"), "{}", cancelled.text());

    // The command ends when all shards have moved. There may be no coordinator for a moment.
    let commit = ["cluster", "commit", "--yes", "--copies=eu=1,us=1", "--remove=n1", "--weight=n3=3"];
    let progress = eventually(|| cluster.nodes[4].cli(&commit).run()).unwrap();
    let end: Json = serde_json::from_str(progress.lines().last().unwrap_or_default()).unwrap_or_default();
    assert!(end["shards"].is_u64() && end["moved"] == end["shards"], "{progress}");
    // A stream ends when a shard moves.
    cluster.nodes.iter().for_each(|node| drop(node.wait_status(is_placed).unwrap()));
    let members = view(&cluster.nodes[4])["members"].clone();
    let shards = members.as_array().unwrap().iter().map(|member| (&member["name"], &member["shards"]));
    let expected = json!({ "n1": 0, "n2": 256, "n3": 192, "n4": 64, "n5": 0 });
    shards.for_each(|(name, shards)| assert_eq!(&expected[name.as_str().unwrap()], shards, "{members}"));

    let mut watcher = cluster.nodes[0].client().unwrap();
    watcher.send(b"GET /v1/watch/t HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
    watcher.read_until("200 OK").unwrap();
    for key in &keys {
        cluster.request(1, "DELETE", &format!("/v1/kv/t/{key}"), "").unwrap();
    }
    for key in &keys {
        watcher.read_until(&format!("\"key\":\"{key}\"")).unwrap();
    }
}

#[test]
fn a_node_that_reaches_no_holder_keeps_writes_until_it_does() {
    let scratch = Scratch::new("placement-alone");
    let mut cluster = start(&scratch);
    for node in &mut cluster.nodes[1..] {
        node.kill().unwrap();
    }
    cluster.wait_alone(0).unwrap();
    let paths: Vec<String> = (0..100).map(|number| format!("/v1/kv/t/k{number}")).collect();
    let mut kept = 0;
    for (number, path) in paths.iter().enumerate() {
        let increment = cluster.request(0, "POST", path, r#"{"op":"increment","by":7}"#).unwrap();
        if increment.status == 202 {
            assert_eq!(increment.text(), r#"{"acks":0,"wanted":1}"#);
            for method in ["GET", "DELETE"] {
                assert_eq!(cluster.nodes[0].request(method, path, &[], b"").unwrap().status, 503);
            }
            kept += 1;
        } else {
            assert_eq!((increment.status, increment.text()), (200, "7".into()));
        }
        if number == 50 {
            cluster.nodes[0].kill().unwrap();
            cluster.nodes[0].restart().unwrap();
        }
    }
    assert!((30..70).contains(&kept), "the node holds half of the shards: {kept} writes were kept");
    // The client tells a write whose result is not known yet from one that has failed.
    let mut increments = paths.iter().map(|path| {
        let key = path.trim_start_matches("/v1/kv/");
        cluster.nodes[0].cli(&["inc", key, "0"]).output().unwrap()
    });
    let told = increments.find(|output| output.stderr.contains("get the write later"));
    assert!(told.is_some_and(|output| output.status.success()));
    let unconfirmed = || view(&cluster.nodes[0])["members"][0]["status"]["unconfirmed"].as_u64().unwrap();
    wait_until(|| unconfirmed() >= 100, || unconfirmed().to_string());
    for node in &mut cluster.nodes[1..] {
        node.spawn().unwrap();
    }
    for node in &mut cluster.nodes {
        node.wait_ready().unwrap();
    }
    for node in &cluster.nodes {
        for path in &paths {
            let read = || node.get(path).unwrap().text();
            wait_until(|| read() == "7", || format!("{}: {path} is {}", node.name(), read()));
        }
    }
}

#[test]
fn the_data_of_lost_holders_is_lost_and_all_else_goes_on() {
    let scratch = Scratch::new("placement-lost");
    let mut cluster = start(&scratch);
    let paths: Vec<String> = (0..100).map(|number| format!("/v1/kv/t/k{number}")).collect();
    for path in &paths {
        assert_eq!(cluster.request(1, "PUT", path, "there").unwrap().status, 204);
    }
    cluster.wait_converged().unwrap();
    let holders = view(&cluster.nodes[0])["holders"][0]["nodes"].as_array().unwrap().clone();
    let (lost, left): (Vec<usize>, Vec<usize>) =
        (0..REGIONS.len()).partition(|at| holders.contains(&cluster.nodes[*at].name().into()));
    for at in &lost {
        cluster.nodes[*at].kill().unwrap();
        fs::remove_dir_all(cluster.nodes[*at].data()).unwrap();
    }
    let problems = || view(&cluster.nodes[left[0]])["problems"].to_string();
    wait_until(|| problems().contains("shards cannot be read"), problems);
    cluster.nodes[lost[0]].restart_unready().unwrap();
    let left = &cluster.nodes[left[0]];
    for at in &lost[1..] {
        let remove = format!("members/{}/remove", cluster.nodes[*at].name());
        // Most voters may be among the lost nodes.
        let is_removed = || {
            let is_removed = left.administer(&remove).unwrap().status == 200;
            if !is_removed {
                left.administer("recover").unwrap();
            }
            is_removed
        };
        wait_until(is_removed, || view(left).to_string());
    }
    let status = |path: &String| left.get(path).unwrap().status;
    left.wait_for("/v1/cluster", "`meridian cluster accept-loss` on");
    assert!(paths.iter().all(|path| status(path) != 404), "keys are gone without consent");
    cluster.nodes[lost[0]].command("accept-loss").unwrap();
    left.wait_status(is_placed).unwrap();
    let is_answered = || paths.iter().all(|path| [200, 404].contains(&status(path)));
    wait_until(is_answered, || view(left).to_string());
    let lost = paths.iter().filter(|path| status(path) == 404).count();
    assert!((5..60).contains(&lost), "{lost} of 100 keys are lost, and a quarter was expected");
}

/// The writes of a client.
#[derive(Default)]
struct Written {
    /// Keys whose PUT was acknowledged, and that were not deleted.
    kept: BTreeSet<String>,
    /// Keys whose DELETE was acknowledged.
    deleted: BTreeSet<String>,
    /// The number of acknowledged increments, and of those sent.
    increments: (u64, u64),
}

/// Writes through a node until `is_over`. The node may be killed meanwhile.
fn write(address: SocketAddr, name: usize, is_over: Arc<AtomicBool>) -> JoinHandle<Written> {
    thread::spawn(move || {
        let mut written = Written::default();
        let mut client = None;
        let mut undeleted = VecDeque::new();
        for number in 0.. {
            if is_over.load(Ordering::Relaxed) {
                break;
            }
            let mut send = |method: &str, path: &str, body: &str| {
                client = client.take().or_else(|| Client::connect(address).ok());
                let target = format!("/v1/kv/moves/{path}");
                let sent =
                    client.as_mut().map(|client| client.request(method, &target, &[], body.as_bytes()));
                let Some(Ok(answer)) = sent else {
                    client = None;
                    thread::park_timeout(Duration::from_millis(10));
                    return 0;
                };
                assert!(matches!(answer.status, 200 | 202 | 204 | 503 | 504), "{}", answer.text());
                answer.status
            };
            let key = format!("{name}-{number:06}");
            match send("PUT", &key, "value") {
                204 if number % 2 == 0 => undeleted.push_back((Instant::now(), key)),
                // After a 202 no holder has the write yet, so a DELETE would not remove it.
                202 | 204 => drop(written.kept.insert(key)),
                _ => {}
            }
            written.increments.1 += 1;
            let increment = send("POST", "counter", r#"{"op":"increment"}"#);
            written.increments.0 += u64::from(matches!(increment, 200 | 202));
            if let Some((_, key)) = undeleted.pop_front_if(|(put, _)| put.elapsed() > DELETED_AFTER)
                && send("DELETE", &key, "") == 204
            {
                written.deleted.insert(key);
            }
        }
        written
    })
}

#[test]
fn timed_quiet_nothing_is_lost_while_shards_move_and_nodes_are_killed() {
    let scratch = Scratch::alone("placement-moves");
    let mut cluster = start(&scratch);
    let rounds = env::var("MERIDIAN_MOVES").map_or(ROUNDS, |rounds| rounds.parse().unwrap());
    let mut rng = ChaCha8Rng::seed_from_u64(rounds);
    let is_over = Arc::new(AtomicBool::new(false));
    let clients = cluster.nodes.iter().enumerate();
    let clients: Vec<_> = clients.map(|(name, node)| write(node.address(), name, is_over.clone())).collect();
    for round in 0..rounds {
        // n1 leaves, the others take its shards, and it returns with an empty disk.
        for path in ["members/n1/remove", "members/n1/add", "plan/commit"] {
            if path.ends_with("add") {
                cluster.nodes[0].wait_for_metric("meridian_unconfirmed_deltas", |deltas| deltas == 0);
                cluster.nodes[0].kill().unwrap();
                fs::remove_dir_all(cluster.nodes[0].data()).unwrap();
                cluster.nodes[0].restart().unwrap();
            }
            cluster.nodes[4].command(path).unwrap();
            thread::park_timeout(Duration::from_millis(rng.random_range(0..1_500)));
            let killed = rng.random_range(0..REGIONS.len());
            cluster.nodes[killed].kill().unwrap();
            thread::park_timeout(Duration::from_millis(rng.random_range(0..1_500)));
            cluster.nodes[killed].restart().unwrap();
            let began = Instant::now();
            cluster.nodes[4].wait_status(is_placed).unwrap();
            println!("round {round}: {path}, n{} killed; placed after {:?}", killed + 1, began.elapsed());
        }
    }
    is_over.store(true, Ordering::Relaxed);
    let written: Vec<Written> = clients.into_iter().map(|client| client.join().unwrap()).collect();
    cluster.wait_converged().unwrap();
    let placed = view(&cluster.nodes[4]);
    let mut holders = placed["holders"].as_array().unwrap().iter();
    let has_copies = |shard: &Json| shard["nodes"].as_array().is_some_and(|nodes| nodes.len() == 3);
    assert!(holders.len() == 256 && holders.all(has_copies), "each shard has its copies again: {placed}");
    let (acknowledged, sent) = written.iter().fold((0, 0), |(acknowledged, sent), written| {
        (acknowledged + written.increments.0, sent + written.increments.1)
    });
    println!("{acknowledged} of {sent} increments were acknowledged");
    assert!(written.iter().all(|written| !written.deleted.is_empty()), "each client has deleted keys");
    for node in &cluster.nodes {
        let counter: u64 = node.get("/v1/kv/moves/counter").unwrap().text().parse().unwrap();
        assert!((acknowledged..=sent).contains(&counter), "{}: {counter} increments", node.name());
        let listed: BTreeSet<String> = listed(node, "moves").into_iter().collect();
        for Written { kept, deleted, .. } in &written {
            assert_eq!(kept.difference(&listed).next(), None, "{}: lost", node.name());
            let resurrected = deleted.intersection(&listed).next();
            let shown = resurrected.map(|key| node.get(&format!("/v1/inspect/moves/{key}")).unwrap().text());
            assert_eq!(shown, None, "{}: {resurrected:?} was deleted", node.name());
        }
    }
}

#[test]
fn a_batch_with_an_idempotency_key_is_repeated_at_another_holder() -> anyhow::Result<()> {
    let scratch = Scratch::new("placement-batch");
    let cluster = Cluster::build(scratch.path()).nodes(3).options(&["--shards=8"]).start()?;
    cluster.spread(2)?;
    let node = &cluster.nodes[0];
    let holder = |key: usize| {
        let answer = node.request("PUT", &format!("/v1/kv/other/%7B{key}%7D"), &[], b"").ok()?;
        let name = answer.header("meridian-served-by")?.to_owned();
        cluster.nodes[1..].iter().find(|other| name.starts_with(other.name()))
    };
    (0..40).find_map(holder).expect("the node passes some keys on").freeze()?;
    let op = |key| json!({"bucket": "other", "key": format!("{{{key}}}sum"), "op": "increment"});
    let body = json!({"ops": Vec::from_iter((0..40).map(op))}).to_string();
    let key = format!("{}:sums", std::time::UNIX_EPOCH.elapsed()?.as_secs());
    let answer = node.request("POST", "/v1/batch", &[("idempotency-key", &key)], body.as_bytes())?.json();
    let results = answer["results"].as_array().expect("a list");
    assert!(results.len() == 40 && results.iter().all(|result| result["value"] == 1), "{answer}");
    Ok(())
}
