//! The calls of peers that do not reach the leader. This node forwards them like those of its own
//! clients.

use super::request::StrongAnswer;
use super::waiters::ReplyAddress;
use super::wire::Verdict;
use crate::base::id::RequestId;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The first id of a relayed call. The ids of clients' calls are lower.
const FIRST_ID: u64 = 1 << 62;

/// The unanswered calls of peers, by their ids in this node's forwarder, which limits their number.
#[derive(Clone, Debug, Default)]
pub(super) struct RelayedCalls {
    addresses: BTreeMap<RequestId, ReplyAddress>,
    count: u64,
}

impl RelayedCalls {
    /// Returns the id under which a peer's call is forwarded.
    pub(super) fn add(&mut self, address: ReplyAddress) -> RequestId {
        let id = RequestId(FIRST_ID + self.count);
        self.count += 1;
        self.addresses.insert(id, address);
        id
    }

    /// Returns the ids of some calls.
    pub(super) fn find(&self, is_meant: impl Fn(&ReplyAddress) -> bool) -> Vec<RequestId> {
        self.addresses.iter().filter(|(_, address)| is_meant(address)).map(|(id, _)| *id).collect()
    }

    /// Takes the answers for peers out of the forwarder's answers.
    pub(super) fn take_answered(
        &mut self,
        answers: &mut Vec<(RequestId, StrongAnswer)>,
    ) -> Vec<(ReplyAddress, Verdict)> {
        let relayed: Vec<_> = answers.extract_if(.., |(id, _)| self.addresses.contains_key(id)).collect();
        let verdict = |(id, answer)| Some((self.addresses.remove(&id)?, Verdict::Answered(answer)));
        relayed.into_iter().filter_map(verdict).collect()
    }
}
