//! The configuration of a node: limits and times.

use super::replication::freshness::POLL_MS;
use crate::base::name::ShardCount;
use crate::base::planted::Planted;
use crate::cluster::coordinator::{CoordinatorConfig, Role};
use crate::repair::parking::PARKED_BYTES_MAX;
use crate::store::merkle::Seed;
use crate::strong::StrongLimits;

/// The configuration of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// Number of shards of the cluster.
    pub shards: ShardCount,
    /// The role of this node.
    pub role: Role,
    /// The configuration of the coordinator; `None` if the shell names the members.
    pub coordinator: Option<CoordinatorConfig>,
    /// True if this node does not agree to the version switch. It still follows a cluster that has
    /// switched.
    pub holds_version: bool,
    /// True if the node may belong to a cluster that its disk does not know. It then decides
    /// nothing about the version until [`super::Input::Joined`].
    pub joins: bool,
    /// Maximum time by which another node's clock may move this node's clock ahead, in
    /// milliseconds. The node with the faster clock wins concurrent writes to a register.
    pub clock_skew_ms_max: u64,
    /// Maximum size of the deltas parked for one shard, in bytes of memory.
    pub parked_bytes_max: usize,
    /// Maximum size of the deltas in an answer to a pull, and of the rows in an answer of a repair,
    /// in bytes. An answer always has at least one of them, however large. On a long link the
    /// answers of repairs grow, up to their share of `window_bytes_max`.
    pub pull_bytes_max: usize,
    /// Maximum bytes that a command, MULTI or script writes to a queue database after the switch to
    /// format 11. One that writes more is undone.
    pub queue_unit_bytes_max: usize,
    /// Number of unanswered pulls to one peer, at least one, beyond which pulls wait for room in
    /// the peer's window.
    pub pulls_open_max: usize,
    /// Maximum size of the windows of all pulls together, and of all repairs that this node serves,
    /// in bytes.
    pub window_bytes_max: usize,
    /// Time after which unanswered pulls to a peer count as lost, in milliseconds. The peer is not
    /// asked for the same shards again for as long. The time doubles each time it passes, a few
    /// times over.
    pub pull_retry_ms: u64,
    /// Time for which reported deltas may be lacking before they are pulled, in milliseconds.
    pub lacking_ms: u64,
    /// Interval between polls to a peer, in milliseconds.
    pub poll_ms: u64,
    /// Time for which a former holder of a shard answers requests that are under way, in
    /// milliseconds.
    pub under_way_ms: u64,
    /// The seed of digests: the same on every node of a cluster, and secret.
    pub seed: Seed,
    /// Maximum number of repairs under way as the receiver, and as many as the source. Further ones
    /// wait.
    pub repairs_open_max: usize,
    /// Time for which a source keeps a snapshot for a receiver that asks nothing, in milliseconds.
    pub repair_idle_ms: u64,
    /// Maximum rate at which repairs and pulls fetch data, in bytes per second on average;
    /// `u64::MAX` for no limit.
    pub repair_bytes_per_s: u64,
    /// The same for shards that move to this node.
    pub move_bytes_per_s: u64,
    /// Maximum number of own rows that a receiver names in one request, 8 bytes each. The source
    /// answers which of them differ. Rows of further leaves are named in later requests.
    pub repair_known_max: usize,
    /// Number of deltas that a peer must have applied for an empty replica to be repaired from it,
    /// rather than sent its log.
    pub repair_empty_min: u64,
    /// Maximum number of rows of a repair that are installed at once. More are installed in
    /// portions, and the replica is out of service meanwhile.
    pub install_rows_max: usize,
    /// Maximum size of the rows of a repair that are installed at once, in bytes.
    pub install_bytes_max: u64,
    /// Maximum number of rows that a removal deletes at once. A larger removal writes a range
    /// tombstone, and the rows are purged in the background.
    pub removal_rows_max: usize,
    /// Number of origins that a version vector lists before the next start of a node gives an
    /// anchor, which takes the place of old ones.
    pub origins_listed: usize,
    /// Age at which an anchor may do so, in milliseconds. Feeds that were interrupted for less time
    /// can be resumed.
    pub anchor_age_ms: u64,
    /// Time for which a holder of a shard leaves expired keys to the holder before it, in
    /// milliseconds.
    pub expire_wait_ms: u64,
    /// Time after its expiry from which a majority of the holders is enough to delete a key, in
    /// milliseconds. Until then all holders must answer.
    pub expiry_grace_ms: u64,
    /// Maximum age of an `Idempotency-Key`, in milliseconds. A request can be repeated for as long,
    /// and is then 409 `idempotency_expired`.
    pub key_window_ms: u64,
    /// Maximum number of rows in one portion of background work.
    pub portion_rows: usize,
    /// Time in which all rows are read again and compared with the Merkle trees, in milliseconds.
    pub scrub_interval_ms: u64,
    /// Size of the logs that is kept although every member has the deltas, in bytes over all
    /// shards. Feeds that were interrupted for longer cannot be resumed.
    pub log_keep_bytes: u64,
    /// Maximum size of the logs, in bytes over all shards. Beyond it the oldest deltas are cut off,
    /// whoever lacks them.
    pub log_bytes_max: u64,
    /// Minimum size of an epoch of the log, in bytes. The disk drops old deltas by whole epochs.
    pub log_epoch_bytes_min: u64,
    /// Time between two erasures of the history that is older than this, in
    /// milliseconds; `None` if only sizes limit the history.
    pub erase_step_ms: Option<u64>,
    /// The limits of the strong store.
    pub strong: StrongLimits,
    /// The planted bug of this node; none outside of tests.
    pub planted: Planted,
}

impl Config {
    /// Returns the limit of the rate for a shard that moves here, or for another one.
    pub(super) fn bytes_per_s(&self, moves: bool) -> u64 {
        if moves { self.move_bytes_per_s } else { self.repair_bytes_per_s }
    }

    /// Returns the maximum size of an answer to a pull. It is small if the shard moves here: while
    /// a node makes a small one, its clients hardly wait.
    pub(super) fn pulled_bytes_max(&self, moves: bool) -> usize {
        if moves { self.pull_bytes_max.div_ceil(4) } else { self.pull_bytes_max }
    }
}

impl Default for Config {
    fn default() -> Self {
        Config {
            shards: ShardCount::DEFAULT,
            role: Role::default(),
            coordinator: None,
            holds_version: false,
            joins: false,
            clock_skew_ms_max: 2_000,
            parked_bytes_max: PARKED_BYTES_MAX,
            pull_bytes_max: 256 << 10,
            queue_unit_bytes_max: 64 << 20,
            pulls_open_max: 8,
            window_bytes_max: 16 << 20,
            pull_retry_ms: 500,
            lacking_ms: 250,
            poll_ms: POLL_MS,
            under_way_ms: 1_000,
            seed: Seed::default(),
            repairs_open_max: 8,
            repair_idle_ms: 30_000,
            repair_bytes_per_s: u64::MAX,
            move_bytes_per_s: u64::MAX,
            repair_known_max: 65_536,
            repair_empty_min: 1_000,
            install_rows_max: 10_000,
            install_bytes_max: 16 << 20,
            removal_rows_max: crate::query::rehearsal::REMOVAL_ROWS_MAX,
            origins_listed: 64,
            anchor_age_ms: 600_000,
            expire_wait_ms: 30_000,
            expiry_grace_ms: 24 * 60 * 60 * 1_000,
            key_window_ms: 24 * 60 * 60 * 1_000,
            portion_rows: 512,
            scrub_interval_ms: 24 * 60 * 60 * 1_000,
            log_keep_bytes: 1 << 30,
            log_bytes_max: 4 << 30,
            log_epoch_bytes_min: 64 << 20,
            erase_step_ms: None,
            strong: StrongLimits::default(),
            planted: Planted::default(),
        }
    }
}
