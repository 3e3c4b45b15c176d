//! The epochs in which a node writes its log, and the decision which rows it need not delete.
//!
//! A deletion costs as much as a write, and makes the database rewrite old tables. So a cut leaves
//! the rows of the oldest epochs alone, and the disk drops each epoch when all shards have left it.
//! If one shard holds an epoch back, the others delete their rows in the later ones.

use crate::base::version::Version;
use crate::node::Config;
use crate::node::shard::{Shard, Shards};
use crate::store::rows::{self, LogEpoch};
use crate::store::storage::{Batch, Read, Space, StorageError};

/// Number of epochs in a log of the size that is kept, unless they would be too small.
const EPOCHS_KEPT: u64 = 16;
/// Number of the oldest epochs in which a cut leaves its rows. It limits the space that they take.
const EPOCHS_LEFT_MAX: u32 = 3;
/// Number of epochs below which a log is too short for that: the rows would take too large a part.
const EPOCHS_MIN: u64 = 4;

/// The epoch in which the node writes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OpenEpoch {
    pub(crate) number: LogEpoch,
    /// The bytes that it has got.
    bytes: u64,
}

impl OpenEpoch {
    /// Reads the last epoch of the previous run. It counts as full, so each run begins its own.
    pub(crate) fn load(disk: &dyn Read) -> Result<OpenEpoch, StorageError> {
        Ok(OpenEpoch { number: rows::get_open_epoch(disk)?, bytes: u64::MAX })
    }

    /// Counts the log rows of a turn, and begins the next epoch if this one is full.
    pub(crate) fn advance(&mut self, batch: &mut Batch, version: Version, config: &Config) {
        // The previous release finds only rows without an epoch.
        if !version.has_format(11) {
            return;
        }
        self.bytes = self.bytes.saturating_add(batch.put_bytes(Space::Log) as u64);
        if self.bytes >= epoch_bytes(config) {
            *self = OpenEpoch { number: self.number.after(1), bytes: 0 };
            rows::put_open_epoch(batch, self.number);
            batch.keep();
        }
    }

    /// Returns the epoch before which a cut to `limit_bytes` leaves its rows on the disk.
    pub(super) fn leaves_before(self, shards: &Shards, limit_bytes: u64, config: &Config) -> LogEpoch {
        // An erasure cannot wait for the other shards.
        if config.erase_step_ms.is_some() || limit_bytes / EPOCHS_MIN < epoch_bytes(config) {
            return LogEpoch::NONE;
        }
        let may_have_rows = |Shard { replica, .. }: &&Shard| {
            replica.log_bytes() != Some(0) || replica.has_garbage() || replica.is_out_of_service()
        };
        let oldest = shards.values().filter(may_have_rows).map(|shard| shard.log_oldest_epoch).min();
        // In the open epoch, a shard that is rebuilt could take the rows for part of its new log.
        oldest.unwrap_or_default().after(EPOCHS_LEFT_MAX).min(self.number)
    }
}

fn epoch_bytes(config: &Config) -> u64 {
    (config.log_keep_bytes / EPOCHS_KEPT).max(config.log_epoch_bytes_min)
}
