//! The checker `holders`, for one lineage. In true time:
//!
//! - A lease does not end while its guard holds, unless its client ends it. That includes the
//!   leases that a recovery has inherited.
//! - The guards of a lock do not overlap, and their tokens rise.
//!
//! The replay in `revisions` gives an item to a second taker only after a release or the end of its
//! lease.

use super::calls::{RecordedCall, StrongFigures};
use super::clients::lock_of;
use super::ledger::Ledger;
use super::revisions::EndedLeases;
use meridian_core::base::name::Key;
use meridian_core::cluster::coordinator::Lineage;
use meridian_core::strong::{KeyAction, LeaseId, Precondition, Revision, StrongReply, StrongRequest};
use std::collections::BTreeMap;

/// Checks the leases and the locks of a lineage.
pub(super) fn check(
    lineage: Lineage,
    ledger: &Ledger,
    calls: &[RecordedCall],
    ended: &EndedLeases,
    figures: &mut StrongFigures,
) -> Result<(), String> {
    let guarded = guarded_until(lineage, ledger, calls);
    for (lease, (revision, ended_us)) in ended {
        if let Some(until_us) = guarded.get(lease).filter(|until_us| *until_us > ended_us) {
            return Err(format!(
                "{lease:?} has ended at {ended_us} us, but its guard holds until {until_us} us"
            ));
        }
        let has_keys = |keys: &super::model::Entries| keys.values().any(|entry| entry.lease == Some(*lease));
        figures.expired +=
            u64::from(ledger.line(revision.saturating_sub(1)).is_some_and(|line| has_keys(&line.keys)));
    }
    let unlocked = unlocked_at(calls);
    let mut guards: Vec<(&Key, u64, u64, Revision)> = Vec::new();
    for recorded in calls {
        let Some((lock, lease)) = lock_of(&recorded.call.request) else { continue };
        let granted = recorded.confirmed(lineage).filter(|(_, end)| end.answer.result.is_ok());
        let Some((token, end)) = granted.min_by_key(|(_, end)| end.at_us) else { continue };
        let until_us = guarded.get(&lease).copied().unwrap_or(0);
        let until_us = until_us.min(unlocked.get(&(lock, token)).copied().unwrap_or(u64::MAX));
        if end.at_us < until_us && token > ledger.first {
            guards.push((lock, end.at_us, until_us, token));
        }
    }
    figures.locks += guards.len() as u64;
    guards.sort_unstable();
    for (one, next) in guards.iter().zip(guards.iter().skip(1)).filter(|(one, next)| one.0 == next.0) {
        if next.1 < one.2 || next.3 <= one.3 {
            return Err(format!(
                "guards overlap, or tokens fall (lock, from, until, token): {one:?}, {next:?}"
            ));
        }
    }
    Ok(())
}

/// Returns for each lease the time at which its guard is lost, or its client begins to end it.
fn guarded_until(lineage: Lineage, ledger: &Ledger, calls: &[RecordedCall]) -> BTreeMap<LeaseId, u64> {
    let began_us = ledger.line(ledger.first).map_or(0, |line| line.seen_us);
    let mut guarded: BTreeMap<LeaseId, u64> = BTreeMap::new();
    for recorded in calls {
        let inherited = ledger.parent.into_iter().flat_map(|(parent, last)| {
            recorded
                .confirmed(parent)
                .filter(move |(revision, end)| *revision <= last && end.at_us < began_us)
        });
        for (_, end) in recorded.confirmed(lineage).chain(inherited) {
            if let Ok(StrongReply::Lease { id, ttl_ms }) = end.answer.result {
                let until_us = guarded.entry(id).or_default();
                // The clock of a leader may run fast by a hundredth.
                *until_us = (recorded.began_us + ttl_ms * 990).max(*until_us);
            }
        }
    }
    for recorded in calls {
        if let StrongRequest::Revoke(lease) = recorded.call.request {
            guarded.entry(lease).and_modify(|until_us| *until_us = recorded.began_us.min(*until_us));
        }
    }
    guarded
}

/// Returns for each lock and token the time at which its client begins to unlock.
fn unlocked_at(calls: &[RecordedCall]) -> BTreeMap<(&Key, Revision), u64> {
    let mut unlocked = BTreeMap::new();
    for recorded in calls {
        if let StrongRequest::Transaction(operations) = &recorded.call.request
            && let (KeyAction::Delete, Precondition::Revision(token)) =
                (&operations[0].action, operations[0].precondition)
        {
            unlocked.entry((&operations[0].key, token)).or_insert(recorded.began_us);
        }
    }
    unlocked
}
