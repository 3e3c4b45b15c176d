//! The subscriptions of one connection: SUBSCRIBE, UNSUBSCRIBE, their forms for patterns, and the
//! messages that follow.

use crate::auth::{Caller, Right};
use crate::node::channels::{Channels, Delivery, SubscriberInbox, Topic};
use crate::service::Service;
use meridian_core::base::name::{Bucket, KEY_BYTES_MAX};
use meridian_redis::glob;
use meridian_redis::reply::Reply;
use std::collections::BTreeSet;
use std::future::pending;
use std::mem;
use std::sync::Arc;

/// The subscriptions of a connection. Dropping them ends them.
#[derive(Default)]
pub(super) struct Subscriptions {
    topics: BTreeSet<Topic>,
    /// Number of patterns among them.
    patterns: usize,
    /// Set by the first subscription.
    receiver: Option<(Arc<Channels>, Arc<SubscriberInbox>)>,
    /// True if the peers may not know the last change.
    has_changed: bool,
}

impl Subscriptions {
    /// Subscribes to channels or patterns. Returns a confirmation for each, or an error.
    pub(super) fn subscribe(
        &mut self,
        service: &Service,
        caller: &Caller,
        is_pattern: bool,
        names: &[Vec<u8>],
    ) -> Vec<Reply> {
        if let Err(refusal) = names.iter().try_for_each(|name| check(caller, is_pattern, name)) {
            return vec![refusal];
        }
        let (channels, inbox) =
            self.receiver.get_or_insert_with(|| (service.node.channels().clone(), Arc::default()));
        let kind = if is_pattern { "psubscribe" } else { "subscribe" };
        let mut replies = Vec::new();
        for name in names {
            let topic = Topic { is_pattern, name: name.as_slice().into() };
            if let Err(error) = channels.subscribe(&topic, inbox) {
                replies.push(Reply::error(format!("ERR {error}")));
                break;
            }
            self.patterns += usize::from(self.topics.insert(topic) && is_pattern);
            replies.push(confirmation(kind, Reply::bulk(name.clone()), self.topics.len()));
        }
        self.has_changed = true;
        // The home may have changed since its last check.
        channels.set_home(service.home());
        replies
    }

    /// Ends the subscriptions to some channels or patterns, or to all if there are no names.
    /// Returns the confirmations. The messages that [wait](Subscriptions::take_all) go before them.
    pub(super) fn unsubscribe(&mut self, is_pattern: bool, names: &[Vec<u8>]) -> Vec<Reply> {
        let kind = if is_pattern { "punsubscribe" } else { "unsubscribe" };
        let ended: Vec<Topic> = if names.is_empty() {
            self.topics.iter().filter(|topic| topic.is_pattern == is_pattern).cloned().collect()
        } else {
            names.iter().map(|name| Topic { is_pattern, name: name.as_slice().into() }).collect()
        };
        let mut confirmations = Vec::new();
        for topic in &ended {
            if self.topics.remove(topic)
                && let Some((channels, inbox)) = &self.receiver
            {
                channels.unsubscribe(topic, inbox);
                self.patterns -= usize::from(is_pattern);
                self.has_changed = true;
            }
            confirmations.push(confirmation(kind, Reply::bulk(&*topic.name), self.count()));
        }
        if ended.is_empty() {
            confirmations.push(confirmation(kind, Reply::Null, self.count()));
        }
        confirmations
    }

    /// Takes the messages that have arrived.
    pub(super) fn take_all(&mut self) -> Vec<Reply> {
        std::iter::from_fn(|| self.receiver.as_ref()?.1.take()).map(|delivery| message(&delivery)).collect()
    }

    /// Ends all subscriptions, and drops the messages that wait.
    pub(super) fn reset(&mut self) {
        let Some((channels, inbox)) = &mut self.receiver else { return };
        self.has_changed |= !self.topics.is_empty();
        mem::take(&mut self.topics).iter().for_each(|topic| channels.unsubscribe(topic, inbox));
        *inbox = Arc::default();
        self.patterns = 0;
    }

    /// Waits a limited time until the peers know the changes so far. The client must get no
    /// confirmation before, and no later command may run. The changes of a pipeline share one wait.
    pub(super) async fn settle(&mut self) {
        if self.has_changed
            && let Some((channels, _)) = &self.receiver
        {
            Box::pin(channels.confirmed()).await;
        }
        self.has_changed = false;
    }

    /// True if the peers may not know the last change.
    pub(super) fn is_unsettled(&self) -> bool {
        self.has_changed
    }

    /// Returns the number of channels and patterns.
    pub(super) fn count(&self) -> usize {
        self.topics.len()
    }

    /// Returns the number of patterns.
    pub(super) fn patterns(&self) -> usize {
        self.patterns
    }

    /// Returns the messages that wait, from the first subscription on.
    pub(super) fn inbox(&self) -> Option<Arc<SubscriberInbox>> {
        self.receiver.as_ref().map(|(_, inbox)| inbox.clone())
    }

    /// Waits for the next message. Returns `None` if the connection has lost a message, and must be
    /// closed. Nothing is lost if the future is dropped.
    pub(super) async fn next(&mut self) -> Option<Reply> {
        let Some((_, inbox)) = &self.receiver else { return pending().await };
        while !inbox.is_overrun() {
            if let Some(delivery) = inbox.take() {
                return Some(message(&delivery));
            }
            inbox.changed().await;
        }
        None
    }

    /// Waits until the connection has lost a message, and must be closed.
    pub(super) async fn overrun(&self) {
        let Some((_, inbox)) = &self.receiver else { return pending().await };
        while !inbox.is_overrun() {
            inbox.changed().await;
        }
    }
}

impl Drop for Subscriptions {
    fn drop(&mut self) {
        self.reset();
    }
}

/// Checks the length of a name, and that the caller may read all channels that it stands for.
fn check(caller: &Caller, is_pattern: bool, name: &[u8]) -> Result<(), Reply> {
    if name.len() > KEY_BYTES_MAX {
        return Err(Reply::error(format!("ERR a channel or pattern has at most {KEY_BYTES_MAX} bytes")));
    }
    let bucket = Bucket::of_database(0);
    let start = if is_pattern { glob::prefix(name) } else { name };
    caller.may(Right::Read(&bucket, start)).map_err(|denial| Reply::error(format!("NOPERM {denial}")))
}

fn confirmation(kind: &str, name: Reply, count: usize) -> Reply {
    Reply::Push(vec![Reply::bulk(kind), name, Reply::count(count)])
}

fn message(delivery: &Delivery) -> Reply {
    let publication = delivery.publication();
    let mut parts = match &delivery.pattern {
        Some(pattern) => vec![Reply::bulk("pmessage"), Reply::bulk(&**pattern)],
        None => vec![Reply::bulk("message")],
    };
    parts.extend([Reply::bulk(&*publication.channel), Reply::bulk(&*publication.payload)]);
    Reply::Push(parts)
}
