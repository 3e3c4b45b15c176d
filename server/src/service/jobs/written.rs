//! The writes of one client, for its WAIT, and for tracking with NOLOOP.

use meridian_core::base::id::{Dot, ShardId};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::mem;

/// Number of deltas that are noted before the first ones are dropped.
const DELTAS_MIN: usize = 16;

/// Number of recent deltas that are known at least. The client hears of an older one after all.
const RECENT_MIN: usize = 2_048;

/// The deltas of a client's writes. Few clients ever wait, so a write only appends to a list.
#[derive(Default)]
pub(crate) struct WrittenShards {
    deltas: Vec<(ShardId, Dot)>,
    /// The length of the list after the last time that it was shortened.
    kept: usize,
    /// The recent deltas and those before them, if they are needed.
    recent: Option<[BTreeSet<(ShardId, Dot)>; 2]>,
}

impl WrittenShards {
    /// Adds deltas. When the list has doubled, only the last ones stay.
    pub(super) fn add(&mut self, deltas: Vec<(ShardId, Dot)>) {
        if let Some([young, old]) = &mut self.recent {
            if young.len() >= RECENT_MIN {
                *old = mem::take(young);
            }
            young.extend(&deltas);
        }
        self.deltas.extend(deltas);
        if self.deltas.len() > DELTAS_MIN.max(2 * self.kept) {
            keep_last(&mut self.deltas);
            self.kept = self.deltas.len();
        }
    }

    /// Begins or ends to remember all recent deltas.
    pub(crate) fn keep_recent(&mut self, is_needed: bool) {
        self.recent = is_needed.then(|| self.recent.take().unwrap_or_default());
    }

    /// True if a delta is among those.
    pub(crate) fn has_recent(&self, delta: (ShardId, Dot)) -> bool {
        self.recent.iter().flatten().any(|deltas| deltas.contains(&delta))
    }

    /// Returns the last delta of each origin in each shard.
    pub(super) fn last_deltas(&self) -> Vec<(ShardId, Dot)> {
        let mut deltas = self.deltas.clone();
        keep_last(&mut deltas);
        deltas
    }
}

fn keep_last(deltas: &mut Vec<(ShardId, Dot)>) {
    deltas.sort_unstable_by_key(|(shard, dot)| (*shard, dot.origin, Reverse(dot.seq)));
    deltas.dedup_by_key(|(shard, dot)| (*shard, dot.origin));
}

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_core::base::id::OriginId;

    #[test]
    fn the_last_delta_of_each_shard_and_origin_stays_in_a_list_of_limited_length() {
        let delta = |seq: u64| (ShardId((seq % 10) as u16), Dot::new(OriginId(seq % 3), seq));
        let mut written = WrittenShards::default();
        for seq in 1..=1_000 {
            written.add(vec![delta(seq)]);
            assert!(written.deltas.len() <= 60);
            let mut last: Vec<_> = (1..=seq).rev().take(30).map(delta).collect();
            last.sort_unstable();
            assert_eq!(written.last_deltas(), last);
        }
    }
}
