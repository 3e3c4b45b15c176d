//! The limits of the log. They hold for all shards together, and the oldest deltas go first, so a
//! busy shard shortens no history while there is older history elsewhere.
//!
//! A peer reports only deltas that it has on disk. So deltas that all holders have reported may be
//! cut off. Writes do nothing for this: the size is checked at each poll, and after each portion.
//! While the logs are too long, a step of work cuts at least what was written since the last one.

use crate::base::id::ShardId;
use crate::causal::version_vector::VersionVector;
use crate::cluster::room::Room;
use crate::node::cluster::membership::Membership;
use crate::node::shard::{Shard, Shards};
use crate::node::{Config, Node, Step};
use crate::replica::Draft;
use crate::replica::delta_log::{self, Cut};
use crate::store::storage::StorageError;
use alloc::vec::Vec;

/// Maximum size of the logs that a nearly full disk keeps although all holders have the deltas, in
/// bytes. It is enough for feeds that are being read.
const FULL_KEEP_BYTES: u64 = 4 << 20;
/// Bytes after which a portion ends.
pub(super) const PORTION_BYTES: u64 = 4 << 20;
/// Maximum number of portions with which a step of work makes up for writes.
pub(super) const PORTIONS_MAX: usize = 64;
/// Number of slices into which the time since the oldest delta is divided. Within a slice deltas go
/// in any order, so that portions are large.
const SLICES: u64 = 16;

/// The part of the logs that is beyond a limit.
struct Excess {
    bytes: u64,
    /// Number of time slices that would hold these bytes if writes were even, at least one.
    slices: u64,
    /// True if only deltas that all holders have may go.
    acknowledged: bool,
    /// The size to which the logs are cut, in bytes.
    limit_bytes: u64,
}

impl Excess {
    /// Returns the excess of the logs; `None` if they are within their limits.
    fn of(shards: &Shards, room: Room, config: &Config) -> Option<Excess> {
        let total = total_bytes(shards);
        let kept = match room {
            Room::Low | Room::Removals => config.log_keep_bytes.min(FULL_KEEP_BYTES),
            Room::Enough | Room::None => config.log_keep_bytes,
        };
        if total <= kept {
            return None;
        }
        // Logs beyond the maximum also lose deltas that some holder lacks, but no more than they
        // must.
        let acknowledged = total <= config.log_bytes_max;
        let limit_bytes = if acknowledged { kept } else { config.log_bytes_max };
        let bytes = total - limit_bytes;
        Some(Excess { bytes, slices: (bytes * SLICES / total).max(1), acknowledged, limit_bytes })
    }

    /// Returns the last deltas of a shard that may be cut off.
    fn may_cut(&self, state: &Shard, membership: &Membership) -> VersionVector {
        if self.acknowledged { state.acknowledged(membership) } else { state.replica.vector().clone() }
    }
}

/// Iterates over the replicas in service that have a log, with its size in bytes.
fn log_sizes(shards: &Shards) -> impl Iterator<Item = (ShardId, u64)> {
    shards.iter().filter_map(|(shard, Shard { replica, .. })| {
        Some((shard, replica.log_bytes().filter(|bytes| *bytes > 0 && !replica.is_out_of_service())?))
    })
}

/// Returns the size of the logs that count for the limits.
pub(super) fn total_bytes(shards: &Shards) -> u64 {
    log_sizes(shards).map(|(_, bytes)| bytes).sum()
}

impl Node {
    /// Has the log with the oldest delta cut, if the logs are too long.
    pub(crate) fn cut_due(&mut self) {
        let Some(excess) = Excess::of(&self.shards, self.room, &self.config) else { return };
        let mut logs: Vec<_> =
            log_sizes(&self.shards).map(|(shard, _)| (self.shards[shard].log_oldest_ms, shard)).collect();
        logs.sort_unstable();
        let can_cut = |shard: &ShardId| {
            let state = &self.shards[*shard];
            state.replica.reach().firsts(&excess.may_cut(state, &self.membership)).next().is_some()
        };
        if let Some(shard) = logs.into_iter().map(|(_, shard)| shard).find(can_cut) {
            self.shards[shard].is_log_long = true;
            self.update_jobs(shard);
        }
    }

    /// Cuts a portion off a shard's log, or finds that its deltas are younger than was known.
    pub(crate) fn cut_log(&mut self, step: Step<'_>, shard: ShardId) -> Result<(), StorageError> {
        self.shards[shard].is_log_long = false;
        let Some(excess) = Excess::of(&self.shards, self.room, &self.config) else { return Ok(()) };
        let wall_ms = self.cluster_clock.wall_ms(step.now);
        let leaves_before = self.log_epoch.leaves_before(&self.shards, excess.limit_bytes, &self.config);
        let state = &mut self.shards[shard];
        let upto = excess.may_cut(state, &self.membership);
        let age_ms = wall_ms.saturating_sub(state.log_oldest_ms);
        let cut = Cut {
            upto: &upto,
            until_ms: state.log_oldest_ms + age_ms.saturating_mul(excess.slices) / SLICES,
            ahead_ms: u64::MAX,
            bytes: excess.bytes.min(PORTION_BYTES),
            rows_max: self.config.portion_rows,
            acknowledged: excess.acknowledged,
            leaves_before,
        };
        let mut draft = Draft { disk: step.disk, batch: &mut self.turn.batch, origins: &mut self.origins };
        let gone = state.replica.cut_log(&mut draft, cut)?;
        self.deltas_cut += gone as u64;
        self.turn.changed.insert(shard);
        let oldest_ms = delta_log::oldest_ms(draft.rows(), shard, state.replica.reach(), &upto)?;
        let has_progress = gone > 0 || oldest_ms.is_none_or(|ms| ms > state.log_oldest_ms);
        assert!(has_progress, "the log of {shard:?} keeps its oldest delta");
        state.log_oldest_ms = oldest_ms.unwrap_or(cut.until_ms.min(wall_ms));
        // Garbage may lie in an older epoch.
        if !state.replica.has_garbage()
            && let Some(epoch) = delta_log::oldest_epoch(draft.rows(), shard, state.replica.reach())?
        {
            state.log_oldest_epoch = epoch;
        }
        self.cut_due();
        Ok(())
    }
}
