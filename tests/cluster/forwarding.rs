//! A client cannot tell if a node has answered by itself, asked another one, or asked several.

use meridian_harness::{Cluster, Scratch};
use meridian_tests::transcript;

#[test]
fn forwarded_calls_have_the_same_answers() -> anyhow::Result<()> {
    let scratch = Scratch::new("forwarding");
    let cluster = Cluster::build(scratch.path()).nodes(2).gateway("g1").options(&["--shards=16"]).start()?;
    let nodes = &cluster.nodes;
    let expected = transcript::of(&nodes[0], "direct")?;
    transcript::check(&nodes[2], "forwarded", &expected);

    cluster.spread(1)?;
    transcript::check(&nodes[0], "divided", &expected);
    transcript::check(&nodes[2], "divided-by-gateway", &expected);
    Ok(())
}
