//! Replication into a region with several nodes, and the promises across regions.

use meridian_chaos::measure::regions::{RegionalCluster, ValueKind};
use meridian_chaos::measure::shop::{self, ShopArgs};
use meridian_harness::{NodeProcess, Scratch, sized, wait_until};
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;

/// Writes at the first node, and waits until the others have the value.
fn replicate(nodes: &[&NodeProcess], key: &str, value: &[u8]) {
    let target = format!("/v1/kv/regions/{key}");
    assert_eq!(nodes[0].request("PUT", &target, &[], value).expect("an answer").status, 204);
    for node in nodes {
        let has_it = || node.get(&target).is_ok_and(|answer| answer.body == value);
        wait_until(has_it, || format!("{} lacks {key}", node.name()));
    }
}

/// Returns the bytes between the regions for each byte of some values.
fn copies(regions: &RegionalCluster, kind: ValueKind) -> f64 {
    let nodes: Vec<&NodeProcess> = regions.cluster.nodes.iter().collect();
    let (before, mut rng, mut written) = (regions.bytes_between_regions(), ChaCha8Rng::seed_from_u64(1), 0);
    for number in 0..10 {
        let value = kind.value(100_000, &mut rng);
        replicate(&nodes, &format!("{kind:?}-{number}"), &value);
        written += value.len();
    }
    (regions.bytes_between_regions() - before) as f64 / written as f64
}

#[test]
fn a_write_crosses_once_and_compressed_and_arrives_although_its_relay_dies() {
    let scratch = Scratch::new("regions");
    let mut regions = RegionalCluster::start(scratch.path(), &[1, 3], &[]).unwrap();
    let (random, json) = (copies(&regions, ValueKind::Random), copies(&regions, ValueKind::Json));
    assert!((1.0..2.0).contains(&random) && json < 0.6, "{random} and {json} copies for three nodes");
    // The author has not noticed the death when it writes. One of the three is its relay.
    for dead in 1..4 {
        regions.cluster.nodes[dead].kill().unwrap();
        let alive = regions.cluster.nodes.iter().enumerate().filter(|(at, _)| *at != dead);
        replicate(&alive.map(|(_, node)| node).collect::<Vec<_>>(), &format!("without-{dead}"), b"ada");
        regions.cluster.nodes[dead].restart().unwrap();
        regions.cluster.wait_converged().unwrap();
    }
}

#[test]
fn a_node_that_is_told_not_to_compress_sends_values_in_full() {
    let scratch = Scratch::new("uncompressed");
    let regions =
        RegionalCluster::start(scratch.path(), &[1, 1], &["--compress-between-regions=false"]).unwrap();
    assert!(copies(&regions, ValueKind::Json) > 1.0);
}

#[test]
fn a_shop_sells_exactly_its_stock_and_loses_no_job_or_edit_through_cuts_and_restarts() {
    let args = ShopArgs { items: sized(1_000, 10_000), seconds: sized(2, 10) };
    let report = shop::measure(Scratch::new("shop").path(), &args).unwrap();
    assert!(report.has_passed, "{}", report.table);
}
