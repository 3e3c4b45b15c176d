//! The end of a token: on connected nodes, through a cut and a restart, and on nodes in trouble.

use super::setup::{administer, build, cluster, create, open, probe, revoke, send, settle};
use meridian_harness::conditions::NARROW;
use meridian_harness::links::Bottleneck;
use meridian_harness::{Cluster, NodeProcess, Scratch, copy_directory, wait_until};
use serde_json::json;
use std::fs;
use std::time::{Duration, Instant};

const WATCH: &str = "GET /v1/watch/users?prefix=42/";

fn comes_to(node: &NodeProcess, secret: &str, status: u16) {
    wait_until(|| probe(node, secret) == status, || format!("no {status} at {}", node.name()));
}

#[test]
fn timed_revocation_and_expiry_end_requests_and_watches_on_all_nodes_within_a_second() {
    let scratch = Scratch::new("token-ends");
    let nodes = cluster(&scratch);
    let watch = |secret: &str, request: &str| {
        nodes.each_ref().map(|node| {
            let (answer, stream) = open(node, secret, request);
            assert_eq!(answer.status, 200, "at {}", node.name());
            stream
        })
    };
    let expiring = watch(&create(&nodes[0], "brief", json!({"ttl": "3s"})), WATCH);
    for revoker in &nodes {
        let secret = create(revoker, "app", json!({}));
        let ticket = send(revoker, &secret, "POST /v1/watch/users/ticket?prefix=42/").field("ticket");
        let with_ticket = format!("{WATCH}&ticket={ticket}");
        let streams = [watch(&secret, WATCH), watch("", &with_ticket)];
        let began = Instant::now();
        assert_eq!(revoke(revoker, "app"), json!([]));
        for node in &nodes {
            assert_eq!((probe(node, &secret), send(node, "", &with_ticket).status), (401, 401));
        }
        administer(revoker, "PUT /v1/kv/users/42/later 1");
        for mut stream in streams.into_iter().flatten() {
            stream.read_until("\r\n0\r\n\r\n").unwrap();
            let events = stream.unread();
            assert!(events.contains("unauthorized") && !events.contains("42/later"), "{events}");
        }
        assert!(began.elapsed() < Duration::from_secs(1), "{:?}", began.elapsed());
    }
    for mut stream in expiring {
        stream.read_until("has expired").unwrap();
    }
}

#[test]
fn a_revocation_overtakes_other_keys_on_a_full_link_and_after_a_cut() {
    let scratch = Scratch::new("token-full-link");
    let builder = Cluster::build(scratch.path()).options(&["--require-token", "--faults", "--shards=256"]);
    let cluster = builder.nodes(2).links(0).start().unwrap();
    let [n1, n2] = &cluster.nodes[..] else { unreachable!() };
    let [first, second] = ["first", "second"].map(|name| create(n1, name, json!({})));
    comes_to(n2, &second, 200);
    cluster
        .links()
        .change(|_, _, link| link.bottleneck = Some(Bottleneck { bits_per_s: 2_000_000, ..NARROW }));
    // The link needs 80 s for these.
    for key in 0..200 {
        administer(n1, &format!("PUT /v1/kv/other/{key} {}", "x".repeat(100_000)));
    }
    revoke(n1, "first");
    comes_to(n2, &first, 401);

    administer(n2, r#"PUT /v1/dev/links {"cut":["n2"]}"#);
    assert_eq!(revoke(n1, "second"), json!(["n2"]));
    n1.wait_connected(0).unwrap();
    administer(n2, r#"PUT /v1/dev/links {"cut":[]}"#);
    comes_to(n2, &second, 401);
    let received = n2.metric("meridian_peer_bytes_received_total").unwrap();
    assert!(received < 10_000_000, "the revocations have waited for {received} bytes of other keys");
}

#[test]
fn a_revocation_wins_over_a_cut_an_old_backup_and_a_full_disk() {
    let scratch = Scratch::new("token-cut");
    let [n1, mut n2, gateway] = cluster(&scratch);
    let [old, kept, spare] = ["app", "kept", "spare"].map(|name| create(&n1, name, json!({})));
    n2.terminate().unwrap();
    let backup = scratch.path().join("backup");
    copy_directory(&n2.data(), &backup).unwrap();
    n2.restart().unwrap();

    administer(&n2, r#"PUT /v1/dev/links {"cut":["n2"]}"#);
    assert_eq!(revoke(&n1, "app"), json!(["n2"]));
    assert_eq!([&n1, &gateway, &n2].map(|node| probe(node, &old)), [401, 401, 200]);
    assert_eq!(revoke(&n2, "app"), json!(["g", "n1"]));
    let concurrent = create(&n2, "app", json!({}));
    assert_eq!((probe(&n2, &old), probe(&n2, &concurrent)), (401, 200));
    administer(&n2, r#"PUT /v1/dev/links {"cut":[]}"#);
    comes_to(&n2, &concurrent, 401);
    settle(&n2);
    let renewed = create(&n2, "app", json!({}));
    for node in [&n1, &n2, &gateway] {
        comes_to(node, &renewed, 200);
        assert_eq!((probe(node, &old), probe(node, &concurrent)), (401, 401));
    }

    n2.kill().unwrap();
    fs::remove_dir_all(n2.data()).unwrap();
    fs::rename(&backup, n2.data()).unwrap();
    n2.add_option("--disk-reserve-bytes", &u64::MAX.to_string());
    n2.restart().unwrap();
    assert_eq!([&old, &concurrent, &renewed].map(|secret| probe(&n2, secret)), [401, 401, 200]);
    assert_eq!(send(&n2, &kept, "PUT /v1/kv/users/42/k 1").status, 507);
    settle(&n2);
    assert_eq!([revoke(&n1, "app"), revoke(&n2, "spare")], [json!([]), json!([])]);
    assert_eq!((probe(&n2, &renewed), probe(&n1, &spare)), (401, 401));

    drop((n1, gateway));
    n2.kill().unwrap();
    n2.restart().unwrap();
    assert_eq!([&old, &renewed, &kept].map(|secret| probe(&n2, secret)), [401, 401, 200], "all alone");
}

#[test]
fn a_node_that_cannot_know_the_tokens_answers_503() {
    let scratch = Scratch::new("token-unknown");
    let [n1, n2, _gateway] = cluster(&scratch);
    let secret = create(&n1, "app", json!({}));
    administer(&n1, "POST /v1/cluster/members/n2/remove");
    comes_to(&n2, &secret, 503);
    assert_eq!(n2.get("/readyz").unwrap().status, 503);
    for (name, is_gateway) in [("g2", "true"), ("n3", "false")] {
        let mut new = build(&scratch).prepare_node(name, &[]).unwrap();
        new.add_option("--gateway", is_gateway);
        new.join(&n1);
        n1.freeze().unwrap();
        new.restart_unready().unwrap();
        assert_eq!(probe(&new, &secret), 503);
        n1.go_on().unwrap();
        let is_accepted = || match probe(&new, &secret) {
            status @ (200 | 503) => status == 200,
            status => panic!("{status} at {name}"),
        };
        wait_until(is_accepted, || new.log());
    }
}

#[test]
fn a_revocation_that_only_a_gateway_has_outlives_its_stop() {
    let scratch = Scratch::new("token-gateway");
    let [n1, _n2, mut gateway] = cluster(&scratch);
    let secret = create(&n1, "app", json!({}));
    comes_to(&gateway, &secret, 200);
    administer(&gateway, r#"PUT /v1/dev/links {"cut":["g"]}"#);
    assert_eq!(revoke(&gateway, "app"), json!(["n1", "n2"]));
    assert!(gateway.terminate().unwrap().success());
    assert!(gateway.log().contains("that no data node has"), "{}", gateway.log());
    gateway.restart().unwrap();
    gateway.terminate().unwrap();
    assert!(gateway.log().contains("has left the cluster"), "{}", gateway.log());
    comes_to(&n1, &secret, 401);
}
