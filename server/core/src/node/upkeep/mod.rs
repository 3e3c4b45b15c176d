//! Background work: jobs that a node does in portions, when the shell has time for them
//! ([`Input::Work`](super::Input)).
//!
//! - Rows are counted into the Merkle trees after an unclean start. All rows are read again once in
//!   `scrub_interval_ms`.
//! - Staged rows are installed, or removed if their repair was given up.
//! - Members, fields and keys of a format before 10 are counted once.
//! - Rows that a range tombstone or a wipe hides are purged.
//! - Logs are cut (`log_limit`, `log_epoch`), and rows before their beginning removed.
//! - Expired keys are announced (`clients::news`), and deleted (`expire`).
//! - A replica with a damaged row is rebuilt (`rebuild`).

pub(super) mod purge_round;
pub(super) mod log_epoch;
pub(super) mod log_limit;
pub(super) mod erase;
pub(super) mod expire;

use super::recovery::sources;
use super::shard::{Job, PeerState};
use super::{Members, Node, Now, Output, Step};
use crate::base::id::{NodeId, ShardId};
use crate::base::version::Version;
use crate::causal::version_vector::{ORIGINS_MAX, VersionVector};
use crate::replica::{Draft, ReplicaStatus};
use crate::store::merkle;
use crate::store::rows::{self, Remove, ScanLimit};
use crate::store::storage::{Disk, Overlay, Space, StorageError};
use crate::strong::Strong;
use alloc::vec::Vec;

impl Node {
    /// True if the shell should give time for [`Input::Work`](super::Input).
    pub fn has_work(&self) -> bool {
        self.jobs.has_portions()
            || self.news.has_due()
            || self.strong.as_ref().is_some_and(Strong::has_garbage)
            || self.wants_round()
    }

    /// Takes note of the members of the cluster. Copies must prove that they are complete if their
    /// holders have changed. Logs that were kept for a former holder can be cut now.
    pub(crate) fn set_members(&mut self, members: Members) {
        for name in members.placements.keys() {
            self.residence.open(*name, &mut self.shards, &mut self.jobs, &mut self.turn);
        }
        let shards = self.shards.ids();
        let answers = |shard| self.membership.is_voter_of(shard) && !self.membership.is_new_copy(shard);
        let before: Vec<(bool, bool)> = shards.map(|shard| (self.holds(shard), answers(shard))).collect();
        let knew_members = self.membership.set_members(members);
        for shard in self.shards.values_mut() {
            shard.peers.retain(|peer, _| self.membership.knows(*peer));
        }
        self.polls.forget_unknown(&self.membership);
        self.sources.forget_unknown(&self.membership);
        let (mut has_new_holders, mut has_new_copy) = (false, false);
        for (shard, (was_held, answered)) in self.shards.ids().zip(before) {
            let (since, is_held) = (self.membership.holders_since(shard), self.holds(shard));
            let is_new = is_held && !was_held;
            let state = &mut self.shards[shard];
            if is_held {
                state.moved_ms = None;
            } else if was_held && answered && knew_members {
                state.moved_ms = Some(self.stepped_ms);
            }
            if state.holders_since != since || is_new {
                (state.holders_since, state.learned_ms) = (since, self.stepped_ms);
                self.waits.forget_answers(shard);
                self.end_purge(shard);
                has_new_holders = true;
            }
            if !is_held {
                self.end_purge(shard);
            }
            if is_new {
                self.begin_copy(shard);
                has_new_copy = true;
            }
        }
        self.settling.review_members(self.shards.ranges(), &self.membership);
        if has_new_holders {
            self.polls.poll_soon(has_new_copy);
            self.polls.hurry(self.stepped_ms);
        }
        // Deltas may have been kept for a member that has left.
        self.cut_due();
    }

    /// Forgets what peers have reported on a shard that this node begins to hold. The peers are
    /// told that its copy is empty: they may know an earlier one.
    pub(crate) fn begin_copy(&mut self, shard: ShardId) {
        // Without a coordinator, nobody says which copies are complete.
        self.coordinate(|coordinator| coordinator.add_new_copy(shard));
        self.settling.unsettle(shard);
        self.shards[shard].peers.clear();
        self.polls.forget_reported(shard);
        self.turn.changed.insert(shard);
    }

    /// Does a portion of each job that a shard needs.
    pub(crate) fn work(&mut self, step: Step<'_>) -> Result<(), StorageError> {
        let now = self.cluster_time(step.now);
        let mut draft = Draft { disk: step.disk, batch: &mut self.turn.batch, origins: &mut self.origins };
        self.news.announce_expired(&self.shards, &mut draft, now, self.config.portion_rows)?;
        // Clients can write more than a portion between two steps. The logs would fill the disk.
        if let Some(before) = self.long_log_bytes {
            for _ in 0..log_limit::PORTIONS_MAX {
                let due = self.jobs.shards(Job::CutLog).next();
                let Some(shard) = due.filter(|_| log_limit::total_bytes(&self.shards) > before) else {
                    break;
                };
                self.do_job(step, shard, Job::CutLog)?;
            }
        }
        for job in Job::ALL.into_iter().filter(|job| !job.is_timed()) {
            for shard in self.jobs.next(job) {
                self.do_job(step, shard, job)?;
            }
        }
        self.long_log_bytes =
            self.jobs.shards(Job::CutLog).next().map(|_| log_limit::total_bytes(&self.shards));
        Ok(())
    }

    /// Does a job of a shard, or a portion of it.
    pub(crate) fn do_job(&mut self, step: Step<'_>, shard: ShardId, job: Job) -> Result<(), StorageError> {
        assert!(self.shards[shard].needs(job), "{shard:?} does not need the job {job:?}");
        let Step { now, disk } = step;
        self.on_shard(shard, |node| match job {
            Job::Install => node.install_staged(step, shard),
            Job::ListRows => node.list_rows(now, shard),
            Job::ReadRows => {
                node.turn.outputs.extend(sources::read_rows(
                    &mut node.shards[shard],
                    &node.origins,
                    &node.config,
                )?);
                Ok(())
            }
            Job::Empty => node.empty(disk, shard),
            Job::DropStaged => node.drop_staged(disk, shard),
            Job::CountRows => node.count_rows(disk, shard),
            Job::FirstCount => {
                node.turn.changed.insert(shard);
                let mut draft = Draft { disk, batch: &mut node.turn.batch, origins: &mut node.origins };
                node.shards[shard].replica.continue_first_count(&mut draft, node.config.portion_rows)
            }
            Job::Purge => node.purge(disk, shard),
            Job::TrimLog => {
                let mut draft = Draft { disk, batch: &mut node.turn.batch, origins: &mut node.origins };
                node.shards[shard].replica.purge_log(&mut draft, node.config.portion_rows)
            }
            Job::CutLog => match node.shards[shard].erases_to_ms {
                Some(until_ms) => node.erase_log(step, shard, until_ms),
                None => node.cut_log(step, shard),
            },
            Job::DeleteExpired => node.delete_expired(step, shard),
            Job::ForgetReceipts => node.forget_receipts(step, shard),
            Job::RecoverDeltas => node.recover_retained(step, shard),
            Job::AwaitAnswer => node.repeat_request(step, shard),
            Job::StartRepair => {
                node.start_repair(now, shard);
                Ok(())
            }
            Job::ServeRepair => {
                sources::drop_idle(&mut node.shards[shard], now.mono_ms, node.config.repair_idle_ms);
                Ok(())
            }
        })
    }

    // -- rows -------------------------------------------------------------------------------------

    fn install_staged(&mut self, step: Step<'_>, shard: ShardId) -> Result<(), StorageError> {
        let ReplicaStatus::Installing { theirs, .. } = self.shards[shard].replica.status() else {
            return Ok(());
        };
        let theirs = theirs.clone();
        self.install(step, shard, theirs, ScanLimit::rows(self.config.portion_rows))
    }

    fn drop_staged(&mut self, disk: &dyn Disk, shard: ShardId) -> Result<(), StorageError> {
        let rows = Overlay { disk, batch: &self.turn.batch };
        let (_, found) = rows::rows_first(&rows, shard, Remove::Staged, self.config.portion_rows)?;
        self.shards[shard].has_staged = !found.is_empty();
        found.into_iter().for_each(|row| self.turn.batch.delete(Space::Stage, row));
        self.turn.batch.keep();
        Ok(())
    }

    fn count_rows(&mut self, disk: &dyn Disk, shard: ShardId) -> Result<(), StorageError> {
        let replica = &mut self.shards[shard].replica;
        let rows = Overlay { disk, batch: &self.turn.batch };
        replica.count_rows(rows, &self.origins, self.config.portion_rows)?;
        if replica.tree().is_some() {
            self.turn.changed.insert(shard);
        }
        Ok(())
    }

    fn purge(&mut self, disk: &dyn Disk, shard: ShardId) -> Result<(), StorageError> {
        let mut draft = Draft { disk, batch: &mut self.turn.batch, origins: &mut self.origins };
        // Each row is read, hashed and removed, so a portion has fewer of them.
        let rows_max = self.config.portion_rows.div_ceil(4);
        self.shards[shard].replica.purge_hidden(&mut draft, rows_max)?;
        self.turn.changed.insert(shard);
        Ok(())
    }

    /// Begins to read all rows of a shard again, to compare them with its Merkle tree.
    pub(crate) fn scrub(&mut self, shard: ShardId) {
        let replica = &mut self.shards[shard].replica;
        if !replica.is_out_of_service() {
            replica.check_all();
            self.update_jobs(shard);
        }
    }

    /// Begins the first count of each replica that needs one.
    pub(crate) fn first_counts_due(&mut self) {
        // With 0.2.0 put back, an empty node may still take format 9, which has no counts.
        if self.versions.own() == Version::OPEN {
            return;
        }
        for shard in self.shards.ids() {
            if self.shards[shard].replica.begin_first_count(&mut self.turn.batch) {
                self.update_jobs(shard);
            }
        }
    }

    /// Begins the scrubs that are due: one of each shard in `scrub_interval_ms`.
    pub(crate) fn scrub_due(&mut self, now: Now) {
        let system = self.config.shards.system();
        let count = self.shards.ids().len() as u64 - 1;
        let due = now.mono_ms.saturating_mul(count) / self.config.scrub_interval_ms.max(1);
        let last = self.scrubs_due.replace(due).unwrap_or(due);
        for turn in last.max(due.saturating_sub(count))..due {
            let shard = self.shards.ids().filter(|shard| *shard != system).nth((turn % count) as usize);
            self.scrub(shard.expect("there are as many"));
        }
    }

    // -- the log ----------------------------------------------------------------------------------

    /// Lets the version vector of a shard name an anchor in place of old origins, if it lists many.
    /// All holders must have applied the anchor, because the log then begins after it.
    pub(crate) fn rest_if_long(&mut self, now: Now, shard: ShardId) {
        let replica = &self.shards[shard].replica;
        let listed = replica.vector().len();
        if listed < self.config.origins_listed || replica.is_out_of_service() {
            return;
        }
        let Some(anchor) = replica.anchors().greatest().cloned() else { return };
        let is_old = anchor.made().ms() + self.config.anchor_age_ms <= self.cluster_clock.wall_ms(now);
        let is_named = replica.vector().anchor().is_some_and(|named| named.dot() == anchor.dot());
        let is_due = !is_named && (is_old || listed >= ORIGINS_MAX / 2);
        if is_due && self.shards[shard].acknowledged(&self.membership).covers(anchor.dot()) {
            self.shards[shard].replica.rest_on(&mut self.turn.batch, &anchor);
            self.turn.changed.insert(shard);
            self.update_jobs(shard);
        }
    }

    // -- comparing --------------------------------------------------------------------------------

    /// Compares the replica with the state that a peer has reported. Equal version vectors with
    /// unequal roots mean that one of the two is wrong: the rows are scrubbed here, or the replica
    /// is quarantined if most members agree with the peer.
    pub(crate) fn compare(
        &mut self,
        peer: NodeId,
        shard: ShardId,
        vector: &VersionVector,
        root: Option<u64>,
    ) -> Result<(), StorageError> {
        let state = &self.shards[shard];
        let (Some(theirs), Some(tree)) = (root, state.replica.tree()) else { return Ok(()) };
        if vector != state.replica.vector() || theirs == merkle::short(tree.root()) {
            return Ok(());
        }
        self.turn.outputs.push(Output::Diverged { shard, peer });
        let agrees = |peer: &PeerState| peer.vector == *vector && peer.root == root;
        let holders = self.holders(shard).unwrap_or_default();
        let agreeing = holders.iter().filter(|holder| state.peers.get(holder).is_some_and(agrees)).count();
        if agreeing * 2 > holders.len() + 1 {
            let why = "most holders have something else at the same version vector";
            let key = shard.0.to_be_bytes().to_vec();
            return Err(StorageError::Corrupt { space: Space::Head, key, why });
        }
        self.scrub(shard);
        Ok(())
    }
}
