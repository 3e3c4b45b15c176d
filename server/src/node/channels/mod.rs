//! The subscriptions to channels, at this node and at its peers.
//!
//! - A node remembers the number and the time of its last message on each channel. After a new
//!   connection or a gap, the receiver asks for the channels with later messages than its last one.
//!   It closes their subscribers, unless they have subscribed since.

mod inbox;
mod topics;
mod changes;
mod missed;
mod shapes;
pub(crate) mod exchange;

use crate::node::clock;
use arc_swap::ArcSwapOption;
pub use changes::TopicChanges;
use changes::Untold;
use inbox::SharedPublication;
pub use inbox::{Delivery, SubscriberInbox};
use meridian_core::base::id::{Dot, NodeId};
use meridian_core::message::publication::Publication;
use meridian_redis::channels::{self, CHANNELS};
use meridian_redis::terms::Terms;
use missed::{Arrivals, PublishedChannels};
pub use missed::{LastArrival, LaterChannels};
use shapes::ChannelShapes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use topics::Topics;
pub use topics::{TooManyTopics, Topic};

/// Maximum number of peers whose last publications are known. At the limit those that are not
/// connected are forgotten: when one returns, all its publications count as missed.
const ARRIVALS_MAX: usize = 1_024;
/// Maximum time for which a client waits until the peers know its subscriptions.
pub const CONFIRMATION_TIME_MAX: Duration = Duration::from_secs(1);

/// The subscriptions that this node knows.
#[derive(Default)]
pub struct Channels {
    tables: Mutex<Tables>,
    unread_bytes: Arc<AtomicUsize>,
    /// Maximum of `unread_bytes`, once the node has set it. Beyond it the fullest inbox is overrun.
    unread_bytes_max: OnceLock<usize>,
    /// Announces a change of the own subscriptions, or a question for a peer.
    changes: watch::Sender<()>,
    /// Announces that a peer has confirmed changes, or is gone.
    confirmations: watch::Sender<()>,
    home: ArcSwapOption<NodeId>,
    shapes: ChannelShapes,
}

#[derive(Default)]
struct Tables {
    /// The subscribers at this node, by the addresses of their inboxes.
    own: Topics<BTreeMap<usize, Subscriber>>,
    /// The numbers of subscribers at each connected peer, by peer and number of the receiver.
    peers: BTreeMap<(NodeId, u64), Topics<usize>>,
    /// Number of changes of `own`.
    version: u64,
    /// The changes for each connected peer, by peer and number of the sender.
    untold: BTreeMap<(NodeId, u64), Untold>,
    /// Number of senders and receivers so far.
    ends: u64,
    /// The value of [`Channels::publications`].
    counted: u64,
    published: PublishedChannels,
    arrivals: BTreeMap<NodeId, Arrivals>,
}

/// One subscription.
struct Subscriber {
    inbox: Arc<SubscriberInbox>,
    /// The rights of the client.
    terms: Arc<Terms>,
    /// Time of the monotonic clock at which it began, in milliseconds.
    since_ms: u64,
    /// The first version of the own subscriptions that has it.
    version: u64,
}

impl Tables {
    /// Returns the subscriptions of each peer. While one stream replaces another, the newer counts.
    fn of_peers(&self) -> impl Iterator<Item = (NodeId, &Topics<usize>)> {
        let mut later = None;
        let newest_first = self.peers.iter().rev().map(|((peer, _), topics)| (*peer, topics));
        newest_first.filter(move |(peer, _)| later.replace(*peer) != Some(*peer))
    }

    fn arrivals(&mut self, peer: NodeId) -> &mut Arrivals {
        if self.arrivals.len() >= ARRIVALS_MAX {
            self.arrivals.retain(|known, _| self.untold.keys().any(|(connected, _)| connected == known));
        }
        self.arrivals.entry(peer).or_default()
    }
}

impl Channels {
    /// Limits the bytes that wait for all subscribers.
    pub(super) fn set_unread_bytes_max(&self, bytes: usize) {
        self.unread_bytes_max.set(bytes).expect("a node starts once");
    }

    /// Counts the subscriptions that match the channel of a message, at all nodes.
    pub fn receivers(&self, channel: &[u8]) -> usize {
        let mut tables = self.lock();
        tables.counted += 1;
        let own = tables.own.matching(channel).map(|(_, inboxes)| inboxes.len());
        let others =
            tables.of_peers().flat_map(|(_, topics)| topics.matching(channel).map(|(_, count)| count));
        own.sum::<usize>() + others.sum::<usize>()
    }

    /// Records the next publication of this node. Returns the peers that have subscriptions which
    /// match its channel.
    pub fn audience(&self, channel: &[u8]) -> Vec<NodeId> {
        let mut tables = self.lock();
        tables.published.record(channel, clock::mono_ms());
        let peers =
            tables.of_peers().filter(|(_, topics)| topics.matching(channel).any(|(_, count)| *count > 0));
        peers.map(|(peer, _)| peer).collect()
    }

    /// Returns the number of messages whose receivers this node has counted. That happens at
    /// PUBLISH, before the end of its transaction or script.
    pub fn publications(&self) -> u64 {
        self.lock().counted
    }

    /// Returns the number of subscribers of a channel, without those of patterns.
    pub fn subscribers(&self, channel: &[u8]) -> usize {
        let tables = self.lock();
        let elsewhere: usize = tables.of_peers().filter_map(|(_, topics)| topics.of_channel(channel)).sum();
        elsewhere + tables.own.of_channel(channel).map_or(0, BTreeMap::len)
    }

    /// Returns the channels that have subscribers.
    pub fn names(&self) -> Vec<Vec<u8>> {
        self.distinct(false).iter().map(|name| name.to_vec()).collect()
    }

    /// Returns the number of patterns that have subscribers.
    pub fn patterns(&self) -> usize {
        self.distinct(true).len()
    }

    /// True if one of these names looks like a channel that has had a subscriber. Takes no lock.
    pub fn resemble<'a>(&self, names: impl Iterator<Item = &'a Vec<u8>>) -> bool {
        self.shapes.has_any(names)
    }

    /// Returns the number of changes of the subscriptions at this node.
    pub fn version(&self) -> u64 {
        self.lock().version
    }

    /// Adds a subscription.
    ///
    /// # Errors
    /// The topic is new, and the node has too many.
    pub fn subscribe(
        &self,
        topic: &Topic,
        inbox: &Arc<SubscriberInbox>,
        terms: &Arc<Terms>,
    ) -> Result<(), TooManyTopics> {
        let mut tables = self.lock();
        let subscriber = Subscriber {
            inbox: inbox.clone(),
            terms: terms.clone(),
            since_ms: clock::mono_ms(),
            version: tables.version + 1,
        };
        self.shapes.add(&topic.name);
        tables.own.entry(topic)?.entry(Arc::as_ptr(inbox).addr()).or_insert(subscriber);
        self.announce(tables, topic);
        Ok(())
    }

    /// Ends a subscription.
    pub fn unsubscribe(&self, topic: &Topic, inbox: &Arc<SubscriberInbox>) {
        let mut tables = self.lock();
        let Ok(inboxes) = tables.own.entry(topic) else { return };
        inboxes.remove(&Arc::as_ptr(inbox).addr());
        if inboxes.is_empty() {
            tables.own.remove(topic);
        }
        self.announce(tables, topic);
    }

    /// Sets the node at which the subscribers read; `None` if they read here.
    pub fn set_home(&self, home: Option<NodeId>) {
        self.home.store(home.map(Arc::new));
    }

    pub(super) fn home(&self) -> Option<NodeId> {
        self.home.load().as_deref().copied()
    }

    /// Puts a publication into the inboxes of its subscribers at this node.
    pub(super) fn deliver(&self, publication: &Publication) {
        self.deliver_about(publication, CHANNELS, channels::outer_name(&publication.channel).0);
    }

    /// Puts the channel and the payload of a key's event into the inboxes of its subscribers.
    pub fn deliver_event(&self, (channel, payload): (Vec<u8>, Vec<u8>), database: u8, key: &[u8]) {
        self.deliver_about(&Publication { channel: channel.into(), payload: payload.into() }, database, key);
    }

    /// True if a subscriber at this node may get keyspace events.
    pub fn has_event_subscribers(&self) -> bool {
        self.lock().own.of_events().next().is_some()
    }

    /// Closes those subscribers, unless they have subscribed after a time.
    pub fn close_event_subscribers(&self, until_ms: u64) {
        let tables = self.lock();
        let subscribers = tables.own.of_events().flat_map(BTreeMap::values);
        subscribers.filter(|it| it.since_ms <= until_ms).for_each(|it| it.inbox.overrun());
    }

    /// Delivers a publication to the subscribers that may read a key.
    fn deliver_about(&self, publication: &Publication, database: u8, key: &[u8]) {
        let tables = self.lock();
        let matching: Vec<_> = tables.own.matching(&publication.channel).collect();
        let receivers = matching.iter().map(|(_, inboxes)| inboxes.len()).sum();
        let shared =
            Arc::new(SharedPublication::new(publication.clone(), receivers, self.unread_bytes.clone()));
        for (pattern, inboxes) in matching {
            for Subscriber { inbox, .. } in inboxes.values().filter(|it| it.terms.may_read(database, key)) {
                inbox.push(Delivery { pattern: pattern.cloned(), shared: shared.clone() });
            }
        }
        drop(shared);
        if let Some(&bytes_max) = self.unread_bytes_max.get()
            && self.unread_bytes.load(Ordering::Relaxed) > bytes_max
        {
            self.shed(&tables, bytes_max);
        }
    }

    /// Records a publication of a peer, and the number of the one that the peer sent before it.
    pub fn record_arrival(&self, peer: NodeId, id: Dot, previous: u64) {
        let has_gap =
            self.lock().arrivals(peer).record(LastArrival { run: id.origin, number: id.seq }, previous);
        if has_gap {
            self.changes.send_replace(());
        }
    }

    /// Closes the subscribers that have missed a publication of this time. Without a channel, it
    /// may have had any.
    pub(super) fn close_missed(&self, channel: Option<&[u8]>, published_ms: u64) {
        let close = |subscribers: &BTreeMap<usize, Subscriber>| {
            let missed = subscribers.values().filter(|subscriber| subscriber.since_ms <= published_ms);
            missed.for_each(|subscriber| subscriber.inbox.overrun());
        };
        let tables = self.lock();
        match channel {
            Some(channel) => tables.own.matching(channel).for_each(|(_, subscribers)| close(subscribers)),
            None => tables.own.all().for_each(|(_, subscribers)| close(subscribers)),
        }
    }

    /// Overruns the fullest inboxes until a quarter of the memory for all of them is free.
    fn shed(&self, tables: &Tables, bytes_max: usize) {
        let inboxes = tables.own.all().flat_map(|(_, inboxes)| inboxes);
        let by_size: BTreeMap<_, _> =
            inboxes.map(|(address, Subscriber { inbox, .. })| ((inbox.bytes(), *address), inbox)).collect();
        for ((bytes, _), inbox) in by_size.into_iter().rev() {
            if bytes == 0 || self.unread_bytes.load(Ordering::Relaxed) <= bytes_max / 4 * 3 {
                break;
            }
            inbox.overrun();
        }
    }

    fn announce(&self, mut tables: MutexGuard<'_, Tables>, topic: &Topic) {
        tables.version += 1;
        tables.untold.values_mut().for_each(|untold| untold.add(topic));
        drop(tables);
        self.changes.send_replace(());
    }

    fn distinct(&self, is_pattern: bool) -> BTreeSet<Arc<[u8]>> {
        let tables = self.lock();
        let elsewhere = tables.of_peers().flat_map(|(_, topics)| topics.of_kind(is_pattern).keys());
        let names: Vec<_> = tables.own.of_kind(is_pattern).keys().chain(elsewhere).cloned().collect();
        drop(tables);
        names.into_iter().collect()
    }

    fn lock(&self) -> MutexGuard<'_, Tables> {
        self.tables.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
