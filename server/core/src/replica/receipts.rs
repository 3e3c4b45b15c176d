//! Receipts of requests with an `Idempotency-Key`, and increments that several nodes took. See
//! [`crate::causal::receipt`].

use super::edit::Edit;
use crate::base::idempotency::{IdempotencyKey, KeyedRequest, ReceiptChange};
use crate::base::name::{Bucket, Key};
use crate::base::path::Path;
use crate::causal::cell::{Cell, Slot, SlotId};
use crate::causal::delta::Delta;
use crate::causal::receipt::{Double, Receipt};
use crate::store::rows::{self, KeyRef, RowContent};
use crate::store::storage::{Space, StorageError};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

/// The receipts of a shard, and the increments that several nodes took, while they change.
pub(super) struct Receipts<'r, 'a, 'd> {
    pub(super) edit: &'r mut Edit<'a, 'd>,
    /// True while a repair is installed.
    pub(super) installs: bool,
}

impl Receipts<'_, '_, '_> {
    /// Applies what a delta changes in the receipts. Its effects must be applied before.
    pub(super) fn apply(&mut self, delta: &Delta) -> Result<(), StorageError> {
        match delta.receipts {
            None => Ok(()),
            Some(ReceiptChange::Add(request)) => self.add(delta, request),
            Some(ReceiptChange::Forget(last)) => self.forget(delta, last),
        }
    }

    fn add(&mut self, delta: &Delta, request: KeyedRequest) -> Result<(), StorageError> {
        let shard = self.edit.shard;
        let before = rows::get_receipts(&self.edit.rows(), self.edit.draft.origins, shard, request.key)?;
        let mut receipts = before.clone();
        receipts.put(delta.dot, Receipt::of(delta, request.body));
        self.settle(request.key, &receipts)?;
        self.edit.writer().receipts(shard, request.key, before, receipts);
        Ok(())
    }

    /// Deletes old receipts. The author knows that every node has them, and that none accepts their
    /// keys any more. So every replica deletes the same rows.
    fn forget(&mut self, delta: &Delta, last: IdempotencyKey) -> Result<(), StorageError> {
        let shard = self.edit.shard;
        for key in rows::first_receipts(&self.edit.rows(), shard, last, usize::MAX)? {
            let before = rows::get_receipts(&self.edit.rows(), self.edit.draft.origins, shard, key)?;
            let mut receipts = before.clone();
            receipts.retain(|dot| !delta.has_seen(dot));
            self.edit.writer().receipts(shard, key, before, receipts);
        }
        Ok(())
    }

    /// Makes the increments of a request count once if it has several copies.
    pub(super) fn settle(
        &mut self,
        key: IdempotencyKey,
        receipts: &Cell<Receipt>,
    ) -> Result<(), StorageError> {
        if receipts.siblings().len() < 2 {
            return Ok(());
        }
        let mut doubles = BTreeMap::new();
        for (dot, receipt) in receipts.siblings() {
            for (change, path, birth, amount) in receipt.increments() {
                let counter = (&change.bucket, &change.key, path, receipt.body);
                let new = || Double { amount, copies: Vec::new() };
                let double: &mut Double = doubles.entry(counter).or_insert_with(new);
                double.copies.push((SlotId { origin: dot.origin, birth }, dot.seq));
            }
        }
        for ((bucket, name, path, body), double) in doubles {
            if double.copies.len() > 1 {
                let key_ref = KeyRef::key(self.edit.shard, bucket, name).at(path);
                self.add_double(key_ref, KeyedRequest { key, body }, double)?;
            }
        }
        Ok(())
    }

    /// Counts the increments anew that rows of a repair have changed.
    pub(super) fn merge(&mut self, increments: RepairedIncrements) -> Result<(), StorageError> {
        let RepairedIncrements { receipts, counters, doubles } = increments;
        // Copies of a request may meet only now.
        for (key, receipts) in receipts {
            self.settle(key, &receipts)?;
        }
        let shard = self.edit.shard;
        for (bucket, key, path) in &counters {
            self.recount(KeyRef::key(shard, bucket, key).at(path))?;
        }
        for ((bucket, key, path), request, double) in doubles {
            self.add_double(KeyRef::key(shard, &bucket, &key).at(&path), request, double)?;
        }
        Ok(())
    }

    /// Adds the copies of an increment that several nodes took, and updates the excess.
    fn add_double(
        &mut self,
        key_ref: KeyRef<'_>,
        request: KeyedRequest,
        double: Double,
    ) -> Result<(), StorageError> {
        self.edit.settle_counter(key_ref)?;
        let rows = self.edit.rows();
        let before = rows::get_double(&rows, key_ref, request)?;
        let double = before.iter().cloned().fold(double, Double::join);
        let slots = self.slots_of(key_ref, &double)?;
        let excess = excess(&rows::get_slot(&rows, key_ref, SlotId::EXCESS)?);
        let own = double.excess(&slots);
        let own_before = before.as_ref().and_then(|before| before.excess(&slots));
        let after = excess + own.unwrap_or(0) - own_before.unwrap_or(0);
        self.edit.writer().double(key_ref, request, before, own.map(|_| double));
        self.edit.writer().excess(key_ref, excess, after);
        Ok(())
    }

    /// Reads the slots of an increment's copies, except for dropped ones. A slot that a repair has
    /// yet to install counts as one without a reset until then.
    fn slots_of(&self, key_ref: KeyRef<'_>, double: &Double) -> Result<Vec<(SlotId, Slot)>, StorageError> {
        let rows = self.edit.rows();
        let mut slots = Vec::new();
        for (id, _) in &double.copies {
            if let Some(slot) = rows::get_slot(&rows, key_ref, *id)? {
                slots.push((*id, slot));
            } else if self.installs
                && rows::is_staged(&rows, self.edit.shard, Space::Cell, &key_ref.slot(*id))?
            {
                slots.push((*id, Slot::default()));
            }
        }
        Ok(slots)
    }

    /// Updates the excess of a counter after a reset, a drop or a repair. Deletes the increments of
    /// which all copies are reset.
    pub(super) fn recount(&mut self, key_ref: KeyRef<'_>) -> Result<(), StorageError> {
        self.edit.settle_counter(key_ref)?;
        let rows = self.edit.rows();
        let doubles = rows::doubles(&rows, key_ref)?;
        let before = excess(&rows::get_slot(&rows, key_ref, SlotId::EXCESS)?);
        let mut after: i128 = 0;
        for (request, double) in doubles {
            match double.excess(&self.slots_of(key_ref, &double)?) {
                Some(excess) => after = after.saturating_add(excess),
                None => self.edit.writer().double(key_ref, request, Some(double), None),
            }
        }
        self.edit.writer().excess(key_ref, before, after);
        Ok(())
    }
}

/// The bucket, key and path of a counter.
type Counter = (Bucket, Key, Path);

/// The rows of a repair that change how often an increment counts.
#[derive(Default)]
pub(super) struct RepairedIncrements {
    pub(super) receipts: Vec<(IdempotencyKey, Cell<Receipt>)>,
    /// The counters of which slots have changed.
    counters: BTreeSet<Counter>,
    doubles: Vec<(Counter, KeyedRequest, Double)>,
}

impl RepairedIncrements {
    /// Takes a row of the source, if it is an increment that several nodes took.
    pub(super) fn take_double(&mut self, row: &[u8], source: &RowContent) -> bool {
        let RowContent::Double(double) = source else { return false };
        if let (Some(counter), Some(request), Some(double)) =
            (rows::counter_of(row), rows::double_of(row), double)
        {
            self.doubles.push((counter, request, double.clone()));
        }
        true
    }

    /// Takes note of a merged row.
    pub(super) fn note(&mut self, row: &[u8], merged: &RowContent) {
        match merged {
            RowContent::Receipts(receipts) => {
                self.receipts.extend(rows::receipt_key(row).map(|(_, key)| (key, receipts.clone())));
            }
            RowContent::Slot(_) => self.counters.extend(rows::counter_of(row)),
            _ => {}
        }
    }
}

/// Returns the amount that the slot [`SlotId::EXCESS`] stands for.
fn excess(slot: &Option<Slot>) -> i128 {
    slot.map_or(0, |slot| -slot.value())
}
