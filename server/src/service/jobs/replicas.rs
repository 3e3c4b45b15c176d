//! WAIT: the number of other holders that have a client's writes.

use super::away::WrittenShards;
use crate::node::clock;
use crate::service::frames::PeerCall;
use crate::service::remote::call_frame;
use crate::service::request::{CallOptions, ReplicasCall, ShardSet};
use crate::service::state::Service;
use futures_util::future::join_all;
use meridian_core::id::{NodeId, ShardId};
use meridian_core::node::{Condition, Wait};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Maximum time of one round of a wait. Further rounds follow until the client's time is up.
const ROUND_TIME_MAX: Duration = Duration::from_secs(5);
/// Minimum time of a round without success.
const ROUND_TIME_MIN: Duration = Duration::from_millis(20);

impl Service {
    /// Waits until `wanted` other holders have each written shard as it is now, or until the
    /// deadline. Returns the lowest number of such holders.
    pub(crate) async fn wait_for_replicas(
        &self,
        written: &mut WrittenShards,
        wanted: usize,
        deadline: Option<Instant>,
    ) -> usize {
        loop {
            let began = Instant::now();
            let timeout = deadline.map_or(ROUND_TIME_MAX, |deadline| ROUND_TIME_MAX.min(deadline - began));
            let mut by_node: BTreeMap<NodeId, ShardSet> = BTreeMap::new();
            for (shard, node) in &*written {
                by_node.entry(*node).or_default().insert(*shard);
            }
            if by_node.is_empty() {
                by_node.extend(self.homes(Some(ShardId(0))).first().map(|home| (*home, [ShardId(0)].into())));
            }
            let counts = join_all(by_node.into_iter().map(async |(node, shards)| {
                let call = ReplicasCall { shards, wanted, timeout };
                if node == self.peers.own() {
                    (node, Some(self.count_replicas(call).await))
                } else {
                    (
                        node,
                        self.ask_home(node, &call_frame(&CallOptions::default(), &PeerCall::Replicas(call)))
                            .await
                            .ok(),
                    )
                }
            }));
            let counts = counts.await;
            let lowest = counts.iter().map(|(_, count)| count.unwrap_or(0)).min().unwrap_or(0);
            if lowest >= wanted || deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                // The client now knows that these writes are in doubt. Its next WAIT is for others.
                written.retain(|_, node| !counts.contains(&(*node, None)));
                return lowest;
            }
            sleep_until(began + ROUND_TIME_MIN).await;
        }
    }

    /// Does a round of a wait for the shards of this node.
    pub(in crate::service) async fn count_replicas(&self, call: ReplicasCall) -> usize {
        let deadline_ms = clock::mono_ms() + call.timeout.min(ROUND_TIME_MAX).as_millis() as u64;
        let replicas = self.node.published().replicas.clone();
        let waits = call.shards.into_iter().filter(|shard| self.shards.contains(*shard)).map(|shard| {
            let until = Condition::Replicated(replicas.vector(shard).clone(), call.wanted);
            self.node.wait(Wait { shard, until, deadline_ms })
        });
        let copies = join_all(waits).await.into_iter().map(|waited| waited.map_or(0, |waited| waited.copies));
        copies.min().unwrap_or(0).saturating_sub(1)
    }
}
