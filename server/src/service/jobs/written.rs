//! The writes of one client, for its WAIT.

use meridian_core::base::id::{Dot, ShardId};
use std::cmp::Reverse;

/// Number of deltas that are noted before the first ones are dropped.
const DELTAS_MIN: usize = 16;

/// The deltas of a client's writes. Few clients ever wait, so a write only appends to a list.
#[derive(Default)]
pub(crate) struct WrittenShards {
    deltas: Vec<(ShardId, Dot)>,
    /// The length of the list after the last time that it was shortened.
    kept: usize,
}

impl WrittenShards {
    /// Adds deltas. When the list has doubled, only the last ones stay.
    pub(super) fn add(&mut self, deltas: Vec<(ShardId, Dot)>) {
        self.deltas.extend(deltas);
        if self.deltas.len() > DELTAS_MIN.max(2 * self.kept) {
            keep_last(&mut self.deltas);
            self.kept = self.deltas.len();
        }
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
