//! The state machine of the store: the changes that a request makes to keys, queues and leases.
//!
//! Only the leader runs it. Other nodes get the changed rows.

use super::copy;
use super::draft::RoundDraft;
use super::limits::RoundRules;
use super::request::{
    KeyAction, KeyOperation, KeyOutcome, LEASE_TTL_MS, LeaseId, Owner, Revision, StrongEntry, StrongError,
    StrongReply, StrongRequest, StrongValue,
};
use super::rows::{self, LeaseRow};
use crate::base::codec::Encode;
use crate::base::name::{Bucket, Key};
use crate::base::planted::Bug;
use crate::store::storage::StorageError;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// Bytes that count for a key beside its name and value, and for a lease. The leader has each
/// lease in memory.
pub const KEY_BYTES: u64 = 64;
const LEASE_BYTES: u64 = 256;
/// Maximum size of the changes that end a lease, including its taken items, in bytes. They are one
/// revision. Further keys and items are 413 `too_many_operations`.
const LEASE_CHANGES_BYTES_MAX: u64 = 16 << 20;
/// Maximum size of the values that a transaction with several operations reads, in bytes. More is
/// 413 `request_too_large`.
const ANSWER_BYTES_MAX: usize = 4 << 20;
/// Maximum number of queues whose heads are remembered. At the limit all are forgotten.
const HEADS_MAX: usize = 1_024;

/// The reason why a request has no reply.
pub(super) enum Halt {
    Refused(StrongError),
    Storage(StorageError),
}

impl From<StrongError> for Halt {
    fn from(error: StrongError) -> Halt {
        Halt::Refused(error)
    }
}

impl From<StorageError> for Halt {
    fn from(error: StorageError) -> Halt {
        Halt::Storage(error)
    }
}

/// For some queues, a revision before which no item is ready. A take would otherwise step over all
/// deleted rows that the disk has not compacted yet.
pub(super) type QueueHeads = BTreeMap<Vec<u8>, Revision>;

/// The store during one request. After an error the caller rolls the draft back.
pub(super) struct Store<'a, 'b> {
    pub(super) draft: &'a mut RoundDraft<'b>,
    pub(super) heads: &'a mut QueueHeads,
    pub(super) rules: &'a RoundRules,
    /// The client; `None` if it may use all leases.
    pub(super) owner: Option<Owner>,
}

impl Store<'_, '_> {
    /// Runs a request.
    pub(super) fn run(&mut self, request: &StrongRequest) -> Result<StrongReply, Halt> {
        let reply = match request {
            StrongRequest::Transaction(operations) => StrongReply::Outcomes(self.transaction(operations)?),
            StrongRequest::List { bucket, query } => {
                StrongReply::Page(self.draft.read(|area| copy::list(area, bucket, query))?)
            }
            StrongRequest::Grant { ttl_ms } => self.grant(*ttl_ms)?,
            StrongRequest::Renew(id) => self.renew(*id)?,
            StrongRequest::Revoke(id) => {
                if self.own_lease(*id)?.is_some() {
                    self.end_lease(*id)?;
                }
                StrongReply::Revoked
            }
            // A round needs a revision with a change. The executor skips the others.
            StrongRequest::Raise(revision) => {
                StrongRequest::check_raise(*revision)?;
                if self.draft.revision() < *revision {
                    self.draft.write([rows::TOTALS].into(), Some(self.draft.totals.to_bytes()));
                }
                StrongReply::Outcomes(Vec::new())
            }
        };
        let reserve_bytes = if request.may_use_reserve() { self.rules.limits.reserve_bytes() } else { 0 };
        if self.draft.outgrows(self.rules.limits.store_bytes_max.saturating_add(reserve_bytes)) {
            Err(StrongError::Full.into())
        } else {
            Ok(reply)
        }
    }

    fn transaction(&mut self, operations: &[KeyOperation]) -> Result<Vec<KeyOutcome>, Halt> {
        let mut named = BTreeSet::new();
        let is_repeated =
            |operation: &KeyOperation| !named.insert((operation.bucket.clone(), operation.key.clone()));
        if operations.len() > 1
            && let Some(position) = operations.iter().position(is_repeated)
        {
            return Err(StrongError::KeyRepeated(position).into());
        }
        let mut outcomes = Vec::new();
        let mut bytes = 0;
        for (position, operation) in operations.iter().enumerate() {
            let outcome = self.operation(position, operation)?;
            bytes += outcome.footprint();
            if bytes > ANSWER_BYTES_MAX && operations.len() > 1 {
                return Err(StrongError::AnswerTooLarge.into());
            }
            outcomes.push(outcome);
        }
        Ok(outcomes)
    }

    fn operation(&mut self, position: usize, operation: &KeyOperation) -> Result<KeyOutcome, Halt> {
        let KeyOperation { bucket, key, precondition, action } = operation;
        if let Some(lease) = action.lease() {
            self.live_lease(lease)?;
        }
        let old = self.entry(bucket, key)?;
        if !precondition.holds(old.as_ref()) {
            return Err(StrongError::ConditionFailed(position).into());
        }
        let revision = self.draft.next_revision();
        match action {
            KeyAction::Get => return Ok(old.map_or(KeyOutcome::Missing, KeyOutcome::Found)),
            KeyAction::Put { value, lease } => {
                let created = old.as_ref().map_or(revision, |old| old.created);
                let new =
                    StrongEntry { value: value.clone(), revision, created, lease: *lease, attempts: None };
                self.set(bucket, key, old.as_ref(), Some(&new))?;
            }
            KeyAction::Delete if old.is_none() => {}
            KeyAction::Delete => self.set(bucket, key, old.as_ref(), None)?,
            KeyAction::Push(value) => return self.push(bucket, key, value),
            KeyAction::Take(lease) => return self.take(bucket, key, *lease),
            KeyAction::PutItem { value, attempts } => {
                let created =
                    item_number(key).filter(|created| *created < revision).ok_or(StrongError::ItemName)?;
                let item = StrongEntry {
                    value: value.clone(),
                    revision,
                    created,
                    lease: None,
                    attempts: Some(*attempts),
                };
                self.set(bucket, key, old.as_ref(), Some(&item))?;
            }
            KeyAction::Release => match old {
                None => return Err(StrongError::ItemMissing.into()),
                Some(StrongEntry { attempts: None, .. }) => return Err(StrongError::NotAnItem.into()),
                Some(StrongEntry { lease: None, .. }) => {}
                Some(item) => self.release(bucket, key, &item)?,
            },
        }
        Ok(KeyOutcome::Done)
    }

    // -- queues -----------------------------------------------------------------------------------

    fn push(&mut self, bucket: &Bucket, queue: &Key, value: &StrongValue) -> Result<KeyOutcome, Halt> {
        let revision = self.draft.next_revision();
        let key = item_key(queue, revision)?;
        let item =
            StrongEntry { value: value.clone(), revision, created: revision, lease: None, attempts: Some(0) };
        let old = self.entry(bucket, &key)?;
        self.set(bucket, &key, old.as_ref(), Some(&item))?;
        Ok(KeyOutcome::Pushed(key))
    }

    fn take(&mut self, bucket: &Bucket, queue: &Key, lease: LeaseId) -> Result<KeyOutcome, Halt> {
        let prefix = rows::ready_prefix(bucket, queue.as_bytes());
        let head = self.heads.get(&prefix).copied().unwrap_or(0);
        let from = [&prefix[..], &head.to_be_bytes()].concat();
        let mut found = None;
        // The item of a row can be missing after a recovery of a damaged copy.
        self.draft.read(|area| {
            area.scan_sealed(&prefix, &from, &mut |row, _| {
                let created = row.last_chunk().copied().map(u64::from_be_bytes).unwrap_or_default();
                let key = item_key(queue, created).map_err(|_| area.corrupt(row))?;
                let item: Option<StrongEntry> = area.get(&rows::key_row(bucket, key.as_bytes()))?;
                found = item
                    .filter(|item| item.attempts.is_some() && item.lease.is_none())
                    .map(|item| (key, item));
                Ok(if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
            })
        })?;
        if self.heads.len() == HEADS_MAX {
            self.heads.clear();
        }
        let revision = self.draft.next_revision();
        self.heads.insert(prefix, found.as_ref().map_or(revision, |(_, item)| item.created));
        let Some((key, item)) = found else { return Ok(KeyOutcome::Missing) };
        let attempts = item.attempts.map(|attempts| attempts.saturating_add(1));
        let taken = StrongEntry { revision, lease: Some(lease), attempts, ..item.clone() };
        self.set(bucket, &key, Some(&item), Some(&taken))?;
        Ok(KeyOutcome::Taken(key, taken))
    }

    fn release(&mut self, bucket: &Bucket, key: &Key, item: &StrongEntry) -> Result<(), Halt> {
        let released = StrongEntry { revision: self.draft.next_revision(), lease: None, ..item.clone() };
        self.set(bucket, key, Some(item), Some(&released))
    }

    // -- leases -----------------------------------------------------------------------------------

    fn grant(&mut self, ttl_ms: u64) -> Result<StrongReply, Halt> {
        if !LEASE_TTL_MS.contains(&ttl_ms) {
            return Err(StrongError::LeaseTtl.into());
        }
        let id = LeaseId(self.draft.next_revision());
        let lease = LeaseRow { ttl_ms, owner: self.owner, keys: 0, bytes: 0, left_ms: 0 };
        self.draft.write(rows::lease_row(id), Some(lease.to_bytes()));
        self.draft.totals.bytes += LEASE_BYTES;
        Ok(StrongReply::Lease { id, ttl_ms })
    }

    /// Renews a lease. That changes its row only if it has a checkpoint.
    fn renew(&mut self, id: LeaseId) -> Result<StrongReply, Halt> {
        let lease = self.live_lease(id)?;
        if lease.left_ms > 0 && !self.rules.planted.has(Bug::RenewalKeepsCheckpoint) {
            if !self.rules.room.takes_write(true) {
                return Err(StrongError::DiskFull.into());
            }
            self.draft.write(rows::lease_row(id), Some(LeaseRow { left_ms: 0, ..lease }.to_bytes()));
        }
        Ok(StrongReply::Lease { id, ttl_ms: lease.ttl_ms })
    }

    /// Returns a lease that the client may renew and use. After a recovery none of the earlier ones
    /// is: lost writes may have ended it.
    fn live_lease(&self, id: LeaseId) -> Result<LeaseRow, Halt> {
        let lease = self.own_lease(id)?.filter(|_| id.0 > self.draft.totals.recovered);
        Ok(lease.ok_or(StrongError::LeaseNotFound)?)
    }

    /// Returns a lease, if it has not ended. Refuses that of another client.
    fn own_lease(&self, id: LeaseId) -> Result<Option<LeaseRow>, Halt> {
        let lease: Option<LeaseRow> = self.draft.get(&rows::lease_row(id))?;
        if self.owner.is_some() && lease.is_some_and(|lease| lease.owner != self.owner) {
            return Err(StrongError::NotOwner.into());
        }
        Ok(lease)
    }

    /// Ends a lease that exists: deletes its keys, and releases its items.
    fn end_lease(&mut self, id: LeaseId) -> Result<(), Halt> {
        self.draft.write(rows::lease_row(id), None);
        self.draft.totals.bytes = self.draft.totals.bytes.saturating_sub(LEASE_BYTES);
        let prefix = rows::bound_row(id, &[]);
        let mut bound = Vec::new();
        self.draft.read(|area| {
            area.scan_sealed(&prefix, &prefix, &mut |row, _| {
                bound.push(rows::key_of_row(&row[prefix.len()..]).ok_or_else(|| area.corrupt(row))?);
                Ok(ControlFlow::Continue(()))
            })
        })?;
        for (bucket, key) in bound {
            match self.entry(&bucket, &key)?.filter(|entry| entry.lease == Some(id)) {
                Some(item) if item.attempts.is_some() => self.release(&bucket, &key, &item)?,
                Some(entry) => self.set(&bucket, &key, Some(&entry), None)?,
                None => self.draft.write(rows::bound_row(id, &rows::key_row(&bucket, key.as_bytes())), None),
            }
        }
        Ok(())
    }

    // -- keys -------------------------------------------------------------------------------------

    fn entry(&self, bucket: &Bucket, key: &Key) -> Result<Option<StrongEntry>, StorageError> {
        self.draft.get(&rows::key_row(bucket, key.as_bytes()))
    }

    /// Changes a key, together with the rows and sums that refer to it. Each change of a key comes
    /// here.
    fn set(
        &mut self,
        bucket: &Bucket,
        key: &Key,
        old: Option<&StrongEntry>,
        new: Option<&StrongEntry>,
    ) -> Result<(), Halt> {
        let revision = self.draft.next_revision();
        assert!(new.is_none_or(|new| new.revision == revision), "a changed key has the next revision");
        assert!(old.is_none_or(|old| old.revision <= revision), "the revision of a key never falls");
        let row = rows::key_row(bucket, key.as_bytes());
        for (entry, is_added) in [(old, false), (new, true)] {
            let Some(entry) = entry else { continue };
            let bytes = KEY_BYTES
                + (row.len() + entry.value.content_type.as_str().len() + entry.value.bytes.len()) as u64;
            self.draft.totals.bytes = add(self.draft.totals.bytes, bytes, is_added);
            if let Some(lease) = entry.lease {
                self.bind(lease, &row, entry, is_added)?;
            } else if entry.attempts.is_some() {
                self.set_ready(bucket, key, entry.created, is_added);
            }
        }
        self.draft.write(row, new.map(Encode::to_bytes));
        Ok(())
    }

    /// Puts a key on a lease, or takes it off.
    fn bind(&mut self, id: LeaseId, key_row: &[u8], entry: &StrongEntry, is_added: bool) -> Result<(), Halt> {
        self.draft.write(rows::bound_row(id, key_row), is_added.then(Vec::new));
        let Some(mut lease) = self.draft.get::<LeaseRow>(&rows::lease_row(id))? else {
            assert!(!is_added, "a key is put only on a lease that exists");
            return Ok(());
        };
        // The end of the lease changes three rows of an item, and writes its value again.
        let bytes = 3 * key_row.len() + entry.attempts.map_or(0, |_| entry.value.bytes.len());
        lease.keys = add(lease.keys, 1, is_added);
        lease.bytes = add(lease.bytes, bytes as u64, is_added);
        if is_added
            && (lease.keys > self.rules.limits.lease_keys_max || lease.bytes > LEASE_CHANGES_BYTES_MAX)
        {
            return Err(StrongError::LeaseFull.into());
        }
        self.draft.write(rows::lease_row(id), Some(lease.to_bytes()));
        Ok(())
    }

    /// Lets an item wait in its queue, or takes it out.
    fn set_ready(&mut self, bucket: &Bucket, item: &Key, created: Revision, is_ready: bool) {
        let mut row = rows::ready_prefix_of_item(bucket, item);
        // Also if the item goes, because the request may be rolled back.
        if let Some(head) = self.heads.get_mut(&row) {
            *head = created.min(*head);
        }
        row.extend(created.to_be_bytes());
        self.draft.write(row, is_ready.then(Vec::new));
    }
}

fn item_key(queue: &Key, revision: Revision) -> Result<Key, StrongError> {
    let key = [queue.as_bytes(), format!("/{revision:016}").as_bytes()].concat();
    Key::new(&key).map_err(|_| StrongError::QueueNameTooLong)
}

/// Returns the revision in the key of an item; `None` if no push makes such a key.
fn item_number(key: &Key) -> Option<Revision> {
    let (queue, digits) = key.as_bytes().split_last_chunk::<16>()?;
    let number = core::str::from_utf8(digits).ok()?.parse().ok()?;
    let queue = Key::new(queue.strip_suffix(b"/")?).ok()?;
    (item_key(&queue, number).ok()? == *key).then_some(number)
}

/// Adds to a sum, or takes from it. A sum can be too low after a recovery of a damaged copy.
fn add(sum: u64, amount: u64, is_added: bool) -> u64 {
    if is_added { sum + amount } else { sum.saturating_sub(amount) }
}
