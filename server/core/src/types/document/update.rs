//! The operation `update`: writes the differences between what a client has read and what it wants.
//!
//! Each place that changes must still have the value that the client has read. So an update never
//! overwrites an increment or an edit that this node has and the client has not seen.

use super::compare::{Numbers, digest};
use super::draft::{NewRegister, ROW_BYTES};
use super::items::move_value;
use super::operation::{FIELDS_MAX, JsonStep, JsonUpdate};
use super::place::{self, TreePlace};
use super::plan::{ArrayPlan, ChangedItem, Gap, GapEntry};
use super::write::DocumentEdit;
use crate::base::planted::Bug;
use crate::causal::cell::VALUE_BYTES_MAX;
use crate::types::{Failure, Refusal};
use crate::value::decimal::Decimal;
use crate::value::item_id::ItemId;
use crate::value::json::{Json, JsonKind};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

impl DocumentEdit<'_> {
    pub(super) fn update(&mut self, path: &[JsonStep], update: &JsonUpdate) -> Result<(), Failure> {
        let (from, to) = (update.from.as_ref(), update.to.as_ref());
        if self.is_same(from, to)? {
            return Ok(());
        }
        let at = self.reach(path)?;
        if to.is_some() {
            return self.update_place(&at, from, to, &update.id);
        }
        self.expect(&at, from)?;
        self.remove(path)
    }

    /// Changes a place whose value differs between `from` and `to`.
    fn update_place(
        &mut self,
        at: &TreePlace,
        from: Option<&Json>,
        to: Option<&Json>,
        id: &str,
    ) -> Result<(), Failure> {
        match (from, to) {
            (Some(from), Some(to)) if from.kind() == to.kind() && from.kind() == JsonKind::Object => {
                return self.update_object(at, from, to, id);
            }
            (Some(from), Some(to)) if from.kind() == to.kind() && from.kind() == JsonKind::Array => {
                return self.update_array(at, from, to, id);
            }
            (Some(from), Some(to)) if self.document.planted.has(Bug::UpdateAddsDifference) => {
                if let [Some(from), Some(to)] = [from, to].map(|it| Decimal::parse(it.as_str().as_bytes())) {
                    return self.increment(at, Decimal(to.0 - from.0));
                }
            }
            _ => {}
        }
        self.expect(at, from)?;
        self.count_fields(to.map_or(0, Json::field_count).max(1))?;
        self.changed += 1;
        match to {
            Some(to) => self.replace(at, to.clone()),
            None => self.remove_member(at),
        }
    }

    fn update_object(&mut self, at: &TreePlace, from: &Json, to: &Json, id: &str) -> Result<(), Failure> {
        match self.document.kind_at(at)? {
            Some(JsonKind::Object) => {}
            // A key that has only its head reads as `{}`.
            None if at.is_root() && from.as_str() == "{}" => {}
            _ => return Err(Refusal::PlaceChanged.into()),
        }
        self.imply(at, Json::object([]))?;
        let [from, to] = [from, to].map(|object| object.members().unwrap_or_default());
        let mut texts = self.document.text_members(at)?;
        for name in from.keys().chain(to.keys()).collect::<BTreeSet<_>>() {
            let (from, to) = (from.get(name), to.get(name));
            if !self.is_same(from, to)? {
                self.update_place(&at.member(name, texts.remove(name))?, from, to, id)?;
            }
        }
        Ok(())
    }

    fn update_array(&mut self, at: &TreePlace, from: &Json, to: &Json, id: &str) -> Result<(), Failure> {
        let now = self.document.value(at)?.filter(|now| now.kind() == JsonKind::Array);
        let now = now.ok_or(Refusal::PlaceChanged)?;
        let count = [from, to, &now].iter().filter_map(|array| array.item_count()).sum::<usize>();
        self.document.count_search(count * ROW_BYTES / 2)?;
        let [old, new, now] = [from, to, &now].map(|array| Vec::from_iter(array.items()));
        let mut plan = ArrayPlan::between(&old, &new, id, self.document.planted);
        self.count_fields(plan.removed.len() + plan.gaps.iter().map(|gap| gap.entries.len()).sum::<usize>())?;
        if !self.document.planted.has(Bug::UpdateWithoutCheck) || now.len() < old.len() {
            plan.locate(&old, &now, id)?;
        }
        self.fill_gaps(at, &plan.gaps)?;
        for ChangedItem { position, from, to } in plan.changed {
            let item = self.document.item(at, position)?;
            self.update_place(&item, Some(&Json::part(from)), Some(&Json::part(to)), id)?;
        }
        // From the back, so that no removal moves an item that has yet to be removed.
        plan.removed.sort_unstable();
        plan.removed.iter().rev().try_for_each(|position| self.remove_item(at, *position))?;
        // Until here, the items have kept their positions.
        self.document.arrays.remove(&at.path);
        Ok(())
    }

    /// Stores the new and the moved items. The positions of the array's items stay as they are.
    fn fill_gaps(&mut self, array: &TreePlace, gaps: &[Gap<'_>]) -> Result<(), Failure> {
        let mut ids = self.choose_ids(array, gaps)?;
        if ids.is_none() {
            // As for an insertion, the items of a base have short ids.
            self.fold(array, VALUE_BYTES_MAX)?;
            ids = self.choose_ids(array, gaps)?;
        }
        for (entry, id) in gaps.iter().flat_map(|gap| &gap.entries).zip(ids.ok_or(Refusal::NoItemId)?) {
            let (path, value, count) = match entry {
                GapEntry::New(items) => {
                    let run = Json::array(items.iter().map(|item| Json::part(item)));
                    array.check_nesting(&run)?;
                    (place::push(&array.path, &id), run, items.len())
                }
                GapEntry::Moved(position) => {
                    (self.document.items(array)?.move_path(&array.path, *position), move_value(&id), 1)
                }
            };
            self.changed += count as u64;
            self.put(path, NewRegister::Value(value))?;
        }
        Ok(())
    }

    /// Returns an id for each entry of some gaps; `None` if one would be too long.
    fn choose_ids(&mut self, array: &TreePlace, gaps: &[Gap<'_>]) -> Result<Option<Vec<ItemId>>, Failure> {
        let mut last = self.document.items(array)?.last_id().cloned();
        let mut ids = Vec::new();
        for Gap { before, entries } in gaps {
            let [mut low, high] = self.document.items(array)?.ids_around(before.unwrap_or(usize::MAX));
            for entry in entries {
                let id = match before {
                    Some(_) => ItemId::between(&low, &high, self.next_tag()),
                    None => {
                        last = Some(self.id_after(last.as_ref())?);
                        last.clone()
                    }
                };
                let Some(id) = id else { return Ok(None) };
                low = match entry {
                    GapEntry::New(items) => id.item_bytes(items.len() as u32 - 1).collect(),
                    GapEntry::Moved(_) => id.as_bytes().into(),
                };
                ids.push(id);
            }
        }
        Ok(Some(ids))
    }

    /// True if two values are equal as exact decimals, so that unchanged digits stay in the store.
    fn is_same(&mut self, from: Option<&Json>, to: Option<&Json>) -> Result<bool, Refusal> {
        let (Some(from), Some(to)) = (from, to) else { return Ok(from.is_none() && to.is_none()) };
        if from == to {
            return Ok(true);
        }
        self.document.count_search(from.as_str().len() + to.as_str().len())?;
        Ok(digest(from.as_str(), Numbers::Exact) == digest(to.as_str(), Numbers::Exact))
    }

    /// Refuses the write unless a place has the value that the client has read.
    fn expect(&mut self, at: &TreePlace, from: Option<&Json>) -> Result<(), Failure> {
        let of = |value: &Json| digest(value.as_str(), Numbers::Double);
        let is_met = self.document.value(at)?.as_ref().map(of) == from.map(of);
        if is_met || self.document.planted.has(Bug::UpdateWithoutCheck) {
            Ok(())
        } else {
            Err(Refusal::PlaceChanged.into())
        }
    }

    fn count_fields(&mut self, fields: usize) -> Result<(), Refusal> {
        self.updated += fields;
        if self.updated > FIELDS_MAX { Err(Refusal::TooManyFields) } else { Ok(()) }
    }
}
