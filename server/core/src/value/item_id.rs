//! The id of a list's item, which is its position too: ids sort like their items.
//!
//! An id is a series of steps. Each has a number, and the tag of the operation that made it, so no
//! id is used twice. A push needs one step. An insert needs a further one if its neighbours have no
//! free number between them.

use crate::base::hlc::Hlc;
use crate::base::id::Dot;
use crate::base::path::PATH_BYTES_MAX;
use alloc::vec::Vec;
use core::fmt;

const NUMBER_BYTES: usize = 8;
const TAG_BYTES: usize = 16;
const STEP_BYTES: usize = NUMBER_BYTES + TAG_BYTES;
/// The number between those of pushes to the front and to the back.
const MIDDLE: u64 = 1 << 63;
/// The number of the base of a document's array, which sorts before its pushes.
const BASE: u64 = MIDDLE / 2;
/// The distance of a new step from its only neighbour.
const STRIDE: u64 = 1 << 32;

/// An end of a list, or the direction towards it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The end with the first item.
    Front,
    /// The end with the last item.
    Back,
}

/// The part of a step that names its operation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StepTag([u8; TAG_BYTES]);

impl StepTag {
    /// Creates the tag of an operation of a delta. Later ones lie further towards `end`.
    pub(crate) fn new(dot: Dot, index: u16, end: End) -> StepTag {
        let index = if end == End::Back { index } else { !index };
        StepTag(
            (u128::from(dot.origin.0) << 64 | u128::from(dot.seq << 16) | u128::from(index)).to_be_bytes(),
        )
    }
}

/// The id of an item. Its text has hexadecimal digits.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ItemId(Vec<u8>);

impl ItemId {
    /// Validates the bytes of an id.
    pub fn from_bytes(bytes: &[u8]) -> Option<ItemId> {
        ItemId::is_valid(bytes).then(|| ItemId(bytes.to_vec()))
    }

    /// True if these are the bytes of an id.
    pub(crate) fn is_valid(bytes: &[u8]) -> bool {
        (1..=PATH_BYTES_MAX).contains(&bytes.len()) && bytes.len().is_multiple_of(STEP_BYTES)
    }

    /// Parses the text of an id.
    pub fn parse(text: &str) -> Option<ItemId> {
        let digit = |byte: u8| char::from(byte).to_digit(16).map(|digit| digit as u8);
        let (pairs, []) = text.as_bytes().as_chunks() else { return None };
        let bytes: Option<Vec<u8>> =
            pairs.iter().map(|[high, low]| Some(digit(*high)? << 4 | digit(*low)?)).collect();
        bytes.filter(|bytes| ItemId::is_valid(bytes)).map(ItemId)
    }

    /// Returns an id for an imported item that has none: one after `previous`, with a random tag.
    pub fn imported(previous: Option<&ItemId>, random: u128) -> Option<ItemId> {
        let number = previous.map_or(Some(MIDDLE), |previous| number(&previous.0).checked_add(1))?;
        Some(ItemId::pushed(number, StepTag(random.to_be_bytes())))
    }

    /// Returns the end at which the item, or the one beside which it was inserted, was pushed.
    pub(crate) fn end(&self) -> End {
        if number(&self.0) < MIDDLE { End::Front } else { End::Back }
    }

    /// Returns bytes that sort like the ids.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the number of a push: that of the time, or the next one beyond the `outer` item if
    /// that is further out. Returns `None` if there is no such number.
    pub(crate) fn push_number(outer: Option<&[u8]>, end: End, time: Hlc) -> Option<u64> {
        let distance = time.0.min(MIDDLE / 2);
        Some(match (end, outer.map(number)) {
            (End::Back, None) => MIDDLE + distance,
            (End::Front, None) => MIDDLE - distance,
            (End::Back, Some(last)) => last.checked_add(1)?.max(MIDDLE + distance),
            (End::Front, Some(first)) => first.checked_sub(1)?.min(MIDDLE - distance),
        })
    }

    /// Returns the id of a push.
    pub(crate) fn pushed(number: u64, tag: StepTag) -> ItemId {
        ItemId([&number.to_be_bytes()[..], &tag.0].concat())
    }

    /// Returns the id of the base of a document's array, which a write has stored. An array inside
    /// the text of another one has no write of its own.
    pub(crate) fn of_base(dot: Option<Dot>) -> ItemId {
        ItemId::pushed(BASE, dot.map_or(StepTag([0; TAG_BYTES]), |dot| StepTag::new(dot, 0, End::Back)))
    }

    /// True if a push with this id follows the base of its array, and lies inside no other push.
    pub(crate) fn is_appended(id: &[u8]) -> bool {
        id.len() == STEP_BYTES && number(id) > BASE
    }

    /// Iterates over the bytes of the implied id of an item in the base or push that has this id.
    pub(crate) fn item_bytes(&self, index: u32) -> impl Iterator<Item = u8> {
        let number = (u64::from(index) + 1) * STRIDE;
        self.0.iter().copied().chain(number.to_be_bytes()).chain([0; TAG_BYTES])
    }

    /// Returns an id between those of two neighbours; `None` if it would be too long.
    pub(crate) fn between(mut low: &[u8], mut high: &[u8], tag: StepTag) -> Option<ItemId> {
        let mut common = Vec::new();
        loop {
            let [left, right] = [low, high].map(|rest| (!rest.is_empty()).then(|| number(rest)));
            let free = match (left, right) {
                (None, None) => Some(MIDDLE),
                (None, Some(right)) => right.checked_sub(STRIDE),
                (Some(left), None) => left.checked_add(STRIDE),
                (Some(left), Some(right)) => (right.saturating_sub(left) >= 2).then(|| left.midpoint(right)),
            };
            if let Some(number) = free {
                return ItemId::from_bytes(&[common, ItemId::pushed(number, tag).0].concat());
            }
            let step = low.split_off(..STEP_BYTES)?;
            high = high.strip_prefix(step).unwrap_or_default();
            common.extend_from_slice(step);
        }
    }
}

/// Returns the number of the first step.
fn number(id: &[u8]) -> u64 {
    id.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

impl fmt::Display for ItemId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for ItemId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::OriginId;
    use alloc::string::ToString as _;

    /// Inserts at the places that `choose` picks. Returns the steps of the longest id, or `None`
    /// after a refusal.
    fn longest(inserts: u64, choose: impl Fn(usize) -> usize) -> Option<usize> {
        let tag = |seq: u64| StepTag::new(Dot::new(OriginId(seq % 3), seq), 0, End::Back);
        let mut ids = alloc::vec![ItemId::pushed(7, tag(1)), ItemId::pushed(7, tag(2))];
        for seq in 3..3 + inserts {
            let at = choose(ids.len());
            let new = ItemId::between(&ids[at - 1].0, &ids[at].0, tag(seq))?;
            assert!(ids[at - 1] < new && new < ids[at]);
            assert_eq!(ItemId::parse(&new.to_string().to_uppercase()).as_ref(), Some(&new));
            ids.insert(at, new);
        }
        ids.iter().map(|id| id.0.len() / STEP_BYTES).max()
    }

    #[test]
    fn inserts_keep_the_order_and_only_those_around_one_place_make_ids_long() {
        assert_eq!(longest(10_000, |_| 1), Some(2));
        assert_eq!(longest(10_000, |length| length - 1), Some(2));
        assert!(longest(10_000, |length| 1 + length * length * 7_919 % 10_007 % (length - 1)) <= Some(3));
        assert!(longest(1_000, |length| length / 2) <= Some(32));
        assert_eq!(longest(7_000, |length| length / 2), None);
    }

    #[test]
    fn a_push_lies_beyond_an_item_from_the_future() {
        let tag = StepTag::new(Dot::new(OriginId(1), 1), 0, End::Back);
        let push = |outer: Option<&ItemId>, end, ms| {
            ItemId::push_number(outer.map(ItemId::as_bytes), end, Hlc::from_ms(ms))
                .map(|it| ItemId::pushed(it, tag))
        };
        let [first, last] = [End::Front, End::Back].map(|end| push(None, end, 9_000));
        assert!(push(first.as_ref(), End::Front, 5) < first && push(last.as_ref(), End::Back, 5) > last);
        assert_eq!(push(Some(&ItemId::pushed(u64::MAX, tag)), End::Back, 5), None);
    }
}
