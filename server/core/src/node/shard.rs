//! One shard of a node, and the queue of the jobs that shards need.
//!
//! [`Shard`] holds everything that the node knows of one shard. Its jobs are not stored: they
//! follow from its state ([`Shard::needs`]). [`JobQueue`] lists the shards that need each job, so
//! that finding one takes no search through all shards.

use super::cluster::membership::Membership;
use super::recovery::open_repairs::{Repair, RepairSource};
use super::upkeep::purge_round::{PurgeRound, Purges};
use crate::base::id::{NodeId, OriginId, ShardId};
use crate::base::shard_table::ShardTable;
use crate::causal::version_vector::{Anchor, VersionVector};
use crate::cluster::room::{Backlog, Room};
use crate::message::Message;
use crate::node::{Output, Turn};
use crate::repair::parking::Parking;
use crate::replica::{Replica, ReplicaStatus};
use crate::store::rows::LogEpoch;
use crate::store::storage::Batch;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Bound;

/// Everything that a node knows of one shard.
#[derive(Clone, Debug)]
pub(crate) struct Shard {
    pub(crate) replica: Replica,
    /// Deltas that wait for deltas which they depend on.
    pub(crate) parking: Parking,
    /// The last state that each peer has reported.
    pub(crate) peers: BTreeMap<NodeId, PeerState>,
    /// Peers from which the replica can be repaired, each with the time from which it may be asked,
    /// in milliseconds.
    pub(crate) sources: BTreeMap<NodeId, u64>,
    /// The repair of the replica that is under way.
    pub(crate) repair: Option<Box<Repair>>,
    /// Repairs of peers' replicas that read from this one.
    pub(crate) receivers: BTreeMap<NodeId, RepairSource>,
    /// The origin of this node's deltas after a rebuild; `None` until the shell allows the rebuild.
    pub(crate) rebuild_origin: Option<OriginId>,
    /// True while the disk may have staged rows of this shard.
    pub(crate) has_staged: bool,
    /// True while the disk may have retained deltas of this shard.
    pub(crate) has_retained: bool,
    /// The version vector at which no retained delta could be applied.
    pub(crate) retained_tried_at: Option<VersionVector>,
    /// True if the logs are too long, and this one is cut next.
    pub(crate) is_log_long: bool,
    /// The stamp of the oldest delta that could be cut off when the log was last cut, in
    /// milliseconds since 1970; 0 before that.
    pub(crate) log_oldest_ms: u64,
    /// The oldest epoch with a segment of the log, or an earlier one.
    pub(crate) log_oldest_epoch: LogEpoch,
    /// The stamp up to which all deltas are being cut off, in milliseconds since 1970.
    pub(crate) erases_to_ms: Option<u64>,
    pub(crate) backlog: Backlog,
    /// The number of the last change of the replica in this run; 0 if it is empty.
    pub(crate) changed: u64,
    /// Number of deltas that no other holder has reported.
    pub(crate) unconfirmed: u64,
    /// The epoch since which levels count the same holders, and when this node learned of them, in
    /// milliseconds.
    pub(crate) holders_since: u64,
    pub(crate) learned_ms: u64,
    /// When this node learned that its copy has moved to other nodes, in milliseconds. `None` if
    /// there was none, or it is deleted.
    pub(crate) moved_ms: Option<u64>,
    pub(crate) purges: Purges,
    /// The time of the last idempotency keys whose receipts this node deletes now, in milliseconds
    /// since 1970.
    pub(crate) forgets_to: Option<u64>,
}

/// The state of a peer's replica, as the peer has reported it.
#[derive(Clone, Debug)]
pub(crate) struct PeerState {
    pub(crate) vector: VersionVector,
    /// The short root of the Merkle tree; `None` if the peer did not tell it, or is out of service.
    pub(crate) root: Option<u64>,
}

impl PeerState {
    /// True if the peer's replica is out of service. One that is empty and in service has a root.
    pub(crate) fn is_out_of_service(&self) -> bool {
        self.vector.is_empty() && self.root.is_none()
    }
}

impl Shard {
    pub(crate) fn new(replica: Replica) -> Shard {
        let has_state = replica.is_out_of_service() || !replica.vector().is_empty();
        Shard {
            replica,
            parking: Parking::default(),
            peers: BTreeMap::new(),
            sources: BTreeMap::new(),
            repair: None,
            receivers: BTreeMap::new(),
            rebuild_origin: None,
            has_staged: false,
            has_retained: false,
            retained_tried_at: None,
            is_log_long: false,
            log_oldest_ms: 0,
            log_oldest_epoch: LogEpoch::NONE,
            erases_to_ms: None,
            backlog: Backlog::default(),
            changed: u64::from(has_state),
            unconfirmed: 0,
            holders_since: 0,
            learned_ms: 0,
            moved_ms: None,
            purges: Purges::default(),
            forgets_to: None,
        }
    }

    /// Returns the version vector as a peer can read it. A peer with a few deltas of its own may
    /// lack the anchor.
    pub(crate) fn vector_for(&self, peer: NodeId) -> VersionVector {
        let vector = self.replica.vector();
        let lacks = |anchor: &Arc<Anchor>| {
            let peer = self.peers.get(&peer);
            peer.is_some_and(|peer| !peer.vector.is_empty() && !peer.vector.covers(anchor.dot()))
        };
        if vector.anchor().is_some_and(lacks) { vector.expanded() } else { vector.clone() }
    }

    /// Returns a pull whose answer overtakes those of ordinary pulls.
    pub(crate) fn express_pull(&self, peer: NodeId, bytes_max: usize) -> Output {
        let (shard, have) = (self.replica.shard(), self.vector_for(peer));
        let message = Message::Pull { shard, number: Message::EXPRESS, bytes_max: bytes_max as u64, have };
        Output::Send { to: peer, message }
    }

    /// True if the replica has everything that a peer has reported. What a peer has is unknown
    /// while its replica is out of service.
    pub(crate) fn has_all_of(&self, peer: NodeId) -> bool {
        let includes =
            |peer: &PeerState| !peer.is_out_of_service() && self.replica.vector().includes(&peer.vector);
        !self.replica.is_out_of_service() && self.peers.get(&peer).is_some_and(includes)
    }

    /// True if a peer had nothing of the shard when it reported last.
    pub(crate) fn is_empty_at(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|peer| peer.vector.is_empty() && !peer.is_out_of_service())
    }

    /// Returns the version vector of the deltas that all holders have. It is empty while the state
    /// of a holder is unknown.
    pub(crate) fn acknowledged(&self, membership: &Membership) -> VersionVector {
        let Some(holders) = membership.holders(self.replica.shard()) else { return VersionVector::default() };
        let mut all = self.replica.vector().clone();
        for holder in holders {
            let Some(peer) = self.peers.get(&holder) else { return VersionVector::default() };
            all.meet(&peer.vector);
        }
        all
    }

    /// True if a peer has reported everything that the own log of a damaged replica lacks.
    pub(crate) fn can_rebuild_from(&self, peer: NodeId, membership: &Membership) -> bool {
        match self.peers.get(&peer).filter(|_| membership.peer_holds(peer, self.replica.shard())) {
            // A repair shows what an unknown anchor covers.
            Some(peer) if peer.vector.is_partly_unknown() => true,
            Some(peer) if !peer.vector.is_empty() => peer.vector.includes(self.replica.low()),
            // An empty replica with a root is in service: one that is out of service reports no
            // root.
            Some(peer) if peer.root.is_some() => self.is_log_enough(membership),
            _ => false,
        }
    }

    /// True if the own log of a damaged replica has all deltas that exist: it reaches back to the
    /// first one, and all reachable holders have reported that they are empty or out of service.
    pub(crate) fn is_log_enough(&self, membership: &Membership) -> bool {
        let is_empty = |peer| self.peers.get(peer).is_some_and(|peer| peer.vector.is_empty());
        self.replica.low().is_empty()
            && membership.connected_holders(self.replica.shard()).iter().all(is_empty)
    }

    /// True if there is room for all deltas of peers. A purge of expired keys is a removal too, and
    /// waits until the holders have each other's deltas.
    pub(crate) fn takes_all(&self, room: Room) -> bool {
        let removal_waits = || self.backlog.has_removal(self.replica.vector()) || self.purges.round.is_some();
        room == Room::Enough || room == Room::Low && removal_waits()
    }

    /// True if a pull may bring deltas for which there is room.
    pub(crate) fn may_pull(&self, room: Room) -> bool {
        self.takes_all(room) || room != Room::None && !self.backlog.is_stalled
    }

    /// Takes the replica out of service, and drops all that was under way for it. Returns the
    /// repair that was.
    pub(crate) fn quarantine(&mut self, batch: &mut Batch) -> Option<Box<Repair>> {
        self.replica.quarantine(batch);
        assert!(self.replica.is_out_of_service(), "a quarantined replica is in service");
        self.drop_work()
    }

    /// Begins to delete the replica, and drops all that was under way for it. Returns the repair
    /// that was.
    pub(crate) fn leave(&mut self, batch: &mut Batch) -> Option<Box<Repair>> {
        self.replica.leave(batch);
        self.peers.clear();
        self.sources.clear();
        (self.has_staged, self.has_retained) = (false, false);
        self.forgets_to = None;
        self.moved_ms = None;
        self.drop_work()
    }

    fn drop_work(&mut self) -> Option<Box<Repair>> {
        self.parking = Parking::default();
        self.receivers.clear();
        self.rebuild_origin = None;
        self.is_log_long = false;
        self.repair.take()
    }

    /// True if the shard needs this job now.
    pub(crate) fn needs(&self, job: Job) -> bool {
        let replica = &self.replica;
        let status = replica.status();
        let in_service = !replica.is_out_of_service();
        match job {
            Job::Install => matches!(status, ReplicaStatus::Installing { .. }),
            Job::ListRows => self.repair.as_ref().is_some_and(|repair| repair.receiver.is_listing()),
            Job::ReadRows => self.receivers.values().any(RepairSource::is_reading),
            Job::Empty => matches!(status, ReplicaStatus::Emptying { .. } | ReplicaStatus::Leaving { .. }),
            Job::DropStaged => {
                let is_used = matches!(
                    status,
                    ReplicaStatus::Emptying { .. } | ReplicaStatus::Installing { .. } | ReplicaStatus::Ruined
                );
                self.has_staged && self.repair.is_none() && !is_used
            }
            Job::CountRows => {
                let has_rows = in_service
                    || matches!(status, ReplicaStatus::Installing { .. } | ReplicaStatus::Filling(_));
                has_rows && replica.is_counting()
            }
            Job::FirstCount => in_service && replica.is_in_first_count(),
            Job::Purge => in_service && !replica.range_tombstones().is_empty(),
            Job::TrimLog => in_service && replica.has_garbage(),
            Job::CutLog => in_service && (self.is_log_long || self.erases_to_ms.is_some()),
            Job::DeleteExpired => {
                in_service
                    && self.purges.round.as_ref().is_some_and(PurgeRound::has_work)
                    && replica.can_delete_expired()
            }
            Job::ForgetReceipts => in_service && self.forgets_to.is_some(),
            Job::RecoverDeltas => match status {
                ReplicaStatus::Filling(_) => true,
                ReplicaStatus::InService => {
                    self.has_retained
                        && !replica.is_frozen()
                        && self.retained_tried_at.as_ref() != Some(replica.vector())
                }
                _ => false,
            },
            Job::AwaitAnswer => self.repair.is_some(),
            Job::StartRepair => self.repair.is_none() && !self.sources.is_empty(),
            Job::ServeRepair => !self.receivers.is_empty(),
        }
    }
}

/// The shards of a node, by their number.
pub(crate) type Shards = ShardTable<Shard>;

impl Shards {
    /// True if this node has something of a shard, whether it still holds it or not.
    pub(crate) fn has_copy(&self, shard: ShardId, membership: &Membership) -> bool {
        let Some(state) = self.get(shard) else { return false };
        let is_used = state.replica.is_out_of_service() || !state.replica.vector().is_empty();
        !state.replica.is_leaving() && (is_used || membership.holds(shard))
    }

    /// Tells the shell of the increments that a turn has dropped.
    pub(crate) fn report_dropped(&mut self, turn: &mut Turn) {
        for shard in &turn.changed {
            let count = self[*shard].replica.take_dropped_increments();
            if count > 0 {
                turn.outputs.push(Output::IncrementsDropped { shard: *shard, count });
            }
        }
    }

    /// Returns the shards whose replicas have changed.
    pub(crate) fn changed_since(&self, changes: u64) -> Vec<ShardId> {
        self.iter().filter(|(_, state)| state.changed > changes).map(|(shard, _)| shard).collect()
    }
}

/// A kind of work that a shard can need.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Job {
    /// Install staged rows.
    Install,
    /// List own rows for the source of a repair.
    ListRows,
    /// Read rows for a peer that repairs its replica.
    ReadRows,
    /// Remove the rows of a damaged replica, or of one that other nodes hold now.
    Empty,
    /// Remove the staged rows of a repair that was given up.
    DropStaged,
    /// Count rows into the Merkle tree, or compare them with it.
    CountRows,
    /// Count the members, fields and keys that were there before format 10.
    FirstCount,
    /// Remove rows that a range tombstone or a wipe hides.
    Purge,
    /// Remove rows before the beginning of the log.
    TrimLog,
    /// Cut off the beginning of a log that is too long.
    CutLog,
    /// List or delete what has expired, and leftovers.
    DeleteExpired,
    /// Delete the receipts of old requests.
    ForgetReceipts,
    /// Apply retained deltas.
    RecoverDeltas,
    /// Repeat a request of a repair that was not answered in time.
    AwaitAnswer,
    /// Start a repair.
    StartRepair,
    /// Drop snapshots for which no peer asks any more.
    ServeRepair,
}

impl Job {
    pub(crate) const ALL: [Job; 16] = [
        Job::Install,
        Job::ListRows,
        Job::ReadRows,
        Job::Empty,
        Job::DropStaged,
        Job::CountRows,
        Job::FirstCount,
        Job::Purge,
        Job::TrimLog,
        Job::CutLog,
        Job::DeleteExpired,
        Job::ForgetReceipts,
        Job::RecoverDeltas,
        Job::AwaitAnswer,
        Job::StartRepair,
        Job::ServeRepair,
    ];

    /// True for jobs that are done when time passes. The others are done in portions, when the
    /// shell has time for them.
    pub(crate) fn is_timed(self) -> bool {
        self >= Job::AwaitAnswer
    }

    /// True if a client or a peer waits for the job: then all shards that need it get a portion at
    /// once.
    fn is_urgent(self) -> bool {
        matches!(self, Job::Install | Job::ListRows | Job::ReadRows)
    }
}

/// The shards that need something done, by job.
#[derive(Clone, Debug, Default)]
pub(crate) struct JobQueue {
    waiting: BTreeSet<(Job, ShardId)>,
    /// The shard that had the last portion of each job.
    last: BTreeMap<Job, ShardId>,
}

impl JobQueue {
    /// Takes note of a shard's state. To be called after each change of it.
    pub(crate) fn update(&mut self, shard: ShardId, state: &Shard) {
        for job in Job::ALL {
            if state.needs(job) {
                self.waiting.insert((job, shard));
            } else {
                self.waiting.remove(&(job, shard));
            }
        }
    }

    /// True if the queue has exactly the jobs that the shard needs.
    pub(crate) fn is_current(&self, shard: ShardId, state: &Shard) -> bool {
        Job::ALL.into_iter().all(|job| state.needs(job) == self.waiting.contains(&(job, shard)))
    }

    /// True if a shard needs a job that is done in portions.
    pub(crate) fn has_portions(&self) -> bool {
        self.waiting.first().is_some_and(|(job, _)| !job.is_timed())
    }

    /// Returns the shards that need a job, ascending.
    pub(crate) fn shards(&self, job: Job) -> impl Iterator<Item = ShardId> {
        self.after(job, Bound::Included(ShardId(0)))
    }

    /// Returns the shards that get the next portion of a job: one after the other, or all of them
    /// if the job is urgent.
    pub(crate) fn next(&mut self, job: Job) -> Vec<ShardId> {
        if job.is_urgent() {
            return self.shards(job).collect();
        }
        let last = self.last.get(&job).map_or(Bound::Included(ShardId(0)), |last| Bound::Excluded(*last));
        let next = self.after(job, last).chain(self.shards(job)).next();
        self.last.extend(next.map(|shard| (job, shard)));
        next.into_iter().collect()
    }

    fn after(&self, job: Job, from: Bound<ShardId>) -> impl Iterator<Item = ShardId> {
        let last = Bound::Included((job, ShardId(u16::MAX)));
        self.waiting.range((from.map(|shard| (job, shard)), last)).map(|(_, shard)| *shard)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_get_their_portions_in_turns() {
        let mut queue = JobQueue::default();
        let purge = |shard| (Job::Purge, ShardId(shard));
        assert_eq!(queue.next(Job::Purge), []);
        queue.waiting.extend([
            (Job::Empty, ShardId(3)),
            purge(1),
            purge(2),
            purge(5),
            (Job::TrimLog, ShardId(4)),
        ]);
        let next = |queue: &mut JobQueue| queue.next(Job::Purge)[0].0;
        assert_eq!([(); 4].map(|()| next(&mut queue)), [1, 2, 5, 1]);
        queue.waiting.remove(&purge(2));
        queue.waiting.insert(purge(3));
        assert_eq!([(); 3].map(|()| next(&mut queue)), [3, 5, 1]);
        queue.waiting.remove(&purge(1));
        queue.waiting.remove(&purge(3));
        assert_eq!([(); 2].map(|()| next(&mut queue)), [5; 2]);
    }
}
