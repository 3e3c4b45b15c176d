//! A chain of backups, whose increments come from any holder. After each one, the chain must have
//! exactly what a full backup of that replica would have at the same moment.

use super::Simulation;
use crate::faults::Fault;
use meridian_core::base::expiry::ClusterTime;
use meridian_core::base::id::{Dot, ShardId};
use meridian_core::base::name::{Bucket, Key};
use meridian_core::base::path::Path;
use meridian_core::query::dump::{self, DumpEnd, DumpedValue};
use meridian_core::query::feed::FeedSource;
use meridian_core::query::increment::changed_names;
use meridian_core::store::range_tombstones::LiveRows;
use meridian_core::store::storage::StorageError;
use meridian_core::types::Value;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// Number of ticks of all nodes for each increment of one shard. It shares no divisor with a usual
/// number of nodes, so that they take turns.
const TICKS_APART: usize = 11;

type SavedKeys = BTreeMap<(Bucket, Key), Vec<(Path, Value, Option<ClusterTime>, bool)>>;

/// The state at the end of the chain.
#[derive(Default)]
pub(super) struct BackupChain {
    ticks: usize,
    /// The frontier and the keys of each shard.
    shards: BTreeMap<ShardId, (Vec<Dot>, SavedKeys)>,
}

impl Simulation {
    /// Now and then adds an increment of one shard from a node, and judges the chain.
    pub(super) fn back_up(&mut self, at: usize) -> Result<(), String> {
        self.backups.ticks += 1;
        let (ticks, machine) = (self.backups.ticks, &self.machines[at]);
        // A server publishes only what is durable.
        if ticks % TICKS_APART != 0 || !machine.is_up || !machine.unsynced.is_empty() {
            return Ok(());
        }
        let shards = Vec::from_iter(self.plan.listed_shards());
        let shard = shards[(ticks / TICKS_APART + at) % shards.len()];
        let replica = machine.replica(shard);
        // A backup fails at a damaged row, which other oracles judge.
        if !machine.node.serves(shard) || replica.is_out_of_service() || !machine.damaged_shards().is_empty()
        {
            return Ok(());
        }
        let (origins, range_tombstones) = (machine.node.origins(), replica.range_tombstones());
        let rows = &LiveRows { disk: &machine.disk, origins, range_tombstones };
        let now = ClusterTime(super::machine::START_MS + self.now_us / 1_000);
        let source = FeedSource { rows, shard, reach: replica.reach(), frontier: replica.frontier(), now };
        let skips_repair = self.options.bug == Some(Fault::IncrementSkipsRepair);
        let (whole, chain) = match read(source, self.backups.shards.get(&shard), skips_repair) {
            Ok(read) => read,
            // The increment is tried again after the purge.
            Err(DumpEnd::Storage(StorageError::NotPurged)) => return Ok(()),
            Err(DumpEnd::Storage(error)) => {
                return Err(format!("backup: n{} cannot be read: {error:?}", at + 1));
            }
            Err(DumpEnd::Stopped) => unreachable!("all values are taken"),
        };
        if let Some(chain) = chain {
            self.figures.increments += 1;
            if let Some(name) =
                whole.keys().chain(chain.keys()).find(|name| whole.get(name) != chain.get(name))
            {
                let (saved, present) = (chain.get(name), whole.get(name));
                return Err(format!(
                    "backup: the chain has {saved:?} for {name:?}, and n{} has {present:?}",
                    at + 1
                ));
            }
        }
        self.backups.shards.insert(shard, (replica.frontier().dots().to_vec(), whole));
        Ok(())
    }
}

/// Returns all keys of a replica, and those of the chain after an increment, if there can be one.
fn read(
    source: FeedSource<'_>,
    earlier: Option<&(Vec<Dot>, SavedKeys)>,
    skips_repair: bool,
) -> Result<(SavedKeys, Option<SavedKeys>), DumpEnd> {
    let mut whole = SavedKeys::new();
    dump::shard(source.rows, source.reach.vector, source.now, source.shard, true, &mut |it| {
        add(&mut whole, it)
    })?;
    let Some((frontier, keys)) = earlier else { return Ok((whole, None)) };
    let Some(changed) = changed_names(source, frontier)? else {
        return Ok((whole, skips_repair.then(|| keys.clone())));
    };
    let mut chain = keys.clone();
    for name @ (bucket, key) in changed.iter() {
        chain.remove(name);
        dump::key(source, true, bucket, key, &mut |it| add(&mut chain, it))?;
    }
    Ok((whole, Some(chain)))
}

fn add(
    keys: &mut SavedKeys,
    DumpedValue { key_ref, value, expiry, is_conflict }: DumpedValue<'_>,
) -> ControlFlow<()> {
    let values = keys.entry((key_ref.bucket.clone(), key_ref.key.clone())).or_default();
    values.push((key_ref.path.clone(), value, expiry, is_conflict));
    ControlFlow::Continue(())
}
