//! A log that stays at its limit: its old epochs leave the disk, and the others serve a peer.

use anyhow::{Result, ensure};
use meridian_harness::{Cluster, NodeProcess, Scratch, wait_until};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::fs;
use std::ops::Range;

const MIB: u64 = 1 << 20;
/// The smallest limit with which a node leaves rows to their epochs, and the size of those.
const KEPT_MIB: u64 = 256;
const EPOCH_MIB: u64 = 64;
const KEYS: u64 = 10;

fn path(number: u64) -> String {
    format!("/v1/kv/log/{}", number % KEYS)
}

/// Returns the bytes of a node's tables. It may delete one meanwhile.
fn table_bytes(node: &NodeProcess) -> u64 {
    let files = fs::read_dir(node.data().join("db")).expect("the database exists").flatten();
    let tables = files.filter(|file| file.path().extension().is_some_and(|end| end == "sst"));
    tables.filter_map(|file| file.metadata().ok()).map(|found| found.len()).sum()
}

#[test]
fn old_epochs_leave_the_disk_and_a_peer_catches_up_from_the_rest_after_a_crash() -> Result<()> {
    let scratch = Scratch::new("full-log");
    let mut cluster = Cluster::start_with(scratch.path(), 2, &[&format!("--log-keep-bytes={KEPT_MIB}MiB")])?;
    // Half a MiB that does not compress.
    let mut noise = vec![0u8; MIB as usize / 2];
    ChaCha8Rng::seed_from_u64(1).fill(&mut noise[..]);
    let value = |number: u64| [&number.to_be_bytes(), &noise[..]].concat();
    let write = |node: &NodeProcess, mut numbers: Range<u64>| {
        numbers.try_for_each(|number| {
            let answer = node.request("PUT", &path(number), &[], &value(number))?;
            ensure!(answer.status == 204, "write {number}: {}", answer.text());
            Ok(())
        })
    };
    write(&cluster.nodes[0], 0..1_400)?;
    cluster.wait_converged()?;
    for node in &cluster.nodes {
        let is_small = || table_bytes(node) < (KEPT_MIB + 4 * EPOCH_MIB) * MIB;
        wait_until(is_small, || format!("the tables have {} MiB", table_bytes(node) / MIB));
    }

    cluster.nodes[1].kill()?;
    write(&cluster.nodes[0], 1_400..1_600)?;
    cluster.nodes[0].kill()?;
    cluster.nodes.iter_mut().try_for_each(NodeProcess::restart_unready)?;
    cluster.wait_converged()?;
    for number in 1_600 - KEYS..1_600 {
        assert!(cluster.nodes[1].get(&path(number))?.body == value(number), "write {number} is missing");
    }
    assert_eq!(cluster.nodes[1].metric("meridian_repairs_total")?, 0, "the log has had all deltas");
    Ok(())
}
