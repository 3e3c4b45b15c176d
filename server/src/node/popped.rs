//! The replies that a home keeps for a while: to pops and scripts, and at each holder of a queue
//! database to all writes.
//!
//! Such a reply may have the only copy of its element. If the home or its link fails while the
//! reply is under way, the client's node asks for it again.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Time for which a reply is kept, in milliseconds. A node notices a failed link after 3 s.
pub(crate) const KEPT_MS: u64 = 15_000;
/// Maximum bytes of all replies. Beyond it the oldest go, and are lost if their link fails.
const BYTES_MAX: usize = 32 << 20;
/// Bytes that a reply counts beside its content.
const ENTRY_BYTES: usize = 128;

/// The encoded replies of the last seconds.
#[derive(Default)]
pub struct PoppedReplies(Mutex<KeptReplies>);

#[derive(Default)]
struct KeptReplies {
    by_id: HashMap<u64, Vec<u8>>,
    /// The id, the time and the bytes of each reply, the oldest first.
    order: VecDeque<(u64, u64, usize)>,
    bytes: usize,
}

impl PoppedReplies {
    /// Keeps a reply unless it is kept already, and forgets old ones.
    pub(crate) fn keep(&self, id: u64, mut reply: Vec<u8>, now_ms: u64) {
        reply.shrink_to_fit();
        let (bytes, mut kept) = (ENTRY_BYTES + reply.capacity(), self.lock());
        if bytes <= BYTES_MAX / 2
            && let Entry::Vacant(place) = kept.by_id.entry(id)
        {
            place.insert(reply);
            kept.order.push_back((id, now_ms, bytes));
            kept.bytes += bytes;
            kept.forget_old(now_ms);
        }
    }

    /// Returns a reply, if its job has ended and it is still kept.
    pub(crate) fn get(&self, id: u64) -> Option<Vec<u8>> {
        self.lock().by_id.get(&id).cloned()
    }

    /// Frees the replies for which no node will ask any more.
    pub(crate) fn forget_old(&self, now_ms: u64) {
        self.lock().forget_old(now_ms);
    }

    fn lock(&self) -> MutexGuard<'_, KeptReplies> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl KeptReplies {
    fn forget_old(&mut self, now_ms: u64) {
        while let Some((id, _, bytes)) =
            self.order.pop_front_if(|(_, at_ms, _)| *at_ms + KEPT_MS < now_ms || self.bytes > BYTES_MAX)
        {
            self.by_id.remove(&id);
            self.bytes -= bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_go_when_they_are_old_or_too_many() {
        let (popped, ids) = (PoppedReplies::default(), [0, 1, 2]);
        ids.into_iter().for_each(|id| popped.keep(id, vec![0; BYTES_MAX / 3], id));
        assert_eq!(ids.map(|id| popped.get(id).is_some()), [false, true, true]);
        popped.forget_old(KEPT_MS + 2);
        assert_eq!(ids.map(|id| popped.get(id).is_some()), [false, false, true]);
    }
}
