//! The results of requests on the keys of one bucket. It shares no logic with core.

use meridian_core::base::name::Key;
use meridian_core::query::listing::Query;
use meridian_core::strong::{
    KeyAction, KeyOperation, KeyOutcome, LeaseId, ListedEntry, Precondition, Revision, StrongEntry,
    StrongError, StrongReply, StrongRequest,
};
use std::collections::BTreeMap;

/// All keys at one revision.
pub(super) type Entries = BTreeMap<Key, StrongEntry>;
/// The keys that one revision changes; `None` if it deletes the key.
pub(super) type Edits = BTreeMap<Key, Option<StrongEntry>>;

/// True if a request gives a result, and makes exactly these edits as the revision `next`.
pub(super) fn gives(
    keys: &Entries,
    next: Revision,
    request: &StrongRequest,
    result: &Result<StrongReply, StrongError>,
    edits: &Edits,
) -> bool {
    let is_right = match (request, result) {
        (StrongRequest::Transaction(operations), _) => {
            transact(keys, next, operations).map(|(outcomes, _)| StrongReply::Outcomes(outcomes)) == *result
        }
        (StrongRequest::List { query, .. }, Ok(StrongReply::Page(page))) => {
            let (listed, has_more) = list(keys, query);
            page.keys == listed && page.next.is_some() == has_more
        }
        (StrongRequest::Grant { ttl_ms }, Ok(reply)) => {
            *reply == StrongReply::Lease { id: LeaseId(next), ttl_ms: *ttl_ms }
        }
        (StrongRequest::Renew(lease), Ok(StrongReply::Lease { id, .. })) => lease == id,
        (StrongRequest::Revoke(_), Ok(StrongReply::Revoked)) => true,
        (StrongRequest::Raise(revision), Ok(StrongReply::Outcomes(none))) => {
            none.is_empty() && next > *revision
        }
        _ => false,
    };
    is_right && edits_of(keys, next, request) == *edits
}

/// Returns the edits of a request as the revision `next`.
pub(super) fn edits_of(keys: &Entries, next: Revision, request: &StrongRequest) -> Edits {
    match request {
        StrongRequest::Transaction(operations) => {
            transact(keys, next, operations).map(|(_, edits)| edits).unwrap_or_default()
        }
        StrongRequest::Revoke(lease) => end_of_lease(keys, next, *lease),
        _ => Edits::new(),
    }
}

/// Returns the edits with which a lease ends: its keys are deleted, and its items are released.
pub(super) fn end_of_lease(keys: &Entries, next: Revision, lease: LeaseId) -> Edits {
    let bound = keys.iter().filter(|(_, entry)| entry.lease == Some(lease));
    bound.map(|(key, entry)| (key.clone(), entry.attempts.map(|_| released(entry, next)))).collect()
}

/// Returns the lease that a request needs.
pub(super) fn lease_of(request: &StrongRequest) -> Option<LeaseId> {
    let of_operation = |operation: &KeyOperation| match operation.action {
        KeyAction::Put { lease, .. } => lease,
        KeyAction::Take(lease) => Some(lease),
        _ => None,
    };
    match request {
        StrongRequest::Transaction(operations) => operations.iter().find_map(of_operation),
        StrongRequest::Renew(lease) => Some(*lease),
        _ => None,
    }
}

fn transact(
    keys: &Entries,
    next: Revision,
    operations: &[KeyOperation],
) -> Result<(Vec<KeyOutcome>, Edits), StrongError> {
    let is_false = |operation: &KeyOperation| {
        let revision = keys.get(&operation.key).map(|entry| entry.revision);
        match operation.precondition {
            Precondition::None => false,
            Precondition::Revision(wanted) => revision != Some(wanted),
            Precondition::Exists => revision.is_none(),
            Precondition::Absent => revision.is_some(),
        }
    };
    if let Some(position) = operations.iter().position(is_false) {
        return Err(StrongError::ConditionFailed(position));
    }
    let mut edits = Edits::new();
    let outcomes = operations.iter().map(|operation| operate(keys, next, operation, &mut edits)).collect();
    Ok((outcomes, edits))
}

fn operate(keys: &Entries, next: Revision, operation: &KeyOperation, edits: &mut Edits) -> KeyOutcome {
    let KeyOperation { key, action, .. } = operation;
    let old = keys.get(key);
    let created = |value: &_| StrongEntry {
        value: Clone::clone(value),
        revision: next,
        created: next,
        lease: None,
        attempts: None,
    };
    let queue = [key.as_bytes(), b"/"].concat();
    match action {
        KeyAction::Get => return old.cloned().map_or(KeyOutcome::Missing, KeyOutcome::Found),
        KeyAction::Put { value, lease } => {
            let first = old.map_or(next, |old| old.created);
            edits.insert(key.clone(), Some(StrongEntry { lease: *lease, created: first, ..created(value) }));
        }
        KeyAction::Delete => edits.extend(old.map(|_| (key.clone(), None))),
        KeyAction::Release => edits.extend(old.map(|old| (key.clone(), Some(released(old, next))))),
        KeyAction::Push(value) => {
            let item = Key::new(&[queue, format!("{next:016}").into_bytes()].concat()).expect("a valid key");
            edits.insert(item.clone(), Some(StrongEntry { attempts: Some(0), ..created(value) }));
            return KeyOutcome::Pushed(item);
        }
        KeyAction::PutItem { value, attempts } => {
            let number =
                String::from_utf8_lossy(key.as_bytes()).rsplit('/').next().and_then(|it| it.parse().ok());
            let place = number.expect("the clients name items well");
            edits.insert(
                key.clone(),
                Some(StrongEntry { attempts: Some(*attempts), created: place, ..created(value) }),
            );
        }
        KeyAction::Take(lease) => {
            let is_free = |(item, entry): &(&Key, &StrongEntry)| {
                item.as_bytes().starts_with(&queue) && entry.attempts.is_some() && entry.lease.is_none()
            };
            let oldest = keys.iter().filter(is_free).min_by_key(|(_, entry)| entry.created);
            let Some((item, free)) = oldest else { return KeyOutcome::Missing };
            let attempts = free.attempts.map(|attempts| attempts + 1);
            let taken = StrongEntry { revision: next, lease: Some(*lease), attempts, ..free.clone() };
            edits.insert(item.clone(), Some(taken.clone()));
            return KeyOutcome::Taken(item.clone(), taken);
        }
    }
    KeyOutcome::Done
}

fn released(item: &StrongEntry, next: Revision) -> StrongEntry {
    StrongEntry { revision: next, lease: None, ..item.clone() }
}

/// Returns the first page of a listing with values, and true if more keys follow.
fn list(keys: &Entries, query: &Query) -> (Vec<ListedEntry>, bool) {
    let listed = |(key, entry): (&Key, &StrongEntry)| ListedEntry {
        key: key.clone(),
        entry: entry.clone(),
        value_bytes: entry.value.bytes.len() as u64,
    };
    let mut all: Vec<_> = keys.iter().filter(|(key, _)| key.as_bytes().starts_with(&query.prefix)).collect();
    if query.reverse {
        all.reverse();
    }
    (all.iter().copied().take(query.limit).map(listed).collect(), all.len() > query.limit)
}
