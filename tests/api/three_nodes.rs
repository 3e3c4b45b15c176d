//! Three processes that are cut off and killed: a slice of `tests/cluster` and `tests/redis`.

use anyhow::{Result, ensure};
use meridian_client::Client;
use meridian_harness::{Cluster, NodeProcess, Scratch, eventually, strong, wait_until};

#[tokio::test]
async fn no_answered_write_is_lost_while_nodes_are_cut_off_and_killed() -> Result<()> {
    let scratch = Scratch::new("three-nodes");
    let mut cluster = Cluster::start(scratch.path(), 3)?;
    let mut written = 0;
    for away in 0..3 {
        cluster.cut_off(away)?;
        for (at, node) in cluster.nodes.iter().enumerate() {
            let bucket = Client::connect([node.url()])?.bucket("b");
            bucket.counter("visits").increment(1).await?;
            cluster.request(at, "PUT", &format!("/v1/kv/b/{written}"), &written.to_string())?;
            written += 1;
        }
        // Only the disk of this node has its last writes.
        cluster.nodes[away].kill()?;
        let client = Client::connect(cluster.nodes.iter().map(NodeProcess::url))?;
        assert!(client.bucket("b").counter("visits").get().await? > Some(0), "another node answers");
        cluster.nodes[away].restart()?;
        cluster.wait_converged()?;
    }
    for node in &cluster.nodes {
        assert_eq!(node.get("/v1/kv/b/visits")?.text(), "9");
        for key in 0..written {
            assert_eq!(node.get(&format!("/v1/kv/b/{key}"))?.text(), key.to_string());
        }
    }
    Ok(())
}

#[test]
fn a_strong_key_outlives_its_leader() -> Result<()> {
    const LOCK: &str = "/v1/kv/strong.b/lock";
    let scratch = Scratch::new("three-nodes-strong");
    let mut cluster = strong::start(scratch.path())?;
    let leader = strong::wait_leader(&cluster)?;
    eventually(|| cluster.request(leader, "PUT", LOCK, "first"))?;
    cluster.nodes[leader].kill()?;
    let [one, other] = [1, 2].map(|step| (leader + step) % 3);
    let refused = eventually(|| {
        let answer = cluster.nodes[one].request("PUT", LOCK, &[("if-none-match", "*")], b"second")?;
        ensure!(answer.status < 500, "there is no new leader yet: {}", answer.text());
        Ok(answer)
    })?;
    assert_eq!(refused.status, 412, "{}", refused.text());
    assert_eq!(eventually(|| cluster.request(other, "GET", LOCK, ""))?.text(), "first");
    eventually(|| cluster.request(other, "PUT", LOCK, "third"))?;
    cluster.nodes[leader].restart()?;
    assert_eq!(eventually(|| cluster.request(leader, "GET", LOCK, ""))?.text(), "third");
    Ok(())
}

#[test]
fn redis_clients_of_three_regions_count_together_across_a_cut() -> Result<()> {
    let scratch = Scratch::new("three-nodes-redis");
    let cluster = Cluster::build(scratch.path()).regions(&["eu", "us", "asia"]).faults().redis().start()?;
    let mut clients: Vec<_> = cluster.nodes.iter().map(NodeProcess::redis_client).collect();
    cluster.cut_off(2)?;
    for (at, client) in clients.iter_mut().enumerate() {
        assert!(client.say("INCRBY visits 5").parse::<u64>()? >= 5);
        assert_eq!(client.say(&format!("SADD seen n{at}")), "1");
        let script = "return redis.call('HSET', KEYS[1], ARGV[1], 'yes')";
        assert_eq!(client.call(&["EVAL", script, "1", "flags", &at.to_string()]).to_string(), "1");
    }
    cluster.heal(2)?;
    for client in &mut clients {
        let mut counts = || ["GET visits", "SCARD seen", "HLEN flags"].map(|command| client.say(command));
        wait_until(
            || counts() == [r#""15""#, "3", "3"],
            || "the regions have not merged their writes".into(),
        );
    }
    Ok(())
}
