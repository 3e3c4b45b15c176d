//! Reads of this node's own copy, and the choice between a copy and the leader.

use super::calls::{StrongOptions, StrongServed};
use super::errors::no_copy;
use crate::auth::Caller;
use crate::node::published::Published;
use crate::service::error::ServiceError;
use crate::service::forward::frames::PeerCall;
use crate::service::forward::routing::Candidates;
use crate::service::local;
use crate::service::request::{CallOptions, ListCall, StaleCall};
use crate::service::state::Service;
use meridian_core::node::Input;
use meridian_core::store::storage::StorageError;
use meridian_core::strong::{
    KeyAction, KeyOperation, KeyOutcome, StrongAnswer, StrongCopy, StrongError, StrongReply, StrongRequest,
};

impl Service {
    /// Answers a request for strong keys or leases.
    pub(crate) async fn strong(
        &self,
        caller: &Caller,
        options: StrongOptions,
        request: StrongRequest,
    ) -> Result<StrongServed, ServiceError> {
        self.check_strong(caller, &request)?;
        if options.is_stale {
            return Box::pin(self.read_stale(request)).await;
        }
        let answer = self.ask_leader(caller, options, request).await?;
        Ok(StrongServed { answer, served_by: None })
    }

    async fn read_stale(&self, request: StrongRequest) -> Result<StrongServed, ServiceError> {
        let call = match request {
            StrongRequest::List { bucket, query } => StaleCall::List(ListCall { bucket, query }),
            StrongRequest::Transaction(operations) => match <[KeyOperation; 1]>::try_from(operations) {
                Ok([KeyOperation { bucket, key, precondition, action: KeyAction::Get }]) => {
                    StaleCall::Get(bucket, key, precondition)
                }
                _ => unreachable!("a stale transaction reads one key"),
            },
            _ => unreachable!("only reads can be stale"),
        };
        let nodes = match self.read_stale_here(call.clone()).await {
            Ok(answer) => return Ok(StrongServed { answer, served_by: None }),
            Err(error) => Some(self.data_nodes()).filter(|nodes| !nodes.is_empty()).ok_or(error)?,
        };
        let (options, nodes) = (CallOptions::default(), Candidates::of_read(nodes));
        let served = self.forward_call(&options, nodes, PeerCall::Stale(call), |_| true).await;
        Ok(StrongServed { answer: served.result?, served_by: served.served_by })
    }

    /// Reads from this node's copy.
    pub(in crate::service) async fn read_stale_here(
        &self,
        call: StaleCall,
    ) -> Result<StrongAnswer, ServiceError> {
        let is_list = matches!(call, StaleCall::List(_));
        let service = self.clone();
        let read = move || service.read_copy(&service.node.published(), |copy| answer(copy, &call));
        if is_list { local::on_other_thread(&self.listings, move || Ok(read())).await? } else { read() }
    }

    /// Calls `read` with the copy in a published state. Tells the node of a damaged row.
    ///
    /// # Errors
    /// 503 if this node has no copy that counts, or a damaged one.
    pub(in crate::service) fn read_copy<T>(
        &self,
        published: &Published,
        read: impl FnOnce(StrongCopy<'_>) -> Result<T, StorageError>,
    ) -> Result<T, ServiceError> {
        let membership = self.node.membership();
        let map = membership.map().ok_or_else(no_copy)?;
        if self.state.is_gateway() || membership.is_removed(self.peers.own()) {
            return Err(no_copy());
        }
        let counts = |copy: &StrongCopy<'_>| copy.counts_in(map.lineage);
        match StrongCopy::open(&published.snapshot).and_then(|copy| copy.filter(counts).map(read).transpose())
        {
            Ok(found) => found.ok_or_else(no_copy),
            Err(error @ StorageError::Corrupt { .. }) => {
                self.node.try_send(Input::StrongDamaged { error });
                Err(no_copy())
            }
            Err(error) => Err(local::internal(&error)),
        }
    }
}

fn answer(copy: StrongCopy<'_>, call: &StaleCall) -> Result<StrongAnswer, StorageError> {
    let result = match call {
        StaleCall::List(ListCall { bucket, query }) => Ok(StrongReply::Page(copy.list(bucket, query)?)),
        StaleCall::Get(bucket, key, precondition) => match copy.get(bucket, key)? {
            entry if precondition.holds(entry.as_ref()) => {
                Ok(StrongReply::Outcomes(vec![entry.map_or(KeyOutcome::Missing, KeyOutcome::Found)]))
            }
            _ => Err(StrongError::ConditionFailed(0)),
        },
    };
    Ok(StrongAnswer { revision: Some(copy.revision()), is_repeated: false, result })
}
