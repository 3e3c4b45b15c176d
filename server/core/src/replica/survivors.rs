//! Finding what a [wipe](crate::store::wipes) leaves.
//!
//! The log tells that. A rebuilt replica lacks the log of the rows that it has fetched, and may be
//! the only one that has a wipe. It reads all rows in the range instead, and takes the totals that
//! the wipe had seen from its former slots.

use super::{Gate, Replica, ReplicaStatus};
use crate::base::expiry::Generation;
use crate::base::id::Dot;
use crate::base::name::Key;
use crate::base::path::Path;
use crate::causal::cell::{RunningTotal, Slot, SlotId};
use crate::causal::context::Seen;
use crate::causal::delta::{Delta, Effect, SlotEnd};
use crate::causal::version_vector::VersionVector;
use crate::store::rows::{self, FormerSlot, KeyRef, Origins, RowContent, WipeRow};
use crate::store::storage::{Read, Space, StorageError};
use crate::store::wipes::Wipe;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// Maximum number of deltas that a wipe has not seen, and that a replica reads to apply it.
const UNSEEN_DELTAS_MAX: u64 = 10_000;

/// The part of a key that deltas have written which a wipe has not seen.
#[derive(Default)]
pub(super) struct Survivors {
    /// The rows of members, of the heads of fields, and of slots.
    pub(super) rows: BTreeSet<Vec<u8>>,
    /// The slots, each with its total before the first of these increments.
    pub(super) slots: BTreeMap<(Path, SlotId), RunningTotal>,
}

type SurvivingKeys = BTreeMap<Key, Survivors>;

impl Replica {
    /// Returns the past of a delta whose anchor is known.
    pub(super) fn past_of(&self, delta: &Delta) -> VersionVector {
        let mut past = delta.past();
        self.anchors.look_up(&mut past);
        past
    }

    /// True if the log has all deltas that a wipe with this past has not seen, and they are few.
    pub(super) fn can_wipe(&self, past: &VersionVector) -> bool {
        let mut count: u64 = 0;
        self.vector.later_than(past).all(|last| {
            count = count.saturating_add(last.seq - past.at(last.origin));
            count <= UNSEEN_DELTAS_MAX && self.low.at(last.origin) <= past.at(last.origin)
        })
    }

    /// True if a retained delta or that of a committed round can be applied now. No repair may be
    /// able to bring those.
    pub(crate) fn can_replay(
        &self,
        disk: &dyn Read,
        origins: &Origins,
        delta: &Delta,
    ) -> Result<bool, StorageError> {
        let gate = self.gate(delta);
        if gate != Gate::NeedsRepair {
            return Ok(gate == Gate::Ready);
        }
        let flush = delta.flush.iter().map(|bucket| (bucket, None, Generation::END, SlotEnd::Reset, None));
        let of_keys = delta.changes.iter().filter_map(|change| match change.effects[..] {
            [(_, Effect::Wipe { below, end, ref spared }), ..] => {
                Some((&change.bucket, Some(change.key.clone()), below, end, spared.clone()))
            }
            _ => None,
        });
        for (bucket, key, below, end, spared) in flush.chain(of_keys) {
            let seen = Seen::all_of(&self.past_of(delta));
            let row = WipeRow { name: (0, 0), bucket: bucket.clone(), key, seen, below, end, spared };
            if self.survivors(disk, origins, &Wipe::new(self.shard, row))?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns what a wipe leaves of each key; `None` if a total that it has seen is unknown.
    pub(super) fn survivors(
        &self,
        disk: &dyn Read,
        origins: &Origins,
        wipe: &Wipe,
    ) -> Result<Option<SurvivingKeys>, StorageError> {
        if self.can_wipe(wipe.row.seen.vector()) {
            self.survivors_in_log(disk, wipe).map(Some)
        } else {
            self.survivors_in_rows(disk, origins, wipe)
        }
    }

    /// Finds the survivors in the deltas that a wipe has not seen.
    fn survivors_in_log(&self, disk: &dyn Read, wipe: &Wipe) -> Result<SurvivingKeys, StorageError> {
        let (bucket, key, past) = (&wipe.row.bucket, wipe.row.key.as_ref(), wipe.row.seen.vector());
        let mut found = SurvivingKeys::new();
        for last in self.vector.later_than(past) {
            let mut next = Dot::new(last.origin, past.at(last.origin) + 1);
            rows::scan_deltas(disk, self.shard, next, &mut |delta| {
                let changes = delta.changes.iter().filter(|change| change.bucket == *bucket);
                for change in changes.filter(|change| key.is_none_or(|key| *key == change.key)) {
                    let survivors = found.entry(change.key.clone()).or_default();
                    for (path, effect) in &change.effects {
                        survivors.add(
                            KeyRef::key(self.shard, bucket, &change.key).at(path),
                            delta.dot,
                            effect,
                        );
                    }
                }
                next.seq += 1;
                if next.seq > last.seq { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })?;
            if next.seq <= last.seq {
                return Err(rows::missing_delta(self.shard, next));
            }
        }
        Ok(found)
    }

    /// Finds the survivors among all rows in the range of a wipe.
    fn survivors_in_rows(
        &self,
        disk: &dyn Read,
        origins: &Origins,
        wipe: &Wipe,
    ) -> Result<Option<SurvivingKeys>, StorageError> {
        let mut found = SurvivingKeys::new();
        let mut is_known = true;
        for (space, prefix) in &wipe.ranges {
            disk.scan(*space, prefix, &[], &mut |row, value| {
                let content = RowContent::open(origins, *space, row, value)?;
                let is_unseen = !content.is_within(row, wipe.row.seen.vector());
                if let Some((_, _, key, path)) = is_unseen.then(|| rows::location(*space, row)).flatten() {
                    let survivors = found.entry(key).or_default();
                    survivors.rows.extend((*space == Space::Cell).then(|| row.to_vec()));
                    if let (RowContent::Slot(Some(slot)), Some(id)) = (content, rows::slot_of(row)) {
                        let total = self.seen_total(disk, &wipe.row, row, id, slot)?;
                        is_known &= total.is_some();
                        survivors.slots.insert((path, id), total.unwrap_or_default());
                    }
                }
                Ok(if is_known { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
            })?;
        }
        Ok(is_known.then_some(found))
    }

    /// Returns the total up to which a wipe resets a slot with later increments, or an earlier one
    /// if that makes no difference; `None` if it is unknown.
    fn seen_total(
        &self,
        disk: &dyn Read,
        wipe: &WipeRow,
        row: &[u8],
        id: SlotId,
        slot: Slot,
    ) -> Result<Option<RunningTotal>, StorageError> {
        let seen = wipe.seen.vector().at(id.origin);
        if wipe.end == SlotEnd::Drop
            || slot.generation >= wipe.below
            || id.birth > seen
            || slot.base.seq >= seen
        {
            return Ok(Some(slot.base));
        }
        // The deltas that follow in the log reset or drop a slot whose former totals are both
        // later.
        Ok(match rows::get_former_slot(disk, row)? {
            FormerSlot::Was(Slot { base, last, .. }) => {
                [last, base, slot.base].into_iter().find(|it| it.seq <= seen)
            }
            FormerSlot::Absent => matches!(self.status, ReplicaStatus::Filling(_)).then_some(slot.base),
            FormerSlot::Damaged => None,
        })
    }
}

impl Survivors {
    /// Adds what an effect of a delta has written.
    fn add(&mut self, at: KeyRef<'_>, dot: Dot, effect: &Effect) {
        self.rows.extend(rows::written(at, effect));
        if let Effect::Increment { birth, previous, total, amount, .. } = *effect {
            let id = SlotId { origin: dot.origin, birth };
            self.rows.insert(at.slot(id));
            let before = RunningTotal { seq: previous, total: total.saturating_sub(amount) };
            self.slots.entry((at.path.clone(), id)).or_insert(before);
        }
    }
}
