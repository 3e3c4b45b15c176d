//! The way of a call to the home of a queue database, and the wait for a majority there.
//!
//! Only holders know the home. Other nodes send their calls to a holder, which passes them on.

use super::error::ServiceError;
use super::forward::remote::Attempt;
use super::forward::wire::Wire;
use super::reply::{Reached, Served};
use super::state::Service;
use crate::node::clock;
use meridian_api::error::{Code, Outcome};
use meridian_core::base::id::{NodeId, ShardId};
use meridian_core::cluster::coordinator::QueueMajority;
use meridian_core::cluster::homes::HomeView;
use meridian_core::node::{HomeState, Input, Level, Room, Tenure};
use meridian_core::types::{Refusal, Write};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Time for which a call looks for the home. It is longer than a fail-over.
const SEARCH_TIME: Duration = Duration::from_secs(5);
/// Time between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(25);
/// Maximum time for which a node waits for a home to be chosen, before it refuses an attempt.
const CHOICE_TIME_MAX: Duration = Duration::from_millis(500);
/// Maximum time for which a reply waits for a majority. Then the outcome is unknown.
const CONFIRMATION_TIME_MAX: Duration = Duration::from_secs(30);

/// The home of a queue database.
pub(super) enum QueueHome {
    /// This node, in a tenure.
    Here(OwnTenure),
    /// Another node. If it stops, it waits for the calls that hold this view.
    At(NodeId, Arc<HomeView>),
}

/// The tenure in which a call has begun at this node.
#[derive(Clone, Copy)]
pub(super) struct OwnTenure {
    pub(super) shard: ShardId,
    id: u64,
    room: Room,
    /// True if the driver holds each reply until its round is committed.
    pub(super) has_rounds: bool,
}

impl OwnTenure {
    /// Refuses a write for which the disks of a majority have no space.
    pub(super) fn check_room(self, write: &Write) -> Result<(), ServiceError> {
        let detail =
            "most holders of the queue database have nearly full disks: delete keys, or free other space";
        self.room
            .takes_write(write.is_removal())
            .then_some(())
            .ok_or_else(|| ServiceError::new(Code::DiskFull, detail))
    }
}

/// True if a call has looked for the home of a shard for long enough. `last` is its last refusal.
/// Holders that are reached and choose none are probably busy with a long script, for which clients
/// wait as they do with Redis.
pub(super) fn ends_search(service: &Service, shard: ShardId, began: Instant, last: &ServiceError) -> bool {
    let elapsed = began.elapsed();
    if elapsed < SEARCH_TIME {
        return false;
    }
    let (Some(map), Code::NotReady) = (service.node.membership().map(), last.problem.code) else {
        return true;
    };
    let counts = |node: &NodeId| map.queues.majority.region().is_none_or(|it| map.is_in_region(*node, it));
    let is_holder = |node: &NodeId| map.holders(shard).is_none_or(|holders| holders.nodes.contains(node));
    let holders: Vec<NodeId> =
        map.data_nodes().map(|(node, _)| *node).filter(is_holder).filter(counts).collect();
    let routes = service.homes.routes.load();
    let reached = routes.of(Some(shard)).iter().filter(|holder| holders.contains(&holder.id)).count();
    // A holder without any disk space cannot become the home, and the others are probably as full.
    let is_full = service.node.room() == Room::None;
    is_full || 2 * reached <= holders.len() || elapsed >= service.limits.job_time_max()
}

impl Service {
    /// Returns the home of a shard that this node holds, and lets one be chosen if there is none.
    ///
    /// # Errors
    /// This node knows of none.
    pub(super) async fn queue_home(&self, shard: ShardId) -> Result<QueueHome, ServiceError> {
        self.homes.note_job();
        let known = self.node.queue_homes.of(shard);
        if known.is_want_due() {
            self.node.try_send(Input::WantHome(shard));
        }
        // A home that stops is known for a while yet. It would end without an answer to a new call.
        let at = |other: NodeId| {
            let routes = self.homes.routes.load_full();
            let is_on = routes.of(Some(shard)).iter().any(|holder| holder.id == other);
            is_on.then_some(QueueHome::At(other, routes))
        };
        let home = |state: &HomeState| {
            let Tenure { id, room, has_rounds, .. } = state.tenure;
            let own = OwnTenure { shard, id, room, has_rounds };
            state
                .tenure
                .admits(clock::mono_ms())
                .then_some(QueueHome::Here(own))
                .or_else(|| state.other.and_then(at))
        };
        let (mut states, mut found) = (known.state.subscribe(), None);
        let chosen = states.wait_for(|state| {
            found = home(state);
            found.is_some()
        });
        drop(timeout(CHOICE_TIME_MAX, chosen).await);
        found.ok_or_else(|| Refusal::NoHome.into())
    }

    /// Returns the home of a shard, if this node knows it.
    pub(super) fn known_queue_home(&self, shard: ShardId) -> Option<NodeId> {
        let state = *self.node.queue_homes.of(shard).state.borrow();
        state.tenure.admits(clock::mono_ms()).then(|| self.peers.own()).or(state.other)
    }

    /// Returns the tenure in which a call of a peer may run here.
    pub(super) async fn own_tenure(&self, shard: ShardId) -> Result<OwnTenure, ServiceError> {
        match self.queue_home(shard).await? {
            QueueHome::Here(tenure) => Ok(tenure),
            QueueHome::At(..) => Err(Refusal::NoHome.into()),
        }
    }

    /// Waits until a majority has all that this node shows now. With rounds that is always so.
    ///
    /// # Errors
    /// The tenure has ended before that, so another home may have decided otherwise.
    pub(super) async fn confirm(
        &self,
        OwnTenure { shard, id, has_rounds, .. }: OwnTenure,
    ) -> Result<(), ServiceError> {
        if has_rounds {
            return Ok(());
        }
        let deltas = self.node.with_published(|published| published.replicas.vector(shard).deltas());
        let (mut states, mut verdict) = (self.node.queue_homes.of(shard).state.subscribe(), None);
        let decided = states.wait_for(|state| {
            verdict = state.tenure.confirms(id, deltas);
            verdict.is_some()
        });
        drop(timeout(CONFIRMATION_TIME_MAX, decided).await);
        if verdict != Some(true) {
            let detail = "a majority has not confirmed the home of the queue database: read the key to see the outcome";
            return Err(ServiceError::new(Code::OutcomeUnknown, detail));
        }
        Ok(())
    }

    /// Returns the level of a call that is confirmed.
    pub(super) fn reached_in_queue(&self, shard: ShardId) -> Reached {
        let (own, region, level) = (self.peers.own(), &self.state.region, self.queue_level());
        let acks = self.node.membership().reachable(own, region, shard, level, clock::mono_ms()).wanted;
        Reached::Level { level, acks }
    }

    /// True if the confirmation of a call stands for the level that it asks for.
    pub(super) fn is_implied_in_queue(&self, level: Level) -> bool {
        level == Level::RegionQuorum || level == self.queue_level()
    }

    /// Returns the level that every confirmation has, also one of a home that is leaving.
    fn queue_level(&self) -> Level {
        let is_regional = |majority: &QueueMajority| {
            matches!(majority, QueueMajority::Within(_) | QueueMajority::Leaving(_))
        };
        let map = self.node.membership().map();
        if map.is_some_and(|map| is_regional(&map.queues.majority)) {
            Level::RegionQuorum
        } else {
            Level::Quorum
        }
    }

    /// Has the home answer a call: by `here` if it is this node, and otherwise by a `frame`.
    pub(super) async fn at_queue_home<T: Wire, F: Future<Output = Result<Served<T>, ServiceError>>>(
        &self,
        shard: ShardId,
        frame: impl Fn() -> Vec<u8>,
        here: impl Fn(OwnTenure) -> F,
    ) -> Served<T> {
        let began = Instant::now();
        loop {
            let served = match self.queue_home(shard).await {
                Ok(QueueHome::Here(tenure)) => here(tenure).await.unwrap_or_else(Served::from),
                Ok(QueueHome::At(home, _routes)) => Attempt::at_home(self, home).ask(&frame()).await,
                Err(error) => error.into(),
            };
            let passes = |error: &ServiceError| {
                error.problem.code == Code::NotReady
                    && error.problem.outcome == Outcome::NotApplied
                    && !ends_search(self, shard, began, error)
            };
            if !served.result.as_ref().is_err_and(passes) || !self.serves(shard) {
                return served;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
}
