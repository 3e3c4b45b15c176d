//! Both ends of the exchange of subscriptions with a peer. Each lasts as long as its connection.

use super::changes::{TopicChanges, Untold};
use super::missed::{LastArrival, LaterChannels};
use super::topics::{TooManyTopics, Topics};
use super::{CONFIRMATION_TIME_MAX, Channels};
use crate::node::clock;
use meridian_core::base::id::NodeId;
use std::time::Duration;
use tokio::task::coop::consume_budget;

/// The source of the changes that one peer must get.
pub struct TopicSender<'a> {
    channels: &'a Channels,
    key: (NodeId, u64),
}

/// The destination of one peer's changes. Dropping it forgets the peer's subscriptions.
pub struct TopicReceiver<'a> {
    channels: &'a Channels,
    key: (NodeId, u64),
}

impl Channels {
    /// Begins to collect changes for a peer that has connected.
    pub fn sender(&self, peer: NodeId) -> TopicSender<'_> {
        let mut tables = self.lock();
        tables.ends += 1;
        let key = (peer, tables.ends);
        let has_topics = tables.own.all().next().is_some();
        let untold = Untold::new(has_topics, tables.version);
        tables.untold.insert(key, untold);
        tables.arrivals(peer).reconnect(has_topics);
        TopicSender { channels: self, key }
    }

    /// Begins to count the subscriptions of a peer.
    pub fn receiver(&self, peer: NodeId) -> TopicReceiver<'_> {
        let mut tables = self.lock();
        tables.ends += 1;
        TopicReceiver { channels: self, key: (peer, tables.ends) }
    }

    /// True if one of these channels has a new subscription that a connected peer may not know.
    pub fn has_unconfirmed<'a>(&self, channels: impl Iterator<Item = &'a Vec<u8>>) -> bool {
        let is_new = |since_ms| {
            Duration::from_millis(clock::mono_ms().saturating_sub(since_ms)) < CONFIRMATION_TIME_MAX
        };
        let tables = self.lock();
        let known = tables.untold.values().map(|untold| untold.confirmed).min().unwrap_or(tables.version);
        let subscribed = channels.filter_map(|channel| tables.own.of_channel(channel));
        known < tables.version
            && subscribed
                .flat_map(|subscribers| subscribers.values())
                .any(|it| it.version > known && is_new(it.since_ms))
    }

    /// Waits until all connected peers know the present subscriptions, but at most a second.
    pub async fn confirmed(&self) {
        let version = self.version();
        let mut confirmations = self.confirmations.subscribe();
        let is_known = |(): &()| self.lock().untold.values().all(|untold| untold.confirmed >= version);
        let _late = tokio::time::timeout(CONFIRMATION_TIME_MAX, confirmations.wait_for(is_known)).await;
    }
}

impl TopicSender<'_> {
    /// Waits for changes or for a question about missed publications, and takes them.
    pub async fn next(&self) -> (TopicChanges, Option<LastArrival>) {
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
        self.channels.lock().untold.entry(self.key).and_modify(|untold| untold.confirmed = version);
        self.channels.confirmations.send_replace(());
    }

    /// Takes the answer to a question, and closes the subscribers that have missed a publication.
    pub async fn close_missed(&self, later: LaterChannels) {
        let now_ms = clock::mono_ms();
        for (channel, age_ms) in later.ages {
            self.channels.close_missed(channel.as_deref(), now_ms.saturating_sub(age_ms));
            consume_budget().await;
        }
        self.channels.lock().arrivals(self.key.0).record_answer(self.key.1);
        self.channels.changes.send_replace(());
    }

    fn take(&self) -> Option<(TopicChanges, Option<LastArrival>)> {
        let tables = &mut *self.channels.lock();
        let question = tables.arrivals(self.key.0).ask(self.key.1);
        let untold = tables.untold.get_mut(&self.key)?;
        let changes =
            untold.take(tables.version, &tables.own, |inboxes| inboxes.len().try_into().unwrap_or(u32::MAX));
        (changes.is_whole || !changes.counts.is_empty() || question.is_some()).then_some((changes, question))
    }
}

impl Drop for TopicSender<'_> {
    fn drop(&mut self) {
        let mut tables = self.channels.lock();
        tables.untold.remove(&self.key);
        tables.arrivals(self.key.0).withdraw(self.key.1);
        drop(tables);
        self.channels.changes.send_replace(());
        self.channels.confirmations.send_replace(());
    }
}

impl TopicReceiver<'_> {
    /// Applies changes of the peer. If it asks, returns the channels of the publications `after` a
    /// number. All later publications follow the changes.
    ///
    /// # Errors
    /// The peer has more topics than a node may have.
    pub fn apply(
        &self,
        changes: &TopicChanges,
        after: Option<u64>,
    ) -> Result<Option<LaterChannels>, TooManyTopics> {
        let mut tables = self.channels.lock();
        let topics = tables.peers.entry(self.key).or_default();
        if changes.is_whole {
            *topics = Topics::default();
        }
        for (topic, count) in &changes.counts {
            self.channels.shapes.add(&topic.name);
            match count {
                0 => topics.remove(topic),
                count => *topics.entry(topic)? = *count as usize,
            }
        }
        Ok(after.map(|number| tables.published.after(number, clock::mono_ms())))
    }
}

impl Drop for TopicReceiver<'_> {
    fn drop(&mut self) {
        self.channels.lock().peers.remove(&self.key);
    }
}
