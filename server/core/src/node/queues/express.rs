//! Express deltas: those for which a home has waited in vain.
//!
//! On a full link, the answers to ordinary pulls come after all other data. So the home sends a
//! holder what it lacks, or fetches it, in the lane of the queue databases. Its polls follow its
//! deltas in that lane, so what an answer lacks is not on its way from the home.
//!
//! The next portion goes only when the last one is applied. So nothing piles up on a slow link, or
//! before a replica that needs a repair. Ordinary pulls make up for a portion that is lost.

use crate::base::id::{Dot, NodeId};
use crate::causal::version_vector::VersionVector;
use crate::node::clients::condition::Condition;
use alloc::collections::{BTreeMap, BTreeSet};

/// The portions that are under way between a home and the other holders.
#[derive(Clone, Debug, Default)]
pub(crate) struct Express {
    /// The last delta that each holder was sent.
    pushed: BTreeMap<NodeId, Dot>,
    /// The holders that were asked, until their answer is applied.
    asked: BTreeSet<NodeId>,
}

impl Express {
    /// True if a holder that has reported `has` is to be sent a portion.
    pub(crate) fn is_push_due(&self, until: &Condition, holder: NodeId, has: &VersionVector) -> bool {
        matches!(until, Condition::Copied(wanted, _) if !has.includes(wanted))
            && self.pushed.get(&holder).is_none_or(|last| has.covers(*last))
    }

    /// Takes note of the last delta of a portion for a holder.
    pub(crate) fn note_pushed(&mut self, holder: NodeId, last: Dot) {
        self.pushed.insert(holder, last);
    }

    /// Returns true if a holder that has more is to be asked for a portion, and counts it as asked.
    pub(crate) fn begin_pull(&mut self, until: &Condition, holder: NodeId) -> bool {
        matches!(until, Condition::Newest(_)) && self.asked.insert(holder)
    }

    /// Takes note that a holder's portion is applied.
    pub(crate) fn end_pull(&mut self, holder: NodeId) {
        self.asked.remove(&holder);
    }
}
