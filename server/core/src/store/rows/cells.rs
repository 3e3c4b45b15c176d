//! Rows of cells and slots.
//!
//! This is one file because [`CellWriter`] writes all of these rows and [`RowContent`] reads them.

use super::expiries::put_expiry;
use super::keys::{self, KeyRef};
use super::origins::Origins;
use super::sealed::{CHECKSUM_BYTES, corrupt, get_row, open_row, put_row, seal};
use super::tally::Tally;
use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::expiry::{ClusterTime, Generation};
use crate::base::id::{Dot, OriginId, ShardId};
use crate::base::name::Member;
use crate::causal::cell::{Cell, Payload, Sibling, Slot, SlotId};
use crate::causal::context::Seen;
use crate::causal::delta::Effect;
use crate::causal::receipt::{Double, Receipt};
use crate::causal::version_vector::VersionVector;
use crate::store::counts::Weight;
use crate::store::storage::{Batch, Read, Space, StorageError, Visit};
use alloc::vec::Vec;
use core::ops::{ControlFlow, Range};

/// The version of the cell encoding. It is in the high bits of the first byte, so that rows can be
/// migrated one by one.
const CELL_VERSION: u8 = 1;
/// The version of a marked cell: a member with generations.
const CELL_VERSION_MARKED: u8 = 2;

impl<P: Payload> Cell<P> {
    /// Encodes the cell into a buffer with this capacity.
    fn encode_row(&self, origins: &Origins, capacity: usize) -> Vec<u8> {
        let mut out = Vec::with_capacity(capacity);
        let count = self.siblings().len();
        let is_marked = self.is_marked();
        let version = if is_marked { CELL_VERSION_MARKED } else { CELL_VERSION };
        out.push(version << 4 | count.min(15) as u8);
        if count >= 15 {
            codec::put_varint(&mut out, count as u64);
        }
        for (dot, payload) in self.siblings() {
            origins.put_dot(&mut out, *dot);
            payload.encode_payload(is_marked, &mut out);
        }
        out
    }

    pub(super) fn decode_row(origins: &Origins, input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (count, is_marked) = decode_count(input)?;
        Cell::decode_siblings(count, is_marked, input, |input| origins.dot(input))
    }
}

/// Decodes the number of siblings of a cell in a row, and whether the cell is marked.
pub(super) fn decode_count(input: &mut Reader<'_>) -> Result<(usize, bool), DecodeError> {
    let first = input.u8()?;
    let is_marked = first >> 4 == CELL_VERSION_MARKED;
    if first >> 4 != CELL_VERSION && !is_marked {
        return Err(DecodeError::Tag { what: "cell version", tag: first >> 4 });
    }
    match first & 15 {
        15 => match input.count(2)? {
            0..15 => Err(DecodeError::Number),
            count => Ok((count, is_marked)),
        },
        count => Ok((usize::from(count), is_marked)),
    }
}

/// Decodes the cell in a row.
pub(super) fn open_cell<P: Payload>(
    origins: &Origins,
    space: Space,
    row: &[u8],
    value: &[u8],
) -> Result<Cell<P>, StorageError> {
    open_row(space, row, value, |input| Cell::decode_row(origins, input))
}

pub(super) fn get_cell<P: Payload>(
    disk: &dyn Read,
    origins: &Origins,
    space: Space,
    row: &[u8],
) -> Result<Cell<P>, StorageError> {
    Ok(get_row(disk, space, row, |input| Cell::decode_row(origins, input))?.unwrap_or_default())
}

/// The part of a cell that its writer needs after it was changed.
#[derive(Default)]
pub(crate) struct OldCell {
    canonical: Option<Vec<u8>>,
    /// The time from which a head hid something.
    hides_from: Option<ClusterTime>,
    weight: Weight,
}

impl OldCell {
    pub(crate) fn head(cell: &Cell<Sibling>) -> OldCell {
        OldCell {
            canonical: canonical_form(cell),
            hides_from: cell.hides_from(),
            weight: Weight::of_head(cell),
        }
    }

    pub(crate) fn member(cell: &Cell<Generation>) -> OldCell {
        OldCell { canonical: canonical_form(cell), hides_from: None, weight: Weight::of_member(cell) }
    }
}

/// A writer for cells and slots. It writes to a batch, and records the changes in a tally.
pub(crate) struct CellWriter<'a> {
    pub(crate) batch: &'a mut Batch,
    pub(crate) origins: &'a Origins,
    pub(crate) tally: &'a mut Tally,
}

impl CellWriter<'_> {
    /// Writes a cell. `before` is the canonical form of the old cell, or `None` if that was empty.
    fn cell<P: Payload>(&mut self, space: Space, row: Vec<u8>, before: Option<Vec<u8>>, cell: &Cell<P>) {
        let after = canonical_form(cell);
        let body = after.as_ref().map(|after| cell.encode_row(self.origins, after.len() + CHECKSUM_BYTES));
        self.tally.row(space, &row, before, after);
        self.put_body(space, row, body);
    }

    fn put_body(&mut self, space: Space, row: Vec<u8>, body: Option<Vec<u8>>) {
        match body {
            Some(body) => put_row(self.batch, space, row, body),
            None => self.batch.delete(space, row),
        }
    }

    /// Replaces a head.
    pub(crate) fn head(&mut self, key_ref: KeyRef<'_>, before: OldCell, cell: &Cell<Sibling>) {
        let (space, row) = key_ref.head();
        self.index_expiry(&row, before.hides_from, cell);
        self.tally.weigh(space, &row, before.weight, Weight::of_head(cell));
        self.cell(space, row, before.canonical, cell);
    }

    /// Adds a key to the index of expiry times, unless the index has a row that is due as early.
    fn index_expiry(&mut self, row: &[u8], before: Option<ClusterTime>, cell: &Cell<Sibling>) {
        if let Some(expiry) = cell.hides_from()
            && before.is_none_or(|before| before > expiry)
        {
            put_expiry(self.batch, row, expiry);
            self.tally.expiry(expiry);
        }
    }

    /// Writes or deletes the placeholder for the head of a key that has content but no head.
    /// Listings find the key by it. It is not content and is not hashed.
    pub(crate) fn set_placeholder(&mut self, key_ref: KeyRef<'_>, has_content: bool) {
        if has_content {
            put_placeholder(self.batch, self.origins, key_ref);
        } else {
            let (space, row) = key_ref.head();
            self.batch.delete(space, row);
        }
    }

    pub(crate) fn member(
        &mut self,
        key_ref: KeyRef<'_>,
        member: &Member,
        before: OldCell,
        cell: &Cell<Generation>,
    ) {
        let row = key_ref.member(member);
        self.tally.weigh(Space::Cell, &row, before.weight, Weight::of_member(cell));
        self.cell(Space::Cell, row, before.canonical, cell);
    }

    pub(crate) fn slot(&mut self, key_ref: KeyRef<'_>, id: SlotId, before: Option<Slot>, slot: Option<Slot>) {
        self.content(Space::Cell, key_ref.slot(id), &RowContent::Slot(before), &RowContent::Slot(slot));
    }

    /// Replaces the content of a row.
    pub(crate) fn content(&mut self, space: Space, row: Vec<u8>, before: &RowContent, content: &RowContent) {
        self.tally.weigh(space, &row, before.weight(), content.weight());
        match content {
            RowContent::Head(cell) => {
                let expiry_before =
                    if let RowContent::Head(before) = before { before.hides_from() } else { None };
                self.index_expiry(&row, expiry_before, cell);
                self.cell(space, row, before.canonical(), cell);
            }
            RowContent::Member(cell) => self.cell(space, row, before.canonical(), cell),
            RowContent::Receipts(cell) => self.cell(space, row, before.canonical(), cell),
            RowContent::Slot(_) | RowContent::Double(_) => {
                if let (RowContent::Slot(before), RowContent::Slot(slot)) = (before, content) {
                    self.index_slot(&row, *before, *slot);
                }
                self.tally.row(space, &row, before.canonical(), content.canonical());
                self.put_body(space, row, content.canonical());
            }
        }
    }
}

/// Returns the canonical form of a cell, or `None` if the cell is empty.
pub(crate) fn canonical_form<P: Payload>(cell: &Cell<P>) -> Option<Vec<u8>> {
    (!cell.is_empty()).then(|| {
        let mut out = Vec::with_capacity(CANONICAL_BYTES_USUAL);
        cell.encode(&mut out);
        out
    })
}

/// Initial capacity for a canonical form. Most of them fit, including the row's key that is
/// appended for hashing.
const CANONICAL_BYTES_USUAL: usize = 256;

/// The content of a row of [`Space::Head`] or [`Space::Cell`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RowContent {
    Head(Cell<Sibling>),
    Member(Cell<Generation>),
    Slot(Option<Slot>),
    Receipts(Cell<Receipt>),
    Double(Option<Double>),
}

impl RowContent {
    /// Returns the content of a row that does not exist.
    pub(crate) fn nothing(space: Space, row: &[u8]) -> RowContent {
        match space {
            Space::Head => RowContent::Head(Cell::default()),
            _ if keys::is_receipt(row) => RowContent::Receipts(Cell::default()),
            _ => match keys::part_kind(row) {
                Some(keys::SLOT_KIND | keys::FIELD_SLOT_KIND) => RowContent::Slot(None),
                Some(keys::DOUBLE_KIND | keys::FIELD_DOUBLE_KIND) => RowContent::Double(None),
                Some(keys::FIELD_HEAD_KIND) => RowContent::Head(Cell::default()),
                _ => RowContent::Member(Cell::default()),
            },
        }
    }

    /// Decodes the value of a row.
    pub(crate) fn open(
        origins: &Origins,
        space: Space,
        row: &[u8],
        value: &[u8],
    ) -> Result<RowContent, StorageError> {
        Ok(match RowContent::nothing(space, row) {
            RowContent::Head(_) => RowContent::Head(open_cell(origins, space, row, value)?),
            RowContent::Member(_) => RowContent::Member(open_cell(origins, space, row, value)?),
            RowContent::Slot(_) => RowContent::Slot(Some(open_row(space, row, value, Slot::decode)?)),
            RowContent::Receipts(_) => RowContent::Receipts(open_cell(origins, space, row, value)?),
            RowContent::Double(_) => RowContent::Double(Some(open_row(space, row, value, Double::decode)?)),
        })
    }

    /// Decodes the canonical form of a row.
    pub(crate) fn from_canonical(space: Space, row: &[u8], bytes: &[u8]) -> Result<RowContent, DecodeError> {
        Ok(match RowContent::nothing(space, row) {
            RowContent::Head(_) => RowContent::Head(Cell::from_bytes(bytes)?),
            RowContent::Member(_) => RowContent::Member(Cell::from_bytes(bytes)?),
            RowContent::Slot(_) => RowContent::Slot(Some(Slot::from_bytes(bytes)?)),
            RowContent::Receipts(_) => RowContent::Receipts(Cell::from_bytes(bytes)?),
            RowContent::Double(_) => RowContent::Double(Some(Double::from_bytes(bytes)?)),
        })
    }

    /// Returns the weight of the row, if it is one that its key counts.
    pub(crate) fn weight(&self) -> Weight {
        match self {
            RowContent::Head(cell) => Weight::of_head(cell),
            RowContent::Member(cell) => Weight::of_member(cell),
            RowContent::Slot(slot) => Weight::of_slot(*slot),
            RowContent::Receipts(_) | RowContent::Double(_) => Weight::Absent,
        }
    }

    /// True if `vector` covers all deltas that contributed to the content.
    pub(crate) fn is_within(&self, row: &[u8], vector: &VersionVector) -> bool {
        match self {
            RowContent::Head(cell) => cell.dots().all(|dot| vector.covers(dot)),
            RowContent::Member(cell) => cell.dots().all(|dot| vector.covers(dot)),
            RowContent::Receipts(cell) => cell.dots().all(|dot| vector.covers(dot)),
            RowContent::Slot(None) | RowContent::Double(None) => true,
            RowContent::Double(Some(double)) => double.dots().all(|dot| vector.covers(dot)),
            RowContent::Slot(Some(Slot { base, last, .. })) => keys::slot_of(row).is_some_and(|id| {
                if id == SlotId::EXCESS {
                    return true;
                }
                let in_order = base.seq <= last.seq && id.birth <= last.seq;
                in_order && vector.covers(Dot::new(id.origin, last.seq))
            }),
        }
    }

    /// Removes the dots of these generations that `seen` covers. Slots are kept, because a version
    /// vector cannot tell what is left of them.
    pub(crate) fn remove_seen(&mut self, seen: &Seen, generations: &Range<Generation>) {
        self.remove_dots(|dot, generation| generations.contains(&generation) && seen.covers(dot));
    }

    /// Removes everything below a generation.
    pub(crate) fn hide_below(&mut self, floor: Generation) {
        match self {
            RowContent::Slot(slot) => *slot = slot.filter(|slot| slot.generation >= floor),
            content => content.remove_dots(|_, generation| generation < floor),
        }
    }

    fn remove_dots(&mut self, takes: impl Fn(Dot, Generation) -> bool) {
        match self {
            RowContent::Head(cell) => _ = cell.take(|dot, sibling| takes(dot, sibling.generation)),
            RowContent::Member(cell) => _ = cell.take(|dot, generation| takes(dot, *generation)),
            RowContent::Slot(_) | RowContent::Receipts(_) | RowContent::Double(_) => {}
        }
    }

    /// Encodes the value of the row. `None` means that the row does not exist.
    pub(crate) fn to_row(&self, origins: &Origins, space: Space, row: &[u8]) -> Option<Vec<u8>> {
        let body = match self {
            RowContent::Head(cell) => (!cell.is_empty()).then(|| cell.encode_row(origins, 0)),
            RowContent::Member(cell) => (!cell.is_empty()).then(|| cell.encode_row(origins, 0)),
            RowContent::Receipts(cell) => (!cell.is_empty()).then(|| cell.encode_row(origins, 0)),
            RowContent::Slot(_) | RowContent::Double(_) => self.canonical(),
        };
        body.map(|body| seal(space, row, body))
    }

    /// Returns the canonical form, which is the same on every node. `None` means that the row does
    /// not exist.
    pub(crate) fn canonical(&self) -> Option<Vec<u8>> {
        match self {
            RowContent::Head(cell) => canonical_form(cell),
            RowContent::Member(cell) => canonical_form(cell),
            RowContent::Receipts(cell) => canonical_form(cell),
            RowContent::Slot(slot) => slot.map(|slot| slot.to_bytes()),
            RowContent::Double(double) => double.as_ref().map(|double| double.to_bytes()),
        }
    }
}

/// Returns the row of [`Space::Cell`] to which an effect adds a dot, if it adds one.
pub(crate) fn written(key_ref: KeyRef<'_>, effect: &Effect) -> Option<Vec<u8>> {
    match effect {
        Effect::Member { member, put: true, .. } => Some(key_ref.member(member)),
        Effect::Head { put: Some(_), .. } if !key_ref.path.is_root() => Some(key_ref.head().1),
        _ => None,
    }
}

/// Reads the current content of a row.
pub(crate) fn get_content(
    disk: &dyn Read,
    origins: &Origins,
    space: Space,
    row: &[u8],
) -> Result<RowContent, StorageError> {
    match disk.get(space, row)? {
        Some(value) => RowContent::open(origins, space, row, &value),
        None => Ok(RowContent::nothing(space, row)),
    }
}

/// Reads the cell of a set member. It is empty if the member is not in the set.
pub(crate) fn get_member(
    disk: &dyn Read,
    origins: &Origins,
    key_ref: KeyRef<'_>,
    member: &Member,
) -> Result<Cell<Generation>, StorageError> {
    get_cell(disk, origins, Space::Cell, &key_ref.member(member))
}

/// Writes the placeholder for the head of a key that has content but no head.
pub(super) fn put_placeholder(batch: &mut Batch, origins: &Origins, key: KeyRef<'_>) {
    let (space, row) = key.head();
    put_row(batch, space, row, Cell::<Sibling>::default().encode_row(origins, 0));
}

pub(super) fn member_of(row: &[u8], part: &[u8]) -> Result<Member, StorageError> {
    Member::from_bytes(part).map_err(|_| corrupt(Space::Cell, row, "invalid member in key"))
}

/// Visits the members of a set in byte order.
pub(crate) fn scan_members(
    disk: &dyn Read,
    origins: &Origins,
    key_ref: KeyRef<'_>,
    visit: &mut dyn FnMut(Member, Cell<Generation>) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    scan_members_from(disk, origins, key_ref, &[], &[], visit)
}

/// Visits the members of a set that begin with `start` and are not less than `from`, in byte order.
pub(crate) fn scan_members_from(
    disk: &dyn Read,
    origins: &Origins,
    key_ref: KeyRef<'_>,
    start: &[u8],
    from: &[u8],
    visit: &mut dyn FnMut(Member, Cell<Generation>) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    let members = key_ref.members();
    let prefix = [&members[..], start].concat();
    let from = [&members[..], from].concat();
    disk.scan(Space::Cell, &prefix, &from, &mut |row, value| {
        let member = member_of(row, row.get(members.len()..).unwrap_or_default())?;
        Ok(visit(member, open_cell(origins, Space::Cell, row, value)?))
    })
}

/// Returns the last member of a set in byte order.
pub(crate) fn last_member(disk: &dyn Read, key_ref: KeyRef<'_>) -> Result<Option<Member>, StorageError> {
    let members = key_ref.members();
    let mut last = None;
    disk.scan_back(Space::Cell, &members, None, &mut |row, _| {
        last = Some(member_of(row, row.get(members.len()..).unwrap_or_default())?);
        Ok(ControlFlow::Break(()))
    })?;
    Ok(last)
}

/// Reads a slot of a counter, if it exists.
pub(crate) fn get_slot(
    disk: &dyn Read,
    key_ref: KeyRef<'_>,
    id: SlotId,
) -> Result<Option<Slot>, StorageError> {
    get_row(disk, Space::Cell, &key_ref.slot(id), Slot::decode)
}

/// Reads the slots of a counter in ascending order, including spent ones.
pub(crate) fn slots(disk: &dyn Read, key_ref: KeyRef<'_>) -> Result<Vec<(SlotId, Slot)>, StorageError> {
    let prefix = key_ref.slots();
    let mut slots = Vec::new();
    disk.scan(Space::Cell, &prefix, &[], &mut |row, value| {
        let id = slot_id(row.get(prefix.len()..).unwrap_or_default());
        let id = id.map_err(|_| corrupt(Space::Cell, row, "invalid slot in key"))?;
        slots.push((id, open_row(Space::Cell, row, value, Slot::decode)?));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(slots)
}

pub(super) fn slot_id(suffix: &[u8]) -> Result<SlotId, DecodeError> {
    let mut input = Reader::new(suffix);
    let id = SlotId { origin: OriginId(input.u64()?), birth: input.u64()? };
    input.finish()?;
    Ok(id)
}

// -- the canonical form ---------------------------------------------------------------------------

/// Returns the canonical form of a row, which is the same on every node. `None` is the placeholder
/// of a missing head, which is not content.
pub(crate) fn canonical(
    origins: &Origins,
    space: Space,
    row: &[u8],
    value: &[u8],
) -> Result<Option<Vec<u8>>, StorageError> {
    match RowContent::open(origins, space, row, value)?.canonical() {
        None if space != Space::Head => Err(corrupt(space, row, "empty cell")),
        canonical => Ok(canonical),
    }
}

/// Visits the rows of a shard in one space, beginning at `from`.
pub(crate) fn scan_shard(
    disk: &dyn Read,
    space: Space,
    shard: ShardId,
    from: &[u8],
    visit: Visit<'_>,
) -> Result<(), StorageError> {
    disk.scan(space, &keys::shard_prefix(shard), from, visit)
}

/// Callback that gets the space, the key and the canonical form of each row of a shard.
pub type VisitContent<'a> = &'a mut dyn FnMut(Space, &[u8], Vec<u8>);

/// Visits the content of a shard in canonical form, ascending by space and key.
pub(crate) fn scan_canonical(
    disk: &dyn Read,
    origins: &Origins,
    shard: ShardId,
    visit: VisitContent<'_>,
) -> Result<(), StorageError> {
    for space in [Space::Head, Space::Cell] {
        scan_shard(disk, space, shard, &[], &mut |row, value| {
            if let Some(canonical) = canonical(origins, space, row, value)? {
                visit(space, row, canonical);
            }
            Ok(ControlFlow::Continue(()))
        })?;
    }
    Ok(())
}
