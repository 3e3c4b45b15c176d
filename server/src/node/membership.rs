//! The other members as all threads see them: the cluster map, the age of the data compared with
//! theirs, and requests that wait for them.

use super::readiness::Readiness;
use super::replies::PendingReply;
use arc_swap::{ArcSwap, ArcSwapOption};
use meridian_core::base::id::{NodeId, RequestId, ShardId};
use meridian_core::base::pin::Pin;
use meridian_core::base::placement_name::PlacementName;
use meridian_core::base::version::{Version, VersionNotice};
use meridian_core::cluster::coordinator::{ClusterError, ClusterMap, Obstacle, QueueAliases};
use meridian_core::cluster::health::Standing;
use meridian_core::node::{Freshness, Level, Node, Waited};
use meridian_core::strong::StrongState;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{oneshot, watch};

/// The answer to a command: the epoch of a map that shows its effect.
pub type CommandAnswer = Result<u64, ClusterError>;

/// The state of the other members.
#[derive(Debug, Default)]
pub struct Membership {
    /// The newest durable map; `None` before the node has started.
    map: ArcSwapOption<ClusterMap>,
    aliases: watch::Sender<QueueAliases>,
    /// The place of this node in its cluster, at the last tick.
    standing: ArcSwap<Standing>,
    /// The value of [`Node::obstacles`] at the last tick.
    obstacles: ArcSwap<Vec<Option<Obstacle>>>,
    /// The state of the strong keys, at the last tick.
    strong: ArcSwap<StrongState>,
    /// The coordinator, if this node knows it.
    coordinator: ArcSwapOption<NodeId>,
    /// The connected peers in other clusters that do not become one with this cluster.
    rivals: ArcSwap<Vec<NodeId>>,
    readiness: Readiness,
    /// The shards of which this node does not have everything yet.
    new_copies: ArcSwap<BTreeSet<ShardId>>,
    /// True while nobody has logged the newest rivals.
    has_new_rivals: AtomicBool,
    /// The version of this node; `None` before the node has started.
    notice: ArcSwapOption<VersionNotice>,
    /// The pin of this node; `None` before the version switch, because an old node might ignore it.
    pin: ArcSwapOption<Pin>,
    /// The nodes for which the version switch waits.
    switch_waits_for: ArcSwap<BTreeSet<NodeId>>,
    /// True until the core knows that it has met its cluster.
    is_joining: watch::Sender<bool>,
    freshness: ArcSwap<Freshness>,
    catch_up: Mutex<Option<CatchUp>>,
    commands: Answers<CommandAnswer>,
    waits: Answers<Waited>,
}

/// The progress of a node that lacks writes.
#[derive(Clone, Copy, Debug)]
struct CatchUp {
    began: Instant,
    missing_at_first: u64,
    missing: u64,
}

/// Requests without an answer.
#[derive(Debug)]
pub(crate) struct Answers<T>(Mutex<(u64, BTreeMap<RequestId, PendingReply<T>>)>);

impl<T> Default for Answers<T> {
    fn default() -> Self {
        Answers(Mutex::default())
    }
}

impl<T> Answers<T> {
    /// Returns the id of a new request, and the receiver of its answer, which may go through a
    /// reply queue.
    pub(crate) fn begin(&self, reply_queue: usize) -> (RequestId, oneshot::Receiver<T>) {
        let (sender, receiver) = PendingReply::at(reply_queue);
        let mut requests = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (last, waiting) = &mut *requests;
        *last += 1;
        let id = RequestId(*last);
        waiting.insert(id, sender);
        (id, receiver)
    }

    /// Returns the sender for the answer to a request, and forgets the request.
    pub(crate) fn take(&self, id: RequestId) -> Option<PendingReply<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).1.remove(&id)
    }

    pub(crate) fn answer(&self, id: RequestId, answer: T) {
        if let Some(pending) = self.take(id) {
            pending.send(answer);
        }
    }
}

impl Membership {
    /// Returns the newest map; `None` before the node has started.
    pub fn map(&self) -> Option<Arc<ClusterMap>> {
        self.map.load_full()
    }

    /// Repeats a function that looks at the map several times, until it has seen a single map.
    /// Otherwise it could find a shard that moves neither at its new holder nor at its old one.
    pub(crate) fn with_one_map<T>(&self, look: impl Fn() -> T) -> T {
        loop {
            let before = self.map.load();
            let seen = look();
            if before.as_ref().map(Arc::as_ptr) == self.map.load().as_ref().map(Arc::as_ptr) {
                return seen;
            }
        }
    }

    /// Returns the place of this node in its cluster, at the last tick.
    pub fn standing(&self) -> Standing {
        **self.standing.load()
    }

    /// True if strong keys are enabled.
    pub fn has_store(&self) -> bool {
        self.map.load().as_ref().is_some_and(|map| map.store.is_some())
    }

    /// Returns the state of the strong keys, at the last tick.
    pub fn strong(&self) -> StrongState {
        **self.strong.load()
    }

    /// Returns the coordinator, if this node knows it. Only voters do.
    pub fn coordinator(&self) -> Option<NodeId> {
        self.coordinator.load().as_deref().copied()
    }

    /// Returns the connected peers in other clusters that do not become one with this cluster.
    pub fn rivals(&self) -> Arc<Vec<NodeId>> {
        self.rivals.load_full()
    }

    /// Returns the state of the bootstrap.
    pub fn readiness(&self) -> &Readiness {
        &self.readiness
    }

    /// Returns what this node tells its peers about its version.
    pub fn version_notice(&self) -> VersionNotice {
        *self.notice.load().as_deref().expect("the driver sets the version before it returns a handle")
    }

    /// Returns the version of this node's data.
    pub fn version(&self) -> Version {
        self.version_notice().version
    }

    /// Returns the pin of this node, if it gives one.
    pub fn pin(&self) -> Option<Pin> {
        self.pin.load().as_deref().copied()
    }

    /// Returns the nodes for which the version switch waits; none after the switch.
    pub fn switch_waits_for(&self) -> Arc<BTreeSet<NodeId>> {
        self.switch_waits_for.load_full()
    }

    /// Waits until the core knows that it has met its cluster.
    pub(crate) async fn joined(&self) {
        self.is_joining.subscribe().wait_for(|is_joining| !is_joining).await.expect("`self` has the sender");
    }

    /// Returns true once after each change of the rivals.
    pub(crate) fn has_new_rivals(&self) -> bool {
        self.has_new_rivals.swap(false, Ordering::Relaxed)
    }

    /// True if a node was removed from the cluster.
    pub fn is_removed(&self, node: NodeId) -> bool {
        self.map.load().as_ref().is_some_and(|map| map.removed.contains_key(&node))
    }

    /// True if an operator has placed the shards, so that nodes may hold only some of them.
    pub fn has_placement(&self) -> bool {
        self.map.load().as_ref().is_some_and(|map| map.placement.is_some())
    }

    /// Returns the names of the placements, ascending.
    pub fn placements(&self) -> Vec<PlacementName> {
        self.map.load().iter().flat_map(|map| map.placements.keys().copied()).collect()
    }

    /// The value of [`ClusterMap::assigns`] for this node.
    pub fn assigns(&self, own: NodeId, region: &str, shard: ShardId) -> bool {
        self.map.load().as_ref().is_none_or(|map| map.assigns(own, region, shard))
    }

    /// True if a data node answers requests for a shard.
    pub fn serves(&self, node: NodeId, shard: ShardId) -> bool {
        let map = self.map.load();
        let holders = map.as_ref().and_then(|map| map.holders(shard));
        holders.is_none_or(|holders| holders.nodes.contains(&node))
    }

    /// True if this node has begun to hold a shard, and does not have everything of it yet.
    pub fn is_new_copy(&self, shard: ShardId) -> bool {
        self.new_copies.load().contains(&shard)
    }

    /// True if [`Membership::is_new_copy`] is true for some shard.
    pub fn has_new_copies(&self) -> bool {
        !self.new_copies.load().is_empty()
    }

    /// Returns the age of this node's data. A reader must call this before it loads the published
    /// state, because the state may only be newer.
    pub fn freshness(&self) -> Arc<Freshness> {
        self.freshness.load_full()
    }

    /// Returns the maximum age of what a read of a shard shows, in milliseconds; `None` if it is
    /// unknown. A reader must call this before it loads the published state.
    pub fn staleness_ms(&self, shard: ShardId, now_ms: u64) -> Option<u64> {
        let map = self.map.load();
        let holders = map.as_ref().and_then(|map| map.holders(shard));
        let holds = |node| holders.is_none_or(|holders| holders.contains(node));
        self.freshness.load().staleness_ms(shard, now_ms, holds)
    }

    /// Returns the age of what this node shows of a data node's writes, in milliseconds; `None` if
    /// it is unknown. Shards that still move to this node do not count.
    pub fn behind_ms(&self, own: NodeId, peer: NodeId, now_ms: u64) -> Option<u64> {
        let mut peer = self.freshness.load().peers.get(&peer)?.clone();
        peer.lagging.retain(|shard, _| self.serves(own, *shard));
        peer.behind_ms(now_ms)
    }

    /// Returns the number of nodes that a level needs for a shard, and how many of them answer this
    /// node, itself included. While the shard moves, the part counts that lacks more. `region` is
    /// that of this node.
    pub fn reachable(&self, own: NodeId, region: &str, shard: ShardId, level: Level, now_ms: u64) -> Waited {
        let (map, freshness) = (self.map.load(), self.freshness.load());
        let counts = |node: &NodeId| {
            level != Level::RegionQuorum || map.as_ref().is_some_and(|map| map.is_in_region(*node, region))
        };
        let count = |nodes: &mut dyn Iterator<Item = NodeId>| {
            let (mut copies, mut all) = (0, 0);
            for node in nodes.filter(counts) {
                copies += usize::from(node == own || freshness.is_reachable(node, now_ms));
                all += 1;
            }
            Waited { copies, wanted: level.of(all), is_lost: false }
        };
        let Some(holders) = map.as_ref().and_then(|map| map.holders(shard)) else {
            return count(&mut freshness.peers.keys().copied().chain([own]));
        };
        // A shard may be leaving the region.
        let electorates = holders.electorates().filter(|nodes| nodes.iter().any(counts));
        Waited::least(electorates.map(|nodes| count(&mut nodes.iter().copied())))
    }

    /// Returns the estimated time until this node has the writes that it lacks. `None` if it lacks
    /// none, or has just begun to fetch them.
    pub fn catch_up_time(&self) -> Option<Duration> {
        let progress = *self.catch_up.lock().unwrap_or_else(PoisonError::into_inner);
        let CatchUp { began, missing_at_first, missing } = progress?;
        let fetched = missing_at_first.checked_sub(missing).filter(|fetched| *fetched > 0)?;
        Some(began.elapsed().mul_f64(missing as f64 / fetched as f64))
    }

    /// True if this node was removed and is a member again, and still fetches what it has missed.
    pub fn is_returning(&self) -> bool {
        self.freshness.load().is_returning
    }

    pub(crate) fn set_freshness(&self, freshness: Freshness) {
        let missing = freshness.peers.values().map(|peer| peer.lacking).max().unwrap_or(0);
        self.freshness.store(Arc::new(freshness));
        let mut catch_up = self.catch_up.lock().unwrap_or_else(PoisonError::into_inner);
        *catch_up = match *catch_up {
            _ if missing == 0 => None,
            Some(known) if missing <= known.missing => Some(CatchUp { missing, ..known }),
            _ => Some(CatchUp { began: Instant::now(), missing_at_first: missing, missing }),
        };
    }

    /// Returns the value of [`Node::obstacles`] at the last tick.
    pub fn obstacles(&self) -> Arc<Vec<Option<Obstacle>>> {
        self.obstacles.load_full()
    }

    pub(crate) fn set_standing(&self, node: &Node) {
        self.obstacles.store(Arc::new(node.obstacles()));
        self.standing.store(Arc::new(node.standing().unwrap_or_default()));
        self.strong.store(Arc::new(node.strong_state()));
    }

    /// Returns the numbers that stand for queue databases at the Redis port.
    pub(crate) fn aliases(&self) -> QueueAliases {
        *self.aliases.borrow()
    }

    /// Returns a receiver of the changes of [`Membership::aliases`].
    pub(crate) fn watch_aliases(&self) -> watch::Receiver<QueueAliases> {
        self.aliases.subscribe()
    }

    pub(crate) fn set_map(&self, map: ClusterMap) {
        self.aliases.send_if_modified(|known| std::mem::replace(known, map.queues.aliases) != *known);
        self.map.store(Some(Arc::new(map)));
    }

    /// Takes what the node knows about the coordinator, other clusters and versions.
    pub(crate) fn update(&self, node: &Node) {
        self.readiness.set_lack(node.lack());
        let versions = node.versions();
        let notice = versions.notice(node.map());
        if self.notice.load().as_deref() != Some(&notice) {
            self.notice.store(Some(Arc::new(notice)));
        }
        let pin = notice.version.has_format(11).then(|| node.pin());
        if self.pin() != pin {
            self.pin.store(pin.map(Arc::new));
        }
        let waits_for = versions.waits_for(node.map());
        if **self.switch_waits_for.load() != waits_for {
            self.switch_waits_for.store(Arc::new(waits_for));
        }
        if *self.is_joining.borrow() != versions.is_joining() {
            self.is_joining.send_replace(versions.is_joining());
        }
        if self.coordinator() != node.leader() {
            self.coordinator.store(node.leader().map(Arc::new));
        }
        if **self.new_copies.load() != *node.new_copies() {
            self.new_copies.store(Arc::new(node.new_copies().clone()));
        }
        if !node.rivals().eq(self.rivals.load().iter().copied()) {
            self.set_standing(node);
            self.rivals.store(Arc::new(node.rivals().collect()));
            self.has_new_rivals.store(true, Ordering::Relaxed);
        }
    }

    /// Commands of operators that wait for the coordinator.
    pub(crate) fn commands(&self) -> &Answers<CommandAnswer> {
        &self.commands
    }

    /// Requests that wait for other holders of a shard.
    pub(crate) fn waits(&self) -> &Answers<Waited> {
        &self.waits
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_core::base::id::OriginId;
    use meridian_core::cluster::coordinator::{Lineage, QueueRules};

    fn map(epoch: u64) -> ClusterMap {
        ClusterMap {
            lineage: Lineage { founded_ms: 1, founder: OriginId(1), recoveries: 0, recoverer: OriginId(1) },
            epoch,
            rank: 0,
            members: BTreeMap::new(),
            removed: BTreeMap::new(),
            deleted: [].into(),
            removed_ms: 0,
            departed: BTreeSet::new(),
            members_since: 1,
            placement: None,
            placements: BTreeMap::new(),
            store: None,
            replaces: BTreeSet::new(),
            leaders: Vec::new(),
            queues: QueueRules::default(),
        }
    }

    #[test]
    fn two_looks_see_the_same_map_although_new_ones_arrive_between_them() {
        let membership = Membership::default();
        let epoch = || membership.map().map_or(0, |map| map.epoch);
        let seen = membership.with_one_map(|| {
            let first = epoch();
            if first < 3 {
                membership.set_map(map(first + 1));
            }
            (first, epoch())
        });
        assert_eq!(seen, (3, 3));
    }
}
