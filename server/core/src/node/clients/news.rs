//! The [news of keys](crate::query::key_news) that a turn has, while somebody listens.
//!
//! A purge deletes an expired key seconds later, or not at all during a partition. So expiry is
//! announced by the clock: each shard has a position in its index of expiry times. A key is
//! announced at the row that is due exactly when it expires, and gets such a row if it has none.

use crate::base::expiry::ClusterTime;
use crate::base::id::{Dot, ShardId};
use crate::base::name::{Bucket, Key};
use crate::base::planted::{Bug, Planted};
use crate::causal::delta::{Change, Delta, Effect};
use crate::node::shard::Shards;
use crate::node::{Output, Turn};
use crate::query::feed::FeedSource;
use crate::query::key_news::{KeyEnds, KeyFact, KeyNews, KeyOutline};
use crate::replica::{Draft, Replica};
use crate::store::rows::{self, ExpiryRow, KeyRef};
use crate::store::storage::StorageError;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::mem;
use core::ops::ControlFlow;

/// Maximum memory of the news of one turn, in bytes. Further ones count as missed.
const TURN_BYTES_MAX: usize = 16 << 20;

/// Maximum time by which the clock may go back before the news count as missed, in milliseconds.
const CLOCK_STEP_MS_MAX: u64 = 250;

/// The news that are not put out yet.
#[derive(Clone, Debug, Default)]
pub struct NewsLog {
    /// The time at which somebody began to listen; `None` while nobody does.
    since: Option<ClusterTime>,
    news: Vec<KeyNews>,
    /// Memory of the news of this turn, also of those that were undone, in bytes.
    bytes: usize,
    missed: BTreeSet<ShardId>,
    /// The time of the last tick.
    ticked: ClusterTime,
    /// The latest time that a delta, a tick or the end of a turn has had.
    latest: ClusterTime,
    /// The last row of each shard's index of expiry times that was looked at.
    positions: BTreeMap<ShardId, ExpiryRow>,
    /// The time of each shard's last repair. Keys that have expired before it are not announced.
    repaired: BTreeMap<ShardId, ClusterTime>,
    /// The keys that a write has found expired and announced, with that time.
    announced: BTreeSet<(ClusterTime, u8, Key)>,
    /// The shards that may have further rows which are due.
    due: VecDeque<ShardId>,
    planted: Planted,
}

/// A key before a change.
pub(crate) struct KeyBefore {
    database: u8,
    times: KeyEnds,
    /// `None` if the key is absent, and for a change by a command.
    outline: Option<KeyOutline>,
    /// True if it has expired, and that is not announced yet.
    is_unannounced: bool,
}

/// A delta that is being applied.
#[derive(Clone, Copy)]
pub(crate) struct AppliedDelta<'a> {
    pub(crate) delta: &'a Delta,
    pub(crate) now: ClusterTime,
    /// True if a command has made it just now, and names its events.
    pub(crate) is_of_command: bool,
}

impl NewsLog {
    pub(crate) fn new(planted: Planted) -> NewsLog {
        NewsLog { planted, ..NewsLog::default() }
    }

    /// True while somebody listens.
    pub(crate) fn is_wanted(&self) -> bool {
        self.since.is_some()
    }

    /// Begins or ends the news.
    pub(crate) fn set_wanted(&mut self, is_wanted: bool, now: ClusterTime) {
        if is_wanted != self.is_wanted() {
            *self = NewsLog { since: is_wanted.then_some(now), latest: now, ..NewsLog::new(self.planted) };
        }
    }

    /// Returns the number of news, for a savepoint.
    pub(crate) fn len(&self) -> usize {
        self.news.len()
    }

    /// Drops the news of writes that are undone.
    pub(crate) fn truncate(&mut self, len: usize) {
        self.news.truncate(len);
    }

    /// Takes note that keys of a shard have changed without news.
    pub(crate) fn miss(&mut self, shard: ShardId) {
        if self.is_wanted() && !self.planted.has(Bug::RepairUntold) {
            self.missed.insert(shard);
            // The keys that a repair brings may have their rows before the position.
            self.positions.remove(&shard);
            self.repaired.insert(shard, self.ticked);
        }
    }

    /// Adds a keyspace event.
    pub fn event(&mut self, shard: ShardId, database: u8, key: &Key, name: &'static str) {
        self.add(shard, KeyFact::Event { database, key: key.clone(), name: name.into() });
    }

    /// Reads the keys of a delta before it is applied. Those of other buckets than databases are
    /// `None`.
    pub(crate) fn before(
        &self,
        replica: &Replica,
        draft: &Draft<'_>,
        AppliedDelta { delta, now, is_of_command }: AppliedDelta<'_>,
    ) -> Result<Vec<Option<KeyBefore>>, StorageError> {
        let read = |source: FeedSource<'_>, Change { bucket, key, .. }: &Change| {
            let Some(database) = bucket.database() else { return Ok(None) };
            let times = KeyEnds::read(source, bucket, key)?;
            let outline = if is_of_command { None } else { KeyOutline::read(source, bucket, key)? };
            let is_unannounced = self.is_unannounced(source, bucket, key, times)?;
            Ok(Some(KeyBefore { database, times, outline, is_unannounced }))
        };
        with_source(replica, draft, now, |source| {
            delta.changes.iter().map(|change| read(source, change)).collect()
        })
    }

    /// Adds the news of a delta that is applied. `before` is the result of [`NewsLog::before`].
    ///
    /// # Errors
    /// Returns [`StorageError::Io`]. After a damaged row the news count as missed, and the read or
    /// write that needs the row takes the replica out of service.
    pub(crate) fn after(
        &mut self,
        replica: &Replica,
        draft: &mut Draft<'_>,
        applied: AppliedDelta<'_>,
        before: Result<Vec<Option<KeyBefore>>, StorageError>,
    ) -> Result<(), StorageError> {
        self.latest = self.latest.max(applied.now);
        if let Some(database) = applied.delta.flush.as_ref().and_then(Bucket::database) {
            // As in Redis, FLUSHDB has no events. One from elsewhere must not go unnoticed.
            let fact = if applied.is_of_command { KeyFact::Flushed(database) } else { KeyFact::Missed };
            self.add(replica.shard(), fact);
        }
        let added = before.and_then(|before| {
            let changes = applied.delta.changes.iter().zip(before);
            changes
                .filter_map(|(change, before)| Some((change, before?)))
                .try_for_each(|(change, before)| self.after_change(replica, draft, applied, change, &before))
        });
        self.unless_damaged(replica.shard(), added)
    }

    fn after_change(
        &mut self,
        replica: &Replica,
        draft: &mut Draft<'_>,
        AppliedDelta { delta, now, is_of_command }: AppliedDelta<'_>,
        change: &Change,
        before: &KeyBefore,
    ) -> Result<(), StorageError> {
        let (shard, database, Change { bucket, key, effects, .. }) =
            (replica.shard(), before.database, change);
        let (times, outline, is_unannounced) = with_source(replica, draft, now, |source| {
            let times = KeyEnds::read(source, bucket, key)?;
            let outline = if is_of_command { None } else { KeyOutline::read(source, bucket, key)? };
            Ok::<_, StorageError>((times, outline, self.is_unannounced(source, bucket, key, times)?))
        })?;
        // The position may be past the row that the key has. One that has expired needs a row too,
        // because the clock may go back a little.
        let end = |times: KeyEnds| times.next.or(times.expiry);
        if [before.times, times].iter().any(|times| times.hides_from.is_some_and(|from| from <= now))
            && let Some(next) = end(times).filter(|next| Some(*next) != end(before.times))
        {
            rows::add_expiry(draft.batch, KeyRef::key(shard, bucket, key), next);
            draft.batch.keep();
        }
        if before.is_unannounced && !is_unannounced {
            self.announced.extend(before.times.expiry.map(|expiry| (expiry, database, key.clone())));
            self.changed(shard, database, key, None);
            self.event(shard, database, key, "expired");
        }
        let is_purge = effects.iter().all(|(_, effect)| matches!(effect, Effect::Drop { .. }));
        let stays_absent = before.outline.is_none() && outline.is_none();
        if is_purge || !is_of_command && (stays_absent || self.planted.has(Bug::RemoteChangeUntold)) {
            return Ok(());
        }
        self.changed(shard, database, key, Some(delta.dot));
        let names = match outline {
            _ if is_of_command || is_unannounced => [None, None],
            Some(outline) => outline.events(before.outline, change, [before.times, times]),
            // The delta has taken longer to arrive than the time to live that it gives.
            None if times.expiry.is_some_and(|expiry| expiry <= now) => [Some("expired"), None],
            None => [Some("del"), None],
        };
        names.into_iter().flatten().for_each(|name| self.event(shard, database, key, name));
        Ok(())
    }

    /// True if a key has expired since somebody listens, and the position is before its row.
    fn is_unannounced(
        &self,
        source: FeedSource<'_>,
        bucket: &Bucket,
        key: &Key,
        times: KeyEnds,
    ) -> Result<bool, StorageError> {
        let since = self.since_in(source.shard);
        let Some(expiry) = times.expiry.filter(|expiry| Some(*expiry) > since && *expiry <= source.now)
        else {
            return Ok(false);
        };
        let is_passed = |last: &ExpiryRow| (last.due, &last.bucket, &last.key) >= (expiry, bucket, key);
        if self.positions.get(&source.shard).is_some_and(is_passed) {
            return Ok(false);
        }
        // A key that was deleted may still have a time.
        Ok(KeyOutline::read(FeedSource { now: expiry.before(1), ..source }, bucket, key)?.is_some())
    }

    /// Returns the time after which a shard's keys are announced when they expire.
    fn since_in(&self, shard: ShardId) -> Option<ClusterTime> {
        self.since.max(self.repaired.get(&shard).copied())
    }

    /// Lists the shards in which keys may have expired.
    pub(crate) fn find_due(&mut self, shards: &Shards, now: ClusterTime) {
        if !self.is_wanted() {
            return;
        }
        if self.due.is_empty() {
            self.announced.retain(|(expiry, ..)| *expiry > self.ticked);
        }
        self.follow_clock(shards, now);
        self.ticked = now;
        let listed = BTreeSet::from_iter(self.due.iter().copied());
        let due =
            shards.iter().filter(|(shard, state)| state.replica.has_expired(now) && !listed.contains(shard));
        self.due.extend(due.map(|(shard, _)| shard));
    }

    /// Takes note of the time. When it goes back, expired keys show again, and expire before the
    /// positions.
    fn follow_clock(&mut self, shards: &Shards, now: ClusterTime) {
        let latest = mem::replace(&mut self.latest, now);
        if now >= latest {
            return;
        }
        self.ticked = self.ticked.min(now);
        if latest.before(CLOCK_STEP_MS_MAX) > now {
            shards.ids().for_each(|shard| self.miss(shard));
        }
        self.since = self.since.min(Some(now));
        self.repaired.values_mut().for_each(|time| *time = now.min(*time));
        self.positions.values_mut().for_each(|last| last.due = last.due.min(now));
    }

    /// True if [`NewsLog::announce_expired`] has something to do.
    pub(crate) fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Announces the keys that have expired, as far as `rows_max` rows of the indexes reach.
    ///
    /// # Errors
    /// As [`NewsLog::after`].
    pub(crate) fn announce_expired(
        &mut self,
        shards: &Shards,
        draft: &mut Draft<'_>,
        now: ClusterTime,
        mut rows_max: usize,
    ) -> Result<(), StorageError> {
        while rows_max > 0
            && let Some(shard) = self.due.pop_front()
        {
            let Some(state) = shards.get(shard).filter(|state| !state.replica.is_out_of_service()) else {
                continue;
            };
            let mut found = Vec::new();
            let scanned =
                rows::scan_expiries_after(&draft.rows(), shard, self.positions.get(&shard), &mut |row| {
                    if row.due > now || found.len() == rows_max {
                        return ControlFlow::Break(());
                    }
                    found.push(row);
                    ControlFlow::Continue(())
                });
            self.unless_damaged(shard, scanned)?;
            rows_max -= found.len().max(1);
            let origins = &*draft.origins;
            draft.disk.fetch(found.len(), &|disk, at| {
                rows::head_row(disk, origins, KeyRef::key(shard, &found[at].bucket, &found[at].key)).is_ok()
            });
            // There may be more, and a key may get a row among those that were found.
            let mut has_more = rows_max == 0;
            for row in found {
                let passed = self.pass_row(&state.replica, draft, now, &row);
                self.positions.insert(shard, row);
                let has_added_due = passed == Ok(true);
                self.unless_damaged(shard, passed.map(drop))?;
                if has_added_due {
                    has_more = true;
                    break;
                }
            }
            if has_more {
                self.due.push_back(shard);
            }
        }
        Ok(())
    }

    /// Announces the key of a row if it loses content at that time, and adds a row for the next
    /// such time. Returns true if the new row is due already.
    fn pass_row(
        &mut self,
        replica: &Replica,
        draft: &mut Draft<'_>,
        now: ClusterTime,
        ExpiryRow { due, bucket, key }: &ExpiryRow,
    ) -> Result<bool, StorageError> {
        let (shard, Some(database)) = (replica.shard(), bucket.database()) else { return Ok(false) };
        let (next, event) = with_source(replica, draft, now, |source| {
            let ends_at = |now| KeyEnds::read(FeedSource { now, ..source }, bucket, key);
            let times = ends_at(*due)?;
            let event = if times.expiry == Some(*due) {
                self.is_unannounced(source, bucket, key, times)?.then_some("expired")
            } else if times.hides_from.is_some_and(|from| from <= *due)
                && ends_at(due.before(1))?.next == Some(*due)
                && Some(*due) > self.since_in(shard)
                && !self.announced.contains(&(*due, database, key.clone()))
            {
                // Only a part expires if regions have begun the key at different times.
                Some(KeyOutline::read(source, bucket, key)?.map_or("expired", KeyOutline::removal_event))
            } else {
                None
            };
            Ok::<_, StorageError>((times.next, event))
        })?;
        if let Some(name) = event {
            self.changed(shard, database, key, None);
            self.event(shard, database, key, name);
        }
        let Some(next) = next else { return Ok(false) };
        rows::add_expiry(draft.batch, KeyRef::key(shard, bucket, key), next);
        draft.batch.keep();
        Ok(next <= now)
    }

    /// Puts out the news of a turn, after which clients read by the time `now`.
    pub(crate) fn end_turn(&mut self, turn: &mut Turn, shards: &Shards, now: ClusterTime) {
        if !self.is_wanted() {
            return;
        }
        self.follow_clock(shards, now);
        self.bytes = 0;
        if self.news.is_empty() && self.missed.is_empty() {
            return;
        }
        let missed =
            mem::take(&mut self.missed).into_iter().map(|shard| KeyNews { shard, fact: KeyFact::Missed });
        self.news.extend(missed);
        turn.outputs.push(Output::KeyNews(mem::take(&mut self.news)));
    }

    fn changed(&mut self, shard: ShardId, database: u8, key: &Key, dot: Option<Dot>) {
        self.add(shard, KeyFact::Changed { database, key: key.clone(), dot });
    }

    fn add(&mut self, shard: ShardId, fact: KeyFact) {
        let news = KeyNews { shard, fact };
        self.bytes += news.footprint();
        if self.bytes > TURN_BYTES_MAX {
            self.missed.insert(shard);
        } else {
            self.news.push(news);
        }
    }

    fn unless_damaged(&mut self, shard: ShardId, read: Result<(), StorageError>) -> Result<(), StorageError> {
        match read {
            Ok(()) | Err(StorageError::Io(_)) => read,
            Err(_) => {
                self.missed.insert(shard);
                Ok(())
            }
        }
    }
}

/// Calls `read` with a replica as the turn has left it so far.
fn with_source<T>(
    replica: &Replica,
    draft: &Draft<'_>,
    now: ClusterTime,
    read: impl FnOnce(FeedSource<'_>) -> T,
) -> T {
    let rows = draft.rows();
    let rows = &replica.live_rows(&rows, draft.origins);
    read(FeedSource {
        rows,
        shard: replica.shard(),
        reach: replica.reach(),
        frontier: replica.frontier(),
        now,
    })
}
