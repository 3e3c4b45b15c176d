//! The wait of a client for an element. It stands in the [lines](crate::node::arrivals) of the node
//! that runs the client's reads and pops, and follows when that node changes.

use super::error::ServiceError;
use super::forward::frames::PeerCall;
use super::forward::remote::{Attempt, call_frame};
use super::local;
use super::reply::Feed;
use super::request::{AwaitCall, CallOptions, ReadCall};
use super::state::Service;
use crate::node::arrivals::LinePlace;
use futures_util::{StreamExt as _, stream};
use meridian_api::error::Code;
use meridian_core::base::id::NodeId;
use meridian_core::base::name::{Bucket, Key};
use meridian_core::query::awaited::Awaited;
use meridian_core::store::rows::KeyRef;
use metrics::Gauge;
use std::any::Any;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Maximum time between two looks at a key, and at the choice of the node. No write wakes a client
/// when a repair ends, or when an extension shows a key again.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which a client lets those before it pop first, if there is enough for all.
const HEAD_START: Duration = Duration::from_millis(2);
/// Time after which a wait at another node is sent again. It keeps its place.
const ROUND_TIME: Duration = Duration::from_secs(30);
/// Maximum time for which the released client of another node keeps its place.
const HELD_TIME_MAX: Duration = Duration::from_secs(1);
/// Pause before a wait that has failed is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Pause of a client that was released and has found nothing.
const MISS_PAUSE: Duration = Duration::from_millis(5);

/// The node at which a client waits.
#[derive(Clone, Copy)]
pub(crate) enum WaitAt {
    /// The home of Redis commands.
    Home,
    /// The first holder that a request for the key goes to.
    Holder,
}

/// A client that waits.
pub(crate) struct Waiter<'a> {
    service: &'a Service,
    call: AwaitCall,
    at: WaitAt,
    /// The place of the client after its release, or the stream that holds the place.
    held: Option<Box<dyn Any + Send>>,
}

impl<'a> Waiter<'a> {
    /// Creates a waiter for keys of which one node has all.
    pub(crate) fn new(service: &'a Service, at: WaitAt, bucket: Bucket, keys: Vec<(Key, Awaited)>) -> Self {
        Waiter {
            service,
            call: AwaitCall { bucket, keys, since_ms: service.node.cluster_time().0 },
            at,
            held: None,
        }
    }

    /// Waits until the client should try again. That may still find nothing.
    pub(crate) async fn released(&mut self) {
        let Waiter { service, call, at, held } = self;
        let _counted = CountedWait::new(&service.metrics.waiting_clients);
        if held.take().is_some() {
            sleep(MISS_PAUSE).await;
        }
        let choose = || service.node_for_wait(*at, call);
        while held.is_none() {
            let node = choose();
            let changed = async {
                sleep(LOOK_INTERVAL).await;
                while choose() == node {
                    sleep(LOOK_INTERVAL).await;
                }
            };
            let waited = tokio::select! {
                waited = service.wait_at(node, call) => waited,
                () = changed => Ok(None),
            };
            match waited {
                Ok(place) => *held = place,
                // The node has no room for another wait, so the client asks from time to time.
                Err(error) if error.problem.code == Code::Overloaded => return sleep(LOOK_INTERVAL).await,
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }
}

/// A wait in the metric, until it ends or is cancelled.
struct CountedWait<'a>(&'a Gauge);

impl<'a> CountedWait<'a> {
    fn new(gauge: &'a Gauge) -> Self {
        gauge.increment(1);
        CountedWait(gauge)
    }
}

impl Drop for CountedWait<'_> {
    fn drop(&mut self) {
        self.0.decrement(1);
    }
}

impl Service {
    /// Waits for the client of another node. The feed holds its place after a release.
    pub(super) async fn wait_for_peer(&self, call: &AwaitCall) -> Result<Option<Feed>, ServiceError> {
        let permits = self.admit_watcher()?;
        let place = tokio::select! {
            place = timeout(ROUND_TIME, self.wait_here(call)) => place.ok(),
            () = self.state.stopped() => return Err(ServiceError::stopping()),
        };
        let hold = async move |held| {
            sleep(HELD_TIME_MAX).await;
            drop(held);
            None
        };
        Ok(place.map(|place| stream::iter([(place, permits)]).filter_map(hold).boxed()))
    }

    fn node_for_wait(&self, at: WaitAt, AwaitCall { bucket, keys, .. }: &AwaitCall) -> Option<NodeId> {
        let shard = self.shard_of(bucket, &keys.first()?.0);
        match at {
            WaitAt::Home if bucket.is_queue() => self.known_queue_home(shard).or_else(|| self.home_of(shard)),
            WaitAt::Home => self.home_of(shard),
            WaitAt::Holder if self.serves(shard) && !self.forwards() => Some(self.peers.own()),
            WaitAt::Holder => self
                .data_nodes()
                .into_iter()
                .chain(self.peers.indirect_nodes())
                .find(|node| self.can_ask(node, shard))
                .map(|node| node.id),
        }
    }

    /// Returns the place of a released client, or `None` after a round at another node.
    async fn wait_at(
        &self,
        node: Option<NodeId>,
        call: &AwaitCall,
    ) -> Result<Option<Box<dyn Any + Send>>, ServiceError> {
        let node = node.ok_or_else(ServiceError::no_data_node)?;
        if node == self.peers.own() {
            return Ok(Some(Box::new(self.wait_here(call).await)));
        }
        let frame = call_frame(&CallOptions::default(), &PeerCall::Await(call.clone()));
        let (served, stream) = Attempt::at_home(self, node).exchange::<bool>(&frame).await?;
        Ok(served.result?.then_some(Box::new(stream)))
    }

    async fn wait_here(&self, AwaitCall { bucket, keys, since_ms }: &AwaitCall) -> LinePlace {
        let name = |(key, awaited): &(Key, Awaited)| {
            (KeyRef::key(self.shard_of(bucket, key), bucket, key).all_parts(), awaited.kind())
        };
        let place =
            self.node.arrivals.join(keys.iter().map(name).collect(), keys.first().map(|it| &it.1), *since_ms);
        let mut has_yielded = false;
        loop {
            let mut fewest_ahead = None;
            for (index, (key, awaited)) in keys.iter().enumerate() {
                let Some(ahead) = place.ahead(index) else { continue };
                let read = ReadCall { bucket: bucket.clone(), key: key.clone(), request: awaited.request() };
                // A key of another type has nothing, and so has one that cannot be read now.
                let found = local::read(self, &read).await.ok().and_then(|found| found.value);
                if awaited.served(found.as_ref()) > ahead {
                    fewest_ahead = Some(ahead.min(fewest_ahead.unwrap_or(ahead)));
                }
            }
            if fewest_ahead.is_some_and(|ahead| ahead == 0 || has_yielded) {
                place.release();
                return place;
            }
            has_yielded = fewest_ahead.is_some();
            let _no_news = timeout(if has_yielded { HEAD_START } else { LOOK_INTERVAL }, place.woken()).await;
        }
    }
}
