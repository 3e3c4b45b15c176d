//! A client cannot tell if a node has answered by itself, asked another one, or asked several.

use meridian_tests::cluster::Cluster;
use meridian_tests::process::{NodeProcess, Scratch, wait_until};
use meridian_tests::transcript;
use std::time::Duration;

/// Maximum time for a condition.
const PATIENCE: Duration = Duration::from_secs(60);

#[test]
fn forwarded_calls_have_the_same_answers() -> anyhow::Result<()> {
    let scratch = Scratch::new("forwarding");
    let prepare = |name: &str, role: &[&str]| {
        let options = [role, &["--shards=16"]].concat();
        NodeProcess::prepare(name, &scratch.path().join(name), &scratch.path().join("home"), &options)
    };
    let nodes = vec![prepare("n1", &[])?, prepare("n2", &[])?, prepare("g1", &["--gateway"])?];
    let addresses = [nodes[0].peer(), nodes[1].peer()];
    let nodes = Cluster::join(nodes, &addresses)?.nodes;
    let status = |node: &NodeProcess| node.get("/v1/cluster").expect("the node answers").json();
    let expected = transcript::of(&nodes[0], "direct")?;
    transcript::check(&nodes[2], "forwarded", &expected);

    let spread = || nodes[0].administer("plan/commit?copies=1").expect("the node answers");
    wait_until(PATIENCE, || spread().json()["nodes"][1]["shards"] == 8, || spread().text());
    for node in &nodes {
        let is_spread = || status(node)["holders"][0].is_object() && status(node)["moving"] == 0;
        wait_until(PATIENCE, is_spread, || status(node).to_string());
    }
    transcript::check(&nodes[0], "divided", &expected);
    transcript::check(&nodes[2], "divided-by-gateway", &expected);
    Ok(())
}
