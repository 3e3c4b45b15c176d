//! Listings: the keys of a bucket, in pages. If no node has all keys, several nodes list theirs,
//! and this node merges their pages.

use super::error::ServiceError;
use super::forward::frames::PeerCall;
use super::forward::remote::call_frame;
use super::forward::routing::{AskHere, AskPeer, PartAnswers, Route};
use super::needs::Needs;
use super::reply::{ListReply, Served, entry_bytes, entry_name};
use super::request::{CallOptions, ListCall, ServiceCall as _};
use super::state::Service;
use super::{levels, local, sessions};
use crate::auth::Caller;
use crate::node::clock;
use futures_util::FutureExt as _;
use futures_util::future::try_join_all;
use meridian_core::query::listing::{Entry, Position, Query};
use meridian_core::store::storage::prefix_end;

/// Maximum size of one node's page of a listing, in bytes. The page ends with `next`, before the
/// entry that exceeds it.
const PAGE_BYTES_MAX: usize = 1 << 20;

impl Service {
    /// Returns a page of a bucket's keys.
    pub(crate) async fn list(
        &self,
        caller: &Caller,
        options: CallOptions,
        call: &ListCall,
    ) -> Result<Served<ListReply>, ServiceError> {
        match self.route(caller, &options, call).await? {
            Route::Here => self.list_here(options, call).await,
            Route::Forward(nodes) => {
                Ok(self.forward_call(&options, nodes, PeerCall::List(call.clone()), |_| true).await)
            }
            Route::Divided => self.list_divided(&options, call).await,
        }
    }

    /// Answers a call whose route is [`Route::Divided`].
    async fn list_divided<'a>(
        &'a self,
        options: &'a CallOptions,
        call: &'a ListCall,
    ) -> Result<Served<ListReply>, ServiceError> {
        let peer: &AskPeer<'a, _> = &|attempt, shards| {
            let frame = call_frame(&options.part(shards), &PeerCall::List(call.clone()));
            async move { attempt.ask(&frame).await }.boxed()
        };
        let began_ms = clock::mono_ms();
        let here: &AskHere<'a, _> = &|shards| self.list_here(options.part(shards), call).boxed();
        let PartAnswers { parts, session } =
            self.ask_all(options, self.shards_of(call.bucket.placement()), true, here, peer).await;
        let pages = parts.into_iter().map(|(_, part)| part.result).collect::<Result<_, _>>()?;
        let mut page = merge(&call.query, pages);
        // The fastest node has answered some time ago.
        let waited_ms = clock::mono_ms().saturating_sub(began_ms);
        page.staleness_ms = page.staleness_ms.map(|ms| ms.saturating_add(waited_ms));
        Ok(Served::new(Ok(page), Some(session)))
    }

    async fn list_here(
        &self,
        options: CallOptions,
        call: &ListCall,
    ) -> Result<Served<ListReply>, ServiceError> {
        let shards = match call.needs() {
            Needs::System => [self.shards.system()].into(),
            _ => options.shards.unwrap_or_else(|| self.shards_of(call.bucket.placement())),
        };
        if let Some(session) = &options.session {
            sessions::catch_up_all(self, session, &shards, &options.consistency).await?;
        }
        if options.consistency.level.is_some() {
            let with_keys = shards.iter().filter(|shard| **shard != self.shards.system());
            try_join_all(with_keys.map(|shard| {
                levels::before_read(self, *shard, call.bucket.is_queue(), &options.consistency)
            }))
            .await?;
        }
        let staleness_ms = levels::staleness_ms(self, &shards);
        let (entries, next) = local::list(self, call.clone(), shards.clone(), PAGE_BYTES_MAX).await?;
        shards.iter().try_for_each(|shard| self.check_kept(*shard))?;
        let share = self.budget.take_for_answer(entries.iter().map(entry_bytes).sum())?;
        let session = sessions::after_all(self, options.session, &shards);
        Ok(Served { share, ..Served::new(Ok(ListReply { entries, next, staleness_ms }), Some(session)) })
    }
}

/// Merges the pages of several nodes. Beyond the end of the shortest page, its node may have keys
/// that no page shows. So the merged page ends there.
fn merge(query: &Query, pages: Vec<ListReply>) -> ListReply {
    let staleness_ms = pages.iter().try_fold(0, |oldest_ms, page| Some(page.staleness_ms?.max(oldest_ms)));
    let ends = pages.iter().filter_map(|page| page.next.clone());
    let end = if query.reverse { ends.max() } else { ends.min() };
    let mut entries: Vec<Entry> = pages.into_iter().flat_map(|page| page.entries).collect();
    entries.sort_by(|one, other| entry_name(one).cmp(entry_name(other)));
    entries.dedup_by(|one, other| entry_name(one) == entry_name(other));
    // A page may end within a common prefix that another page shows.
    let is_shown = |prefix: &Vec<u8>| entries.iter().any(|entry| entry_name(entry) == prefix);
    let next = end.map(|end| match query.folded(&end.0).filter(is_shown) {
        Some(prefix) if query.reverse => Position(prefix),
        Some(prefix) => Position(prefix_end(&prefix).unwrap_or(prefix)),
        None => end,
    });
    if let Some(Position(end)) = &next {
        entries.retain(|entry| (entry_name(entry) >= &end[..]) == query.reverse);
    }
    if query.reverse {
        entries.reverse();
    }
    let mut page = ListReply { entries, next, staleness_ms };
    page.truncate(query.limit, query.reverse);
    page
}
