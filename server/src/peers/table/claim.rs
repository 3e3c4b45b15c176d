//! The claim of this process to its node's name. A peer refuses it while it is connected to another
//! process with that name, such as the original of a copied data directory.

use meridian_core::base::id::NodeId;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Maximum time for which a node waits for a first answer. Then it takes its peers to be down.
const CHECK_TIME_MAX: Duration = Duration::from_secs(1);
/// Time for which a refusal counts unless it is repeated. The peer may have stopped.
const REFUSAL_TIME: Duration = Duration::from_secs(5);
/// Time for which a peer may refuse this process. Then the process stops.
const CONFLICT_TIME_MAX: Duration = Duration::from_secs(5);

/// The verdict of the peers on the name of this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameClaim {
    /// The node has just started, and no member has answered yet.
    Unchecked,
    /// No peer objects.
    Accepted,
    /// A peer is connected to another process with this name.
    Refused,
}

/// The answers of peers to the claim.
pub(in crate::peers) struct ClaimAnswers {
    /// The time of the start, until a peer accepts this process.
    waits_since: Option<Instant>,
    /// The times of the first and the last refusal of each peer.
    refusals: BTreeMap<NodeId, (Instant, Instant)>,
}

impl ClaimAnswers {
    pub(in crate::peers) fn new(knows_members: bool) -> Self {
        ClaimAnswers { waits_since: knows_members.then(Instant::now), refusals: BTreeMap::new() }
    }

    pub(super) fn record_acceptance(&mut self, peer: NodeId) {
        self.waits_since = None;
        self.refusals.remove(&peer);
    }

    /// Returns true if this process must stop.
    pub(in crate::peers) fn record_refusal(&mut self, peer: NodeId) -> bool {
        let now = Instant::now();
        let (first, last) = self.refusals.entry(peer).or_insert((now, now));
        *last = now;
        now - *first >= CONFLICT_TIME_MAX
    }

    /// Forgets old refusals, and returns the result.
    pub(in crate::peers) fn claim(&mut self) -> NameClaim {
        self.refusals.retain(|_, (_, last)| last.elapsed() < REFUSAL_TIME);
        if !self.refusals.is_empty() {
            NameClaim::Refused
        } else if self.waits_since.is_some_and(|since| since.elapsed() < CHECK_TIME_MAX) {
            NameClaim::Unchecked
        } else {
            NameClaim::Accepted
        }
    }
}
