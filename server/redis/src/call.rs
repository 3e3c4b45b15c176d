//! The access of a command to the data. It counts the work against the limits.
//!
//! A command checks its arguments before the first write, because only a limit or a refusal undoes
//! writes.

use crate::error::Error;
use crate::lua::{self, ScriptTime};
use crate::reply::Reply;
use crate::store::{Audience, Store, Writer};
use crate::terms::Terms;
use meridian_core::base::expiry::{ClusterTime, Lifetime};
use meridian_core::base::id::{Dot, ShardId};
use meridian_core::base::name::{Bucket, DATABASES, DATABASES_ALL, Key};
use meridian_core::causal::cell::Type;
use meridian_core::cluster::coordinator::QueueAliases;
use meridian_core::query::feed::FeedSource;
use meridian_core::query::plain_key::{PlainKey, PlainType};
use meridian_core::replica::write::{Write, WriteRequest, Written};
use meridian_core::store::rows::KeyRef;
use meridian_core::types::elements::Removal;
use meridian_core::types::list::ListChange;
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Maximum number of keys, members and fields that a writing command, `MULTI` or script touches.
/// Beyond it, all its writes are undone. The content of a deleted or replaced key does not count,
/// but that of a renamed or copied one does. The slowest commands hold up other writes for seconds.
pub(crate) const ROWS_MAX: usize = 250_000;
/// Maximum size of the data that a command, `MULTI` or script reads and writes, in bytes. Beyond
/// it, it fails and changes nothing: use `SCAN`, `HSCAN`, `SSCAN` or `ZSCAN`.
pub(crate) const BYTES_MAX: usize = 64 << 20;
/// Maximum number of rows that a trim counts before its elements.
const TRIM_READS_MAX: usize = 3;

static BUCKETS: LazyLock<Vec<Bucket>> =
    LazyLock::new(|| (0..DATABASES_ALL).map(Bucket::of_database).collect());

/// The result of a command.
pub(crate) type Outcome = Result<Reply, Error>;

/// A key that the client may use.
#[derive(Clone)]
pub(crate) struct Name {
    pub(crate) key: Key,
    pub(crate) shard: ShardId,
}

/// The work that may still be done.
#[derive(Clone, Copy)]
pub(crate) struct Budget {
    pub(crate) rows: usize,
    pub(crate) bytes: usize,
    /// The rows and the bytes at the beginning.
    rows_max: usize,
    bytes_max: usize,
    /// True after a command has failed at a limit.
    pub(crate) is_exceeded: bool,
    /// True if that limit was the one of bytes.
    pub(crate) lacks_bytes: bool,
    /// True if the unit cannot move to a snapshot when it reads many rows.
    pub(crate) is_of_write: bool,
}

impl Budget {
    pub(crate) fn new(rows: usize, bytes: usize) -> Budget {
        Budget {
            rows,
            bytes,
            rows_max: rows,
            bytes_max: bytes,
            is_exceeded: false,
            lacks_bytes: false,
            is_of_write: false,
        }
    }

    /// True if rows that are only compared need not count, because a script's time bounds them.
    pub(crate) fn is_timed(&self) -> bool {
        self.is_of_write && lua::is_running()
    }

    /// Goes back to the full rows and bytes, and returns those that were left.
    pub(crate) fn refill(&mut self) -> (usize, usize) {
        (mem::replace(&mut self.rows, self.rows_max), mem::replace(&mut self.bytes, self.bytes_max))
    }

    /// Fails if a script's reply exceeds the memory of its run. The reads that have made it do not
    /// count.
    pub(crate) fn expect_reply(&mut self, bytes: usize) -> Result<(), Error> {
        if bytes > self.bytes_max && self.bytes_max < BYTES_MAX { self.spend(0, bytes) } else { Ok(()) }
    }

    /// Fails at once if work that is counted piece by piece would exceed the limit of rows.
    pub(crate) fn expect(&mut self, rows: u64) -> Result<(), Error> {
        if rows > self.rows as u64 { self.spend(rows as usize, 0) } else { Ok(()) }
    }

    /// Counts the elements that a trim removes or keeps. They may be as many as the limit of rows,
    /// although the command has read its key before.
    pub(crate) fn spend_on_trim(&mut self, elements: u64) -> Result<(), Error> {
        if elements > self.rows.saturating_add(TRIM_READS_MAX).min(self.rows_max) as u64 {
            self.is_exceeded = true;
            let max = self.rows_max;
            let text = format!(
                "ERR too many rows: a trim may remove {max} elements, or keep as many: trim in steps"
            );
            return Err(Error::Limit(text.into()));
        }
        self.spend((elements as usize).min(self.rows), 0)
    }

    /// Counts work, unless it exceeds a limit.
    pub(crate) fn spend(&mut self, rows: usize, bytes: usize) -> Result<(), Error> {
        check_script()?;
        self.is_exceeded |= rows > self.rows || bytes > self.bytes;
        self.lacks_bytes |= bytes > self.bytes;
        self.rows = self.rows.checked_sub(rows).ok_or_else(|| {
            let max = self.rows_max;
            let text = format!(
                "ERR too many rows: a write, MULTI or script may touch {max} keys, members and fields"
            );
            Error::Limit(text.into())
        })?;
        self.bytes = self.bytes.checked_sub(bytes).ok_or_else(|| Error::limit(
            "ERR too much data: a command, MULTI or script may read and write 64 MiB: read in parts, as with SCAN or LRANGE",
        ))?;
        Ok(())
    }
}

/// The state of a command, or of all commands of a MULTI or script.
pub(crate) struct Call<'a> {
    pub(crate) store: &'a mut dyn Store,
    pub(crate) audience: &'a dyn Audience,
    pub(crate) terms: &'a Terms,
    /// The shards for which this node answers if the data is spread; otherwise `None`.
    pub(crate) shards: Option<&'a BTreeSet<ShardId>>,
    pub(crate) database: u8,
    /// The queue database of the unit, which may then use no other database.
    pub(crate) queue: Option<u8>,
    /// The numbers that stand for queue databases.
    pub(crate) aliases: QueueAliases,
    pub(crate) budget: Budget,
    pub(crate) script_time: ScriptTime,
    /// The channel and the payload of each message that is published if the writes are kept.
    pub(crate) messages: Vec<(Vec<u8>, Vec<u8>)>,
    /// True after the first write.
    pub(crate) has_written: bool,
    /// True after a write has taken an element from a list or a sorted set, or delivered an entry.
    pub(crate) has_taken: bool,
    /// Number of records that earlier steps of an XGROUP have removed.
    pub(crate) shed: usize,
    /// One bit for each database that was flushed.
    pub(crate) flushed: u32,
    /// The deltas that the job has made.
    pub(crate) written: &'a mut Vec<(ShardId, Dot)>,
    /// The types that keys do not show, by database and key. The next write to a key deletes them.
    pub(crate) surplus: BTreeMap<(u8, Key), Vec<Type>>,
}

impl<'a> Call<'a> {
    /// Begins a unit.
    pub(crate) fn new(
        store: &'a mut dyn Store,
        audience: &'a dyn Audience,
        terms: &'a Terms,
        shards: Option<&'a BTreeSet<ShardId>>,
        budget: Budget,
        script_time: ScriptTime,
        written: &'a mut Vec<(ShardId, Dot)>,
    ) -> Self {
        Call {
            store,
            audience,
            terms,
            shards,
            database: 0,
            queue: None,
            aliases: QueueAliases::default(),
            budget,
            script_time,
            messages: Vec::new(),
            has_written: false,
            has_taken: false,
            shed: 0,
            flushed: 0,
            written,
            surplus: BTreeMap::new(),
        }
    }

    pub(crate) fn bucket(&self) -> &'static Bucket {
        bucket(self.database)
    }

    pub(crate) fn now(&self) -> ClusterTime {
        self.store.now()
    }

    /// Checks that the unit may use a queue database, or with `None` the other databases.
    pub(crate) fn check_queue(&self, queue: Option<u8>) -> Result<(), Error> {
        if queue == self.queue { Ok(()) } else { Err(Error::CROSS_QUEUE) }
    }

    /// Checks that a MULTI or script may have a command. FLUSHALL also flushes the queue databases
    /// that have aliases, and does that at their homes.
    pub(crate) fn check_within_unit(&self, name: &str) -> Result<(), Error> {
        if name == "flushall" && !self.aliases.is_empty() { Err(Error::CROSS_QUEUE) } else { Ok(()) }
    }

    /// Checks that the client may read a key, for a write that shows the old value.
    pub(crate) fn may_read(&self, name: &Name) -> Result<(), Error> {
        self.terms.check(self.database, name.key.as_bytes(), false)
    }

    /// Reads a replica.
    pub(crate) fn read_shard<T>(
        &mut self,
        shard: ShardId,
        read: impl FnOnce(FeedSource<'_>, &mut Budget) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.budget.spend(1, 0)?;
        let mut read = Some(read);
        let mut result = None;
        self.store.read(shard, &mut |source| {
            match read.take().expect("a store reads once")(source, &mut self.budget) {
                Err(Error::Storage(error)) => return Err(error),
                other => result = Some(other),
            }
            Ok(())
        })?;
        result.expect("the store has read")
    }

    /// Reads a key of any type.
    pub(crate) fn read<T>(
        &mut self,
        name: &Name,
        read: impl FnOnce(&PlainKey<'_>, &mut Budget) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let bucket = self.bucket();
        self.read_shard(name.shard, |source, budget| {
            read(&PlainKey::open(source, bucket, &name.key)?, budget)
        })
    }

    /// Reads a key of one type. Returns `None` if it is absent.
    pub(crate) fn read_as<T>(
        &mut self,
        name: &Name,
        wanted: PlainType,
        read: impl FnOnce(&PlainKey<'_>, &mut Budget) -> Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        self.read(name, |key, budget| is_of(key, wanted)?.then(|| read(key, budget)).transpose())
    }

    /// Like [`Call::read_as`], before a write. That write deletes the types that the key does not
    /// show, so a command that fails or has nothing to do leaves them.
    pub(crate) fn prepare<T>(
        &mut self,
        name: &Name,
        wanted: PlainType,
        read: impl FnOnce(&PlainKey<'_>, &mut Budget) -> Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        let (found, surplus) = self.read(name, |key, budget| {
            Ok((is_of(key, wanted)?.then(|| read(key, budget)).transpose()?, key.surplus()))
        })?;
        if !surplus.is_empty() {
            self.surplus.insert((self.database, name.key.clone()), surplus);
        }
        Ok(found)
    }

    /// Returns a number for random choices. It differs for each write within a millisecond.
    pub(crate) fn seed(&mut self, shard: ShardId) -> Result<u64, Error> {
        let deltas = self.read_shard(shard, |source, _| Ok(source.reach.vector.deltas()))?;
        Ok(xxh3_64_with_seed(&deltas.to_le_bytes(), self.now().0))
    }

    /// Like [`Call::seed`], for a read. It differs for each call.
    pub(crate) fn fresh_seed(&mut self, shard: ShardId) -> Result<u64, Error> {
        static CALLS: AtomicU64 = AtomicU64::new(0);
        Ok(xxh3_64_with_seed(&CALLS.fetch_add(1, Ordering::Relaxed).to_le_bytes(), self.seed(shard)?))
    }

    /// Returns true if a key exists.
    pub(crate) fn exists(&mut self, name: &Name) -> Result<bool, Error> {
        self.read(name, |key, _| Ok(key.plain_type().is_some()))
    }

    /// Writes a key. The caller has counted the work.
    pub(crate) fn write(
        &mut self,
        name: &Name,
        write: Write,
        named: Option<Type>,
        lifetime: Lifetime,
    ) -> Result<Written, Error> {
        check_script()?;
        if !self.surplus.is_empty() {
            for stored in self.surplus.remove(&(self.database, name.key.clone())).unwrap_or_default() {
                self.write(name, Write::Delete, Some(stored), Lifetime::Usual)?;
            }
        }
        let key = KeyRef::key(name.shard, self.bucket(), &name.key);
        let written =
            self.writer().write(key, &WriteRequest { named, lifetime, ..WriteRequest::of(write) })?;
        self.note_write(name.shard);
        self.has_taken |= takes_element(&written);
        Ok(written)
    }

    /// Adds the keyspace event that Redis has for a change of a key.
    pub(crate) fn notify(&mut self, name: &Name, event: &'static str) {
        let database = self.database;
        self.writer().add_event(name.shard, database, &name.key, event);
    }

    /// Like [`Call::notify`], after a command has taken `count` elements from a key. If they were
    /// the last ones, `del` follows.
    pub(crate) fn notify_removal(
        &mut self,
        name: &Name,
        event: &'static str,
        count: usize,
    ) -> Result<(), Error> {
        if count > 0 {
            self.notify(name, event);
            if self.exists_for_events(name)? == Some(false) {
                self.notify(name, "del");
            }
        }
        Ok(())
    }

    /// Like [`Call::exists`], but only if somebody listens to events. It does not count as work,
    /// because a subscriber must not make a command fail.
    pub(crate) fn exists_for_events(&mut self, name: &Name) -> Result<Option<bool>, Error> {
        if !self.writer().wants_events() {
            return Ok(None);
        }
        let budget = mem::replace(&mut self.budget, Budget::new(1, 0));
        let exists = self.exists(name);
        self.budget = budget;
        exists.map(Some)
    }

    /// Removes all keys that the database has in a shard.
    pub(crate) fn flush(&mut self, shard: ShardId) -> Result<(), Error> {
        self.budget.spend(1, 0)?;
        let bucket = self.bucket();
        self.writer().flush(shard, bucket)?;
        self.note_write(shard);
        Ok(())
    }

    fn note_write(&mut self, shard: ShardId) {
        self.has_written = true;
        let last = self.writer().last_dot(shard);
        self.written.extend(last.map(|dot| (shard, dot)));
    }

    /// Keeps the writes, and publishes the messages. Those of a round stay until it is committed.
    pub(crate) fn keep(&mut self) {
        let Some(writer) = self.store.writer() else { return };
        writer.keep();
        if writer.round().is_some() {
            return;
        }
        for (channel, payload) in self.messages.drain(..) {
            let nodes = self.audience.audience(&channel);
            writer.publish(channel, payload, nodes);
        }
    }

    /// Undoes the writes. `written` is the number of deltas that the job had made before them.
    pub(crate) fn undo(&mut self, written: usize) {
        self.store.writer().into_iter().for_each(Writer::undo);
        self.written.truncate(written);
        self.messages.clear();
        self.has_written = false;
    }

    pub(crate) fn writer(&mut self) -> &mut dyn Writer {
        self.store.writer().expect("a command that writes runs in a transaction")
    }
}

/// Returns the bucket of a database.
pub(crate) fn bucket(database: u8) -> &'static Bucket {
    &BUCKETS[usize::from(database)]
}

/// Returns the number of a database if it is a queue database.
pub(crate) fn queue(database: u8) -> Option<u8> {
    (database >= DATABASES).then_some(database)
}

/// True if a write has taken an element from a list or a sorted set.
fn takes_element(written: &Written) -> bool {
    match written {
        Written::List(change) => matches!(
            **change,
            ListChange::Popped(Some(_)) | ListChange::Removed(Removal { removed: 1.., .. })
        ),
        Written::Sorted(sorted) => sorted.change.removed > 0,
        _ => false,
    }
}

/// Fails if the command is one of a script that has reached a limit.
fn check_script() -> Result<(), Error> {
    lua::reached_limit().map_or(Ok(()), |limit| Err(Error::Limit(format!("ERR {limit}").into())))
}

/// Returns true if a key has a type, and false if it is absent.
fn is_of(key: &PlainKey<'_>, wanted: PlainType) -> Result<bool, Error> {
    let fits = |is| is == wanted || (is, wanted) == (PlainType::Distinct, PlainType::String);
    key.plain_type().map_or(Ok(false), |is| if fits(is) { Ok(true) } else { Err(Error::WRONG_TYPE) })
}
