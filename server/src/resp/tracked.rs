//! The keys that clients have in their caches, and the invalidations that wait for them.
//!
//! The table has only the hashes of keys, because the news name each changed key. An entry stays
//! until its connection has sent the invalidation, so a read that is under way cannot lose it. The
//! entries of a client that has left, or has dropped its cache, stay until their space is needed.

use meridian_core::base::id::{Dot, ShardId};
use meridian_core::base::name::Key;
use meridian_redis::terms::Terms;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;

/// Number of parts of the table. Making room in one takes a moment.
const STRIPES: usize = 256;
/// Memory of an entry, in bytes.
const ENTRY_BYTES: usize = 32;
/// Maximum size of the invalidations that wait for one client. Beyond it the client is told to drop
/// its whole cache.
const INVALIDATIONS_BYTES_MAX: usize = 128 << 10;

/// The hash of a database and a key, and the number of a client's cache.
type TrackedKey = (u64, u64);

/// The caches of all clients.
pub(super) struct TrackedKeys {
    hasher: RandomState,
    stripes: Vec<Mutex<BTreeSet<TrackedKey>>>,
    stripe_entries_max: usize,
    caches: Mutex<ClientCaches>,
}

#[derive(Default)]
struct ClientCaches {
    by_number: BTreeMap<u64, Arc<CacheInbox>>,
    /// The numbers of the caches with BCAST, by their prefixes.
    by_prefix: BTreeMap<Vec<u8>, BTreeSet<u64>>,
    last_number: u64,
    /// One bit for each database whose changes the node hears of.
    current: u32,
}

/// The invalidations for one cache.
#[derive(Default)]
pub(super) struct CacheInbox {
    unsent: Mutex<Invalidations>,
    arrival: Notify,
    /// The rights of the client, and its prefixes with BCAST.
    pub(super) broadcast: Option<(Arc<Terms>, Vec<Vec<u8>>)>,
}

/// The state of a [`CacheInbox`].
#[derive(Default)]
pub(super) struct Invalidations {
    pub(super) keys: Vec<Invalidation>,
    bytes: usize,
    /// True if the client must drop everything. It then gets a new number and a new inbox.
    pub(super) is_all: bool,
    /// One bit for each database that the client has used.
    databases: u32,
}

/// A changed key.
#[derive(Clone)]
pub(super) struct Invalidation {
    pub(super) database: u8,
    pub(super) key: Key,
    /// The delta, if there is one.
    pub(super) cause: Option<(ShardId, Dot)>,
}

impl TrackedKeys {
    pub(super) fn new(bytes_max: usize) -> TrackedKeys {
        TrackedKeys {
            hasher: RandomState::new(),
            stripes: std::iter::repeat_with(Mutex::default).take(STRIPES).collect(),
            stripe_entries_max: (bytes_max / ENTRY_BYTES / STRIPES).max(4),
            caches: Mutex::default(),
        }
    }

    /// Adds an empty cache of a client that uses these databases. Returns its number.
    pub(super) fn open(&self, inbox: &Arc<CacheInbox>, databases: u32) -> u64 {
        lock(&inbox.unsent).databases = databases;
        let mut caches = lock(&self.caches);
        caches.last_number += 1;
        let number = caches.last_number;
        caches.by_number.insert(number, inbox.clone());
        for prefix in inbox.broadcast.iter().flat_map(|(_, prefixes)| prefixes) {
            caches.by_prefix.entry(prefix.clone()).or_default().insert(number);
        }
        number
    }

    /// Removes a cache.
    pub(super) fn close(&self, number: u64) {
        let mut caches = lock(&self.caches);
        let Some(inbox) = caches.by_number.remove(&number) else { return };
        for prefix in inbox.broadcast.iter().flat_map(|(_, prefixes)| prefixes) {
            if caches
                .by_prefix
                .get_mut(prefix)
                .is_some_and(|numbers| numbers.remove(&number) && numbers.is_empty())
            {
                caches.by_prefix.remove(prefix);
            }
        }
    }

    /// Returns the number of caches.
    pub(super) fn count(&self) -> usize {
        lock(&self.caches).by_number.len()
    }

    /// Returns the number of entries, including those that are no longer needed.
    pub(super) fn entries(&self) -> usize {
        self.stripes.iter().map(|stripe| lock(stripe).len()).sum()
    }

    /// Returns the hash by which a key is tracked.
    pub(super) fn hash(&self, database: u8, key: &[u8]) -> u64 {
        self.hasher.hash_one((database, key))
    }

    /// Adds keys that a cache is about to read from some databases.
    pub(super) fn track(&self, number: u64, inbox: &CacheInbox, hashes: &[u64], databases: u32) {
        lock(&inbox.unsent).databases |= databases;
        // A change of `current` from now on finds the databases of the inbox.
        if databases & !lock(&self.caches).current != 0 {
            inbox.drop_all();
        }
        for hash in hashes {
            let mut stripe = self.stripe(*hash);
            stripe.insert((*hash, number));
            if stripe.len() > self.stripe_entries_max {
                self.make_room(&mut stripe);
            }
        }
    }

    /// Removes an entry. Returns false if there is none.
    pub(super) fn untrack(&self, number: u64, hash: u64) -> bool {
        self.stripe(hash).remove(&(hash, number))
    }

    /// Frees a quarter of a stripe: first the entries without a use, then those of the largest
    /// caches.
    fn make_room(&self, stripe: &mut BTreeSet<TrackedKey>) {
        let caches = lock(&self.caches);
        let mut sizes: BTreeMap<u64, usize> = BTreeMap::new();
        stripe.iter().for_each(|(_, number)| *sizes.entry(*number).or_default() += 1);
        sizes.retain(|number, _| {
            caches.by_number.get(number).is_some_and(|inbox| !lock(&inbox.unsent).is_all)
        });
        let mut total: usize = sizes.values().sum();
        let mut ascending = Vec::from_iter(sizes.iter().map(|(number, size)| (*size, *number)));
        ascending.sort_unstable();
        while total > self.stripe_entries_max / 4 * 3
            && let Some((size, number)) = ascending.pop()
        {
            caches.by_number[&number].drop_all();
            sizes.remove(&number);
            total -= size;
        }
        drop(caches);
        stripe.retain(|(_, number)| sizes.contains_key(number));
    }

    /// Tells the caches that may have a key.
    pub(super) fn invalidate(&self, changed: &Invalidation) {
        let (database, key) = (changed.database, changed.key.as_bytes());
        let hash = self.hash(database, key);
        let stripe = self.stripe(hash);
        let caches = lock(&self.caches);
        let readers =
            stripe.range((hash, 0)..=(hash, u64::MAX)).filter_map(|(_, number)| caches.by_number.get(number));
        readers.for_each(|inbox| inbox.add(changed));
        for (_, numbers) in caches.by_prefix.iter().filter(|(prefix, _)| key.starts_with(prefix)) {
            let may_read = |inbox: &&Arc<CacheInbox>| {
                inbox.broadcast.as_ref().is_some_and(|(terms, _)| terms.may_read(database, key))
            };
            numbers
                .iter()
                .map(|number| &caches.by_number[number])
                .filter(may_read)
                .for_each(|inbox| inbox.add(changed));
        }
    }

    /// Tells the clients that use one of these databases to drop everything.
    pub(super) fn drop_caches(&self, databases: u32) {
        lock(&self.caches).drop_all(databases);
    }

    /// Sets the databases whose changes the node hears of. What clients have read from another one
    /// may be old, and so may what they have read before the node began to hear of it.
    pub(super) fn set_current(&self, current: u32) {
        let mut caches = lock(&self.caches);
        let changed = mem::replace(&mut caches.current, current) ^ current;
        if changed != 0 {
            caches.drop_all(changed);
        }
    }

    /// Frees the table if no client tracks keys.
    pub(super) fn clear_if_unused(&self) {
        for stripe in &self.stripes {
            let mut stripe = lock(stripe);
            if self.count() == 0 {
                stripe.clear();
            }
        }
    }

    fn stripe(&self, hash: u64) -> MutexGuard<'_, BTreeSet<TrackedKey>> {
        lock(&self.stripes[hash as usize % STRIPES])
    }
}

impl ClientCaches {
    fn drop_all(&self, databases: u32) {
        let users = self.by_number.values().filter(|inbox| lock(&inbox.unsent).databases & databases != 0);
        users.for_each(|inbox| inbox.drop_all());
    }
}

impl CacheInbox {
    pub(super) fn new(broadcast: Option<(Arc<Terms>, Vec<Vec<u8>>)>) -> Arc<CacheInbox> {
        Arc::new(CacheInbox { broadcast, ..CacheInbox::default() })
    }

    /// Takes the invalidations.
    pub(super) fn take(&self) -> Invalidations {
        let mut unsent = lock(&self.unsent);
        let rest =
            Invalidations { is_all: unsent.is_all, databases: unsent.databases, ..Invalidations::default() };
        mem::replace(&mut unsent, rest)
    }

    /// Waits until there is something to take.
    pub(super) async fn filled(&self) {
        let is_empty = || {
            let unsent = lock(&self.unsent);
            !unsent.is_all && unsent.keys.is_empty()
        };
        while is_empty() {
            self.arrival.notified().await;
        }
    }

    fn add(&self, changed: &Invalidation) {
        let mut unsent = lock(&self.unsent);
        unsent.bytes += size_of::<Invalidation>() + changed.key.as_bytes().len();
        unsent.is_all |= unsent.bytes > INVALIDATIONS_BYTES_MAX;
        if !unsent.is_all {
            unsent.keys.push(changed.clone());
        }
        self.arrival.notify_one();
    }

    /// Tells the client to drop everything.
    pub(super) fn drop_all(&self) {
        lock(&self.unsent).is_all = true;
        self.arrival.notify_one();
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn at_its_limit_the_table_forgets_closed_caches_and_then_the_largest() {
        let table = TrackedKeys::new(100 * STRIPES * ENTRY_BYTES);
        table.set_current(1);
        let inboxes = [(); 3].map(|()| CacheInbox::new(None));
        let [closed, large, small] = inboxes.each_ref().map(|inbox| table.open(inbox, 1));
        let hashes = |count: u64| Vec::from_iter((0..count).map(|at| at * STRIPES as u64));
        let dropped = || inboxes.each_ref().map(|inbox| inbox.take().is_all);
        table.track(closed, &inboxes[0], &hashes(50), 1);
        table.close(closed);
        table.track(small, &inboxes[2], &hashes(10), 1);
        table.track(large, &inboxes[1], &hashes(90), 1);
        assert_eq!((table.entries(), dropped()), (100, [false; 3]));
        table.track(small, &inboxes[2], &hashes(11), 1);
        assert_eq!((table.entries(), dropped()), (11, [false, true, false]));
    }
}
