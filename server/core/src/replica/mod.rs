//! The copy of one shard on one node.
//!
//! ```text
//! client's write -> write::prepare -> delta --\
//!                                              >-- apply -> cells, log, vector, tree
//! peer's message ----> delta -> gate: Ready --/
//! peer's rows ------------> staged -> install ---> cells, vector, tree: visible all at once
//! ```
//!
//! Rules:
//! - `cells = F({delta : delta.dot ≤ vector})`: replicas with equal version vectors have equal
//!   cells.
//! - Only [`Replica::apply`] and a repair's `Replica::install` change cells.
//! - A delta is applied when it is the next one of its origin and everything that its author had
//!   seen was applied ([`Replica::gate`]).

pub mod delta_log;
mod anchors;
mod apply;
mod draft;
mod edit;
pub(crate) mod expire;
mod first_count;
mod install;
mod purge;
mod receipts;
mod reorder;
mod savepoint;
mod survivors;
mod log;
mod upkeep;
mod wipe;
pub mod write;
pub mod read;

pub use draft::Draft;
use edit::Edit;
use savepoint::Savepoint;
pub(crate) use upkeep::RetainedDelta;
use wipe::WipeProgress;

use crate::base::expiry::ClusterTime;
use crate::base::id::{Dot, OriginId, Seq, ShardId};
use crate::base::planted::{Bug, Planted};
use crate::causal::delta::Delta;
use crate::causal::frontier::Frontier;
use crate::causal::version_vector::{Anchors, ORIGINS_MAX, VersionVector};
use crate::replica::delta_log::Reach;
use crate::replica::log::OpenSegments;
use crate::store::counts::Coverage;
use crate::store::merkle::{CountProgress, Seed, Tree};
use crate::store::range_tombstones::{LiveRows, RangeTombstone, RangeTombstones, TombstoneScope};
use crate::store::rows::{self, Origins, StoredStatus, Tally, VisitContent};
use crate::store::storage::{Batch, Read, Space, StorageError};
use crate::store::wipes::{Wipe, Wipes};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// The settings that all replicas of a node share.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplicaConfig {
    /// The seed of the Merkle hashes.
    pub seed: Seed,
    /// Maximum number of rows that a removal deletes at once. A larger removal writes a range
    /// tombstone and is purged in the background.
    pub removal_rows_max: usize,
    /// Number of origins that a version vector lists before the next start of a node gives an
    /// anchor.
    pub origins_listed: usize,
    /// Planted bugs.
    pub planted: Planted,
}

/// The state of a replica. Only a replica in service answers requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaStatus {
    /// The replica answers requests.
    InService,
    /// A row is damaged. The replica answers no request, applies no delta and sends nothing until
    /// all rows of a peer are staged.
    Quarantined,
    /// The replica deletes its rows, to install the staged ones.
    Emptying {
        /// The version vector of the replica before that.
        had: VersionVector,
        /// The version vector of the source of the staged rows.
        theirs: VersionVector,
    },
    /// The rows that a repair has staged are being installed in portions.
    Installing {
        /// The version vector of the source.
        theirs: VersionVector,
        /// The version vector of the replica before it was emptied, if it was.
        had: Option<VersionVector>,
    },
    /// The replica applies the deltas that it had retained from its log. This is its version vector
    /// before it was emptied.
    Filling(VersionVector),
    /// Other nodes hold the shard now, and the rows are being deleted.
    Leaving {
        /// The last row that was deleted since the start of the process.
        deleted: Option<(Space, Vec<u8>)>,
    },
    /// The staged rows are damaged as well. The node needs another disk.
    Ruined,
}

/// The state of a replica, except for its rows.
#[derive(Clone, Debug)]
pub struct Replica {
    shard: ShardId,
    config: ReplicaConfig,
    /// The origin of the deltas that this node makes in this shard.
    author: OriginId,
    vector: VersionVector,
    /// The anchors among the applied deltas.
    anchors: Anchors,
    /// The newest of the applied deltas.
    frontier: Frontier,
    /// The last truncated delta of each origin. The log begins after them.
    low: VersionVector,
    /// Origins whose log may have rows before `low`.
    garbage: BTreeSet<OriginId>,
    open_segments: OpenSegments,
    status: ReplicaStatus,
    /// The version vector before a rebuild, if a row was damaged during the rebuild.
    had: VersionVector,
    /// True while a repair is running. Deltas of other nodes wait.
    frozen: bool,
    tree: Tree,
    counted: CountProgress,
    log_bytes: i64,
    /// A second count of the rows, which checks them.
    check: Option<(Tree, CountProgress)>,
    /// The version vector of the Merkle tree on disk.
    kept_at: Option<VersionVector>,
    /// Large removals that are not purged yet, and the progress of the oldest one.
    range_tombstones: RangeTombstones,
    purge_progress: Option<PurgeProgress>,
    wipe_progress: WipeProgress,
    /// The part of the rows that the stored counts cover.
    coverage: Coverage,
    /// The time at which the first row in the index of expiry times is due, or earlier.
    first_expiry: Option<ClusterTime>,
    /// The first row in the index of leftovers, or an earlier one; `None` if there is none. Scans
    /// of both indexes begin at these rows, because stepping over deleted ones takes time too.
    first_leftover: Option<Vec<u8>>,
    /// The row at which the search for the spent slots of earlier formats continues.
    indexed_to: Vec<u8>,
    /// Number of dropped increments that the shell has not been told of.
    dropped_increments: u64,
    /// The earlier states, while a round or a transaction may still undo its deltas.
    savepoints: Vec<Savepoint>,
}

/// The progress of purging the oldest range tombstone.
#[derive(Clone, Debug, Default)]
struct PurgeProgress {
    /// The index of the current range, and the row at which to continue.
    range: usize,
    from: Vec<u8>,
    /// True if a row in the range still has content.
    kept: bool,
}

/// The decision about a delta that has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gate {
    /// The delta can be applied.
    Ready,
    /// The delta was applied before.
    Duplicate,
    /// An earlier delta of its origin, or one that its author had seen, is missing; or a repair is
    /// running.
    Blocked,
    /// The version vector has no room for its origin. The delta stays at the peer.
    Full,
    /// The delta has a wipe, and the log cannot tell what that leaves. Only a repair brings it.
    NeedsRepair,
}

/// The state of a replica as it was stored.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoredReplica {
    pub(crate) vector: VersionVector,
    pub(crate) anchors: Anchors,
    pub(crate) low: VersionVector,
    pub(crate) garbage: BTreeSet<OriginId>,
    pub(crate) frontier: Frontier,
    pub(crate) stored_status: Option<StoredStatus>,
    /// The Merkle tree and the size of the log, if they were stored.
    pub(crate) kept: Option<(Tree, u64)>,
    pub(crate) range_tombstones: Vec<rows::RangeTombstoneRow>,
    pub(crate) wipes: Vec<rows::WipeRow>,
    pub(crate) coverage: Coverage,
    /// The time at which the first row in the index of expiry times is due.
    pub(crate) first_expiry: Option<ClusterTime>,
}

impl Replica {
    /// Opens a replica from its stored state.
    pub(crate) fn open(
        shard: ShardId,
        author: OriginId,
        config: ReplicaConfig,
        found: StoredReplica,
    ) -> Self {
        let StoredReplica {
            vector,
            anchors,
            low,
            garbage,
            frontier,
            stored_status,
            kept,
            range_tombstones,
            wipes,
            coverage,
            first_expiry,
        } = found;
        let status = match stored_status {
            None => ReplicaStatus::InService,
            Some(StoredStatus::Damaged(_)) => ReplicaStatus::Quarantined,
            Some(StoredStatus::Emptying { had, theirs }) => ReplicaStatus::Emptying { had, theirs },
            Some(StoredStatus::Installing { theirs, had }) => ReplicaStatus::Installing { theirs, had },
            Some(StoredStatus::Filling(had)) => ReplicaStatus::Filling(had),
            Some(StoredStatus::Leaving) => ReplicaStatus::Leaving { deleted: None },
        };
        let frozen = matches!(status, ReplicaStatus::Installing { .. });
        let kept_at = kept.is_some().then(|| vector.clone());
        let (tree, counted, log_bytes) = match kept {
            Some((tree, log_bytes)) => (tree, CountProgress::All, log_bytes as i64),
            None if vector.is_empty() && status == ReplicaStatus::InService => {
                (Tree::default(), CountProgress::All, 0)
            }
            None => (Tree::default(), upkeep::nothing_counted(shard), 0),
        };
        Replica {
            dropped_increments: 0,
            first_leftover: (!vector.is_empty() || frozen).then(Vec::new),
            indexed_to: Vec::new(),
            savepoints: Vec::new(),
            shard,
            config,
            author,
            vector,
            anchors,
            frontier,
            low,
            garbage,
            open_segments: OpenSegments::default(),
            status,
            had: VersionVector::default(),
            frozen,
            tree,
            counted,
            log_bytes,
            check: None,
            kept_at,
            range_tombstones: RangeTombstones::new(
                range_tombstones.into_iter().map(|row| tombstone(shard, row)).collect(),
                Wipes::new(wipes.into_iter().map(|row| Wipe::new(shard, row)).collect()),
                coverage == Coverage::All,
            ),
            wipe_progress: WipeProgress::default(),
            coverage,
            purge_progress: None,
            first_expiry,
        }
    }

    /// Returns the shard.
    pub fn shard(&self) -> ShardId {
        self.shard
    }

    /// Returns the version vector of the applied deltas.
    pub fn vector(&self) -> &VersionVector {
        &self.vector
    }

    /// Returns the applied deltas that no other applied delta has seen.
    pub fn frontier(&self) -> &Frontier {
        &self.frontier
    }

    /// Returns the last truncated delta of each origin. The log has all deltas after them, up to
    /// the version vector.
    pub fn low(&self) -> &VersionVector {
        &self.low
    }

    /// Returns the range of the log.
    pub fn reach(&self) -> Reach<'_> {
        Reach { low: &self.low, vector: &self.vector }
    }

    /// Returns the origin of the deltas that this node makes in this shard.
    pub fn author(&self) -> OriginId {
        self.author
    }

    /// Returns the state of the replica.
    pub fn status(&self) -> &ReplicaStatus {
        &self.status
    }

    /// True if the replica answers no requests, because a row is damaged or because it is being
    /// rebuilt.
    pub fn is_out_of_service(&self) -> bool {
        self.status != ReplicaStatus::InService
    }

    /// True from a quarantine until the end of the rebuild.
    pub(crate) fn is_damaged(&self) -> bool {
        use ReplicaStatus::{InService, Installing, Leaving};
        !matches!(self.status, InService | Installing { had: None, .. } | Leaving { .. })
    }

    /// True while the rows are being deleted, because other nodes hold the shard.
    pub fn is_leaving(&self) -> bool {
        matches!(self.status, ReplicaStatus::Leaving { .. })
    }

    /// True while a repair is running. Deltas of other nodes wait.
    pub fn is_frozen(&self) -> bool {
        self.frozen
    }

    /// Returns the Merkle tree, or `None` while rows are still to be counted or purged.
    pub fn tree(&self) -> Option<&Tree> {
        let has_tombstones =
            !self.range_tombstones.is_empty() && !self.config.planted.has(Bug::HiddenRowsInRoot);
        (self.counted.has_cells() && !has_tombstones).then_some(&self.tree)
    }

    /// Returns the large removals that are not purged yet.
    pub fn range_tombstones(&self) -> &RangeTombstones {
        &self.range_tombstones
    }

    /// Returns a view of the rows without those that are hidden.
    pub(crate) fn live_rows<'a>(&'a self, disk: &'a dyn Read, origins: &'a Origins) -> LiveRows<'a> {
        LiveRows { disk, origins, range_tombstones: &self.range_tombstones }
    }

    /// Returns the size of the log in bytes, or `None` until it has been counted.
    pub fn log_bytes(&self) -> Option<u64> {
        (self.counted == CountProgress::All).then_some(self.log_bytes.max(0) as u64)
    }

    /// Takes the replica out of service because a row cannot be read. If a repair is partly
    /// installed, the state is stored, because a restart must know it.
    pub(crate) fn quarantine(&mut self, batch: &mut Batch) {
        let status = core::mem::replace(&mut self.status, ReplicaStatus::Quarantined);
        self.status = match status {
            ReplicaStatus::Emptying { .. }
            | ReplicaStatus::Installing { had: Some(_), .. }
            | ReplicaStatus::Leaving { .. }
            | ReplicaStatus::Ruined => ReplicaStatus::Ruined,
            ReplicaStatus::Installing { had: None, .. } => {
                rows::put_status(batch, self.shard, &StoredStatus::Damaged(self.vector.clone()));
                batch.keep();
                ReplicaStatus::Quarantined
            }
            ReplicaStatus::Filling(had) => {
                self.had = had;
                ReplicaStatus::Quarantined
            }
            ReplicaStatus::InService | ReplicaStatus::Quarantined => ReplicaStatus::Quarantined,
        };
        self.frozen = false;
    }

    /// Makes deltas of other nodes wait, or stops that.
    pub(crate) fn freeze(&mut self, frozen: bool) {
        self.frozen = frozen && !self.config.planted.has(Bug::NoFreeze);
    }

    /// Returns the name of the next delta that this node makes in this shard.
    pub fn next_dot(&self) -> Dot {
        let at: Seq = self.vector.at(self.author);
        Dot::new(self.author, at + 1)
    }

    /// True if the version vector has room for a delta of `origin`.
    pub fn has_room_for(&self, origin: OriginId) -> bool {
        self.vector.at(origin) > 0 || self.vector.len() < ORIGINS_MAX
    }

    /// True if `vector` covers a delta that was not applied here and for whose origin there is
    /// room.
    pub fn lacks(&self, vector: &VersionVector) -> bool {
        vector.later_than(&self.vector).any(|last| self.has_room_for(last.origin))
    }

    /// Returns how many of the deltas that `vector` covers were not applied here.
    pub fn lacking(&self, vector: &VersionVector) -> u64 {
        let lacking = vector.later_than(&self.vector).map(|last| last.seq - self.vector.at(last.origin));
        lacking.fold(0, u64::saturating_add)
    }

    /// Decides whether a delta can be applied now.
    pub fn gate(&self, delta: &Delta) -> Gate {
        let next = self.vector.at(delta.dot.origin).saturating_add(1);
        if delta.dot.seq < next {
            return Gate::Duplicate;
        }
        let causal = self.vector.includes(&delta.deps) || self.config.planted.has(Bug::NoCausalGate);
        let causal = causal && self.anchors.look_up(&mut delta.deps.clone());
        match (delta.dot.seq == next && causal && !self.frozen, self.has_room_for(delta.dot.origin)) {
            (false, _) => Gate::Blocked,
            (true, false) => Gate::Full,
            (true, true) if delta.wipes() && !self.can_wipe(&self.past_of(delta)) => Gate::NeedsRepair,
            (true, true) => Gate::Ready,
        }
    }

    /// Visits the content of the shard in canonical form, ascending by space and key. Replicas with
    /// equal version vectors return the same bytes.
    ///
    /// # Errors
    /// Returns [`StorageError`] if a row is damaged.
    pub fn scan_content(
        &self,
        disk: &dyn Read,
        origins: &Origins,
        visit: VisitContent<'_>,
    ) -> Result<(), StorageError> {
        rows::scan_canonical(&self.live_rows(disk, origins), origins, self.shard, visit)
    }

    /// Starts to record the changes that a step makes to the tree and to the log.
    fn tally(&self) -> Tally {
        let check = self.check.as_ref().map(|(_, counted)| counted.clone());
        let mut tally = Tally::new(self.config.seed, self.counted.clone(), check);
        if self.range_tombstones.first().is_some() {
            tally.record_rows();
        }
        tally
    }

    /// Begins a step that changes rows.
    fn edit<'a, 'd>(
        &'a self,
        draft: &'a mut Draft<'d>,
        tally: &'a mut Tally,
        wipes: &'a mut Wipes,
    ) -> Edit<'a, 'd> {
        let (shard, rows_max) = (self.shard, self.config.removal_rows_max);
        Edit { shard, draft, tally, wipes, coverage: &self.coverage, rows_max }
    }

    /// Returns the number of increments since the last call whose slots were dropped already.
    pub(crate) fn take_dropped_increments(&mut self) -> u64 {
        core::mem::take(&mut self.dropped_increments)
    }

    /// Applies the recorded changes of a step that has succeeded.
    fn apply_tally(&mut self, tally: Tally) {
        assert!(tally.reweighed.is_empty(), "{:?} has changed rows without counting them", self.shard);
        self.range_tombstones.record_writes(&tally.written);
        for (leaf, by) in tally.leaves {
            self.tree.add(leaf, by);
        }
        if let Some((tree, _)) = &mut self.check {
            tally.checked.into_iter().for_each(|(leaf, by)| tree.add(leaf, by));
        }
        self.log_bytes += tally.log_bytes;
        self.dropped_increments += tally.dropped_increments;
        self.first_leftover = self.first_leftover.take().into_iter().chain(tally.first_leftover).min();
        self.first_expiry = self.first_expiry.into_iter().chain(tally.first_expiry).min();
    }
}

/// Creates a range tombstone from its row. Its live rows are unknown after a restart.
fn tombstone(shard: ShardId, row: rows::RangeTombstoneRow) -> RangeTombstone {
    let rows::RangeTombstoneRow { name, bucket, key, path, below, seen, generations } = row;
    let key_ref = rows::KeyRef { shard, bucket: &bucket, key: &key, path: &path };
    RangeTombstone::new(
        name,
        key_ref,
        if below { TombstoneScope::Subtree } else { TombstoneScope::Members },
        seen,
        generations,
        None,
    )
}
