//! The homes of the queue databases, as all threads see them.

use super::clock;
use meridian_core::base::id::ShardId;
use meridian_core::base::name::{DATABASES, ShardCount};
use meridian_core::node::HomeState;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::watch;

/// Minimum time between two notes to the driver that a home is needed, in milliseconds.
const WANT_INTERVAL_MS: u64 = 250;

/// The shards that have queue databases.
pub struct HomeStates(BTreeMap<ShardId, KnownHome>);

/// The home of one shard.
#[derive(Default)]
pub(crate) struct KnownHome {
    /// The newest state that is durable.
    pub(crate) state: watch::Sender<HomeState>,
    /// The numbers of its databases.
    databases: Vec<u8>,
    /// The time of the next note that it is needed, in milliseconds.
    next_want_ms: AtomicU64,
}

impl HomeStates {
    pub(crate) fn new(shards: ShardCount) -> HomeStates {
        let mut homes = BTreeMap::<_, KnownHome>::new();
        for (number, shard) in (DATABASES..).zip(shards.queue_shards()) {
            homes.entry(shard).or_default().databases.push(number);
        }
        HomeStates(homes)
    }

    /// Returns the home of a shard that has a queue database.
    pub(crate) fn of(&self, shard: ShardId) -> &KnownHome {
        &self.0[&shard]
    }

    /// Returns the queue databases whose home this node is, or still hands over, ascending.
    pub(crate) fn own(&self) -> Vec<u8> {
        let own = self.0.values().filter(|home| home.state.borrow().tenure.until_ms > 0);
        let mut numbers: Vec<u8> = own.flat_map(|home| &home.databases).copied().collect();
        numbers.sort_unstable();
        numbers
    }

    /// True if this node is a home, or is taking office.
    pub(crate) fn has_claim(&self) -> bool {
        let is_own = |state: &HomeState| state.is_claimed && state.other.is_none();
        self.0.values().any(|home| is_own(&home.state.borrow()))
    }

    /// Publishes a state, and logs the beginning and the end of a tenure.
    pub(super) fn set(&self, shard: ShardId, state: HomeState) {
        let KnownHome { state: known, databases, .. } = self.of(shard);
        let names = || Vec::from_iter(databases.iter().map(|number| format!("queue:{number}"))).join(", ");
        let (before, tenure) = (known.send_replace(state).tenure, state.tenure);
        if before.until_ms > 0 && (tenure.until_ms == 0 || tenure.id != before.id) {
            if before.is_open && before.until_ms <= clock::mono_ms() {
                let cause = "a majority has not answered in time, or a command took seconds";
                tracing::warn!("no longer the home of {}: {cause}", names());
            } else {
                tracing::info!("no longer the home of {}", names());
            }
        }
        if tenure.id != before.id {
            tracing::info!("this node is the home of {}", names());
        }
    }
}

impl KnownHome {
    /// Returns true if it is time to tell the driver again that clients need this home.
    pub(crate) fn is_want_due(&self) -> bool {
        let now_ms = clock::mono_ms();
        let next = |due_ms| (now_ms >= due_ms).then_some(now_ms + WANT_INTERVAL_MS);
        self.next_want_ms.try_update(Ordering::Relaxed, Ordering::Relaxed, next).is_ok()
    }
}
