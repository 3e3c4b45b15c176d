//! A cache of the latest heads, or lists of slots, in front of RocksDB. A hit takes one lookup in a
//! hash table, instead of searches in the memtables and in the tables of each level.
//!
//! Readers look at different versions of the database. So each row has the version since which it
//! has had its value, and older readers ask RocksDB. A write changes the cache before the database,
//! and a value that was read before a write to its stripe is not cached.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::{Mutex, MutexGuard, PoisonError};
use xxhash_rust::xxh3::xxh3_64;

/// Number of parts of the cache, each with its own lock.
const STRIPES: usize = 1024;
/// Maximum bytes of a cached row. A longer one is read from RocksDB each time.
pub(super) const ROW_BYTES_MAX: usize = 2048;
/// Approximate bytes that a row takes beside its key and value.
const ROW_OVERHEAD_BYTES: usize = 80;

/// The cache.
pub(super) struct RowCache {
    stripes: Box<[Mutex<Stripe>]>,
    /// Maximum bytes of a stripe. At the limit it is emptied.
    stripe_bytes_max: usize,
}

#[derive(Default)]
struct Stripe {
    /// The rows by the hashes of their keys. Of two rows with the same hash, the later one stays.
    rows: HashMap<u64, CachedRow, BuildHasherDefault<KnownHash>>,
    bytes: usize,
    /// The first version that shows the last write to a key of this stripe.
    written: u64,
}

struct CachedRow {
    /// The key, followed by the value.
    bytes: Box<[u8]>,
    key_bytes: usize,
    /// A version from which on the row has this value.
    since: u64,
}

/// A hasher for numbers that are hashes already.
#[derive(Default)]
struct KnownHash(u64);

impl RowCache {
    /// Creates an empty cache that takes at most about `bytes_max` bytes.
    pub(super) fn new(bytes_max: usize) -> RowCache {
        let stripes = (0..STRIPES).map(|_| Mutex::default()).collect();
        RowCache { stripes, stripe_bytes_max: bytes_max / STRIPES }
    }

    /// Returns the value of a row for a reader at a version. If it is not cached, calls `read`,
    /// which must show that version or a later one.
    pub(super) fn get<E>(
        &self,
        key: &[u8],
        version: u64,
        read: impl FnOnce() -> Result<Option<Vec<u8>>, E>,
    ) -> Result<Option<Vec<u8>>, E> {
        let hash = xxh3_64(key);
        if let Some(row) = self.stripe(hash).rows.get(&hash)
            && let (cached, value) = row.bytes.split_at(row.key_bytes)
            && cached == key
            && row.since <= version
        {
            return Ok(Some(value.to_vec()));
        }
        let Some(value) = read()? else { return Ok(None) };
        let mut stripe = self.stripe(hash);
        if stripe.written <= version {
            stripe.insert(hash, key, &value, self.stripe_bytes_max);
        }
        Ok(Some(value))
    }

    /// Takes note of a write, before it is made. `version` is the first one that may show it. Only
    /// a row that is cached already gets its new value.
    pub(super) fn write(&self, key: &[u8], value: Option<&[u8]>, version: u64) {
        self.change(key, version, |_| value);
    }

    /// Like [`RowCache::write`], with a function from the cached value to the new one.
    pub(super) fn change<V: AsRef<[u8]>>(
        &self,
        key: &[u8],
        version: u64,
        change: impl FnOnce(&[u8]) -> Option<V>,
    ) {
        let hash = xxh3_64(key);
        let mut stripe = self.stripe(hash);
        stripe.written = version;
        if let Some(row) = stripe.remove(hash)
            && let (cached, value) = row.bytes.split_at(row.key_bytes)
            && cached == key
            && let Some(value) = change(value)
        {
            stripe.insert(hash, key, value.as_ref(), self.stripe_bytes_max);
        }
    }

    /// Returns the approximate bytes of the cached rows.
    pub(super) fn bytes(&self) -> usize {
        self.stripes.iter().map(|stripe| lock(stripe).bytes).sum()
    }

    fn stripe(&self, hash: u64) -> MutexGuard<'_, Stripe> {
        // The hash table uses the lowest and the highest bits.
        lock(&self.stripes[(hash >> 32) as usize % STRIPES])
    }
}

impl Stripe {
    fn insert(&mut self, hash: u64, key: &[u8], value: &[u8], bytes_max: usize) {
        let bytes = key.len() + value.len() + ROW_OVERHEAD_BYTES;
        if bytes > ROW_BYTES_MAX.min(bytes_max) {
            return;
        }
        self.remove(hash);
        if self.bytes + bytes > bytes_max {
            // Rows that are read often return at once.
            self.rows.clear();
            self.bytes = 0;
        }
        self.bytes += bytes;
        let row =
            CachedRow { bytes: [key, value].concat().into(), key_bytes: key.len(), since: self.written };
        self.rows.insert(hash, row);
    }

    fn remove(&mut self, hash: u64) -> Option<CachedRow> {
        let row = self.rows.remove(&hash)?;
        self.bytes -= row.bytes.len() + ROW_OVERHEAD_BYTES;
        Some(row)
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

    /// Reads the key `k`, for which the disk has `stored`.
    fn get(cache: &RowCache, version: u64, stored: &str) -> String {
        let value = cache.get(b"k", version, || Ok::<_, ()>(Some(stored.into())));
        String::from_utf8(value.unwrap().unwrap()).unwrap()
    }

    #[test]
    fn each_reader_gets_the_value_of_its_version() {
        let cache = RowCache::new(1 << 20);
        assert_eq!([get(&cache, 1, "one"), get(&cache, 1, "disk")], ["one", "one"]);
        cache.write(b"k", Some(b"two"), 2);
        assert_eq!(
            [get(&cache, 1, "old"), get(&cache, 2, "disk"), get(&cache, 9, "disk")],
            ["old", "two", "two"]
        );
        cache.write(b"k", None, 10);
        assert_eq!([get(&cache, 9, "old"), get(&cache, 10, "disk")], ["old", "disk"]);
    }

    #[test]
    fn a_value_that_is_replaced_while_it_is_read_is_not_cached() {
        let cache = RowCache::new(1 << 20);
        let read = || {
            cache.write(b"k", Some(b"new"), 2);
            Ok::<_, ()>(Some(b"old".to_vec()))
        };
        assert_eq!(cache.get(b"k", 1, read), Ok(Some(b"old".to_vec())));
        assert_eq!(get(&cache, 2, "new"), "new");
    }

    #[test]
    fn the_cache_stays_within_its_size() {
        let cache = RowCache::new(1 << 20);
        for key in 0..50_000_u32 {
            cache.get(&key.to_be_bytes(), 0, || Ok::<_, ()>(Some(vec![0; 100]))).unwrap();
        }
        assert!((1 << 18..=1 << 20).contains(&cache.bytes()), "{}", cache.bytes());
    }
}
