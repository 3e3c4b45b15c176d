//! The replies to the pops of other nodes' clients, which a home keeps for a while.
//!
//! Such a reply has the only copy of its element. If the link fails while it is under way, the
//! client's node asks for it again, through a third node.

use crate::service::reply::JobReply;
use crate::service::request::PopId;
use meridian_redis::reply::Reply;
use std::collections::{HashMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Time for which a reply is kept, in milliseconds. A node notices a failed link after 3 s.
const KEPT_MS: u64 = 15_000;
/// Maximum bytes of all replies. Beyond it the oldest go, and are lost if their link fails.
const BYTES_MAX: usize = 32 << 20;
/// Bytes that a reply counts beside its content.
const ENTRY_BYTES: usize = 128;

/// The replies that this node has sent lately.
#[derive(Default)]
pub(in crate::service) struct PoppedReplies(Mutex<KeptReplies>);

#[derive(Default)]
struct KeptReplies {
    by_id: HashMap<PopId, JobReply>,
    /// The id, the time and the bytes of each reply, the oldest first.
    order: VecDeque<(PopId, u64, usize)>,
    bytes: usize,
}

impl PoppedReplies {
    /// Keeps a reply, and forgets old ones.
    pub(in crate::service) fn keep(&self, id: PopId, reply: &JobReply, now_ms: u64) {
        let bytes = ENTRY_BYTES + reply.replies.iter().map(Reply::footprint).sum::<usize>();
        if bytes > BYTES_MAX / 2 {
            return;
        }
        let (reply, mut kept) = (reply.clone(), self.lock());
        kept.by_id.insert(id, reply);
        kept.order.push_back((id, now_ms, bytes));
        kept.bytes += bytes;
        kept.forget_old(now_ms);
    }

    /// Returns a reply, if its job has ended here and it is still kept.
    pub(in crate::service) fn get(&self, id: PopId) -> Option<JobReply> {
        self.lock().by_id.get(&id).cloned()
    }

    /// Frees the replies for which no node will ask any more.
    pub(in crate::service) fn forget_old(&self, now_ms: u64) {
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
        let (popped, ids) = (PoppedReplies::default(), [0, 1, 2].map(PopId));
        let reply = JobReply { replies: vec![Reply::Bulk(vec![0; BYTES_MAX / 3])], written: Vec::new() };
        ids.into_iter().for_each(|id| popped.keep(id, &reply, id.0));
        assert_eq!(ids.map(|id| popped.get(id).is_some()), [false, true, true]);
        popped.forget_old(KEPT_MS + 2);
        assert_eq!(ids.map(|id| popped.get(id).is_some()), [false, false, true]);
    }
}
