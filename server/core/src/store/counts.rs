//! The stored counts of a key's members and fields.
//!
//! They answer how many a key has, and whether it has any, without a scan. They are local, like an
//! index: no delta, hash or repair contains them.
//!
//! - A row counts in the highest generation that it has. So the rows that a key shows are those of
//!   the groups from its floor on.
//! - What a [wipe](crate::store::wipes) hides is not counted. What a range tombstone hides is,
//!   until it is purged.
//! - A generation that begins in a large key is *indexed*: each of its rows has an entry, so that a
//!   read finds them without stepping over the older rows.
//!
//! - A scan for a kind of row that the key lacks is not made. So `HSET`, `HDEL` and `SADD` read
//!   their own rows by name, and scan only the slots that belong to the key or the field.
//! - Each replica counts its rows once, in the background, if they come from a format before 10.
//!   Those formats have no counts. Until it is done, reads scan the rows.

use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::expiry::Generation;
use crate::base::path::PathKind;
use crate::causal::cell::{Cell, Sibling, Slot};
use crate::store::order::Forest;
use crate::store::storage::Space;
use alloc::vec::Vec;
use core::ops::AddAssign;

/// The way in which a row counts. A greater one shows for longer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Weight {
    /// There is no row.
    #[default]
    Absent,
    /// The row only takes space: it is a spent slot, or a wipe hides it.
    Dead,
    /// The row shows as long as this generation does.
    Live(Generation),
}

impl Weight {
    pub(crate) fn of_head(cell: &Cell<Sibling>) -> Weight {
        cell.payloads().map(|sibling| Weight::Live(sibling.generation)).max().unwrap_or_default()
    }

    pub(crate) fn of_member(cell: &Cell<Generation>) -> Weight {
        cell.payloads().copied().map(Weight::Live).max().unwrap_or_default()
    }

    pub(crate) fn of_slot(slot: Option<Slot>) -> Weight {
        slot.map_or(
            Weight::Absent,
            |it| if it.is_spent() { Weight::Dead } else { Weight::Live(it.generation) },
        )
    }
}

/// The things that a key counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Counted {
    /// The rows of the key's own members.
    Members,
    /// The heads of the key's own fields.
    Heads,
    /// The slots of these fields.
    Slots,
    /// All other rows of fields: their members, and the rows of the fields below them.
    Nested,
    /// The key's own fields that have a head or a slot.
    Fields,
    /// The heads of the members of a sorted set.
    RankedHeads,
    /// The slots of these members.
    RankedSlots,
    /// The items of a list.
    Items,
    /// The entries of a stream, and its state.
    Entries,
    /// The parts of a HyperLogLog.
    SketchParts,
    /// The records of a stream's consumer groups, and their index.
    Records,
    /// The slots of a bounded counter.
    Rights,
    /// The registers of a JSON document.
    JsonHeads,
    /// The slots of its numbers.
    JsonSlots,
}

impl Counted {
    /// Returns the thing that the heads of a collection's elements count as.
    pub(crate) fn heads_of(kind: PathKind) -> Option<Counted> {
        match kind {
            PathKind::Map => Some(Counted::Heads),
            PathKind::Sorted => Some(Counted::RankedHeads),
            PathKind::List => Some(Counted::Items),
            PathKind::Stream => Some(Counted::Entries),
            PathKind::Distinct => Some(Counted::SketchParts),
            PathKind::Group => Some(Counted::Records),
            PathKind::Rights => None,
            PathKind::Json => Some(Counted::JsonHeads),
        }
    }

    /// Returns the thing that the slots of a flat collection count as.
    pub(crate) fn slots_of(kind: PathKind) -> Option<Counted> {
        let at = PathKind::WITH_SLOTS.iter().position(|known| *known == kind)?;
        Some([Counted::RankedSlots, Counted::Rights, Counted::JsonSlots][at])
    }
}

/// A number for each thing that is counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupTotals([u64; 14]);

impl GroupTotals {
    pub(crate) fn of(self, counted: Counted) -> u64 {
        self.0[counted as usize]
    }

    /// Returns the number of rows of fields.
    pub(crate) fn field_rows(self) -> u64 {
        self.of(Counted::Heads) + self.of(Counted::Slots) + self.of(Counted::Nested)
    }

    /// Returns the number of rows of one flat collection.
    pub(crate) fn rows_of(self, kind: PathKind) -> u64 {
        Counted::heads_of(kind).into_iter().chain(Counted::slots_of(kind)).map(|it| self.of(it)).sum()
    }

    /// Returns the number of rows of all flat collections.
    pub(crate) fn flat_rows(self) -> u64 {
        self.0[Counted::RankedHeads as usize..].iter().sum()
    }

    /// Returns one bit for each thing whose number is not zero. Only these numbers are stored.
    fn bits(self) -> u64 {
        self.0.iter().rfold(0, |bits, number| bits << 1 | u64::from(*number > 0))
    }

    /// Returns the number of all rows.
    pub(crate) fn rows(self) -> u64 {
        self.of(Counted::Members) + self.field_rows() + self.flat_rows()
    }
}

impl AddAssign for GroupTotals {
    fn add_assign(&mut self, other: GroupTotals) {
        self.0.iter_mut().zip(other.0).for_each(|(own, other)| *own += other);
    }
}

/// The rows and fields whose highest generation is the same.
#[derive(Clone, Debug, PartialEq, Eq)]
struct CountGroup {
    generation: Generation,
    is_indexed: bool,
    totals: GroupTotals,
}

/// The counts of one key. A key without members and fields has none stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyCounts {
    /// Number of rows on disk, including the dead ones.
    pub(crate) rows: u64,
    /// The number of the last wipe of the whole bucket that the groups take into account.
    pub(crate) flushed: u64,
    /// True if the index may have entries of the key.
    pub(crate) has_index: bool,
    /// The groups, ascending by generation.
    groups: Vec<CountGroup>,
    /// The orders of the key's sorted set, list and stream.
    pub(crate) forest: Forest,
}

/// Maximum of a stored number, so that no sum of them overflows.
const COUNT_MAX: u64 = 1 << 40;

impl KeyCounts {
    /// True if there is nothing to store.
    pub(crate) fn is_empty(&self) -> bool {
        self.rows == 0 && self.forest.trees.is_empty()
    }

    /// Returns the totals of the generations from `floor` on.
    pub(crate) fn from(&self, floor: Generation) -> GroupTotals {
        let mut totals = GroupTotals::default();
        self.groups_from(floor).for_each(|group| totals += group.totals);
        totals
    }

    /// Returns the number of dead rows.
    pub(crate) fn dead(&self) -> u64 {
        self.rows.saturating_sub(self.from(Generation::FIRST).rows())
    }

    /// Returns the generations from `floor` on, if the index has all their rows.
    pub(crate) fn indexed_from(&self, floor: Generation) -> Option<Vec<Generation>> {
        self.groups_from(floor).map(|group| group.is_indexed.then_some(group.generation)).collect()
    }

    /// Counts one more. A generation that begins with it is indexed if the key has more rows than
    /// `rows_max`. Returns true if the generation is indexed.
    pub(crate) fn add(&mut self, generation: Generation, counted: Counted, rows_max: usize) -> bool {
        let at =
            self.groups.binary_search_by_key(&generation, |group| group.generation).unwrap_or_else(|at| {
                let is_indexed = self.rows > rows_max as u64;
                self.has_index |= is_indexed;
                self.groups.insert(at, CountGroup { generation, is_indexed, totals: GroupTotals::default() });
                at
            });
        self.groups[at].totals.0[counted as usize] += 1;
        self.groups[at].is_indexed
    }

    /// Counts one less. Returns `None` if there was none.
    pub(crate) fn take(&mut self, generation: Generation, counted: Counted) -> Option<()> {
        let at = self.groups.binary_search_by_key(&generation, |group| group.generation).ok()?;
        let number = &mut self.groups[at].totals.0[counted as usize];
        *number = number.checked_sub(1)?;
        if self.groups[at].totals == GroupTotals::default() {
            self.groups.remove(at);
        }
        Some(())
    }

    /// Counts the rows of the generations below one as dead.
    pub(crate) fn wipe(&mut self, below: Generation) {
        self.groups.retain(|group| group.generation >= below);
        self.forest.wipe(below);
    }

    /// Like [`KeyCounts::wipe`], but leaves the consumer groups of a stream.
    pub(crate) fn wipe_entries(&mut self, below: Generation) {
        for CountGroup { totals, .. } in self.groups.iter_mut().filter(|group| group.generation < below) {
            totals.0[..Counted::Records as usize].fill(0);
            totals.0[Counted::Rights as usize..].fill(0);
        }
        self.groups.retain(|group| group.totals != GroupTotals::default());
        let mut kept = self.forest.trees.extract_if(.., |tree| tree.kind == PathKind::Group).collect();
        self.forest.wipe(below);
        self.forest.trees.append(&mut kept);
    }

    fn groups_from(&self, floor: Generation) -> impl Iterator<Item = &CountGroup> {
        self.groups.iter().filter(move |group| group.generation >= floor)
    }
}

impl Encode for KeyCounts {
    fn encode(&self, out: &mut Vec<u8>) {
        codec::put_varint(out, self.rows);
        codec::put_varint(out, self.flushed);
        out.push(self.has_index.into());
        codec::put_varint(out, self.groups.len() as u64);
        for CountGroup { generation, is_indexed, totals } in &self.groups {
            codec::put_varint(out, generation.0);
            out.push((*is_indexed).into());
            codec::put_varint(out, totals.bits());
            totals.0.iter().filter(|number| **number > 0).for_each(|number| codec::put_varint(out, *number));
        }
        self.forest.encode(out);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let number = |input: &mut Reader<'_>| {
            input.varint().and_then(|it| (it <= COUNT_MAX).then_some(it).ok_or(DecodeError::Number))
        };
        let (rows, flushed, has_index) = (number(input)?, input.varint()?, input.flag()?);
        let mut groups = Vec::new();
        for _ in 0..input.count(3)? {
            let (generation, is_indexed) = (Generation(input.varint()?), input.flag()?);
            let mut totals = GroupTotals::default();
            let bits = input.varint()?;
            for (_, own) in totals.0.iter_mut().enumerate().filter(|(at, _)| bits >> at & 1 == 1) {
                *own = number(input)?;
            }
            if bits != totals.bits() {
                return Err(DecodeError::Number);
            }
            groups.push(CountGroup { generation, is_indexed, totals });
        }
        codec::ascending(&groups, |group| group.generation, "counts: generations ascend")?;
        Ok(KeyCounts { rows, flushed, has_index, groups, forest: Forest::decode(input)? })
    }
}

/// The part of a replica that the counts cover. Formats before 10 have none, so a replica counts
/// its rows once: first the cells, and then the keys of the databases.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Coverage {
    /// Nothing is counted.
    #[default]
    Nothing,
    /// The cells before this row are counted.
    Cells(Vec<u8>),
    /// All cells are counted, and the keys whose heads lie before this row.
    Heads(Vec<u8>),
    /// Everything is counted.
    All,
}

impl Coverage {
    /// False if the counts of a key prove that its sorted set has only spent slots.
    pub(crate) fn may_have_ranked_slots(&self, counts: &KeyCounts) -> bool {
        *self != Coverage::All || counts.from(Generation::FIRST).of(Counted::RankedSlots) > 0
    }

    /// True if a row is counted. Then every change of it must be counted as well.
    pub(crate) fn has(&self, space: Space, row: &[u8]) -> bool {
        match (self, space) {
            (Coverage::Nothing, _) | (Coverage::Cells(_), Space::Head) => false,
            (Coverage::Cells(next), _) | (Coverage::Heads(next), Space::Head) => row < next.as_slice(),
            (Coverage::Heads(_) | Coverage::All, _) => true,
        }
    }
}
