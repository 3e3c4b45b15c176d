//! Watches: the changes of a bucket's keys. If no node has all keys, several nodes report changes,
//! and this node merges their feeds.

use super::{pipe, watcher};
use crate::auth::{Access, Caller};
use crate::service::error::ServiceError;
use crate::service::forward::frames::PeerCall;
use crate::service::forward::remote::call_frame;
use crate::service::forward::routing::{AskHere, AskPeer, Route};
use crate::service::reply::{Feed, FeedEvent, Served};
use crate::service::request::{CallOptions, WatchCall};
use crate::service::state::{Service, State};
use crate::token::FeedCursor;
use futures_util::stream::{self, BoxStream, SelectAll, select_all};
use futures_util::{FutureExt as _, StreamExt as _};
use meridian_api::error::Code;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;

impl Service {
    /// Begins a watch. It ends with the caller's token.
    pub(crate) async fn watch(
        &self,
        caller: &Caller,
        options: CallOptions,
        call: &WatchCall,
    ) -> Result<Feed, ServiceError> {
        let route = self.route(caller, &options, call).await?;
        let permit = self.admit_watcher()?;
        let feed = self.open_feed(route, options, call).await?;
        Ok(while_allowed(feed, self.access.clone(), caller.clone(), permit))
    }

    /// Returns the permits of a new watcher.
    pub(crate) fn admit_watcher(&self) -> Result<[OwnedSemaphorePermit; 2], ServiceError> {
        let refused = |detail| move |_| ServiceError::new(Code::Overloaded, detail);
        let watcher = self.watchers.clone().try_acquire_owned();
        let watcher =
            watcher.map_err(refused("too many clients watch or wait at this node: use another node"))?;
        let lasting = self.lasting.clone().try_acquire_owned();
        Ok([
            watcher,
            lasting.map_err(refused("too many watches and Redis connections are open: use another node"))?,
        ])
    }

    async fn open_feed(
        &self,
        route: Route,
        options: CallOptions,
        call: &WatchCall,
    ) -> Result<Feed, ServiceError> {
        match route {
            Route::Here => {
                watcher::open(
                    self,
                    call,
                    options.shards.unwrap_or_else(|| self.shards_of(call.selection.bucket.placement())),
                )
                .await
            }
            Route::Forward(nodes) => {
                let frame = call_frame(&options, &PeerCall::Watch(call.clone()));
                let served =
                    self.forward(&options, nodes, &|attempt| attempt.watch(&frame).boxed(), |_| true).await;
                Ok(self.merge_feeds(vec![served.result?]))
            }
            Route::Divided => self.watch_divided(&options, call).await,
        }
    }

    /// Answers a call whose route is [`Route::Divided`].
    async fn watch_divided<'a>(
        &'a self,
        options: &'a CallOptions,
        call: &'a WatchCall,
    ) -> Result<Feed, ServiceError> {
        let peer: &AskPeer<'a, _> = &|attempt, shards| {
            let frame = call_frame(&options.part(shards), &PeerCall::Watch(call.clone()));
            async move { attempt.watch(&frame).await }.boxed()
        };
        let detach = |feed| pipe::detach(self.backlog.clone(), feed);
        let here: &AskHere<'a, _> = &move |shards| {
            watcher::open(self, call, shards).map(move |feed| Ok(Served::new(feed.map(detach), None))).boxed()
        };
        let parts = self
            .ask_all(options, self.shards_of(call.selection.bucket.placement()), true, here, peer)
            .await
            .parts;
        Ok(self.merge_feeds(parts.into_iter().map(|(_, part)| part.result).collect::<Result<_, _>>()?))
    }

    /// Merges the feeds of nodes that together serve all shards. The result ends with the first of
    /// them, or when this node stops.
    pub(in crate::service) fn merge_feeds(&self, feeds: Vec<Feed>) -> Feed {
        let cursors = vec![None; feeds.len()];
        let numbered = feeds.into_iter().enumerate().map(|(index, feed)| {
            let detail = "a node that reports some of the changes does not answer: resume the stream";
            let end = FeedEvent::End(ServiceError::new(Code::NotReady, detail));
            feed.chain(stream::iter([end])).map(move |event| (index, event)).boxed()
        });
        let merged = MergedFeed { state: self.state.clone(), feeds: select_all(numbered), cursors };
        let next = |merged: Option<MergedFeed>| async move {
            let mut merged = merged?;
            let event = merged.next().await;
            let goes_on = !matches!(event, FeedEvent::End(_));
            Some((event, goes_on.then_some(merged)))
        };
        stream::unfold(Some(merged), next).boxed()
    }
}

/// Ends a feed when the caller's token is revoked or expires. No later event passes. The feed
/// holds `permit` until then.
pub(in crate::service) fn while_allowed(
    feed: Feed,
    access: Arc<Access>,
    caller: Caller,
    permit: impl Send + 'static,
) -> Feed {
    let next = |open: Option<(Feed, Arc<Access>, Caller, _)>| async move {
        let (mut feed, access, caller, permit) = open?;
        let event = tokio::select! {
            event = feed.next() => access.recheck(&caller).map(|()| event),
            denial = access.ended(&caller) => Err(denial),
        };
        Some(match event {
            Ok(event) => (event?, Some((feed, access, caller, permit))),
            Err(denial) => (FeedEvent::End(denial.into()), None),
        })
    };
    stream::unfold(Some((feed, access, caller, permit)), next).boxed()
}

struct MergedFeed {
    state: Arc<State>,
    feeds: SelectAll<BoxStream<'static, (usize, FeedEvent)>>,
    /// The last cursor of each feed.
    cursors: Vec<Option<FeedCursor>>,
}

impl MergedFeed {
    /// Waits for the next event. A bookmark of a node becomes one of this node, as soon as all
    /// nodes have sent one.
    async fn next(&mut self) -> FeedEvent {
        loop {
            let (index, event) = tokio::select! {
                Some(next) = self.feeds.next() => next,
                () = self.state.stopped() => return FeedEvent::End(ServiceError::stopping()),
            };
            let FeedEvent::Bookmark(cursor) = event else { return event };
            self.cursors[index] = Some(cursor);
            if let Some(cursor) = self.cursor() {
                return FeedEvent::Bookmark(cursor);
            }
        }
    }

    fn cursor(&self) -> Option<FeedCursor> {
        let mut merged = FeedCursor::default();
        for cursor in &self.cursors {
            let FeedCursor { unlisted, seen } = cursor.as_ref()?;
            merged.seen.merge(seen);
            merged.unlisted = merged.unlisted.into_iter().chain(unlisted.clone()).min();
        }
        Some(merged)
    }
}
