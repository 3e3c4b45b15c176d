//! The changes of strong keys in this node's copy, for one client.
//!
//! - A watcher that begins with all keys lists one snapshot, and goes on at its revision.
//! - It takes changes from [`Recent`](crate::service::watch::recent::Recent), which one task fills
//!   for all watchers. Only a watcher that lags reads the history on disk.

use super::errors::{cursor_lost, no_copy};
use crate::node::clock;
use crate::node::published::Published;
use crate::service::error::ServiceError;
use crate::service::local;
use crate::service::reply::{Feed, FeedEvent};
use crate::service::request::{LIMIT_MAX, StrongWatchCall};
use crate::service::state::Service;
use crate::service::watch::recent::{Subscription, is_selected};
use futures_util::{StreamExt as _, stream};
use meridian_api::error::Code;
use meridian_core::cluster::coordinator::Lineage;
use meridian_core::query::feed::Selection;
use meridian_core::query::listing::{Position, Query};
use meridian_core::strong::{EntryChange, EntryChanges, ListedEntry, Revision, StrongError};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

/// Time between two bookmarks. Clients may rely on one every 5 s.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(4);
/// Time without a sign of a leader after which watches end, in milliseconds.
const LEADERLESS_MS_MAX: u64 = 3_000;
/// Time between two checks of that while nothing is written.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Minimum time between two reads of the newest changes.
const FEED_INTERVAL_MIN: Duration = Duration::from_millis(5);
/// Maximum time for which a new watch waits until the copy has the leader's revision. Then another
/// node is asked.
const CATCH_UP_TIME_MAX: Duration = Duration::from_millis(400);
/// The same if the copy has the revision, and only the leader's next heartbeat is lacking. That
/// takes up to 300 ms, and a tick at each end.
const CONFIRMATION_TIME_MAX: Duration = Duration::from_secs(1);
/// Maximum time for a watcher to read the keys of `since=start`, which holds a snapshot. Then the
/// watch ends with `overloaded`.
const LISTING_TIME_MAX: Duration = Duration::from_secs(600);

/// A client that watches a strong bucket.
struct StrongWatcher {
    service: Service,
    selection: Arc<Selection>,
    lineage: Lineage,
    listing: Option<FirstListing>,
    subscription: Subscription,
    next_bookmark: Instant,
}

/// The rest of the keys that a watcher lists before their changes.
struct FirstListing {
    published: Arc<Published>,
    after: Option<Position>,
    deadline: Instant,
}

/// Begins a watch of this node's copy.
///
/// # Errors
/// 410 if the history does not reach back to the cursor, and 503 if the copy is not current.
pub(super) async fn open(service: &Service, call: &StrongWatchCall) -> Result<Feed, ServiceError> {
    let (published, lineage, revision) = caught_up(service, call.current).await?;
    let after = call.after.unwrap_or(revision);
    let selection = Arc::new(call.selection.clone());
    let (subscription, is_first) = service.recent.subscribe(selection.clone(), after);
    if is_first {
        tokio::spawn(feed_recent(service.clone()));
    }
    let deadline = Instant::now() + LISTING_TIME_MAX;
    let listing = call.after.is_none().then_some(FirstListing { published, after: None, deadline });
    let next_bookmark = Instant::now() + BOOKMARK_INTERVAL;
    let watcher =
        StrongWatcher { service: service.clone(), selection, lineage, listing, subscription, next_bookmark };
    let mut first = Vec::new();
    if call.after.is_some() {
        first.push(FeedEvent::Revisions(Vec::new(), Some(after)));
        let (changes, reached) = watcher.take().await?;
        first.extend((reached > after).then_some(FeedEvent::Revisions(changes, Some(reached))));
    }
    let next = |watcher: Option<Box<StrongWatcher>>| async move {
        let mut watcher = watcher?;
        Some(match watcher.next().await {
            Ok(event) => (event, Some(watcher)),
            Err(error) => (FeedEvent::End(error), None),
        })
    };
    Ok(stream::iter(first).chain(stream::unfold(Some(Box::new(watcher)), next)).boxed())
}

/// Waits until the copy is current and has a revision. Returns it, with its lineage and revision.
async fn caught_up(
    service: &Service,
    wanted: Revision,
) -> Result<(Arc<Published>, Lineage, Revision), ServiceError> {
    let began = Instant::now();
    loop {
        let published = service.node.published();
        let (lineage, revision) =
            service.read_copy(&published, |copy| Ok((copy.lineage(), copy.revision())))?;
        if revision >= wanted && check_current(service).is_ok() {
            return Ok((published, lineage, revision));
        }
        if began.elapsed() >= if revision >= wanted { CONFIRMATION_TIME_MAX } else { CATCH_UP_TIME_MAX } {
            return check_current(service).and(Err(no_copy()));
        }
        sleep(FEED_INTERVAL_MIN).await;
    }
}

/// Checks that a leader has confirmed the copy lately.
fn check_current(service: &Service) -> Result<(), ServiceError> {
    let current_ms = service.node.membership().strong().current_ms;
    if !service.state.is_serving() {
        Err(ServiceError::stopping())
    } else if current_ms.is_some_and(|at_ms| clock::mono_ms() < at_ms + LEADERLESS_MS_MAX) {
        Ok(())
    } else {
        Err(StrongError::NoMajority.into())
    }
}

/// Adds the changes of the copy to those in memory, while there are watchers.
async fn feed_recent(service: Service) {
    let mut news = service.node.subscribe();
    let mut fed: Option<(Lineage, Revision)> = None;
    while !service.recent.close_if_unused() {
        let began = Instant::now();
        news.mark_unchanged();
        let head = service.read_copy(&service.node.published(), |copy| Ok((copy.lineage(), copy.revision())));
        let head = check_current(&service).and(head).ok();
        if head == fed {
            let _no_news = timeout(CHECK_INTERVAL, news.changed()).await;
        } else if let Some((lineage, after)) = fed.filter(|fed| head.is_some_and(|head| head.1 > fed.1))
            && let Ok(found) = read_history(&service, lineage, after).await
        {
            fed = Some((lineage, found.reached));
            service.recent.append(found);
        } else {
            fed = head;
            service.recent.restart(head);
        }
        sleep_until(began + FEED_INTERVAL_MIN).await;
    }
}

/// Reads the next changes after a revision from the disk.
async fn read_history(
    service: &Service,
    lineage: Lineage,
    after: Revision,
) -> Result<EntryChanges, ServiceError> {
    let reader = service.clone();
    let read = move || {
        Ok(reader.read_copy(&reader.node.published(), |copy| {
            if copy.lineage() == lineage { copy.changes(after) } else { Ok(None) }
        }))
    };
    let found = local::on_other_thread(&service.feed_readers, read).await??;
    found.filter(|found| !found.has_restore).ok_or_else(cursor_lost)
}

impl StrongWatcher {
    /// Waits for the next event.
    async fn next(&mut self) -> Result<FeedEvent, ServiceError> {
        if let Some(listing) = self.listing.take() {
            return self.list(listing).await;
        }
        let mut before = None;
        loop {
            check_current(&self.service)?;
            let (changes, reached) = self.take().await?;
            if !changes.is_empty() || Instant::now() >= self.next_bookmark {
                self.next_bookmark = Instant::now() + BOOKMARK_INTERVAL;
                return Ok(FeedEvent::Revisions(changes, Some(reached)));
            }
            // A read of the disk may end before the newest revision.
            if before.replace(reached) == Some(reached) {
                let _no_change = timeout_at(self.next_bookmark, self.subscription.wake.notified()).await;
            }
        }
    }

    /// Returns the next changes, and the revision up to which they are complete.
    async fn take(&self) -> Result<(Vec<Arc<EntryChange>>, Revision), ServiceError> {
        let after = match self.subscription.take(self.lineage) {
            Ok(taken) => return Ok(taken),
            Err(after) => after,
        };
        let EntryChanges { changes, reached, .. } = read_history(&self.service, self.lineage, after).await?;
        self.subscription.advance(reached);
        let selected = changes.into_iter().filter(|change| is_selected(&self.selection, change));
        Ok((selected.map(Arc::new).collect(), reached))
    }

    /// Reports the next keys of the snapshot. The last ones come with the first bookmark.
    async fn list(&mut self, listing: FirstListing) -> Result<FeedEvent, ServiceError> {
        check_current(&self.service)?;
        if Instant::now() >= listing.deadline {
            let detail = "the client has not read all keys within 10 minutes: watch fewer keys";
            return Err(ServiceError::new(Code::Overloaded, detail));
        }
        let Selection { bucket, prefix } = (*self.selection).clone();
        let query =
            Query { prefix, values: true, limit: LIMIT_MAX, after: listing.after, ..Query::default() };
        let (service, published) = (self.service.clone(), listing.published.clone());
        let read = move || {
            Ok(service.read_copy(&published, |copy| Ok((copy.list(&bucket, &query)?, copy.revision()))))
        };
        let (page, revision) = local::on_other_thread(&self.service.listings, read).await??;
        let change = |ListedEntry { key, entry, .. }| {
            let bucket = self.selection.bucket.clone();
            Arc::new(EntryChange { revision: entry.revision, bucket, key, entry: Some(entry) })
        };
        let changes = page.keys.into_iter().map(change).collect();
        self.listing = page.next.map(|next| FirstListing { after: Some(next), ..listing });
        Ok(FeedEvent::Revisions(changes, self.listing.is_none().then_some(revision)))
    }
}
