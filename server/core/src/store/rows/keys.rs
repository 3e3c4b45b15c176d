//! The keys of rows. Numbers are big-endian and names are escaped, so that rows sort by number and
//! by name.
//!
//! This is one file because no two kinds of rows may have the same key, which shows side by side.

use crate::base::id::{Dot, OriginId, ShardId};
use crate::base::idempotency::{IdempotencyKey, KeyedRequest};
use crate::base::name::{Bucket, Key, Member, with_joined};
use crate::base::path::{Field, Path, PathKind, ROOT};
use crate::causal::cell::SlotId;
use crate::store::storage::Space;
use alloc::vec::Vec;

/// The byte after the escaped key: the kind of the row. In the rows of fields, the path comes next.
pub(super) const SLOT_KIND: u8 = 1;
pub(super) const MEMBER_KIND: u8 = 2;
pub(super) const FIELD_HEAD_KIND: u8 = 3;
pub(super) const FIELD_SLOT_KIND: u8 = 4;
pub(super) const FIELD_MEMBER_KIND: u8 = 5;
pub(super) const DOUBLE_KIND: u8 = 6;
pub(super) const FIELD_DOUBLE_KIND: u8 = 7;
pub(super) const FIELD_KINDS: [u8; 3] = [FIELD_HEAD_KIND, FIELD_SLOT_KIND, FIELD_MEMBER_KIND];
/// The rows of elements have the kinds of fields, plus this times the kind of their path.
const PATH_KIND_STEP: u8 = 8;
const RANKED_HEAD_KIND: u8 = flat_kind(FIELD_HEAD_KIND, PathKind::Sorted);
const RANKED_SLOT_KIND: u8 = flat_kind(FIELD_SLOT_KIND, PathKind::Sorted);
const RANKED_DOUBLE_KIND: u8 = flat_kind(FIELD_DOUBLE_KIND, PathKind::Sorted);
const ITEM_KIND: u8 = flat_kind(FIELD_HEAD_KIND, PathKind::List);
const ENTRY_KIND: u8 = flat_kind(FIELD_HEAD_KIND, PathKind::Stream);
const SKETCH_KIND: u8 = flat_kind(FIELD_HEAD_KIND, PathKind::Distinct);
const GROUP_KIND: u8 = flat_kind(FIELD_HEAD_KIND, PathKind::Group);
const RIGHTS_KIND: u8 = flat_kind(FIELD_SLOT_KIND, PathKind::Rights);
const JSON_HEAD_KIND: u8 = flat_kind(FIELD_HEAD_KIND, PathKind::Json);
const JSON_SLOT_KIND: u8 = flat_kind(FIELD_SLOT_KIND, PathKind::Json);
const JSON_DOUBLE_KIND: u8 = flat_kind(FIELD_DOUBLE_KIND, PathKind::Json);
/// The kinds of the heads and slots of elements.
pub(super) const FLAT_KINDS: [u8; 9] = [
    RANKED_HEAD_KIND,
    RANKED_SLOT_KIND,
    ITEM_KIND,
    ENTRY_KIND,
    SKETCH_KIND,
    GROUP_KIND,
    RIGHTS_KIND,
    JSON_HEAD_KIND,
    JSON_SLOT_KIND,
];
/// The byte after a field's escaped name: the path ends here, or another field follows. The rows of
/// a field sort before the rows of the fields below it.
pub(super) const PATH_END: u8 = 1;
pub(super) const PATH_ON: u8 = 2;

/// The first byte of the rows in [`Space::Meta`](crate::store::storage::Space::Meta): their kind.
pub(super) const META_FORMAT: u8 = 1;
pub(super) const META_ORIGIN: u8 = 2;
pub(super) const META_LOG_RANGE: u8 = 3;
pub(super) const META_APPLIED: u8 = 4;
pub(super) const META_STATUS: u8 = 5;
pub(super) const META_TREE: u8 = 6;
pub(super) const META_RANGE_TOMBSTONE: u8 = 7;
pub(super) const META_COORDINATOR: u8 = 8;
pub(super) const META_EXPIRY: u8 = 9;
pub(super) const META_FLOOR: u8 = 10;
pub(super) const META_ANCHOR: u8 = 11;
pub(super) const META_ANCHORED: u8 = 12;
pub(super) const META_LEFTOVER: u8 = 13;
pub(super) const META_INDEXED: u8 = 14;
pub(super) const META_VERSION: u8 = 16;
pub(super) const META_ROUND: u8 = 17;
pub(crate) const META_STRONG_HEADER: u8 = 18;
pub(crate) const META_STRONG: u8 = 19;
pub(super) const META_COUNTS: u8 = 20;
pub(super) const META_WIPE: u8 = 21;
pub(super) const META_STRANGERS: u8 = 22;
pub(super) const META_SETTLED: u8 = 23;
pub(super) const META_RESIDENCE: u8 = 24;
pub(super) const META_VOTE: u8 = 25;
pub(super) const META_OPEN_EPOCH: u8 = 26;
pub(super) const META_SEGMENT: u8 = 27;
pub(super) const META_TIME: u8 = 28;

/// The byte after the shard in the rows of [`Space::Stage`](crate::store::storage::Space::Stage):
/// their kind.
pub(super) const STAGED: u8 = 1;
pub(super) const RETAINED: u8 = 2;
pub(super) const FORMER: u8 = 3;

/// Number of bytes that the key of a row usually has at most, beside those of the client's key.
const ROW_BYTES_USUAL: usize = 64;
/// Number of bytes of the name of a delta in the log.
pub(super) const LOG_NAME_BYTES: usize = 18;

/// A reference to a key, or to a field of a key: shard, bucket, key and path.
#[derive(Clone, Copy, Debug)]
pub struct KeyRef<'a> {
    /// The shard, which is a hash of bucket and key.
    pub shard: ShardId,
    /// The bucket.
    pub bucket: &'a Bucket,
    /// The key.
    pub key: &'a Key,
    /// The path of the field. It is empty for the key itself.
    pub path: &'a Path,
}

impl<'a> KeyRef<'a> {
    /// Refers to a key.
    pub fn key(shard: ShardId, bucket: &'a Bucket, key: &'a Key) -> Self {
        KeyRef { shard, bucket, key, path: &ROOT }
    }

    /// Refers to a field of the same key, or to the key itself.
    pub fn at<'b>(self, path: &'b Path) -> KeyRef<'b>
    where
        'a: 'b,
    {
        KeyRef { path, ..self }
    }

    fn bucket_prefix(self) -> Vec<u8> {
        let mut row = Vec::with_capacity(ROW_BYTES_USUAL + self.key.as_bytes().len());
        put_bucket(&mut row, self.shard, self.bucket);
        row
    }

    /// Returns the row of the head.
    pub(crate) fn head(self) -> (Space, Vec<u8>) {
        self.with_head(|space, row| (space, row.to_vec()))
    }

    /// Shows the row of the head to `look`, mostly without an allocation.
    pub(super) fn with_head<T>(self, look: impl FnOnce(Space, &[u8]) -> T) -> T {
        if !self.path.is_root() {
            return look(Space::Cell, &self.parts(FIELD_HEAD_KIND));
        }
        let parts = [&self.shard.0.to_be_bytes(), self.bucket.as_str().as_bytes(), &[0], self.key.as_bytes()];
        with_joined(&parts, |row| look(Space::Head, row))
    }

    /// Returns the prefix of all rows in [`Space::Cell`] that belong to the key. The next byte is
    /// the kind. If it is `FF`, the row belongs to another key.
    pub fn all_parts(self) -> Vec<u8> {
        let mut row = self.bucket_prefix();
        put_escaped(&mut row, self.key.as_bytes());
        row
    }

    /// Returns the prefix of the rows of one kind that belong to the key or field itself.
    fn parts(self, kind: u8) -> Vec<u8> {
        self.with_path(kind, PATH_END)
    }

    /// Returns the prefix of a kind of rows with the path. `mark` follows its last field.
    fn with_path(self, kind: u8, mark: u8) -> Vec<u8> {
        let mut row = self.all_parts();
        row.push(flat_kind(kind, self.path.kind()));
        if !self.path.fields().is_empty() {
            put_path(&mut row, self.path);
            row.push(mark);
        }
        row
    }

    fn slot_kind(self) -> u8 {
        if self.path.is_root() { SLOT_KIND } else { FIELD_SLOT_KIND }
    }

    fn member_kind(self) -> u8 {
        if self.path.is_root() { MEMBER_KIND } else { FIELD_MEMBER_KIND }
    }

    /// Returns the prefix of the slots.
    pub(crate) fn slots(self) -> Vec<u8> {
        self.parts(self.slot_kind())
    }

    /// Returns the prefix of the set members.
    pub(crate) fn members(self) -> Vec<u8> {
        self.parts(self.member_kind())
    }

    /// Returns the row of a member.
    pub(crate) fn member(self, member: &Member) -> Vec<u8> {
        let mut row = self.members();
        row.extend_from_slice(member.as_bytes());
        row
    }

    /// Returns the row of a slot.
    pub(crate) fn slot(self, id: SlotId) -> Vec<u8> {
        let mut row = self.slots();
        row.extend_from_slice(&id.origin.0.to_be_bytes());
        row.extend_from_slice(&id.birth.to_be_bytes());
        row
    }

    /// Returns the prefix of the increments that several nodes took.
    pub(crate) fn doubles(self) -> Vec<u8> {
        self.parts(if self.path.is_root() { DOUBLE_KIND } else { FIELD_DOUBLE_KIND })
    }

    /// Returns the row of an increment that several nodes took.
    pub(super) fn double(self, request: KeyedRequest) -> Vec<u8> {
        let mut row = self.doubles();
        row.extend_from_slice(&request.key.time_ms.to_be_bytes());
        row.extend_from_slice(&request.key.name.to_be_bytes());
        row.extend_from_slice(&request.body.to_be_bytes());
        row
    }

    /// Returns the prefix of the rows of one kind that belong to the fields below.
    pub(super) fn fields(self, kind: u8) -> Vec<u8> {
        self.with_path(kind, PATH_ON)
    }

    /// Returns the prefixes of all rows of the key's members and fields.
    pub(crate) fn collections(self) -> [Vec<u8>; 16] {
        let kinds = [
            MEMBER_KIND,
            FIELD_HEAD_KIND,
            FIELD_SLOT_KIND,
            FIELD_MEMBER_KIND,
            FIELD_DOUBLE_KIND,
            RANKED_HEAD_KIND,
            RANKED_SLOT_KIND,
            RANKED_DOUBLE_KIND,
            ITEM_KIND,
            ENTRY_KIND,
            SKETCH_KIND,
            GROUP_KIND,
            RIGHTS_KIND,
            JSON_HEAD_KIND,
            JSON_SLOT_KIND,
            JSON_DOUBLE_KIND,
        ];
        kinds.map(|kind| [&self.all_parts()[..], &[kind]].concat())
    }

    /// Returns the prefixes of the rows of one kind that belong to a field or to the fields below
    /// it. For the key itself, these are the rows of all its fields.
    pub(super) fn with_those_below(self, kind: u8) -> impl Iterator<Item = Vec<u8>> {
        (!self.path.fields().is_empty()).then(|| self.parts(kind)).into_iter().chain([self.fields(kind)])
    }

    /// Returns the prefixes of all heads and members of a field and of the fields below it. For the
    /// key itself, these are the rows of all its fields.
    pub(crate) fn subtree(self) -> Vec<Vec<u8>> {
        [FIELD_HEAD_KIND, FIELD_MEMBER_KIND]
            .into_iter()
            .flat_map(|kind| self.with_those_below(kind))
            .collect()
    }
}

const fn flat_kind(kind: u8, path: PathKind) -> u8 {
    kind + PATH_KIND_STEP * path as u8
}

/// Divides the kind of a row into that of a field's row, and the kind of its path.
pub(super) fn split_kind(kind: u8) -> Option<(u8, PathKind)> {
    Some((kind % PATH_KIND_STEP, PathKind::numbered(kind / PATH_KIND_STEP)?))
}

fn put_bucket(row: &mut Vec<u8>, shard: ShardId, bucket: &Bucket) {
    row.extend_from_slice(&shard.0.to_be_bytes());
    row.extend_from_slice(bucket.as_str().as_bytes());
    row.push(0);
}

/// Appends a name so that rows sort by name and the end can be found: `00` becomes `00 FF`, and a
/// `00` ends the name.
fn put_escaped(row: &mut Vec<u8>, name: &[u8]) {
    if name.contains(&0) {
        for part in name.split_inclusive(|byte| *byte == 0) {
            row.extend_from_slice(part);
            row.extend(part.ends_with(&[0]).then_some(0xff));
        }
    } else {
        row.extend_from_slice(name);
    }
    row.push(0);
}

/// Returns the escaped form of a name, including its end.
pub(super) fn escaped(name: &[u8]) -> Vec<u8> {
    let mut escaped = Vec::new();
    put_escaped(&mut escaped, name);
    escaped
}

/// Returns the escaped name at the beginning of `rest`, including its end.
pub(super) fn escaped_name(rest: &[u8]) -> Option<&[u8]> {
    let end = (0..rest.len()).find(|at| rest[*at] == 0 && rest.get(at + 1) != Some(&0xff))?;
    Some(&rest[..=end])
}

/// Decodes the escaped name of a field.
pub(super) fn unescaped(name: &[u8]) -> Option<Field> {
    let (name, _) = split_escaped(name)?;
    Field::from_bytes(&name).ok()
}

/// Appends a path, up to the zero after its last field.
fn put_path(row: &mut Vec<u8>, path: &Path) {
    for (index, field) in path.fields().iter().enumerate() {
        if index > 0 {
            row.push(PATH_ON);
        }
        put_escaped(row, field.as_bytes());
    }
}

/// Returns the prefix of the heads of a bucket in one shard. The key follows.
pub(crate) fn heads(shard: ShardId, bucket: &Bucket) -> Vec<u8> {
    [&shard.0.to_be_bytes()[..], bucket.as_str().as_bytes(), &[0]].concat()
}

/// Returns the prefix of the receipts of a shard. No bucket has an empty name.
pub(super) fn receipts(shard: ShardId) -> Vec<u8> {
    let [high, low] = shard.0.to_be_bytes();
    alloc::vec![high, low, 0]
}

/// Returns the row of the receipts of a request.
pub(super) fn receipt_row(shard: ShardId, key: IdempotencyKey) -> Vec<u8> {
    let mut row = receipts(shard);
    row.extend_from_slice(&key.time_ms.to_be_bytes());
    row.extend_from_slice(&key.name.to_be_bytes());
    row
}

/// True if a row of [`Space::Cell`](crate::store::storage::Space::Cell) has receipts.
pub(super) fn is_receipt(row: &[u8]) -> bool {
    row.get(2) == Some(&0)
}

/// Returns the shard and the key of a row with receipts.
pub(crate) fn receipt_key(row: &[u8]) -> Option<(ShardId, IdempotencyKey)> {
    let (shard, rest) = row.split_first_chunk()?;
    let (time_ms, name) = rest.strip_prefix(&[0])?.split_first_chunk()?;
    let name = u64::from_be_bytes(name.try_into().ok()?);
    let key = IdempotencyKey { time_ms: u64::from_be_bytes(*time_ms), name };
    Some((ShardId(u16::from_be_bytes(*shard)), key))
}

/// Returns the name of a delta in the log. The key of its row has an epoch before that.
pub(super) fn log_name(shard: ShardId, dot: Dot) -> [u8; LOG_NAME_BYTES] {
    let mut name = [0; LOG_NAME_BYTES];
    name[..2].copy_from_slice(&shard.0.to_be_bytes());
    name[2..10].copy_from_slice(&dot.origin.0.to_be_bytes());
    name[10..].copy_from_slice(&dot.seq.to_be_bytes());
    name
}

/// Returns the dot in the name of a delta.
pub(super) fn log_dot(row: &[u8]) -> Option<Dot> {
    let (origin, seq) = row.get(2..)?.split_first_chunk()?;
    Some(Dot::new(OriginId(u64::from_be_bytes(*origin)), u64::from_be_bytes(seq.try_into().ok()?)))
}

/// Returns the row that stages a fetched row.
pub(super) fn staged_row(shard: ShardId, space: Space, row: &[u8]) -> Vec<u8> {
    let mut staged = Vec::with_capacity(row.len() + 4);
    staged.extend_from_slice(&shard.0.to_be_bytes());
    staged.extend_from_slice(&[STAGED, space as u8]);
    staged.extend_from_slice(row);
    staged
}

/// Returns the row of a retained delta.
pub(super) fn retained_row(shard: ShardId, dot: Dot) -> Vec<u8> {
    let mut row = log_name(shard, dot).to_vec();
    row.insert(2, RETAINED);
    row
}

/// Returns the row for something that a shard has only once.
pub(super) fn shard_row(kind: u8, shard: ShardId) -> Vec<u8> {
    let [high, low] = shard.0.to_be_bytes();
    alloc::vec![kind, high, low]
}

/// Returns the row that notes the range of an origin's log in a shard.
pub(super) fn log_range_row(shard: ShardId, origin: OriginId) -> Vec<u8> {
    let mut row = Vec::with_capacity(11);
    row.push(META_LOG_RANGE);
    row.extend_from_slice(&shard.0.to_be_bytes());
    row.extend_from_slice(&origin.0.to_be_bytes());
    row
}

/// Returns the row of an anchor.
pub(super) fn anchor_row(shard: ShardId, origin: OriginId) -> Vec<u8> {
    let mut row = shard_row(META_ANCHOR, shard);
    row.extend_from_slice(&origin.0.to_be_bytes());
    row
}

/// Returns the row of an origin's number.
pub(super) fn origin_row(number: u32) -> Vec<u8> {
    let mut row = alloc::vec![META_ORIGIN];
    row.extend_from_slice(&number.to_be_bytes());
    row
}

/// Returns the prefix of all rows of a shard, in every space except [`Space::Meta`]. In the log
/// it follows the epoch.
pub(super) fn shard_prefix(shard: ShardId) -> [u8; 2] {
    shard.0.to_be_bytes()
}

/// Returns the row of a range tombstone.
pub(super) fn tombstone_row(shard: ShardId, dot: Dot, index: u32) -> Vec<u8> {
    let mut row = shard_row(META_RANGE_TOMBSTONE, shard);
    row.extend_from_slice(&dot.origin.0.to_be_bytes());
    row.extend_from_slice(&dot.seq.to_be_bytes());
    row.extend_from_slice(&index.to_be_bytes());
    row
}

/// Returns the kind of a row of [`Space::Cell`](crate::store::storage::Space::Cell): the byte after
/// the escaped key. The rows of elements have the kinds of fields here.
pub(super) fn part_kind(row: &[u8]) -> Option<u8> {
    Some(split_kind(*kind_and_rest(row)?.first()?)?.0)
}

/// Returns the collection to which a row of [`Space::Cell`] belongs.
pub(super) fn path_kind(row: &[u8]) -> PathKind {
    kind_and_rest(row).and_then(|rest| split_kind(*rest.first()?)).unwrap_or_default().1
}

/// Returns the [prefix](KeyRef::all_parts) of the key and the collection, if a row of
/// [`Space::Cell`] is that of an element.
pub fn element_owner(row: &[u8]) -> Option<(&[u8], PathKind)> {
    let rest = kind_and_rest(row)?;
    let (_, kind) = split_kind(*rest.first()?).filter(|(_, kind)| *kind != PathKind::Map)?;
    Some((&row[..row.len() - rest.len()], kind))
}

/// Divides the row of a key's own slot into the prefix of all these slots, and the rest. The prefix
/// itself is divided too. Returns `None` for other rows of [`Space::Cell`].
pub fn split_slot(row: &[u8]) -> Option<(&[u8], &[u8])> {
    let [SLOT_KIND, rest @ ..] = kind_and_rest(row)? else { return None };
    Some(row.split_at(row.len() - rest.len()))
}

/// Returns the part of a row of [`Space::Cell`] after its key. It begins with the kind.
pub(super) fn kind_and_rest(row: &[u8]) -> Option<&[u8]> {
    if is_receipt(row) {
        return None;
    }
    let bucket_end = row.iter().skip(2).position(|byte| *byte == 0).map(|index| index + 3);
    let mut rest = bucket_end.and_then(|end| row.get(end..)).unwrap_or_default();
    while let Some(index) = rest.iter().position(|byte| *byte == 0) {
        match rest.get(index + 1) {
            Some(0xff) => rest = &rest[index + 2..],
            _ => return Some(&rest[index + 1..]),
        }
    }
    None
}

/// True if a row of [`Space::Cell`](crate::store::storage::Space::Cell) is a slot.
pub(super) fn is_slot(row: &[u8]) -> bool {
    matches!(part_kind(row), Some(SLOT_KIND | FIELD_SLOT_KIND))
}

/// Returns the slot that a slot's row belongs to. It is at the end of the key.
pub(crate) fn slot_of(row: &[u8]) -> Option<SlotId> {
    let (_, id) = row.split_last_chunk::<16>()?;
    let (origin, birth) = id.split_first_chunk()?;
    let birth = u64::from_be_bytes(birth.try_into().ok()?);
    Some(SlotId { origin: OriginId(u64::from_be_bytes(*origin)), birth })
}

/// Returns the shard, bucket and key that a row of cells belongs to. `None` if the row is not
/// valid, or has receipts.
pub(crate) fn owner(space: Space, row: &[u8]) -> Option<(ShardId, Bucket, Key)> {
    location(space, row).map(|(shard, bucket, key, _)| (shard, bucket, key))
}

/// Returns the bucket, key and path of the counter that a row of [`Space::Cell`] belongs to.
pub(crate) fn counter_of(row: &[u8]) -> Option<(Bucket, Key, Path)> {
    let (_, bucket, key, path) = location(Space::Cell, row)?;
    Some((bucket, key, path))
}

/// Returns the shard, bucket, key and path that a row belongs to. `None` if the row is not valid.
pub(crate) fn location(space: Space, row: &[u8]) -> Option<(ShardId, Bucket, Key, Path)> {
    let (shard, rest) = row.split_first_chunk()?;
    let end = rest.iter().position(|byte| *byte == 0)?;
    let bucket = Bucket::stored(core::str::from_utf8(&rest[..end]).ok()?).ok()?;
    let rest = &rest[end + 1..];
    let (key, path) = match space {
        Space::Head => (rest.to_vec(), ROOT.clone()),
        Space::Cell => {
            let (key, part) = split_escaped(rest)?;
            let (kind, part) = part.split_first()?;
            let (field_kind, path_kind) = split_kind(*kind)?;
            let (path, part) = match *kind {
                SLOT_KIND | MEMBER_KIND | DOUBLE_KIND => (ROOT.clone(), part),
                FIELD_HEAD_KIND | FIELD_SLOT_KIND | FIELD_MEMBER_KIND | FIELD_DOUBLE_KIND => {
                    split_path(part, path_kind)?
                }
                flat if matches!(flat, RANKED_DOUBLE_KIND | JSON_DOUBLE_KIND)
                    || FLAT_KINDS.contains(&flat) =>
                {
                    split_path(part, path_kind)?
                }
                _ => return None,
            };
            match field_kind {
                SLOT_KIND | FIELD_SLOT_KIND if part.len() == 16 => {}
                DOUBLE_KIND | FIELD_DOUBLE_KIND if part.len() == 20 => {}
                MEMBER_KIND | FIELD_MEMBER_KIND => drop(Member::from_bytes(part).ok()?),
                FIELD_HEAD_KIND if part.is_empty() => {}
                _ => return None,
            }
            (key, path)
        }
        _ => return None,
    };
    Some((ShardId(u16::from_be_bytes(*shard)), bucket, Key::new(&key).ok()?, path))
}

/// Returns the request that the row of an increment belongs to. It is at the end of the key.
pub(crate) fn double_of(row: &[u8]) -> Option<KeyedRequest> {
    let (_, request) = row.split_last_chunk::<20>()?;
    let (time_ms, rest) = request.split_first_chunk()?;
    let (name, body) = rest.split_first_chunk()?;
    let key = IdempotencyKey { time_ms: u64::from_be_bytes(*time_ms), name: u64::from_be_bytes(*name) };
    Some(KeyedRequest { key, body: u32::from_be_bytes(body.try_into().ok()?) })
}

/// Splits the path off the rest of a field's row. Returns the path and the bytes after it.
pub(super) fn split_path(mut rest: &[u8], kind: PathKind) -> Option<(Path, &[u8])> {
    let is_flat = !matches!(kind, PathKind::Map | PathKind::Json);
    let mut fields = Vec::new();
    loop {
        let (name, behind) = split_escaped(rest)?;
        fields.push(Field::from_bytes(&name).ok()?);
        match behind.split_first()? {
            (&PATH_END, part) if is_flat => return Some((kind.element(fields.pop()?), part)),
            (&PATH_END, part) => return Some((Path::of_kind(kind, fields).ok()?, part)),
            (&PATH_ON, on) if !is_flat => rest = on,
            _ => return None,
        }
    }
}

/// Splits an escaped name off the rest of a row. Returns the name and the bytes after it.
fn split_escaped(mut rest: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let mut key = Vec::new();
    loop {
        match rest {
            [0, 0xff, behind @ ..] => {
                key.push(0);
                rest = behind;
            }
            [0, part @ ..] => return Some((key, part)),
            [byte, behind @ ..] => {
                key.push(*byte);
                rest = behind;
            }
            [] => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn key_ref<'a>(bucket: &'a Bucket, key: &'a Key) -> KeyRef<'a> {
        KeyRef::key(ShardId(3), bucket, key)
    }

    /// Returns names of the bytes that have a meaning in rows.
    fn name() -> impl Strategy<Value = Vec<u8>> {
        proptest::collection::vec(proptest::sample::select(&[0, PATH_END, PATH_ON, 0xff][..]), 0..3)
    }

    proptest! {
        #[test]
        fn the_rows_of_keys_do_not_mix(
            a in proptest::collection::vec(prop_oneof![Just(0u8), Just(1), Just(2), Just(0xff), any::<u8>()], 1..8),
            b in proptest::collection::vec(prop_oneof![Just(0u8), Just(1), Just(2), Just(0xff), any::<u8>()], 1..8),
            member in name(),
        ) {
            prop_assume!(a != b);
            let bucket = Bucket::new("b").unwrap();
            let a = Key::new(&a).unwrap();
            let b = Key::new(&b).unwrap();
            let row = key_ref(&bucket, &a).member(&Member::from_bytes(&member).unwrap());
            prop_assert!(!row.starts_with(&key_ref(&bucket, &b).members()));
            prop_assert!(!row.starts_with(&key_ref(&bucket, &b).slots()));
            prop_assert!(!is_slot(&row));
            prop_assert_eq!(owner(Space::Cell, &row), Some((ShardId(3), bucket.clone(), a.clone())));
            prop_assert_eq!(owner(Space::Head, &key_ref(&bucket, &b).head().1), Some((ShardId(3), bucket.clone(), b.clone())));
            let slot = key_ref(&bucket, &a).slot(SlotId { origin: OriginId(7), birth: 1 });
            prop_assert!(is_slot(&slot));
        }

        #[test]
        fn the_rows_of_fields_do_not_mix(
            names in proptest::collection::vec(name(), 1..4), other in proptest::collection::vec(name(), 1..4),
        ) {
            let path = |names: &[Vec<u8>]| Path::new(names.iter().map(|name| Field::from_bytes(name).unwrap()).collect()).unwrap();
            let other = path(&other);
            let path = path(&names);
            let bucket = Bucket::new("b").unwrap();
            let key = Key::new(b"k\0").unwrap();
            let elsewhere = key_ref(&bucket, &key).at(&other);
            let key_ref = key_ref(&bucket, &key).at(&path);
            let member = key_ref.member(&Member::new("m").unwrap());
            let slot = key_ref.slot(SlotId { origin: OriginId(7), birth: 1 });
            for row in [&key_ref.head().1, &member, &slot] {
                prop_assert_eq!(owner(Space::Cell, row), Some((ShardId(3), bucket.clone(), key.clone())));
                let part = &row[key_ref.all_parts().len() + 1..];
                prop_assert_eq!(split_path(part, PathKind::Map).map(|(path, _)| path), Some(path.clone()));
            }
            prop_assert!(is_slot(&slot) && !is_slot(&member) && part_kind(&key_ref.head().1) == Some(FIELD_HEAD_KIND));
            let covers = |prefixes: Vec<Vec<u8>>, row: &[u8]| prefixes.iter().any(|prefix| row.starts_with(prefix));
            for row in [&key_ref.head().1, &member] {
                prop_assert_eq!(covers(elsewhere.subtree(), row), other.leads_to(&path));
                prop_assert!(covers(key_ref.at(&ROOT).subtree(), row));
            }
            prop_assert_eq!(member.starts_with(&elsewhere.members()), path == other);
        }

        #[test]
        fn heads_sort_by_key(a in proptest::collection::vec(any::<u8>(), 1..8), b in proptest::collection::vec(any::<u8>(), 1..8)) {
            let bucket = Bucket::new("b").unwrap();
            let ka = Key::new(&a).unwrap();
            let kb = Key::new(&b).unwrap();
            prop_assert_eq!(key_ref(&bucket, &ka).head().1.cmp(&key_ref(&bucket, &kb).head().1), a.cmp(&b));
        }
    }
}
