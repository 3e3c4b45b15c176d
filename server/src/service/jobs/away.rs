//! Sending a job to its home, or its parts to theirs.

use crate::service::error::ServiceError;
use crate::service::forward::frames::PeerCall;
use crate::service::forward::remote::{Attempt, call_frame};
use crate::service::forward::wire::Wire;
use crate::service::reply::JobReply;
use crate::service::request::{CallOptions, JobCall};
use crate::service::state::Service;
use futures_util::future::try_join_all;
use meridian_api::error::{Code, Outcome};
use meridian_core::id::{NodeId, OriginId, Seq, ShardId};
use meridian_redis::division::Divider;
use meridian_redis::job::{Job, Unit};
use meridian_redis::reply::Reply;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time for which a job that no home takes is tried again. Then its commands get an error.
const RETRY_TIME: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(25);
/// Maximum bytes of the replies to a part of a divided job. Beyond it the connection is closed.
const PART_REPLY_BYTES_MAX: usize = 64 << 20;

/// The last delta of a client's writes in each shard, of each origin.
pub(crate) type WrittenShards = BTreeMap<(ShardId, OriginId), Seq>;

impl Service {
    /// Runs units from the front of a job, at least one, and removes them from it. Returns their
    /// replies. Those that cannot run now get `TRYAGAIN`.
    ///
    /// # Errors
    /// The outcome of the job is unknown.
    pub(crate) async fn run_job(
        &self,
        job: &mut Job,
        written: &mut WrittenShards,
    ) -> Result<Vec<Reply>, ServiceError> {
        let homes = self.homes(None);
        if homes.is_empty() && self.node.membership().has_placement() {
            return Box::pin(self.run_divided(job, written)).await;
        }
        self.run_at_home(job, None, homes, written).await
    }

    async fn run_at_home(
        &self,
        job: &mut Job,
        shard: Option<ShardId>,
        mut homes: Vec<NodeId>,
        written: &mut WrittenShards,
    ) -> Result<Vec<Reply>, ServiceError> {
        let mut deadline = None;
        loop {
            let mut refusal = None;
            for home in homes.iter().copied() {
                let ran = if home == self.peers.own() {
                    self.run_here(job).await
                } else {
                    // If all homes are cut off from each other, the first one must do.
                    let rivals = if deadline.is_none() { self.rivals(home, &homes) } else { Vec::new() };
                    Box::pin(self.run_at(home, rivals, job)).await
                };
                match ran {
                    Ok(JobReply { replies, written: shards }) => {
                        written.extend(shards.into_iter().map(|(shard, dot)| ((shard, dot.origin), dot.seq)));
                        return Ok(replies);
                    }
                    Err(error) if error.problem.outcome != Outcome::NotApplied => return Err(error),
                    // A home that is only busy stays the home.
                    Err(error) if error.problem.code == Code::Overloaded => {
                        refusal = Some(error);
                        break;
                    }
                    Err(error) => refusal = Some(error),
                }
            }
            if Instant::now() >= *deadline.get_or_insert_with(|| Instant::now() + RETRY_TIME) {
                let detail = refusal.unwrap_or_else(ServiceError::no_data_node).problem.detail;
                return Ok(job.units.drain(..).map(|_| Reply::error(format!("TRYAGAIN {detail}"))).collect());
            }
            sleep(RETRY_INTERVAL).await;
            homes = self.homes(shard);
        }
    }

    /// Runs units of a job at another node, like [`Service::run_here`].
    async fn run_at(
        &self,
        home: NodeId,
        rivals: Vec<NodeId>,
        job: &mut Job,
    ) -> Result<JobReply, ServiceError> {
        let call =
            PeerCall::Job(JobCall { job: Job { units: mem::take(&mut job.units), ..job.clone() }, rivals });
        let frame = call_frame(&CallOptions::default(), &call);
        if let PeerCall::Job(sent) = call {
            job.units = sent.job.units;
        }
        let answer = self.ask_home::<JobReply>(home, &frame).await;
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
        let mut parts_of_shards: Vec<usize> = self.holders(&map).map(&mut number).collect();
        parts_of_shards.resize(self.shards.get().into(), 0);
        let divider = Divider { shards: self.shards, nodes: &parts_of_shards, terms: &job.terms };
        let (parts, merger) = divider.divide(mem::take(&mut job.units));
        let runs = parts.into_iter().map(|(part, units)| {
            let shards = (0..).map(ShardId).zip(&parts_of_shards).filter(|(_, of)| **of == part);
            let shards: BTreeSet<ShardId> = shards.map(|(shard, _)| shard).collect();
            self.run_part(part, Job { units, terms: job.terms.clone(), shards: Some(shards) })
        });
        let mut replies = BTreeMap::new();
        for (part, part_replies, mut shards) in try_join_all(runs).await? {
            replies.insert(part, part_replies);
            written.append(&mut shards);
        }
        Ok(merger.merge(replies))
    }

    async fn run_part(
        &self,
        part: usize,
        mut job: Job,
    ) -> Result<(usize, VecDeque<Reply>, WrittenShards), ServiceError> {
        let shard = job.shards.as_ref().and_then(BTreeSet::first).copied();
        let mut replies = VecDeque::new();
        let mut written = WrittenShards::new();
        while !job.units.is_empty() {
            if replies.iter().map(Reply::footprint).sum::<usize>() > PART_REPLY_BYTES_MAX {
                return Err(
                    ServiceError::new(Code::Overloaded, "the replies to a pipeline exceed 64 MiB").applied()
                );
            }
            replies.extend(self.run_at_home(&mut job, shard, self.homes(shard), &mut written).await?);
        }
        Ok((part, replies, written))
    }
}
