//! The messages with calls that this run has had. A message that comes twice must not apply its
//! writes twice.

use crate::base::id::OriginId;
use alloc::collections::{BTreeMap, BTreeSet};

/// Maximum number of messages that are remembered of one run. Earlier ones count as duplicates.
const NUMBERS_MAX: usize = 256;
/// Time after its last message at which a run is forgotten, in milliseconds. No message is under
/// way for as long.
const FORGET_MS: u64 = 3_600_000;

/// For each run, the time of its last message, and the highest numbers.
#[derive(Clone, Debug, Default)]
pub(super) struct Duplicates(BTreeMap<OriginId, (u64, BTreeSet<u64>)>);

impl Duplicates {
    /// Takes note of a message. Returns true if it has certainly not come before.
    pub(super) fn is_new(&mut self, now_ms: u64, run: OriginId, number: u64) -> bool {
        let (heard_ms, numbers) = self.0.entry(run).or_default();
        *heard_ms = now_ms;
        numbers.insert(number) && (numbers.len() <= NUMBERS_MAX || numbers.pop_first() != Some(number))
    }

    pub(super) fn tick(&mut self, now_ms: u64) {
        self.0.retain(|_, (heard_ms, _)| now_ms < *heard_ms + FORGET_MS);
    }
}
