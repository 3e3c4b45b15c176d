//! Samples of the votes on queue databases, and the check of their row.

use super::samples;
use super::values::whole;
use meridian_core::base::codec::Encode as _;
use meridian_core::base::id::{OriginId, ShardId};
use meridian_core::message::queue_round::{
    HomeTerm, KeptReply, QueueRound, QueueRoundId, StoredVote, VoteCluster, VoteMessage, VotePurpose,
    VoteQuestion, VoteScope, VoteWeight,
};
use std::sync::Arc;

const RUN: OriginId = OriginId(0xa);
const TERM: HomeTerm = HomeTerm { rule: (1 << 50, 7), number: 300, run: RUN };
const ID: QueueRoundId = QueueRoundId { term: TERM, number: 70_000 };
const CLUSTER: VoteCluster = VoteCluster { founder: RUN, recovery: (1 << 50, OriginId(u64::MAX)) };

/// Returns an open round, and one that is applied.
fn rounds() -> [Arc<QueueRound>; 2] {
    let delta = samples::deltas().swap_remove(0);
    let applied = QueueRound { id: ID, base: delta.past(), ..QueueRound::default() };
    let replies = vec![KeptReply { id: u64::MAX, bytes: b"job".to_vec() }];
    [QueueRound { deltas: vec![delta.into()], replies, ..applied.clone() }, applied].map(Arc::new)
}

/// Returns a message for each purpose.
pub(super) fn messages() -> [VoteMessage; 3] {
    let [open, applied] = rounds();
    let question = VoteQuestion { run: RUN, asked_ms: 1 << 40 };
    let scope = VoteScope { cluster: CLUSTER, holders_since: 7, majority_since: 3 };
    [
        (Some(open), VotePurpose::Ask { question, wants_deltas: true }),
        (None, VotePurpose::Answer { question, waiting: ID, weight: VoteWeight::Counts }),
        (Some(applied), VotePurpose::Applied),
    ]
    .map(|(round, purpose)| VoteMessage {
        shard: ShardId(200),
        scope,
        term: TERM,
        accepted: ID,
        round,
        purpose,
    })
}

pub(super) fn rows() -> Vec<Vec<u8>> {
    let vote = |(round, copied_at)| StoredVote { cluster: CLUSTER, term: TERM, round, copied_at }.to_bytes();
    rounds().into_iter().zip([None, Some((0, 7))]).map(vote).collect()
}

pub(super) fn row(bytes: &[u8]) -> bool {
    whole::<StoredVote>(bytes).is_some()
}
