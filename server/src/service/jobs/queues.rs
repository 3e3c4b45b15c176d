//! Sending a job to the home of its queue database.
//!
//! If the home or its link fails, the client's node looks for the reply among the holders. If they
//! have none, it sends the job once more under the same name. A home runs that only if it knows
//! that no round has the first attempt. So most clients notice a fail-over only as a pause.

use super::here::Attempted;
use super::memory::wait_for_memory;
use super::refused::{fail_units, must_return};
use super::written::WrittenShards;
use crate::net::pool::Reservation;
use crate::node::clock;
use crate::node::popped::KEPT_MS;
use crate::service::error::ServiceError;
use crate::service::forward::frames::PeerCall;
use crate::service::forward::remote::call_frame;
use crate::service::queues::{QueueHome, ends_search};
use crate::service::reply::JobReply;
use crate::service::request::{CallOptions, HomeCall, PopId, RepeatedCall};
use crate::service::state::Service;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use meridian_api::error::{Code, Outcome};
use meridian_core::base::id::{NodeId, ShardId};
use meridian_core::base::name::Bucket;
use meridian_core::types::Refusal;
use meridian_redis::command::Command;
use meridian_redis::job::{Job, Unit};
use meridian_redis::reply::Reply;
use meridian_redis::table::Action;
use meridian_redis::terms::Terms;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// Time after which a holder that finds no home also asks the other holders. They may reach more.
const ALONE_TIME: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(25);
/// Maximum time that a call is under way, in milliseconds. A connection ends if it takes longer.
const TRANSIT_MS_MAX: u64 = 3_000;

/// The search for the home of a queue database, for one job.
pub(super) struct HomeSearch<'a> {
    service: &'a Service,
    database: u8,
    shard: ShardId,
    began: Instant,
    /// Number of attempts that were refused.
    attempts: usize,
    /// True once the client needs the job no more. It is then given to no home.
    is_abandoned: &'a AtomicBool,
    /// For a job that is sent again: a time before its first attempt, in monotonic milliseconds.
    first_sent_ms: Option<u64>,
}

impl<'a> HomeSearch<'a> {
    pub(super) fn new(service: &'a Service, database: u8, is_abandoned: &'a AtomicBool) -> Self {
        let shard = service.shards.shard_of_queue(&Bucket::of_database(database));
        HomeSearch {
            service,
            database,
            shard,
            began: Instant::now(),
            attempts: 0,
            is_abandoned,
            first_sent_ms: None,
        }
    }

    /// Takes the age of the first attempt, if a peer sends its job again.
    pub(super) fn with_age(self, age_ms: Option<u64>) -> Self {
        let sent_ms = |age_ms| clock::mono_ms().saturating_sub(age_ms).saturating_sub(TRANSIT_MS_MAX);
        HomeSearch { first_sent_ms: age_ms.map(sent_ms), ..self }
    }

    /// Does the work of [`Service::run_job`] for the units of the database.
    pub(super) async fn run(
        mut self,
        job: &mut Job,
        written: &mut WrittenShards,
        memory: &mut Reservation,
    ) -> Result<Vec<Reply>, ServiceError> {
        // The replies from the first unit on that has failed.
        let mut answered: Vec<Reply> = Vec::new();
        loop {
            let ran = self.run_once(job, memory).await;
            match ran {
                Ok(JobReply { replies, written: deltas }) => {
                    written.add(deltas);
                    if answered.is_empty() {
                        return Ok(replies);
                    }
                    answered.extend(replies);
                }
                Err(error) if is_unknown(&error) => return Err(error),
                Err(error) if self.is_over(&error) => {
                    let is_of_home = error.problem.code == Code::NotReady;
                    let refusal = if is_of_home { ServiceError::from(Refusal::NoHome) } else { error };
                    answered.extend(fail_units(job, &refusal));
                }
                Err(_) => self.pause().await,
            }
            if must_return(job, &answered) {
                return Ok(answered);
            }
        }
    }

    /// Makes one attempt. If its outcome is unknown, tries to find that out.
    async fn run_once(&self, job: &mut Job, memory: &mut Reservation) -> Result<JobReply, ServiceError> {
        let has_rounds = self.service.node.membership().version().has_format(11);
        let (pop, count, sent_ms) = (PopId::of(job), job.units.len(), clock::mono_ms());
        let name = pop.or_else(|| (has_rounds && job.units.iter().any(Unit::writes)).then(PopId::draw));
        let ran = self.attempt(job, name, memory).await;
        // A job that has run at this node is used up. Its client waits on only for an element.
        let is_whole = job.units.len() == count;
        let is_open = ran.as_ref().is_err_and(is_unknown) && has_rounds && (is_whole || pop.is_some());
        let Some(name) = name.filter(|_| is_open) else { return ran };
        let deadline = Instant::now() + Duration::from_millis(KEPT_MS);
        let mut kept = timeout_at(deadline, Box::pin(self.fetch(name))).await;
        if matches!(kept, Ok(None)) && is_whole && !may_publish(job) {
            match Box::pin(self.repeat(job, name, sent_ms, memory)).await {
                Ok(reply) => return Ok(reply),
                // A pop whose time is over is not sent again. Its client gets nil if it never ran.
                Err(error) if !is_unknown(&error) && Box::pin(self.has_never_run(name, sent_ms)).await => {
                    return Err(error);
                }
                Err(_) => kept = timeout_at(deadline, Box::pin(self.fetch(name))).await,
            }
        }
        match kept {
            // The reply must be for all of a job that is used up.
            Ok(Some(reply)) if reply.replies.len() == count || job.units.len() == count => {
                job.units.drain(..reply.replies.len().min(job.units.len()));
                Ok(reply)
            }
            _ => ran,
        }
    }

    /// Sends a job again. After an error, its outcome is as unknown as before.
    async fn repeat(
        &self,
        job: &mut Job,
        name: PopId,
        sent_ms: u64,
        memory: &mut Reservation,
    ) -> Result<JobReply, ServiceError> {
        let mut search = HomeSearch::new(self.service, self.database, self.is_abandoned);
        search.first_sent_ms = Some(sent_ms);
        loop {
            match search.attempt(job, Some(name), memory).await {
                Err(error) if !is_unknown(&error) && !search.is_over(&error) => search.pause().await,
                ran => return ran,
            }
        }
    }

    /// True if a home knows that no round has a job. It then runs a write of the same name that
    /// changes nothing.
    async fn has_never_run(&self, name: PopId, sent_ms: u64) -> bool {
        let (is_abandoned, memory) = (&AtomicBool::new(false), &mut Reservation::default());
        let search = HomeSearch::new(self.service, self.database, is_abandoned);
        self.is_abandoned.load(Ordering::Relaxed)
            && search.repeat(&mut self.probe("lpop - 0"), name, sent_ms, memory).await.is_ok()
    }

    /// Returns a job whose reply shows only that a home has run it.
    fn probe(&self, line: &str) -> Job {
        let command = Command::new(self.database, line.split(' ').map(Vec::from).collect());
        let units = [Unit::Command(command.expect("a command"))].into();
        Job { units, terms: Terms::unlimited(0).into(), shards: None }
    }

    /// True if no further attempt follows a refusal.
    fn is_over(&self, refusal: &ServiceError) -> bool {
        ends_search(self.service, self.shard, self.began, refusal)
            || self.is_abandoned.load(Ordering::Relaxed)
    }

    /// Returns the call with which a job goes to a peer.
    fn call(&self, call: HomeCall) -> PeerCall {
        match self.first_sent_ms {
            Some(sent_ms) => PeerCall::Repeated(RepeatedCall { call, age_ms: clock::mono_ms() - sent_ms }),
            None => PeerCall::HomeJob(call),
        }
    }

    /// Runs a job if this node is the home. Otherwise passes it on, if it `may_pass_on`.
    pub(super) async fn run_as_holder(
        &self,
        job: &mut Job,
        (may_pass_on, pop): (bool, Option<PopId>),
        memory: &mut Reservation,
    ) -> Result<JobReply, ServiceError> {
        let service = self.service;
        if !service.serves(self.shard) {
            return Err(ServiceError::not_served());
        }
        loop {
            match service.queue_home(self.shard).await? {
                // The client may have left while this node waited for a home.
                _ if self.is_abandoned.load(Ordering::Relaxed) => return Err(Refusal::NoHome.into()),
                QueueHome::Here(tenure) => {
                    service.check_ready()?;
                    match service.run_in_queue(job, (tenure, pop, self.first_sent_ms), memory).await? {
                        Attempted::Ran(reply) => return Ok(reply),
                        Attempted::Lacks(bytes) => {
                            wait_for_memory(&service.state, &service.replies, memory, bytes).await?;
                        }
                    }
                }
                QueueHome::At(home, _routes) if may_pass_on => {
                    let call = |job| self.call(HomeCall { job, may_pass_on: false, pop });
                    return service.run_at(home, job, memory, call).await;
                }
                QueueHome::At(..) => return Err(Refusal::NoHome.into()),
            }
        }
    }

    /// Offers a job to one holder: to this node, or to the next of the others.
    async fn attempt(
        &self,
        job: &mut Job,
        pop: Option<PopId>,
        memory: &mut Reservation,
    ) -> Result<JobReply, ServiceError> {
        let HomeSearch { service, shard, began, attempts, .. } = *self;
        // A node that stops waits until this is dropped.
        let routes = service.homes.routes.load_full();
        let asks_others = !service.serves(shard) || began.elapsed() > ALONE_TIME && attempts % 2 == 1;
        let holders = routes.of(Some(shard)).iter().filter(|holder| holder.id != service.peers.own());
        let turn = if service.serves(shard) { attempts / 2 } else { attempts };
        match holders.cycle().nth(turn).filter(|_| asks_others) {
            Some(_) if self.is_abandoned.load(Ordering::Relaxed) => Err(Refusal::NoHome.into()),
            Some(holder) => {
                let call = |job| self.call(HomeCall { job, may_pass_on: true, pop });
                service.run_at(holder.id, job, memory, call).await
            }
            None => self.run_as_holder(job, (true, pop), memory).await,
        }
    }

    async fn pause(&mut self) {
        self.attempts += 1;
        sleep(RETRY_INTERVAL).await;
    }

    /// Returns the reply that a round has carried. Without one the job may have run all the same.
    async fn fetch(&self, id: PopId) -> Option<JobReply> {
        let is_abandoned = &AtomicBool::new(false);
        let mut search = HomeSearch::new(self.service, self.database, is_abandoned);
        loop {
            // Once a home has answered, the round has happened or never will.
            let job = &mut self.probe("exists -");
            let is_decided = search.attempt(job, None, &mut Reservation::default()).await.is_ok();
            let found = self.ask_holders(id).await;
            if found.is_some() || is_decided || self.service.check_ready().is_err() {
                return found;
            }
            search.pause().await;
        }
    }

    /// Returns a kept reply from any holder that this node reaches.
    async fn ask_holders(&self, id: PopId) -> Option<JobReply> {
        let (service, frame) = (self.service, &call_frame(&CallOptions::default(), &PeerCall::Popped(id)));
        let holders: Vec<NodeId> =
            service.homes.routes.load().of(Some(self.shard)).iter().map(|it| it.id).collect();
        let others = holders.into_iter().filter(|holder| *holder != service.peers.own());
        let mut answers: FuturesUnordered<_> = others.map(|holder| service.ask_home(holder, frame)).collect();
        let mut found = service.popped_reply(id).ok();
        while found.is_none() {
            found = answers.next().await?.ok();
        }
        found
    }
}

/// True if a job may publish a message. Without a write it does that in no round, so a second
/// attempt could publish it twice.
fn may_publish(job: &Job) -> bool {
    let mut commands = job.units.iter().flat_map(Unit::commands);
    commands.any(|command| matches!(command.spec().action, Action::Script | Action::Publish(_)))
}

fn is_unknown(error: &ServiceError) -> bool {
    error.problem.outcome != Outcome::NotApplied
}
