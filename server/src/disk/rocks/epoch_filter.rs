//! The filter that takes old epochs of the log out of the tables which RocksDB rewrites.

use meridian_core::store::rows::LogEpoch;
use rocksdb::{CompactionDecision, Options};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// The oldest epoch that compactions keep. Clones share it.
#[derive(Clone, Default)]
pub(super) struct EpochFilter(Arc<AtomicU32>);

impl EpochFilter {
    /// Adds the filter to the options of the log.
    pub(super) fn add_to(&self, options: &mut Options) {
        let filter = self.clone();
        options.set_compaction_filter("old epochs", move |_level: u32, row: &[u8], _value: &[u8]| {
            let (epoch, _) = LogEpoch::split(row);
            let is_old = epoch != LogEpoch::NONE && epoch < filter.oldest_kept();
            if is_old { CompactionDecision::Remove } else { CompactionDecision::Keep }
        });
    }

    pub(super) fn oldest_kept(&self) -> LogEpoch {
        LogEpoch(self.0.load(Ordering::Relaxed))
    }

    pub(super) fn drop_before(&self, epoch: LogEpoch) {
        self.0.store(epoch.0, Ordering::Relaxed);
    }
}
