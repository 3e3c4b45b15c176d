//! Both ends of the exchange of subscriptions with a peer. Each lasts as long as its connection.

use super::Channels;
use super::changes::{TopicChanges, Untold};
use super::topics::{TooManyTopics, Topics};
use meridian_core::id::NodeId;
use std::time::Duration;

/// Maximum time for which a client waits until the peers know its subscriptions.
const CONFIRMATION_TIME_MAX: Duration = Duration::from_secs(1);

/// The source of the changes that one peer must get.
pub struct TopicSender<'a> {
    channels: &'a Channels,
    number: u64,
}

/// The destination of one peer's changes. Dropping it forgets the peer's subscriptions.
pub struct TopicReceiver<'a> {
    channels: &'a Channels,
    key: (NodeId, u64),
}

impl Channels {
    /// Begins to collect changes for a peer that has connected.
    pub fn sender(&self) -> TopicSender<'_> {
        let mut tables = self.lock();
        tables.ends += 1;
        let number = tables.ends;
        let untold = Untold::new(tables.own.all().next().is_some(), tables.version);
        tables.untold.insert(number, untold);
        TopicSender { channels: self, number }
    }

    /// Begins to count the subscriptions of a peer.
    pub fn receiver(&self, peer: NodeId) -> TopicReceiver<'_> {
        let mut tables = self.lock();
        tables.ends += 1;
        TopicReceiver { channels: self, key: (peer, tables.ends) }
    }

    /// Waits until all connected peers know the present subscriptions, but at most a second.
    pub async fn confirmed(&self) {
        let version = self.lock().version;
        let mut confirmations = self.confirmations.subscribe();
        let is_known = |(): &()| self.lock().untold.values().all(|untold| untold.confirmed >= version);
        let _late = tokio::time::timeout(CONFIRMATION_TIME_MAX, confirmations.wait_for(is_known)).await;
    }
}

impl TopicSender<'_> {
    /// Waits for changes, and takes them.
    pub async fn next(&self) -> TopicChanges {
        let mut changes = self.channels.changes.subscribe();
        loop {
            if let Some(taken) = self.take() {
                return taken;
            }
            changes.changed().await.expect("the channels have the sender");
        }
    }

    /// Takes note that the peer knows a version.
    pub fn confirm(&self, version: u64) {
        self.channels.lock().untold.entry(self.number).and_modify(|untold| untold.confirmed = version);
        self.channels.confirmations.send_replace(());
    }

    fn take(&self) -> Option<TopicChanges> {
        let tables = &mut *self.channels.lock();
        let untold = tables.untold.get_mut(&self.number)?;
        untold.take(tables.version, &tables.own, |inboxes| inboxes.len().try_into().unwrap_or(u32::MAX))
    }
}

impl Drop for TopicSender<'_> {
    fn drop(&mut self) {
        self.channels.lock().untold.remove(&self.number);
        self.channels.confirmations.send_replace(());
    }
}

impl TopicReceiver<'_> {
    /// Applies changes of the peer.
    ///
    /// # Errors
    /// The peer has more topics than a node may have.
    pub fn apply(&self, changes: &TopicChanges) -> Result<(), TooManyTopics> {
        let mut tables = self.channels.lock();
        let topics = tables.peers.entry(self.key).or_default();
        if changes.is_whole {
            *topics = Topics::default();
        }
        for (topic, count) in &changes.counts {
            match count {
                0 => topics.remove(topic),
                count => *topics.entry(topic)? = *count as usize,
            }
        }
        Ok(())
    }
}

impl Drop for TopicReceiver<'_> {
    fn drop(&mut self) {
        self.channels.lock().peers.remove(&self.key);
    }
}
