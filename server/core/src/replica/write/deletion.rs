//! The effects of a write that deletes a key, or its last member or field.

use super::Existing;
use crate::base::expiry::Generation;
use crate::base::path::{Path, PathKind};
use crate::causal::cell::{Sibling, Type};
use crate::causal::delta::{self, Effect, SlotEnd};
use crate::store::counts::Counted;
use crate::store::rows::Parts;
use crate::store::storage::StorageError;
use crate::types::counter::Slots;
use crate::types::elements::{Elements, Removal};
use crate::types::list::ListChange;
use crate::types::map::ResetLimit;
use crate::types::set::SetChange;
use crate::types::sorted::{Ranking, SortedChange};
use crate::types::{
    Failure, Refusal, Target, Write, Written, choose, flat, map, partial_context, plain, removed_heads,
    removes_dot, set,
};
use alloc::vec::Vec;

impl Existing<'_> {
    /// True if a write has removed all members or fields, and the key has nothing else.
    pub(super) fn is_emptied(&self, write: &Write, written: &Written) -> Result<bool, StorageError> {
        let Target { view, context, .. } = self.target;
        if self.types.len() != 1 || self.target.head.is_empty() || context.is_some() || !write.is_removal() {
            return Ok(false);
        }
        let (counted, removed) = match *written {
            Written::Set(SetChange { removed: removed @ 1.., .. }) => (Counted::Members, removed),
            Written::Map(removed @ 1..) if write.deletes_only_fields() => (Counted::Fields, removed),
            Written::Sorted(SortedChange { change: SetChange { removed: removed @ 1.., .. }, .. }) => {
                return Ok(Ranking::open(view)?.count() <= removed);
            }
            Written::List(ref change) => {
                return Ok(match **change {
                    ListChange::Popped(Some(_)) => Elements::open(view, PathKind::List)?.count() == 1,
                    ListChange::Removed(Removal { removed, count, .. }) => removed > 0 && count == 0,
                    _ => false,
                });
            }
            _ => return Ok(false),
        };
        Ok(match view.count(counted)? {
            Some(count) => count <= removed,
            None if counted == Counted::Members => !set::members(view, b"", None, removed as usize)?.1,
            None => {
                let (fields, has_more) = flat::page(view, b"", removed as usize)?;
                fields.len() as u64 <= removed && !has_more
            }
        })
    }

    /// Returns the effect of a DELETE on the head. `takes` selects the types.
    fn delete_head(&self, takes: impl Fn(Type) -> bool) -> Option<Effect> {
        let Target { view, head, context, .. } = &self.target;
        let mut kills = removed_heads(head, *context, takes);
        let left =
            || head.siblings().iter().filter(|(dot, sibling)| sibling.head.is_some() && !kills.contains(dot));
        // A value that is left may have lived on the time of one that goes.
        let needs_time = left().any(|(_, sibling)| !sibling.is_live(view.now));
        let put =
            needs_time.then(|| Sibling { head: None, expiry: head.expiry(), generation: Generation::FIRST });
        if left().next().is_none() {
            kills = head.dots().filter(|dot| removes_dot(*context, *dot)).collect();
        }
        (!kills.is_empty()).then_some(Effect::Head { kills, put })
    }

    /// Returns the effects that delete the key, or the part of it that the context has seen. If a
    /// type is named, only that type is deleted.
    pub(super) fn delete(&self, slots: &mut Slots) -> Result<Vec<(Path, Effect)>, Failure> {
        if self.named.is_some() {
            choose(&self.types, self.named)?;
        }
        let is_part = |key_type| self.target.view.is_plain && plain::is_string(key_type);
        let takes = |key_type| {
            self.named.is_none_or(|named| named == key_type || is_part(named) && is_part(key_type))
        };
        let mut effects = self.delete_content(slots, &takes)?;
        effects.extend(self.delete_head(takes).map(|effect| (Path::default(), effect)));
        delta::sort(&mut effects);
        Ok(effects)
    }

    /// Returns the effects of a DELETE on members, slots and fields. `takes` selects the types.
    pub(super) fn delete_content(
        &self,
        slots: &mut Slots,
        takes: &dyn Fn(Type) -> bool,
    ) -> Result<Vec<(Path, Effect)>, Failure> {
        let Target { head, context, .. } = &self.target;
        // The hidden rows go too, so no scan has to skip them.
        let view = &self.shown.stored.view();
        let mut effects = Vec::new();
        // Without a head and without a placeholder, the key has no content.
        let mut parts =
            if head.is_empty() && self.types.is_empty() { Parts::default() } else { view.parts()? };
        if takes(Type::Bounded) && parts.flat_kinds().any(|kind| kind == PathKind::Rights) {
            self.check_bounded_deletion()?;
        }
        let takes_all = parts.collections().all(takes) && partial_context(*view, *context).is_none();
        let mut wipes = parts.has_collection() && takes_all && view.is_large(self.rows_max)?;
        let mut removals = Vec::new();
        if !wipes {
            match self.remove_fields(parts, takes) {
                Ok(effects) => removals = effects,
                // The key is large after all. Its size is unknown before the first count, and while
                // a removal from it is purged.
                Err(Failure::Refused(Refusal::TooManyCounters)) if takes_all => wipes = true,
                Err(failure) => return Err(failure),
            }
        }
        if wipes {
            effects.push((
                Path::default(),
                Effect::Wipe { below: Generation::END, end: SlotEnd::Reset, spared: None },
            ));
            parts = Parts { slots: parts.slots, ..Parts::default() };
        }
        if takes(Type::Set) && parts.members {
            effects.extend(set::clear(*view, *context)?.map(|clear| (Path::default(), clear)));
        }
        if takes(Type::Counter) && parts.slots {
            // A slot that was hidden from the client's read goes with the sibling that hid it.
            let expires = head.payloads().any(|sibling| sibling.expiry.is_some());
            let completed = context.filter(|_| expires).map(|context| slots.complete(context));
            let context = &completed.as_ref().or(*context);
            let reset = if self.types.contains(&Type::Counter) {
                slots.reset(*context)
            } else {
                Slots::read(*view)?.reset(*context)
            };
            effects.extend(reset.map(|reset| (Path::default(), reset)));
        }
        effects.append(&mut removals);
        Ok(effects)
    }

    /// Returns the effects of a DELETE on the fields of a map, and on the types that are stored
    /// like fields.
    fn remove_fields(
        &self,
        parts: Parts,
        takes: &dyn Fn(Type) -> bool,
    ) -> Result<Vec<(Path, Effect)>, Failure> {
        let (view, context) = (self.shown.stored.view(), self.target.context);
        let room = &mut ResetLimit::default();
        let mut effects = Vec::new();
        if takes(Type::Map) && parts.fields {
            effects.append(&mut map::removal(view, context, room)?);
        }
        for kind in parts.flat_kinds().filter(|kind| takes(Type::of_paths(*kind))) {
            if kind == PathKind::Json {
                map::check_undivided(view.at(kind.top()), context)?;
            }
            effects.append(&mut map::removal(view.at(kind.top()), context, room)?);
        }
        Ok(effects)
    }
}
