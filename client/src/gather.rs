//! Concurrent small calls, sent together as one batch.
//!
//! A shared request is only the first attempt of its calls. A call that gets no plain result from
//! it goes on alone, and so has its own errors and retries. The calls of one request have the same
//! bucket and nearly the same deadline, and all read or all write. A request leaves as soon as the
//! tasks that are ready have run: it waits for no timer and no other request.

use crate::endpoints::Endpoints;
use crate::lanes::{Lane, Lanes};
use crate::operation::{self, SmallOperation};
use crate::request::{Answer, Method, Request};
use crate::session::SharedSession;
use crate::transport::{Failure, Sign, after, lock, unanswered};
use bytes::Bytes;
use futures_util::future::{Either, select};
use meridian_api::batch::{BATCH, BatchResults as ResultsJson, OperationResult};
use meridian_api::error::{Code, Outcome};
use meridian_api::header;
use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

/// Number of concurrent calls in a group that have requests of their own. Further ones share.
const ALONE_MAX: usize = 4;
/// Maximum number of calls in a request. A node writes as many to its disk together.
const CALLS_MAX: usize = 32;
/// The time of a shared request, divided by the most time that one of its calls may have beyond it.
const SLACK_DIVISOR: u32 = 50;
/// Maximum number of buckets with groups. Then all are forgotten, and calls form new ones.
const BUCKETS_MAX: usize = 1_024;

/// The calls that may share requests.
#[derive(Debug)]
pub(crate) struct Gatherer {
    endpoints: Arc<Endpoints>,
    lanes: Arc<Lanes>,
    session: Arc<SharedSession>,
    /// The group of writes and the group of reads of each bucket.
    groups: Mutex<HashMap<String, [Arc<Group>; 2]>>,
}

/// The reads or the writes of one bucket.
#[derive(Debug)]
struct Group {
    bucket: String,
    is_read: bool,
    /// Number of calls that have not ended.
    calls: AtomicUsize,
    /// For reads of a register's bytes, and for those that only parse them: true once a batch could
    /// not show such a value. These reads then go alone, because each would be made twice.
    is_inexact: [AtomicBool; 2],
    open: Mutex<Option<OpenBatch>>,
}

/// A request that calls can join until its task closes the channel.
#[derive(Debug)]
struct OpenBatch {
    members: mpsc::UnboundedSender<Member>,
    count: usize,
    /// The deadlines of the calls that fit. The request ends at the first.
    deadlines: RangeInclusive<Instant>,
}

/// A call in a shared request.
#[derive(Debug)]
struct Member {
    key: Vec<u8>,
    json: Vec<u8>,
    /// True if the call only parses the answer as JSON.
    is_parsed: bool,
    reply: oneshot::Sender<Shared>,
}

/// A call's part in its group, until it is dropped.
pub(crate) struct Membership {
    group: Arc<Group>,
    /// The result of the shared request; `None` if the call has joined none.
    reply: Option<oneshot::Receiver<Shared>>,
}

/// The result of a shared request for one of its calls.
#[derive(Debug)]
pub(crate) enum Shared {
    Answered(Answer),
    /// The key of a read does not exist.
    Missing,
    /// The attempt at this endpoint has failed, as one of the call alone might have.
    Failed(usize, Failure),
    /// Nothing was applied.
    Alone,
}

impl Membership {
    /// Waits for the result of the shared request, if there is one.
    pub(crate) async fn result(&mut self) -> Shared {
        let Some(reply) = self.reply.take() else { return Shared::Alone };
        // The request's task drops a call without a result if it does not send it.
        reply.await.unwrap_or(Shared::Alone)
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.group.calls.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Gatherer {
    pub(crate) fn new(endpoints: Arc<Endpoints>, lanes: Arc<Lanes>, session: Arc<SharedSession>) -> Gatherer {
        Gatherer { endpoints, lanes, session, groups: Mutex::default() }
    }

    /// Counts a call in its group, and adds it to a shared request if the group is busy. Returns
    /// `None` if the call cannot share a request.
    pub(crate) fn join(self: &Arc<Self>, request: &Request, deadline: Instant) -> Option<Membership> {
        let operation = SmallOperation::of(request)?;
        let group = self.group(operation.bucket, request.is_read());
        if operation.reads_register()
            && group.is_inexact[usize::from(request.is_parsed)].load(Ordering::Relaxed)
        {
            return None;
        }
        if group.calls.fetch_add(1, Ordering::Relaxed) < ALONE_MAX {
            return Some(Membership { group, reply: None });
        }
        let (reply, replied) = oneshot::channel();
        let json = serde_json::to_vec(&operation).expect("an operation is JSON");
        let member = Member { key: operation.key.into(), json, is_parsed: request.is_parsed, reply };
        if let Some(member) = group.add(member, deadline) {
            let (members, joined) = mpsc::unbounded_channel();
            members.send(member).expect("the receiver is here");
            let slack = deadline.saturating_duration_since(Instant::now()) / SLACK_DIVISOR;
            let deadlines = deadline..=after(deadline, slack);
            *lock(&group.open) = Some(OpenBatch { members, count: 1, deadlines });
            tokio::spawn(Arc::clone(self).run(Arc::clone(&group), joined, Lane::of(request), deadline));
        }
        Some(Membership { group, reply: Some(replied) })
    }

    fn group(&self, bucket: &str, is_read: bool) -> Arc<Group> {
        let mut groups = lock(&self.groups);
        if let Some(both) = groups.get(bucket) {
            return Arc::clone(&both[usize::from(is_read)]);
        }
        if groups.len() >= BUCKETS_MAX {
            groups.clear();
        }
        let both = [false, true].map(|is_read| Arc::new(Group::new(bucket, is_read)));
        Arc::clone(&groups.entry(bucket.into()).or_insert(both)[usize::from(is_read)])
    }

    /// Collects the calls of one request, sends it, and gives each call its result.
    async fn run(
        self: Arc<Self>,
        group: Arc<Group>,
        mut joined: mpsc::UnboundedReceiver<Member>,
        lane: Lane,
        deadline: Instant,
    ) {
        tokio::task::yield_now().await;
        let Some(_permit) = self.lanes.enter(lane, deadline).await else { return };
        joined.close();
        let mut members = Vec::with_capacity(CALLS_MAX);
        while let Some(member) = joined.recv().await {
            // A call that was cancelled is not sent.
            if !member.reply.is_closed() {
                members.push(member);
            }
        }
        if members.len() < 2 {
            return;
        }
        let Some(results) = self.send(&group, &mut members, deadline).await else { return };
        for (member, result) in members.into_iter().zip(results) {
            // The call may have been cancelled since.
            drop(member.reply.send(result));
        }
    }

    /// Makes one attempt. Returns the result of each call; `None` if all were cancelled.
    async fn send(&self, group: &Group, members: &mut [Member], deadline: Instant) -> Option<Vec<Shared>> {
        let sent = self.session.for_keys(&group.bucket, members.iter().map(|member| &member.key[..]));
        let operations: Vec<&[u8]> = members.iter().map(|member| &member.json[..]).collect();
        let body = [&b"{\"ops\":["[..], &operations.join(&b','), b"]}"].concat();
        let request = Request::new(Method::POST, BATCH).header("content-type", "application/json").body(body);
        let request = self.session.attach(&request, &sent).unwrap_or(request);
        let now = Instant::now();
        let mut time = deadline.saturating_duration_since(now);
        // The node may wait for the holder of one key. The other reads then need time of their own.
        if group.is_read {
            time /= 2;
        }
        let request = request.within(time).unwrap_or(request);
        let order = self.endpoints.order();
        let patience = self.endpoints.attempt_timeout(&request);
        let (index, count) = (order[0], members.len());
        tracing::trace!(bucket = group.bucket, calls = count, "calls sent together");
        let attempt = pin!(async {
            if order.len() == 1 {
                self.endpoints.attempt_with_copy(index, &request, patience, after(now, time)).await
            } else {
                self.endpoints.attempt::<Bytes>(index, &request, after(now, time.min(patience))).await
            }
        });
        let parsed: Vec<bool> = members.iter().map(|member| member.is_parsed).collect();
        let cancelled = pin!(async {
            for member in members {
                member.reply.closed().await;
            }
        });
        let Either::Left((attempted, _)) = select(attempt, cancelled).await else { return None };
        let failure = match attempted {
            Ok(answer) => {
                self.session.record(&sent, answer.header(header::SESSION));
                match serde_json::from_slice(&answer.body) {
                    Ok(ResultsJson { results }) if results.len() == count => {
                        let own =
                            |(result, is_parsed)| group.result(index, &request, &answer, result, is_parsed);
                        return Some(results.into_iter().zip(parsed).map(own).collect());
                    }
                    _ => unanswered(&request, "invalid results of calls that were sent together"),
                }
            }
            Err(failure) => failure,
        };
        self.session.record(&sent, failure.session.as_deref());
        Some((0..count).map(|_| group.failed(index, &failure)).collect())
    }
}

impl Group {
    fn new(bucket: &str, is_read: bool) -> Group {
        let (calls, is_inexact, open) = Default::default();
        Group { bucket: bucket.into(), is_read, calls, is_inexact, open }
    }

    /// Adds a call to the open request. Returns the call if that cannot take it.
    fn add(&self, member: Member, deadline: Instant) -> Option<Member> {
        let mut open = lock(&self.open);
        let Some(batch) = open.as_mut() else { return Some(member) };
        if batch.count == CALLS_MAX || !batch.deadlines.contains(&deadline) {
            return Some(member);
        }
        batch.count += 1;
        batch.members.send(member).err().map(|refused| refused.0)
    }

    /// Returns the result of a call whose request was answered.
    fn result(
        &self,
        index: usize,
        request: &Request,
        batch: &Answer,
        result: OperationResult,
        is_parsed: bool,
    ) -> Shared {
        let Some(word) = &result.code else {
            let Some(answer) = operation::answer(batch, result, is_parsed) else {
                self.is_inexact[usize::from(is_parsed)].store(true, Ordering::Relaxed);
                return Shared::Alone;
            };
            return Shared::Answered(answer);
        };
        if self.is_read && word == Code::KeyNotFound.as_str() {
            return Shared::Missing;
        }
        let outcome = result.outcome.unwrap_or(Outcome::NotApplied);
        self.failed(index, &Failure { outcome, sign: Sign::Harmless, ..unanswered(request, word) })
    }

    /// Returns the result of a call after a failure.
    fn failed(&self, index: usize, failure: &Failure) -> Shared {
        let is_open = !self.is_read && failure.outcome != Outcome::NotApplied;
        // A refusal may be that of another call: of its rights, its size or its session.
        if !is_open && matches!(failure.sign, Sign::Harmless | Sign::Doubtful) {
            return Shared::Alone;
        }
        // Even a status of success does not tell that each operation was applied.
        let outcome = if is_open { Outcome::Unknown } else { Outcome::NotApplied };
        Shared::Failed(index, Failure { outcome, ..failure.clone() })
    }
}
