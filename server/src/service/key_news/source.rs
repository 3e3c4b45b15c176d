//! The feed with the news of some of this node's shards.

use crate::node::key_news::NewsListener;
use crate::service::error::ServiceError;
use crate::service::reply::{Feed, FeedEvent, NewsBatch};
use crate::service::request::ShardSet;
use crate::service::state::Service;
use futures_util::{StreamExt as _, stream};
use meridian_api::error::Code;
use meridian_core::base::name::{Bucket, DATABASES, DATABASES_ALL};
use meridian_core::query::key_news::KeyNews;
use meridian_core::types::Refusal;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Maximum time between two batches, even without news.
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of news in a batch.
const BATCH_NEWS_MAX: usize = 500;

/// The shards of this node that another one, or this one, asks to follow.
pub(in crate::service) struct ServedShards {
    pub(in crate::service) service: Service,
    pub(in crate::service) shards: ShardSet,
}

/// The state of a feed.
struct NewsSource {
    served: ServedShards,
    listener: Arc<NewsListener>,
    unsent: VecDeque<KeyNews>,
    /// The value of [`NewsBatch::current`] at the last check, and the time of the next one.
    current: u32,
    next_check: Instant,
}

impl ServedShards {
    /// Begins a feed. It has all changes that no earlier read has shown, or else it ends.
    pub(in crate::service) async fn open(self) -> Result<Feed, ServiceError> {
        let service = &self.service;
        if !service.node.membership().version().has_format(11) {
            return Err(Refusal::NotSwitched("following the changes of keys").into());
        }
        self.current_databases()?;
        let listener = service.node.key_news.listen();
        // The turn that is under way has begun without news.
        service.node.await_steps().await;
        let source = NewsSource {
            served: self,
            listener,
            unsent: VecDeque::new(),
            current: 0,
            next_check: Instant::now(),
        };
        let next = |source: Option<NewsSource>| async move {
            let mut source = source?;
            Some(match source.next().await {
                Ok(batch) => (FeedEvent::KeyNews(batch), Some(source)),
                Err(error) => (FeedEvent::End(error), None),
            })
        };
        Ok(stream::unfold(Some(source), next).boxed())
    }

    /// Returns the value of [`NewsBatch::current`].
    ///
    /// # Errors
    /// The node does not serve all these shards.
    fn current_databases(&self) -> Result<u32, ServiceError> {
        let ServedShards { service, shards } = self;
        service.check_ready()?;
        let published = service.node.published();
        if !shards.iter().all(|shard| published.replicas.is_in_service(*shard) && service.serves(*shard)) {
            return Err(ServiceError::not_served());
        }
        let is_home = shards.iter().all(|shard| service.home_of(*shard) == Some(service.peers.own()));
        let is_current = |database: &u8| {
            if *database < DATABASES {
                return is_home;
            }
            // A holder that knows no home may be cut off from the rounds.
            let shard = service.shards.shard_of_queue(&Bucket::of_database(*database));
            !shards.contains(&shard) || service.known_queue_home(shard).is_some()
        };
        Ok((0..DATABASES_ALL).filter(is_current).fold(0, |bits, database| bits | 1 << database))
    }
}

impl NewsSource {
    async fn next(&mut self) -> Result<NewsBatch, ServiceError> {
        while self.unsent.is_empty() && Instant::now() < self.next_check {
            let _no_news = timeout_at(self.next_check, self.listener.arrival.notified()).await;
            self.take_news()?;
        }
        if Instant::now() >= self.next_check {
            self.current = self.served.current_databases()?;
            self.next_check = Instant::now() + HEARTBEAT_INTERVAL;
        }
        let news = self.unsent.drain(..self.unsent.len().min(BATCH_NEWS_MAX)).collect();
        Ok(NewsBatch { news, current: self.current })
    }

    fn take_news(&mut self) -> Result<(), ServiceError> {
        let overrun =
            || ServiceError::new(Code::Overloaded, "keys change faster than the node takes their news");
        let turns = self.listener.take().ok_or_else(overrun)?;
        self.unsent.shrink_to(BATCH_NEWS_MAX);
        self.unsent.extend(
            turns
                .iter()
                .flat_map(|turn| &**turn)
                .filter(|news| self.served.shards.contains(&news.shard))
                .cloned(),
        );
        Ok(())
    }
}
