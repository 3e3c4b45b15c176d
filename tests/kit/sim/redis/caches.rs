//! A client's cache at each node, which keeps a key until the node's news name it. It must never
//! have a value that a write has changed, nor for more than a second one that has expired. Every
//! other key is kept until a keyspace event names it, as a subscriber would. That may take a second
//! after a write too, because a late write can let a key expire.

use super::super::Simulation;
use super::super::machine::Machine;
use crate::faults::Fault;
use meridian_core::base::expiry::ClusterTime;
use meridian_core::base::id::ShardId;
use meridian_core::base::name::{Bucket, Key};
use meridian_core::base::planted::Bug;
use meridian_core::node::{Input, Output};
use meridian_core::query::feed::FeedSource;
use meridian_core::query::key_news::{KeyFact, KeyNews};
use meridian_core::query::listing::{self, ListedKey};
use meridian_core::query::plain_key::PlainKey;
use meridian_core::store::rows::KeyRef;
use meridian_core::types::View;
use std::collections::{BTreeMap, VecDeque};

/// Number of keys that the caches keep: those that have changed last at any node.
const KEYS: usize = 12;
/// Number of ticks for which a cache may have a value that has expired.
const LATE_TICKS_MAX: u32 = 10;

type CachedName = (u8, Key);

/// The caches of all nodes.
#[derive(Default)]
pub(super) struct ClientCaches {
    keys: VecDeque<CachedName>,
    /// The run of each node, and its cache.
    nodes: BTreeMap<usize, (u32, BTreeMap<CachedName, CachedKey>)>,
}

struct CachedKey {
    shard: ShardId,
    read_at: ClusterTime,
    /// `None` if the key is absent.
    value: Option<ListedKey>,
    late_ticks: u32,
}

/// A key at the end of a turn.
pub(in super::super) struct CacheRead {
    name: CachedName,
    present: CachedKey,
    /// The key as it is now, by the time at which the cache has read it.
    as_cached: Option<CachedKey>,
}

impl Simulation {
    /// Lets a node that has started begin its news. Half of the runs have none, like most nodes.
    pub(in super::super) fn open_cache(&mut self, at: usize) -> Result<(), String> {
        let is_wanted = match self.options.bug {
            None => {
                self.seed % 2 == 1
                    && (self.options.redis || self.options.queues)
                    && !self.options.only_history
            }
            bug => bug == Some(Fault::Engine(Bug::RepairUntold)),
        };
        let (machine, nodes) = (&mut self.machines[at], &mut self.redis.caches.nodes);
        if is_wanted && nodes.get(&at).is_none_or(|(run, _)| *run != machine.run) {
            nodes.insert(at, (machine.run, BTreeMap::new()));
            machine.step(self.now_us, Input::WantKeyNews(true))?;
        }
        Ok(())
    }

    /// Reads the keys that a node serves, before its turn ends.
    pub(in super::super) fn read_for_cache(&mut self, at: usize) -> Vec<CacheRead> {
        let ClientCaches { keys, nodes } = &self.redis.caches;
        let Some((_, cache)) = nodes.get(&at) else { return Vec::new() };
        let Machine { node, disk, clock, .. } = &mut self.machines[at];
        let mut reads = Vec::new();
        let read = node.transaction(clock.now(self.now_us), disk, |transaction| {
            for name @ (database, key) in keys {
                let bucket = Bucket::of_database(*database);
                let shard = transaction.shards().shard_of(&bucket, key);
                // A key that cannot be read leaves the cache, because the server ends the news.
                let _refused = transaction.read(shard, &mut |source| {
                    let key = KeyRef::key(shard, &bucket, key);
                    let read = |time| {
                        let view = View::new(source.rows, source.reach.vector, time, key).plain(true);
                        let listed = listing::entry(view, true).ok()?;
                        // A listing shows an empty set, which does not exist for Redis.
                        let plain = PlainKey::open(FeedSource { now: time, ..source }, key.bucket, key.key);
                        let value =
                            plain.ok()?.plain_type().map(|_| ListedKey { expires_in_ms: None, ..listed });
                        Some(CachedKey { shard, read_at: time, value, late_ticks: 0 })
                    };
                    reads.extend(read(source.now).map(|present| CacheRead {
                        name: name.clone(),
                        present,
                        as_cached: cache.get(name).and_then(|cached| read(cached.read_at)),
                    }));
                    Ok(())
                });
            }
        });
        read.expect("a transaction without a failed read does not fail");
        reads
    }

    /// Gives the news of a turn to the cache. With the `reads` of that turn, judges and fills it.
    pub(in super::super) fn check_cache(
        &mut self,
        at: usize,
        outputs: &[Output],
        reads: Option<Vec<CacheRead>>,
    ) -> Result<(), String> {
        let follows_events = |key: &Key| (key.as_bytes().len() as u64 + self.seed / 2).is_multiple_of(2);
        let ClientCaches { keys, nodes } = &mut self.redis.caches;
        let Some((_, cache)) = nodes.get_mut(&at) else { return Ok(()) };
        for output in outputs {
            let Output::KeyNews(news) = output else { continue };
            for KeyNews { shard, fact } in news {
                match fact {
                    KeyFact::Changed { database, key, .. } => {
                        let name = (*database, key.clone());
                        if !follows_events(key) {
                            cache.remove(&name);
                        }
                        if !keys.contains(&name) {
                            keys.push_front(name);
                            keys.truncate(KEYS);
                        }
                    }
                    KeyFact::Flushed(_) | KeyFact::Missed => cache.retain(|_, cached| cached.shard != *shard),
                    KeyFact::Event { database, key, .. } => drop(cache.remove(&(*database, key.clone()))),
                }
            }
        }
        let Some(reads) = reads else { return Ok(()) };
        let mut earlier = std::mem::take(cache);
        for CacheRead { name, present, as_cached } in reads {
            let Some((mut cached, as_cached)) = earlier.remove(&name).zip(as_cached) else {
                cache.insert(name, present);
                continue;
            };
            // A late write to a key that has expired changes no read.
            let is_hidden = present.value.is_none() && as_cached.value.is_some();
            let is_late = present.value != cached.value;
            cached.late_ticks = if is_late { cached.late_ticks + 1 } else { 0 };
            if as_cached.value != cached.value && is_late && !is_hidden && !follows_events(&name.1) {
                return Err(format!(
                    "n{} has changed {:?} to {:?} without news",
                    at + 1,
                    cached.value,
                    as_cached.value
                ));
            } else if cached.late_ticks > LATE_TICKS_MAX {
                return Err(format!(
                    "n{} has had no news for a second of the change of {:?}",
                    at + 1,
                    cached.value
                ));
            }
            self.figures.redis_cached += 1;
            cache.insert(name, cached);
        }
        Ok(())
    }
}
