//! Sending a job to its home, or its parts to theirs.

use super::here::first_shard;
use super::memory::wait_for_memory;
use super::queues::HomeSearch;
use super::refused::{fail_units, must_return};
use super::written::WrittenShards;
use crate::net::pool::Reservation;
use crate::node::clock;
use crate::service::error::ServiceError;
use crate::service::forward::bundle::JOB_BYTES_MAX;
use crate::service::forward::frames::PeerCall;
use crate::service::forward::remote::{Attempt, call_frame};
use crate::service::forward::wire::{self, Wire};
use crate::service::reply::JobReply;
use crate::service::request::{CallOptions, HomeCall, JobCall, PopId, RepeatedCall};
use crate::service::state::Service;
use crate::service::waiting_jobs::Relayed;
use futures_util::future::try_join_all;
use meridian_api::error::{Code, Outcome};
use meridian_core::base::id::{NodeId, ShardId};
use meridian_core::cluster::homes::{HomeScope, ReachedNode, holders};
use meridian_redis::command::Command;
use meridian_redis::division::Divider;
use meridian_redis::job::{Job, Unit};
use meridian_redis::reply::Reply;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time for which a job is tried again while the home stays the same. Then its commands get an
/// error.
const RETRY_TIME: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(25);
/// Maximum bytes of the replies to a part of a divided job. Beyond it the connection is closed.
const PART_REPLY_BYTES_MAX: usize = 64 << 20;

impl Service {
    /// Runs units from the front of a job, at least one, and removes them from it. Returns their
    /// replies. Those that cannot run now get `LOADING` or `TRYAGAIN`. `memory` counts the replies.
    /// Once the job `is_abandoned`, it waits no longer for the home of a queue database.
    ///
    /// # Errors
    /// The outcome of the job is unknown.
    pub(crate) async fn run_job(
        &self,
        job: &mut Job,
        written: &mut WrittenShards,
        memory: &mut Reservation,
        is_abandoned: &AtomicBool,
    ) -> Result<Vec<Reply>, ServiceError> {
        // Each queue database has a home of its own.
        let queue = job.units.front().and_then(Unit::queue);
        let mut other = job.units.iter().position(|unit| unit.queue() != queue);
        let flush = job.units.iter().take(other.unwrap_or(usize::MAX)).position(flushes_all);
        let aliases = flush.map(|_| self.node.membership().aliases()).unwrap_or_default();
        // A FLUSHALL that goes on at the homes of queue databases runs by itself.
        let flush = flush.filter(|_| !aliases.is_empty());
        other = flush.map(|at| at.max(1)).or(other);
        let mut later = other.map(|at| job.units.split_off(at)).unwrap_or_default();
        let mut replies = if let Some(database) = queue {
            Box::pin(HomeSearch::new(self, database, is_abandoned).run(job, written, memory)).await?
        } else if let Some(replies) = self.run_at_home(job, written, memory).await? {
            replies
        } else {
            Box::pin(self.run_divided(job, written)).await?
        };
        for database in aliases.numbers().filter(|_| flush == Some(0)).map(|number| aliases.resolve(number)) {
            if replies == [Reply::OK] {
                let command = Command::new(database, vec![b"flushdb".into()]).expect("a command");
                let job = &mut Job { units: [Unit::Command(command)].into(), ..job.clone() };
                replies =
                    Box::pin(HomeSearch::new(self, database, is_abandoned).run(job, written, memory)).await?;
            }
        }
        job.units.append(&mut later);
        Ok(replies)
    }

    /// Runs the job of another node if this node is its home, or passes it on to the home. A job
    /// that is sent again has the `age_ms` of its first attempt.
    pub(in crate::service) async fn run_as_home(
        &self,
        call: HomeCall,
        age_ms: Option<u64>,
        memory: &mut Reservation,
    ) -> Result<JobReply, ServiceError> {
        let pop = call.pop;
        let reply = self.run_or_pass_on(call, age_ms, memory).await?;
        if let Some(PopId(id)) = pop {
            self.node.popped.keep(id, wire::encode(&reply), clock::mono_ms());
        }
        Ok(reply)
    }

    /// Returns a reply of [`Service::run_as_home`] again, or one that a round has carried.
    pub(in crate::service) fn popped_reply(&self, id: PopId) -> Result<JobReply, ServiceError> {
        let kept = self.node.popped.get(id.0).ok_or_else(|| ServiceError::unanswered(false))?;
        wire::decode(&kept)
            .map_err(|error| ServiceError::new(Code::OutcomeUnknown, format!("invalid reply: {error}")))
    }

    async fn run_or_pass_on(
        &self,
        HomeCall { mut job, may_pass_on, pop }: HomeCall,
        age_ms: Option<u64>,
        memory: &mut Reservation,
    ) -> Result<JobReply, ServiceError> {
        let routes = self.homes.routes.load_full();
        if let Some(database) = job.units.front().and_then(Unit::queue) {
            let is_abandoned = &AtomicBool::new(false);
            let search = HomeSearch::new(self, database, is_abandoned).with_age(age_ms);
            return Box::pin(search.run_as_holder(&mut job, (may_pass_on, pop), memory)).await;
        }
        match routes.of(first_shard(&job)).first() {
            Some(home) if may_pass_on && home.id != self.peers.own() => {
                let call = |job| PeerCall::HomeJob(HomeCall::new(job, false));
                Box::pin(self.run_at(home.id, &mut job, memory, call)).await
            }
            _ => self.run_here(&mut job, false, memory).await,
        }
    }

    /// Does the work of [`Service::run_job`]. Returns `None` for a job that must be divided.
    async fn run_at_home(
        &self,
        job: &mut Job,
        written: &mut WrittenShards,
        memory: &mut Reservation,
    ) -> Result<Option<Vec<Reply>>, ServiceError> {
        let mut deadline = None;
        let mut tried = None;
        // The replies from the first unit on that has failed. Later ones do not wait again.
        let mut answered: Vec<Reply> = Vec::new();
        loop {
            // A home that stops waits until this is dropped.
            let routes = self.homes.routes.load_full();
            if routes.is_divided() && job.shards.is_none() {
                return Ok((!answered.is_empty()).then_some(answered));
            }
            let homes = routes.of(first_shard(job));
            let home = homes.first().map(|home| home.id);
            if mem::replace(&mut tried, home) != home {
                deadline = None;
            }
            let refusal = match self.try_homes(homes, job, deadline.is_none(), memory).await {
                Ok(JobReply { replies, written: shards }) => {
                    written.add(shards);
                    if answered.is_empty() {
                        return Ok(Some(replies));
                    }
                    answered.extend(replies);
                    if must_return(job, &answered) {
                        return Ok(Some(answered));
                    }
                    continue;
                }
                Err(error) if error.problem.outcome != Outcome::NotApplied => return Err(error),
                Err(refusal) => refusal,
            };
            drop(routes);
            let lacks_rights = refusal.problem.code == Code::RightsUnreachable;
            self.metrics.rights_waits.increment((lacks_rights && deadline.is_none()).into());
            if Instant::now() >= *deadline.get_or_insert_with(|| Instant::now() + RETRY_TIME) {
                self.metrics.rights_unreachable.increment(lacks_rights.into());
                answered.extend(fail_units(job, &refusal));
                if job.units.is_empty() {
                    return Ok(Some(answered));
                }
                continue;
            }
            if !lacks_rights {
                self.peers.doubt_homes();
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Offers a job to the home. The next nodes stand in only if the home lacks a shard, or cannot
    /// announce that it is off.
    async fn try_homes(
        &self,
        homes: &[ReachedNode],
        job: &mut Job,
        is_first_try: bool,
        memory: &mut Reservation,
    ) -> Result<JobReply, ServiceError> {
        let mut refusal = None;
        for home in homes {
            let stands_in = refusal.is_some();
            let ran = if home.id == self.peers.own() {
                self.run_here(job, stands_in, memory).await
            } else if stands_in {
                // If all homes are cut off from each other, the first one must do.
                let rivals = if is_first_try { self.rivals(home.id, homes) } else { Vec::new() };
                let call = |job| PeerCall::Job(JobCall { job, rivals });
                Box::pin(self.run_at(home.id, job, memory, call)).await
            } else {
                let call = |job| PeerCall::HomeJob(HomeCall::new(job, true));
                Box::pin(self.run_at(home.id, job, memory, call)).await
            };
            let goes_on = |error: &ServiceError| match error.problem.code {
                _ if error.problem.outcome != Outcome::NotApplied => false,
                Code::Quarantined => true,
                // A home that is only busy stays the home.
                Code::Overloaded => false,
                _ => stands_in,
            };
            match ran {
                Err(error) if goes_on(&error) => refusal = Some(error),
                ran => return ran,
            }
        }
        Err(refusal.or_else(|| self.check_ready().err()).unwrap_or_else(ServiceError::no_data_node))
    }

    /// Returns those of `homes` that answer this node, and would take the place of `home`.
    fn rivals(&self, home: NodeId, homes: &[ReachedNode]) -> Vec<NodeId> {
        let Some(map) = self.node.membership().map() else { return Vec::new() };
        let region = |node| map.members.get(&node).map(|member| &member.site.region);
        let is_rival = |node: &NodeId| {
            let shares_home = self.state.home_scope == HomeScope::Cluster || region(*node) == region(home);
            *node != home && shares_home && homes.iter().any(|other| other.id == *node)
        };
        // The home reaches this node.
        if is_rival(&self.peers.own()) {
            return Vec::new();
        }
        let answering = self.peers.connected().into_iter().filter(|node| !node.is_silent).map(|node| node.id);
        answering.filter(is_rival).collect()
    }

    /// Runs units of a job at another node, like [`Service::run_here`]. `call` wraps the job.
    pub(super) async fn run_at(
        &self,
        home: NodeId,
        job: &mut Job,
        memory: &mut Reservation,
        call: impl FnOnce(Job) -> PeerCall,
    ) -> Result<JobReply, ServiceError> {
        let is_read = !job.units.iter().any(Unit::writes);
        let call = call(Job { units: mem::take(&mut job.units), ..job.clone() });
        // The size of the commands saves encoding a long job twice. It leaves out watched keys.
        let encoded = match &call {
            PeerCall::HomeJob(short)
                if short.job.units.iter().map(Unit::size).sum::<usize>() <= JOB_BYTES_MAX =>
            {
                Some(wire::encode(short))
            }
            _ => None,
        };
        let frame = || call_frame(&CallOptions::default(), &call);
        let mut relayed = match encoded.filter(|encoded| encoded.len() <= JOB_BYTES_MAX) {
            Some(encoded) => self.ask_in_bundle(home, encoded, is_read).await,
            None => Box::pin(Attempt::at_home(self, home).relay(&frame(), is_read)).await,
        };
        if let Ok(Relayed::Dropped(bytes)) = relayed {
            relayed = match Box::pin(wait_for_memory(&self.state, &self.relayed, memory, bytes)).await {
                Ok(()) => {
                    Box::pin(Attempt::at_home(self, home).relay_into(&frame(), mem::take(memory))).await
                }
                Err(error) => Err(error),
            };
        }
        let mut answer = match relayed {
            Ok(relayed) => relayed.decode(memory).await,
            Err(error) => Err(error),
        };
        if let PeerCall::HomeJob(HomeCall { pop: Some(id), .. }) = call
            && answer.as_ref().is_err_and(|error| error.problem.outcome != Outcome::NotApplied)
        {
            answer = Box::pin(self.fetch_popped(home, id)).await.or(answer);
        }
        if let PeerCall::Job(JobCall { job: sent, .. })
        | PeerCall::HomeJob(HomeCall { job: sent, .. })
        | PeerCall::Repeated(RepeatedCall { call: HomeCall { job: sent, .. }, .. }) = call
        {
            job.units = sent.units;
        }
        let reply = answer.map_err(|error| match error.problem.outcome {
            Outcome::NotApplied => error,
            _ if job.units.iter().any(Unit::writes) => error,
            _ => ServiceError::unanswered(true),
        })?;
        if !(1..=job.units.len()).contains(&reply.replies.len()) {
            return Err(ServiceError::unanswered(false));
        }
        job.units.drain(..reply.replies.len());
        Ok(reply)
    }

    /// Asks a home for a reply that was lost, as long as any way to it is known.
    async fn fetch_popped(&self, home: NodeId, id: PopId) -> Result<JobReply, ServiceError> {
        let (frame, deadline) =
            (call_frame(&CallOptions::default(), &PeerCall::Popped(id)), Instant::now() + RETRY_TIME);
        loop {
            let answer = self.ask_home(home, &frame).await;
            let is_unsent = answer.as_ref().is_err_and(|error| error.problem.outcome == Outcome::NotApplied);
            if !is_unsent
                || Instant::now() >= deadline
                || !self.peers.reached().iter().any(|node| node.id == home)
            {
                return answer;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Sends a call to a node, and waits for its answer as long as they are connected. A slow home
    /// must not be passed over: two homes would give one lock to two clients.
    pub(super) async fn ask_home<T: Wire>(&self, home: NodeId, frame: &[u8]) -> Result<T, ServiceError> {
        Attempt::at_home(self, home).ask(frame).await.result
    }

    /// Runs all of a job, with one part for the shards of each set of holders.
    async fn run_divided(
        &self,
        job: &mut Job,
        written: &mut WrittenShards,
    ) -> Result<Vec<Reply>, ServiceError> {
        let map = self.node.membership().map().expect("the shards are placed");
        let mut numbers = BTreeMap::new();
        let mut number = |holders| {
            let next = numbers.len();
            *numbers.entry(holders).or_insert(next)
        };
        let mut parts_of_shards: Vec<usize> = holders(&map, self.shards).map(&mut number).collect();
        parts_of_shards.resize(self.shards.get().into(), 0);
        let divider = Divider { shards: self.shards, nodes: &parts_of_shards, terms: &job.terms };
        let (parts, merger) = divider.divide(mem::take(&mut job.units));
        let runs = parts.into_iter().map(|(part, units)| {
            let shards = (0..).map(ShardId).zip(&parts_of_shards).filter(|(_, of)| **of == part);
            let shards: BTreeSet<ShardId> = shards.map(|(shard, _)| shard).collect();
            self.run_part(part, Job { units, terms: job.terms.clone(), shards: Some(shards) })
        });
        let mut replies = BTreeMap::new();
        for (part, part_replies, shards) in try_join_all(runs).await? {
            replies.insert(part, part_replies);
            written.add(shards.last_deltas());
        }
        Ok(merger.merge(replies))
    }

    async fn run_part(
        &self,
        part: usize,
        mut job: Job,
    ) -> Result<(usize, VecDeque<Reply>, WrittenShards), ServiceError> {
        let mut replies = VecDeque::new();
        let mut written = WrittenShards::default();
        while !job.units.is_empty() {
            if replies.iter().map(Reply::footprint).sum::<usize>() > PART_REPLY_BYTES_MAX {
                return Err(
                    ServiceError::new(Code::Overloaded, "the replies to a pipeline exceed 64 MiB").applied()
                );
            }
            // A part that kept its memory could wait for another part that does so too.
            let memory = &mut Reservation::default();
            replies.extend(
                self.run_at_home(&mut job, &mut written, memory).await?.expect("a part is not divided again"),
            );
        }
        Ok((part, replies, written))
    }
}

fn flushes_all(unit: &Unit) -> bool {
    matches!(unit, Unit::Command(command) if command.spec().name == "flushall")
}
