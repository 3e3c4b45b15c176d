//! A holder's promise to support one run as the home.
//!
//! - A holder forgets its promise when it stops. So it gives none for a while after its start.
//! - Only a complete replica promises, and only to a run that knows the same holders.
//! - A majority of earlier holders may have promised another run until this replica was complete.
//!   So for a while after that, only a home can renew: it shows that there is no other one.

use crate::base::id::NodeId;
use crate::base::planted::{Bug, Planted};
use crate::message::promise::PromiseRequest;

/// Time for which a promise binds, in milliseconds.
pub(super) const PROMISE_MS: u64 = 3_000;
/// Time after a request for which a home relies on the promises, in milliseconds. A candidate gives
/// up after as long. The rest of a promise allows for clocks that differ.
pub(super) const TENURE_MS: u64 = PROMISE_MS - 1_000;

/// The state of a holder.
#[derive(Clone, Debug, Default)]
pub(super) struct Promiser {
    /// The time of the first look, in milliseconds.
    started_ms: Option<u64>,
    /// The epoch of the holders for which the replica is complete, and the time since which it is.
    complete: Option<(u64, u64)>,
    given: Option<GivenPromise>,
}

/// A promise that a holder has given.
#[derive(Clone, Copy, Debug)]
pub(super) struct GivenPromise {
    pub(super) to: NodeId,
    /// The latest request that it answers.
    pub(super) request: PromiseRequest,
    until_ms: u64,
}

impl Promiser {
    /// Takes note of the holders for which the replica is complete; `None` if it is not.
    pub(super) fn look(&mut self, complete_for: Option<u64>, now_ms: u64) {
        self.started_ms.get_or_insert(now_ms);
        if self.complete.map(|(since, _)| since) != complete_for {
            self.complete = complete_for.map(|since| (since, now_ms));
        }
    }

    /// True in the time after a start, or after a change of the holders, in which no new home gets
    /// a promise.
    pub(super) fn is_quiet(&self, now_ms: u64) -> bool {
        self.complete.map(|(_, ms)| ms).or(self.started_ms).is_some_and(|ms| now_ms < ms + PROMISE_MS)
    }

    /// Returns the promise that binds this holder.
    pub(super) fn given(&self, now_ms: u64) -> Option<GivenPromise> {
        self.given.filter(|given| now_ms < given.until_ms)
    }

    /// Promises, if the rules allow it. `is_alone` is true if the cluster has no other data node.
    pub(super) fn promise(
        &mut self,
        to: NodeId,
        request: PromiseRequest,
        now_ms: u64,
        is_alone: bool,
        planted: Planted,
    ) -> bool {
        let Some((since, complete_ms)) = self.complete else { return false };
        let quiet_since_ms = if request.is_home { self.started_ms.unwrap_or(now_ms) } else { complete_ms };
        let is_quiet =
            now_ms < quiet_since_ms + PROMISE_MS && !is_alone && !planted.has(Bug::PromiseAfterStart);
        let given = self.given(now_ms).map(|given| given.request);
        let is_bound = given.is_some_and(|given| given.run != request.run) && !planted.has(Bug::PromiseToTwo);
        if since != request.holders_since || is_quiet || is_bound {
            return false;
        }
        let is_later = |given: &PromiseRequest| given.run == request.run && given.asked_ms > request.asked_ms;
        let request = given.filter(is_later).unwrap_or(request);
        self.given = Some(GivenPromise { to, request, until_ms: now_ms + PROMISE_MS });
        true
    }

    /// Takes a promise back, unless its run has asked again since. Returns true if none is left.
    pub(super) fn release(&mut self, request: PromiseRequest, now_ms: u64) -> bool {
        self.given
            .take_if(|given| given.request.run == request.run && given.request.asked_ms <= request.asked_ms);
        self.given(now_ms).is_none()
    }
}
