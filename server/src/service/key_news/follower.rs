//! The news of all shards, merged from the feeds of their homes.

use super::source::{HEARTBEAT_INTERVAL, ServedShards};
use crate::service::error::ServiceError;
use crate::service::forward::frames::PeerCall;
use crate::service::forward::remote::{Attempt, call_frame};
use crate::service::reply::{Feed, FeedEvent, NewsBatch};
use crate::service::request::{CallOptions, ShardSet};
use crate::service::state::Service;
use crate::service::watch::pipe;
use futures_util::StreamExt as _;
use futures_util::future::try_join_all;
use futures_util::stream::{self, BoxStream, SelectAll, select_all};
use meridian_api::error::Code;
use meridian_core::base::id::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// Time without a batch after which a home's news no longer count as current.
const SILENCE_MAX: Duration = HEARTBEAT_INTERVAL.saturating_mul(3);
/// Time between two looks at the homes.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum time for a home to begin its feed. A script may hold it up for longer.
const OPENING_TIME_MAX: Duration = Duration::from_secs(10);

/// A node whose clients need the news.
#[derive(Clone, Copy)]
pub(crate) struct NewsReader<'a>(pub(crate) &'a Service);

/// The feeds of the homes.
pub(crate) struct NewsFollower<'a> {
    reader: NewsReader<'a>,
    homes: BTreeMap<NodeId, ShardSet>,
    feeds: SelectAll<BoxStream<'static, (usize, FeedEvent)>>,
    /// The time and the current databases of each feed's last batch.
    heard: Vec<Option<(Instant, u32)>>,
    next_look: Instant,
}

impl<'a> NewsReader<'a> {
    /// Begins to follow the homes.
    pub(crate) async fn follow(self) -> Result<NewsFollower<'a>, ServiceError> {
        let homes = self.homes().ok_or_else(ServiceError::no_data_node)?;
        let opening = try_join_all(homes.iter().map(|(home, shards)| self.open_feed(*home, shards.clone())));
        let outdated = async {
            while self.homes().as_ref() == Some(&homes) {
                tokio::time::sleep(LOOK_INTERVAL).await;
            }
        };
        let feeds = tokio::select! {
            opened = opening => opened?,
            _ = timeout(OPENING_TIME_MAX, outdated) => return Err(broken("a home has not answered")),
        };
        let heard = vec![None; feeds.len()];
        let numbered = feeds.into_iter().enumerate().map(|(index, feed)| {
            let end = FeedEvent::End(broken("the connection to a home has ended"));
            feed.chain(stream::iter([end])).map(move |event| (index, event)).boxed()
        });
        Ok(NewsFollower {
            reader: self,
            homes,
            feeds: select_all(numbered),
            heard,
            next_look: Instant::now(),
        })
    }

    /// Returns the shards of each node that runs this node's Redis commands; `None` if a shard has
    /// no such node.
    fn homes(self) -> Option<BTreeMap<NodeId, ShardSet>> {
        let service = self.0;
        let mut homes: BTreeMap<NodeId, ShardSet> = BTreeMap::new();
        for shard in service.shards.shards().filter(|shard| *shard != service.shards.system()) {
            homes.entry(service.home_of(shard)?).or_default().insert(shard);
        }
        Some(homes)
    }

    async fn open_feed(self, home: NodeId, shards: ShardSet) -> Result<Feed, ServiceError> {
        let service = self.0;
        if home == service.peers.own() {
            return ServedShards { service: service.clone(), shards }.open().await;
        }
        let frame = call_frame(&CallOptions::default(), &PeerCall::KeyNews(shards));
        let (served, stream) = Attempt::at_home(service, home).exchange::<()>(&frame).await?;
        served.result.map(|()| pipe::receive(service.backlog.clone(), stream))
    }
}

impl NewsFollower<'_> {
    /// Waits a short time for news.
    ///
    /// # Errors
    /// A feed has ended, or the homes have changed. News may be missing from here on.
    pub(crate) async fn next(&mut self) -> Result<NewsBatch, ServiceError> {
        if Instant::now() >= self.next_look {
            if self.reader.homes().as_ref() != Some(&self.homes) {
                return Err(broken("the home has changed"));
            }
            self.next_look = Instant::now() + LOOK_INTERVAL;
        }
        let news = match timeout_at(self.next_look, self.feeds.next()).await {
            Err(_) => Vec::new(),
            Ok(Some((index, FeedEvent::KeyNews(NewsBatch { news, current })))) => {
                self.heard[index] = Some((Instant::now(), current));
                news
            }
            Ok(Some((_, FeedEvent::End(error)))) => return Err(error),
            Ok(_) => return Err(broken("a home has sent an unexpected event")),
        };
        let recent = self.heard.iter().map(|heard| heard.filter(|(at, _)| at.elapsed() <= SILENCE_MAX));
        let current = recent.fold(u32::MAX, |all, heard| all & heard.map_or(0, |(_, current)| current));
        Ok(NewsBatch { news, current })
    }

    /// True once each home has sent a batch.
    pub(crate) fn has_heard_all(&self) -> bool {
        self.heard.iter().all(Option::is_some)
    }
}

fn broken(cause: &str) -> ServiceError {
    ServiceError::new(Code::NotReady, cause)
}
