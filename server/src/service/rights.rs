//! The wait of a write for rights to a bounded counter. The node refuses such a write and asks
//! other holders, so the write is repeated until it succeeds or its time is up. So is the write of
//! a document whose context is ahead of the node.

use super::error::ServiceError;
use super::levels;
use super::request::Consistency;
use super::state::Service;
use crate::peers::Peers;
use meridian_core::base::id::ShardId;
use meridian_core::node::{Operation, Reply, Request};
use meridian_core::types::counter::CounterOp;
use meridian_core::types::{Refusal, Write};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Limits of the pause before a repetition. Between them it is a quarter of the wait so far.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(25);

/// True if a request may have to wait: for rights in case its key is a bounded counter, or for what
/// its context has seen in case it is a document.
pub(super) fn may_wait(Request { bucket, operation, .. }: &Request) -> bool {
    let Operation::Write(request) = operation else { return false };
    match &request.write {
        Write::Put { .. } | Write::Map(_) | Write::Json(_) if request.context.is_some() => true,
        Write::Counter(ops) => ops.iter().any(|op| matches!(op, CounterOp::Increment(..0))),
        Write::Put { .. } => bucket.database().is_some(),
        write => *write == Write::Delete,
    }
}

/// True if a repetition may get another reply.
pub(super) fn is_provisional(reply: &Reply) -> bool {
    matches!(
        refusal(reply),
        Some(Refusal::RightsLacking { .. } | Refusal::Insufficient { .. } | Refusal::ContextUnmet)
    )
}

/// Repeats a write while its reply says that rights are lacking. At a level above `local`, a value
/// that is too low counts only after a read at that level.
pub(super) async fn repeat<F: Future<Output = Result<Reply, ServiceError>>>(
    service: &Service,
    shard: ShardId,
    consistency: &Consistency,
    mut reply: Reply,
    send: impl Fn() -> F,
) -> Result<Reply, ServiceError> {
    let began = Instant::now();
    if consistency.level.is_some() && matches!(refusal(&reply), Some(Refusal::Insufficient { .. })) {
        levels::before_read(service, shard, false, consistency).await?;
        reply = send().await?;
    }
    let lacks_rights = |reply: &Reply| matches!(refusal(reply), Some(Refusal::RightsLacking { .. }));
    service.metrics.rights_waits.increment(lacks_rights(&reply).into());
    let must_wait = |reply: &Reply| lacks_rights(reply) || refusal(reply) == Some(&Refusal::ContextUnmet);
    while must_wait(&reply) && began.elapsed() < consistency.timeout {
        tokio::select! {
            () = sleep((began.elapsed() / 4).clamp(PAUSE_MIN, PAUSE_MAX)) => reply = send().await?,
            () = service.state.stopped() => break,
        }
    }
    service.metrics.rights_unreachable.increment(lacks_rights(&reply).into());
    if let Reply::Refused(refusal) | Reply::BatchRefused { refusal, .. } = &mut reply {
        name_holders(&service.peers, refusal);
    }
    Ok(reply)
}

/// Gives a refusal for lacking rights the names of the nodes that have them.
pub(super) fn name_holders(peers: &Peers, refusal: &mut Refusal) {
    if let Refusal::RightsLacking(shortfall) = refusal {
        let views = peers.view();
        let view_of = |node| views.iter().find(|view| view.member.node() == node);
        shortfall.set_names(|node| view_of(node).map(|view| view.member.name.clone()));
    }
}

fn refusal(reply: &Reply) -> Option<&Refusal> {
    if let Reply::Refused(refusal) | Reply::BatchRefused { refusal, .. } = reply {
        Some(refusal)
    } else {
        None
    }
}
