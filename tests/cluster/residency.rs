//! Placements: buckets that stay in their regions. `server/tests/residency.rs` searches the disks.

use anyhow::{Result, ensure};
use meridian_api::error::Code;
use meridian_client::Client;
use meridian_harness::http::Answer;
use meridian_harness::{Cluster, NodeProcess, Scratch, conditions, copy_directory, eventually};
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use std::{fs, thread};

/// Starts a node in each of these regions.
pub(crate) fn start(scratch: &Scratch, regions: &[&str]) -> Result<Cluster> {
    let cluster =
        Cluster::build(scratch.path()).regions(regions).faults().options(&["--shards=8"]).start()?;
    cluster.wait_healthy()?;
    cluster.nodes.iter().for_each(|node| node.wait_for("/v1/cluster/placements", "epoch"));
    Ok(cluster)
}

/// Runs `meridian cluster commit` for `eu`.
pub(crate) fn commit(node: &NodeProcess, options: &str) -> Result<String> {
    let command = node
        .cli(&["cluster", "commit", "--yes", "--placement", "eu"])
        .words(options)
        .arg("--data-dir")
        .arg(node.data());
    // A busy machine may answer the survey too late.
    eventually(|| command.run())
}

fn set_region(node: &mut NodeProcess, region: &str) {
    node.remove_option("--region");
    node.add_option("--region", region);
}

fn put(node: &NodeProcess, name: &str) -> Result<Answer> {
    node.request("PUT", &format!("/v1/kv/{name}"), &[], b"Ada")
}

pub(crate) fn fill(cluster: &Cluster, at: usize) -> Result<()> {
    let write = |key| eventually(|| cluster.request(at, "PUT", &format!("/v1/kv/users@eu/{key}"), "Ada"));
    (0..100).try_for_each(|key| write(key).map(drop))
}

fn wait_for_keys(node: &NodeProcess, bucket: &str, count: usize) -> Result<()> {
    eventually(|| {
        let page = node.get(&format!("/v1/kv/{bucket}?limit=1000"))?.json();
        ensure!(page["keys"].as_array().map(Vec::len) == Some(count), "{page}");
        Ok(())
    })
}

#[track_caller]
fn assert_refused(answer: &Answer, status: u16, code: &str) {
    assert_eq!(
        (answer.status, &answer.field("code")[..], &answer.field("outcome")[..]),
        (status, code, "not_applied"),
        "{}",
        answer.text()
    );
}

#[test]
fn any_node_answers_for_a_placement_and_a_cut_stops_only_its_buckets() -> Result<()> {
    let scratch = Scratch::new("residency-answers");
    let mut cluster = start(&scratch, &["us", "de", "fr"])?;
    cluster.add("g", &["--gateway", "--region=us"])?;
    commit(&cluster.nodes[0], "--copies de=1,fr=1")?;
    fill(&cluster, 0)?;
    for node in [&cluster.nodes[0], &cluster.nodes[3]] {
        wait_for_keys(node, "users@eu", 100)?;
        let mut watch = node.client()?;
        watch.send(b"GET /v1/watch/users%40eu HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n")?;
        watch.read_until("bookmark")?;
        let written = eventually(|| {
            put(node, "users@eu/42?consistency=all&timeout=30s").and_then(|it| {
                ensure!(it.status == 204, "{}", it.text());
                Ok(it)
            })
        })?;
        assert_eq!(written.header("meridian-consistency"), Some("all; acks=2"));
        assert!(matches!(written.header("meridian-served-by"), Some("n2;de" | "n3;fr")));
        watch.read_until(r#""key":"42""#)?;
        assert_refused(&put(node, "users@eu/42?consistency=region_quorum")?, 409, "not_in_region");
        let ops = ["sessions", "users@eu"].map(|bucket| json!({"bucket": bucket, "key": "{7}", "put": "x"}));
        let batch = |atomic| {
            node.request(
                "POST",
                "/v1/batch",
                &[],
                json!({"atomic": atomic, "ops": ops}).to_string().as_bytes(),
            )
        };
        assert_refused(&batch(true)?, 422, "spans_shards");
        assert_eq!(batch(false)?.text().matches("204").count(), 2);
        cluster.wait_converged()?;
        node.prints(&["del", "users@eu", "--prefix", "{", "--yes"]);
    }
    // A session waits for its write at the other holder.
    cluster.cut_off(2)?;
    let session = put(&cluster.nodes[2], "users@eu/alone")?;
    let session = [("meridian-session", session.header("meridian-session").expect("a token"))];
    assert_eq!(
        cluster.nodes[1].request("GET", "/v1/kv/users@eu/alone", &session, b"")?.field("code"),
        "session_ahead"
    );

    cluster.cut_off(1)?;
    for at in [0, 3] {
        let node = &cluster.nodes[at];
        // These begin before the node has noticed the cut.
        for key in 0..50 {
            cluster.request(at, "PUT", &format!("/v1/kv/sessions/{key}"), "x")?;
            cluster.request(at, "GET", "/v1/kv/sessions", "")?;
        }
        node.wait_connected(1)?;
        assert_refused(&put(node, "users@eu/kept")?, 503, "not_ready");
        assert_refused(&node.get("/v1/kv/users@eu")?, 503, "not_ready");
        let list = node.get("/v1/kv")?.json();
        assert_eq!(
            [&list["buckets"][0]["bucket"], &list["buckets"][1], &list["unreachable"]],
            [&json!("sessions"), &Value::Null, &json!(["eu"])]
        );
        node.wait_for("/v1/cluster", "32 shards of the placement `eu` cannot be read");
    }
    (1..3).try_for_each(|at| cluster.heal(at))?;
    cluster.wait_converged()?;
    wait_for_keys(&cluster.nodes[0], "users@eu", 101)?;
    let load = eventually(|| {
        put(&cluster.nodes[0], "users@eu/42")?;
        let load = cluster.nodes[0].get("/v1/cluster/load")?;
        ensure!(load.text().contains("users@eu"), "no request for the placement was the slowest");
        Ok(load.json())
    })?;
    let mut slowest = load["points"].as_array().into_iter().flatten().map(|point| &point["slowest"]);
    assert!(slowest.all(|it| it["bucket"] != "users@eu" || it["key"].is_null()), "{load}");
    Ok(())
}

#[test]
fn holders_are_reached_through_a_third_node_unless_from_inside_their_placement() -> Result<()> {
    let scratch = Scratch::new("residency-detour");
    let mut cluster = start(&scratch, &["us", "de", "ap"])?;
    cluster.add("g", &["--gateway", "--region=de"])?;
    let (node, inside) = (&cluster.nodes[0], &cluster.nodes[3]);
    commit(node, "--copies de=1")?;
    fill(&cluster, 0)?;
    wait_for_keys(inside, "users@eu", 100)?;
    eventually(|| node.cli(&["cluster", "commit", "--yes", "--copies=de=1"]).run())?;
    cluster.request(1, "PUT", "/v1/kv/users/old", "Ada")?;
    wait_for_keys(node, "users", 1)?;
    cluster.cut(1, &[0, 3])?;
    node.wait_connected(2)?;
    inside.wait_connected(2)?;
    assert_refused(&put(inside, "users@eu/new")?, 503, "not_ready");
    wait_for_keys(node, "users@eu", 100)?;
    let mut watch = node.client()?;
    watch.send(b"GET /v1/watch/users@eu HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n")?;
    watch.read_until("bookmark")?;
    let written = put(node, "users@eu/new")?;
    assert_eq!((written.status, written.header("meridian-served-by")), (204, Some("n2;de")));
    watch.read_until(r#""key":"new""#)?;
    assert_eq!(node.get("/v1/kv/users@eu/new")?.text(), "Ada");
    node.wait_for("/v1/cluster", "the placement `eu` have no holder that is connected to this node");
    node.wait_for("/v1/cluster", "although other nodes reach them: check the links to n2");
    check_waiting_pop(&cluster, "users@eu")?;

    // Spread data takes the same detour.
    wait_for_keys(node, "users", 1)?;
    let read = node.get("/v1/kv/users/old")?;
    assert_eq!((&read.text()[..], read.header("meridian-served-by")), ("Ada", Some("n2;de")));
    assert_eq!(cluster.request(0, "PUT", "/v1/kv/users/old", "Bo")?.status, 204);
    assert_eq!(node.get("/v1/kv/users/old")?.text(), "Bo");
    cluster.request(0, "DELETE", "/v1/kv/users/old", "")?;
    assert_eq!(cluster.nodes[1].get("/v1/kv/users/old")?.status, 404);
    check_waiting_pop(&cluster, "users")
}

/// Checks that a pop that waits at the first node gets an item from the second one.
fn check_waiting_pop(cluster: &Cluster, bucket: &str) -> Result<()> {
    let list = format!("/v1/kv/{bucket}/tasks");
    cluster.nodes[0].wait_for_metric("meridian_waiting_clients", |count| count == 0);
    let mut worker = cluster.nodes[0].client()?;
    let head = format!("POST {list}?wait=60s HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-length: 12\r\n\r\n");
    worker.send((head + r#"{"op":"pop"}"#).as_bytes())?;
    cluster.nodes[0].wait_for_metric("meridian_waiting_clients", |count| count == 1);
    cluster.request(1, "POST", &list, r#"{"op":"push","value":"mail"}"#)?;
    assert_eq!(worker.answer(false)?.field("value"), "mail");
    assert_eq!(cluster.request(1, "POST", &list, r#"{"op":"pop"}"#)?.status, 204);
    Ok(())
}

#[test]
fn requests_that_would_break_the_promise_are_refused() -> Result<()> {
    let scratch = Scratch::new("residency-refusals");
    let mut cluster = start(&scratch, &["de", "us", "us"])?;
    cluster.nodes[2].kill()?;
    let node = &cluster.nodes[0];
    let plan = |query: &str| node.administer(&format!("plan/commit?placement={query}"));
    for query in ["eu&copies=3", "eu", "europe&copies=de=1", "1a&copies=de=1", "&copies=de=1"] {
        assert_refused(&plan(query)?, 400, "invalid_parameter");
    }
    for (query, cause) in [("eu&copies=fr=1", "`fr` has 0 data nodes"), ("eu&copies=de=1", "n3")] {
        assert_refused(&plan(query)?, 409, "members_conflict");
        assert!(plan(query)?.text().contains(cause));
    }
    for bucket in ["strong.x@eu", "users@europe", "users@"] {
        assert_refused(&put(node, &format!("{bucket}/1"))?, 400, "bucket_invalid");
    }
    for path in
        ["kv/users@eu/1", "kv/users@eu", "watch/users@eu", "inspect/users@eu/1", "backup?placement=eu"]
    {
        assert_refused(&node.get(&format!("/v1/{path}"))?, 409, "placement_unknown");
    }
    cluster.nodes[2].restart()?;
    for letter in 'a'..='p' {
        cluster.nodes[0].command(&format!("plan/commit?placement={letter}1&copies=de=1"))?;
    }
    let last = cluster.nodes[0].administer("plan/commit?placement=eu&copies=de=1")?;
    assert_refused(&last, 409, "members_conflict");
    assert!(last.text().contains("at most 16"));
    Ok(())
}

#[tokio::test]
async fn the_client_leaves_a_node_that_lacks_the_placement() -> Result<()> {
    let scratch = Scratch::new("residency-client");
    let mut cluster = start(&scratch, &["de"])?;
    let other = NodeProcess::start(&scratch.path().join("other"), &[])?;
    other.wait_for("/v1/cluster/placements", "epoch");
    commit(&cluster.nodes[0], "--copies de=1")?;
    fill(&cluster, 0)?;
    let client = Client::builder().session(false).connect([other.url(), cluster.nodes[0].url()])?;
    client.bucket("users@eu").register("new").put("Ada").await?;
    let unknown = client.bucket("users@ch").register("1").put("Ada").await.expect_err("no node knows it");
    assert_eq!((unknown.code(), unknown.attempts().len()), (Some(Code::PlacementUnknown), 2));
    let placements = Client::connect([cluster.nodes[0].url()])?.placements().await?.placements;
    assert_eq!((&placements[0].name[..], placements[0].nodes["n1"]), ("eu", 32));
    // A node that is alone keeps its placements on a copy of its disk.
    let (node, old) = (&mut cluster.nodes[0], scratch.path().join("old"));
    node.kill()?;
    fs::rename(node.data(), &old)?;
    copy_directory(&old, &node.data())?;
    node.restart()?;
    wait_for_keys(node, "users@eu", 101)
}

#[test]
fn a_backup_names_its_placement_and_a_restore_needs_it() -> Result<()> {
    let scratch = Scratch::new("residency-backup");
    let cluster = start(&scratch, &["de", "us"])?;
    let [inside, outside] = &cluster.nodes[..] else { panic!("two nodes") };
    assert!(inside.command("plan?placement=eu&copies=de=1")?.text().contains("--without-placements"));
    assert!(commit(inside, "--copies de=1")?.contains("--without-placements"));
    fill(&cluster, 1)?;
    cluster.request(1, "PUT", "/v1/kv/sessions/1", "x")?;
    cluster.request(1, "PUT", "/v1/buckets/users@eu", r#"{"ttl":"30d"}"#)?;
    assert_refused(&inside.get("/v1/backup")?, 409, "placement_required");
    for path in ["?placement=eu", "/shard-38337"] {
        assert_refused(&outside.get(&format!("/v1/backup{path}"))?, 409, "not_in_region");
    }
    let run = |node: &NodeProcess, line: &str| {
        node.cli(&[]).words(line).words("--timeout 60s").current_dir(scratch.path())
    };
    assert!(run(inside, "backup --to all --every 1h").fails()?.contains("placement_required"));
    assert!(run(inside, "backup --to eu --placement eu").run()?.contains(r#""buckets":{"users@eu":100}"#));
    assert!(
        run(outside, "backup --to rest --without-placements").run()?.contains(r#""buckets":{"sessions":1}"#)
    );
    for option in ["--without-placements", "--placement eu", "--placement eu"] {
        run(inside, &format!("backup --to series --keep 1 {option}")).run()?;
    }
    assert_eq!(fs::read_dir(scratch.path().join("series"))?.count(), 2, "each series keeps its own");
    for value in ["first", "second"] {
        cluster.request(0, "PUT", "/v1/kv/users@eu/new", value)?;
        for option in ["--placement eu", "--without-placements"] {
            run(inside, &format!("backup --to chains --full-every 1h {option}")).run()?;
        }
    }
    run(inside, "restore --from chains --at now --bucket users@eu --prefix new --into copy@eu").run()?;
    assert_eq!(inside.get("/v1/kv/copy@eu/new")?.text(), "second");
    cluster.request(0, "DELETE", "/v1/kv/users@eu/new", "")?;
    inside.wait_for("/metrics", "series@eu");

    let new = NodeProcess::start(&scratch.path().join("restored"), &["--region=fr"])?;
    run(&new, "restore --from rest").run()?;
    let refusal = run(&new, "restore --from eu").fails()?;
    assert!(refusal.contains("no placement `eu`") && refusal.contains("Nothing was written"), "{refusal}");
    commit(&new, "--copies fr=1")?;
    run(&new, "restore --from eu").run()?;
    assert_eq!(new.prints(&["export", "users@eu"]), outside.prints(&["export", "users@eu"]));
    assert_eq!(new.get("/v1/buckets/users@eu")?.field("ttl"), "30d");
    assert!(
        run(&new, "restore --from eu --bucket users@eu --into users").fails()?.contains("the keys leave it")
    );
    fs::write(scratch.path().join("users.jsonl"), new.prints(&["export", "users@eu"]))?;
    run(outside, "import moved@eu users.jsonl").run()?;
    assert_eq!(inside.prints(&["export", "moved@eu"]), new.prints(&["export", "users@eu"]));
    cluster.request(1, "POST", "/v1/delete/moved@eu?prefix=lovelace", "")?;
    outside.wait_for_log("moved@eu/(hidden prefix)*");
    assert!(!outside.log().contains("lovelace"), "{}", outside.log());
    Ok(())
}

#[test]
fn a_node_changes_its_region_only_after_its_copies_have_moved() -> Result<()> {
    let scratch = Scratch::new("residency-moves");
    let mut cluster = start(&scratch, &["us", "de", "fr"])?;
    commit(&cluster.nodes[0], "--copies de=1")?;
    fill(&cluster, 0)?;
    cluster.nodes[1].terminate()?;
    set_region(&mut cluster.nodes[1], "us");
    assert!(cluster.nodes[1].refuses_to_start()?.1.contains("start it with `--region de`"));
    cluster.nodes[0].command("plan/commit?placement=eu&copies=fr=1")?;
    cluster.nodes[0]
        .wait_for("/v1/cluster/placements", r#""moving":32,"waits_for":["n2"],"old_copies":["n2"]"#);
    cluster.nodes[0].command("plan/cancel?placement=eu")?;
    cluster.nodes[0].wait_for("/v1/cluster/placements", r#""copies":{"de":1},"nodes":{"n2":32},"moving":0"#);
    set_region(&mut cluster.nodes[1], "de");
    cluster.nodes[1].restart()?;
    assert!(commit(&cluster.nodes[0], "--copies fr=1")?.contains("into the region `fr`"));
    cluster.nodes[0].wait_for("/v1/cluster/placements", r#""old_copies":[],"unanswered":[]"#);
    cluster.nodes[1].terminate()?;
    set_region(&mut cluster.nodes[1], "us");
    cluster.nodes[1].restart()?;
    wait_for_keys(&cluster.nodes[1], "users@eu", 100)?;
    cluster.wait_healthy()
}

#[test]
fn a_recovery_does_not_hide_that_the_only_holder_runs_in_another_region() -> Result<()> {
    let scratch = Scratch::new("residency-misplaced");
    let mut cluster = start(&scratch, &["de", "us"])?;
    commit(&cluster.nodes[0], "--copies de=1")?;
    fill(&cluster, 1)?;
    let [holder, other] = &mut cluster.nodes[..] else { panic!("two nodes") };
    holder.kill()?;
    fs::remove_dir_all(holder.data())?;
    set_region(holder, "us");
    holder.join(other);
    holder.restart_unready()?;
    holder.wait_for("/v1/cluster/placements", r#""name":"eu""#);
    other.kill()?;
    holder.command("recover")?;
    other.restart()?;
    other.wait_status(|it| {
        it["coordinator"] == "n1" && it["problems"].to_string().contains("start it with `--region de`")
    })?;
    holder.terminate()?;
    set_region(holder, "de");
    holder.restart()?;
    fill(&cluster, 1)?;
    cluster.wait_healthy()
}

#[test]
fn weights_divide_a_placement_and_a_removal_says_how_to_undo_it() -> Result<()> {
    let scratch = Scratch::new("residency-weights");
    let cluster = start(&scratch, &["us", "de", "de"])?;
    let node = &cluster.nodes[0];
    commit(node, "--copies de=1")?;
    fill(&cluster, 0)?;
    commit(node, "--weight n2=3")?;
    node.wait_for("/v1/cluster/placements", r#""nodes":{"n2":24,"n3":8},"moving":0"#);
    wait_for_keys(node, "users@eu", 100)?;
    commit(node, "--copies de=2")?;
    let removal = node.command("members/n3/remove")?.text();
    assert!(removal.contains(", then `meridian cluster commit --placement eu`"), "{removal}");
    wait_for_keys(node, "users@eu", 100)
}

#[test]
fn timed_a_large_write_crosses_a_narrow_link_to_one_holder() -> Result<()> {
    let scratch = Scratch::new("residency-narrow");
    let nodes = Cluster::build(scratch.path()).regions(&["us", "de", "fr"]).links(0);
    let mut cluster = nodes.options(&["--shards=8"]).start()?;
    commit(&cluster.nodes[0], "--copies de=1,fr=1")?;
    conditions::narrow_links(&mut cluster, None)?;
    cluster.request(0, "PUT", "/v1/kv/users@eu/large", &"x".repeat(1_000_000))?;
    let mut sent = [1, 2].map(|holder| cluster.links().link(0, holder).bytes);
    sent.sort_unstable();
    assert!(sent[0] < 200_000 && sent[1] > 1_000_000, "{sent:?}");
    Ok(())
}

#[test]
fn timed_a_near_holder_gets_no_requests_until_it_has_caught_up() -> Result<()> {
    let scratch = Scratch::new("residency-behind");
    let nodes = Cluster::build(scratch.path()).regions(&["fr", "de"]).links(0);
    let mut cluster = nodes.node("g", &["--gateway", "--region=de"]).options(&["--shards=8"]).start()?;
    commit(&cluster.nodes[0], "--copies de=1,fr=1")?;
    cluster.request(0, "PUT", "/v1/kv/users@eu/first?consistency=all&timeout=30s", "Ada")?;
    conditions::narrow_links(&mut cluster, Some(1))?;
    let mut noise = vec![0; 400_000];
    for key in 0..12 {
        ChaCha8Rng::seed_from_u64(key).fill_bytes(&mut noise);
        let answer = cluster.nodes[0].request("PUT", &format!("/v1/kv/users@eu/large-{key}"), &[], &noise)?;
        assert_eq!(answer.status, 204);
    }
    fill(&cluster, 2)?;
    let [_, holder, gateway] = &mut cluster.nodes[..] else { unreachable!("there are three") };
    thread::scope(|scope| {
        let restarted = scope.spawn(|| holder.restart());
        let mut keys = (0..100).cycle();
        eventually(|| {
            let answer = gateway.get(&format!("/v1/kv/users@eu/{}", keys.next().expect("they repeat")))?;
            assert_eq!(answer.status, 200, "{}", answer.text());
            ensure!(restarted.is_finished() && answer.header("meridian-served-by") == Some("n2;de"));
            Ok(())
        })?;
        restarted.join().expect("it does not panic")
    })
}

#[test]
fn a_placement_that_a_recovery_has_lost_comes_back_even_from_a_damaged_database() -> Result<()> {
    let scratch = Scratch::new("residency-recovery");
    let mut cluster = start(&scratch, &["us", "de"])?;
    let old = scratch.path().join("old");
    // A node without any key would wait for its peer.
    cluster.request(0, "PUT", "/v1/kv/sessions/1", "x")?;
    cluster.nodes[0].terminate()?;
    copy_directory(&cluster.nodes[0].data(), &old)?;
    cluster.nodes[0].restart()?;
    commit(&cluster.nodes[0], "--copies de=1")?;
    fill(&cluster, 0)?;
    cluster.nodes.iter_mut().try_for_each(|node| node.terminate().map(drop))?;
    fs::remove_dir_all(cluster.nodes[0].data())?;
    fs::rename(old, cluster.nodes[0].data())?;
    cluster.nodes[0].restart()?;
    cluster.nodes[0].command("recover")?;
    for is_damaged in [false, true] {
        if is_damaged {
            cluster.nodes[1].terminate()?;
            fs::write(cluster.nodes[1].data().join("DAMAGED"), "a test")?;
        }
        cluster.nodes[1].restart()?;
        cluster.nodes[0].wait_for("/v1/cluster", "n2 has data of the placement `eu`");
        assert_refused(&cluster.nodes[1].get("/v1/kv/users@eu/1")?, 409, "placement_unknown");
    }
    commit(&cluster.nodes[0], "--copies de=1")?;
    wait_for_keys(&cluster.nodes[0], "users@eu", 100)?;
    cluster.wait_healthy()
}

#[test]
fn clusters_that_dispute_a_placement_stay_apart_and_say_why() -> Result<()> {
    let scratch = Scratch::new("residency-dispute");
    let mut cluster = Cluster::build(scratch.path()).regions(&["de", "us"]).prepare()?;
    for (node, region) in cluster.nodes.iter_mut().zip(["de", "us"]) {
        node.restart()?;
        commit(node, &format!("--copies {region}=1"))?;
    }
    fill(&cluster, 0)?;
    let [first, second] = &mut cluster.nodes[..] else { panic!("two nodes") };
    second.terminate()?;
    second.join(first);
    second.restart()?;
    let why = "the placement `eu` has other regions";
    for node in &cluster.nodes {
        node.wait_for("/v1/cluster", why);
        node.wait_for_log(why);
        assert!(node.administer("recover")?.text().contains(why));
    }
    wait_for_keys(&cluster.nodes[1], "users@eu", 0)
}
