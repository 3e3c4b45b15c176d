//! The record of all strong requests, with each attempt and its answer.

use meridian_core::base::id::RequestId;
use meridian_core::cluster::coordinator::Lineage;
use meridian_core::strong::{Revision, StrongAnswer, StrongCall, StrongError};
use std::collections::BTreeMap;
use std::fmt;

/// All requests.
#[derive(Default)]
pub(super) struct Calls {
    pub(super) all: Vec<RecordedCall>,
    /// The attempts without an answer: the index of the request, and of the attempt.
    pub(super) open: BTreeMap<RequestId, (usize, usize)>,
}

/// A request. It has several attempts only if it has an idempotency key.
#[derive(Debug)]
pub(super) struct RecordedCall {
    /// The client; `None` for the requests at the end of a run.
    pub(super) client: Option<usize>,
    pub(super) call: StrongCall,
    /// The time of the first attempt.
    pub(super) began_us: u64,
    pub(super) attempts: Vec<CallAttempt>,
}

/// A request that was sent to one node.
#[derive(Debug)]
pub(super) struct CallAttempt {
    pub(super) id: RequestId,
    /// The node, and its run.
    pub(super) to: (usize, u32),
    pub(super) began_us: u64,
    pub(super) is_cancelled: bool,
    pub(super) end: Option<CallEnd>,
}

/// The answer to an attempt.
#[derive(Debug)]
pub(super) struct CallEnd {
    pub(super) at_us: u64,
    /// The lineage of the node; `None` if it changed in the turn that answered.
    pub(super) lineage: Option<Lineage>,
    pub(super) answer: StrongAnswer,
}

impl RecordedCall {
    /// Returns the answers that a majority of a lineage has confirmed, each with its revision.
    pub(super) fn confirmed(&self, lineage: Lineage) -> impl Iterator<Item = (Revision, &CallEnd)> {
        let ends = self.attempts.iter().filter_map(|attempt| attempt.end.as_ref());
        let ends = ends.filter(move |end| end.lineage == Some(lineage));
        ends.filter_map(|end| Some((end.answer.revision?, end)))
    }

    /// True if no answer tells the client whether a lineage has applied the request.
    pub(super) fn is_unknown(&self, lineage: Lineage) -> bool {
        let is_unknown = |attempt: &CallAttempt| {
            let Some(CallEnd { lineage: of, answer, .. }) = &attempt.end else { return true };
            // A node sends a request with a key to one leader after the other.
            let is_of_other = *of != Some(lineage) && answer.revision.is_some();
            matches!(answer.result, Err(StrongError::OutcomeUnknown | StrongError::KeyExpired))
                || is_of_other && (of.is_none() || self.call.key.is_some())
        };
        self.attempts.iter().any(is_unknown) && !self.confirmed(lineage).any(|(_, end)| end.is_final())
    }
}

impl CallEnd {
    /// True if the request has run, so that each retry must get this answer.
    pub(super) fn is_final(&self) -> bool {
        matches!(self.answer.result, Ok(_) | Err(StrongError::ConditionFailed(_)))
    }
}

/// Statistics of the strong keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StrongFigures {
    /// Answers that a majority has confirmed.
    pub answers: u64,
    /// Answers that were repeated for an idempotency key.
    pub repeated: u64,
    /// Answers with an unknown outcome.
    pub unknown: u64,
    /// Refusals for lack of a majority.
    pub refused: u64,
    /// Refusals at a limit.
    pub limited: u64,
    /// Locks that were acquired.
    pub locks: u64,
    /// Items that were taken.
    pub takes: u64,
    /// Leases that ran out with keys or items.
    pub expired: u64,
    /// Changes that were read from an older cursor.
    pub watched: u64,
    /// Whole copies that were installed.
    pub copies: u64,
    /// Recoveries of a store.
    pub recoveries: u64,
    /// Damaged copies that nodes have reported.
    pub damaged: u64,
    /// Handovers to a named leader under load.
    pub handovers: u64,
    /// Regions and leaders that were cut off at the end, and not missed.
    pub outages: u64,
}

impl StrongFigures {
    /// Returns all counts, each with its description.
    pub fn counts(mut self) -> [(u64, &'static str); 14] {
        self.named().map(|(count, name)| (*count, name))
    }

    pub(in crate::sim) fn add(&mut self, other: StrongFigures) {
        self.named().into_iter().zip(other.counts()).for_each(|((sum, _), (more, _))| *sum += more);
    }

    fn named(&mut self) -> [(&mut u64, &'static str); 14] {
        [
            (&mut self.answers, "answers"),
            (&mut self.repeated, "repeated"),
            (&mut self.unknown, "unknown"),
            (&mut self.refused, "without a majority"),
            (&mut self.limited, "at a limit"),
            (&mut self.locks, "locks"),
            (&mut self.takes, "items taken"),
            (&mut self.expired, "leases run out"),
            (&mut self.watched, "watched changes"),
            (&mut self.copies, "whole copies"),
            (&mut self.recoveries, "recoveries"),
            (&mut self.damaged, "damaged copies"),
            (&mut self.handovers, "handovers"),
            (&mut self.outages, "outages survived"),
        ]
    }
}

impl fmt::Display for StrongFigures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.counts().map(|(count, name)| format!("{count} {name}")).join(", "))
    }
}
