//! The state that a node reads from its disk when it opens.

use super::Config;
use crate::base::expiry::ClusterTime;
use crate::base::id::{OriginId, ShardId};
use crate::base::shard_table::ShardRanges;
use crate::cluster::coordinator::Coordinator;
use crate::replica::StoredReplica;
use crate::replica::delta_log::{self, LogRanges};
use crate::store::rows::{self, LogRange, StoredStatus};
use crate::store::storage::{Batch, Read, StorageError};
use crate::strong::Strong;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// Opens the coordinator and the strong store, unless the shell names the members.
pub(super) fn open_cluster(
    config: &Config,
    disk: &dyn Read,
    origin: OriginId,
) -> Result<Option<(Coordinator, Strong)>, StorageError> {
    let Some(own) = config.coordinator.clone() else { return Ok(None) };
    let node = own.node;
    let mut coordinator = Coordinator::open(disk, own, config.role, origin, config.planted)?;
    let strong = Strong::open(disk, &mut coordinator, (node, origin), config.strong, config.planted)?;
    Ok(Some((coordinator, strong)))
}

/// Loads the replicas of all shards. A version vector is the ends of the logs; notes of the ends
/// for the next opening go into the batch.
pub(super) fn load(
    disk: &dyn Read,
    shards: &ShardRanges,
    batch: &mut Batch,
) -> Result<Vec<StoredReplica>, StorageError> {
    let mut noted: BTreeMap<ShardId, BTreeMap<OriginId, LogRange>> = BTreeMap::new();
    rows::scan_log_ranges(disk, &mut |shard, origin, stretch| {
        noted.entry(shard).or_default().insert(origin, stretch);
    })?;
    let mut all = Vec::new();
    for shard in shards.shards() {
        let mut stored_status = rows::get_status(disk, shard)?;
        if stored_status == Some(StoredStatus::Leaving) {
            all.push(StoredReplica { stored_status, ..StoredReplica::default() });
            continue;
        }
        let (anchors, anchored) = rows::get_anchors(disk, shard)?;
        stored_status.iter_mut().for_each(|status| status.look_up(&anchors));
        if let Some(StoredStatus::Emptying { .. }) = stored_status {
            all.push(StoredReplica { stored_status, anchors, ..StoredReplica::default() });
            continue;
        }
        let mut range_tombstones = rows::range_tombstones(disk, shard)?;
        for tombstone in &mut range_tombstones {
            tombstone.seen.look_up(&anchors);
        }
        let mut wipes = rows::wipes(disk, shard)?;
        for wipe in &mut wipes {
            wipe.seen.look_up(&anchors);
        }
        let coverage = rows::get_coverage(disk, shard)?;
        let first_expiry = rows::first_expiry(disk, shard, ClusterTime(0))?;
        let known = noted.remove(&shard).unwrap_or_default();
        let LogRanges { low, ends, garbage, frontier } =
            delta_log::log_ranges(disk, shard, &known, &anchored)?;
        for last in ends.listed() {
            let known = known.get(&last.origin).copied().unwrap_or_default();
            if known.reached < last.seq {
                let is_seen = !frontier.dots().contains(&last);
                let range = LogRange { low: low.at(last.origin), reached: last.seq, is_seen };
                rows::put_log_range(batch, shard, last.origin, range);
            }
        }
        // The anchor covers the other origins.
        for origin in known.keys().filter(|origin| !ends.lists(**origin)) {
            rows::delete_log_range(batch, shard, *origin);
        }
        // While staged rows are installed, the rows are not those of a version vector.
        let kept = rows::get_tree(disk, shard)?.filter(|kept| kept.vector == ends && stored_status.is_none());
        let kept = kept.map(|kept| (kept.tree, kept.log_bytes));
        all.push(StoredReplica {
            vector: ends,
            anchors,
            low,
            garbage,
            frontier,
            stored_status,
            kept,
            range_tombstones,
            wipes,
            coverage,
            first_expiry,
        });
    }
    Ok(all)
}
