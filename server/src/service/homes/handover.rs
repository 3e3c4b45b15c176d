//! The waits with which the role of a home moves: for the jobs of other nodes, and for writes.

use crate::peers::Vectors;
use crate::service::state::Service;
use futures_util::future::join_all;
use meridian_core::base::id::{NodeId, ShardId};
use meridian_core::causal::version_vector::VersionVector;
use meridian_core::cluster::homes::{Fitness, HomeRanking, ReachedNode, Takeover};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Time within which a node must get what the home has, to count as caught up. Clients wait about
/// as long when it takes over.
const CAUGHT_UP_TIME: Duration = Duration::from_secs(1);
/// Maximum time for which a home waits for the writes of a node that was cut off.
const REUNION_TIME_MAX: Duration = Duration::from_secs(3);
/// Maximum time for which a new home waits while none of the writes that it lacks arrives. Then it
/// runs jobs without them.
const STALL_TIME_MAX: Duration = Duration::from_secs(5);
/// Maximum time for which a stopping home waits for its successor, and the successor for the jobs
/// of a node that is off. It equals the time that a stopping node gives its requests.
const HANDOVER_TIME_MAX: Duration = Duration::from_secs(7);
/// Maximum time for which a stopping home waits for a node that can follow it.
const SUCCESSOR_TIME_MAX: Duration = Duration::from_secs(1);
/// Time after which a stopping home gives up on a node whose connection has ended.
const RECONNECTION_TIME: Duration = Duration::from_millis(250);
/// Time between two checks whether writes have arrived, and between two questions to a node.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

impl Service {
    /// Waits until no other node runs the jobs of this node, and this node has their writes.
    pub(super) async fn take_over(&self, ranking: &HomeRanking, fitness: Fitness, kind: Takeover) {
        let asked = ranking.predecessors().map(async |rival| {
            if rival.fitness == Fitness::Off {
                // Its disk may hang.
                if timeout(HANDOVER_TIME_MAX, self.yielded(&rival, fitness)).await.is_err() {
                    tracing::warn!("taking over as the Redis home while the old one still runs commands");
                }
            } else {
                self.yielded(&rival, fitness).await;
            }
            let mut vectors = self.vectors_of(rival.id).await;
            // A node that is removed or fetches data calls all replicas out of service, but they
            // have its writes. This node may not know of the removal yet. Lost data has no roots.
            let is_withdrawn = vectors.values().all(|replica| !replica.in_service);
            if is_withdrawn && vectors.values().any(|replica| replica.root.is_some()) {
                vectors.values_mut().for_each(|replica| replica.in_service = true);
            }
            vectors
        });
        let wanted = join_all(asked).await;
        let time_max = if kind == Takeover::Reunion { REUNION_TIME_MAX } else { Duration::MAX };
        if timeout(time_max, self.fetch(wanted)).await != Ok(true) {
            tracing::warn!(
                "serving as the Redis home without some writes of other nodes: they have not arrived"
            );
        }
    }

    /// Waits until this node lacks only the newest writes of the homes, however long that takes.
    pub(super) async fn catch_up_with_homes(&self, ranking: &HomeRanking) {
        let homes = self.homes.routes.load().homes();
        loop {
            let asked = ranking.rivals().filter(|rival| homes.contains(&rival.id));
            let wanted = join_all(asked.map(|home| self.vectors_of(home.id))).await;
            if timeout(CAUGHT_UP_TIME, self.fetch(wanted)).await == Ok(true) {
                return;
            }
        }
    }

    /// Waits until the node stops. If it has been a home, also waits until the next homes have its
    /// writes, and no job is on its way to it: a job without an answer closes its connection.
    pub(super) async fn hand_over(&self) {
        self.state.stopped().await;
        self.peers.doubt_homes();
        if !self.homes.has_served.load(Ordering::Relaxed) {
            return;
        }
        let handed_over = async {
            self.peers.settled_off().await;
            let homes = self.successors().await;
            let listeners = self.peers.listeners().into_iter();
            let told = listeners.map(|peer| until_done(move || self.peers.settled_at(peer, Fitness::Off)));
            let copied = homes.into_iter().map(|home| until_done(move || self.copied_to(home)));
            tokio::join!(join_all(told), join_all(copied));
        };
        if timeout(HANDOVER_TIME_MAX, handed_over).await.is_err() {
            tracing::warn!("the handover of the Redis home has not ended within {HANDOVER_TIME_MAX:?}");
        }
    }

    /// Returns the homes of a node that is off. If one is missing, it waits a moment: a node that
    /// has just become ready may not be connected yet.
    async fn successors(&self) -> BTreeSet<NodeId> {
        let began = Instant::now();
        let has_peers = !self.node.membership().freshness().peers.is_empty();
        loop {
            let routes = self.homes.routes.load_full();
            if routes.is_complete() || !has_peers || began.elapsed() > SUCCESSOR_TIME_MAX {
                return routes.homes();
            }
            drop(routes);
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Waits until a rival and this node act on each other's fitness. The caller gives up when that
    /// changes, or the rival is lost.
    async fn yielded(&self, rival: &ReachedNode, fitness: Fitness) {
        while !self.peers.settled_at(rival.id, fitness).await.is_ok_and(|theirs| theirs == rival.fitness) {
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Returns the states of a node's replicas. The caller gives up when the node is lost.
    async fn vectors_of(&self, node: NodeId) -> Vectors {
        loop {
            match self.peers.vectors_of_reached(node).await {
                Ok(vectors) => return vectors,
                Err(error) => tracing::trace!("cannot ask a node for its version vectors: {error:#}"),
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Waits until this node has what these replicas have. Returns false if that makes no progress.
    async fn fetch(&self, nodes: Vec<Vectors>) -> bool {
        let replicas = nodes.iter().flat_map(|vectors| self.shards.shards().zip(vectors.values()));
        let mut wanted: Vec<_> =
            replicas.filter(|(shard, theirs)| theirs.in_service && self.serves(*shard)).collect();
        let mut least = u64::MAX;
        let mut progressed = Instant::now();
        loop {
            let mut total = 0;
            self.node.with_published(|own| {
                wanted.retain(|(shard, theirs)| {
                    let lacking = lacking(own.replicas.vector(*shard), &theirs.vector);
                    total = lacking.saturating_add(total);
                    lacking > 0
                });
            });
            if total < least {
                (least, progressed) = (total, Instant::now());
            }
            if total == 0 || progressed.elapsed() > STALL_TIME_MAX {
                return total == 0;
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Waits until a node has what this node has now of their common shards.
    async fn copied_to(&self, node: NodeId) -> anyhow::Result<()> {
        let own = self.node.published().replicas.clone();
        let is_common = |shard: ShardId| self.serves(shard) && self.node.membership().serves(node, shard);
        loop {
            let theirs = self.peers.vectors_of_reached(node).await?;
            if self
                .shards
                .shards()
                .zip(theirs.values())
                .all(|(shard, theirs)| !is_common(shard) || lacking(&theirs.vector, own.vector(shard)) == 0)
            {
                return Ok(());
            }
            sleep(CHECK_INTERVAL).await;
        }
    }
}

/// Does a step of a handover, and repeats it if the connection to the other node is replaced.
async fn until_done<T, F: Future<Output = anyhow::Result<T>>>(step: impl Fn() -> F) {
    let mut failed = None;
    while let Err(error) = step().await {
        if failed.get_or_insert_with(Instant::now).elapsed() > RECONNECTION_TIME {
            return tracing::debug!("a node has left during the handover of the Redis home: {error:#}");
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Returns the number of `wanted` deltas that a version vector lacks.
fn lacking(have: &VersionVector, wanted: &VersionVector) -> u64 {
    wanted.iter().map(|dot| dot.seq.saturating_sub(have.at(dot.origin))).fold(0, u64::saturating_add)
}
