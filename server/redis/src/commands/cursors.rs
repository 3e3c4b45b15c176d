//! The cursors of SCAN, HSCAN and SSCAN.
//!
//! A cursor is a shard and 37 bits of a hash of the next name, so it is below 2^53 and fits into a
//! number of JavaScript. A cache maps it to the name. Without the cache a node searches the shard
//! for the hash, or else repeats the shard. So a cursor works on any node.

use crate::error::Error;
use meridian_core::base::id::ShardId;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use xxhash_rust::xxh3::xxh3_64_with_seed;

const HASH_BITS: u32 = 37;
/// Maximum number of cursors in each half of the cache. Then the older half is forgotten.
const CACHED_MAX: usize = 1_024;

/// The names of recent cursors, and of those before them.
static CACHE: Mutex<[BTreeMap<u64, Vec<u8>>; 2]> = Mutex::new([BTreeMap::new(), BTreeMap::new()]);

/// A position in a scan.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cursor(pub(crate) u64);

impl Cursor {
    /// The beginning and the end.
    pub(crate) const START: Cursor = Cursor(0);

    pub(crate) fn parse(word: &[u8]) -> Result<Cursor, Error> {
        let number = str::from_utf8(word).ok().and_then(|text| text.parse().ok());
        number.map(Cursor).ok_or(Error::of("ERR invalid cursor"))
    }

    /// Returns the cursor at the beginning of a shard.
    pub(crate) fn of_shard(shard: ShardId) -> Cursor {
        Cursor(u64::from(shard.0) << HASH_BITS)
    }

    /// Returns the cursor at a name. `scope` tells the scans of databases and keys apart.
    pub(crate) fn of_name(shard: ShardId, scope: u64, name: &[u8]) -> Cursor {
        Cursor(Cursor::of_shard(shard).0 | (xxh3_64_with_seed(name, scope) >> (64 - HASH_BITS)).max(1))
    }

    /// Returns the shard, which may not exist.
    pub(crate) fn shard(self) -> ShardId {
        ShardId(u16::try_from(self.0 >> HASH_BITS).unwrap_or(u16::MAX))
    }

    /// Returns the name at which the scan goes on; `None` if it must be searched for.
    pub(crate) fn name(self) -> Option<Vec<u8>> {
        if self == Cursor::of_shard(self.shard()) {
            return Some(Vec::new());
        }
        CACHE
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .iter()
            .find_map(|half| half.get(&self.0).cloned())
    }

    /// Remembers the name of this cursor.
    pub(crate) fn remember(self, name: &[u8]) -> Cursor {
        let [recent, older] = &mut *CACHE.lock().unwrap_or_else(PoisonError::into_inner);
        if recent.len() == CACHED_MAX {
            *older = std::mem::take(recent);
        }
        recent.insert(self.0, name.to_vec());
        self
    }
}
