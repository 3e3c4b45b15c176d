//! Channels and patterns, and a table with a value for each of them.

use meridian_redis::{channels, events, glob};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

/// Maximum size of the channel names that have subscribers at one node, in bytes. Each counts 64
/// bytes more. A further subscription is refused.
const CHANNELS_BYTES_MAX: usize = 16 << 20;
/// Approximate memory of a channel besides its name, in bytes.
const CHANNEL_OVERHEAD_BYTES: usize = 64;
/// Maximum bytes of the patterns that have subscribers at one node. Each publication is compared
/// with all of them. A further subscription is refused.
const PATTERNS_BYTES_MAX: usize = 128 << 10;

/// A channel or a pattern.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Topic {
    /// True if the name is a pattern.
    pub is_pattern: bool,
    /// The name.
    pub name: Arc<[u8]>,
}

/// The error of a subscription beyond the limits of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many subscriptions at this node: unsubscribe from some, or use another node")]
pub struct TooManyTopics;

/// The topics of one node, each with a value.
#[derive(Default)]
pub(super) struct Topics<T> {
    /// The channels, then the patterns.
    kinds: [BTreeMap<Arc<[u8]>, T>; 2],
    bytes: [usize; 2],
}

impl Topic {
    fn kind(&self) -> usize {
        self.is_pattern.into()
    }

    fn cost(&self) -> usize {
        self.name.len() + if self.is_pattern { 1 } else { CHANNEL_OVERHEAD_BYTES }
    }
}

impl<T: Default> Topics<T> {
    /// Returns the value of a topic, and adds the topic if it is new.
    pub(super) fn entry(&mut self, topic: &Topic) -> Result<&mut T, TooManyTopics> {
        if self.get(topic).is_none() {
            let bytes = self.bytes[topic.kind()] + topic.cost();
            if bytes > [CHANNELS_BYTES_MAX, PATTERNS_BYTES_MAX][topic.kind()] {
                return Err(TooManyTopics);
            }
            self.bytes[topic.kind()] = bytes;
        }
        Ok(self.kinds[topic.kind()].entry(topic.name.clone()).or_default())
    }

    pub(super) fn remove(&mut self, topic: &Topic) {
        if self.kinds[topic.kind()].remove(&topic.name).is_some() {
            self.bytes[topic.kind()] -= topic.cost();
        }
    }

    pub(super) fn get(&self, topic: &Topic) -> Option<&T> {
        self.kinds[topic.kind()].get(&topic.name)
    }

    pub(super) fn of_channel(&self, channel: &[u8]) -> Option<&T> {
        self.kinds[0].get(channel)
    }

    pub(super) fn of_kind(&self, is_pattern: bool) -> &BTreeMap<Arc<[u8]>, T> {
        &self.kinds[usize::from(is_pattern)]
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (Topic, &T)> {
        [false, true].into_iter().flat_map(|is_pattern| {
            let named = self.of_kind(is_pattern).iter();
            named.map(move |(name, value)| (Topic { is_pattern, name: name.clone() }, value))
        })
    }

    /// Iterates over the values of the topics that may get keyspace events.
    pub(super) fn of_events(&self) -> impl Iterator<Item = &T> {
        let named =
            self.kinds[0].range::<[u8], _>((Bound::Included(events::CHANNEL_START), Bound::Unbounded));
        let named = named.take_while(|(name, _)| name.starts_with(events::CHANNEL_START));
        let named = named.filter(|(name, _)| events::may_get_events(name, false));
        named
            .chain(self.kinds[1].iter().filter(|(pattern, _)| events::may_get_events(pattern, true)))
            .map(|(_, value)| value)
    }

    /// Returns the value of a channel, and those of the patterns that match it.
    pub(super) fn matching<'a>(
        &'a self,
        channel: &[u8],
    ) -> impl Iterator<Item = (Option<&'a Arc<[u8]>>, &'a T)> {
        let (_, is_shard) = channels::outer_name(channel);
        let patterns =
            self.kinds[1].iter().filter(move |(pattern, _)| !is_shard && glob::matches(pattern, channel));
        let named = self.of_channel(channel).map(|value| (None, value));
        named.into_iter().chain(patterns.map(|(pattern, value)| (Some(pattern), value)))
    }
}
