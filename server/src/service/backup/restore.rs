//! The calls that a restore needs beside ordinary writes.

use crate::auth::audit::Act;
use crate::auth::{Caller, Right};
use crate::service::error::ServiceError;
use crate::service::forward::frames::PeerCall;
use crate::service::forward::remote::call_frame;
use crate::service::forward::routing::{AskHere, AskPeer, Route};
use crate::service::levels;
use crate::service::reply::{Reached, Served};
use crate::service::request::{CallOptions, SettleCall};
use crate::service::state::Service;
use crate::service::strong::StrongOptions;
use futures_util::FutureExt as _;
use futures_util::future::try_join_all;
use meridian_core::base::placement_name::PlacementName;
use meridian_core::strong::{Revision, StrongRequest};

impl Service {
    /// Lets a holder of each shard fetch what the holders of a level have, and waits until as many
    /// have that: in a placement, or else in the ordinary shards. Returns false if they are
    /// reachable, and the time is up.
    pub(crate) async fn settle(
        &self,
        caller: &Caller,
        options: CallOptions,
        placement: Option<PlacementName>,
    ) -> Result<bool, ServiceError> {
        if let Route::Here = self.route(caller, &options, &SettleCall(placement)).await? {
            return self.settle_here(options).await;
        }
        let settle_here = |shards| self.settle_here(options.part(shards));
        let here: &AskHere<'_, _> = &|shards| settle_here(shards).map(|it| Ok(Served::new(it, None))).boxed();
        let peer: &AskPeer<'_, _> = &|attempt, shards| {
            let frame = call_frame(&options.part(shards), &PeerCall::Settle);
            // The call waits twice.
            let attempt = attempt.with_work_time(options.consistency.timeout);
            async move { attempt.ask(&frame).await }.boxed()
        };
        let parts = self.ask_all(&options, self.shards_of(placement), true, here, peer).await.parts;
        parts.into_iter().try_fold(true, |is_settled, (_, part)| Ok(part.result? && is_settled))
    }

    async fn settle_here(
        &self,
        CallOptions { consistency, shards, .. }: CallOptions,
    ) -> Result<bool, ServiceError> {
        let mut shards = shards.unwrap_or_else(|| self.shards_of(None));
        shards.remove(&self.shards.system());
        let settle = |shard| async move {
            levels::check_reachable(self, shard, &consistency)?;
            let has_fetched = levels::before_read(self, shard, false, &consistency).await.is_ok();
            let is_copied = |reached| !matches!(reached, Reached::Unconfirmed { .. });
            Ok::<_, ServiceError>(
                has_fetched && is_copied(levels::after_write(self, shard, &consistency).await),
            )
        };
        Ok(!try_join_all(shards.into_iter().map(settle)).await?.contains(&false))
    }

    /// Lets the revisions of the strong keys go on above all that the cluster of a backup has
    /// issued. `saved` is the revision in the backup. Returns the new one.
    pub(crate) async fn raise_revision(
        &self,
        caller: &Caller,
        options: StrongOptions,
        saved: Revision,
    ) -> Result<Revision, ServiceError> {
        caller.may(Right::Operate)?;
        self.check_strong_enabled()?;
        let subject = saved.to_string();
        let act = Act::begin(caller, "raise revision", &subject);
        let answer = self
            .ask_leader(&Caller::Peer, options, StrongRequest::raise_above(saved, self.node.cluster_time().0))
            .await?;
        act.end(answer.result.as_ref().err());
        answer.result?;
        Ok(answer.revision.expect("a majority has confirmed the reply"))
    }
}
