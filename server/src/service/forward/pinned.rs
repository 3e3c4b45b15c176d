//! The way of a write that cannot be merged, like a push or a sale. Only one node may apply it: the
//! one that the client's pin names, or for a client without pins, the one that got its first
//! attempt. Any other holder answers it from its receipt, or refuses it.
//!
//! A write that names no type may turn out to merge. Then any holder applies it.

use super::frames::PeerCall;
use super::remote::{Attempt, call_frame};
use super::reroutes::Reroutes;
use super::routing::{Candidates, Route, failure};
use super::wire::Wire;
use crate::auth::Caller;
use crate::node::clock;
use crate::peers::DataNode;
use crate::service::error::ServiceError;
use crate::service::receivers::{Applier, WriteName};
use crate::service::reply::{BatchReply, OperationReply, Served, WriteReply};
use crate::service::request::{BatchCall, CallOptions, ServiceCall, WriteCall};
use crate::service::state::Service;
use meridian_api::error::{Code, Outcome};
use meridian_core::base::id::ShardId;
use meridian_core::base::name::{Bucket, Key, ShardCount};
use meridian_core::base::pin::Pinning;
use meridian_core::node::Operation;
use meridian_core::replica::write::{Write, WriteRequest};
use meridian_core::types::Refusal;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::time::sleep;

/// The facts about a write that only one node may apply.
#[derive(Clone, Copy)]
pub(in crate::service) struct PinnedWrite {
    pub(in crate::service) shard: ShardId,
    pub(in crate::service) name: WriteName,
    pinning: Pinning,
    /// True if only a holder can tell whether the write merges.
    may_merge: bool,
}

impl PinnedWrite {
    /// Returns the facts; `None` if the write merges, or cannot be repeated at all.
    pub(in crate::service) fn of(
        shards: ShardCount,
        bucket: &Bucket,
        key: &Key,
        request: &WriteRequest,
    ) -> Option<PinnedWrite> {
        let keyed = request.keyed.filter(|_| request.may_need_pin(bucket))?;
        let shard = shards.shard_of(bucket, key);
        // Other writes fit only one type.
        let may_merge = request.named.is_none() && matches!(request.write, Write::Counter(_) | Write::Map(_));
        Some(PinnedWrite {
            shard,
            name: WriteName::new(keyed.key, shard),
            pinning: request.pinning,
            may_merge,
        })
    }
}

/// A call that writes.
pub(in crate::service) trait WritingCall: ServiceCall + Clone + Sync {
    type Reply: Wire;

    /// Returns the first write that only one node may apply.
    fn pinned(&self, shards: ShardCount) -> Option<PinnedWrite>;

    /// Returns the call for a node that must not apply such a write.
    fn for_receipt(&self) -> Self;

    fn into_peer_call(self) -> PeerCall;

    /// True if a reply shows that all of the call was applied.
    fn is_complete(reply: &Self::Reply) -> bool;
}

impl WritingCall for WriteCall {
    type Reply = WriteReply;

    fn pinned(&self, shards: ShardCount) -> Option<PinnedWrite> {
        PinnedWrite::of(shards, &self.bucket, &self.key, &self.request)
    }

    fn for_receipt(&self) -> WriteCall {
        let mut call = self.clone();
        call.request.pinning = Pinning::New;
        call
    }

    fn into_peer_call(self) -> PeerCall {
        PeerCall::Write(self)
    }

    fn is_complete(_: &WriteReply) -> bool {
        true
    }
}

impl WritingCall for BatchCall {
    type Reply = BatchReply;

    fn pinned(&self, shards: ShardCount) -> Option<PinnedWrite> {
        let mut writes = self.operations.iter().filter_map(|request| match &request.operation {
            Operation::Write(write) => PinnedWrite::of(shards, &request.bucket, &request.key, write),
            Operation::Read(_) => None,
        });
        let first = writes.next()?;
        // Any holder applies the other operations of a batch that is not atomic.
        let may_merge = !self.is_atomic || first.may_merge && writes.all(|write| write.may_merge);
        Some(PinnedWrite { may_merge, ..first })
    }

    fn for_receipt(&self) -> BatchCall {
        let mut call = self.clone();
        for request in &mut call.operations {
            if let Operation::Write(write) = &mut request.operation
                && write.keyed.is_some()
                && write.may_need_pin(&request.bucket)
            {
                write.pinning = Pinning::New;
            }
        }
        call
    }

    fn into_peer_call(self) -> PeerCall {
        PeerCall::Batch(self)
    }

    fn is_complete(reply: &BatchReply) -> bool {
        !reply.operations.iter().any(OperationReply::has_failed)
    }
}

/// A client's call with a write that only one node may apply.
pub(in crate::service) struct PinnedCall<'a, C> {
    pub(in crate::service) service: &'a Service,
    pub(in crate::service) options: &'a CallOptions,
    pub(in crate::service) call: C,
    pub(in crate::service) write: PinnedWrite,
}

impl<C: WritingCall> PinnedCall<'_, C> {
    /// Answers the call; `None` if it is to be divided. `here` answers a call on this node.
    pub(in crate::service) async fn serve<F: Future<Output = Result<Served<C::Reply>, ServiceError>>>(
        &self,
        caller: &Caller,
        here: impl FnOnce(C) -> F,
    ) -> Result<Option<Served<C::Reply>>, ServiceError> {
        let mut reroutes = Reroutes::default();
        loop {
            let nodes = match self.service.route(caller, self.options, &self.call).await? {
                Route::Here => return Ok(Some(self.begin_here(here).await)),
                Route::Divided => return Ok(None),
                Route::Forward(nodes) => nodes,
            };
            let served = Box::pin(self.forward(nodes)).await;
            if !served.result.as_ref().is_err_and(ServiceError::is_not_served) || !reroutes.pause().await {
                return Ok(Some(served));
            }
        }
    }

    /// Applies the call on this node, or answers it from a receipt, or passes it on.
    async fn begin_here<F: Future<Output = Result<Served<C::Reply>, ServiceError>>>(
        &self,
        here: impl FnOnce(C) -> F,
    ) -> Served<C::Reply> {
        let PinnedCall { service, call, write, .. } = self;
        let own = service.peers.own();
        // A node that keeps the write will forward a repeat, once it reaches a holder.
        let is_kept = write.pinning == Pinning::Absent && !service.serves(write.shard);
        let applier = match write.pinning {
            Pinning::To(pin) => pin.node.into(),
            Pinning::Absent if is_kept => {
                service.receivers.attempt(write.name, own, clock::mono_ms()).applier
            }
            Pinning::Absent => service.receivers.applier(write.name).unwrap_or(own.into()),
            Pinning::New => own.into(),
        };
        let is_own = applier == own.into();
        let mut served =
            here(if is_own { call.clone() } else { call.for_receipt() }).await.unwrap_or_else(Served::from);
        if is_own && is_kept && is_refused(&served) {
            service.receivers.refused(write.name);
        } else if !is_own && lacks_receipt::<C>(&served) {
            service.metrics.forwarded.increment(1);
            served = Box::pin(self.ask_applier(applier, &[], false)).await;
        }
        Served { pin: service.node.membership().pin(), ..served }
    }

    /// Sends the call to other nodes.
    async fn forward(&self, candidates: Candidates) -> Served<C::Reply> {
        let PinnedCall { service, options, call, write } = self;
        let nodes = candidates.nodes();
        let served = match write.pinning {
            // A holder of an earlier release would not understand the question.
            Pinning::New if service.node.membership().pin().is_none() => return pin_required(),
            Pinning::New => {
                let call = call.clone().into_peer_call();
                return service.forward_call(options, candidates.repeatable(), call, C::is_complete).await;
            }
            Pinning::To(pin) => self.ask_applier(pin.node.into(), nodes, false).await,
            Pinning::Absent => self.ask_first(nodes).await,
        };
        service.metrics.forwarded.increment(1);
        if served.result.is_ok() && served.pin.is_none_or(|pin| pin.node == nodes[0].id) {
            return served;
        }
        // A node that has just failed now comes after the others.
        let is_candidate = |node: &DataNode| nodes.iter().any(|candidate| candidate.id == node.id);
        let preferred = service.data_nodes().into_iter().filter(is_candidate).map(|node| node.id);
        Served { pin: service.receivers.first_pin(preferred).or(served.pin), ..served }
    }

    /// Sends a call without a pin to one node after the other, until one may have applied it.
    async fn ask_first(&self, nodes: &[DataNode]) -> Served<C::Reply> {
        let (receivers, name) = (&self.service.receivers, self.write.name);
        let mut served = Served::from(ServiceError::no_data_node());
        for node in nodes {
            let first = receivers.attempt(name, node.id, clock::mono_ms());
            served = self.ask_applier(first.applier, nodes, !first.is_repeated).await;
            let is_free = is_refused(&served) && receivers.refused(name);
            if !is_free || failure(&served, false).is_none() {
                break;
            }
        }
        served
    }

    /// Sends the call to the node that may apply it. If that is slow or fails, asks the other
    /// `nodes` for a receipt. After a refusal of a call that `is_first`, none can have one.
    async fn ask_applier(&self, applier: Applier, nodes: &[DataNode], is_first: bool) -> Served<C::Reply> {
        let PinnedCall { service, options, call, .. } = self;
        let others: Vec<DataNode> = nodes.iter().filter(|node| applier != node.id.into()).copied().collect();
        let may_be_applied = AtomicBool::new(false);
        let mut served = self.unreached();
        if let Some(node) = self.find(applier, nodes) {
            let attempt = Attempt::new(service, options, node, false, false);
            let frame = call_frame(options, &call.clone().into_peer_call());
            let meanwhile = async {
                sleep(attempt.patience()).await;
                self.ask_others(&others, &may_be_applied).await
            };
            let answer = tokio::select! {
                answer = attempt.ask(&frame) => answer,
                Some(receipt) = meanwhile => return receipt,
            };
            service.receivers.hear(answer.pin);
            let failed = failure(&answer, false);
            if failed.is_some() {
                service.peers.record_failure(node.id);
            }
            let is_refused_first = is_first && failed == Some(Outcome::NotApplied);
            if failed.is_none() && !has_code(&answer, Code::PinRequired) || is_refused_first {
                return unless_open(answer, &may_be_applied);
            }
            // The node has just gone, does not hold the key, or does not serve yet. That says
            // nothing about an earlier attempt, so it counts as not reached.
            let is_unfit = has_code(&answer, Code::NotReady);
            served = if is_unfit && is_refused(&answer) { served } else { answer };
        }
        match self.ask_others(&others, &may_be_applied).await {
            Some(receipt) => receipt,
            None => unless_open(served, &may_be_applied),
        }
    }

    /// Returns the answer of the first of some nodes that has a receipt, or finds that the write
    /// merges. `may_be_applied` is true while one of them may have done that without an answer.
    async fn ask_others(&self, nodes: &[DataNode], may_be_applied: &AtomicBool) -> Option<Served<C::Reply>> {
        let PinnedCall { service, options, call, write } = self;
        if service.node.membership().pin().is_none() || nodes.is_empty() {
            return None;
        }
        let frame = call_frame(options, &call.for_receipt().into_peer_call());
        for node in nodes {
            let before = may_be_applied.fetch_or(write.may_merge, Ordering::Relaxed);
            let served: Served<C::Reply> =
                Attempt::new(service, options, *node, false, true).ask(&frame).await;
            service.receivers.hear(served.pin);
            if served.result.as_ref().is_ok_and(C::is_complete) {
                return Some(served);
            } else if is_refused(&served) {
                may_be_applied.store(before, Ordering::Relaxed);
            }
            if failure(&served, false).is_some() {
                service.peers.record_failure(node.id);
            }
        }
        None
    }

    /// Returns the node that may apply the write, if the call can go there.
    fn find(&self, applier: Applier, candidates: &[DataNode]) -> Option<DataNode> {
        let PinnedCall { service, options, write, .. } = self;
        let is_applier = |node: &DataNode| applier == node.id.into();
        candidates.iter().copied().find(is_applier).or_else(|| {
            let nodes =
                service.allowed(options, [service.data_nodes(), service.peers.indirect_nodes()].concat());
            nodes.into_iter().find(|node| is_applier(node) && service.can_ask(node, write.shard))
        })
    }

    /// Returns the answer if the call cannot go to the node that may apply it.
    fn unreached(&self) -> Served<C::Reply> {
        if self.write.pinning == Pinning::Absent {
            ServiceError::first_unreached().into()
        } else {
            pin_required()
        }
    }
}

fn pin_required<T>() -> Served<T> {
    ServiceError::from(Refusal::PinRequired).into()
}

fn has_code<T>(served: &Served<T>, code: Code) -> bool {
    served.result.as_ref().is_err_and(|error| error.problem.code == code)
}

/// True if an attempt has changed nothing.
pub(in crate::service) fn is_refused<T>(served: &Served<T>) -> bool {
    served.result.as_ref().is_err_and(|error| error.problem.outcome == Outcome::NotApplied)
}

/// True if a node that may not apply a call cannot answer it either.
fn lacks_receipt<C: WritingCall>(served: &Served<C::Reply>) -> bool {
    has_code(served, Code::PinRequired) || served.result.as_ref().is_ok_and(|reply| !C::is_complete(reply))
}

/// Returns an answer, unless it is a refusal of what another node `may_be_applied`.
fn unless_open<T>(served: Served<T>, may_be_applied: &AtomicBool) -> Served<T> {
    if is_refused(&served) && may_be_applied.load(Ordering::Relaxed) {
        return ServiceError::unanswered(false).into();
    }
    served
}
