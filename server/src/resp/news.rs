//! The task that brings the changes of keys to keyspace subscribers and tracking clients, and the
//! setting `notify-keyspace-events`. It follows the homes only while a client needs that.

use super::tracked::{Invalidation, TrackedKeys};
use crate::auth::audit::Act;
use crate::auth::{Caller, Right};
use crate::node::clock;
use crate::service::Service;
use crate::service::error::ServiceError;
use crate::service::key_news::classes::StoredClasses;
use crate::service::key_news::follower::NewsReader;
use crate::service::reply::NewsBatch;
use meridian_core::base::name::DATABASES_ALL;
use meridian_core::query::key_news::{KeyFact, KeyNews};
use meridian_redis::error::Error;
use meridian_redis::events::EventClasses;
use meridian_redis::terms::Terms;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout};

/// Time between two looks at the classes and at the need, and between two attempts to follow.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// Time for which the node goes on following the homes without a need.
const LINGER_TIME: Duration = Duration::from_secs(2);
/// Maximum time for which a new subscriber of keyspace events waits until its node hears of
/// changes. Then its connection is closed.
const SUBSCRIBER_WAIT_MAX: Duration = Duration::from_secs(5);
/// Maximum time for which a client that begins to track keys waits for that. Until then it is told
/// to drop what it reads.
const TRACKER_WAIT_MAX: Duration = Duration::from_secs(1);

/// The error for a feature that waits for the version switch.
pub(super) const NOT_SWITCHED: Error = Error::of(
    "ERR this is not available until all nodes are upgraded, and the cluster has switched to data format 11",
);

/// The state of that task.
pub(super) struct KeyNewsHub {
    /// The classes of the option.
    own_classes: EventClasses,
    /// Those together with the classes of the cluster.
    classes: watch::Sender<EventClasses>,
    /// The classes that this node's clients are adding. Their CONFIG SET waits until it has events.
    expected: watch::Sender<EventClasses>,
    pub(super) tracked: TrackedKeys,
    /// True while the node follows the homes.
    is_following: watch::Sender<bool>,
    /// A client holds a clone of this while it waits for that.
    waiting: Arc<()>,
    need: Notify,
}

/// The hub, and the node that it belongs to.
pub(super) struct NewsDesk<'a> {
    pub(super) hub: &'a KeyNewsHub,
    pub(super) service: &'a Service,
}

impl KeyNewsHub {
    pub(super) fn new(own_classes: EventClasses, tracked_bytes_max: usize) -> KeyNewsHub {
        KeyNewsHub {
            own_classes,
            classes: watch::Sender::new(own_classes),
            expected: watch::Sender::default(),
            tracked: TrackedKeys::new(tracked_bytes_max),
            is_following: watch::Sender::new(false),
            waiting: Arc::default(),
            need: Notify::new(),
        }
    }

    /// Returns the value of `notify-keyspace-events`.
    pub(super) fn classes(&self) -> EventClasses {
        *self.classes.borrow()
    }
}

impl NewsDesk<'_> {
    /// Reads the classes of the cluster again. While that fails, the last ones stay.
    pub(super) async fn refresh_classes(&self) {
        match StoredClasses(self.service).read().await {
            Ok(stored) => {
                let known = self.hub.classes.send_replace(stored | self.hub.own_classes);
                // A CONFIG SET at another node may have been answered some time ago.
                if !stored.without(known | *self.hub.expected.borrow()).is_empty() {
                    self.close_subscribers(0);
                }
            }
            Err(error) => tracing::debug!(error = error.problem.detail, "cannot read notify-keyspace-events"),
        }
    }

    /// Sets the classes of the cluster. Without the right `admin` it only adds to them, so that one
    /// application cannot take the events of another.
    pub(super) async fn set_classes(
        &self,
        (caller, terms): (&Caller, &Terms),
        letters: &[u8],
    ) -> Result<(), Error> {
        let invalid = Error::of(
            "ERR CONFIG SET failed (possibly related to argument 'notify-keyspace-events') - Invalid event class character. Use 'Ag$lshzxeKEtd'.",
        );
        let wanted = EventClasses::parse(letters).ok_or(invalid)?;
        let is_admin = caller.may(Right::Admin).is_ok();
        if !is_admin && terms.writes == 0 {
            return Err(Error::of("NOPERM CONFIG SET needs a token that allows `write` in a database"));
        }
        let failed = |error: ServiceError| Error::from(format!("TRYAGAIN {}", error.problem.detail));
        let stored = StoredClasses(self.service).read().await.map_err(failed)?;
        if !is_admin && wanted.is_empty() && !(stored | self.hub.own_classes).is_empty() {
            return Err(Error::of("NOPERM removing classes of events needs a token that allows `admin`"));
        } else if is_admin && !self.hub.own_classes.without(wanted).is_empty() {
            let own = self.hub.own_classes;
            return Err(format!(
                "ERR the option --notify-keyspace-events of this node keeps the classes {own}"
            )
            .into());
        }
        let (added, removed) =
            (wanted.without(stored), if is_admin { stored.without(wanted) } else { EventClasses::default() });
        if !(added | removed).is_empty() {
            if !self.service.node.membership().version().has_format(11) {
                return Err(NOT_SWITCHED);
            }
            let subject = format!("notify-keyspace-events {}", (stored | added).without(removed));
            let act = Act::begin(caller, "config", &subject);
            self.hub.expected.send_modify(|expected| *expected = *expected | added);
            let changed = StoredClasses(self.service).change(added, removed).await;
            self.refresh_classes().await;
            self.hub.expected.send_modify(|expected| *expected = expected.without(added));
            act.end(changed.as_ref().err().map(|error| &error.problem.detail));
            changed.map_err(failed)?;
        }
        self.refresh_classes().await;
        // A subscriber from before must hear of the client's next write.
        if self.has_subscribers() {
            self.wait_until_following(TRACKER_WAIT_MAX).await;
        }
        Ok(())
    }

    /// Waits until a new subscriber would hear of every change. Returns false if that takes too
    /// long.
    pub(super) async fn admit_subscriber(&self) -> bool {
        !self.has_subscribers() || self.wait_until_following(SUBSCRIBER_WAIT_MAX).await
    }

    /// Waits a moment until a new cache can keep what it reads.
    pub(super) async fn admit_tracker(&self) {
        self.wait_until_following(TRACKER_WAIT_MAX).await;
    }

    async fn wait_until_following(&self, time_max: Duration) -> bool {
        let (_waiting, mut is_following) = (self.hub.waiting.clone(), self.hub.is_following.subscribe());
        self.hub.need.notify_one();
        timeout(time_max, is_following.wait_for(|is_following| *is_following)).await.is_ok()
    }

    /// True if a subscriber at this node may get events. Before the version switch there are none.
    fn has_subscribers(&self) -> bool {
        self.hub.classes().is_active()
            && self.service.node.membership().version().has_format(11)
            && self.service.node.channels().has_event_subscribers()
    }

    fn is_needed(&self) -> bool {
        Arc::strong_count(&self.hub.waiting) > 1 || self.hub.tracked.count() > 0 || self.has_subscribers()
    }

    /// Runs the task.
    pub(super) async fn run(&self) -> Infallible {
        loop {
            self.refresh_classes().await;
            if !self.is_needed() {
                let _no_client = timeout(LOOK_INTERVAL, self.hub.need.notified()).await;
                continue;
            }
            let ended = self.follow().await;
            let was_following = self.hub.is_following.send_replace(false);
            self.hub.tracked.set_current(0);
            self.hub.tracked.clear_if_unused();
            if let Err(ServiceError { problem, .. }) = ended {
                // A new subscriber waits for the next attempts, and has missed nothing so far.
                let waited_ms = if was_following { 0 } else { SUBSCRIBER_WAIT_MAX.as_millis() as u64 };
                self.close_subscribers(waited_ms);
                if was_following {
                    self.service.metrics.redis_news_breaks.increment(1);
                    tracing::info!(
                        cause = problem.detail,
                        "closing keyspace subscribers, and dropping the caches of clients"
                    );
                }
                sleep(LOOK_INTERVAL).await;
            }
        }
    }

    /// Follows the homes until nobody needs that, or news are missing.
    async fn follow(&self) -> Result<(), ServiceError> {
        let mut follower = NewsReader(self.service).follow().await?;
        let (mut looked, mut needed) = (Instant::now(), Instant::now());
        loop {
            if needed.elapsed() >= LINGER_TIME {
                // In this order, a client that is just arriving either counts or waits.
                let was_following = self.hub.is_following.send_replace(false);
                if !self.is_needed() {
                    return Ok(());
                }
                self.hub.is_following.send_replace(was_following);
                needed = Instant::now();
            }
            let NewsBatch { news, current } = follower.next().await?;
            self.hub.tracked.set_current(current);
            if follower.has_heard_all() {
                self.hub.is_following.send_if_modified(|is_following| !std::mem::replace(is_following, true));
            }
            self.pass_on(news);
            if looked.elapsed() >= LOOK_INTERVAL {
                looked = Instant::now();
                self.refresh_classes().await;
                needed = if self.is_needed() { looked } else { needed };
            }
            // Connections on this thread must send what they have got.
            yield_now().await;
        }
    }

    fn pass_on(&self, news: Vec<KeyNews>) {
        let (classes, has_caches) = (self.hub.classes(), self.hub.tracked.count() > 0);
        let aliases = self.service.node.membership().aliases();
        for KeyNews { shard, fact } in news {
            match fact {
                KeyFact::Changed { database, key, dot } if has_caches => {
                    self.hub.tracked.invalidate(&Invalidation {
                        database,
                        key,
                        cause: dot.map(|dot| (shard, dot)),
                    });
                }
                KeyFact::Event { database, key, name } if classes.is_active() => {
                    // Clients know a queue database by each number that stands for it.
                    let numbers = (0..DATABASES_ALL).filter(|number| aliases.resolve(*number) == database);
                    for message in numbers.flat_map(|number| classes.messages(number, key.as_bytes(), &name))
                    {
                        self.service.node.channels().deliver_event(message, database, key.as_bytes());
                    }
                }
                KeyFact::Changed { .. } | KeyFact::Event { .. } => {}
                KeyFact::Flushed(database) => self.hub.tracked.drop_caches(1 << database),
                KeyFact::Missed => {
                    self.hub.tracked.drop_caches(u32::MAX);
                    self.close_subscribers(0);
                }
            }
        }
    }

    /// Closes the subscribers of events that have subscribed at least so long ago.
    fn close_subscribers(&self, age_ms: u64) {
        if self.has_subscribers() {
            self.service.node.channels().close_event_subscribers(clock::mono_ms().saturating_sub(age_ms));
        }
    }
}
