//! The stored order of a sorted set, list or stream: B+ trees whose inner pages have counts. They
//! are local, like the [counts](crate::store::counts).
//!
//! The score that a member shows depends on the [floor](crate::causal::lives) of its key, which
//! follows the clock. So each tree is valid for a range of floors, and a reader merges the trees of
//! its floor. Most sorted sets have one. A set that two nodes have created at once has two.
//!
//! A member is placed anew from its rows whenever they change. A local row remembers its place, so
//! the old score need not be computed again. Under a range tombstone the trees are not used,
//! because hiding a row can change a score.

use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::expiry::Generation;
use crate::base::path::PathKind;
use crate::value::score::Score;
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

/// A page of a tree. Its items stay encoded, because a write changes only one or two of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Page {
    is_inner: bool,
    /// Number of items.
    len: usize,
    /// The items, ascending by place.
    bytes: Vec<u8>,
}

/// A member in a leaf, or a child of an inner page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PageItem<'a> {
    /// The member's place, or the bound at which the child begins. The first child has all earlier
    /// places too.
    pub(crate) place: &'a [u8],
    pub(crate) child: PageId,
    /// Number of members.
    pub(crate) count: u64,
}

/// The bytes that an item takes in its page.
pub(crate) type ItemSpan = Range<usize>;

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

impl<'a> PageItem<'a> {
    /// Creates the item of a leaf.
    pub(crate) fn member(place: &'a [u8]) -> Self {
        PageItem { place, child: PageId::default(), count: 1 }
    }

    #[inline(always)]
    fn decode(input: &mut Reader<'a>, is_inner: bool) -> Result<Self, DecodeError> {
        let place = input.bytes()?;
        if !is_inner {
            return Ok(PageItem::member(place));
        }
        Ok(PageItem { place, child: PageId(number(input)?), count: number(input)? })
    }
}

impl Page {
    /// Creates a page. One without items is a leaf.
    pub(crate) fn new(is_inner: bool, items: &[PageItem<'_>]) -> Page {
        Page { is_inner, ..Page::default() }.with(0..0, items)
    }

    pub(crate) fn is_inner(&self) -> bool {
        self.is_inner
    }

    /// Returns the number of items.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns the number of bytes of the items.
    pub(crate) fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the number of members in the page and below it.
    pub(crate) fn count(&self) -> u64 {
        self.items().map(|(_, item)| item.count).sum()
    }

    /// Iterates over the items in their order.
    pub(crate) fn items(&self) -> impl Iterator<Item = (ItemSpan, PageItem<'_>)> {
        let mut input = Reader::new(&self.bytes);
        (0..self.len).map(move |_| {
            let start = self.size() - input.left();
            let item = PageItem::decode(&mut input, self.is_inner).expect("a page has valid items");
            (start..self.size() - input.left(), item)
        })
    }

    /// Returns the last item that is not after a place, or else the first one. In an inner page,
    /// that is the child to which the place belongs.
    pub(crate) fn item_at(&self, place: &[u8]) -> Option<(ItemSpan, PageItem<'_>)> {
        let mut items = self.items();
        let first = items.next()?;
        Some(items.take_while(|(_, item)| item.place <= place).last().unwrap_or(first))
    }

    /// Returns the page with `new` in the place of one item, or of an empty span between two.
    pub(crate) fn with(&self, span: ItemSpan, new: &[PageItem<'_>]) -> Page {
        let added: usize = new.iter().map(|item| item.place.len() + 16).sum();
        let mut bytes = Vec::with_capacity(self.size() + added);
        bytes.extend_from_slice(&self.bytes[..span.start]);
        for PageItem { place, child, count } in new {
            codec::put_bytes(&mut bytes, place);
            if self.is_inner {
                codec::put_varint(&mut bytes, child.0);
                codec::put_varint(&mut bytes, *count);
            }
        }
        bytes.extend_from_slice(&self.bytes[span.end..]);
        let len = self.len + new.len() - usize::from(!span.is_empty());
        Page { is_inner: self.is_inner && len > 0, len, bytes }
    }
}

impl Placed {
    /// Minimum number of encoded bytes.
    pub(crate) const BYTES_MIN: usize = 9;
}

#[inline]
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
        out.reserve(self.size() + 8);
        out.push(self.is_inner.into());
        codec::put_varint(out, self.len as u64);
        out.extend_from_slice(&self.bytes);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let is_inner = input.flag()?;
        let len = Some(input.count(1)?).filter(|len| (1..=4096).contains(len));
        let len = len.ok_or(DecodeError::Invalid("page: number of items"))?;
        let bytes = input.take(input.left())?;
        let mut items = Reader::new(bytes);
        (0..len).try_for_each(|_| PageItem::decode(&mut items, is_inner).map(drop))?;
        items.finish().map(|()| Page { is_inner, len, bytes: bytes.to_vec() })
    }
}
