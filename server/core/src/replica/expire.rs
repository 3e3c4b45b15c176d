//! The list of a purge, and the deltas that delete what it names.
//!
//! Reads hide what has expired at once. Its rows are deleted by an ordinary delta, after the other
//! holders were asked (`node/upkeep/expire.rs`).

use super::write::Author;
use super::{Draft, Replica};
use crate::base::expiry::{ClusterTime, Generation};
use crate::base::id::Dot;
use crate::base::name::{Bucket, Key};
use crate::base::path::Path;
use crate::base::planted::Bug;
use crate::causal::cell::{Slot, SlotId};
use crate::causal::delta::{self, Change, Delta, Effect, SlotEnd};
use crate::store::range_tombstones::{LiveRows, RANGE_TOMBSTONES_MAX};
use crate::store::rows::{self, KeyRef, Leftover};
use crate::store::storage::StorageError;
use crate::types::hidden::{self, Deletion};
use crate::types::map::ResetLimit;
use crate::types::shown::StoredKey;
use crate::types::{Failure, Refusal, View};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// Maximum number of sets and maps that one delta deletes. Each may need a range tombstone. Further
/// ones are deleted by the next delta.
const COLLECTIONS_MAX: usize = 16;
/// Maximum number of keys that one delta looks at, and of spent slots.
const KEYS_MAX: usize = 128;

/// The keys of a shard from which a purge is going to delete something.
#[derive(Clone, Debug, Default)]
pub(crate) struct PurgeList(BTreeMap<(Bucket, Key), Garbage>);

/// The part of one key that a purge is going to delete.
#[derive(Clone, Debug, Default)]
struct Garbage {
    /// The generation below which everything had expired.
    floor: Generation,
    /// The expiry times of a key that had nothing else.
    strays: Vec<Dot>,
    /// The slots that were spent.
    spent: Vec<(Path, SlotId, Slot)>,
}

impl PurgeList {
    /// Adds the generations of a key below `floor`.
    pub(crate) fn add(&mut self, key: KeyRef<'_>, floor: Generation) {
        self.garbage(key).floor = floor;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the keys at which the next delta may look.
    pub(crate) fn next_keys(&self) -> Vec<&(Bucket, Key)> {
        self.0.keys().take(KEYS_MAX).collect()
    }

    /// True if the list has spent slots.
    pub(crate) fn has_slots(&self) -> bool {
        self.0.values().any(|garbage| !garbage.spent.is_empty())
    }

    /// Strikes the keys to whose listed generations a delta gives a sibling. Some node has shown
    /// these generations after they were listed, and may prolong them again.
    pub(crate) fn strike(&mut self, delta: &Delta) {
        for change in delta.changes.iter().filter(|change| change.puts_head()) {
            let name = (change.bucket.clone(), change.key.clone());
            if self.0.get(&name).is_some_and(|garbage| change.generation < garbage.floor) {
                self.0.remove(&name);
            }
        }
    }

    fn garbage(&mut self, key: KeyRef<'_>) -> &mut Garbage {
        self.0.entry((key.bucket.clone(), key.key.clone())).or_default()
    }
}

impl Replica {
    /// True if something may have expired by this time.
    pub(crate) fn has_expired(&self, at: ClusterTime) -> bool {
        self.first_expiry.is_some_and(|first| first <= at)
    }

    /// True while there may be spent slots, or expiry times without a key.
    pub(crate) fn has_leftovers(&self) -> bool {
        self.first_leftover.is_some() && !self.config.planted.has(Bug::SlotNotDropped)
    }

    /// True if there is room for the range tombstones of another deletion.
    pub(crate) fn can_delete_expired(&self) -> bool {
        self.counted_tombstones() + COLLECTIONS_MAX <= RANGE_TOMBSTONES_MAX
    }

    /// Lists what had expired at a time, from the first `rows_max` rows of the index that are due.
    /// Corrects the rows of keys that expire later, or that do not exist any more.
    pub(crate) fn list_expired(
        &mut self,
        draft: &mut Draft<'_>,
        list: &mut PurgeList,
        at: ClusterTime,
        rows_max: usize,
    ) -> Result<(), StorageError> {
        let Some(first) = self.first_expiry else { return Ok(()) };
        let mut due = Vec::new();
        rows::scan_expiries(&draft.rows(), self.shard, first, &mut |row| {
            if row.due > at || due.len() == rows_max {
                return ControlFlow::Break(());
            }
            due.push(row);
            ControlFlow::Continue(())
        })?;
        let origins = &*draft.origins;
        draft.disk.fetch(due.len(), &|disk, at| {
            rows::head_row(disk, origins, KeyRef::key(self.shard, &due[at].bucket, &due[at].key)).is_ok()
        });
        for row in &due {
            let key = KeyRef::key(self.shard, &row.bucket, &row.key);
            let head = rows::get_head(&self.live_rows(&draft.rows(), draft.origins), draft.origins, key)?;
            let floor = head.floor(at);
            if floor > Generation::FIRST {
                // A life that begins during the purge is not a part of it.
                list.add(key, floor.min(head.next_generation(at)));
            } else {
                rows::replace_expiry(draft.batch, self.shard, row, head.hides_from());
                // The next key's row may be damaged.
                draft.batch.keep();
            }
        }
        self.first_expiry = rows::first_expiry(&draft.rows(), self.shard, first)?;
        Ok(())
    }

    /// Lists leftovers from the first `rows_max` rows of their index, and deletes the rows that
    /// name none. Until the spent slots of earlier formats are indexed, it indexes a portion
    /// instead. Returns true if there may be more.
    pub(crate) fn list_leftovers(
        &mut self,
        draft: &mut Draft<'_>,
        list: &mut PurgeList,
        rows_max: usize,
    ) -> Result<bool, StorageError> {
        if !rows::is_indexed(&draft.rows(), self.shard)? {
            let next =
                rows::index_old_slots(draft.disk, draft.batch, self.shard, &self.indexed_to, rows_max)?;
            self.indexed_to = next.unwrap_or_default();
            self.first_leftover = Some(Vec::new());
            draft.batch.keep();
            return Ok(true);
        }
        let Some(first) = &self.first_leftover else { return Ok(false) };
        let found = rows::first_leftovers(&draft.rows(), self.shard, first, rows_max)?;
        self.first_leftover = found.first().map(|first| first.index_row.clone());
        let count = found.len();
        let origins = &*draft.origins;
        draft.disk.fetch(count, &|disk, at| {
            let key = KeyRef::key(self.shard, &found[at].bucket, &found[at].key);
            match &found[at].slot {
                Some((path, id)) => rows::get_slot(disk, key.at(path), *id).is_ok(),
                None => rows::head_row(disk, origins, key).is_ok(),
            }
        });
        for leftover in found {
            if !self.list_leftover(draft, list, &leftover)? {
                leftover.forget(draft.batch);
                draft.batch.keep();
            }
        }
        Ok(count >= rows_max)
    }

    /// Lists a row that the index names. Returns false if it is no leftover.
    fn list_leftover(
        &self,
        draft: &Draft<'_>,
        list: &mut PurgeList,
        leftover: &Leftover,
    ) -> Result<bool, StorageError> {
        let key = KeyRef::key(self.shard, &leftover.bucket, &leftover.key);
        let rows = draft.rows();
        if let Some((path, id)) = &leftover.slot {
            let spent = rows::get_slot(&rows, key.at(path), *id)?.filter(|slot| slot.is_spent());
            spent.iter().for_each(|slot| list.garbage(key).spent.push((path.clone(), *id, *slot)));
            return Ok(spent.is_some());
        }
        let strays = strays(&self.live_rows(&rows, draft.origins), key)?;
        let is_leftover = !strays.is_empty();
        if is_leftover {
            list.garbage(key).strays = strays;
        }
        Ok(is_leftover)
    }
}

/// Returns the dots of a key's expiry times, if it has nothing else.
fn strays(rows: &LiveRows<'_>, key: KeyRef<'_>) -> Result<Vec<Dot>, StorageError> {
    let head = rows::get_head(rows, rows.origins, key)?;
    let has_more = head.has_type() || rows.parts(key)?.any();
    Ok(head.dots().filter(|_| !has_more).collect())
}

/// Returns the delta that deletes as much of a list as fits, and takes that from the list. It
/// deletes nothing that reads show at the time `now`.
///
/// # Errors
/// Returns [`Refusal::OriginsFull`], [`Refusal::Purging`], and errors of the storage.
pub(crate) fn deletion(
    replica: &Replica,
    rows: &LiveRows<'_>,
    author: Author<'_>,
    now: ClusterTime,
    end: SlotEnd,
    list: &mut PurgeList,
) -> Result<Option<Delta>, Failure> {
    if !replica.has_room_for(author.origin) {
        return Err(Refusal::OriginsFull.into());
    }
    let mut changes = Vec::new();
    let mut collections = 0;
    let mut room = ResetLimit::default();
    let mut slots_left = KEYS_MAX;
    for _ in 0..KEYS_MAX {
        let Some(mut entry) = list.0.first_entry().filter(|_| collections < COLLECTIONS_MAX) else { break };
        let spent = &mut entry.get_mut().spent;
        let spent: Vec<_> = spent.drain(..slots_left.min(spent.len())).collect();
        slots_left -= spent.len();
        let (bucket, key) = entry.key();
        let view = View::new(rows, replica.vector(), now, KeyRef::key(replica.shard(), bucket, key));
        let Deletion { mut effects, is_complete } =
            entry.get().expired(view, end, replica.config.removal_rows_max, &mut room)?;
        delta::merge(&mut effects, entry.get().leftovers(rows, view.key_ref, &spent)?);
        collections += usize::from(effects.iter().any(|(_, effect)| effect.removes_range()));
        if !effects.is_empty() {
            changes.push(Change::new(bucket.clone(), key.clone(), effects));
        }
        if !is_complete || !entry.get().spent.is_empty() {
            break;
        }
        entry.remove();
    }
    if changes.is_empty() {
        return Ok(None);
    }
    let deps = replica.vector().without(author.origin);
    let hlc = author.clock.stamp(author.wall_ms);
    let delta = Delta::new(replica.next_dot(), deps, hlc, changes);
    assert!(delta.is_valid(), "invalid delta: {delta:?}");
    Ok(Some(delta))
}

impl Garbage {
    /// Returns the deletion of the listed generations, as far as they are still there and hidden.
    fn expired(
        &self,
        view: View<'_>,
        end: SlotEnd,
        rows_max: usize,
        room: &mut ResetLimit,
    ) -> Result<Deletion, StorageError> {
        let head = view.head()?;
        let floor = self.floor.min(head.floor(view.now));
        if head.payloads().all(|sibling| sibling.generation >= floor) {
            return Ok(Deletion { effects: Vec::new(), is_complete: true });
        }
        // Content without a sibling of its own goes with the siblings that hide it.
        let bound = head.payloads().map(|sibling| sibling.generation).filter(|next| *next >= floor).min();
        let generations = Generation::FIRST..bound.unwrap_or(Generation::END);
        hidden::deletion(&StoredKey::new(view), &head, generations, end, rows_max, room)
    }

    /// Returns the effects that delete these slots and the listed times, as far as they are
    /// unchanged.
    fn leftovers(
        &self,
        rows: &LiveRows<'_>,
        key: KeyRef<'_>,
        spent: &[(Path, SlotId, Slot)],
    ) -> Result<Vec<(Path, Effect)>, StorageError> {
        let mut effects = Vec::new();
        for (path, id, slot) in spent {
            if rows::get_slot(rows, key.at(path), *id)? == Some(*slot) {
                effects.push((path.clone(), Effect::Drop { births: alloc::vec![id.first_dot()] }));
            }
        }
        if !self.strays.is_empty() && strays(rows, key)? == self.strays {
            effects.push((Path::default(), Effect::Head { kills: self.strays.clone(), put: None }));
        }
        Ok(effects)
    }
}
