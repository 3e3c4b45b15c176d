//! The map: fields with values of any type, including maps.
//!
//! A field is stored like a key and supports the same operations; its rows contain its path. So a
//! map is merged field by field. Rules of its own:
//! - Every field on the path to another field is a map. It gets its head with the first write below
//!   it, and stays when it becomes empty.
//! - Removing a field removes it and everything below it that was seen, as one delta. Concurrent
//!   writes below it survive.
//! - Concurrent writes may give a field several types. It is read as the first of
//!   [`Type::PRECEDENCE`], and the others are kept. A write that has seen the type of a field
//!   cannot add another one.

mod read;

pub(crate) use read::{ReadLimit, head_bytes, head_value, page, read};

use super::counter::{CounterOp, Slots};
use super::{
    Failure, Refusal, Stamp, Target, View, Write, content_types, head_if_missing, partial_context, plain,
    removes_dot, update,
};
use crate::base::path::Path;
use crate::causal::cell::{Cell, Head, Sibling, Slot, SlotId, Type};
use crate::causal::context::Context;
use crate::causal::delta::{self, Effect};
use crate::store::counts::Counted;
use crate::store::rows::{self, FieldRow};
use crate::store::storage::StorageError;
use alloc::borrow::Cow;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// One operation on a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldWrite {
    /// The path of the field. It is empty only for the removal of all fields.
    pub path: Path,
    /// The type that the client names for the field.
    pub named: Option<Type>,
    /// The operation. [`Write::Delete`] removes the field with everything below it. [`Write::Map`]
    /// is refused, because nested fields are addressed by their path.
    pub write: Write,
}

/// Maximum number of counter slots below a field that is removed. A counter has one for each node
/// start that incremented it. More is 413 `too_many_operations`: remove the field in parts.
pub const RESETS_MAX: usize = 10_000;
/// Maximum size of the paths of those counters, in bytes. More is 413 `too_many_operations`.
const RESET_PATH_BYTES_MAX: usize = 1 << 20;
/// Maximum size of the paths of all maps around the fields that one write changes, in bytes. More
/// is 413 `too_many_operations`: split the write.
const PATHS_BYTES_MAX: usize = 4 << 20;
/// Maximum number of rows that are searched for one that the context covers. Beyond it, the removal
/// is made without knowing whether it removes something.
const SEARCHED_ROWS_MAX: usize = 10_000;

// -- writing --------------------------------------------------------------------------------------

/// The operations of a write, combined in their order.
#[derive(Default)]
struct Plan<'a> {
    /// The removed fields. None of them is below another one.
    removed: BTreeSet<&'a Path>,
    /// The writes to fields after the removals. None of the fields is below another one.
    writes: BTreeMap<&'a Path, PlannedWrite<'a>>,
}

struct PlannedWrite<'a> {
    named: Option<Type>,
    write: Cow<'a, Write>,
}

impl<'a> Plan<'a> {
    fn of(ops: &'a [FieldWrite]) -> Result<Plan<'a>, Refusal> {
        let mut plan = Plan::default();
        for FieldWrite { path, named, write } in ops {
            match write {
                Write::Delete => plan.remove(path),
                Write::Map(_) | Write::Touch => return Err(Refusal::TypeMisfit { named: Type::Map }),
                write if write.is_flat() => return Err(Refusal::WrongType { is: Type::Map }),
                _ if path.is_root() => return Err(Refusal::WrongType { is: Type::Map }),
                write => plan.write(path, *named, write)?,
            }
        }
        Ok(plan)
    }

    fn remove(&mut self, path: &'a Path) {
        self.writes.retain(|planned, _| !path.leads_to(planned));
        if !self.is_removed(path) {
            self.removed.retain(|removed| !path.leads_to(removed));
            self.removed.insert(path);
        }
    }

    fn write(&mut self, path: &'a Path, named: Option<Type>, write: &'a Write) -> Result<(), Refusal> {
        if let Some(named) = named.filter(|named| named.is_flat() || !write.fits(*named)) {
            return Err(Refusal::TypeMisfit { named });
        }
        let in_the_way = |other: &&Path| *other != path && (other.leads_to(path) || path.leads_to(other));
        if let Some(other) = self.writes.keys().find(|other| in_the_way(other)) {
            let is =
                if path.leads_to(other) { Some(Type::Map) } else { self.writes[*other].write.default_type() };
            return Err(Refusal::WrongType { is: is.unwrap_or(Type::Map) });
        }
        let Some(planned) = self.writes.get_mut(path) else {
            self.writes.insert(path, PlannedWrite { named, write: Cow::Borrowed(write) });
            return Ok(());
        };
        planned.named = planned.named.or(named);
        planned.append(named, write)
    }

    fn is_removed(&self, path: &Path) -> bool {
        self.removed.iter().any(|removed| removed.leads_to(path))
    }
}

impl PlannedWrite<'_> {
    /// Adds another operation on the same field.
    fn append(&mut self, named: Option<Type>, write: &Write) -> Result<(), Refusal> {
        match (self.write.to_mut(), write) {
            (Write::Counter(ops), Write::Counter(more)) => ops.extend(more),
            (Write::Set(ops), Write::Set(more)) => ops.extend(more.iter().cloned()),
            (Write::Flag(ops), Write::Flag(more)) => ops.extend(more),
            (Write::Observe(numbers), Write::Observe(more)) => numbers.extend(more),
            (put @ Write::Put { .. }, last @ Write::Put { .. }) => *put = last.clone(),
            (first, _) => return Err(Refusal::WrongType { is: first.default_type().unwrap_or(Type::Map) }),
        }
        if named.or(self.named) == self.named {
            Ok(())
        } else {
            Err(Refusal::WrongType { is: self.named.unwrap_or(Type::Map) })
        }
    }
}

/// Turns the operations of one write into effects, and returns the number of changed fields.
/// `target` is the key itself.
pub(crate) fn write(
    target: &Target<'_>,
    ops: &[FieldWrite],
    stamp: Stamp,
) -> Result<(Vec<(Path, Effect)>, u64), Failure> {
    let plan = Plan::of(ops)?;
    let mut fields = FieldEffects {
        target,
        plan: &plan,
        effects: Vec::new(),
        maps: BTreeMap::new(),
        changed: 0,
        resets: ResetLimit::default(),
        path_bytes: 0,
    };
    for path in &plan.removed {
        fields.remove(path)?;
    }
    for (path, planned) in &plan.writes {
        fields.write(path, planned, stamp)?;
    }
    let FieldEffects { mut effects, changed, .. } = fields;
    if !effects.is_empty() {
        effects.extend(
            head_if_missing(&target.head, Head::Map).map(|head| (target.view.key_ref.path.clone(), head)),
        );
    }
    delta::sort(&mut effects);
    Ok((effects, changed))
}

struct FieldEffects<'a> {
    target: &'a Target<'a>,
    plan: &'a Plan<'a>,
    effects: Vec<(Path, Effect)>,
    /// The fields above others that were looked at, and whether they have the head of a map or get
    /// one.
    maps: BTreeMap<Path, bool>,
    changed: u64,
    /// The number of counters that may still be reset.
    resets: ResetLimit,
    /// Bytes of the paths that were looked at.
    path_bytes: usize,
}

/// The number of counter slots that one write may still reset, and the bytes that their paths may
/// still have.
pub(crate) struct ResetLimit {
    slots: usize,
    bytes: usize,
}

impl Default for ResetLimit {
    fn default() -> Self {
        ResetLimit { slots: RESETS_MAX, bytes: RESET_PATH_BYTES_MAX }
    }
}

impl FieldEffects<'_> {
    fn remove(&mut self, path: &Path) -> Result<(), Failure> {
        let Target { view, context, .. } = *self.target;
        let mut effects = removal(view.at(path), context, &mut self.resets)?;
        self.changed += u64::from(!effects.is_empty());
        // If the same write also increments the counter, the reset is made there.
        let counts = |path: &Path| {
            let planned = self.plan.writes.get(path);
            planned.is_some_and(|planned| {
                matches!(*planned.write, Write::Counter(_)) && !planned.write.only_removes()
            })
        };
        effects.retain(|(path, effect)| !(matches!(effect, Effect::Reset { .. }) && counts(path)));
        self.effects.append(&mut effects);
        Ok(())
    }

    fn write(&mut self, path: &Path, planned: &PlannedWrite<'_>, stamp: Stamp) -> Result<(), Failure> {
        let Target { context, overwrites, .. } = *self.target;
        let view = self.target.view.at(path);
        let removed = self.plan.is_removed(path);
        if removed && planned.write.only_removes() {
            return Ok(());
        }
        let mut head = view.head()?;
        let types = if removed { Vec::new() } else { types(view, &head)? };
        let plain_type =
            plain::type_for(&planned.write, planned.named, &head, &types).filter(|_| view.is_plain);
        let replaces = plain_type == Some(Type::Register) && types.iter().any(|is| *is != Type::Register);
        if replaces {
            check_undivided(view, context)?;
            self.effects.append(&mut removal(view, context, &mut self.resets)?);
        }
        if removed || replaces {
            head = Cell::default();
        }
        let key_type = plain_type.map_or_else(|| planned_type(&types, planned), Ok)?;
        let mut missing = Vec::new();
        for map in path.ancestors() {
            if !self.is_map(&map)? {
                missing.push(map);
            }
        }
        let mut slots = if key_type == Type::Counter { Slots::read(view)? } else { Slots::default() };
        let reset = match &*planned.write {
            Write::Counter(ops) if removed => {
                let after_a_reset = core::iter::once(CounterOp::Reset).chain(ops.iter().copied());
                Some(Write::Counter(after_a_reset.collect()))
            }
            _ => None,
        };
        let target = Target { view, head, context, overwrites };
        let (effects, _) =
            update(&target, key_type, reset.as_ref().unwrap_or(&planned.write), &mut slots, stamp)?;
        if effects.is_empty() {
            return Ok(());
        }
        self.changed += 1;
        self.effects.extend(effects.into_iter().map(|effect| (path.clone(), effect)));
        for map in missing {
            self.effects.push((map.clone(), Effect::Head { kills: Vec::new(), put: Some(Head::Map.into()) }));
            self.maps.insert(map, true);
        }
        Ok(())
    }

    /// True if a field above others has the head of a map. A field that is read as another type is
    /// refused.
    fn is_map(&mut self, path: &Path) -> Result<bool, Failure> {
        if let Some(is_map) = self.maps.get(path) {
            return Ok(*is_map);
        }
        self.path_bytes += path.footprint();
        if self.path_bytes > PATHS_BYTES_MAX {
            return Err(Refusal::TooManyOperations.into());
        }
        let view = self.target.view.at(path);
        let head = if self.plan.is_removed(path) { Cell::default() } else { view.head()? };
        let is_map = head.heads().any(|(_, head)| *head == Head::Map);
        if !is_map && !self.plan.is_removed(path) {
            let types = types(view, &head)?;
            if let Some(is) = types.first().copied().filter(|_| !types.contains(&Type::Map)) {
                return Err(Refusal::WrongType { is }.into());
            }
        }
        self.maps.insert(path.clone(), is_map);
        Ok(is_map)
    }
}

/// Returns the type that a write to a field uses.
fn planned_type(types: &[Type], planned: &PlannedWrite<'_>) -> Result<Type, Refusal> {
    match (planned.named, types.first()) {
        (Some(named), Some(_)) if types.contains(&named) => Ok(named),
        (None, Some(is)) if planned.write.fits(*is) => Ok(*is),
        (_, Some(is)) => Err(Refusal::WrongType { is: *is }),
        (Some(named), None) => Ok(named),
        (None, None) => Ok(planned.write.default_type().expect("removals are planned separately")),
    }
}

/// Returns the types of a field, in order of precedence. Unlike for a key, content without a head
/// counts even if there are heads.
pub(crate) fn types(view: View<'_>, head: &Cell<Sibling>) -> Result<Vec<Type>, StorageError> {
    let parts = view.parts()?;
    let heads = head.heads().map(|(_, head)| head.key_type());
    Ok(in_order(&heads.chain(content_types(parts)).collect::<Vec<Type>>()))
}

fn in_order(found: &[Type]) -> Vec<Type> {
    Type::PRECEDENCE.into_iter().filter(|key_type| found.contains(key_type)).collect()
}

/// Returns the effects that remove a field with everything below it, or the part that the context
/// has seen. For the key itself, they remove all fields. The list is empty if there is nothing to
/// remove.
pub(crate) fn removal(
    view: View<'_>,
    context: Option<&Context>,
    room: &mut ResetLimit,
) -> Result<Vec<(Path, Effect)>, Failure> {
    let mut effects = resets(view, context, room)?;
    let (any, seen) = match partial_context(view, context) {
        None => (any_below(view)?, None),
        Some((context, seen)) => (any_removed_below(view, context)?, Some(seen)),
    };
    if any {
        effects.insert(0, (view.key_ref.path.clone(), Effect::Remove { seen }));
    }
    Ok(effects)
}

/// Refuses a context that covers only a part of a slot in a field or below it. A reset would leave
/// the whole slot, and a new number would count beside the increments that it contains.
pub(crate) fn check_undivided(view: View<'_>, context: Option<&Context>) -> Result<(), Failure> {
    let Some((context, _)) = partial_context(view, context) else { return Ok(()) };
    let (divided, _) = counters(view, &mut ResetLimit::default(), |id, slot| context.divides(id, slot))?;
    if divided.is_empty() { Ok(()) } else { Err(Refusal::SlotDivided.into()) }
}

/// True if there is a head or a member in the field or below it.
fn any_below(view: View<'_>) -> Result<bool, StorageError> {
    let path = view.key_ref.path;
    if path.fields().is_empty()
        && let Some(heads) = Counted::heads_of(path.kind())
        && view.count(heads)? > Some(0)
    {
        return Ok(true);
    }
    let mut any = false;
    rows::scan_fields(view.disk, view.origins, view.key_ref, &mut |_, row| {
        any = !matches!(row, FieldRow::Slot(..));
        Ok(if any { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    Ok(any)
}

fn any_removed_below(view: View<'_>, context: &Context) -> Result<bool, StorageError> {
    let mut any = false;
    let mut looked = 0;
    rows::scan_fields(view.disk, view.origins, view.key_ref, &mut |_, row| {
        looked += 1;
        let seen = match row {
            FieldRow::Head(cell) => cell.dots().any(|dot| removes_dot(Some(context), dot)),
            FieldRow::Member(_, cell) => cell.dots().any(|dot| removes_dot(Some(context), dot)),
            FieldRow::Slot(..) => false,
        };
        any = seen || looked > SEARCHED_ROWS_MAX;
        Ok(if any { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    Ok(any)
}

/// Returns the effects that reset all counters in the field and below it.
fn resets(
    view: View<'_>,
    context: Option<&Context>,
    room: &mut ResetLimit,
) -> Result<Vec<(Path, Effect)>, Failure> {
    let (counters, is_complete) = counters(view, room, |_, slot| !slot.is_spent())?;
    if !is_complete {
        return Err(Refusal::TooManyCounters.into());
    }
    let reset = |(path, slots)| Some((path, Slots::of_field(slots, true).reset(context)?));
    Ok(counters.into_iter().filter_map(reset).collect())
}

/// Slots of counters, by path.
type Counters = BTreeMap<Path, Vec<(SlotId, Slot)>>;

/// Reads the slots that `takes` selects in the field and below it. The second result is false if
/// there are more than one write can reset.
pub(super) fn counters(
    view: View<'_>,
    room: &mut ResetLimit,
    takes: impl Fn(SlotId, Slot) -> bool,
) -> Result<(Counters, bool), StorageError> {
    let mut counters = Counters::new();
    let mut is_complete = true;
    rows::scan_field_slots(view.disk, view.origins, view.key_ref, &mut |path, row| {
        if let FieldRow::Slot(id, slot) = row
            && takes(id, slot)
        {
            let bytes = if counters.contains_key(&path) { 0 } else { path.footprint() };
            is_complete = room.slots > 0 && bytes <= room.bytes;
            if !is_complete {
                return Ok(ControlFlow::Break(()));
            }
            room.slots -= 1;
            room.bytes -= bytes;
            counters.entry(path).or_default().push((id, slot));
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok((counters, is_complete))
}
