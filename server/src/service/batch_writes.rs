//! The writes of a batch that is not atomic. Most are sent at once, and share a sync.
//!
//! A write waits for the one before it to the same key if that may be repeated for its rights, or
//! may change an item of an array, which takes long. Only a reply shows the type of a key, so this
//! ends when a wait has shown neither type, unless the request names one.

use super::error::ServiceError;
use super::reply::OperationReply;
use super::request::Consistency;
use super::state::Service;
use super::{local, rights};
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join_all};
use meridian_core::base::name::{Bucket, Key};
use meridian_core::causal::cell::Type;
use meridian_core::node::{Operation, Reply, Request};
use meridian_core::replica::write::Written;
use meridian_core::types::Refusal;
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

pub(super) struct BatchWrites<'a> {
    service: &'a Service,
    consistency: Consistency,
    /// The replies so far, and those to come, each with its position.
    pub(super) replies: Vec<(usize, OperationReply)>,
    open: Vec<(usize, BoxFuture<'a, Result<Reply, ServiceError>>)>,
    /// The last open write of each key, if it may need rights.
    repeatable: BTreeMap<(Bucket, Key), (usize, Request)>,
    /// The keys whose next write waits.
    busy: BTreeSet<(Bucket, Key)>,
    /// True after a wait that has shown no bounded counter and no document.
    is_ordinary: bool,
}

impl<'a> BatchWrites<'a> {
    pub(super) fn new(service: &'a Service, consistency: Consistency) -> Self {
        let (replies, open, repeatable, busy) = Default::default();
        BatchWrites { service, consistency, replies, open, repeatable, busy, is_ordinary: false }
    }

    pub(super) async fn send(&mut self, position: usize, request: Request) {
        let key = (request.bucket.clone(), request.key.clone());
        if self.busy.contains(&key) {
            self.is_ordinary = !self.end().await;
        }
        if self.holds_key(&request) {
            self.busy.insert(key.clone());
        }
        if rights::may_wait(&request) {
            self.repeatable.insert(key, (position, request.clone()));
        } else {
            self.repeatable.remove(&key);
        }
        self.open.push((position, local::send(self.service, request).boxed()));
    }

    /// Waits for all replies. Returns true if one is of a bounded counter or a document.
    pub(super) async fn end(&mut self) -> bool {
        let (service, consistency) = (self.service, self.consistency);
        let repeatable: BTreeMap<usize, Request> = mem::take(&mut self.repeatable).into_values().collect();
        let (mut replies, mut repeated) = (Vec::new(), Vec::new());
        for (position, reply) in self.open.drain(..) {
            match (reply.await, repeatable.get(&position)) {
                (Ok(reply), Some(request)) if rights::is_provisional(&reply) => {
                    let shard = service.shard_of(&request.bucket, &request.key);
                    let send = move || local::send(service, request.clone());
                    repeated.push(
                        rights::repeat(service, shard, &consistency, reply, send)
                            .map(move |it| (position, it)),
                    );
                }
                (reply, _) => replies.push((position, reply)),
            }
        }
        let mut has_such_type = !repeated.is_empty();
        replies.extend(join_all(repeated).await);
        for (position, mut reply) in replies {
            match &mut reply {
                Ok(Reply::Written { written: Written::Bounded(_) | Written::Json(_), .. }) => {
                    has_such_type = true;
                }
                // A batch waits in vain only once.
                Ok(Reply::Refused(refusal @ (Refusal::RightsLacking { .. } | Refusal::ContextUnmet))) => {
                    rights::name_holders(&service.peers, refusal);
                    self.consistency.timeout = Duration::ZERO;
                }
                _ => {}
            }
            self.replies.push((position, reply.map_or_else(OperationReply::Failed, write_reply)));
        }
        self.busy.clear();
        has_such_type
    }

    /// True if the next write to the same key must wait for this one.
    fn holds_key(&self, request: &Request) -> bool {
        let Operation::Write(write) = &request.operation else { return false };
        let may_take_long = write.write.may_name_item() || rights::may_wait(request);
        may_take_long
            && write.named.map_or(!self.is_ordinary, |named| matches!(named, Type::Bounded | Type::Json))
    }
}

pub(super) fn write_reply(reply: Reply) -> OperationReply {
    match reply {
        Reply::Written { written, .. } => OperationReply::Written(written),
        Reply::Refused(refusal) => OperationReply::Failed(refusal.into()),
        other => unreachable!("a write is not answered by {other:?}"),
    }
}
