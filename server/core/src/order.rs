//! The stored order of a sorted set, list or stream: B+ trees whose inner pages have counts. They
//! are local, like the [counts](crate::counts).
//!
//! The score that a member shows depends on the [floor](crate::lives) of its key, which follows the
//! clock. So each tree is valid for a range of floors, and a reader merges the trees of its floor.
//! Most sorted sets have one. A set that two nodes have created at once has two.

use crate::codec::{self, DecodeError, Encode, Reader};
use crate::expiry::Generation;
use crate::path::PathKind;
use crate::score::{Place, Score};
use alloc::vec::Vec;
use core::ops::Range;

/// Maximum of a stored number, so that no sum of them overflows.
const NUMBER_MAX: u64 = 1 << 48;

/// The number of a page among those of its key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PageId(pub(crate) u64);

/// The trees of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Forest {
    /// The number of the next new page.
    pub(crate) next_page: PageId,
    pub(crate) trees: Vec<OrderTree>,
}

/// A tree that has members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OrderTree {
    /// The collection of the members.
    pub(crate) kind: PathKind,
    /// The first page. It stays the same as long as the tree exists.
    pub(crate) root: PageId,
    /// The floors at which readers use the tree. A wipe leaves none, and its purge empties the
    /// tree.
    pub(crate) floors: Range<Generation>,
    /// Number of members.
    pub(crate) len: u64,
}

/// A tree that has a member, and the member's score there. It is 0 in a list or stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Placed {
    pub(crate) root: PageId,
    pub(crate) score: Score,
}

/// A page of a tree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Page {
    pub(crate) is_inner: bool,
    /// The items, ascending by place.
    pub(crate) items: Vec<PageItem>,
}

/// A member in a leaf, or a child of an inner page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PageItem {
    /// The member's place, or the bound at which the child begins. The first child has all earlier
    /// places too.
    pub(crate) place: Place,
    pub(crate) child: PageId,
    /// Number of members.
    pub(crate) count: u64,
}

impl Forest {
    /// Returns the number of a new page.
    pub(crate) fn new_page(&mut self) -> PageId {
        let next = PageId(self.next_page.0 + 1);
        core::mem::replace(&mut self.next_page, next)
    }

    /// Takes note that the generations below one are gone. No floor hides them any more.
    pub(crate) fn wipe(&mut self, below: Generation) {
        for OrderTree { floors, .. } in &mut self.trees {
            if floors.end <= below {
                *floors = Generation::FIRST..Generation::FIRST;
            } else if floors.start <= below {
                floors.start = Generation::FIRST;
            }
        }
    }
}

impl PageItem {
    /// Creates the item of a leaf.
    pub(crate) fn member(place: Place) -> PageItem {
        PageItem { place, child: PageId::default(), count: 1 }
    }
}

impl Page {
    /// Returns the number of members in the page and below it.
    pub(crate) fn count(&self) -> u64 {
        self.items.iter().map(|item| item.count).sum()
    }

    /// Returns the index of the child to which a place belongs.
    pub(crate) fn child_at(&self, place: &Place) -> usize {
        self.items.partition_point(|item| item.place <= *place).saturating_sub(1)
    }
}

impl Placed {
    /// Minimum number of encoded bytes.
    pub(crate) const BYTES_MIN: usize = 9;
}

fn number(input: &mut Reader<'_>) -> Result<u64, DecodeError> {
    input.varint().and_then(|it| (it <= NUMBER_MAX).then_some(it).ok_or(DecodeError::Number))
}

impl Encode for Forest {
    fn encode(&self, out: &mut Vec<u8>) {
        codec::put_varint(out, self.next_page.0);
        codec::put_varint(out, self.trees.len() as u64);
        for OrderTree { kind, root, floors, len } in &self.trees {
            [*kind as u64, root.0, floors.start.0, floors.end.0, *len]
                .into_iter()
                .for_each(|it| codec::put_varint(out, it));
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut forest = Forest { next_page: PageId(number(input)?), trees: Vec::new() };
        for _ in 0..input.count(5)? {
            let kind = PathKind::numbered(input.u8()?).ok_or(DecodeError::Number)?;
            let root = PageId(number(input)?);
            let floors = Generation(input.varint()?)..Generation(input.varint()?);
            forest.trees.push(OrderTree { kind, root, floors, len: number(input)? });
        }
        Ok(forest)
    }
}

impl Encode for Placed {
    fn encode(&self, out: &mut Vec<u8>) {
        codec::put_varint(out, self.root.0);
        out.extend_from_slice(&self.score.to_bytes());
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let root = PageId(number(input)?);
        Ok(Placed { root, score: Score::from_bytes(input.array()?).ok_or(DecodeError::Number)? })
    }
}

impl Encode for Page {
    fn encode(&self, out: &mut Vec<u8>) {
        out.reserve(self.items.iter().map(|item| item.place.as_bytes().len() + 8).sum());
        out.push(self.is_inner.into());
        codec::put_varint(out, self.items.len() as u64);
        for PageItem { place, child, count } in &self.items {
            codec::put_bytes(out, place.as_bytes());
            if self.is_inner {
                codec::put_varint(out, child.0);
                codec::put_varint(out, *count);
            }
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let is_inner = input.flag()?;
        let count = Some(input.count(1)?).filter(|count| (1..=4096).contains(count));
        let count = count.ok_or(DecodeError::Invalid("page: number of items"))?;
        let mut items = Vec::with_capacity(count + 1);
        for _ in 0..count {
            let mut item = PageItem::member(Place::from_bytes(input.bytes()?));
            if is_inner {
                (item.child, item.count) = (PageId(number(input)?), number(input)?);
            }
            items.push(item);
        }
        Ok(Page { is_inner, items })
    }
}
