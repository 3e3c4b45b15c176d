//! The beginning of a watch of strong keys: its first revision, and the node whose copy it follows.

use super::calls::StrongOptions;
use super::errors::cursor_lost;
use super::watcher;
use crate::auth::{Caller, Right};
use crate::service::error::ServiceError;
use crate::service::forward::frames::PeerCall;
use crate::service::forward::remote::call_frame;
use crate::service::forward::routing::Candidates;
use crate::service::reply::Feed;
use crate::service::request::{CallOptions, StrongSince, StrongWatchCall};
use crate::service::state::Service;
use crate::service::watch::calls::while_allowed;
use futures_util::FutureExt as _;
use meridian_core::query::feed::Selection;
use meridian_core::strong::{Revision, StrongRequest};

impl Service {
    /// Begins a watch of a strong bucket. It ends with the caller's token. Also returns the
    /// revision of the store.
    pub(crate) async fn watch_strong(
        &self,
        caller: &Caller,
        selection: Selection,
        since: StrongSince,
    ) -> Result<(Feed, Revision), ServiceError> {
        caller.may(Right::Read(&selection.bucket, &selection.prefix))?;
        self.check_name()?;
        let permit = self.admit_watcher()?;
        let answer = self
            .ask_leader(&Caller::Peer, StrongOptions::default(), StrongRequest::Transaction(Vec::new()))
            .await?;
        answer.result?;
        let current = answer.revision.expect("a majority has confirmed the reply");
        let after = match since {
            StrongSince::Now => Some(current),
            StrongSince::Start => None,
            // The revision is of a store that a recovery has replaced.
            StrongSince::After(revision) if revision > current => return Err(cursor_lost()),
            StrongSince::After(revision) => Some(revision),
        };
        let call = StrongWatchCall { selection, current, after };
        let feed = match watcher::open(self, &call).await {
            Err(error) if error.problem.status >= 500 && !self.data_nodes().is_empty() => {
                let (options, nodes) = (CallOptions::default(), Candidates::of_read(self.data_nodes()));
                let frame = call_frame(&options, &PeerCall::StrongWatch(call));
                let served =
                    self.forward(&options, nodes, &|attempt| attempt.watch(&frame).boxed(), |_| true).await;
                self.merge_feeds(vec![served.result?])
            }
            feed => feed?,
        };
        Ok((while_allowed(feed, self.access.clone(), caller.clone(), permit), current))
    }

    /// Begins a watch of this node's copy for a peer.
    pub(in crate::service) async fn watch_strong_here(
        &self,
        call: &StrongWatchCall,
    ) -> Result<Feed, ServiceError> {
        let permit = self.admit_watcher()?;
        Ok(while_allowed(watcher::open(self, call).await?, self.access.clone(), Caller::Peer, permit))
    }
}
