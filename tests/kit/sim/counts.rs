//! The stored counts and orders: a reader that uses them gets the same answers as from the rows.

use super::machine::Machine;
use super::{Simulation, TICK_US};
use meridian_core::base::expiry::ClusterTime;
use meridian_core::base::name::{Bucket, Key};
use meridian_core::query::feed::FeedSource;
use meridian_core::query::plain_key::{PlainKey, PlainType};
use meridian_core::replica::read::{ReadRequest, read};
use meridian_core::store::range_tombstones::LiveRows;
use meridian_core::store::rows::{self, KeyRef};
use meridian_core::store::storage::StorageError;
use meridian_core::types::{Failure, View};
use std::ops::ControlFlow;

/// Number of ticks of a node between two checks.
const TICKS_BETWEEN: u64 = 37;

impl Simulation {
    /// Checks a replica of a node at some ticks.
    pub(super) fn check_counts(&mut self, at: usize) -> Result<(), String> {
        let ticks = self.now_us / TICK_US + at as u64;
        if !ticks.is_multiple_of(TICKS_BETWEEN) || self.options.only_history {
            return Ok(());
        }
        let shards: Vec<_> = self.plan.ranges.shards().collect();
        let shard = shards[(ticks / TICKS_BETWEEN) as usize % shards.len()];
        if !self.machines[at].can_show(shard) {
            return Ok(());
        }
        let Machine { node, disk, clock, .. } = &mut self.machines[at];
        let mut found = Ok(0);
        let read = node.transaction(clock.now(self.now_us), disk, |transaction| {
            transaction.read(shard, &mut |source| {
                // A flipped bit is left for the node to find.
                found = compare(source).unwrap_or(Ok(0));
                Ok(())
            })
        });
        assert_eq!(read, Ok(Ok(())), "a replica in service can be read");
        self.figures.counted += found.map_err(|why| format!("counts: n{}, {shard:?}: {why}", at + 1))?;
        Ok(())
    }
}

/// Compares all keys of a replica, as they are now and with their expired lives. Returns the number
/// of collections that had counts.
fn compare(source: FeedSource<'_>) -> Result<Result<u64, String>, StorageError> {
    let uncounted = source.rows.range_tombstones.without_counts();
    let rows = &LiveRows { range_tombstones: &uncounted, ..*source.rows };
    let mut counted = 0;
    for bucket in rows::buckets(rows.disk, source.shard, "")? {
        for now in [source.now, ClusterTime(1)] {
            let (with, without) = (FeedSource { now, ..source }, FeedSource { now, rows, ..source });
            let mut keys = Vec::new();
            PlainKey::scan(without, &bucket, b"", b"", &mut |key, plain_type| {
                keys.push((key.clone(), plain_type));
                ControlFlow::Continue(())
            })?;
            let existing = keys.iter().filter(|(_, plain_type)| plain_type.is_some()).count() as u64;
            let stored = PlainKey::count(with, &bucket, &mut || ControlFlow::Continue(()))?;
            if bucket.database().is_some() && stored.is_some_and(|stored| stored != existing) {
                return Ok(Err(format!("{bucket:?} has {existing} keys, and counts {stored:?}")));
            }
            for (key, plain_type) in keys {
                let ((items, answers), (count, right)) =
                    (look(with, &bucket, &key)?, look(without, &bucket, &key)?);
                let stored = PlainKey::open(with, &bucket, &key)?.items()?;
                if answers != right || items != count || stored.is_some_and(|stored| stored != count) {
                    return Ok(Err(format!(
                        "{key:?} at {now:?} counts {stored:?} and reads {answers}, not {right}"
                    )));
                }
                counted += u64::from(
                    stored.is_some()
                        && matches!(plain_type, Some(PlainType::Hash | PlainType::Set | PlainType::Sorted)),
                );
            }
        }
    }
    Ok(Ok(counted))
}

/// Reads a key in all ways. Returns the number of its fields or members, and the answers.
fn look(source: FeedSource<'_>, bucket: &Bucket, key: &Key) -> Result<(u64, String), StorageError> {
    let plain = PlainKey::open(source, bucket, key)?;
    let (fields, members) = (plain.fields(b"", usize::MAX)?.0, plain.members(b"", usize::MAX)?);
    let ranking = plain.ranking()?;
    let mut ranked = Vec::new();
    for place in ranking.places(0..u64::MAX)? {
        ranked.push((ranking.rank(&place)?, ranking.member(&place)?));
    }
    let middle = ranking.places(ranking.count() / 3..ranking.count() / 2 + 1)?;
    let (list, stream) = (plain.list()?, plain.stream()?);
    let items: Vec<_> = list.places(0..u64::MAX)?.iter().map(|it| list.item(it)).collect::<Result<_, _>>()?;
    let entries = (stream.places(0..u64::MAX)?, plain.groups()?.records(0..u64::MAX)?);
    let count = match plain.plain_type() {
        Some(PlainType::List) => items.len(),
        Some(PlainType::Stream) => entries.0.len(),
        Some(PlainType::Sorted) => ranked.len(),
        Some(PlainType::Hash) => fields.len(),
        Some(PlainType::Set) => members.len(),
        _ => 0,
    };
    let view =
        View::new(source.rows, source.reach.vector, source.now, KeyRef::key(source.shard, bucket, key));
    let whole = match read(view, &ReadRequest::default()) {
        Err(Failure::Storage(error)) => return Err(error),
        whole => whole.map(|found| found.value),
    };
    let answers = (plain.plain_type(), fields, members, plain.last_member()?, ranked, middle, whole);
    Ok((count as u64, format!("{answers:?} {items:?} {entries:?}")))
}
