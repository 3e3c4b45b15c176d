//! The subscriptions of one connection: SUBSCRIBE, UNSUBSCRIBE, their forms for patterns and for
//! shard channels, and the messages that follow.

use crate::auth::{Caller, Right};
use crate::node::channels::{Channels, Delivery, SubscriberInbox, Topic};
use crate::service::Service;
use meridian_core::base::name::{Bucket, KEY_BYTES_MAX};
use meridian_redis::channels::{self, CHANNELS};
use meridian_redis::command::Command;
use meridian_redis::error::Error;
use meridian_redis::reply::Reply;
use meridian_redis::terms::Terms;
use meridian_redis::{events, glob};
use std::collections::BTreeSet;
use std::future::pending;
use std::mem;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Maximum time for which a confirmation holds up the invalidations behind it.
const CACHE_WAIT_MAX: Duration = Duration::from_millis(500);

/// The subscriptions of a connection. Dropping them ends them.
#[derive(Default)]
pub(super) struct Subscriptions {
    topics: BTreeSet<Topic>,
    /// Their numbers, by [`TopicKind`].
    counts: [usize; 3],
    /// Set by the first subscription.
    receiver: Option<(Arc<Channels>, Arc<SubscriberInbox>)>,
    /// The time of the first change that the peers may not know.
    unsettled_since: Option<Instant>,
    /// True if the client tracks keys.
    pub(super) has_cache: bool,
}

/// The kinds of subscriptions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TopicKind {
    Channel,
    Pattern,
    Shard,
}

impl TopicKind {
    /// Returns the kind that the name of a command implies.
    fn of_command(name: &str) -> TopicKind {
        match name {
            "psubscribe" | "punsubscribe" => TopicKind::Pattern,
            "ssubscribe" | "sunsubscribe" => TopicKind::Shard,
            _ => TopicKind::Channel,
        }
    }

    fn of(topic: &Topic) -> TopicKind {
        match channels::outer_name(&topic.name) {
            _ if topic.is_pattern => TopicKind::Pattern,
            (_, true) => TopicKind::Shard,
            (_, false) => TopicKind::Channel,
        }
    }

    fn topic(self, name: &[u8]) -> Result<Topic, Error> {
        let inner = channels::inner_name(name, self == TopicKind::Shard)?;
        Ok(Topic { is_pattern: self == TopicKind::Pattern, name: inner.into() })
    }
}

impl Subscriptions {
    /// Runs a command that subscribes. Returns a confirmation for each name, or an error.
    pub(super) fn subscribe(
        &mut self,
        service: &Service,
        caller: &Caller,
        terms: &Arc<Terms>,
        command: &Command,
    ) -> Vec<Reply> {
        let (kind, names) = (TopicKind::of_command(command.spec().name), &command.words()[1..]);
        let topics =
            names.iter().map(|name| check(caller, terms, kind, name).and_then(|()| kind.topic(name)));
        let topics = match topics.collect::<Result<Vec<_>, _>>() {
            Ok(topics) => topics,
            Err(error) => return vec![error.into()],
        };
        let (channels, inbox) =
            self.receiver.get_or_insert_with(|| (service.node.channels().clone(), Arc::default())).clone();
        let mut replies = Vec::new();
        for (topic, name) in topics.into_iter().zip(names) {
            if let Err(error) = channels.subscribe(&topic, &inbox, terms) {
                replies.push(Reply::error(format!("ERR {error}")));
                break;
            }
            self.counts[kind as usize] += usize::from(self.topics.insert(topic));
            replies.push(self.confirmation(command, Reply::bulk(name.clone())));
        }
        self.unsettled_since.get_or_insert_with(Instant::now);
        // The home may have changed since its last check.
        channels.set_home(service.home());
        replies
    }

    /// Runs a command that ends some subscriptions of a kind, or all if it has no names. Returns
    /// the confirmations. The messages that [wait](Subscriptions::take_all) go before them.
    pub(super) fn unsubscribe(&mut self, command: &Command) -> Vec<Reply> {
        let kind = TopicKind::of_command(command.spec().name);
        let mut names = command.words()[1..].to_vec();
        if names.is_empty() {
            let topics = self.topics.iter().filter(|topic| TopicKind::of(topic) == kind);
            names.extend(topics.map(|topic| channels::outer_name(&topic.name).0.to_vec()));
        }
        let mut confirmations = Vec::new();
        for name in names {
            if let Ok(topic) = kind.topic(&name)
                && self.topics.remove(&topic)
                && let Some((channels, inbox)) = &self.receiver
            {
                channels.unsubscribe(&topic, inbox);
                self.counts[kind as usize] -= 1;
                self.unsettled_since.get_or_insert_with(Instant::now);
            }
            confirmations.push(self.confirmation(command, Reply::Bulk(name)));
        }
        if confirmations.is_empty() {
            confirmations.push(self.confirmation(command, Reply::Null));
        }
        confirmations
    }

    /// Returns the reply for one name. Shard channels are counted apart from the other kinds.
    fn confirmation(&self, command: &Command, name: Reply) -> Reply {
        let (command, shard) = (command.spec().name, self.count_of(TopicKind::Shard));
        let count =
            if TopicKind::of_command(command) == TopicKind::Shard { shard } else { self.count() - shard };
        Reply::Push(vec![Reply::bulk(command), name, Reply::count(count)])
    }

    /// Takes the messages that have arrived.
    pub(super) fn take_all(&mut self) -> Vec<Reply> {
        std::iter::from_fn(|| self.receiver.as_ref()?.1.take()).map(|delivery| message(&delivery)).collect()
    }

    /// Ends all subscriptions, and drops the messages that wait.
    pub(super) fn reset(&mut self) {
        let Some((channels, inbox)) = &mut self.receiver else { return };
        if !self.topics.is_empty() {
            self.unsettled_since.get_or_insert_with(Instant::now);
        }
        mem::take(&mut self.topics).iter().for_each(|topic| channels.unsubscribe(topic, inbox));
        *inbox = Arc::default();
        self.counts = [0; 3];
    }

    /// Waits a limited time until the peers know the changes so far. The client must get no
    /// confirmation before, and no later command may run. The changes of a pipeline share one wait.
    pub(super) async fn settle(&mut self) {
        if let (Some(since), Some((channels, _))) = (self.unsettled_since, &self.receiver) {
            let confirmed = Box::pin(channels.confirmed());
            if self.has_cache {
                let _peer_is_slow = timeout_at(since + CACHE_WAIT_MAX, confirmed).await;
            } else {
                confirmed.await;
            }
        }
        self.unsettled_since = None;
    }

    /// True if the peers may not know the last change.
    pub(super) fn is_unsettled(&self) -> bool {
        self.unsettled_since.is_some()
    }

    /// Returns the number of all subscriptions.
    pub(super) fn count(&self) -> usize {
        self.topics.len()
    }

    /// Returns the number of those of a kind.
    pub(super) fn count_of(&self, kind: TopicKind) -> usize {
        self.counts[kind as usize]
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

/// True if a command subscribes to something that may get keyspace events.
pub(super) fn wants_events(command: &Command) -> bool {
    let kind = TopicKind::of_command(command.spec().name);
    kind != TopicKind::Shard
        && command.words()[1..].iter().any(|name| events::may_get_events(name, kind == TopicKind::Pattern))
}

/// Checks the length of a name, and that the caller may read all channels that it stands for. On
/// the channels of events, any reader may subscribe: each message is checked.
fn check(caller: &Caller, terms: &Terms, kind: TopicKind, name: &[u8]) -> Result<(), Error> {
    if name.len() > KEY_BYTES_MAX {
        return Err(format!("ERR a channel or pattern has at most {KEY_BYTES_MAX} bytes").into());
    } else if name.starts_with(events::CHANNEL_START) && terms.reads != 0 && kind != TopicKind::Shard {
        return Ok(());
    }
    let bucket = Bucket::of_database(CHANNELS);
    let start = if kind == TopicKind::Pattern { glob::prefix(name) } else { name };
    caller.may(Right::Read(&bucket, start)).map_err(|denial| format!("NOPERM {denial}").into())
}

fn message(delivery: &Delivery) -> Reply {
    let publication = delivery.publication();
    let (channel, is_shard) = channels::outer_name(&publication.channel);
    let mut parts = match &delivery.pattern {
        Some(pattern) => vec![Reply::bulk("pmessage"), Reply::bulk(&**pattern)],
        None => vec![Reply::bulk(if is_shard { "smessage" } else { "message" })],
    };
    parts.extend([Reply::bulk(channel), Reply::bulk(&*publication.payload)]);
    Reply::Push(parts)
}
