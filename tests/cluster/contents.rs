//! The list of buckets and the deletion of a prefix, with spread data and a gateway.

use meridian_client::{Client, Kind, Level};
use meridian_harness::{Cluster, NodeProcess, Scratch, wait_until};
use serde_json::json;

/// Starts three data nodes with two copies of each shard and strong keys, and a gateway.
fn start(scratch: &Scratch) -> anyhow::Result<(Cluster, NodeProcess)> {
    let mut cluster =
        Cluster::build(scratch.path()).nodes(3).gateway("g").options(&["--shards=16"]).start()?;
    cluster.enable_strong()?;
    cluster.spread(2)?;
    cluster.nodes.iter().try_for_each(|node| node.wait_connected(3))?;
    let gateway = cluster.nodes.remove(3);
    Ok((cluster, gateway))
}

/// Waits until a node lists these buckets and counts, in pages of two.
fn lists(node: &NodeProcess, expected: &str) {
    let list = || {
        let (mut listed, mut cursor) = (Vec::new(), String::new());
        loop {
            let page = node.get(&format!("/v1/kv?limit=2&cursor={cursor}")).expect("the node answers").json();
            let Some(buckets) = page["buckets"].as_array() else { return page.to_string() };
            assert!(buckets.len() <= 2 && buckets.iter().all(|size| size["exact"] == true), "{page}");
            listed.extend(buckets.iter().map(|size| format!("{}={}", size["bucket"], size["keys"])));
            let Some(next) = page["next"].as_str() else { return listed.join(" ").replace('"', "") };
            cursor = next.into();
        }
    };
    wait_until(|| list() == expected, || format!("at {}: {}", node.name(), list()));
}

#[tokio::test]
async fn every_node_counts_each_key_once_and_deletes_a_prefix() {
    let scratch = Scratch::new("contents-spread");
    let (mut cluster, gateway) = start(&scratch).unwrap();
    for (bucket, prefix, count) in [
        ("a", "x/", 300),
        ("a", "y/", 40),
        ("a", "z/", 5),
        ("a-b", "{t}", 30),
        ("c", "k", 1),
        ("strong.a", "x/", 1_000),
        ("strong.a", "x/x", 2),
        ("strong.a", "y/", 1),
        ("strong.b", "k", 1),
        ("strong.c", "k", 2),
        ("t", "k", 3),
    ] {
        let ops = (0..count).map(|at| json!({"bucket": bucket, "key": format!("{prefix}{at}"), "put": 1}));
        let batch = json!({"ops": Vec::from_iter(ops), "atomic": bucket.starts_with("strong.")}).to_string();
        let answer = gateway.request("POST", "/v1/batch?timeout=20s", &[], batch.as_bytes()).unwrap();
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
    for node in cluster.nodes.iter().chain([&gateway]) {
        lists(node, "a=345 a-b=30 c=1 strong.a=1003 strong.b=1 strong.c=2 t=3");
    }

    let client = Client::connect([gateway.address().to_string()]).unwrap();
    let bucket = client.bucket("a");
    assert!(matches!(bucket.delete_prefix("").await.unwrap_err().kind(), Kind::Invalid(_)));
    assert_eq!(bucket.delete_prefix("x/").dry_run().await.unwrap().keys, 300);
    assert_eq!(bucket.delete_prefix("x/").at(Level::All).await.unwrap().keys, 300);
    assert_eq!(bucket.delete_prefix("y/").await.unwrap().keys, 40);
    assert_eq!(client.bucket("c").delete_all().await.unwrap().keys, 1);
    let first = client.buckets().next_page().await.unwrap().unwrap().remove(0);
    assert_eq!((&*first.bucket, first.keys), ("a", 5), "the session has the deletions");
    assert_eq!(client.strong("strong.a").delete_prefix("x/").dry_run().await.unwrap().keys, 1_002);
    client.strong("strong.a").delete_prefix("x/").await.unwrap();
    client.strong("strong.b").delete_all().await.unwrap();
    let rest = "a=5 a-b=30 strong.a=1 strong.c=2 t=3";
    cluster.nodes.iter().for_each(|node| lists(node, rest));

    cluster.nodes[2].kill().unwrap();
    let delete = |query: &str| gateway.request("POST", &format!("/v1/delete/a?{query}"), &[], b"").unwrap();
    let refused = delete("all=true&consistency=all");
    assert_eq!((refused.status, &*refused.field("outcome")), (503, "not_applied"), "{}", refused.text());
    lists(&gateway, rest);
    cluster.nodes[1].kill().unwrap();
    for node in [&cluster.nodes[0], &gateway] {
        let answer = node.get("/v1/kv").unwrap();
        assert_eq!(answer.status, 503, "some shards have no holder: {}", answer.text());
    }
}
