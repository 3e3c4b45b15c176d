//! Deltas: the atomic change that one client request made to one shard.
//!
//! A delta is `{dot, deps, hlc, receipts, flush, changes}`, with two marks. Its dot names it. Its
//! `deps` are the deltas that its author had applied. Removes and resets are deltas as well and use
//! up a sequence number, so version vectors are enough to tell which deltas a replica lacks.
//!
//! Rules, checked when a delta is decoded:
//! - it changes a key or the receipts of requests, or flushes a database;
//! - everything that it kills or resets lies in its *past*: its deps, and the earlier deltas of its
//!   own origin;
//! - only the head of a key, and not that of a field, has an expiry time;
//! - an element has only a register of its kind; a member of a sorted set and a place of a document
//!   may have fine slots too; rights have only whole slots;
//! - all that it puts into a key has one generation;
//! - it changes each cell at most once, in canonical order. [`Effect::Remove`] and
//!   [`Effect::Clear`] come before the effects that put something back.

mod elements;
mod encoding;
mod wipe;

pub use encoding::FOOTPRINT_PER_BYTE_MAX;
pub(crate) use encoding::{decode_changes, decode_deltas, encode_changes, encode_deltas};
pub use wipe::{SlotEnd, Spared};

use crate::base::codec::{self, DecodeError, Encode};
use crate::base::expiry::Generation;
use crate::base::hlc::Hlc;
use crate::base::id::{Dot, Seq};
use crate::base::idempotency::ReceiptChange;
use crate::base::name::{Bucket, Key, Member};
use crate::base::path::{Path, PathKind, ROOT};
use crate::causal::cell::{Sibling, SlotSeen, SlotUnit};
use crate::causal::context::Seen;
use crate::causal::version_vector::VersionVector;
use alloc::vec::Vec;
use core::mem::{size_of, size_of_val};
use core::ops::Range;

/// The atomic change that one client request made to one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delta {
    /// The unique name of the delta.
    pub dot: Dot,
    /// The deltas of other origins that the author had applied. Of its own origin it had applied
    /// all earlier ones.
    pub deps: VersionVector,
    /// The time at which the delta was made.
    pub hlc: Hlc,
    /// The change of the receipts, if the request has an `Idempotency-Key`.
    pub receipts: Option<ReceiptChange>,
    /// The database from which the delta removes everything in its past, before the changes.
    pub flush: Option<Bucket>,
    /// True if the delta must be applied together with the one before it of the same origin.
    pub continues: bool,
    /// True if the delta adds data for a command that frees as much, like the push of a move.
    pub is_of_removal: bool,
    /// The changed keys, ascending by bucket and key.
    pub changes: Vec<Change>,
}

/// The change that a delta made to one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The bucket.
    pub bucket: Bucket,
    /// The key.
    pub key: Key,
    /// The generation of the siblings, members and slots that the effects create.
    pub generation: Generation,
    /// The effects and their paths within the key, in canonical order. Each cell occurs once.
    pub effects: Vec<(Path, Effect)>,
}

/// The change of one cell, or of a range of cells, of a key or of a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Kills the members and fields of the key that lie in the delta's past, and ends the slots of
    /// these fields. See [`crate::store::wipes`].
    Wipe {
        /// The first generation that stays.
        below: Generation,
        /// The way in which the slots end.
        end: SlotEnd,
        /// The elements that stay as they are. Only a wipe of all generations has them.
        spared: Option<Spared>,
    },
    /// Kills the members and fields of the key that lie in the delta's past and have one of these
    /// generations. For all generations, [`Effect::Remove`] and [`Effect::Clear`] do that.
    Purge {
        /// The generations.
        generations: Range<Generation>,
    },
    /// Kills all heads and members of a field and of the fields below it that `seen` covers.
    /// Without `seen`, the delta's past is used. At the path of the key itself it kills all fields,
    /// but not the key's own head and members. Counters are reset by separate effects, because a
    /// version vector cannot tell what is left of a slot.
    Remove {
        /// The deltas that the client had seen, if they are fewer than its replica had applied.
        seen: Option<Seen>,
    },
    /// Kills siblings of the head, and may put a new one.
    Head {
        /// The dots that are killed, ascending.
        kills: Vec<Dot>,
        /// The new sibling, stored under the delta's dot.
        put: Option<Sibling>,
    },
    /// Takes the time from siblings of the key's head. They keep their values, and are not live.
    TakeTime {
        /// The dots of the siblings, ascending.
        dots: Vec<Dot>,
    },
    /// Turns enables of a flag into disables. They keep their dots, so a concurrent removal kills
    /// them.
    Disable {
        /// The dots of the enables, ascending.
        dots: Vec<Dot>,
    },
    /// Kills all members of the set that `seen` covers. Without `seen`, the delta's past is used.
    Clear {
        /// The deltas that the client had seen, if they are fewer than its replica had applied.
        seen: Option<Seen>,
    },
    /// Kills a member's dots, and may add the delta's dot.
    Member {
        /// The member.
        member: Member,
        /// The dots that are killed, ascending.
        kills: Vec<Dot>,
        /// True if the member is added.
        put: bool,
    },
    /// Resets slots of a counter up to the total that the author had seen.
    Reset {
        /// The totals that the author had seen, ascending by slot.
        seen: Vec<SlotSeen>,
    },
    /// Deletes slots of a counter for good. Later increments of them are ignored.
    Drop {
        /// The first increment of each slot, ascending.
        births: Vec<Dot>,
    },
    /// Adds to the author's own slot.
    Increment {
        /// The sequence of the slot's first increment. It is the delta's own sequence if this is
        /// the first one.
        birth: Seq,
        /// The sequence of the slot's previous increment; 0 if there is none.
        previous: Seq,
        /// The slot's total after this increment.
        total: i128,
        /// The amount that is added.
        amount: i128,
        /// The unit of the slot.
        unit: SlotUnit,
    },
}

impl Change {
    /// Creates a change of the first generation, or one that creates nothing.
    pub fn new(bucket: Bucket, key: Key, effects: Vec<(Path, Effect)>) -> Change {
        Change { bucket, key, generation: Generation::FIRST, effects }
    }

    /// Gives a generation to everything that the change creates.
    pub fn in_generation(mut self, generation: Generation) -> Change {
        for (_, effect) in &mut self.effects {
            match effect {
                Effect::Head { put: Some(sibling), .. } => sibling.generation = generation,
                Effect::Member { put: true, .. } | Effect::Increment { previous: 0, .. } => {}
                _ => continue,
            }
            self.generation = generation;
        }
        self
    }

    /// True if the change puts a sibling into the head of the key.
    pub(crate) fn puts_head(&self) -> bool {
        let mut own = self.effects.iter().take_while(|(path, _)| path.is_root());
        own.any(|(_, effect)| matches!(effect, Effect::Head { put: Some(_), .. }))
    }

    /// True if the change removes something or sets the expiry time, and puts no value, member or
    /// increment. It may renew the heads of the set or map from which it removes.
    fn is_removal(&self) -> bool {
        let effects = || self.effects.iter().map(|(_, effect)| effect);
        // A removal from a stream notes the last id in the element without a name.
        let is_state = |path: &Path| {
            path.kind() == PathKind::Stream && path.fields().iter().all(|it| it.as_bytes().is_empty())
        };
        let adds_content = |(path, effect): &(Path, Effect)| match effect {
            _ if is_state(path) => false,
            Effect::Head { put: Some(sibling), .. } => sibling.bytes().is_some(),
            effect => effect.adds(),
        };
        let removes = |effect: &Effect| match effect {
            Effect::Head { put: Some(sibling), .. } => sibling.head.is_none(),
            Effect::TakeTime { .. } => false,
            effect => !effect.adds(),
        };
        effects().any(removes) && !self.effects.iter().any(adds_content)
    }

    /// Returns the sort key of a change.
    fn name(&self) -> (&Bucket, &Key) {
        (&self.bucket, &self.key)
    }
}

impl Effect {
    /// Returns the sort key of an effect. Two effects on the same cell have the same key.
    fn order(&self) -> (u8, Option<&Member>) {
        match self {
            Effect::Wipe { .. } => (0, None),
            Effect::Purge { .. } => (1, None),
            Effect::Remove { .. } => (2, None),
            Effect::Head { .. } => (3, None),
            Effect::TakeTime { .. } => (4, None),
            Effect::Clear { .. } => (5, None),
            Effect::Member { member, .. } => (6, Some(member)),
            Effect::Reset { .. } => (7, None),
            Effect::Drop { .. } => (8, None),
            Effect::Increment { .. } => (9, None),
            Effect::Disable { .. } => (10, None),
        }
    }

    /// True if the effect puts a sibling, a member or an increment.
    pub(crate) fn adds(&self) -> bool {
        matches!(
            self,
            Effect::Head { put: Some(_), .. } | Effect::Member { put: true, .. } | Effect::Increment { .. }
        )
    }

    /// True if the effect may need a range tombstone.
    pub(crate) fn removes_range(&self) -> bool {
        matches!(self, Effect::Purge { .. } | Effect::Remove { .. } | Effect::Clear { .. })
    }

    /// Adds what another effect removes from the same cell.
    fn absorb(&mut self, removal: &Effect) {
        match (self, removal) {
            (Effect::Head { kills: dots, .. }, Effect::Head { kills: more, put: None })
            | (Effect::Member { kills: dots, .. }, Effect::Member { kills: more, put: false, .. })
            | (Effect::Drop { births: dots }, Effect::Drop { births: more }) => {
                dots.extend(more);
                dots.sort_unstable();
                dots.dedup();
            }
            (Effect::Reset { seen }, Effect::Reset { seen: more }) => {
                seen.extend(more);
                seen.sort_by_key(|slot| (slot.id, core::cmp::Reverse(slot.last.seq)));
                seen.dedup_by_key(|slot| slot.id);
            }
            (
                Effect::Wipe { below, end, spared: None },
                Effect::Wipe { below: other, end: too, spared: None },
            ) if end == too => {
                *below = (*below).max(*other);
            }
            (effect, removal) => assert_eq!(effect, removal, "two effects on one cell"),
        }
    }
}

/// Adds effects to a list in canonical order. An effect on a cell that the list changes already may
/// only remove.
pub(crate) fn merge(effects: &mut Vec<(Path, Effect)>, more: impl IntoIterator<Item = (Path, Effect)>) {
    effects.extend(more);
    sort(effects);
    effects.dedup_by(|later, first| {
        let is_same_cell = order_of(later) == order_of(first);
        if is_same_cell {
            first.1.absorb(&later.1);
        }
        is_same_cell
    });
}

/// Sorts effects into canonical order.
pub(crate) fn sort(effects: &mut [(Path, Effect)]) {
    effects.sort_by(|a, b| order_of(a).cmp(&order_of(b)));
}

/// Returns the sort key of an effect within a change: first the path, then the cell.
fn order_of((path, effect): &(Path, Effect)) -> (&Path, (u8, Option<&Member>)) {
    (path, effect.order())
}

impl Effect {
    fn footprint(&self) -> usize {
        size_of::<(Path, Effect)>()
            + match self {
                Effect::Head { kills, put } => {
                    let bytes = put.as_ref().and_then(Sibling::bytes);
                    let value =
                        bytes.map_or(0, |(content_type, value)| content_type.as_str().len() + value.len());
                    size_of_val(kills.as_slice()) + value
                }
                Effect::Remove { seen } | Effect::Clear { seen } => {
                    seen.as_ref().map_or(0, |seen| vector_footprint(seen.vector()) + size_of_val(seen.dots()))
                }
                Effect::Member { member, kills, .. } => {
                    size_of_val(kills.as_slice()) + member.as_bytes().len()
                }
                Effect::Reset { seen } => size_of_val(seen.as_slice()),
                Effect::TakeTime { dots } | Effect::Disable { dots } | Effect::Drop { births: dots } => {
                    size_of_val(dots.as_slice())
                }
                Effect::Wipe { spared, .. } => spared.as_ref().map_or(0, Spared::footprint),
                Effect::Purge { .. } | Effect::Increment { .. } => 0,
            }
    }
}

/// Estimates the memory of a version vector: the shared block, and for each entry its part of tree
/// nodes that may be half empty.
fn vector_footprint(vector: &VersionVector) -> usize {
    match vector.len() {
        0 => 40,
        entries => 232 + entries * 32,
    }
}

impl Delta {
    /// Creates a delta that only changes keys, and has no marks.
    pub(crate) fn new(dot: Dot, deps: VersionVector, hlc: Hlc, changes: Vec<Change>) -> Delta {
        Delta { dot, deps, hlc, receipts: None, flush: None, continues: false, is_of_removal: false, changes }
    }

    /// Returns all deltas that the author had applied when it made this one.
    pub fn past(&self) -> VersionVector {
        let mut past = self.deps.clone();
        if self.dot.seq > 1 {
            past.raise(Dot::new(self.dot.origin, self.dot.seq - 1));
        }
        past
    }

    /// True if the delta only removes data or sets expiry times, or belongs to a command that does.
    /// A nearly full disk takes it.
    pub fn is_removal(&self) -> bool {
        self.is_of_removal || self.changes.iter().all(Change::is_removal)
    }

    /// True if both deltas change one and the same key.
    pub(crate) fn has_key_of(&self, other: &Delta) -> bool {
        matches!((&self.changes[..], &other.changes[..]), ([one], [other]) if one.name() == other.name())
    }

    /// True if the delta puts nothing, not even an expiry time.
    pub(crate) fn only_removes(&self) -> bool {
        self.changes.iter().flat_map(|change| &change.effects).all(|(_, effect)| !effect.adds())
    }

    /// True if the delta has a [wipe](crate::store::wipes).
    pub(crate) fn wipes(&self) -> bool {
        let begins_with_wipe = |change: &Change| matches!(change.effects[..], [(_, Effect::Wipe { .. }), ..]);
        self.flush.is_some() || self.changes.iter().any(begins_with_wipe)
    }

    /// Joins the deltas that the writes of one batch would make into one. They have the same dot,
    /// and change different keys. Returns `None` if there are none.
    pub(crate) fn join(deltas: Vec<Delta>) -> Option<Delta> {
        let mut deltas = deltas.into_iter();
        let mut joined = deltas.next()?;
        for delta in deltas {
            assert_eq!((delta.dot, delta.hlc), (joined.dot, joined.hlc), "the deltas of one batch");
            joined.changes.extend(delta.changes);
        }
        joined.changes.sort_by(|a, b| a.name().cmp(&b.name()));
        assert!(joined.is_valid(), "invalid delta: {joined:?}");
        Some(joined)
    }

    /// Returns the number of bytes of the delta's full encoding.
    pub fn size(&self) -> usize {
        self.to_bytes().len()
    }

    /// Estimates the memory of the delta, in bytes, including everything it points to. This is at
    /// most [`FOOTPRINT_PER_BYTE_MAX`] times the encoded size.
    pub fn footprint(&self) -> usize {
        let changes = self.changes.iter().map(|change| {
            let names = change.bucket.as_str().len() + change.key.as_bytes().len();
            // Effects with the same path share its memory.
            let mut at = &ROOT;
            let effects = change.effects.iter().map(|(path, effect)| {
                let shared = path == core::mem::replace(&mut at, path);
                effect.footprint() + if shared { 0 } else { path.footprint() }
            });
            size_of::<Change>() + names + effects.sum::<usize>()
        });
        size_of::<Delta>() + vector_footprint(&self.deps) + changes.sum::<usize>()
    }

    /// True if the author had applied the delta `dot` when it made this one.
    pub(crate) fn has_seen(&self, dot: Dot) -> bool {
        if dot.origin == self.dot.origin { dot.seq < self.dot.seq } else { self.deps.covers(dot) }
    }

    /// True if the delta keeps all rules in the head of this module, so that a peer accepts it.
    pub(crate) fn is_valid(&self) -> bool {
        let in_order = self.changes.is_sorted_by(|a, b| a.name() < b.name())
            && self
                .changes
                .iter()
                .all(|change| change.effects.is_sorted_by(|a, b| order_of(a) < order_of(b)));
        in_order && self.check().is_ok()
    }

    /// Checks the rules in the head of this module, except for the order.
    fn check(&self) -> Result<(), DecodeError> {
        if self.deps.lists(self.dot.origin) {
            return Err(DecodeError::Invalid("delta: deps name its own origin"));
        }
        if self.flush.as_ref().is_some_and(|bucket| bucket.database().is_none()) {
            return Err(DecodeError::Invalid("delta: a bucket that is no database is flushed"));
        }
        let changes_nothing = self.changes.is_empty() && self.receipts.is_none() && self.flush.is_none();
        if changes_nothing || self.changes.iter().any(|change| change.effects.is_empty()) {
            return Err(DecodeError::Invalid("delta: no changes"));
        }
        self.changes.iter().try_for_each(|Change { generation, effects, .. }| {
            effects.iter().try_for_each(|(path, effect)| self.check_effect(*generation, path, effect))
        })
    }

    fn check_effect(&self, generation: Generation, path: &Path, effect: &Effect) -> Result<(), DecodeError> {
        let is_about_expiry = match effect {
            Effect::Head { put: Some(sibling), .. } if sibling.generation != generation => {
                return Err(DecodeError::Invalid("delta: two generations"));
            }
            Effect::Head { put: Some(sibling), .. } => sibling.expiry.is_some() || sibling.head.is_none(),
            effect => matches!(effect, Effect::Wipe { .. } | Effect::Purge { .. } | Effect::TakeTime { .. }),
        };
        if is_about_expiry && !path.is_root() {
            return Err(DecodeError::Invalid("delta: a field expires"));
        }
        if !elements::suits(effect, path) {
            return Err(DecodeError::Invalid("delta: effect does not suit its path"));
        }
        // A decoded delta does not tell what its anchor covers.
        let may_have_seen = |dot| self.has_seen(dot) || self.deps.is_partly_unknown();
        let sound = match effect {
            Effect::Wipe { below, spared: Some(_), .. } => *below == Generation::END,
            Effect::Wipe { below, .. } => *below > Generation::FIRST,
            Effect::Purge { generations } => !generations.is_empty() && *generations != Generation::ALL,
            Effect::Head { kills, .. }
            | Effect::Member { kills, .. }
            | Effect::TakeTime { dots: kills }
            | Effect::Disable { dots: kills }
            | Effect::Drop { births: kills } => {
                codec::ascending(kills, |dot| *dot, "delta: kills ascend")?;
                kills.iter().all(|dot| may_have_seen(*dot))
            }
            Effect::Remove { seen } | Effect::Clear { seen } => seen.as_ref().is_none_or(|seen| {
                seen.vector().listed().chain(seen.dots().iter().copied()).all(may_have_seen)
            }),
            Effect::Reset { seen } => {
                codec::ascending(seen, |slot| slot.id, "delta: slots ascend")?;
                seen.iter().all(|slot| may_have_seen(Dot::new(slot.id.origin, slot.last.seq)))
            }
            Effect::Increment { birth, previous, total, amount, .. } => match *previous {
                0 => *birth == self.dot.seq && total == amount,
                previous => (1..=previous).contains(birth) && previous < self.dot.seq,
            },
        };
        if sound { Ok(()) } else { Err(DecodeError::Invalid("delta: effect outside of its past")) }
    }
}
