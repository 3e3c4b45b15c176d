//! The operation `update`: writes the differences between what a client has read and what it wants.
//!
//! Each place that changes must still have the value that the client has read. So an update never
//! overwrites an increment or an edit that this node has and the client has not seen.

use super::compare::{self, Numbers, digest};
use super::draft::ROW_BYTES;
use super::operation::{FIELDS_MAX, JsonStep, JsonUpdate};
use super::place::Place;
use super::write::DocumentEdit;
use crate::base::planted::Bug;
use crate::types::{Failure, Refusal};
use crate::value::decimal::Decimal;
use crate::value::json::{Json, JsonKind};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

/// The change at one item of `from`.
#[derive(Default)]
struct ItemChange<'a> {
    /// The new items before it.
    inserted: &'a [&'a str],
    /// Its new value; `None` if it is removed.
    to: Option<&'a str>,
}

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
        at: &Place,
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

    fn update_object(&mut self, at: &Place, from: &Json, to: &Json, id: &str) -> Result<(), Failure> {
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

    fn update_array(&mut self, at: &Place, from: &Json, to: &Json, id: &str) -> Result<(), Failure> {
        let now = self.document.value(at)?.filter(|now| now.kind() == JsonKind::Array);
        let now = now.ok_or(Refusal::PlaceChanged)?;
        let count = [from, to, &now].iter().filter_map(|array| array.item_count()).sum::<usize>();
        self.document.count_search(count * ROW_BYTES / 2)?;
        let [old, new, now] = [from, to, &now].map(|array| Vec::from_iter(array.items()));
        let pairs = if self.document.planted.has(Bug::PairedByPosition) && old.len() == new.len() {
            (0..old.len()).zip(0..).collect()
        } else {
            compare::pairs(&old, &new, id)
        };
        let mut changes: BTreeMap<usize, ItemChange<'_>> = BTreeMap::new();
        let (mut old_from, mut new_from) = (0, 0);
        for (old_at, new_at) in pairs {
            changes.extend((old_from..old_at).map(|removed| (removed, ItemChange::default())));
            let (from, to) = (old[old_at], new[new_at]);
            if new_from < new_at || from != to && digest(from, Numbers::Exact) != digest(to, Numbers::Exact) {
                changes.insert(old_at, ItemChange { inserted: &new[new_from..new_at], to: Some(to) });
            }
            (old_from, new_from) = (old_at + 1, new_at + 1);
        }
        changes.extend((old_from..old.len()).map(|removed| (removed, ItemChange::default())));
        self.count_fields(changes.values().filter(|it| it.to.is_none() || !it.inserted.is_empty()).count())?;
        let mut located = if self.document.planted.has(Bug::UpdateWithoutCheck) {
            changes.keys().filter(|at| **at < now.len()).map(|at| (*at, *at)).collect()
        } else {
            locate(&old, &now, changes.keys().copied())?
        };
        self.add_items(at, usize::MAX, &new[new_from..])?;
        // From the back, so that no change moves an item that has yet to be changed.
        located.sort_unstable();
        for (position, old_at) in located.into_iter().rev() {
            let ItemChange { inserted, to } = changes[&old_at];
            let (from, to) = (Json::part(old[old_at]), to.map(Json::part));
            if to.is_none() {
                self.remove_item(at, position)?;
            } else if !self.is_same(Some(&from), to.as_ref())? {
                let item = self.document.item(at, position)?;
                self.update_place(&item, Some(&from), to.as_ref(), id)?;
            }
            self.add_items(at, position, inserted)?;
        }
        Ok(())
    }

    fn add_items(&mut self, array: &Place, position: usize, items: &[&str]) -> Result<(), Failure> {
        if items.is_empty() {
            return Ok(());
        }
        self.count_fields(usize::from(position == usize::MAX))?;
        self.changed += items.len() as u64;
        self.insert(array, position, Json::array(items.iter().map(|item| Json::part(item))))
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
    fn expect(&mut self, at: &Place, from: Option<&Json>) -> Result<(), Failure> {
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

/// Finds some items of `old` in `now`. Returns the position of each there, and in `old`.
///
/// An item is found by its whole value: the second of three equal items is the second of exactly
/// three.
fn locate(
    old: &[&str],
    now: &[&str],
    wanted: impl Iterator<Item = usize>,
) -> Result<Vec<(usize, usize)>, Refusal> {
    let wanted = Vec::from_iter(wanted.map(|at| (at, digest(old[at], Numbers::Double))));
    if old == now {
        return Ok(wanted.into_iter().map(|(at, _)| (at, at)).collect());
    }
    let mut equals: BTreeMap<u128, [Vec<usize>; 2]> =
        wanted.iter().map(|(_, value)| (*value, Default::default())).collect();
    for (side, items) in [old, now].into_iter().enumerate().filter(|_| !wanted.is_empty()) {
        for (at, item) in items.iter().enumerate() {
            if let Some(positions) = equals.get_mut(&digest(item, Numbers::Double)) {
                positions[side].push(at);
            }
        }
    }
    let find = |(at, value): (usize, u128)| match &equals[&value] {
        [old, now] if old.len() == now.len() => Ok((now[old.partition_point(|other| *other < at)], at)),
        _ => Err(Refusal::PlaceChanged),
    };
    wanted.into_iter().map(find).collect()
}
