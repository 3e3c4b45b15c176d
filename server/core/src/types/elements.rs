//! The items of a list and the entries of a stream. Each is a register, named by its id.
//!
//! So a removal takes only what it has seen, and of concurrent values the later one wins.
//!
//! - The id of an item is a sequence of steps, each a number and a tag from its delta. A push takes
//!   one step: the clock, or the last number plus 1 if that is more. An insert takes the middle at
//!   the first depth that has a free number. The tag keeps an id from being used twice.
//! - The id of an entry names its origin in the low 32 bits of its sequence, so concurrent appends
//!   both stay. An element without a name keeps the last id once entries are removed.
//! - A HyperLogLog has 128 parts. Concurrent values of a part merge by their maximum, and a write
//!   replaces only the parts that it changes.

use super::ordered::{Ordered, SORTED_MAX};
use super::{Stamp, View, register, removes_dot};
use crate::base::expiry::Generation;
use crate::base::path::{Field, Path, PathKind};
use crate::causal::cell::{Blob, Cell, Head, Register, Sibling};
use crate::causal::context::Context;
use crate::causal::delta::Effect;
use crate::store::rows::{self, KeyRef, Origins};
use crate::store::storage::{Read, StorageError};
use crate::value::item_id::End;
use crate::value::score::Place;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::{Bound, ControlFlow, Deref, Range};

/// Maximum number of elements that the trims of one write remove one by one. The answer has
/// `"more":true` if more are left. A trim that keeps at most this many usually removes any number.
pub const TRIMMED_MAX: u64 = 1_000;

/// The result of a write that only removes elements.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Removal {
    /// Number of elements that were removed.
    pub removed: u64,
    /// Number of elements that are left.
    pub count: u64,
    /// True if a trim has stopped at its limit, or if not all removed elements were counted.
    pub more: bool,
}

/// A list or a stream at one moment. The place of an element is its id.
pub struct Elements<'a> {
    order: Ordered<'a>,
    kind: PathKind,
}

impl<'a> Elements<'a> {
    pub(crate) fn open(view: View<'a>, kind: PathKind) -> Result<Elements<'a>, StorageError> {
        let of_rows = || {
            let mut places = Vec::new();
            rows::scan_fields_from(
                view.disk,
                view.origins,
                view.key_ref.at(kind.top()),
                false,
                &[0],
                &mut |path, _| {
                    places.push(Place::from_bytes(path.fields()[0].as_bytes()));
                    Ok(if places.len() > SORTED_MAX {
                        ControlFlow::Break(())
                    } else {
                        ControlFlow::Continue(())
                    })
                },
            )?;
            Ok(places)
        };
        Ok(Elements { order: Ordered::open(view, kind, of_rows)?, kind })
    }

    /// Returns the value of an element that exists.
    pub(super) fn value(&self, id: &[u8]) -> Result<Blob, StorageError> {
        self.find(id)?.ok_or_else(|| self.wrong())
    }

    /// Returns the value of an element, if it exists.
    pub(super) fn find(&self, id: &[u8]) -> Result<Option<Blob>, StorageError> {
        let head = self.view.at(&self.path(id)?).head()?;
        Ok(register::winner(&head)
            .map(|(_, it)| Blob { content_type: it.content_type.clone(), value: it.value.clone() }))
    }

    /// Returns the path of an element.
    pub(super) fn path(&self, id: &[u8]) -> Result<Path, StorageError> {
        Ok(self.kind.element(Field::from_bytes(id).map_err(|_| self.wrong())?))
    }

    /// Returns the id of the element that has `skipped` others between itself and an end.
    pub(super) fn at_end(&self, end: End, skipped: u64) -> Result<Option<Place>, StorageError> {
        let Some(from_back) = self.count().checked_sub(skipped + 1) else { return Ok(None) };
        let rank = if end == End::Front { skipped } else { from_back };
        Ok(self.places(rank..rank + 1)?.pop())
    }
}

impl<'a> Deref for Elements<'a> {
    type Target = Ordered<'a>;

    fn deref(&self) -> &Ordered<'a> {
        &self.order
    }
}

/// Returns the floors at which an element shows. The state of a stream has no name and no place.
pub(crate) fn floors(
    disk: &dyn Read,
    origins: &Origins,
    element: KeyRef<'_>,
) -> Result<Option<Range<Generation>>, StorageError> {
    if element.path.fields()[0].as_bytes().is_empty() {
        return Ok(None);
    }
    let highest = rows::get_head(disk, origins, element)?.payloads().map(|sibling| sibling.generation).max();
    Ok(highest.map(|highest| Generation::FIRST..Generation(highest.0 + 1)))
}

/// Returns the effect that replaces the siblings of an element by a value, or removes them.
pub(super) fn replacement(old: &Cell<Sibling>, new: Option<Blob>, stamp: Stamp) -> Effect {
    let hlc = stamp.hlc.above(register::winner(old).map(|(_, register)| register.hlc).unwrap_or_default());
    let put =
        new.map(|Blob { content_type, value }| Head::Register(Register { hlc, content_type, value }).into());
    Effect::Head { kills: old.dots().collect(), put }
}

/// A list or a stream while the operations of a write change it.
pub(super) struct ElementsEdit<'a> {
    pub(super) before: Elements<'a>,
    /// The rows with their hidden siblings. An extension must not show a removed element again.
    stored: View<'a>,
    /// The elements that have changed, each with its former siblings and its value.
    changed: BTreeMap<Place, (Cell<Sibling>, Option<Blob>)>,
    /// For each end, the number of stored elements there that are known to have changed.
    skipped: [u64; 2],
    /// The number of elements now, and of those that are gone.
    pub(super) result: Removal,
}

impl<'a> ElementsEdit<'a> {
    pub(super) fn open(view: View<'a>, stored: View<'a>, kind: PathKind) -> Result<Self, StorageError> {
        let before = Elements::open(view, kind)?;
        let result = Removal { count: before.count(), ..Removal::default() };
        Ok(ElementsEdit { before, stored, changed: BTreeMap::new(), skipped: [0; 2], result })
    }

    /// True if an element exists.
    pub(super) fn has(&self, id: &[u8]) -> Result<bool, StorageError> {
        self.changed
            .get(&Place::from_bytes(id))
            .map_or_else(|| Ok(self.read(id)?.1), |(_, new)| Ok(new.is_some()))
    }

    /// Returns the value of an element that exists.
    pub(super) fn value(&self, id: &Place) -> Result<Blob, StorageError> {
        let new = self.changed.get(id).and_then(|(_, new)| new.clone());
        new.map_or_else(|| self.before.value(id.as_bytes()), Ok)
    }

    /// Returns the element at an end.
    pub(super) fn outer(&mut self, end: End) -> Result<Option<Place>, StorageError> {
        let skipped = &mut self.skipped[end as usize];
        let mut stored = self.before.at_end(end, *skipped)?;
        while stored.as_ref().is_some_and(|id| self.changed.contains_key(id)) {
            *skipped += 1;
            stored = self.before.at_end(end, *skipped)?;
        }
        let mut new = self.written((Bound::Unbounded, Bound::Unbounded));
        Ok(furthest(end, stored, if end == End::Front { new.next() } else { new.next_back() }))
    }

    /// Returns the element that follows one towards an end.
    pub(super) fn neighbour(&self, id: &[u8], end: End) -> Result<Option<Place>, StorageError> {
        let id = Place::from_bytes(id);
        let (from, mut skipped, new) = if end == End::Back {
            let new = self.written((Bound::Excluded(&id), Bound::Unbounded)).next();
            (End::Front, self.before.rank(&id.clone().next())?, new)
        } else {
            let new = self.written((Bound::Unbounded, Bound::Excluded(&id))).next_back();
            (End::Back, self.before.count() - self.before.rank(&id)?, new)
        };
        loop {
            match self.before.at_end(from, skipped)? {
                Some(stored) if self.changed.contains_key(&stored) => skipped += 1,
                stored => return Ok(furthest(from, stored, new)),
            }
        }
    }

    /// Adds an element whose id no other has.
    pub(super) fn add(&mut self, id: &[u8], value: Blob) {
        let (_, new) = self.changed.entry(Place::from_bytes(id)).or_default();
        assert!(new.replace(value).is_none(), "a write uses an id twice");
        self.result.count += 1;
    }

    /// Stores or removes an element, unless it has a value that the context has not seen. Returns
    /// true if an element is replaced or gone.
    pub(super) fn set(
        &mut self,
        id: &[u8],
        value: Option<Blob>,
        context: Option<&Context>,
    ) -> Result<bool, StorageError> {
        let (place, exists) = (Place::from_bytes(id), value.is_some());
        let existed = if let Some((_, new)) = self.changed.get_mut(&place) {
            core::mem::replace(new, value).is_some()
        } else {
            let (old, is_shown) = self.read(id)?;
            if !old.dots().all(|dot| removes_dot(context, dot)) {
                return Ok(false);
            }
            self.changed.insert(place, (old, value));
            is_shown
        };
        self.result.count = (self.result.count + u64::from(exists)).saturating_sub(existed.into());
        self.result.removed += u64::from(existed && !exists);
        Ok(existed)
    }

    /// Removes elements at an end until `length` are left.
    pub(super) fn trim(&mut self, end: End, length: u64) -> Result<(), StorageError> {
        let wanted =
            self.result.count.saturating_sub(length).min(TRIMMED_MAX.saturating_sub(self.result.removed));
        if wanted > 0 {
            let all = self.before.count();
            let read = all.min(wanted + self.changed.len() as u64);
            let mut ids = self.before.places(if end == End::Front { 0..read } else { all - read..all })?;
            ids.retain(|id| !self.changed.contains_key(id));
            ids.extend(self.written((Bound::Unbounded, Bound::Unbounded)));
            ids.sort_by(|one, other| if end == End::Front { one.cmp(other) } else { other.cmp(one) });
            for id in ids.get(..wanted as usize).ok_or_else(|| self.before.wrong())? {
                self.set(id.as_bytes(), None, None)?.then_some(()).ok_or_else(|| self.before.wrong())?;
            }
        }
        self.result.more |= self.result.count > length;
        Ok(())
    }

    /// Returns the effects of all changes.
    pub(super) fn finish(self, stamp: Stamp) -> Result<Vec<(Path, Effect)>, StorageError> {
        let changed = self.changed.into_iter().filter(|(_, (old, new))| !old.is_empty() || new.is_some());
        changed
            .map(|(id, (old, new))| Ok((self.before.path(id.as_bytes())?, replacement(&old, new, stamp))))
            .collect()
    }

    /// Reads the stored siblings of an element. The second result is true if one of them shows.
    fn read(&self, id: &[u8]) -> Result<(Cell<Sibling>, bool), StorageError> {
        let old = self.stored.at(&self.before.path(id)?).head()?;
        let is_shown = old.payloads().any(|sibling| sibling.generation >= self.before.view.floor);
        Ok((old, is_shown))
    }

    /// Iterates over the elements in a range that the write has stored.
    fn written(
        &self,
        range: (Bound<&Place>, Bound<&Place>),
    ) -> impl DoubleEndedIterator<Item = Place> + use<'_> {
        self.changed.range(range).filter(|(_, (_, new))| new.is_some()).map(|(id, _)| id.clone())
    }
}

/// Returns the place that is nearer to an end.
fn furthest(end: End, one: Option<Place>, other: Option<Place>) -> Option<Place> {
    let both = one.into_iter().chain(other);
    if end == End::Front { both.min() } else { both.max() }
}
