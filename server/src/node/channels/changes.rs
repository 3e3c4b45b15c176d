//! The changes of a node's subscriptions, as its peers get them.

use super::topics::{Topic, Topics};
use meridian_core::base::codec::{self, DecodeError, Encode, Reader};
use std::collections::BTreeSet;

/// Maximum bytes of the changed topics that wait for a peer. Beyond it the peer gets all topics.
const UNTOLD_BYTES_MAX: usize = 4 << 20;

/// New numbers of subscribers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicChanges {
    /// The number of changes that the sender has made. The receiver confirms it.
    pub version: u64,
    /// True if the topics that are left out have no subscribers.
    pub is_whole: bool,
    /// The topics with their numbers. Those with 0 come first.
    pub counts: Vec<(Topic, u32)>,
}

/// The changes that one peer does not know.
#[derive(Default)]
pub(super) struct Untold {
    topics: BTreeSet<Topic>,
    bytes: usize,
    is_whole: bool,
    /// The version that the peer has confirmed.
    pub(super) confirmed: u64,
}

impl Untold {
    /// Creates the state for a peer that knows nothing.
    pub(super) fn new(has_topics: bool, version: u64) -> Untold {
        Untold { is_whole: has_topics, confirmed: if has_topics { 0 } else { version }, ..Untold::default() }
    }

    pub(super) fn add(&mut self, topic: &Topic) {
        if !self.is_whole && self.topics.insert(topic.clone()) {
            self.bytes += size_of::<Topic>() + topic.name.len();
        }
        if self.bytes > UNTOLD_BYTES_MAX {
            *self = Untold { is_whole: true, confirmed: self.confirmed, ..Untold::default() };
        }
    }

    /// Takes the changes. `count` returns the number of subscribers in a value.
    pub(super) fn take<T: Default>(
        &mut self,
        version: u64,
        own: &Topics<T>,
        count: impl Fn(&T) -> u32,
    ) -> TopicChanges {
        let emptied = Untold { confirmed: self.confirmed, ..Untold::default() };
        let Untold { topics, is_whole, .. } = std::mem::replace(self, emptied);
        let counts: Vec<_> = if is_whole {
            own.all().map(|(topic, value)| (topic, count(value))).collect()
        } else {
            let counted = topics.into_iter().map(|topic| (topic.clone(), own.get(&topic).map_or(0, &count)));
            let (ended, kept): (Vec<_>, Vec<_>) = counted.partition(|(_, count)| *count == 0);
            [ended, kept].concat()
        };
        TopicChanges { version, is_whole, counts }
    }
}

impl Encode for TopicChanges {
    fn encode(&self, out: &mut Vec<u8>) {
        codec::put_varint(out, self.version);
        out.push(self.is_whole.into());
        codec::put_varint(out, self.counts.len() as u64);
        for (topic, count) in &self.counts {
            out.push(topic.is_pattern.into());
            codec::put_bytes(out, &topic.name);
            codec::put_varint(out, (*count).into());
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut changes =
            TopicChanges { version: input.varint()?, is_whole: input.flag()?, counts: Vec::new() };
        for _ in 0..input.count(3)? {
            let topic = Topic { is_pattern: input.flag()?, name: input.bytes()?.into() };
            changes.counts.push((topic, u32::try_from(input.varint()?).map_err(|_| DecodeError::Number)?));
        }
        Ok(changes)
    }
}
