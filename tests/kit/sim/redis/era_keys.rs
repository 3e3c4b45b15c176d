//! The judge of the answers about the keys of one era.

use super::super::plan::SECOND;
use super::chain::{Chain, HomeName, Sight};
use meridian_core::base::id::Dot;
use std::collections::BTreeSet;

/// Time to live of a lock, and the part of it that a home loses by rounding and by its clock.
pub(super) const LOCK_US: u64 = 6 * SECOND;
const SKEW_US: u64 = SECOND / 100;

/// The answers about the keys of one era.
#[derive(Default)]
pub(super) struct EraKeys {
    /// The number with which the keys end.
    pub(super) number: usize,
    pub(super) chain: Chain,
    /// The writes of the chain whose reply a holder must hand out, and none has yet.
    pub(super) unkept: BTreeSet<usize>,
    /// The writes that make a key permanent which a read without them has seen expire.
    pub(super) refuted: BTreeSet<usize>,
    /// The last delta of the last round that was answered.
    pub(super) answered: Option<Dot>,
    /// The tasks whose push was answered, those that were taken, and those that a client has got.
    pub(super) owed: BTreeSet<u64>,
    pub(super) taken: BTreeSet<u64>,
    pub(super) given: BTreeSet<u64>,
    /// The numbers that clients have got.
    pub(super) numbers: BTreeSet<i64>,
    /// The entries that the group has delivered, and those that were acknowledged.
    pub(super) delivered: BTreeSet<Vec<u8>>,
    pub(super) acknowledged: BTreeSet<Vec<u8>>,
    /// The holder of the lock, and the time of its request.
    pub(super) lock: Option<(u64, u64)>,
    /// The last key that was written with a short life.
    pub(super) brief: u64,
}

/// The content of an answer.
pub(super) enum RequestResult {
    /// The task, its number, and its place in the chain.
    Pushed(u64, i64, Sight),
    /// The holder, and the time of the request.
    Locked(u64, u64),
    Taken(u64),
    /// The chain, and a task or a permanent key that the read lacks.
    Read(Sight, Option<String>),
    /// The id of the entry that the group has delivered, and a delivered one that is not pending.
    Delivered(Vec<u8>, Option<Vec<u8>>),
}

impl EraKeys {
    pub(super) fn judge(
        &mut self,
        home: HomeName,
        has_rounds: bool,
        has_sound_clocks: bool,
        result: &RequestResult,
    ) -> Result<(), String> {
        if let (RequestResult::Read(sight, _) | RequestResult::Pushed(_, _, sight), true) =
            (result, has_rounds)
            && let Some(write) =
                self.chain.answer(*sight, Some(home))?.iter().find(|write| self.unkept.contains(write))
        {
            return Err(format!("shows the write {write}, whose reply no holder has kept"));
        }
        match result {
            RequestResult::Read(_, Some(lost)) => Err(format!("has lost {lost}")),
            RequestResult::Taken(task) if has_rounds && !self.given.insert(*task) => {
                Err(format!("gives the task {task} to a second client"))
            }
            RequestResult::Read(..) | RequestResult::Taken(_) => Ok(()),
            // Ids and cursors of an earlier home that merge late are ordered by the clocks.
            RequestResult::Delivered(..) if !has_rounds && !has_sound_clocks => Ok(()),
            RequestResult::Delivered(_, Some(id)) => {
                Err(format!("has lost the pending entry {}", id.escape_ascii()))
            }
            RequestResult::Delivered(id, None) if !self.delivered.insert(id.clone()) => {
                Err(format!("delivers the entry {} twice", id.escape_ascii()))
            }
            RequestResult::Delivered(..) => Ok(()),
            RequestResult::Pushed(_, _, sight)
                if sight.last().is_some_and(|it| self.refuted.contains(&it)) =>
            {
                Err("keeps a key that a read has seen expire".into())
            }
            RequestResult::Pushed(task, number, _) => {
                self.owed.insert(*task);
                let is_new = self.numbers.insert(*number);
                is_new.then_some(()).ok_or_else(|| format!("gives the number {number} to a second task"))
            }
            &RequestResult::Locked(holder, at_us) => {
                let former = self.lock;
                // Answers may arrive in another order than their grants.
                self.lock = former.filter(|(_, since_us)| *since_us > at_us).or(Some((holder, at_us)));
                match former {
                    Some((other, since_us))
                        if at_us.abs_diff(since_us) + SKEW_US < LOCK_US && has_sound_clocks =>
                    {
                        Err(format!("gives the lock to {holder}, which {other} has held since {since_us} us"))
                    }
                    _ => Ok(()),
                }
            }
        }
    }
}
