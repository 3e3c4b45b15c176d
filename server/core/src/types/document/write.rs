//! Turning the operations on a document into effects.

use super::operation::{JsonAction, JsonOp};
use super::place;
use super::read::{Document, DocumentRoom, PlaceRow};
use crate::base::name::ContentType;
use crate::base::path::Path;
use crate::base::planted::{Bug, Planted};
use crate::causal::cell::{Blob, Head, SlotUnit, VALUE_BYTES_MAX};
use crate::causal::delta::{self, Effect};
use crate::types::counter::Slots;
use crate::types::map::{self, ResetLimit};
use crate::types::{Failure, Refusal, Stamp, Target, View, head_if_missing, register};
use crate::value::decimal::Decimal;
use crate::value::item_id::{End, ItemId, StepTag};
use crate::value::json::{Json, JsonKind, NESTING_MAX};
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// Limits of an array that takes a further push: its pushes since it was last replaced, and its
/// bytes. Concurrent pushes may exceed them, and the array must still fit into one value.
const PUSHES_MAX: usize = 10_000;
const PUSHED_BYTES_MAX: usize = 512 << 10;
/// Maximum number of bytes to which a change of an item lets its array grow.
const EDITED_BYTES_MAX: usize = 1 << 20;
/// The amount that one write may read and store. A larger write is refused.
const ROOM: DocumentRoom = DocumentRoom { fields: 100_000, bytes: 16 << 20 };

/// Returns the effects of a write, and the number of values that it has set or removed. `stored`
/// has the hidden rows too.
pub(crate) fn update(
    target: &Target<'_>,
    stored: View<'_>,
    ops: &[JsonOp],
    stamp: Stamp,
    planted: Planted,
) -> Result<(Vec<(Path, Effect)>, u64), Failure> {
    let mut edit = DocumentEdit { document: Document::open(target.view, ROOM), changed: 0, stamp, planted };
    let pushes = |op: &JsonOp| matches!(op.action, JsonAction::Push(_));
    // Each push reads its array, so a series of them becomes one.
    for series in ops.chunk_by(|one, next| pushes(one) && pushes(next) && one.path == next.path) {
        let items = || Json::joined(series.iter().filter_map(JsonOp::value).cloned());
        let joined = (series.len() > 1).then(|| JsonAction::Push(items()));
        match edit.run(&series[0].path, joined.as_ref().unwrap_or(&series[0].action)) {
            Err(Failure::Refused(Refusal::PageRequired { .. })) => return Err(Refusal::DocumentWork.into()),
            result => result?,
        }
        edit.changed += series.len() as u64 - 1;
    }
    let changed = edit.changed;
    Ok((edit.effects(target, stored)?, changed))
}

/// A document while the operations of a write change it.
struct DocumentEdit<'a> {
    document: Document<'a>,
    changed: u64,
    stamp: Stamp,
    planted: Planted,
}

impl DocumentEdit<'_> {
    fn run(&mut self, path: &[String], action: &JsonAction) -> Result<(), Failure> {
        if path.len() > NESTING_MAX {
            return Err(Refusal::DocumentTooDeep.into());
        }
        let found =
            if *action == JsonAction::Remove { self.document.find(path)? } else { Some(self.reach(path)?) };
        let Some((at, rest)) = found else { return Ok(()) };
        match action {
            _ if !rest.is_empty() => return self.change_item(&at, rest, action),
            JsonAction::Merge(patch) => return self.merge(&at, patch.clone()),
            JsonAction::Remove if self.document.kind_at(&at)?.is_none() => return Ok(()),
            JsonAction::Remove if path.is_empty() => self.replace(&at, Json::object([]))?,
            JsonAction::Remove => self.remove(&at),
            JsonAction::Set(value) => self.replace(&at, value.clone())?,
            JsonAction::Increment(amount) => self.increment(&at, action, *amount)?,
            JsonAction::Push(items) => self.push(&at, action, items)?,
        }
        self.changed += 1;
        Ok(())
    }

    /// Like [`Document::find`], but creates the objects that are missing.
    fn reach<'p>(&mut self, path: &'p [String]) -> Result<(Path, &'p [String]), Failure> {
        let mut at = place::root();
        for (depth, step) in path.iter().enumerate() {
            match self.document.kind_at(&at)? {
                Some(JsonKind::Array) => return Ok((at, &path[depth..])),
                Some(JsonKind::Object) | None => self.keep_object(&at)?,
                Some(_) => return Err(Refusal::NoPlace.into()),
            }
            at = place::member(&at, step)?;
        }
        Ok((at, &[]))
    }

    /// Gives an object its register if it has none, so that it stays without members.
    fn keep_object(&mut self, at: &Path) -> Result<(), Failure> {
        if self.document.register(at)?.is_none() { self.store(at, Json::object([])) } else { Ok(()) }
    }

    fn merge(&mut self, at: &Path, patch: Json) -> Result<(), Failure> {
        let Some(members) = patch.members() else {
            let removes = patch.kind() == JsonKind::Null && *at != place::root();
            self.changed += u64::from(!removes || self.document.kind_at(at)?.is_some());
            self.remove(at);
            return if removes { Ok(()) } else { self.store(at, patch) };
        };
        if self.document.kind_at(at)? == Some(JsonKind::Object) {
            if self.planted.has(Bug::PatchRewritesObject) {
                let merged = patch.merged_into(self.document.value(at)?);
                return self.replace(at, merged);
            }
            self.keep_object(at)?;
        } else {
            self.changed += u64::from(members.is_empty());
            self.replace(at, Json::object([]))?;
        }
        members.into_iter().try_for_each(|(name, value)| self.merge(&place::member(at, &name)?, value))
    }

    fn increment(&mut self, at: &Path, action: &JsonAction, amount: Decimal) -> Result<(), Failure> {
        action.check(self.document.kind_at(at)?)?;
        action.applied(self.document.value(at)?, &[])?;
        let total = self.document.increments.entry(at.clone()).or_default();
        *total = total.plus(amount);
        Ok(())
    }

    fn push(&mut self, at: &Path, action: &JsonAction, items: &Json) -> Result<(), Failure> {
        action.check(self.document.kind_at(at)?)?;
        place::check_nesting(at, items)?;
        let (mut pushes, mut bytes, mut last) = (0, items.as_str().len(), None);
        self.document.visit(at, &mut |names, row| {
            if let PlaceRow::Register(part) = row
                && names.iter().all(|name| place::push_id(name).is_some())
            {
                pushes += names.len();
                bytes += part.as_str().len() - 1;
                last = last.take().max(names.first().cloned());
            }
            ControlFlow::Continue(())
        })?;
        if pushes >= PUSHES_MAX || bytes > PUSHED_BYTES_MAX {
            return Err(Refusal::ArrayTooLong.into());
        }
        let number = ItemId::push_number(last.as_ref().and_then(place::push_id), End::Back, self.stamp.hlc);
        let id = ItemId::pushed(number.ok_or(Refusal::NoItemId)?, StepTag::new(self.stamp.dot, 0, End::Back));
        self.put(place::push(at, &id)?, items.clone())
    }

    /// Changes a place inside an array, by replacing the array.
    fn change_item(&mut self, array: &Path, rest: &[String], action: &JsonAction) -> Result<(), Failure> {
        let old = self.document.value(array)?.expect("the place has an array");
        // The change searches each value on the way twice more.
        let item = self.document.descend(Some(old.clone()), rest, 3)?;
        if *action == JsonAction::Remove && item.is_none() {
            return Ok(());
        }
        let bytes_max = old.as_str().len().max(EDITED_BYTES_MAX);
        let new = action.applied(Some(old), rest)?.filter(|new| new.as_str().len() <= bytes_max);
        self.changed += 1;
        self.replace(array, new.ok_or(Refusal::ArrayTooLong)?)
    }

    fn replace(&mut self, at: &Path, value: Json) -> Result<(), Failure> {
        self.remove(at);
        self.store(at, value)
    }

    fn remove(&mut self, at: &Path) {
        let is_removed = self.document.is_removed(at);
        let Document { removed, registers, increments, .. } = &mut self.document;
        registers.extract_if(at.clone().., |path, _| at.leads_to(path)).for_each(drop);
        increments.extract_if(at.clone().., |path, _| at.leads_to(path)).for_each(drop);
        if !is_removed {
            removed.extract_if(at.clone().., |path| at.leads_to(path)).for_each(drop);
            removed.insert(at.clone());
        }
    }

    /// Stores a value at a place that has no register.
    fn store(&mut self, at: &Path, value: Json) -> Result<(), Failure> {
        let Some(members) = value.members() else {
            place::check_nesting(at, &value)?;
            return self.put(at.clone(), value);
        };
        self.put(at.clone(), Json::object([]))?;
        members.into_iter().try_for_each(|(name, value)| self.store(&place::member(at, &name)?, value))
    }

    fn put(&mut self, at: Path, value: Json) -> Result<(), Failure> {
        if value.as_str().len() > VALUE_BYTES_MAX {
            return Err(Refusal::ValueTooLarge.into());
        }
        self.document.room.take(0, at.footprint() + value.as_str().len())?;
        self.document.registers.insert(at, value);
        Ok(())
    }

    fn effects(self, target: &Target<'_>, stored: View<'_>) -> Result<Vec<(Path, Effect)>, Failure> {
        let DocumentEdit { document: Document { removed, registers, increments, .. }, stamp, .. } = self;
        let (mut effects, resets) = (Vec::new(), &mut ResetLimit::default());
        let context = target.context.filter(|_| !target.overwrites);
        for at in &removed {
            effects.append(&mut map::removal(stored.at(at), context, resets)?);
        }
        for (at, value) in registers {
            let blob = Blob { content_type: ContentType::JSON, value: value.as_str().into() };
            let put = register::put(&stored.at(&at).head()?, context, blob, stamp.hlc)?;
            effects.push((at, put));
        }
        for (at, amount) in increments {
            let mut slots = Slots::read(target.view.at(&at))?;
            if removed.range(..=&at).next_back().is_some_and(|removed| removed.leads_to(&at)) {
                // The removal has made the effect of this reset.
                slots.reset(context);
            }
            let added = slots.add(stamp, amount.0, SlotUnit::Fine)?;
            effects.extend(added.map(|effect| (at.clone(), effect)));
        }
        if effects.iter().any(|(_, effect)| effect.adds()) {
            effects.extend(head_if_missing(&target.head, Head::Json).map(|head| (Path::default(), head)));
        }
        delta::sort(&mut effects);
        Ok(effects)
    }
}
