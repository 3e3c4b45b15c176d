//! The sorted set: members with scores, read in the order of the scores.
//!
//! A member is stored like a [plain](super::plain) number in a map: **its score is its register
//! plus its slots.** So it merges like one.
//!
//! - Of concurrent scores the later one wins. If all keep the highest, or all the lowest, that one
//!   wins.
//! - Increments add up. A new score and a removal reset those that they have seen.
//! - An increment that no decimal can hold, or of a long member, sets the score instead.
//! - Scores are 64-bit floats. Increments are decimals with 17 places, up to ±9 × 10¹⁸, so their
//!   sum does not depend on the order in which they arrive.

mod member;
mod ranking;
mod read;
mod write;

pub(crate) use member::{members_from, score, scores_by_floor, winner};
pub use ranking::Ranking;
pub use read::SortedPage;
pub(crate) use read::{page, rank, whole};
pub(crate) use write::{present, update};

use super::set::{SetChange, SetOp};
use crate::value::score::{Keep, Score};
use alloc::vec::Vec;

/// One operation on a sorted set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SortedOp {
    /// Gives a member a score, unless the rule keeps the present one.
    Score(Vec<u8>, Score, Option<Keep>),
    /// Adds a number to the score of a member, as a decimal. A new member begins at 0.
    Increment(Vec<u8>, Score),
    /// Adds the amount that takes a member to this score.
    Advance(Vec<u8>, Score),
    /// Removes a member.
    Remove(Vec<u8>),
    /// Removes all members.
    Clear,
    /// Removes the members from one rank up to another, if it is the only operation of its write
    /// and a [wipe](crate::store::wipes) can do that. Otherwise it does nothing.
    WipeRanks(u64, u64),
}

/// The result of a write to a sorted set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SortedChange {
    /// The numbers of members that were added and removed.
    pub change: SetChange,
    /// The score afterwards, if the write is one operation that sets or increments it.
    pub score: Option<Score>,
}

/// A member with its score.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scored {
    /// The member.
    pub member: Vec<u8>,
    /// Its score.
    pub score: Score,
}

impl SortedOp {
    /// Returns the member that the operation names.
    pub fn member(&self) -> Option<&[u8]> {
        match self {
            SortedOp::Score(member, ..)
            | SortedOp::Increment(member, _)
            | SortedOp::Advance(member, _)
            | SortedOp::Remove(member) => Some(member),
            SortedOp::Clear | SortedOp::WipeRanks(..) => None,
        }
    }

    /// Converts removals from a set. Returns `None` if an operation adds members.
    pub fn of_removals(ops: &[SetOp]) -> Option<Vec<SortedOp>> {
        let mut all = Vec::new();
        for op in ops {
            match op {
                SetOp::Add(_) => return None,
                SetOp::Remove(members) => {
                    all.extend(members.iter().map(|it| SortedOp::Remove(it.as_bytes().into())));
                }
                SetOp::Clear => all.push(SortedOp::Clear),
            }
        }
        Some(all)
    }
}
