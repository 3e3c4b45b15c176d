//! A cache of the latest rows, and of lists of slots, in front of RocksDB. A hit takes one lookup
//! in a hash table, instead of searches in the memtables and in the tables of each level.
//!
//! - It also remembers that a row is missing, and a write changes a row that is cached. A node
//!   reads a key before it writes it, so writes fill the cache with keys, but not with indexes.
//! - Readers look at different versions of the database. So each row has the version since which it
//!   has had its value, and older readers ask RocksDB. A write changes the cache before the
//!   database, and a value that was read before a write to its stripe is not cached.
//! - A full stripe evicts the rows that were not read since its hand last passed them (CLOCK, after
//!   Corbató, *A Paging Experiment with the Multics System*, 1968).

use meridian_core::store::storage::Space;
use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::mem;
use std::sync::{Mutex, MutexGuard, PoisonError};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Number of parts of the cache, each with its own lock.
const STRIPES: usize = 1024;
/// Number of steps in which the hand passes all rows of a stripe.
const SECTORS: u8 = 8;
/// Maximum bytes of a cached row. A longer one is read from RocksDB each time.
pub(super) const ROW_BYTES_MAX: usize = 4096;
/// Approximate bytes that a row takes beside its key and value.
const ROW_OVERHEAD_BYTES: usize = 96;
/// Bytes that the prefix of a counter's slots adds to the key of its head, unless that is escaped.
const SLOTS_MARK_BYTES: usize = 2;

/// The cache.
pub(super) struct RowCache {
    stripes: Box<[Mutex<Stripe>]>,
    /// Maximum bytes of a stripe. At the limit rows are evicted.
    stripe_bytes_max: usize,
}

/// The name of a row in the cache.
#[derive(Clone, Copy)]
pub(super) struct RowName<'a> {
    space: Space,
    key: &'a [u8],
    hash: u64,
}

#[derive(Default)]
struct Stripe {
    /// The rows by the hashes of their names. Of two rows with the same hash, the later one stays.
    rows: HashMap<u64, CachedRow, BuildHasherDefault<KnownHash>>,
    bytes: usize,
    /// The first version that shows the last write to a key of this stripe.
    written: u64,
    /// The sector from which rows were evicted last.
    hand: u8,
}

struct CachedRow {
    /// The key, followed by the value.
    bytes: Box<[u8]>,
    /// A version from which on the row has this value.
    since: u64,
    key_bytes: u16,
    space: Space,
    exists: bool,
    /// True if the row was read since the hand has passed it.
    is_used: bool,
}

/// A hasher for numbers that are hashes already.
#[derive(Default)]
struct KnownHash(u64);

impl<'a> RowName<'a> {
    /// Names a row; `None` in the spaces whose rows are hardly read twice.
    pub(super) fn of(space: Space, key: &'a [u8]) -> Option<Self> {
        let is_cached = matches!(space, Space::Head | Space::Cell | Space::Meta);
        is_cached.then(|| RowName { space, key, hash: xxh3_64_with_seed(key, space as u64) })
    }

    /// Names the list of the slots with a prefix. No row has that key.
    ///
    /// The list is read right after the head of its counter, so it gets the head's place in the
    /// hash table, which the processor has just fetched.
    pub(super) fn of_slots(prefix: &'a [u8]) -> Self {
        let head = &prefix[..prefix.len().saturating_sub(SLOTS_MARK_BYTES)];
        let hash = xxh3_64_with_seed(head, Space::Head as u64) ^ (1 << 63);
        RowName { space: Space::Cell, key: prefix, hash }
    }
}

impl RowCache {
    /// Creates an empty cache that takes at most about `bytes_max` bytes.
    pub(super) fn new(bytes_max: usize) -> RowCache {
        let stripes = (0..STRIPES).map(|_| Mutex::default()).collect();
        RowCache { stripes, stripe_bytes_max: bytes_max / STRIPES }
    }

    /// Shows the value of a row at a version to `look`, which must not use the cache. If it is not
    /// cached, calls `read`, which must show that version or a later one.
    pub(super) fn look<V: AsRef<[u8]>, T, E>(
        &self,
        name: RowName<'_>,
        version: u64,
        read: impl FnOnce() -> Result<Option<V>, E>,
        look: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Result<T, E> {
        if let Some(row) = self.stripe(name).row(name).filter(|row| row.since <= version) {
            row.is_used = true;
            return Ok(look(row.value()));
        }
        let value = read()?;
        let value = value.as_ref().map(V::as_ref);
        if let Some(mut stripe) = Some(self.stripe(name)).filter(|stripe| stripe.written <= version) {
            stripe.insert(name, value, self.stripe_bytes_max);
        }
        Ok(look(value))
    }

    /// Takes note of a write, before it is made. `version` is the first one that may show it.
    /// If the row is cached, `change` turns its value into the new one, or `None` to forget it.
    pub(super) fn change<V: AsRef<[u8]>>(
        &self,
        name: RowName<'_>,
        version: u64,
        change: impl FnOnce(Option<&[u8]>) -> Option<V>,
    ) {
        let mut stripe = self.stripe(name);
        stripe.written = version;
        let Some(row) = stripe.row(name) else { return };
        match change(row.value()).as_ref().map(V::as_ref) {
            // Memory that is freed at random places would slow down all later allocations.
            Some(value) if row.value().is_some_and(|old| old.len() == value.len()) => {
                row.bytes[name.key.len()..].copy_from_slice(value);
                row.since = version;
            }
            Some(value) => stripe.insert(name, Some(value), self.stripe_bytes_max),
            None => drop(stripe.remove(name)),
        }
    }

    /// Returns the approximate bytes of the cached rows.
    pub(super) fn bytes(&self) -> usize {
        self.stripes.iter().map(|stripe| lock(stripe).bytes).sum()
    }

    fn stripe(&self, name: RowName<'_>) -> MutexGuard<'_, Stripe> {
        // The hash table uses the lowest and the highest bits.
        lock(&self.stripes[(name.hash >> 32) as usize % STRIPES])
    }
}

impl Stripe {
    fn row(&mut self, name: RowName<'_>) -> Option<&mut CachedRow> {
        let row = self.rows.get_mut(&name.hash)?;
        (row.space == name.space && &row.bytes[..row.key_bytes.into()] == name.key).then_some(row)
    }

    fn insert(&mut self, name: RowName<'_>, value: Option<&[u8]>, bytes_max: usize) {
        // One read alone is no use, so a pass over many keys evicts mostly its own.
        let is_used = self.remove(name).is_some_and(|row| row.is_used);
        let (exists, value) = (value.is_some(), value.unwrap_or_default());
        let bytes = name.key.len() + value.len() + ROW_OVERHEAD_BYTES;
        if bytes > ROW_BYTES_MAX.min(bytes_max) {
            return;
        }
        while self.bytes + bytes > bytes_max {
            self.evict();
        }
        self.bytes += bytes;
        let (RowName { space, key, hash }, since) = (name, self.written);
        let (bytes, key_bytes) = ([key, value].concat().into(), key.len() as u16);
        self.rows.insert(hash, CachedRow { bytes, since, key_bytes, space, exists, is_used });
    }

    fn remove(&mut self, name: RowName<'_>) -> Option<CachedRow> {
        self.rows.remove(&name.hash).inspect(|row| self.bytes -= row.footprint())
    }

    /// Moves the hand over the next sector.
    fn evict(&mut self) {
        self.hand = (self.hand + 1) % SECTORS;
        let is_passed = |hash: u64| (hash >> 48) as u8 % SECTORS == self.hand;
        let evicted = self.rows.extract_if(|hash, row| is_passed(*hash) && !mem::take(&mut row.is_used));
        self.bytes -= evicted.map(|(_, row)| row.footprint()).sum::<usize>();
        self.rows.shrink_to(self.rows.len() * 3 / 2);
    }
}

impl CachedRow {
    fn value(&self) -> Option<&[u8]> {
        self.exists.then(|| &self.bytes[self.key_bytes.into()..])
    }

    fn footprint(&self) -> usize {
        self.bytes.len() + ROW_OVERHEAD_BYTES
    }
}

impl Hasher for KnownHash {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        self.0 = u64::from_ne_bytes(bytes.try_into().expect("only hashes are hashed"));
    }
}

fn lock(stripe: &Mutex<Stripe>) -> MutexGuard<'_, Stripe> {
    stripe.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(key: &[u8]) -> RowName<'_> {
        RowName::of(Space::Head, key).unwrap()
    }

    fn text(value: Option<&[u8]>) -> String {
        String::from_utf8(value.unwrap_or(b"none").to_vec()).unwrap()
    }

    /// Reads a row, for which the disk has `stored`.
    fn read(cache: &RowCache, name: RowName<'_>, version: u64, stored: &str) -> String {
        cache.look(name, version, || Ok::<_, ()>((stored != "none").then_some(stored)), text).unwrap()
    }

    fn get(cache: &RowCache, version: u64, stored: &str) -> String {
        read(cache, name(b"k"), version, stored)
    }

    fn write(cache: &RowCache, value: Option<&str>, version: u64) {
        cache.change(name(b"k"), version, |_| value);
    }

    #[test]
    fn each_reader_gets_the_value_of_its_version() {
        let cache = RowCache::new(1 << 20);
        assert_eq!([get(&cache, 1, "none"), get(&cache, 1, "disk")], ["none", "none"]);
        for (version, value) in [(2, ""), (3, "one"), (4, "two"), (5, "three")] {
            write(&cache, Some(value), version);
            assert_eq!(
                [get(&cache, version - 1, "old"), get(&cache, version, "disk"), get(&cache, 9, "disk")],
                ["old", value, value]
            );
        }
        write(&cache, None, 10);
        assert_eq!([get(&cache, 9, "old"), get(&cache, 10, "disk")], ["old", "disk"]);
    }

    #[test]
    fn spaces_do_not_mix_and_a_row_that_nobody_has_read_is_not_cached() {
        let cache = RowCache::new(1 << 20);
        write(&cache, Some("new"), 1);
        assert_eq!(cache.bytes(), 0);
        assert_eq!(get(&cache, 1, "head"), "head");
        assert_eq!(read(&cache, RowName::of(Space::Cell, b"k").unwrap(), 1, "cell"), "cell");
        assert_eq!(read(&cache, RowName::of_slots(b"k\0\x01"), 1, "slots"), "slots");
        assert_eq!(get(&cache, 1, "disk"), "head");
    }

    #[test]
    fn a_value_that_is_replaced_while_it_is_read_is_not_cached() {
        let cache = RowCache::new(1 << 20);
        let read = || {
            write(&cache, Some("new"), 2);
            Ok::<_, ()>(Some("old"))
        };
        assert_eq!(cache.look(name(b"k"), 1, read, text).unwrap(), "old");
        assert_eq!(get(&cache, 2, "new"), "new");
    }

    #[test]
    fn the_cache_stays_nearly_full_and_keeps_the_rows_that_are_used() {
        let (cache, value) = (RowCache::new(8 << 20), "v".repeat(100));
        let is_cached = |key: u32| read(&cache, name(&key.to_be_bytes()), 0, "disk") != "disk";
        for key in 0..200_000_u32 {
            read(&cache, name(&key.to_be_bytes()), 0, &value);
            assert!(is_cached(key % 1_000), "at {key}");
        }
        // The sector before the hand has filled for longest, and has two ninths of the rows. So a
        // stripe is eight ninths full on average, less a part of a row.
        assert!((85..=100).contains(&(cache.bytes() * 100 / (8 << 20))), "{}", cache.bytes());
    }
}
