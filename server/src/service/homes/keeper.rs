//! The task that keeps this node's view of the homes, and moves the role between nodes.
//!
//! ```text
//!   Off -- is ready --> Behind -- has caught up --> Current <--> Slow, Minority
//! ```
//!
//! A node that becomes a home *takes over* before it runs a job: it waits until its rivals act on
//! its fitness, and until it has their writes. Two nodes that know each other's fitness agree on
//! the home, so they never both run jobs.

use super::view::Duties;
use crate::node::clock;
use crate::peers::Settlement;
use crate::planted::planted;
use crate::service::local;
use crate::service::state::Service;
use futures_util::future::join;
use meridian_core::base::id::{NodeId, ShardId};
use meridian_core::base::planted::Bug;
use meridian_core::cluster::homes::{Fitness, HomeRanking, HomeScope, HomeView, Takeover};
use std::convert::Infallible;
use std::future::pending;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Maximum time between two looks at the facts.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// Time between two checks whether older jobs have ended.
const CHECK_INTERVAL: Duration = Duration::from_millis(2);
/// Time after its start for which a node does not serve without the home, whose writes it lacks.
/// A busy machine needs seconds to listen, and a first handshake may time out.
const FIRST_CONTACT_TIME: Duration = Duration::from_secs(10);

/// Time after which a home with a full disk makes way, in milliseconds. Disks often fill up
/// together, and the next home must have room for its last writes.
const FULL_MS: u64 = 2_000;
/// Maximum time for which writes wait for that, in milliseconds. Then those that add data get OOM.
const HOLD_MS_MAX: u64 = 2 * FULL_MS;
/// Time for which a node with a full disk lacks writes until it counts as stuck, in milliseconds.
/// It still takes removals, which arrive sooner.
const STUCK_MS: u64 = 2_000;

/// The state of the task.
#[derive(Default)]
struct Keeper {
    fitness: Fitness,
    /// The takeover that must end before this node runs jobs.
    takeover: Option<Takeover>,
    /// The replaced views that jobs may still hold.
    old_routes: Vec<Weak<HomeView>>,
    old_duties: Vec<Weak<Duties>>,
}

impl Service {
    /// Returns the other node that runs all jobs of this node's clients. Returns `None` if this
    /// node does, and for spread data.
    pub(crate) fn home(&self) -> Option<NodeId> {
        self.homes.routes.load().whole.first().map(|home| home.id).filter(|home| *home != self.peers.own())
    }

    /// Returns the node that runs the jobs for a shard.
    pub(in crate::service) fn home_of(&self, shard: ShardId) -> Option<NodeId> {
        let routes = self.homes.routes.load();
        routes.of(routes.is_divided().then_some(shard)).first().map(|home| home.id)
    }

    /// Returns the name of the node that runs all jobs; an empty one if there is none.
    pub(crate) fn home_name(&self) -> String {
        let home = self.homes.routes.load().whole.first().map(|home| home.id);
        self.peers.names(|view| Some(view.member.node()) == home)
    }

    /// Takes part in the choice of homes during the `life` of the node. When the node begins to
    /// stop, it hands its role over.
    pub(crate) async fn with_homes<T>(&self, life: impl Future<Output = T>) -> T {
        let life = async {
            let outcome = life.await;
            self.state.stop();
            outcome
        };
        tokio::select! {
            never = self.keep_homes() => match never {},
            (outcome, ()) = join(life, self.hand_over()) => outcome,
        }
    }

    async fn keep_homes(&self) -> Infallible {
        let started = Instant::now();
        let mut keeper = Keeper::default();
        let mut ranking = self.next_ranking(None, keeper.fitness).await;
        let mut earlier = ranking.clone();
        loop {
            self.choose(&mut keeper, &ranking, &earlier);
            earlier.clone_from(&ranking);
            let Keeper { fitness, takeover, old_routes, old_duties } = &mut keeper;
            let announced = *fitness;
            tokio::select! {
                biased;
                next = self.next_ranking(Some(&earlier), announced) => ranking = next,
                never = self.settle_homes(&earlier, announced, old_routes, old_duties) => match never {},
                () = self.advance(started, &earlier, fitness, takeover) => {}
            }
        }
    }

    /// Chooses the homes anew, and publishes the choice.
    fn choose(&self, keeper: &mut Keeper, ranking: &HomeRanking, earlier: &HomeRanking) {
        let before = self.homes.routes.load_full();
        let fitness = ranking.fitness(keeper.fitness, before.has_duty(ranking.own));
        let view = ranking.view(fitness);
        let needed = Takeover::needed(ranking, earlier, fitness, view.has_new_duty(ranking.own, &before));
        keeper.takeover = keeper.takeover.max(needed).filter(|_| view.has_duty(ranking.own));
        keeper.fitness = fitness;
        self.report_homes(&view, &before);
        self.peers.settle(None);
        let duties = Duties { view: view.clone(), fitness, is_taking_over: keeper.takeover.is_some() };
        keeper.old_duties.push(Arc::downgrade(&self.homes.duties.swap(Arc::new(duties))));
        keeper.old_routes.push(Arc::downgrade(&self.homes.routes.swap(Arc::new(view))));
        keeper.old_duties.retain(|duties| duties.strong_count() > 0);
        keeper.old_routes.retain(|routes| routes.strong_count() > 0);
    }

    /// Shows a new view in the metrics, and in the log of a cluster that serves Redis.
    fn report_homes(&self, view: &HomeView, before: &HomeView) {
        self.metrics.redis_home.set(u8::from(view.has_duty(self.peers.own())));
        let homes = view.homes();
        if homes != before.homes() && matches!(local::has_databases(self), Ok(true)) {
            match self.peers.names(|peer| homes.contains(&peer.member.node())).as_str() {
                "" => tracing::info!("Redis commands have no home"),
                names => tracing::info!("Redis commands run at {names}"),
            }
        }
    }

    /// Announces a fitness until the facts differ from the `known` ones. Returns the new facts.
    async fn next_ranking(&self, known: Option<&HomeRanking>, fitness: Fitness) -> HomeRanking {
        loop {
            self.peers.announce(fitness);
            self.node.popped.forget_old(clock::mono_ms());
            if let Some(ranking) = self.ranking().filter(|ranking| Some(ranking) != known) {
                return ranking;
            }
            let _no_news = timeout(LOOK_INTERVAL, self.peers.home_news()).await;
        }
    }

    fn ranking(&self) -> Option<HomeRanking> {
        let map = self.node.membership().map()?;
        let is_ready = !self.forwards() && self.check_ready().is_ok();
        let mut regions = Vec::new();
        // A node that serves all shards needs no other region.
        if !is_ready || map.placement.is_some() {
            for member in self.data_nodes().iter().filter_map(|node| map.members.get(&node.id)) {
                if !regions.contains(&member.site.region) {
                    regions.push(member.site.region.clone());
                }
            }
        }
        let mut ranking = HomeRanking {
            own: self.peers.own(),
            region: self.state.region.clone(),
            scope: if planted().has(Bug::HomeNotShared) { HomeScope::Node } else { self.state.home_scope },
            shards: self.shards,
            map,
            reached: self.peers.reached(),
            regions,
            is_ready,
            has_room: self.node.has_room(),
            is_stuck: false,
            has_poor_disk: self.node.has_slow_disk(),
        };
        if ranking.has_room {
            self.homes.had_room_ms.store(clock::mono_ms(), Ordering::Relaxed);
        } else {
            ranking.has_poor_disk |=
                clock::mono_ms() > self.homes.had_room_ms.load(Ordering::Relaxed) + FULL_MS;
            let freshness = self.node.membership().freshness();
            let is_stuck = ranking.rivals().filter_map(|rival| freshness.peers.get(&rival.id)).any(|peer| {
                peer.lacking > 0 && peer.behind_ms(clock::mono_ms()).is_none_or(|ms| ms > STUCK_MS)
            });
            ranking.is_stuck = is_stuck;
        }
        let until_ms = self.homes.had_room_ms.load(Ordering::Relaxed) + HOLD_MS_MAX;
        self.homes.holds_until_ms.store(if ranking.has_deputy() { until_ms } else { 0 }, Ordering::Relaxed);
        Some(ranking)
    }

    /// Tells the peers that ask when the jobs with older views have ended.
    async fn settle_homes(
        &self,
        ranking: &HomeRanking,
        fitness: Fitness,
        old_routes: &[Weak<HomeView>],
        old_duties: &[Weak<Duties>],
    ) -> Infallible {
        let mut reached = ranking.reached.clone();
        // This node yields to a new member only when its own map has that member.
        reached.retain(|node| node.fitness == Fitness::Off || ranking.map.members.contains_key(&node.id));
        let settlement = Settlement { fitness, reached, has_no_old_calls: false };
        released(old_duties).await;
        self.peers.settle(Some(settlement.clone()));
        released(old_routes).await;
        self.peers.settle(Some(Settlement { has_no_old_calls: true, ..settlement }));
        pending().await
    }

    /// Takes over or catches up, and records the result. Never returns if neither is needed.
    async fn advance(
        &self,
        started: Instant,
        ranking: &HomeRanking,
        fitness: &mut Fitness,
        takeover: &mut Option<Takeover>,
    ) {
        if matches!(fitness, Fitness::Stuck | Fitness::Behind) && ranking.may_miss_home() {
            sleep_until(started + FIRST_CONTACT_TIME).await;
        }
        if let Some(kind) = *takeover {
            self.take_over(ranking, *fitness, kind).await;
            *takeover = None;
        } else if ranking.is_ready && ranking.has_room && *fitness < ranking.fitness_max() {
            self.catch_up_with_homes(ranking).await;
            *fitness = ranking.fitness_max();
        } else {
            pending::<()>().await;
        }
    }
}

/// Waits until no job holds one of these views.
async fn released<T>(views: &[Weak<T>]) {
    while views.iter().any(|view| view.strong_count() > 0) {
        sleep(CHECK_INTERVAL).await;
    }
}
