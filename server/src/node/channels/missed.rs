//! The record from which a node tells a peer the publications that the peer has missed.
//!
//! Publications are numbered, and a peer gets its own in order. So it has missed one if a channel
//! of its subscribers has a later number than the last publication that it got.

use meridian_core::base::codec::{self, DecodeError, Encode, Reader};
use meridian_core::base::id::OriginId;
use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

/// Maximum bytes of each of the two generations of channels. At the limit the older one is
/// forgotten. A peer that may have missed one of its channels closes all subscribers of that time.
const GENERATION_BYTES_MAX: usize = 2 << 20;
/// Approximate memory of a channel besides its name, in bytes.
const CHANNEL_OVERHEAD_BYTES: usize = 64;

/// The last publication of a peer that has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastArrival {
    /// The run of the peer.
    pub run: OriginId,
    /// The number of the publication; 0 if none has arrived.
    pub number: u64,
}

/// The channels on which a node has published after some publication.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LaterChannels {
    /// Each channel, and the age of its last publication in milliseconds. `None` stands for the
    /// channels that the node has forgotten.
    pub ages: Vec<(Option<Arc<[u8]>>, u64)>,
}

/// The last publication of this run on each channel.
#[derive(Default)]
pub(super) struct PublishedChannels {
    young: BTreeMap<Arc<[u8]>, PublishedAt>,
    young_bytes: usize,
    old: BTreeMap<Arc<[u8]>, PublishedAt>,
    /// The last publication of all, the last one in `old`, and the last forgotten one.
    last: PublishedAt,
    last_old: PublishedAt,
    last_forgotten: PublishedAt,
}

#[derive(Clone, Copy, Default)]
struct PublishedAt {
    number: u64,
    mono_ms: u64,
}

/// The publications of one peer that have arrived.
#[derive(Default)]
pub(super) struct Arrivals {
    last: LastArrival,
    /// The publication after which some may be missing, until the peer is asked.
    doubt: Option<LastArrival>,
    /// The same from the question to its answer, with the number of the sender that has asked.
    asked: Option<(LastArrival, u64)>,
}

impl Default for LastArrival {
    fn default() -> Self {
        LastArrival { run: OriginId(0), number: 0 }
    }
}

impl PublishedChannels {
    /// Records the next publication.
    pub(super) fn record(&mut self, channel: &[u8], mono_ms: u64) {
        let published = PublishedAt { number: self.last.number + 1, mono_ms };
        if let Some(known) = self.young.get_mut(channel) {
            *known = published;
        } else {
            if self.young_bytes >= GENERATION_BYTES_MAX {
                self.old = mem::take(&mut self.young);
                self.young_bytes = 0;
                self.last_forgotten = mem::replace(&mut self.last_old, self.last);
            }
            self.young_bytes += channel.len() + CHANNEL_OVERHEAD_BYTES;
            self.young.insert(channel.into(), published);
        }
        self.last = published;
    }

    /// Returns the channels of the publications with a higher number.
    pub(super) fn after(&self, number: u64, now_ms: u64) -> LaterChannels {
        let named = self.old.iter().chain(&self.young).map(|(channel, at)| (Some(channel), at));
        let later = named.chain([(None, &self.last_forgotten)]).filter(|(_, at)| at.number > number);
        LaterChannels {
            ages: later.map(|(channel, at)| (channel.cloned(), now_ms.saturating_sub(at.mono_ms))).collect(),
        }
    }
}

impl Arrivals {
    /// Records a publication, which names the one that was sent before it. Returns true if that
    /// has not arrived.
    pub(super) fn record(&mut self, arrived: LastArrival, previous: u64) -> bool {
        let has_gap = previous > if arrived.run == self.last.run { self.last.number } else { 0 };
        if has_gap {
            self.doubt.get_or_insert(self.last);
        }
        self.last = arrived;
        has_gap
    }

    /// Records a new connection. Without subscribers nobody has missed anything.
    pub(super) fn reconnect(&mut self, has_subscribers: bool) {
        let oldest = self.asked.take().map(|(question, _)| question).or(self.doubt).unwrap_or(self.last);
        self.doubt = has_subscribers.then_some(oldest);
    }

    /// Returns the next question for the peer, unless one is unanswered.
    pub(super) fn ask(&mut self, sender: u64) -> Option<LastArrival> {
        let question = self.doubt.take_if(|_| self.asked.is_none())?;
        self.asked = Some((question, sender));
        Some(question)
    }

    /// Ends the question of a sender, and returns it.
    pub(super) fn record_answer(&mut self, sender: u64) -> Option<LastArrival> {
        self.asked.take_if(|(_, asker)| *asker == sender).map(|(question, _)| question)
    }

    /// Leaves the unanswered question of a sender that has ended to another one.
    pub(super) fn withdraw(&mut self, sender: u64) {
        self.doubt = self.record_answer(sender).or(self.doubt);
    }
}

impl Encode for LaterChannels {
    fn encode(&self, out: &mut Vec<u8>) {
        codec::put_varint(out, self.ages.len() as u64);
        for (channel, age_ms) in &self.ages {
            codec::put_option(out, channel.as_deref(), codec::put_bytes);
            codec::put_varint(out, *age_ms);
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut later = LaterChannels::default();
        for _ in 0..input.count(2)? {
            later.ages.push((input.option(|input| Ok(input.bytes()?.into()))?, input.varint()?));
        }
        Ok(later)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forgotten_channel_is_reported_only_to_a_peer_that_may_have_missed_it() {
        let mut published = PublishedChannels::default();
        published.record(b"first", 10);
        let long = |number: u8| vec![number; GENERATION_BYTES_MAX];
        (1..=3).for_each(|number| published.record(&long(number), 20));
        let after = |number| {
            let ages = published.after(number, 100).ages.into_iter();
            ages.map(|(channel, age_ms)| (channel.map(|name| name[0]), age_ms)).collect::<Vec<_>>()
        };
        assert_eq!(after(0), [(Some(2), 80), (Some(3), 80), (None, 80)]);
        assert_eq!(after(2), [(Some(2), 80), (Some(3), 80)]);
        assert_eq!(after(4), []);
    }

    #[test]
    fn a_gap_is_asked_about_until_an_answer_has_come() {
        let at = |number| LastArrival { run: OriginId(7), number };
        let mut arrivals = Arrivals::default();
        assert!(!arrivals.record(at(3), 0) && !arrivals.record(at(5), 3));
        assert_eq!(arrivals.ask(1), None);
        assert!(arrivals.record(at(9), 8));
        assert_eq!([arrivals.ask(1), arrivals.ask(1)], [Some(at(5)), None]);
        arrivals.reconnect(true);
        assert_eq!(arrivals.ask(1), Some(at(5)), "the answer was lost with the connection");
        arrivals.record_answer(1);
        arrivals.reconnect(true);
        assert_eq!(arrivals.ask(1), Some(at(9)));
        arrivals.withdraw(2);
        assert_eq!(arrivals.ask(3), None);
        arrivals.withdraw(1);
        assert_eq!(arrivals.ask(3), Some(at(9)), "another stream takes the question over");
    }
}
