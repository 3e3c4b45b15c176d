//! Deleting the rows that a key hides.
//!
//! An extension that is still under way can show hidden rows again. So a write leaves them alone,
//! except for what it would have removed if they were shown.

use super::counter::{CounterOp, Slots};
use super::flag::FlagOp;
use super::map::{self, ResetLimit};
use super::set::{self, SetOp};
use super::shown::{ShownKey, StoredKey};
use super::sorted::SortedOp;
use super::{Failure, Write, removes_dot};
use crate::base::expiry::{ClusterTime, Generation};
use crate::base::id::Dot;
use crate::base::path::{Path, PathKind};
use crate::causal::cell::{Cell, Head, Sibling, Slot, SlotId};
use crate::causal::context::Context;
use crate::causal::delta::{self, Effect, SlotEnd};
use crate::store::rows;
use crate::store::storage::StorageError;
use crate::value::score::name_of;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Range;

/// Number of expired lifetimes (generations) that a key keeps until a purge. A write that creates
/// the key again keeps the oldest and deletes the others, so a busy key stays small while a replica
/// is away.
pub const GENERATIONS_KEPT: usize = 8;

/// The effects that delete generations of a key.
pub(crate) struct Deletion {
    pub(crate) effects: Vec<(Path, Effect)>,
    /// False if the key has more counters than fit into the delta. The effects then end only some
    /// slots, and the head goes on hiding the rest.
    pub(crate) is_complete: bool,
}

/// Returns the deletion of generations. `head` includes what is hidden. A key with more rows than
/// `rows_max` is wiped.
pub(crate) fn deletion(
    key: &StoredKey<'_>,
    head: &Cell<Sibling>,
    generations: Range<Generation>,
    end: SlotEnd,
    rows_max: usize,
    room: &mut ResetLimit,
) -> Result<Deletion, StorageError> {
    let is_wiped = generations.start == Generation::FIRST && key.view().is_large(rows_max)?;
    let key = key.from(generations.start);
    let stored = key.view();
    let takes = |id: SlotId, slot: Slot| {
        let has_effect = end == SlotEnd::Drop || !slot.is_spent();
        id != SlotId::EXCESS && generations.contains(&slot.generation) && has_effect
    };
    let (mut counters, mut is_complete) = (BTreeMap::new(), true);
    let collections = PathKind::WITH_SLOTS.map(|kind| stored.at(kind.top()));
    for view in [stored].into_iter().chain(collections).filter(|_| !is_wiped) {
        let (mut more, fit) = map::counters(view, room, takes)?;
        counters.append(&mut more);
        is_complete &= fit;
    }
    let mut own = rows::slots(stored.disk, stored.key_ref)?;
    own.retain(|(id, slot)| takes(*id, *slot));
    counters.extend((!own.is_empty()).then_some((Path::default(), own)));
    let ended = |(path, slots): (Path, Vec<(SlotId, Slot)>)| match end {
        SlotEnd::Reset => Some((path, Slots::of_field(slots, true).reset(None)?)),
        SlotEnd::Drop => {
            Some((path, Effect::Drop { births: slots.iter().map(|(id, _)| id.first_dot()).collect() }))
        }
    };
    let mut effects: Vec<_> = counters.into_iter().filter_map(ended).collect();
    if is_complete {
        let killed = head.siblings().iter().filter(|(_, sibling)| generations.contains(&sibling.generation));
        let mut rest = alloc::vec![Effect::Head { kills: killed.map(|(dot, _)| *dot).collect(), put: None }];
        let parts = stored.parts()?;
        if is_wiped {
            rest.extend(parts.has_collection().then_some(Effect::Wipe {
                below: generations.end,
                end,
                spared: None,
            }));
        } else if generations == Generation::ALL {
            rest.extend(parts.members.then_some(Effect::Clear { seen: None }));
            rest.extend(parts.fields.then_some(Effect::Remove { seen: None }));
            effects
                .extend(parts.flat_kinds().map(|kind| (kind.top().clone(), Effect::Remove { seen: None })));
        } else if parts.has_collection() {
            rest.push(Effect::Purge { generations });
        }
        delta::merge(&mut effects, rest.into_iter().map(|effect| (Path::default(), effect)));
    }
    Ok(Deletion { effects, is_complete })
}

impl ShownKey<'_> {
    /// Returns the deletion of the hidden generations from `first` on.
    pub(crate) fn delete_from(
        &self,
        first: Generation,
        end: SlotEnd,
        rows_max: usize,
    ) -> Result<Deletion, StorageError> {
        deletion(&self.stored, &self.hidden, first..self.floor, end, rows_max, &mut ResetLimit::default())
    }

    /// Returns the oldest hidden generation beyond [`GENERATIONS_KEPT`].
    pub(crate) fn first_surplus(&self) -> Option<Generation> {
        let expired = self.hidden.payloads().filter(|sibling| sibling.expiry != Some(ClusterTime::TAKEN));
        let expired: BTreeSet<Generation> = expired.map(|sibling| sibling.generation).collect();
        expired.into_iter().nth(GENERATIONS_KEPT)
    }

    /// Returns the effects by which the removals of a write at a path reach hidden rows.
    pub(crate) fn reach(
        &self,
        path: &Path,
        write: &Write,
        context: Option<&Context>,
        room: &mut ResetLimit,
    ) -> Result<Vec<(Path, Effect)>, Failure> {
        let view = self.stored.view().at(path);
        let takes = |dot: Dot, generation: Generation| generation < self.floor && removes_dot(context, dot);
        let mut effects = Vec::new();
        match write {
            Write::Map(ops) => {
                let mut all = Vec::new();
                for op in ops {
                    all.append(&mut self.reach(&op.path, &op.write, context, room)?);
                }
                return Ok(all);
            }
            Write::Sorted(ops) => {
                let mut all = Vec::new();
                for op in ops {
                    if let SortedOp::Remove(member) = op {
                        all.append(&mut map::removal(
                            view.at(&Path::ranked(name_of(member))),
                            context,
                            room,
                        )?);
                    }
                }
                return Ok(all);
            }
            Write::Delete => return map::removal(view, context, room),
            Write::Counter(ops) if ops.contains(&CounterOp::Reset) => {
                let mut slots = rows::slots(view.disk, view.key_ref)?;
                slots.retain(|(_, slot)| slot.generation < self.floor);
                effects.extend(Slots::of_field(slots.clone(), !path.is_root()).reset(context));
                // A context has no totals of slots that were hidden from its read, as it has none
                // of fields.
                effects.extend(Slots::of_field(slots, true).reset(context));
            }
            Write::Set(ops) if ops.contains(&SetOp::Clear) => effects.extend(set::clear(view, context)?),
            Write::Set(ops) => {
                let removed =
                    ops.iter().filter_map(|op| if let SetOp::Remove(some) = op { Some(some) } else { None });
                for member in removed.flatten() {
                    let mut cell = rows::get_member(view.disk, view.origins, view.key_ref, member)?;
                    let kills: Vec<Dot> =
                        cell.take(|dot, generation| takes(dot, *generation)).dots().collect();
                    if !kills.is_empty() {
                        effects.push(Effect::Member { member: member.clone(), kills, put: false });
                    }
                }
            }
            Write::Flag(ops) if ops.contains(&FlagOp::Disable) => {
                let is_enable = |dot, sibling: &Sibling| {
                    sibling.head == Some(Head::Flag(true)) && takes(dot, sibling.generation)
                };
                let kills: Vec<Dot> = view.head()?.take(is_enable).dots().collect();
                effects.extend((!kills.is_empty()).then_some(Effect::Head { kills, put: None }));
            }
            _ => {}
        }
        Ok(effects.into_iter().map(|effect| (path.clone(), effect)).collect())
    }
}
