//! The limits of the log. They hold for all shards together, and the oldest deltas go first, so a
//! busy shard shortens no history while there is older history elsewhere.
//!
//! A peer reports only deltas that it has on disk. So deltas that all holders have reported may be
//! cut off. Writes do nothing for this: the size is checked at each poll, and after each portion.

use super::{Node, Step};
use crate::delta_log::{self, Cut};
use crate::id::ShardId;
use crate::replica::Draft;
use crate::room::Room;
use crate::storage::StorageError;
use crate::version_vector::VersionVector;
use alloc::vec::Vec;

/// Maximum size of the logs that a nearly full disk keeps although all holders have the deltas, in
/// bytes. It is enough for feeds that are being read.
const FULL_KEEP_BYTES: u64 = 4 << 20;
/// Bytes after which a portion ends.
const PORTION_BYTES: u64 = 4 << 20;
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
}

impl Node {
    /// Has the log with the oldest delta cut, if the logs are too long.
    pub(super) fn cut_due(&mut self) {
        let Some(excess) = self.log_excess() else { return };
        let mut logs: Vec<_> =
            self.log_sizes().map(|(shard, _)| (self.shards[shard].log_oldest_ms, shard)).collect();
        logs.sort_unstable();
        let can_cut = |shard: &ShardId| {
            self.shards[*shard].replica.reach().firsts(&self.may_cut(*shard, &excess)).next().is_some()
        };
        if let Some(shard) = logs.into_iter().map(|(_, shard)| shard).find(can_cut) {
            self.shards[shard].is_log_long = true;
            self.update_jobs(shard);
        }
    }

    /// Cuts a portion off a shard's log, or finds that its deltas are younger than was known.
    pub(super) fn cut_log(&mut self, step: Step<'_>, shard: ShardId) -> Result<(), StorageError> {
        self.shards[shard].is_log_long = false;
        let Some(excess) = self.log_excess() else { return Ok(()) };
        let upto = self.may_cut(shard, &excess);
        let state = &mut self.shards[shard];
        let age_ms = step.now.wall_ms.saturating_sub(state.log_oldest_ms);
        let cut = Cut {
            upto: &upto,
            until_ms: state.log_oldest_ms + age_ms.saturating_mul(excess.slices) / SLICES,
            bytes: excess.bytes.min(PORTION_BYTES),
            rows_max: self.config.portion_rows,
            acknowledged: excess.acknowledged,
        };
        let mut draft = Draft { disk: step.disk, batch: &mut self.turn.batch, origins: &mut self.origins };
        let gone = state.replica.cut_log(&mut draft, cut)?;
        self.deltas_cut += gone as u64;
        self.turn.changed.insert(shard);
        let oldest_ms = delta_log::oldest_ms(draft.rows(), shard, state.replica.reach(), &upto)?;
        let has_progress = gone > 0 || oldest_ms.is_none_or(|ms| ms > state.log_oldest_ms);
        assert!(has_progress, "the log of {shard:?} keeps its oldest delta");
        state.log_oldest_ms = oldest_ms.unwrap_or(cut.until_ms.min(step.now.wall_ms));
        self.cut_due();
        Ok(())
    }

    /// Returns the version vector of the deltas that all holders of a shard have. It is empty while
    /// the state of a holder is unknown.
    pub(super) fn acknowledged(&self, shard: ShardId) -> VersionVector {
        let Some(holders) = self.holders(shard) else { return VersionVector::default() };
        let state = &self.shards[shard];
        let mut all = state.replica.vector().clone();
        for holder in holders {
            let Some(peer) = state.peers.get(&holder) else { return VersionVector::default() };
            all.meet(&peer.vector);
        }
        all
    }

    /// Returns the last deltas of a shard that may be cut off.
    fn may_cut(&self, shard: ShardId, excess: &Excess) -> VersionVector {
        if excess.acknowledged {
            self.acknowledged(shard)
        } else {
            self.shards[shard].replica.vector().clone()
        }
    }

    fn log_excess(&self) -> Option<Excess> {
        let total: u64 = self.log_sizes().map(|(_, bytes)| bytes).sum();
        let kept = match self.room {
            Room::Low | Room::Removals => self.config.log_keep_bytes.min(FULL_KEEP_BYTES),
            Room::Enough | Room::None => self.config.log_keep_bytes,
        };
        if total <= kept {
            return None;
        }
        // Logs beyond the maximum also lose deltas that some holder lacks, but no more than they
        // must.
        let acknowledged = total <= self.config.log_bytes_max;
        let bytes = total - if acknowledged { kept } else { self.config.log_bytes_max };
        Some(Excess { bytes, slices: (bytes * SLICES / total).max(1), acknowledged })
    }

    /// Iterates over the replicas in service that have a log, with its size in bytes.
    fn log_sizes(&self) -> impl Iterator<Item = (ShardId, u64)> {
        self.config.shards.shards().filter_map(|shard| {
            let replica = &self.shards[shard].replica;
            Some((shard, replica.log_bytes().filter(|bytes| *bytes > 0 && !replica.is_out_of_service())?))
        })
    }
}
