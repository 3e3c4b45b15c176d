//! Changes of the members: a node joins, and a node is removed.

use crate::run::state::Run;
use crate::sites::{self, REGIONS, Spare};
use anyhow::{Context as _, Result};
use meridian_harness::members;
use serde_json::Value as Json;
use std::collections::BTreeSet;
use std::time::Duration;

/// Number of keys that a node gets just before it is removed.
const LAST_WRITES: usize = 30;
/// Maximum number of plans until a new node holds shards.
const PLANS_MAX: usize = 10;

/// Lets a new node join a region. It leaves again after the phase.
pub(super) fn join(run: &mut Run, region: usize) -> Result<Option<String>> {
    let name = start_spare(run, region)?;
    run.hold();
    make_holder(run, &name)?;
    let keys = run.cluster.request(run.cluster.nodes.len() - 1, "GET", "/v1/kv/chaos", "")?.json();
    let has_data = keys["keys"].as_array().is_some_and(|keys| !keys.is_empty());
    let shards = shards_of(run, &name)?;
    run.cluster.nodes[0].command(&format!("members/{name}/remove"))?;
    stop_spare(run, &name)?;
    Ok((has_data && shards > 0).then(|| format!("the others list {name} with {shards} shards")))
}

/// Removes a running node that has joined before, and has just acknowledged writes.
pub(super) fn removal(run: &mut Run, region: usize) -> Result<Option<String>> {
    let name = start_spare(run, region)?;
    make_holder(run, &name)?;
    let before = shards_of(run, &name)?;
    let keys: BTreeSet<String> = (0..LAST_WRITES).map(|key| key.to_string()).collect();
    for key in &keys {
        run.cluster.request(run.cluster.nodes.len() - 1, "PUT", &format!("/v1/kv/{name}/{key}"), "last")?;
    }
    run.keys.expect(&name, keys);
    run.begin();
    run.cluster.nodes[0].command(&format!("members/{name}/remove"))?;
    run.hold();
    let after = shards_of(run, &name)?;
    stop_spare(run, &name)?;
    Ok((before > 0 && after == 0)
        .then(|| format!("the others list {name} with 0 shards instead of {before}")))
}

/// Starts a new node in a region, as the last one of the cluster. Returns its name.
fn start_spare(run: &mut Run, region: usize) -> Result<String> {
    let Spare { mut node, number } = run.spares.pop().context("no node is left to join")?;
    sites::set_delays(&run.cluster, |node| if node == number { region } else { sites::region_of(node) });
    node.add_option("--region", REGIONS[region]);
    node.join(&run.cluster.nodes[region]);
    node.spawn()?;
    let name = node.name().into();
    run.cluster.nodes.push(node);
    Ok(name)
}

/// Waits until the new node holds all shards.
fn make_holder(run: &mut Run, name: &str) -> Result<()> {
    run.cluster.nodes.last_mut().context("no nodes")?.wait_ready()?;
    // A plan that is made before the coordinator knows the node gives it nothing.
    for _ in 0..PLANS_MAX {
        if run.is_spread && shards_of(run, name)? == 0 {
            run.place(run.cluster.nodes.len())?;
        }
    }
    run.wait_until(&format!("{name} holds no shards"), |run| Ok(shards_of(run, name)? > 0))
}

/// Stops the removed node, as the operations guide says: when it has handed over all writes.
fn stop_spare(run: &mut Run, name: &str) -> Result<()> {
    let is_done =
        |run: &Run| Ok(member(run, run.cluster.nodes.len() - 1, name)?["status"]["unconfirmed"] == 0);
    run.wait_until(&format!("{name} does not hand over its writes"), is_done)?;
    // The other nodes learn of the removal a moment after the first.
    run.pause(Duration::from_millis(500));
    run.cluster.nodes.pop().context("no nodes")?.terminate()?;
    if run.is_spread {
        run.place(run.cluster.nodes.len())?;
    }
    Ok(())
}

/// Returns the number of shards that a node holds, as the first node sees it.
fn shards_of(run: &Run, name: &str) -> Result<u64> {
    Ok(member(run, 0, name)?["shards"].as_u64().unwrap_or(0))
}

/// Returns what a node says about a member; `null` if it does not list it.
fn member(run: &Run, node: usize, name: &str) -> Result<Json> {
    let view = run.cluster.nodes[node].status()?;
    Ok(members(&view).find(|member| member["name"] == name).cloned().unwrap_or_default())
}
