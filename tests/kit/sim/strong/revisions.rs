//! The checker `revisions`, for one lineage:
//!
//! - A replay in order of revision gives every answer.
//! - No answer lacks a revision that some copy had before its request began.
//! - Each change of a key comes from one request, or from the end of a lease. A request that was
//!   refused makes none, and no request makes two.
//! - All attempts of a request get the same answer.

use super::calls::{CallEnd, RecordedCall};
use super::ledger::Ledger;
use super::model::{self, Edits};
use super::plan::StrongPlan;
use meridian_core::cluster::coordinator::Lineage;
use meridian_core::strong::{LeaseId, Precondition, Revision, StrongError, StrongReply, StrongRequest};
use std::collections::{BTreeMap, BTreeSet};

/// The leases that have ended, each with the first revision and the first time that showed it.
pub(super) type EndedLeases = BTreeMap<LeaseId, (Revision, u64)>;

/// The replay of one lineage.
struct Replay<'a> {
    lineage: Lineage,
    ledger: &'a Ledger,
    plan: &'a StrongPlan,
    has_other_lineage: bool,
    /// The revisions that answered requests must have made.
    made: BTreeSet<Revision>,
    /// The revisions that answered requests may have made: a second delete gets the same answer.
    explained: BTreeSet<Revision>,
    ended: EndedLeases,
    /// The last revision at which each lease was used.
    used: BTreeMap<LeaseId, Revision>,
}

/// Checks all answers and revisions of a lineage.
pub(super) fn check(
    lineage: Lineage,
    ledgers: &BTreeMap<Lineage, Ledger>,
    calls: &[RecordedCall],
    plan: &StrongPlan,
) -> Result<EndedLeases, String> {
    let (ledger, has_other_lineage) = (&ledgers[&lineage], ledgers.len() > 1);
    let (made, explained, ended, used) = Default::default();
    let mut replay = Replay { lineage, ledger, plan, has_other_lineage, made, explained, ended, used };
    for recorded in calls {
        replay.check_call(recorded).map_err(|what| format!("{what}: {recorded:?}"))?;
    }
    let mut unknown: Vec<_> = calls.iter().filter(|recorded| recorded.is_unknown(lineage)).collect();
    // A request without a condition could also have made a later revision, so it is tried last.
    unknown.sort_by_key(|recorded| match &recorded.call.request {
        StrongRequest::Transaction(operations) => operations[0].precondition == Precondition::None,
        _ => true,
    });
    for revision in ledger.first + 1..=ledger.last() {
        replay.explain(revision, &mut unknown)?;
    }
    for (lease, (ended, _)) in &replay.ended {
        if let Some(used) = replay.used.get(lease).filter(|used| *used >= ended) {
            return Err(format!("{lease:?} has ended at revision {ended}, and is in use at {used}"));
        }
    }
    Ok(replay.ended)
}

impl Replay<'_> {
    fn check_call(&mut self, recorded: &RecordedCall) -> Result<(), String> {
        let mut first = None;
        for (revision, end) in recorded.confirmed(self.lineage) {
            if revision > self.ledger.first
                && self.ledger.line(revision).is_none_or(|line| line.seen_us > end.at_us)
            {
                return Err(format!("revision {revision} is answered before any copy has it"));
            }
            if self.ledger.line(revision + 1).is_some_and(|next| next.seen_us < recorded.began_us)
                && !self.is_inherited(revision, end)
            {
                return Err(format!("the answer is stale: revision {} was there before", revision + 1));
            }
            if !end.is_final() {
                self.check_refusal(recorded, revision, end)?;
            } else if first.is_none() {
                self.check_result(recorded, revision, end)?;
                first = Some((revision, &end.answer.result));
            } else if first != Some((revision, &end.answer.result)) {
                return Err("a retry gets another answer".into());
            }
        }
        Ok(())
    }

    /// True if an answer was stored before the recovery that began this lineage.
    fn is_inherited(&self, revision: Revision, end: &CallEnd) -> bool {
        end.answer.is_repeated && revision < self.ledger.first
    }

    /// Checks that a request has either made its revision, or has changed nothing at it.
    fn check_result(
        &mut self,
        recorded: &RecordedCall,
        revision: Revision,
        end: &CallEnd,
    ) -> Result<(), String> {
        let (request, result) = (&recorded.call.request, &end.answer.result);
        let Some(line) = self.ledger.line(revision).filter(|_| revision > self.ledger.first) else {
            return Ok(());
        };
        let only_sees = model::gives(&line.keys, revision + 1, request, result, &Edits::new());
        let before = self.ledger.keys(revision - 1);
        let makes =
            line.seen_us >= recorded.began_us && model::gives(before, revision, request, result, &line.edits);
        if makes {
            self.explained.insert(revision);
        }
        if !only_sees && !makes {
            return Err(format!("the answer does not follow from {before:?} and {:?}", line.edits));
        }
        if !only_sees && !self.made.insert(revision) {
            return Err(format!("another request has made revision {revision} too"));
        }
        match (request, result, model::lease_of(request)) {
            (StrongRequest::Renew(lease), ..) if lease.0 < self.ledger.first.min(self.lineage.recoveries) => {
                return Err("a lease is renewed after a recovery".into());
            }
            (StrongRequest::Revoke(lease), ..) => self.end(*lease, revision, end.at_us),
            (_, Ok(StrongReply::Lease { id, .. }), _) => self.use_lease(*id, revision),
            (_, Ok(_), Some(lease)) => self.use_lease(lease, revision),
            _ => {}
        }
        Ok(())
    }

    /// Checks that a refusal has a reason.
    fn check_refusal(
        &mut self,
        recorded: &RecordedCall,
        revision: Revision,
        end: &CallEnd,
    ) -> Result<(), String> {
        let lease = model::lease_of(&recorded.call.request);
        let is_write = !recorded.call.request.is_read();
        let has_reason = match (&end.answer.result, lease) {
            // A lease from before a recovery is refused while it runs out.
            (Err(StrongError::LeaseNotFound), Some(lease)) if lease.0 <= self.ledger.first => true,
            (Err(StrongError::LeaseNotFound), Some(lease)) => {
                self.end(lease, revision, end.at_us);
                true
            }
            // The lease of another store may have the id of another client's lease.
            (Err(StrongError::NotOwner), _) => is_write && self.has_other_lineage,
            (Err(StrongError::LeaseFull), Some(lease)) => self.ledger.line(revision).is_none_or(|line| {
                let bound = line.keys.values().filter(|entry| entry.lease == Some(lease));
                bound.count() as u64 >= self.plan.limits.lease_keys_max
            }),
            (Err(StrongError::Full | StrongError::Overloaded), _) => is_write && self.plan.is_tiny,
            (Err(StrongError::KeyExpired), _) => {
                let is_old = end.at_us - recorded.began_us > self.plan.key_window_ms * 900;
                recorded.call.key.is_some() && (self.plan.is_tiny || self.plan.has_wrong_clocks || is_old)
            }
            (Err(StrongError::KeyAhead), _) => {
                // The cluster time lags by the age of reports. A shrunk window may be shorter.
                let is_shrunk = self.plan.key_window_ms / 24 < 60_000;
                recorded.call.key.is_some() && (self.plan.has_wrong_clocks || is_shrunk)
            }
            (Err(StrongError::DiskFull), _) => is_write && self.plan.has_full_disks,
            _ => false,
        };
        if has_reason { Ok(()) } else { Err("the refusal has no reason".into()) }
    }

    /// Finds the cause of a revision that no answer explains: a request with an unknown outcome, or
    /// the end of a lease.
    fn explain(&mut self, revision: Revision, unknown: &mut Vec<&RecordedCall>) -> Result<(), String> {
        let line = self.ledger.line(revision).expect("the revision is in the ledger");
        line.keys.values().filter_map(|entry| entry.lease).for_each(|lease| self.use_lease(lease, revision));
        if line.edits.is_empty() || self.explained.contains(&revision) {
            return Ok(());
        }
        let before = self.ledger.keys(revision - 1);
        let makes = |recorded: &&RecordedCall| {
            recorded.began_us <= line.seen_us
                && model::edits_of(before, revision, &recorded.call.request) == line.edits
        };
        if let Some(position) = unknown.iter().position(makes) {
            unknown.remove(position);
            return Ok(());
        }
        let lease = line.edits.keys().find_map(|key| before.get(key)?.lease);
        let Some(lease) = lease.filter(|lease| model::end_of_lease(before, revision, *lease) == line.edits)
        else {
            return Err(format!(
                "revision {revision} at {} us comes from a request that was refused or applied before: {:?}",
                line.seen_us, line.edits
            ));
        };
        self.end(lease, revision, line.seen_us);
        Ok(())
    }

    /// Takes note that a lease has ended by a revision. A later id names no lease yet.
    fn end(&mut self, lease: LeaseId, revision: Revision, at_us: u64) {
        if lease.0 <= revision {
            let ended = self.ended.entry(lease).or_insert((revision, at_us));
            *ended = (ended.0.min(revision), ended.1.min(at_us));
        }
    }

    fn use_lease(&mut self, lease: LeaseId, revision: Revision) {
        let used = self.used.entry(lease).or_default();
        *used = revision.max(*used);
    }
}
