//! Running a job on this node.

use super::frames::encode_replies;
use super::memory::{count_step, limit_step, wait_for_memory};
use crate::auth::audit;
use crate::disk::rocks;
use crate::net::pool::{Reservation, UNCOUNTED_BYTES};
use crate::node::clock;
use crate::node::handle::RequestError;
use crate::node::jobs::Stepped;
use crate::node::published::Published;
use crate::service::error::ServiceError;
use crate::service::homes::view::Duties;
use crate::service::local;
use crate::service::queues::OwnTenure;
use crate::service::reply::JobReply;
use crate::service::request::{JobCall, PopId};
use crate::service::rights;
use crate::service::state::Service;
use meridian_api::error::{Code, Outcome};
use meridian_core::base::expiry::ClusterTime;
use meridian_core::base::id::ShardId;
use meridian_core::base::name::ShardCount;
use meridian_core::cluster::homes::ReachedNode;
use meridian_core::types::{Failure, Refusal};
use meridian_redis::job::{EncodeReplies, Job, Next, Run, Unit};
use meridian_redis::store::{ReadReplica, Store, Writer};
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::{spawn_blocking, yield_now};
use tokio::time::{sleep, timeout};

/// Time between two checks whether a takeover has ended.
const TAKEOVER_CHECK_INTERVAL: Duration = Duration::from_millis(2);
/// Maximum time of a script before the switch to format 11. A longer one would cost the home of a
/// queue database its role.
const UNSWITCHED_SCRIPT_TIME_MAX: Duration = Duration::from_secs(2);

/// The result of an attempt to run units of a job.
pub(super) enum Attempted {
    /// At least one has run.
    Ran(JobReply),
    /// None has run, because the first one needs so many bytes. The job waits for them without a
    /// right to run, since the home may change meanwhile.
    Lacks(usize),
}

impl Service {
    /// Runs the job of another node, also as a stand-in, unless this node is cut off.
    pub(in crate::service) async fn run_for_peer(
        &self,
        call: JobCall,
        memory: &mut Reservation,
    ) -> Result<JobReply, ServiceError> {
        let JobCall { mut job, rivals } = call;
        if !rivals.is_empty() && !self.peers.connected().iter().any(|peer| rivals.contains(&peer.id)) {
            return Err(ServiceError::new(Code::NotReady, "the home is cut off from the other data nodes"));
        }
        self.run_here(&mut job, true, memory).await
    }

    /// Runs units from the front of a job, at least one, and removes them from it. If it
    /// `may_stand_in`, this node need only be as fit as the home. `memory` counts the replies.
    ///
    /// # Errors
    /// None has run, or the outcome is unknown.
    pub(super) async fn run_here(
        &self,
        job: &mut Job,
        may_stand_in: bool,
        memory: &mut Reservation,
    ) -> Result<JobReply, ServiceError> {
        loop {
            // The next home waits until this is dropped.
            let duties = self.admit_job(job, may_stand_in).await?;
            let (attempted, _) = self.run_units(job, |_| {}, memory).await?;
            drop(duties);
            match attempted {
                Attempted::Ran(reply) => return Ok(reply),
                Attempted::Lacks(bytes) => {
                    Box::pin(wait_for_memory(&self.state, &self.replies, memory, bytes)).await?;
                }
            }
        }
    }

    /// Runs units of a job for a queue database, like [`Service::run_here`].
    pub(super) async fn run_in_queue(
        &self,
        job: &mut Job,
        (tenure, pop, first_sent_ms): (OwnTenure, Option<PopId>, Option<u64>),
        memory: &mut Reservation,
    ) -> Result<Attempted, ServiceError> {
        // Reads can run again at the next home.
        let reads = (!job.units.iter().any(Unit::writes)).then(|| job.units.clone());
        let prepare = |run: &mut Run| {
            run.is_in_rounds = tenure.has_rounds;
            run.first_sent_ms = first_sent_ms;
            run.kept_as = pop.map(|PopId(id)| (id, encode_replies as EncodeReplies));
        };
        let ran = match self.run_units(job, prepare, memory).await {
            Ok((reply, true)) => self.confirm(tenure).await.map(|()| reply),
            ran => ran.map(|(reply, _)| reply),
        };
        match (ran, reads) {
            (Err(error), Some(reads)) if error.problem.outcome != Outcome::NotApplied => {
                job.units = reads;
                Err(Refusal::NoHome.into())
            }
            (ran, _) => ran,
        }
    }

    /// Does the work of [`Service::run_here`]. Returns the value of [`Run::needs_copies`] too.
    async fn run_units(
        &self,
        job: &mut Job,
        prepare: impl FnOnce(&mut Run),
        memory: &mut Reservation,
    ) -> Result<(Attempted, bool), ServiceError> {
        let rest =
            Job { units: mem::take(&mut job.units), terms: job.terms.clone(), shards: job.shards.take() };
        let mut run = Box::new(Run::new(rest));
        (run.script_time_max, run.rows_max) = (self.limits.script_time_max, self.limits.memory.unit_rows);
        if !self.node.membership().version().has_format(11) {
            run.script_time_max = run.script_time_max.min(UNSWITCHED_SCRIPT_TIME_MAX);
        }
        run.aliases = self.node.membership().aliases();
        prepare(&mut run);
        let mut lacking = None;
        let refusal = loop {
            limit_step(&self.replies, &mut run, memory);
            match run.next() {
                Next::Read => {
                    if self.cold.try_here(|| self.read_step(&mut run)).is_none() {
                        run.forget_refusal();
                        // Many threads may wait for the disk, so they take only what is reserved.
                        (run.bytes_max, run.lacks_memory) = (memory.bytes().max(UNCOUNTED_BYTES), false);
                        run = Box::pin(self.on_cold_thread(run, Service::read_step)).await?;
                    } else if run.next() == Next::Read && !run.lacks_memory {
                        count_step(&self.replies, &mut run, memory);
                        yield_now().await;
                    }
                }
                Next::LongRead => run = Box::pin(self.long_read_step(run, &self.long_reads)).await?,
                Next::LongestRead => run = Box::pin(self.long_read_step(run, &self.listings)).await?,
                Next::Write => match self.write_step(run).await? {
                    Ok(stepped) => run = stepped,
                    Err((error, Some(untouched))) => {
                        run = untouched;
                        break Some(error.into());
                    }
                    Err((_, None)) => return Err(RequestError::Unknown.into()),
                },
                Next::End => break None,
                // No node may stand in for a removed home: the next one must take over first.
                Next::Refused(Refusal::Moved) if self.node.membership().is_removed(self.peers.own()) => {
                    break Some(ServiceError::new(Code::NotReady, "the home was removed from the cluster"));
                }
                // The sender tries another node only after this code.
                Next::Refused(refusal @ Refusal::Moved) => {
                    break Some(ServiceError::new(Code::Quarantined, refusal.to_string()));
                }
                Next::Refused(mut refusal) => {
                    rights::name_holders(&self.peers, &mut refusal);
                    break Some(refusal.into());
                }
            }
            run.heavy.drain(..).for_each(|unit| self.node.long_steps.report(unit, &self.metrics));
            lacking = count_step(&self.replies, &mut run, memory);
            if lacking.is_some() {
                break None;
            }
        };
        audit::script_flushes(run.flushed_by_scripts);
        let needs_copies = run.needs_copies();
        let Run { job: rest, replies, written, .. } = *run;
        *job = rest;
        // The client takes the replies so far before the job waits or is refused.
        match (refusal, lacking) {
            (Some(refusal), _) if replies.is_empty() => Err(refusal),
            (_, Some(bytes)) if replies.is_empty() => Ok((Attempted::Lacks(bytes), false)),
            _ => Ok((Attempted::Ran(JobReply { replies, written }), needs_copies)),
        }
    }

    /// Waits until this node may run a job.
    async fn admit_job(&self, job: &Job, may_stand_in: bool) -> Result<Arc<Duties>, ServiceError> {
        loop {
            self.check_ready()?;
            let duties = self.homes.duties.load_full();
            let may_run = |home: &ReachedNode| {
                home.id == self.peers.own() || may_stand_in && duties.fitness.of_data() >= home.fitness
            };
            if !duties.view.of(first_shard(job)).first().is_some_and(may_run) {
                self.peers.doubt_homes();
                return Err(ServiceError::new(Code::NotReady, "the nodes do not agree on the home yet"));
            }
            // A node with room on its disk is about to take over from this one.
            let holds_for_deputy = !self.node.has_room()
                && clock::mono_ms() < self.homes.holds_until_ms.load(Ordering::Relaxed)
                && job.units.iter().any(Unit::writes);
            if !duties.is_taking_over && !holds_for_deputy {
                self.homes.note_job();
                return Ok(duties);
            }
            drop(duties);
            Box::pin(sleep(TAKEOVER_CHECK_INTERVAL)).await;
        }
    }

    /// Does a step of a run on the newest snapshot.
    pub(crate) fn read_step(&self, run: &mut Run) {
        let now = run.round_time.unwrap_or_else(|| self.node.cluster_time());
        self.node.with_published(|published| {
            run.step(&mut PublishedStore::new(self, published, now), &**self.node.channels())
        });
    }

    /// Lets the driver do a step of a run, after its rows were fetched if the disk is slow.
    async fn write_step(&self, mut run: Box<Run>) -> Result<Stepped, ServiceError> {
        if self.cold.are_needed() && self.cold.try_here(|| self.rehearse(&run, true)) != Some(true) {
            let rehearse = |service: &Service, run: &mut Run| {
                service.rehearse(run, false);
            };
            run = Box::pin(self.on_cold_thread(run, rehearse)).await?;
        }
        let stepped = timeout(self.limits.job_time_max(), self.node.step_job(run)).await;
        stepped.map_err(|_| ServiceError::new(Code::OutcomeUnknown, "the disk does not respond"))
    }

    /// Reads the rows of the next step of a run, as [`Run::rehearse`] does.
    fn rehearse(&self, run: &Run, is_brief: bool) -> bool {
        let now = self.node.cluster_time();
        self.node.with_published(|published| {
            run.rehearse(&mut PublishedStore::new(self, published, now), &**self.node.channels(), is_brief)
        })
    }

    async fn on_cold_thread(
        &self,
        mut run: Box<Run>,
        read: fn(&Service, &mut Run),
    ) -> Result<Box<Run>, ServiceError> {
        let service = self.clone();
        let read = self.cold.run(move |_| {
            read(&service, &mut run);
            run
        });
        // Writes may have come before the read.
        read.await.map_err(|panicked| local::internal(&panicked).applied())
    }

    /// Does a step on another thread, when it has one of these permits.
    async fn long_read_step(
        &self,
        mut run: Box<Run>,
        permits: &Arc<Semaphore>,
    ) -> Result<Box<Run>, ServiceError> {
        let permit = Arc::clone(permits).acquire_owned().await.expect("the semaphore is never closed");
        let service = self.clone();
        let stepped = spawn_blocking(move || {
            service.read_step(&mut run);
            drop(permit);
            run
        });
        // Writes may have come before the read.
        stepped.await.map_err(|panicked| local::internal(&panicked).applied())
    }
}

/// Returns the shard that decides the home of a part of a job; `None` for a whole job.
pub(super) fn first_shard(job: &Job) -> Option<ShardId> {
    job.shards.as_ref()?.first().copied()
}

/// A snapshot, as commands read it.
struct PublishedStore<'a> {
    service: &'a Service,
    published: &'a Published,
    now: ClusterTime,
    /// True if the node has served all shards after the snapshot was taken, which keeps their rows.
    serves_all: bool,
}

impl<'a> PublishedStore<'a> {
    fn new(service: &'a Service, published: &'a Published, now: ClusterTime) -> Self {
        PublishedStore { service, published, now, serves_all: service.serves_all() }
    }
}

impl Store for PublishedStore<'_> {
    fn now(&self) -> ClusterTime {
        self.now
    }

    fn shards(&self) -> ShardCount {
        self.service.shards
    }

    fn check(&self, shard: ShardId) -> Result<(), Refusal> {
        if !self.serves_all && !self.service.serves(shard) {
            Err(Refusal::Moved)
        } else if self.published.replicas.is_in_service(shard) {
            Ok(())
        } else {
            Err(Refusal::Quarantined)
        }
    }

    fn read(&mut self, shard: ShardId, read: ReadReplica<'_>) -> Result<(), Refusal> {
        // A node gives a shard up before it deletes the rows, and the snapshot is older than this.
        self.check(shard)?;
        let found = self.published.with_feed(self.now, shard, read).and_then(|read| Ok(read?));
        self.service.node.report_damage(found).map_err(|failure| match failure {
            Failure::Refused(refusal) => refusal,
            Failure::Storage(error) => {
                if !rocks::has_missed() {
                    tracing::error!(%error, "cannot read keys");
                }
                Refusal::Quarantined
            }
        })
    }

    fn writer(&mut self) -> Option<&mut dyn Writer> {
        None
    }
}
