//! Lists that each write and each reader clones. Their usual clones allocate nothing, and change no
//! reference count that threads share.

use crate::base::id::{Dot, OriginId};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Deref;

/// Maximum number of dots that a list holds without an allocation.
const INLINE_DOTS_MAX: usize = 3;
/// The content of unused places.
const NO_DOT: Dot = Dot { origin: OriginId(0), seq: 0 };

/// A list of dots. Clones share a long one until one of them changes.
#[derive(Clone)]
pub(crate) enum DotList {
    /// The number of dots, and the places that begin with them.
    Inline(u8, [Dot; INLINE_DOTS_MAX]),
    Shared(Arc<[Dot]>),
}

/// A list that is nearly always empty. Clones share it until one of them changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RareList<T>(Option<Arc<Vec<T>>>);

impl DotList {
    /// Joins the parts of a list.
    pub(crate) fn joined(before: &[Dot], dot: Option<Dot>, after: &[Dot]) -> DotList {
        let dots = before.iter().copied().chain(dot).chain(after.iter().copied());
        let count = before.len() + usize::from(dot.is_some()) + after.len();
        if count > INLINE_DOTS_MAX {
            return DotList::Shared(dots.collect());
        }
        let mut places = [NO_DOT; INLINE_DOTS_MAX];
        places.iter_mut().zip(dots).for_each(|(place, dot)| *place = dot);
        DotList::Inline(count as u8, places)
    }

    /// Replaces a dot.
    pub(crate) fn set(&mut self, at: usize, dot: Dot) {
        match self {
            DotList::Inline(count, places) => places[..usize::from(*count)][at] = dot,
            DotList::Shared(dots) => Arc::make_mut(dots)[at] = dot,
        }
    }
}

impl Default for DotList {
    fn default() -> Self {
        DotList::Inline(0, [NO_DOT; INLINE_DOTS_MAX])
    }
}

impl From<Vec<Dot>> for DotList {
    fn from(dots: Vec<Dot>) -> Self {
        DotList::joined(&dots, None, &[])
    }
}

impl Deref for DotList {
    type Target = [Dot];

    fn deref(&self) -> &[Dot] {
        match self {
            DotList::Inline(count, places) => &places[..usize::from(*count)],
            DotList::Shared(dots) => dots,
        }
    }
}

impl<T: Clone> RareList<T> {
    /// Changes the items, and returns the result of `change`.
    pub(crate) fn change<R>(&mut self, change: impl FnOnce(&mut Vec<T>) -> R) -> R {
        let result = change(Arc::make_mut(self.0.get_or_insert_default()));
        self.0.take_if(|items| items.is_empty());
        result
    }
}

impl<T> Default for RareList<T> {
    fn default() -> Self {
        RareList(None)
    }
}

impl<T> From<Vec<T>> for RareList<T> {
    fn from(items: Vec<T>) -> Self {
        RareList((!items.is_empty()).then(|| Arc::new(items)))
    }
}

impl<T> Deref for RareList<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        self.0.as_deref().map_or(&[], Vec::as_slice)
    }
}
