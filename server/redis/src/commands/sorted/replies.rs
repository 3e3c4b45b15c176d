//! The forms in which commands return members.

use crate::reply::Reply;
use meridian_core::types::sorted::Scored;

pub(super) fn pair(Scored { member, score }: Scored) -> (Reply, Reply) {
    (Reply::Bulk(member), Reply::double(score.get()))
}

pub(super) fn members(members: Vec<Scored>, with_scores: bool) -> Reply {
    if with_scores {
        Reply::Pairs(members.into_iter().map(pair).collect())
    } else {
        Reply::Array(members.into_iter().map(|scored| Reply::Bulk(scored.member)).collect())
    }
}
