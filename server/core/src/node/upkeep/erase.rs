//! The erasure of old history, which has the values of deleted and replaced keys.
//!
//! After each step of time, everything goes that is older than a step: deltas in the logs, whoever
//! lacks them; rounds of the strong keys; and their stored answers. So none is kept for more than
//! two steps. The steps follow the wall clock, so restarts do not put them off.

use super::log_limit::PORTION_BYTES;
use crate::base::expiry::WRONG_MS;
use crate::base::id::ShardId;
use crate::node::{Node, Step};
use crate::replica::Draft;
use crate::replica::delta_log::Cut;
use crate::store::rows::LogEpoch;
use crate::store::storage::StorageError;

impl Node {
    /// Begins an erasure if one is due. The first is due at the start.
    pub(crate) fn erase_due(&mut self, step: Step<'_>) -> Result<(), StorageError> {
        let Some(step_ms) = self.config.erase_step_ms else { return Ok(()) };
        let wall_ms = self.cluster_clock.wall_ms(step.now);
        let due = wall_ms / step_ms.max(1);
        if self.erasures_due.replace(due) == Some(due) {
            return Ok(());
        }
        let until_ms = wall_ms.saturating_sub(step_ms);
        for shard in self.shards.ids() {
            if !self.shards[shard].replica.vector().is_empty() {
                self.shards[shard].erases_to_ms = Some(until_ms);
                self.update_jobs(shard);
            }
        }
        self.tell_strong(step, |strong, _| strong.erase(until_ms))
    }

    /// Cuts a portion of the deltas up to a stamp off a shard's log.
    pub(crate) fn erase_log(
        &mut self,
        step: Step<'_>,
        shard: ShardId,
        until_ms: u64,
    ) -> Result<(), StorageError> {
        let ahead_ms = self.cluster_clock.wall_ms(step.now) + WRONG_MS;
        let state = &mut self.shards[shard];
        let upto = state.replica.vector().clone();
        let rows_max = self.config.portion_rows;
        let cut = Cut {
            upto: &upto,
            until_ms,
            ahead_ms,
            bytes: PORTION_BYTES,
            rows_max,
            acknowledged: false,
            leaves_before: LogEpoch::NONE,
        };
        let mut draft = Draft { disk: step.disk, batch: &mut self.turn.batch, origins: &mut self.origins };
        match state.replica.cut_log(&mut draft, cut)? {
            0 => state.erases_to_ms = None,
            gone => {
                self.deltas_cut += gone as u64;
                self.turn.changed.insert(shard);
            }
        }
        Ok(())
    }
}
