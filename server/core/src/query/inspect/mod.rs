//! Inspecting a key, to debug a cluster: the cells of one replica with their dots, and its version
//! vector.
//!
//! - A row that cannot be read is a result, not an error. Nothing else of the key is shown then, so
//!   that nobody mistakes a part for the whole.
//! - An inspection is sent to the node that was asked, so its size is limited: at most
//!   [`SHOWN_MAX`] entries of each kind, and a limited number of bytes of values and members. It
//!   tells if something was left out.
//! - Replicas are compared by a digest of the complete content in canonical form. For a set, the
//!   digest covers the first [`MEMBERS_READ_MAX`] members; for a map, as many rows of its fields.
//!   For a larger collection the comparison may have no result.

mod bytes;

use crate::base::codec::Encode;
use crate::base::expiry::Generation;
use crate::base::id::Dot;
use crate::base::name::Member;
use crate::base::path::{Path, PathKind, ROOT};
use crate::causal::cell::{Blob, Cell, Head, Register, Sibling, Slot, SlotId};
use crate::causal::version_vector::VersionVector;
use crate::replica::read::MEMBERS_READ_MAX;
use crate::store::rows::{self, FieldRow};
use crate::store::storage::StorageError;
use crate::types::counter::Slots;
use crate::types::shown::ShownKey;
use crate::types::{View, map, register, sorted};
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::ops::ControlFlow;
use xxhash_rust::xxh3::Xxh3;

/// Maximum number of values, of counter slots, of members and of fields that `/v1/inspect` shows.
/// Further ones are left out, and the answer says so.
pub const SHOWN_MAX: usize = 100;
/// Maximum size of one value that `/v1/inspect` shows, in bytes. A longer one is truncated.
pub const VALUE_SHOWN_BYTES_MAX: usize = 64 << 10;
/// Maximum number of bytes of all values together, including those of fields. If there are many
/// siblings, each gets an equal part.
pub const VALUES_SHOWN_BYTES_MAX: usize = 256 << 10;
/// Maximum number of bytes of all members with their dots. Further ones are left out.
pub const MEMBERS_SHOWN_BYTES_MAX: usize = 256 << 10;
/// Maximum number of bytes of all field entries without their values. Further ones are left out.
pub const FIELDS_SHOWN_BYTES_MAX: usize = 256 << 10;
/// Maximum number of bytes of an encoded inspection.
pub const INSPECTION_BYTES_MAX: usize = 1 << 20;
/// Maximum number of bytes of the description of a damage. A longer one is truncated.
const DAMAGE_BYTES_MAX: usize = 1 << 10;
/// Maximum number of bytes of an encoded dot with its generation.
const DOT_BYTES_MAX: usize = 25;
/// Estimate of the encoded bytes of a slot, and of a sibling without its value.
const PIECE_BYTES_USUAL: usize = 64;

/// The state of one key at one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inspection {
    /// The version vector of the replica.
    pub vector: VersionVector,
    /// The content of the key.
    pub finding: Finding,
}

/// The content of a key at a replica, or the reason why there is none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The replica is in service and has this content.
    Content(Box<KeyContent>),
    /// The replica is out of service because of a damaged row.
    Quarantined,
    /// A row of this key cannot be read. The text describes the damage.
    Damaged(String),
    /// Too many rows of a large removal are not purged yet.
    Purging,
    /// The key has expired, and is not deleted yet.
    Expired,
}

/// The content of a key at a replica. All lists are ascending. They are empty if there is no such
/// key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyContent {
    /// The siblings of the key's head.
    pub head: Vec<SiblingEntry>,
    /// The slots of a counter, including spent ones.
    pub slots: Vec<SlotEntry>,
    /// The sum of all slots but the fine ones, including those that are left out.
    pub sum: i128,
    /// The members of a set.
    pub members: Vec<MemberEntry>,
    /// The number of members, at most [`MEMBERS_READ_MAX`].
    pub member_count: u64,
    /// The contents of a map's fields.
    pub fields: Vec<FieldEntry>,
    /// True if a list is not complete.
    pub more: bool,
    /// True if the digest covers all members and all rows of fields.
    pub is_whole: bool,
    /// The hash of the content in canonical form, including spent slots.
    pub digest: u128,
}

/// One sibling of a head.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SiblingEntry {
    /// The delta that put it.
    pub dot: Dot,
    /// The sibling. Its value may be truncated.
    pub sibling: Sibling,
    /// The full length of the value of a register or multi-value register; 0 for other types.
    pub bytes: u64,
    /// True if this is the write that a register is read as.
    pub wins: bool,
}

/// One slot of a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotEntry {
    /// The name of the slot.
    pub id: SlotId,
    /// The slot.
    pub slot: Slot,
}

/// One member of a set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberEntry {
    /// The member.
    pub member: Member,
    /// The dots of the member.
    pub cell: Cell<Generation>,
}

/// One row of a field at any depth, or one sibling of its head.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldEntry {
    /// The path of the field.
    pub path: Path,
    /// The entry.
    pub piece: Piece,
}

/// The kinds of entries of a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Piece {
    /// A sibling of its head.
    Sibling(SiblingEntry),
    /// A slot, spent or not.
    Slot(SlotEntry),
    /// A member.
    Member(MemberEntry),
}

/// Inspects a key.
pub fn inspect(view: View<'_>, in_service: bool) -> Inspection {
    let finding = match in_service.then(|| content(view)) {
        None => Finding::Quarantined,
        Some(Ok(None)) => Finding::Expired,
        Some(Ok(Some(content))) => Finding::Content(Box::new(content)),
        Some(Err(StorageError::NotPurged)) => Finding::Purging,
        Some(Err(error)) => Finding::Damaged(words(&error)),
    };
    Inspection { vector: view.vector.expanded(), finding }
}

fn words(error: &StorageError) -> String {
    let mut words = error.to_string();
    words.truncate(words.floor_char_boundary(DAMAGE_BYTES_MAX));
    words
}

/// Returns the content of a key; `None` if it has expired.
fn content(view: View<'_>) -> Result<Option<KeyContent>, StorageError> {
    let (key, head) = ShownKey::open(view)?;
    if key.is_expired() {
        return Ok(None);
    }
    let view = key.view();
    let slots = Slots::read(view)?.into_vec();
    let mut digest = Digest::default();
    digest.add(&head.to_bytes());
    for (id, slot) in &slots {
        digest.add(&SlotEntry { id: *id, slot: *slot }.to_bytes());
    }
    let mut values = VALUES_SHOWN_BYTES_MAX;
    let mut shown = KeyContent {
        head: siblings(&head, &mut values),
        sum: Slots::of_field(slots.clone(), false).value(),
        more: head.siblings().len() > SHOWN_MAX || slots.len() > SHOWN_MAX,
        slots: slots.into_iter().take(SHOWN_MAX).map(|(id, slot)| SlotEntry { id, slot }).collect(),
        members: Vec::new(),
        member_count: 0,
        fields: Vec::new(),
        is_whole: true,
        digest: 0,
    };
    add_members(view, &mut shown, &mut digest)?;
    add_fields(view, &mut shown, &mut digest, values)?;
    shown.digest = digest.0.digest128();
    Ok(Some(shown))
}

/// Lists the siblings of a head. `room` is the number of bytes that are left for values.
fn siblings(head: &Cell<Sibling>, room: &mut usize) -> Vec<SiblingEntry> {
    let winner = register::winner(head).map(|(dot, _)| dot);
    let count = head.siblings().len().clamp(1, SHOWN_MAX);
    let bytes_max = VALUE_SHOWN_BYTES_MAX.min(*room / count);
    let shown = head.siblings().iter().take(SHOWN_MAX).map(|(dot, sibling)| {
        let sibling = sibling.clone();
        let mut shown = SiblingEntry { dot: *dot, sibling, bytes: 0, wins: winner == Some(*dot) };
        let head = &mut shown.sibling.head;
        if let Some(Head::Register(Register { value, .. }) | Head::Multi(Blob { value, .. })) = head {
            shown.bytes = value.len() as u64;
            value.truncate(bytes_max);
            *room -= value.len();
        }
        shown
    });
    shown.collect()
}

fn add_members(view: View<'_>, shown: &mut KeyContent, digest: &mut Digest) -> Result<(), StorageError> {
    let mut room = MEMBERS_SHOWN_BYTES_MAX;
    let mut full = false;
    rows::scan_members(view.disk, view.origins, view.key_ref, &mut |member, cell| {
        shown.is_whole = shown.member_count < MEMBERS_READ_MAX as u64;
        if !shown.is_whole {
            return ControlFlow::Break(());
        }
        shown.member_count += 1;
        digest.add(member.as_bytes());
        digest.add(&cell.to_bytes());
        let bytes = member.as_bytes().len() + DOT_BYTES_MAX * cell.siblings().len();
        full |= shown.members.len() == SHOWN_MAX || bytes > room;
        if !full {
            room -= bytes;
            shown.members.push(MemberEntry { member, cell });
        }
        ControlFlow::Continue(())
    })?;
    shown.more |= full;
    Ok(())
}

/// Number of bytes of values after which no further field is read. The comparison of replicas may
/// then have no result.
const FIELDS_READ_BYTES_MAX: usize = 64 << 20;

/// Adds the rows of all fields and elements. They are read by kind, and sorted by path.
fn add_fields(
    view: View<'_>,
    shown: &mut KeyContent,
    digest: &mut Digest,
    mut values: usize,
) -> Result<(), StorageError> {
    let mut count = 0;
    let mut looked = 0;
    let mut room = FIELDS_SHOWN_BYTES_MAX;
    let mut full = false;
    let mut visit = |path: Path, row: FieldRow| {
        if count == MEMBERS_READ_MAX || looked > FIELDS_READ_BYTES_MAX {
            shown.is_whole = false;
            return Ok(ControlFlow::Break(()));
        }
        count += 1;
        if let FieldRow::Head(cell) = &row {
            looked += map::head_bytes(cell);
        }
        digest.add(&path.to_bytes());
        digest.add_row(&row);
        let pieces = if full { Vec::new() } else { pieces(&path, row, &mut values) };
        for piece in pieces {
            let bytes = path.footprint() + piece.bytes();
            full |= shown.fields.len() == SHOWN_MAX || bytes > room;
            if !full {
                room -= bytes;
                shown.fields.push(FieldEntry { path: path.clone(), piece });
            }
        }
        Ok(ControlFlow::Continue(()))
    };
    for path in [&ROOT].into_iter().chain(PathKind::FLAT.map(PathKind::top)) {
        rows::scan_fields(view.disk, view.origins, view.key_ref.at(path), &mut visit)?;
    }
    shown.more |= full;
    shown.fields.sort_by(|a, b| a.name().cmp(&b.name()));
    Ok(())
}

fn pieces(path: &Path, row: FieldRow, values: &mut usize) -> Vec<Piece> {
    match row {
        FieldRow::Head(cell) if path.is_ranked() => {
            let winner = sorted::winner(&cell).map(|(dot, _)| dot);
            let piece =
                |it: SiblingEntry| Piece::Sibling(SiblingEntry { wins: winner == Some(it.dot), ..it });
            siblings(&cell, values).into_iter().map(piece).collect()
        }
        FieldRow::Head(cell) => siblings(&cell, values).into_iter().map(Piece::Sibling).collect(),
        FieldRow::Slot(id, slot) => alloc::vec![Piece::Slot(SlotEntry { id, slot })],
        FieldRow::Member(member, cell) => alloc::vec![Piece::Member(MemberEntry { member, cell })],
    }
}

impl FieldEntry {
    /// Returns the sort key of a field's entry.
    fn name(&self) -> (&Path, Name<'_>) {
        let name = match &self.piece {
            Piece::Sibling(sibling) => Name::Sibling(sibling.dot),
            Piece::Slot(slot) => Name::Slot(slot.id),
            Piece::Member(member) => Name::Member(&member.member),
        };
        (&self.path, name)
    }
}

/// The name of an entry within its field.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Name<'a> {
    Sibling(Dot),
    Slot(SlotId),
    Member(&'a Member),
}

impl Piece {
    /// Estimates the encoded bytes of the entry without its value.
    fn bytes(&self) -> usize {
        match self {
            Piece::Sibling(sibling) => {
                let value = sibling.sibling.bytes();
                PIECE_BYTES_USUAL + value.map_or(0, |(content_type, _)| content_type.as_str().len())
            }
            Piece::Slot(_) => PIECE_BYTES_USUAL,
            Piece::Member(MemberEntry { member, cell }) => {
                member.as_bytes().len() + DOT_BYTES_MAX * cell.siblings().len()
            }
        }
    }
}

/// A hash of several pieces. Each is preceded by its length, so that the hash depends on their
/// boundaries.
#[derive(Default)]
struct Digest(Xxh3);

impl Digest {
    fn add(&mut self, piece: &[u8]) {
        self.0.update(&(piece.len() as u64).to_be_bytes());
        self.0.update(piece);
    }

    /// Adds a row of a field, with its kind.
    fn add_row(&mut self, row: &FieldRow) {
        match row {
            FieldRow::Head(cell) => {
                self.add(b"head");
                self.add(&cell.to_bytes());
            }
            FieldRow::Slot(id, slot) => {
                self.add(b"slot");
                self.add(&SlotEntry { id: *id, slot: *slot }.to_bytes());
            }
            FieldRow::Member(member, cell) => {
                self.add(b"member");
                self.add(member.as_bytes());
                self.add(&cell.to_bytes());
            }
        }
    }
}

// -- comparing replicas ---------------------------------------------------------------------------

/// Compares the content of replicas. Returns `None` if the compared part is equal and there is
/// more.
pub fn agree(inspections: &[&Inspection]) -> Option<bool> {
    let mut contents = Vec::new();
    for inspection in inspections {
        match &inspection.finding {
            Finding::Content(content) => contents.push(content),
            // Clocks differ a little, so another replica may still show the key.
            Finding::Purging | Finding::Expired => {}
            Finding::Quarantined | Finding::Damaged(_) => return Some(false),
        }
    }
    let compared = |content: &KeyContent| (content.digest, content.is_whole);
    if !contents.windows(2).all(|two| compared(two[0]) == compared(two[1])) {
        return Some(false);
    }
    // Replicas with equal version vectors have equal content.
    let same = inspections.windows(2).all(|two| two[0].vector == two[1].vector);
    let all = contents.len() == inspections.len() && contents.iter().all(|content| content.is_whole);
    (same || all).then_some(true)
}

impl Inspection {
    /// Returns the dots in the inspections of other replicas that this replica has not applied.
    pub fn lacking(&self, others: &[&Inspection]) -> BTreeSet<Dot> {
        let contents = others.iter().filter_map(|other| other.content());
        let dots =
            contents.flat_map(|content| content.dots().map(|(.., dot)| dot).chain(content.increments()));
        dots.filter(|dot| !self.vector.covers(*dot)).collect()
    }

    /// Returns the dots in the inspections of other replicas that this replica has applied and
    /// removed again from at least one cell. The result is empty if this inspection is not
    /// complete.
    pub fn killed(&self, others: &[&Inspection]) -> BTreeSet<Dot> {
        let Some(own) = self.content().filter(|own| !own.more) else { return BTreeSet::new() };
        let alive: BTreeSet<_> = own.dots().collect();
        let dots = others.iter().filter_map(|other| other.content()).flat_map(KeyContent::dots);
        let gone = dots.filter(|key_ref| self.vector.covers(key_ref.2) && !alive.contains(key_ref));
        gone.map(|(.., dot)| dot).collect()
    }

    fn content(&self) -> Option<&KeyContent> {
        match &self.finding {
            Finding::Content(content) => Some(content),
            _ => None,
        }
    }
}

impl KeyContent {
    /// Iterates over the dots of all cells, with the path and the member that they belong to.
    fn dots(&self) -> impl Iterator<Item = (&Path, Option<&Member>, Dot)> + '_ {
        let head = self.head.iter().map(|shown| (&ROOT, None, shown.dot));
        let fields = self.fields.iter().flat_map(|FieldEntry { path, piece }| {
            let (sibling, member) = match piece {
                Piece::Sibling(sibling) => (Some((path, None, sibling.dot)), None),
                Piece::Slot(_) => (None, None),
                Piece::Member(member) => (None, Some(member_dots(path, member))),
            };
            sibling.into_iter().chain(member.into_iter().flatten())
        });
        head.chain(self.members.iter().flat_map(|shown| member_dots(&ROOT, shown))).chain(fields)
    }

    /// Iterates over the last increment of each slot.
    fn increments(&self) -> impl Iterator<Item = Dot> + '_ {
        let fields = self.fields.iter().filter_map(|shown| match &shown.piece {
            Piece::Slot(slot) => Some(slot),
            _ => None,
        });
        let incremented = self.slots.iter().chain(fields);
        let incremented = incremented.filter(|shown| shown.slot.last.seq > 0 && shown.id != SlotId::EXCESS);
        incremented.map(|shown| Dot::new(shown.id.origin, shown.slot.last.seq))
    }
}

fn member_dots<'a>(
    path: &'a Path,
    shown: &'a MemberEntry,
) -> impl Iterator<Item = (&'a Path, Option<&'a Member>, Dot)> + 'a {
    shown.cell.dots().map(move |dot| (path, Some(&shown.member), dot))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::expiry::ClusterTime;
    use crate::base::hlc::Hlc;
    use crate::base::id::{OriginId, ShardId};
    use crate::base::name::{Bucket, ContentType, Key};
    use crate::base::path::Field;
    use crate::causal::cell::{Register, RunningTotal};
    use crate::store::merkle::{CountProgress, Seed};
    use crate::store::range_tombstones::{LiveRows, RangeTombstones};
    use crate::store::rows::{CellWriter, KeyRef, Origins, Tally};
    use crate::store::storage::{Batch, MemStorage, Read, Space, Storage, Visit};
    use alloc::format;

    pub(super) const A: OriginId = OriginId(0xa);
    const B: OriginId = OriginId(0xb);

    /// The rows of one key on a disk, with the version vector.
    #[derive(Default)]
    struct KeyRows {
        rows: MemStorage,
        origins: Origins,
        vector: VersionVector,
    }

    impl KeyRows {
        fn with(
            head: impl IntoIterator<Item = (Dot, Head)>,
            slots: &[(SlotId, Slot)],
            members: &[(Member, Cell<Generation>)],
        ) -> KeyRows {
            let mut disk = KeyRows::default();
            let mut batch = Batch::default();
            for origin in [A, B] {
                disk.origins.number(&mut batch, origin);
            }
            let bucket = Bucket::new("b").unwrap();
            let key = Key::new(b"k").unwrap();
            let key_ref = KeyRef::key(ShardId(0), &bucket, &key);
            let mut tally = Tally::new(Seed(0), CountProgress::All, None);
            let mut writer = CellWriter { batch: &mut batch, origins: &disk.origins, tally: &mut tally };
            writer.head(key_ref, rows::OldCell::default(), &cell(head));
            for (id, slot) in slots {
                writer.slot(key_ref, *id, None, Some(*slot));
            }
            for (member, cell) in members {
                writer.member(key_ref, member, rows::OldCell::default(), cell);
            }
            disk.rows.write(&batch).unwrap();
            disk
        }

        /// Adds rows of fields.
        fn and_fields(mut self, fields: &[(Path, FieldRow)]) -> KeyRows {
            let bucket = Bucket::new("b").unwrap();
            let key = Key::new(b"k").unwrap();
            let mut batch = Batch::default();
            let mut tally = Tally::new(Seed(0), CountProgress::All, None);
            let mut writer = CellWriter { batch: &mut batch, origins: &self.origins, tally: &mut tally };
            for (path, row) in fields {
                let key_ref = KeyRef::key(ShardId(0), &bucket, &key).at(path);
                match row {
                    FieldRow::Head(cell) => writer.head(key_ref, rows::OldCell::default(), cell),
                    FieldRow::Slot(id, slot) => writer.slot(key_ref, *id, None, Some(*slot)),
                    FieldRow::Member(member, cell) => {
                        writer.member(key_ref, member, rows::OldCell::default(), cell);
                    }
                }
            }
            self.rows.write(&batch).unwrap();
            self
        }

        fn applied(mut self, dots: &[Dot]) -> KeyRows {
            self.vector = dots.iter().copied().collect();
            self
        }

        fn inspect(&self) -> Inspection {
            let bucket = Bucket::new("b").unwrap();
            let key = Key::new(b"k").unwrap();
            let key_ref = KeyRef::key(ShardId(0), &bucket, &key);
            let KeyRows { rows, origins, vector } = self;
            let rows = LiveRows { disk: rows, origins, range_tombstones: &RangeTombstones::default() };
            inspect(View::new(&rows, vector, ClusterTime(0), key_ref), true)
        }
    }

    pub(super) fn dot(origin: OriginId, seq: u64) -> Dot {
        Dot::new(origin, seq)
    }

    pub(super) fn register(ms: u64, value: &[u8]) -> Head {
        let content_type = ContentType::new("text/plain").unwrap();
        Head::Register(Register { hlc: Hlc::from_ms(ms), content_type, value: value.to_vec() })
    }

    pub(super) fn member(text: &str, dots: &[Dot]) -> (Member, Cell<Generation>) {
        (Member::new(text).unwrap(), dots.iter().map(|dot| (*dot, Generation::FIRST)).collect())
    }

    fn set(members: &[(Member, Cell<Generation>)]) -> KeyRows {
        KeyRows::with([(dot(A, 1), Head::Set)], &[], members)
    }

    pub(super) fn path(names: &[&str]) -> Path {
        Path::new(names.iter().map(|name| Field::new(name).unwrap()).collect()).unwrap()
    }

    type Fields = [(Path, FieldRow); 5];

    fn cell(heads: impl IntoIterator<Item = (Dot, Head)>) -> Cell<Sibling> {
        heads.into_iter().map(|(dot, head)| (dot, head.into())).collect()
    }

    fn head_row(dot: Dot, head: Head) -> FieldRow {
        FieldRow::Head(cell([(dot, head)]))
    }

    fn map(fields: &[(Path, FieldRow)]) -> KeyRows {
        KeyRows::with([(dot(A, 1), Head::Map)], &[], &[]).and_fields(fields)
    }

    fn content(inspection: &Inspection) -> &KeyContent {
        inspection.content().unwrap_or_else(|| panic!("{inspection:?}"))
    }

    #[test]
    fn an_inspection_has_the_dots_of_a_key_and_the_winning_write() {
        let head = [(dot(A, 1), register(5, b"first")), (dot(B, 1), register(4, b"second"))];
        let shown = KeyRows::with(head, &[], &[]).inspect();
        let shown = content(&shown);
        assert_eq!(
            shown.head.iter().map(|one| (one.dot, one.wins, one.bytes)).collect::<Vec<_>>(),
            [(dot(A, 1), true, 5), (dot(B, 1), false, 6)]
        );
        assert!(shown.is_whole && !shown.more && shown.member_count == 0);
        let slot = Slot {
            base: RunningTotal { seq: 2, total: 3 },
            last: RunningTotal { seq: 9, total: 10 },
            ..Slot::default()
        };
        let spent = Slot { base: slot.last, last: slot.last, ..Slot::default() };
        let slots = [(SlotId { origin: A, birth: 1 }, slot), (SlotId { origin: B, birth: 1 }, spent)];
        let counted = KeyRows::with([(dot(A, 1), Head::Counter)], &slots, &[]).inspect();
        assert_eq!(
            (content(&counted).sum, content(&counted).slots.len()),
            (7, 2),
            "spent slots are included"
        );
        let set = set(&[member("jazz", &[dot(A, 1)]), member("opera", &[dot(A, 2), dot(B, 1)])]).inspect();
        let members = &content(&set).members;
        assert_eq!(members[1].cell.dots().collect::<Vec<_>>(), [dot(A, 2), dot(B, 1)]);
        let nothing = content(&KeyRows::default().inspect()).clone();
        assert!(nothing.head.is_empty() && nothing.slots.is_empty() && nothing.members.is_empty());
    }

    #[test]
    fn the_fields_of_a_map_are_sorted_by_path() {
        let slot = Slot {
            base: RunningTotal::default(),
            last: RunningTotal { seq: 9, total: 10 },
            ..Slot::default()
        };
        let id = SlotId { origin: B, birth: 9 };
        let jazz = member("jazz", &[dot(A, 3)]);
        let city = path(&["address", "city"]);
        let tags = path(&["tags"]);
        let head = [(dot(A, 2), register(5, b"London")), (dot(B, 2), register(6, b"Paris"))];
        let fields = || {
            [
                (path(&["address"]), head_row(dot(A, 2), Head::Map)),
                (city.clone(), FieldRow::Head(cell(head.clone()))),
                (tags.clone(), head_row(dot(A, 3), Head::Set)),
                (tags.clone(), FieldRow::Member(jazz.0.clone(), jazz.1.clone())),
                (path(&["visits"]), FieldRow::Slot(id, slot)),
            ]
        };
        let shown = map(&fields()).inspect();
        assert_eq!(Inspection::from_bytes(&shown.to_bytes()).as_ref(), Ok(&shown));
        let pieces: Vec<(&Path, String)> = content(&shown)
            .fields
            .iter()
            .map(|shown| match &shown.piece {
                Piece::Sibling(one) => (&shown.path, format!("{:?} {} {}", one.dot, one.bytes, one.wins)),
                Piece::Slot(slot) => (&shown.path, format!("{:?}", slot.slot.value())),
                Piece::Member(member) => (&shown.path, format!("{:?}", member.member)),
            })
            .collect();
        let sibling = |dot: Dot, bytes: u64, wins: bool| format!("{dot:?} {bytes} {wins}");
        assert_eq!(
            pieces,
            [
                (&path(&["address"]), sibling(dot(A, 2), 0, false)),
                (&city, sibling(dot(A, 2), 6, false)),
                (&city, sibling(dot(B, 2), 5, true)),
                (&tags, sibling(dot(A, 3), 0, false)),
                (&tags, "\"jazz\"".into()),
                (&path(&["visits"]), "10".into()),
            ]
        );
        assert!(!content(&shown).more && content(&shown).is_whole && content(&shown).sum == 0);
        // Any difference changes the digest.
        let other = |change: &dyn Fn(&mut Fields)| {
            let mut fields = fields();
            change(&mut fields);
            map(&fields).inspect()
        };
        assert_eq!(agree(&[&shown, &other(&|_| {})]), Some(true));
        for different in [
            other(&|fields| fields[4].0 = path(&["views"])),
            other(&|fields| fields[1].1 = head_row(dot(A, 2), register(5, b"London"))),
            other(&|fields| fields[3].1 = FieldRow::Member(Member::new("rock").unwrap(), jazz.1.clone())),
            other(&|fields| fields[4].1 = FieldRow::Slot(id, Slot { base: slot.last, ..slot })),
        ] {
            assert_eq!(agree(&[&shown, &different]), Some(false), "{different:?}");
        }
    }

    #[test]
    fn all_values_of_fields_share_one_limit() {
        let field = |number: u64| {
            let content_type = ContentType::new("text/plain").unwrap();
            let blob = Blob { content_type, value: alloc::vec![7; 70_000] };
            (path(&[&format!("{number:04000}")]), head_row(dot(A, number), Head::Multi(blob)))
        };
        let fields: Vec<_> = (1..=120).map(field).collect();
        let shown = map(&fields).inspect();
        assert!(shown.to_bytes().len() <= INSPECTION_BYTES_MAX, "{}", shown.to_bytes().len());
        assert_eq!(Inspection::from_bytes(&shown.to_bytes()).as_ref(), Ok(&shown));
        let bytes = |shown: &FieldEntry| match &shown.piece {
            Piece::Sibling(SiblingEntry { sibling, bytes, .. }) => {
                (sibling.bytes().map(|(_, value)| value.len()), *bytes)
            }
            other => panic!("{other:?}"),
        };
        let fields = &content(&shown).fields;
        assert_eq!(bytes(&fields[0]), (Some(VALUE_SHOWN_BYTES_MAX), 70_000));
        assert_eq!(bytes(&fields[9]), (Some(0), 70_000));
        assert!(content(&shown).more && content(&shown).is_whole && fields.len() < SHOWN_MAX);
    }

    #[test]
    fn large_maps_agree_only_if_the_version_vectors_are_equal() {
        let field = |n: u64| (path(&[&format!("{n:06}")]), head_row(dot(A, n + 1), Head::Flag(true)));
        let fields: Vec<_> = (0..=MEMBERS_READ_MAX as u64).map(field).collect();
        let all = map(&fields).applied(&[dot(A, 20_000)]).inspect();
        assert_eq!((content(&all).is_whole, content(&all).more), (false, true));
        assert_eq!(agree(&[&all, &all]), Some(true), "equal version vectors");
        let later = map(&fields).applied(&[dot(A, 20_001)]).inspect();
        assert_eq!(agree(&[&all, &later]), None);
        let short = map(&fields[..MEMBERS_READ_MAX]).applied(&[dot(A, 20_001)]).inspect();
        assert_eq!(agree(&[&all, &short]), Some(false));
    }

    #[test]
    fn the_size_is_limited_and_the_comparison_is_complete() {
        let many: Vec<(Member, Cell<Generation>)> =
            (0..200).map(|n| member(&format!("{n:04096}"), &[dot(A, n + 1)])).collect();
        let heads = |last: u8| {
            let values =
                (1..=120).map(|seq| (dot(A, seq), register(seq, &[&[7; 70_000][..], &[last]].concat())));
            KeyRows::with(values, &[], &many).inspect()
        };
        let shown = heads(0);
        assert!(shown.to_bytes().len() <= INSPECTION_BYTES_MAX, "{}", shown.to_bytes().len());
        let one = content(&shown);
        assert_eq!((one.head.len(), one.head[0].bytes, one.member_count), (SHOWN_MAX, 70_001, 200));
        assert!(one.more && one.is_whole && one.members.len() < SHOWN_MAX);
        assert_eq!(Inspection::from_bytes(&shown.to_bytes()).as_ref(), Ok(&shown));
        let other = heads(1);
        assert_eq!(content(&other).head, one.head, "they differ after the truncated part");
        assert_eq!(agree(&[&shown, &other]), Some(false));
        let few = content(&set(&many[..60]).inspect()).clone();
        assert_eq!((few.members.len(), few.more), (60, false));
    }

    #[test]
    fn large_sets_agree_only_if_the_version_vectors_are_equal() {
        let members: Vec<_> =
            (0..=MEMBERS_READ_MAX as u64).map(|n| member(&format!("{n:06}"), &[dot(A, n + 1)])).collect();
        let all = set(&members).applied(&[dot(A, 20_000)]).inspect();
        let seen = content(&all);
        assert_eq!((seen.member_count, seen.is_whole, seen.more), (MEMBERS_READ_MAX as u64, false, true));
        assert_eq!(agree(&[&all, &all]), Some(true), "equal version vectors");
        let later = set(&members).applied(&[dot(A, 20_001)]).inspect();
        assert_eq!(agree(&[&all, &later]), None);
        let short = set(&members[..MEMBERS_READ_MAX]).applied(&[dot(A, 20_001)]).inspect();
        assert_eq!(agree(&[&all, &short]), Some(false));
    }

    #[test]
    fn replicas_are_compared_by_content() {
        let spent = Slot {
            base: RunningTotal { seq: 1, total: 5 },
            last: RunningTotal { seq: 1, total: 5 },
            ..Slot::default()
        };
        let counter = |slots: &[(SlotId, Slot)]| KeyRows::with([(dot(A, 1), Head::Counter)], slots, &[]);
        let plain = counter(&[]).applied(&[dot(A, 1)]).inspect();
        let with_spent = counter(&[(SlotId { origin: B, birth: 1 }, spent)]).applied(&[dot(B, 3)]).inspect();
        assert_eq!(agree(&[&plain, &with_spent]), Some(false), "a spent slot is content");
        let quarantined = Inspection { finding: Finding::Quarantined, ..plain.clone() };
        assert_eq!(agree(&[&plain, &quarantined]), Some(false));
        let purging = Inspection { finding: Finding::Purging, ..plain.clone() };
        assert_eq!(agree(&[&plain, &purging]), Some(true), "equal version vectors");
        let later = Inspection { vector: [dot(A, 2)].into_iter().collect(), ..purging };
        assert_eq!(agree(&[&plain, &later]), None);
        assert_eq!(agree(&[]), Some(true));
    }

    #[test]
    fn a_missing_dot_was_not_applied_or_was_removed() {
        let jazz = member("jazz", &[dot(A, 1)]);
        let at_one =
            set(&[jazz.clone(), member("opera", &[dot(B, 4)])]).applied(&[dot(A, 1), dot(B, 4)]).inspect();
        let at_two = set(&[]).applied(&[dot(A, 2), dot(B, 3)]).inspect();
        let dots = |dots: BTreeSet<Dot>| dots.into_iter().collect::<Vec<_>>();
        assert_eq!(dots(at_two.lacking(&[&at_one])), [dot(B, 4)]);
        assert_eq!(
            dots(at_two.killed(&[&at_one])),
            [dot(A, 1)],
            "removed from the set, but still in the head"
        );
        assert_eq!(dots(at_one.killed(&[&at_two])), []);
        assert_eq!(dots(at_one.lacking(&[&at_two])), []);
        let slot = Slot {
            base: RunningTotal::default(),
            last: RunningTotal { seq: 7, total: 1 },
            ..Slot::default()
        };
        let counted = KeyRows::with([], &[(SlotId { origin: B, birth: 1 }, slot)], &[]).applied(&[dot(B, 7)]);
        assert_eq!(dots(at_two.lacking(&[&counted.inspect()])), [dot(B, 7)], "an increment");
        // The same dots in fields.
        let tags = |member: &(Member, Cell<Generation>)| {
            (path(&["tags"]), FieldRow::Member(member.0.clone(), member.1.clone()))
        };
        let head = (path(&["tags"]), head_row(dot(A, 1), Head::Set));
        let visits = (path(&["visits"]), FieldRow::Slot(SlotId { origin: B, birth: 4 }, slot));
        let whole = map(&[head, tags(&jazz), tags(&member("opera", &[dot(B, 4)])), visits]);
        let whole = whole.applied(&[dot(A, 1), dot(B, 7)]).inspect();
        let emptied = map(&[(path(&["tags"]), head_row(dot(A, 1), Head::Set))]);
        let emptied = emptied.applied(&[dot(A, 2), dot(B, 3)]).inspect();
        assert_eq!(dots(emptied.lacking(&[&whole])), [dot(B, 4), dot(B, 7)]);
        assert_eq!(dots(emptied.killed(&[&whole])), [dot(A, 1)], "removed from the set in the field");
        assert_eq!(dots(whole.killed(&[&emptied])), []);
    }

    /// A disk with rows of a large removal that is not purged yet.
    struct NotPurged<'a>(&'a MemStorage);

    impl Read for NotPurged<'_> {
        fn look(
            &self,
            space: Space,
            key: &[u8],
            look: crate::store::storage::Look<'_>,
        ) -> Result<(), StorageError> {
            self.0.look(space, key, look)
        }

        fn scan(&self, _: Space, _: &[u8], _: &[u8], _: Visit<'_>) -> Result<(), StorageError> {
            Err(StorageError::NotPurged)
        }

        fn scan_back(&self, _: Space, _: &[u8], _: Option<&[u8]>, _: Visit<'_>) -> Result<(), StorageError> {
            Err(StorageError::NotPurged)
        }
    }

    #[test]
    fn hidden_rows_are_not_reported_as_damage() {
        let disk = set(&[member("jazz", &[dot(A, 1)])]).applied(&[dot(A, 1)]);
        let bucket = Bucket::new("b").unwrap();
        let key = Key::new(b"k").unwrap();
        let key_ref = KeyRef::key(ShardId(0), &bucket, &key);
        let rows = NotPurged(&disk.rows);
        let KeyRows { origins, vector, .. } = &disk;
        let rows = LiveRows { disk: &rows, origins, range_tombstones: &RangeTombstones::default() };
        let found = inspect(View::new(&rows, vector, ClusterTime(0), key_ref), true);
        assert_eq!(found, Inspection { vector: disk.vector.clone(), finding: Finding::Purging });
    }

    #[test]
    fn a_damaged_row_hides_the_rest_of_the_key() {
        for space in [Space::Head, Space::Cell] {
            let mut disk = set(&[member("jazz", &[dot(A, 1)])]).applied(&[dot(A, 1)]);
            let row = disk.rows.rows(space).next().expect("there is one").0.to_vec();
            disk.rows.damage(space, &row, |value| value[0] ^= 1);
            let found = disk.inspect();
            let Finding::Damaged(why) = &found.finding else { panic!("{found:?}") };
            assert!(why.contains("damaged"), "{why}");
            assert_eq!(found.vector, disk.vector);
            assert_eq!(Inspection::from_bytes(&found.to_bytes()).as_ref(), Ok(&found));
        }
    }
}
