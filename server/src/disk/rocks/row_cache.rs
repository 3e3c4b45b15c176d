//! A cache of the latest rows, and of lists of slots, in front of RocksDB. A hit takes one lookup
//! in a hash table, instead of searches in the memtables and in the tables of each level.
//!
//! - It also remembers that a row is missing, and a write changes a row that is cached. A node
//!   reads a key before it writes it, so writes fill the cache with keys, but not with indexes.
//! - Readers look at different versions of the database. So each row has the version since which it
//!   has had its value, and older readers ask RocksDB. A write changes the cache before the
//!   database, and a value that was read before a write to its stripe is not cached.
//! - Each stripe keeps its rows in [a ring](super::row_ring), which evicts those that are not used.

use super::row_ring::{RingName, RowRing, SEGMENT_BYTES_MAX};
use meridian_core::store::storage::Space;
use std::sync::{Mutex, MutexGuard, PoisonError};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Number of parts of the cache, each with its own lock.
const STRIPES: usize = 1024;
/// Maximum bytes of a cached row. A longer one is read from RocksDB each time.
pub(super) const ROW_BYTES_MAX: usize = SEGMENT_BYTES_MAX / 2;
/// Bytes that the prefix of a counter's slots adds to the key of its head, unless that is escaped.
const SLOTS_MARK_BYTES: usize = 2;

/// The cache.
pub(super) struct RowCache {
    stripes: Box<[Mutex<Stripe>]>,
}

/// The name of a row in the cache.
#[derive(Clone, Copy)]
pub(super) struct RowName<'a> {
    stripe: usize,
    in_ring: RingName<'a>,
}

struct Stripe {
    rows: RowRing,
    /// The first version that shows the last write to a key of this stripe.
    written: u64,
}

impl<'a> RowName<'a> {
    /// Names a row; `None` in the spaces whose rows are hardly read twice.
    pub(super) fn of(space: Space, key: &'a [u8]) -> Option<Self> {
        let is_cached = matches!(space, Space::Head | Space::Cell | Space::Meta);
        is_cached.then(|| RowName::new(space, key, xxh3_64_with_seed(key, space as u64)))
    }

    /// Names the list of the slots with a prefix. No row has that key.
    ///
    /// The list is read right after the head of its counter, so it gets the head's place in the
    /// hash table, which the processor has just fetched.
    pub(super) fn of_slots(prefix: &'a [u8]) -> Self {
        let head = &prefix[..prefix.len().saturating_sub(SLOTS_MARK_BYTES)];
        RowName::new(Space::Cell, prefix, xxh3_64_with_seed(head, Space::Head as u64) ^ (1 << 31))
    }

    fn new(space: Space, key: &'a [u8], hash: u64) -> Self {
        let in_ring = RingName { space: space as u8, key, hash: hash as u32 };
        RowName { stripe: (hash >> 32) as usize % STRIPES, in_ring }
    }
}

impl RowCache {
    /// Creates an empty cache that takes at most about `bytes_max` bytes.
    pub(super) fn new(bytes_max: usize) -> RowCache {
        let stripe = |_| Mutex::new(Stripe { rows: RowRing::new(bytes_max / STRIPES), written: 0 });
        RowCache { stripes: (0..STRIPES).map(stripe).collect() }
    }

    /// Shows the value of a row at a version to `look`, which must not use the cache. If it is not
    /// cached, calls `read`, which must show that version or a later one.
    pub(super) fn look<V: AsRef<[u8]>, T, E>(
        &self,
        RowName { stripe, in_ring: name }: RowName<'_>,
        version: u64,
        read: impl FnOnce() -> Result<Option<V>, E>,
        look: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Result<T, E> {
        let stripe = &self.stripes[stripe];
        if let Some(mut row) = lock(stripe).rows.row(name).filter(|row| row.since() <= version) {
            row.mark_used();
            return Ok(look(row.value()));
        }
        let value = read()?;
        let value = value.as_ref().map(V::as_ref);
        if let Stripe { rows, written } = &mut *lock(stripe)
            && *written <= version
        {
            rows.insert(name, value, *written);
        }
        Ok(look(value))
    }

    /// Takes note of a write, before it is made. `version` is the first one that may show it.
    /// If the row is cached, `change` turns its value into the new one, or `None` to forget it.
    pub(super) fn change<V: AsRef<[u8]>>(
        &self,
        RowName { stripe, in_ring: name }: RowName<'_>,
        version: u64,
        change: impl FnOnce(Option<&[u8]>) -> Option<V>,
    ) {
        let Stripe { rows, written } = &mut *lock(&self.stripes[stripe]);
        *written = version;
        let Some(mut row) = rows.row(name) else { return };
        match change(row.value()).as_ref().map(V::as_ref) {
            Some(value) if row.value().is_some_and(|old| old.len() == value.len()) => {
                row.overwrite(value, version);
            }
            Some(value) => rows.insert(name, Some(value), version),
            None => drop(rows.remove(name)),
        }
    }

    /// Returns the bytes of memory that the cached rows take.
    pub(super) fn bytes(&self) -> usize {
        self.stripes.iter().map(|stripe| lock(stripe).rows.bytes()).sum()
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
        // A stripe this small has four segments, and its index takes the room of one.
        assert!((75..=100).contains(&(cache.bytes() * 100 / (8 << 20))), "{}", cache.bytes());
    }
}
