//! What readers see while one node's messages are slow: causal order, whole batches, and the writes
//! that a level or a session covers.

use anyhow::{Result, ensure};
use meridian_harness::links::Bottleneck;
use meridian_harness::{Cluster, NodeProcess, Scratch, wait_until};
use serde_json::json;
use std::time::Duration;

const ROUNDS: u64 = 3;
/// On a busy machine, the cause of one round in three reaches the reader before it looks.
const CAUSAL_ROUNDS: u64 = 15;
const NARROW: Bottleneck = Bottleneck { bits_per_s: 8_000_000, queue: Duration::from_millis(200) };

/// Starts three regions. The packets from the first node to those in `far` are late.
fn start(scratch: &Scratch, far: &[usize]) -> Result<Cluster> {
    let builder = Cluster::build(scratch.path()).regions(&["eu", "us", "ap"]).links(0);
    let cluster = builder.options(&["--shards=4", "--compress-between-regions=false"]).start()?;
    cluster.wait_healthy()?;
    cluster.links().change(|from, to, link| {
        if from == 0 && far.contains(&to) {
            link.delay = Duration::from_millis(400);
        }
    });
    Ok(cluster)
}

/// Returns the round that a key has; 0 before the first one.
fn round_of(node: &NodeProcess, key: &str) -> u64 {
    let answer = node.get(&format!("/v1/kv/b/{key}")).expect("the node answers");
    if answer.status == 404 { 0 } else { answer.json()[0].as_u64().expect("a round") }
}

/// Reads `first` and then `second`, until `first` has a round. `second` must never be behind.
fn follow(node: &NodeProcess, [first, second]: [&str; 2], round: u64) {
    let has_arrived = || {
        let seen = [first, second].map(|key| round_of(node, key));
        assert!(seen[0] <= seen[1], "{first} shows without {second}: {seen:?}");
        seen[0] == round
    };
    wait_until(has_arrived, || format!("round {round} does not arrive"));
}

#[test]
fn an_effect_never_shows_before_its_cause_and_a_batch_never_in_part() -> Result<()> {
    let scratch = Scratch::new("order-causal");
    let cluster = start(&scratch, &[2])?;
    for round in 1..=CAUSAL_ROUNDS {
        let value = json!([round]).to_string();
        cluster.request(0, "PUT", "/v1/kv/b/{t}cause", &value)?;
        wait_until(|| round_of(&cluster.nodes[1], "{t}cause") == round, String::new);
        cluster.request(1, "PUT", "/v1/kv/b/{t}effect", &value)?;
        follow(&cluster.nodes[2], ["{t}effect", "{t}cause"], round);
    }
    // A batch takes a second on each of the narrow links.
    cluster.links().change(|_, _, link| link.bottleneck = Some(NARROW));
    for round in 1..=1 + ROUNDS {
        // The author sends all at once. Without it, the reader pulls from a peer in small answers.
        cluster.links().change(|from, to, link| link.is_cut = round > 1 && [from, to] == [0, 2]);
        let put =
            |key| json!({"bucket": "b", "key": format!("{{t}}{key}"), "put": [round, "x".repeat(200_000)]});
        let batch = json!({"atomic": true, "ops": (0..4).map(put).collect::<Vec<_>>()});
        cluster.request(0, "POST", "/v1/batch", &batch.to_string())?;
        follow(&cluster.nodes[2], ["{t}0", "{t}3"], round);
    }
    Ok(())
}

#[test]
fn a_read_includes_the_writes_that_its_level_or_session_covers() -> Result<()> {
    let scratch = Scratch::new("order-levels");
    let cluster = start(&scratch, &[1, 2])?;
    let [writer, _, reader] = &cluster.nodes[..] else { unreachable!() };
    for round in (1..=ROUNDS).map(|round| round.to_string()) {
        let target = "/v1/kv/b/level?consistency=quorum&timeout=30s";
        cluster.request(0, "PUT", target, &round)?;
        ensure!(reader.get(target)?.text() == round, "a read at quorum misses round {round}");

        let target = "/v1/kv/b/session?timeout=30s";
        let written = writer.request("PUT", target, &[("meridian-session", "")], round.as_bytes())?;
        let session = [("meridian-session", written.header("meridian-session").expect("a token"))];
        let read = reader.request("GET", target, &session, b"")?.text();
        ensure!(read == round, "a read in the session misses round {round}: {read}");
    }
    Ok(())
}
