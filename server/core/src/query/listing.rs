//! Listing the keys of a bucket in pages, in ascending or descending byte order.
//!
//! Every shard has a part of the bucket's keys, sorted. A page merges them:
//!
//! ```text
//!   shard 0   a . . . f . . . . . k       a chunk of a few keys is read from each shard;
//!   shard 1   . b . . . . . h . . .       after its last key, the next chunk is read
//!   shard 2   . . c d . . g . . . .
//!   page      a b c d   f g h             (limit 7)
//! ```
//!
//! Rules:
//! - A page costs one seek for each shard, plus its entries. The number of keys before the page and
//!   in the bucket does not matter.
//! - Keys with a common prefix up to a delimiter are one entry. The other keys with this prefix are
//!   skipped with a seek for each shard that has some.
//! - A page ends at a position in the order of keys. Keys that are written after this position
//!   appear on the next page. No key is listed twice.
//! - A key is listed if it has a value.

use crate::base::expiry::ClusterTime;
use crate::base::id::ShardId;
use crate::base::name::{Bucket, ContentType, Key};
use crate::causal::cell::{Cell, Sibling, Type};
use crate::causal::version_vector::VersionVector;
use crate::replica::read::{self, ReadRequest, ReadResult};
use crate::store::range_tombstones::{LiveRows, RangeTombstones};
use crate::store::rows::{self, KeyRef, Origins};
use crate::store::storage::{Read, Space, StorageError, prefix_end};
use crate::types::counter::Slots;
use crate::types::shown::ShownKey;
use crate::types::{Failure, Refusal, Value, View, multi, plain, register, single};
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// Maximum number of seeks and skipped rows for a page of a listing. The first seek in each shard
/// does not count. Beyond it, the page ends early, with `next`.
const STEPS_MAX: usize = 32_768;
/// Number of steps for reading a set that is too large for one response.
const STEPS_OF_A_LARGE_SET: usize = 1_000;
/// Maximum size of the values that are read for a page of a listing, in bytes. Values count whether
/// they are listed or not. Beyond it, the page ends early, with `next`.
const BYTES_MAX: usize = 64 << 20;
/// Number of bytes after which a chunk of a shard's keys ends. The rows include the values of
/// registers.
const CHUNK_BYTES_MAX: usize = 64 << 10;

/// All replicas of a node at one moment.
#[derive(Clone, Copy)]
pub struct Replicas<'a> {
    /// The rows.
    pub disk: &'a dyn Read,
    /// The numbers of origins in the rows.
    pub origins: &'a Origins,
    /// The version vectors of the bucket's shards, in their order.
    pub vectors: &'a [&'a VersionVector],
    /// The range tombstones of the replicas, in the same order.
    pub range_tombstones: &'a [&'a RangeTombstones],
    /// The cluster time. Expired keys are not listed.
    pub now: ClusterTime,
    /// The shards whose keys are listed; `None` for all.
    pub shards: Option<&'a BTreeSet<ShardId>>,
    /// True if the listed keys are [`plain`].
    pub is_plain: bool,
}

impl Replicas<'_> {
    /// Returns a view of the rows of a shard without those that are hidden.
    fn live_rows(&self, shard: ShardId) -> LiveRows<'_> {
        let range_tombstones = self.range_tombstones[shard.offset()];
        LiveRows { disk: self.disk, origins: self.origins, range_tombstones }
    }
}

/// A request for a page of a bucket's keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query {
    /// The prefix of the keys.
    pub prefix: Vec<u8>,
    /// The first key that may be listed.
    pub start: Vec<u8>,
    /// The exclusive end of the keys that may be listed.
    pub end: Option<Vec<u8>>,
    /// A delimiter that is not empty. Keys that are equal up to the first delimiter after the
    /// prefix are listed as one entry.
    pub delimiter: Option<Vec<u8>>,
    /// True for descending order.
    pub reverse: bool,
    /// True if values are listed as well.
    pub values: bool,
    /// Maximum number of entries.
    pub limit: usize,
    /// The end of the previous page.
    pub after: Option<Position>,
}

/// The end of a page. In ascending order it is the first key that may come next. In descending
/// order it is the first key that may not.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position(pub Vec<u8>);

/// One entry of a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// A key.
    Key(ListedKey),
    /// A common prefix of several keys, up to and including the delimiter.
    Prefix(Vec<u8>),
}

/// A key in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedKey {
    /// The key.
    pub key: Key,
    /// The type of the key. There are several after concurrent writes of different types. The key
    /// has no value then.
    pub types: Vec<Type>,
    /// The content type and the length of a register, or of a multi-value register with one value.
    pub register: Option<(ContentType, u64)>,
    /// Number of milliseconds until the key expires, if it does.
    pub expires_in_ms: Option<u64>,
    /// The value, if the request asks for it.
    pub value: ListedValue,
}

/// The value of a key in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListedValue {
    /// The request asks for no values, or the key has several types.
    Nothing,
    /// The value.
    Value(Value),
    /// The value is too large for one response.
    PageRequired,
}

/// Lists a page. `take` gets each entry, and ends the page before an entry that it does not accept.
/// Returns the end of the page, or `None` if there are no more keys.
///
/// # Errors
/// Returns errors of the storage.
pub fn page(
    replicas: Replicas<'_>,
    bucket: &Bucket,
    query: &Query,
    take: &mut dyn FnMut(Entry) -> ControlFlow<()>,
) -> Result<Option<Position>, Failure> {
    let mut merge = Merge::open(replicas, bucket, query)?;
    let mut listed = 0;
    while let Some((bytes, shard)) = merge.first() {
        if merge.steps > STEPS_MAX || merge.bytes > BYTES_MAX {
            return Ok(merge.position());
        }
        let key = Key::new(&bytes).map_err(|_| merge.invalid_key(shard, &bytes))?;
        let vector = replicas.vectors[shard.offset()];
        let key_ref = KeyRef::key(shard, bucket, &key);
        let rows = replicas.live_rows(shard);
        let view = View::new(&rows, vector, replicas.now, key_ref).plain(replicas.is_plain);
        let (shown, head) = ShownKey::open(view)?;
        let types = match shown.view().types(&head) {
            // Too many rows are hidden to tell whether the key exists. It was removed completely or
            // nearly so.
            Err(StorageError::NotPurged) => Vec::new(),
            types => types?,
        };
        if types.is_empty() {
            merge.steps += 1;
            merge.pass_key(bytes)?;
            continue;
        }
        if listed == query.limit {
            return Ok(merge.position());
        }
        let folded = query.folded(&bytes);
        let entry = match &folded {
            Some(common) => Entry::Prefix(common.clone()),
            None => {
                let listed = show(&shown, types, &head, query.values)?;
                merge.bytes += listed.register.as_ref().map_or(0, |(_, bytes)| *bytes as usize);
                if listed.value == ListedValue::PageRequired {
                    merge.steps += STEPS_OF_A_LARGE_SET;
                }
                Entry::Key(listed)
            }
        };
        if take(entry).is_break() {
            return Ok(merge.position());
        }
        listed += 1;
        match folded {
            Some(common) => merge.pass_prefix(common)?,
            None => merge.pass_key(bytes)?,
        }
    }
    Ok(None)
}

/// Returns the entry of a single key. If the key does not exist, the entry has no types.
///
/// # Errors
/// Returns [`Refusal::Purging`], and errors of the storage.
pub fn entry(view: View<'_>, values: bool) -> Result<ListedKey, Failure> {
    let (shown, head) = ShownKey::open(view)?;
    let types = shown.view().types(&head)?;
    show(&shown, types, &head, values)
}

/// Returns the value of a register, or of a multi-value register that has only one.
fn one_value<'a>(head: &'a Cell<Sibling>, types: &[Type]) -> Option<(&'a ContentType, &'a [u8])> {
    match types {
        [Type::Register] => {
            register::winner(head).map(|(_, register)| (&register.content_type, &register.value[..]))
        }
        [Type::Multi] => {
            let mut values = multi::values(head).map(|(_, blob)| (&blob.content_type, &blob.value[..]));
            values.next().filter(|_| values.next().is_none())
        }
        _ => None,
    }
}

/// Creates the entry of a key.
fn show(
    key: &ShownKey<'_>,
    types: Vec<Type>,
    head: &Cell<Sibling>,
    values: bool,
) -> Result<ListedKey, Failure> {
    let view = key.stored.view();
    let types = single::key_types(key.view(), head, types, None)?;
    let is_string = view.is_plain && matches!(types[..], [Type::Register | Type::Counter]);
    let slots = (is_string && plain::adds_slots(head)).then(|| Slots::read(key.view())).transpose()?;
    let number = slots.map(|slots| single::string(head, types[0], &slots));
    let (types, register) = match &number {
        Some(Value::Register { content_type, bytes }) => {
            (alloc::vec![Type::Register], Some((content_type, &bytes[..])))
        }
        _ => (types.clone(), one_value(head, &types)),
    };
    let value = match (&types[..], register) {
        ([_], Some((content_type, bytes))) if values => {
            ListedValue::Value(Value::Register { content_type: content_type.clone(), bytes: bytes.to_vec() })
        }
        ([is], None) if values => match read::read(view, &ReadRequest::whole(Some(*is))) {
            Ok(ReadResult { value, .. }) => value.map_or(ListedValue::Nothing, ListedValue::Value),
            Err(Failure::Refused(Refusal::PageRequired { .. } | Refusal::Purging)) => {
                ListedValue::PageRequired
            }
            Err(other) => return Err(other),
        },
        _ => ListedValue::Nothing,
    };
    let register = register.map(|(content_type, bytes)| (content_type.clone(), bytes.len() as u64));
    let expires_in_ms = view.expires_in_ms(head, &types);
    Ok(ListedKey { key: view.key_ref.key.clone(), types, register, expires_in_ms, value })
}

impl Query {
    /// Returns the first key that may be listed, and the exclusive end.
    pub(crate) fn range(&self) -> (Vec<u8>, Option<Vec<u8>>) {
        let after = self.after.as_ref().map(|position| &position.0);
        let (from, upto) = if self.reverse { (None, after) } else { (after, None) };
        let first = [Some(&self.prefix), Some(&self.start), from].into_iter().flatten().max();
        let end = [prefix_end(&self.prefix), self.end.clone(), upto.cloned()].into_iter().flatten().min();
        (first.cloned().unwrap_or_default(), end)
    }

    /// Returns the common prefix under which a key is listed, if it has a delimiter after the
    /// query's prefix.
    pub fn folded(&self, key: &[u8]) -> Option<Vec<u8>> {
        let delimiter = self.delimiter.as_ref()?;
        let rest = key.get(self.prefix.len()..)?;
        let index = rest.windows(delimiter.len()).position(|window| window == &delimiter[..])?;
        Some(key[..self.prefix.len() + index + delimiter.len()].to_vec())
    }
}

// -- merging the shards ---------------------------------------------------------------------------

/// The keys of a bucket in order, merged from the shards.
struct Merge<'a> {
    disk: &'a dyn Read,
    bucket: &'a Bucket,
    prefix: &'a [u8],
    reverse: bool,
    /// The range of the remaining keys: first key and exclusive end.
    rest: (Vec<u8>, Option<Vec<u8>>),
    /// The next key of each shard.
    fronts: BTreeSet<(Vec<u8>, ShardId)>,
    /// The keys of each shard that were read and come after its next key, and whether these are the
    /// last ones.
    chunks: Vec<(VecDeque<Vec<u8>>, bool)>,
    /// Maximum number of keys in a chunk.
    chunk_keys: usize,
    /// Number of steps so far, besides the entries.
    steps: usize,
    /// Bytes of registers that were read so far.
    bytes: usize,
}

impl<'a> Merge<'a> {
    fn open(replicas: Replicas<'a>, bucket: &'a Bucket, query: &'a Query) -> Result<Self, StorageError> {
        let shards = replicas.vectors.len();
        let share = query.limit / shards;
        let mut merge = Merge {
            disk: replicas.disk,
            bucket,
            prefix: &query.prefix,
            reverse: query.reverse,
            rest: query.range(),
            fronts: BTreeSet::new(),
            chunks: alloc::vec![(VecDeque::new(), false); shards],
            // Keys are spread evenly by hash. With slightly more than its share, few shards have to
            // be read twice.
            chunk_keys: share + share.isqrt() + 2,
            steps: 0,
            bytes: 0,
        };
        let is_listed = |shard: &ShardId| replicas.shards.is_none_or(|listed| listed.contains(shard));
        for shard in (0..shards).map(|offset| ShardId::at(bucket.placement(), offset)).filter(is_listed) {
            merge.advance(shard)?;
        }
        merge.steps = 0;
        Ok(merge)
    }

    /// Returns the next key of all shards, and its shard.
    fn first(&self) -> Option<(Vec<u8>, ShardId)> {
        let next = if self.reverse { self.fronts.last() } else { self.fronts.first() };
        next.cloned()
    }

    /// Returns the position at which the next page continues. There is none after a prefix of only
    /// `ff` bytes.
    fn position(&self) -> Option<Position> {
        if self.reverse { self.rest.1.clone() } else { Some(self.rest.0.clone()) }
            .or_else(|| self.first().map(|(key, _)| key_behind(key)))
            .map(Position)
    }

    /// Skips the next key.
    fn pass_key(&mut self, key: Vec<u8>) -> Result<(), StorageError> {
        if self.reverse {
            self.rest.1 = Some(key);
        } else {
            self.rest.0 = key_behind(key);
        }
        self.pass(None)
    }

    /// Skips all keys with a prefix.
    fn pass_prefix(&mut self, common: Vec<u8>) -> Result<(), StorageError> {
        match (self.reverse, prefix_end(&common)) {
            (true, _) => self.rest.1 = Some(common.clone()),
            (false, Some(next)) => self.rest.0 = next,
            // No key can follow, in any shard.
            (false, None) => self.chunks.iter_mut().for_each(|chunk| *chunk = (VecDeque::new(), true)),
        }
        self.pass(Some(&common))
    }

    /// Removes the next key, or all next keys with a prefix, and replaces them by the next ones of
    /// their shards.
    fn pass(&mut self, common: Option<&[u8]>) -> Result<(), StorageError> {
        while let Some((key, shard)) = self.first() {
            if common.is_some_and(|common| !key.starts_with(common)) {
                break;
            }
            self.fronts.remove(&(key, shard));
            self.advance(shard)?;
            if common.is_none() {
                break;
            }
        }
        Ok(())
    }

    /// Reads the next key of a shard, from its chunk or from the disk.
    fn advance(&mut self, shard: ShardId) -> Result<(), StorageError> {
        let (keys, is_last) = &mut self.chunks[shard.offset()];
        if keys.is_empty() && !*is_last {
            self.steps += 1;
            self.chunks[shard.offset()] = self.read_chunk(shard)?;
        }
        let (keys, _) = &mut self.chunks[shard.offset()];
        self.fronts.extend(keys.pop_front().map(|key| (key, shard)));
        Ok(())
    }

    /// Reads the next chunk of a shard, and returns whether it is the last one.
    fn read_chunk(&self, shard: ShardId) -> Result<(VecDeque<Vec<u8>>, bool), StorageError> {
        let heads = rows::heads(shard, self.bucket);
        let row = |key: &[u8]| [&heads, key].concat();
        let first = row(&self.rest.0);
        let end = self.rest.1.as_deref().map(row);
        let mut keys = VecDeque::new();
        let mut bytes = 0;
        let mut more = false;
        let mut visit = |row: &[u8], value: &[u8]| {
            if row < &first[..] || end.as_deref().is_some_and(|end| row >= end) {
                return Ok(ControlFlow::Break(()));
            }
            keys.push_back(row[heads.len()..].to_vec());
            bytes += row.len() + value.len();
            more = keys.len() == self.chunk_keys || bytes >= CHUNK_BYTES_MAX;
            Ok(if more { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        };
        let prefix = row(self.prefix);
        if self.reverse {
            self.disk.scan_back(Space::Head, &prefix, end.as_deref(), &mut visit)?;
        } else {
            self.disk.scan(Space::Head, &prefix, &first, &mut visit)?;
        }
        Ok((keys, !more))
    }

    /// Returns the error for a row whose name is not a valid key.
    fn invalid_key(&self, shard: ShardId, key: &[u8]) -> StorageError {
        let row = [&rows::heads(shard, self.bucket), key].concat();
        StorageError::Corrupt { space: Space::Head, key: row, why: "invalid key" }
    }
}

/// Returns the first key after a key.
fn key_behind(mut key: Vec<u8>) -> Vec<u8> {
    key.push(0);
    key
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::expiry::Generation;
    use crate::base::hlc::Hlc;
    use crate::base::id::{Dot, OriginId};
    use crate::base::name::{Member, ShardCount};
    use crate::causal::cell::{Cell, Head, Register};
    use crate::store::merkle::{CountProgress, Seed};
    use crate::store::rows::CellWriter;
    use crate::store::rows::Tally;
    use crate::store::storage::{Batch, MemStorage, Storage};
    use alloc::collections::{BTreeMap, BTreeSet};
    use alloc::vec;
    use proptest::collection::{btree_set, vec as vec_of};
    use proptest::prelude::*;
    use xxhash_rust::xxh3::xxh3_64_with_seed;

    const DOT: Dot = Dot { origin: OriginId(7), seq: 1 };

    /// Replicas with a few buckets. Keys are counters without slots, unless a test writes something
    /// else.
    struct Bench {
        disk: MemStorage,
        origins: Origins,
        shards: ShardCount,
        bucket: Bucket,
        vector: VersionVector,
    }

    impl Bench {
        fn new(shards: u16) -> Bench {
            let mut disk = MemStorage::default();
            let mut batch = Batch::default();
            let mut origins = Origins::default();
            origins.number(&mut batch, DOT.origin);
            disk.write(&batch).unwrap();
            let mut bench = Bench {
                disk,
                origins,
                shards: ShardCount::new(shards).unwrap(),
                bucket: Bucket::new("a").unwrap(),
                vector: [DOT].into_iter().collect(),
            };
            // Rows beside those of the bucket belong to other buckets.
            for other in ["a-b", "b"] {
                bench.bucket = Bucket::new(other).unwrap();
                bench.put(b"other");
            }
            bench.bucket = Bucket::new("a").unwrap();
            bench
        }

        fn write(&mut self, key: &[u8], write: impl FnOnce(&mut CellWriter<'_>, KeyRef<'_>)) {
            let mut batch = Batch::default();
            let mut tally = Tally::new(Seed(0), CountProgress::All, None);
            let key = Key::new(key).unwrap();
            let shard = self.shards.shard_of(&self.bucket, &key);
            let mut writer = CellWriter { batch: &mut batch, origins: &self.origins, tally: &mut tally };
            write(&mut writer, KeyRef::key(shard, &self.bucket, &key));
            self.disk.write(&batch).unwrap();
            self.disk.sync().unwrap();
        }

        fn put_head(&mut self, key: &[u8], heads: impl IntoIterator<Item = Head>) {
            let sibling = |(seq, head): (_, Head)| (Dot::new(DOT.origin, seq), head.into());
            let cell: Cell<Sibling> = (1..).zip(heads).map(sibling).collect();
            self.write(key, |writer, key_ref| writer.head(key_ref, rows::OldCell::default(), &cell));
        }

        fn put(&mut self, key: &[u8]) {
            self.put_head(key, [Head::Counter]);
        }

        fn remove(&mut self, key: &[u8]) {
            self.put_head(key, []);
        }

        /// Writes the placeholder of a head: the key may have content.
        fn put_empty_head(&mut self, key: &[u8]) {
            self.write(key, |writer, key_ref| {
                let row = [&rows::heads(key_ref.shard, key_ref.bucket), key].concat();
                let body = [0x10];
                let seed = xxh3_64_with_seed(&row, Space::Head as u64);
                let sum = (xxh3_64_with_seed(&body, seed) as u32).to_be_bytes();
                writer.batch.put(Space::Head, row, [&body[..], &sum].concat());
            });
        }

        fn page(&self, query: &Query, most: usize) -> (Vec<Entry>, Option<Position>) {
            let vectors = vec![&self.vector; usize::from(self.shards.get())];
            let none = RangeTombstones::default();
            let range_tombstones = vec![&none; vectors.len()];
            let disk = &self.disk;
            let origins = &self.origins;
            let range_tombstones = &range_tombstones[..];
            let replicas = Replicas {
                disk,
                origins,
                vectors: &vectors,
                range_tombstones,
                now: ClusterTime(0),
                shards: None,
                is_plain: false,
            };
            let mut entries = Vec::new();
            let next = page(replicas, &self.bucket, query, &mut |entry| {
                if entries.len() == most {
                    return ControlFlow::Break(());
                }
                entries.push(entry);
                ControlFlow::Continue(())
            });
            (entries, next.unwrap())
        }

        /// Lists all pages. `limit` is called before each page and may change keys.
        fn walk(&mut self, query: &Query, mut limit: impl FnMut(&mut Bench) -> (usize, usize)) -> Vec<Name> {
            let mut query = query.clone();
            let mut all = Vec::new();
            loop {
                let (limit, most) = limit(self);
                query.limit = limit;
                let (entries, next) = self.page(&query, most);
                assert!(entries.len() <= limit);
                assert!(next.is_none() || entries.len() == limit.min(most), "the page ends too early");
                all.extend(entries.iter().map(name));
                assert!(all.len() < 1_000, "the listing does not end");
                match next {
                    Some(next) => query.after = Some(next),
                    None => return all,
                }
            }
        }
    }

    /// True and a key, or false and a prefix.
    type Name = (bool, Vec<u8>);

    fn name(entry: &Entry) -> Name {
        match entry {
            Entry::Key(listed) => (true, listed.key.as_bytes().to_vec()),
            Entry::Prefix(prefix) => (false, prefix.clone()),
        }
    }

    /// Returns the expected entries, computed without pages.
    fn expected(keys: &BTreeSet<Vec<u8>>, query: &Query) -> Vec<Name> {
        let mut names: Vec<Name> = Vec::new();
        for key in keys {
            let before_end = query.end.as_ref().is_none_or(|end| key < end);
            if !key.starts_with(&query.prefix) || *key < query.start || !before_end {
                continue;
            }
            let delimiter = query.delimiter.as_deref().unwrap_or_default();
            let end = (query.prefix.len()..=key.len())
                .find(|index| !delimiter.is_empty() && key[*index..].starts_with(delimiter));
            let name = match end {
                Some(index) => (false, key[..index + delimiter.len()].to_vec()),
                None => (true, key.clone()),
            };
            if names.last() != Some(&name) {
                names.push(name);
            }
        }
        if query.reverse {
            names.reverse();
        }
        names
    }

    fn bytes(len: core::ops::Range<usize>) -> impl Strategy<Value = Vec<u8>> {
        vec_of(prop_oneof![Just(0), Just(b'/'), Just(b'a'), Just(b'b'), Just(0xfe), Just(0xff)], len)
    }

    fn keys() -> impl Strategy<Value = BTreeSet<Vec<u8>>> {
        btree_set(bytes(1..6), 0..60)
    }

    fn query() -> impl Strategy<Value = Query> {
        let delimiter = proptest::option::of(prop_oneof![
            Just(b"/".to_vec()),
            Just(b"a".to_vec()),
            Just(b"ab".to_vec()),
            Just(vec![0xff]),
            Just(vec![0]),
        ]);
        let range = (bytes(0..3), bytes(0..3), proptest::option::of(bytes(1..4)));
        (range, delimiter, any::<bool>()).prop_map(|((prefix, start, end), delimiter, reverse)| Query {
            prefix,
            start,
            end,
            delimiter,
            reverse,
            ..Query::default()
        })
    }

    fn shards() -> impl Strategy<Value = u16> {
        prop_oneof![Just(1), Just(4), Just(256)]
    }

    proptest! {
        #[test]
        fn all_pages_together_are_the_sorted_list(keys in keys(), query in query(), shards in shards(), limits in vec_of((1..20usize, 1..20usize), 1..8)) {
            let mut bench = Bench::new(shards);
            keys.iter().for_each(|key| bench.put(key));
            let mut limits = limits.iter().copied().cycle();
            let found = bench.walk(&query, |_| limits.next().unwrap());
            prop_assert_eq!(found, expected(&keys, &query));
        }

        #[test]
        fn an_unchanged_key_is_listed_once_while_others_change(keys in keys(), touched in keys(), query in query(), shards in shards(), changes in vec_of((any::<bool>(), 0..60usize), 0..60)) {
            let mut bench = Bench::new(shards);
            keys.iter().for_each(|key| bench.put(key));
            let untouched: BTreeSet<Vec<u8>> = keys.difference(&touched).cloned().collect();
            let all: BTreeSet<Vec<u8>> = keys.union(&touched).cloned().collect();
            let mut changes = changes.chunks(3);
            let found = bench.walk(&query, |bench| {
                for (adds, which) in changes.next().unwrap_or_default() {
                    match touched.iter().nth(*which) {
                        Some(key) if *adds => bench.put(key),
                        Some(key) => bench.remove(key),
                        None => {}
                    }
                }
                (3, 3)
            });
            let least = expected(&untouched, &query);
            let most = expected(&all, &query);
            let index = |name: &Name| most.iter().position(|other| other == name);
            prop_assert!(found.iter().all(|name| index(name).is_some()), "only keys that existed at some time");
            prop_assert!(found.is_sorted_by_key(index) && found.iter().collect::<BTreeSet<_>>().len() == found.len(), "in order, once");
            prop_assert!(least.iter().all(|name| found.contains(name)), "all keys that existed at all times");
        }
    }

    fn listed(entry: &Entry) -> &ListedKey {
        match entry {
            Entry::Key(listed) => listed,
            Entry::Prefix(prefix) => panic!("{prefix:?}"),
        }
    }

    fn register(hlc: u64, value: &[u8]) -> Head {
        let content_type = ContentType::new("text/plain").unwrap();
        Head::Register(Register { hlc: Hlc(hlc), content_type, value: value.to_vec() })
    }

    #[test]
    fn a_key_is_listed_with_its_type_and_value() {
        let mut bench = Bench::new(4);
        bench.put_head(b"both", [register(1, b"x"), Head::Counter]);
        bench.put(b"counter");
        bench.put_head(b"register", [register(2, b"newer"), register(1, b"old")]);
        bench.put_head(b"set", [Head::Set]);
        let add = |name: &str| {
            let member = Member::new(name).unwrap();
            let cell: Cell<Generation> = [(DOT, Generation::FIRST)].into_iter().collect();
            (member, cell)
        };
        let (member, cell) = add("m");
        bench.write(b"set", |writer, key_ref| {
            writer.member(key_ref, &member, rows::OldCell::default(), &cell);
        });
        let mut query = Query { limit: 9, values: true, ..Query::default() };
        let (with, _) = bench.page(&query, 9);
        query.values = false;
        let (without, _) = bench.page(&query, 9);
        let types: BTreeMap<&[u8], &[Type]> =
            with.iter().map(|entry| (listed(entry).key.as_bytes(), &listed(entry).types[..])).collect();
        assert_eq!(types[&b"both"[..]], [Type::Register, Type::Counter]);
        assert_eq!(types[&b"set"[..]], [Type::Set]);
        let text = ContentType::new("text/plain").unwrap();
        let shown: Vec<&ListedValue> = with.iter().map(|entry| &listed(entry).value).collect();
        let winner = Value::Register { content_type: text.clone(), bytes: b"newer".to_vec() };
        let values = [Value::Counter(0), winner, Value::Set(vec![member])].map(ListedValue::Value);
        assert_eq!(shown, [&ListedValue::Nothing, &values[0], &values[1], &values[2]]);
        assert_eq!(listed(&without[2]).register, Some((text, 5)), "also without values");
        assert_eq!(listed(&with[0]).register, None, "no register if there are several types");
        assert!(without.iter().all(|entry| listed(entry).value == ListedValue::Nothing));
    }

    #[test]
    fn a_key_without_a_head_is_listed_if_it_has_content() {
        let mut bench = Bench::new(4);
        for key in ["a/1", "b/1", "b/2", "z"] {
            bench.put_empty_head(key.as_bytes());
        }
        let member = Member::new("m").unwrap();
        let cell: Cell<Generation> = [(DOT, Generation::FIRST)].into_iter().collect();
        bench.write(b"b/2", |writer, key_ref| {
            writer.member(key_ref, &member, rows::OldCell::default(), &cell);
        });
        let query = Query { limit: 1, ..Query::default() };
        let (entries, next) = bench.page(&query, 9);
        assert_eq!(entries.iter().map(name).collect::<Vec<_>>(), [(true, b"b/2".to_vec())]);
        assert_eq!(next, None, "no key follows");
        assert_eq!(listed(&entries[0]).types, [Type::Set]);
        let folded = Query { delimiter: Some(b"/".to_vec()), ..query };
        let names: Vec<Name> = bench.page(&folded, 9).0.iter().map(name).collect();
        assert_eq!(names, [(false, b"b/".to_vec())], "a/ has no keys");
    }

    #[test]
    fn a_page_with_too_many_steps_ends_early_and_the_next_one_continues() {
        let mut bench = Bench::new(1);
        for number in 0..=STEPS_MAX as u32 {
            bench.put_empty_head(&number.to_be_bytes());
        }
        bench.put(b"\xff");
        for reverse in [false, true] {
            let end = if reverse { b"\xfe".to_vec() } else { b"\xff\xff".to_vec() };
            let mut query = Query { limit: 1, reverse, end: Some(end), ..Query::default() };
            let (entries, next) = bench.page(&query, 9);
            assert!(entries.is_empty() && next.is_some());
            query.after = next;
            let (entries, next) = bench.page(&query, 9);
            assert_eq!((entries.len(), next), (usize::from(!reverse), None));
        }
    }

    #[test]
    fn a_page_that_reads_too_many_bytes_ends_early() {
        let mut bench = Bench::new(4);
        let value = vec![b'v'; 8 << 20];
        for number in 0..10 {
            bench.put_head(&[b'k', number], [register(1, &value)]);
        }
        let mut query = Query { limit: 100, ..Query::default() };
        let (first, next) = bench.page(&query, 99);
        query.after = next;
        let (second, next) = bench.page(&query, 99);
        assert_eq!((first.len(), second.len(), next), (9, 1, None));
    }

    #[test]
    fn a_damaged_head_is_an_error() {
        let mut bench = Bench::new(1);
        bench.put(b"a");
        bench.put(b"b");
        let row = [&rows::heads(ShardId(0), &bench.bucket)[..], b"b"].concat();
        bench.disk.damage(Space::Head, &row, |value| value[0] ^= 1);
        let query = Query { limit: 9, ..Query::default() };
        let disk = &bench.disk;
        let origins = &bench.origins;
        let none = RangeTombstones::default();
        let replicas = Replicas {
            disk,
            origins,
            vectors: &[&bench.vector],
            range_tombstones: &[&none],
            now: ClusterTime(0),
            shards: None,
            is_plain: false,
        };
        let failed = page(replicas, &bench.bucket, &query, &mut |_| ControlFlow::Continue(()));
        assert!(
            matches!(failed, Err(Failure::Storage(StorageError::Corrupt { key, .. })) if key == row),
            "wrong error"
        );
    }
}
