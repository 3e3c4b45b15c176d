//! The move of policies to the system shard, which format 4 did not have.
//!
//! A dot counts in one shard only, so the policies are written again, each by one delta. The origin
//! of these deltas is a hash of all policies. Nodes with the same policies therefore make the same
//! deltas, and a node that is migrated late brings back no policy that was deleted meanwhile. Nodes
//! with different policies make concurrent deltas, in which the later default wins.

use crate::base::hlc::Hlc;
use crate::base::id::{Dot, OriginId};
use crate::base::name::{Bucket, Key};
use crate::base::path::Path;
use crate::base::planted::Bug;
use crate::causal::delta::{self, Change, Delta, Effect};
use crate::causal::version_vector::VersionVector;
use crate::node::Config;
use crate::replica::{Draft, Replica, ReplicaConfig, StoredReplica};
use crate::store::rows::{self, LogEpoch, Origins, RowContent};
use crate::store::storage::{Batch, Read, Space, StorageError};
use crate::types::register;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::ControlFlow;
use xxhash_rust::xxh3;

/// Deletes the policies in all other shards, and writes them to the empty system shard.
pub(super) fn move_to_system_shard(
    disk: &dyn Read,
    config: &Config,
    batch: &mut Batch,
) -> Result<(), StorageError> {
    let mut origins = Origins::load(disk)?;
    let mut changes = take(disk, &origins, config, batch)?;
    if config.planted.has(Bug::PoliciesDropped) {
        changes.clear();
    }
    rows::put_applied(batch, rows::get_applied(disk)?.wrapping_add(changes.len() as u64));
    let hlc = Hlc::default();
    let mut bytes = Vec::new();
    delta::encode_changes(&changes, hlc, &mut bytes);
    let origin = OriginId(xxh3::xxh3_64(&bytes));
    let mut replica =
        Replica::open(config.shards.system(), origin, ReplicaConfig::default(), StoredReplica::default());
    for (seq, change) in (1..).zip(changes) {
        let dot = Dot::new(origin, seq);
        let deps = VersionVector::default();
        let delta = Delta::new(dot, deps, hlc, alloc::vec![change]);
        assert!(delta.is_valid(), "invalid delta: {delta:?}");
        replica.apply(&mut Draft { disk, batch, origins: &mut origins }, &delta, LogEpoch::NONE)?;
    }
    Ok(())
}

/// Deletes the rows of all policies. Returns the changes that write them again.
fn take(
    disk: &dyn Read,
    origins: &Origins,
    config: &Config,
    batch: &mut Batch,
) -> Result<Vec<Change>, StorageError> {
    let mut policies: BTreeMap<Key, Vec<(Path, Effect)>> = BTreeMap::new();
    for shard in config.shards.shards() {
        for space in [Space::Head, Space::Cell] {
            disk.scan(space, &rows::heads(shard, &Bucket::policies()), &[], &mut |row, value| {
                let content = RowContent::open(origins, space, row, value)?;
                let (RowContent::Head(cell), Some((_, _, key, path))) = (content, rows::location(space, row))
                else {
                    return Err(StorageError::Corrupt { space, key: row.to_vec(), why: "invalid policy" });
                };
                // In a policy, only the siblings of registers differ.
                let winner = register::winner(&cell).map(|(dot, _)| dot);
                let shown =
                    cell.siblings().iter().find(|(dot, _)| winner.is_none_or(|winner| winner == *dot));
                if let Some((_, sibling)) = shown {
                    let put = Effect::Head { kills: Vec::new(), put: Some(sibling.clone()) };
                    policies.entry(key).or_default().push((path, put));
                }
                batch.delete(space, row.to_vec());
                Ok(ControlFlow::Continue(()))
            })?;
        }
    }
    policies.values_mut().for_each(|effects| delta::sort(effects));
    Ok(policies.into_iter().map(|(key, effects)| Change::new(Bucket::policies(), key, effects)).collect())
}
