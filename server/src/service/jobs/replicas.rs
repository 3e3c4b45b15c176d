//! WAIT: the number of other holders that have a client's writes.

use super::written::WrittenShards;
use crate::node::clock;
use crate::service::forward::frames::PeerCall;
use crate::service::forward::remote::call_frame;
use crate::service::request::{CallOptions, ReplicasCall};
use crate::service::state::Service;
use futures_util::future::join_all;
use meridian_core::base::id::{Dot, NodeId, ShardId};
use meridian_core::node::{Condition, Wait};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Maximum time of one round of a wait. Further rounds follow until the client's time is up.
const ROUND_TIME_MAX: Duration = Duration::from_secs(5);
/// Minimum time of a round without success.
const ROUND_TIME_MIN: Duration = Duration::from_millis(20);

impl Service {
    /// Waits until `wanted` holders besides the first one have a client's writes, or until the
    /// deadline. Returns the lowest number of such holders among the shards.
    pub(crate) async fn wait_for_replicas(
        &self,
        written: &WrittenShards,
        wanted: usize,
        deadline: Option<Instant>,
    ) -> usize {
        let mut shards: BTreeMap<ShardId, Vec<Dot>> = BTreeMap::new();
        for (shard, dot) in written.last_deltas() {
            shards.entry(shard).or_default().push(dot);
        }
        if shards.is_empty() {
            shards.insert(ShardId(0), Vec::new());
        }
        loop {
            let began = Instant::now();
            let timeout = deadline.map_or(ROUND_TIME_MAX, |deadline| ROUND_TIME_MAX.min(deadline - began));
            let mut by_home: BTreeMap<Option<NodeId>, Vec<_>> = BTreeMap::new();
            for (shard, dots) in &shards {
                let home = self.homes.routes.load().of(Some(*shard)).first().map(|home| home.id);
                by_home.entry(home).or_default().push((*shard, dots.clone()));
            }
            let counts = by_home.into_iter().map(async |(home, shards)| {
                let call = ReplicasCall { shards, wanted, timeout };
                match home {
                    None => 0,
                    Some(home) if home == self.peers.own() => self.count_replicas(call).await,
                    Some(home) => {
                        let frame = call_frame(&CallOptions::default(), &PeerCall::Replicas(call));
                        // A home that does not answer confirms nothing.
                        self.ask_home(home, &frame).await.unwrap_or(0)
                    }
                }
            });
            let lowest = join_all(counts).await.into_iter().min().unwrap_or(0);
            if lowest >= wanted || deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                return lowest;
            }
            sleep_until(began + ROUND_TIME_MIN).await;
        }
    }

    /// Does a round of a wait for shards of this node.
    pub(in crate::service) async fn count_replicas(&self, call: ReplicasCall) -> usize {
        let deadline_ms = clock::mono_ms() + call.timeout.min(ROUND_TIME_MAX).as_millis() as u64;
        let waits =
            call.shards.into_iter().filter(|(shard, _)| self.shards.contains(*shard)).map(|(shard, dots)| {
                let until = Condition::Replicated(dots.into_iter().collect(), call.wanted);
                self.node.wait(Wait { shard, until, deadline_ms })
            });
        let copies = join_all(waits).await.into_iter().map(|waited| waited.map_or(0, |waited| waited.copies));
        copies.min().unwrap_or(0).saturating_sub(1)
    }
}
