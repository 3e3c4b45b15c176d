//! The census of a node: the buckets that have keys in some shards, with their sizes.
//!
//! A bucket is read a little in every shard, in rounds. So a small bucket is counted exactly, also
//! if its keys have a `{tag}` and lie in a few shards. Of the shards that have more keys after
//! that, some are read to their end, and the others are taken to be like the median of those.

use super::reply::{BucketsReply, CountedBucket, Precision, value_bytes};
use super::request::{BucketsCall, LIMIT_MAX, ShardSet};
use crate::node::published::Published;
use meridian_core::base::expiry::ClusterTime;
use meridian_core::base::id::ShardId;
use meridian_core::base::name::Bucket;
use meridian_core::query::listing::{Entry, ListedKey, ListedValue, Position, Query};
use meridian_core::replica::read::{Part, ReadRequest};
use meridian_core::store::rows;
use meridian_core::store::storage::StorageError;
use meridian_core::strong::StrongCopy;
use meridian_core::types::{Failure, Refusal, Value};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

/// Work up to which all shards of a bucket are read. A small key is one unit of work.
const EXACT_WORK: u64 = 10_000;
/// Work after which no further shards join the sample.
const SAMPLE_WORK: u64 = 3_000;
/// Number of shards that join the sample together. The median of three ignores one with a tag.
const SAMPLE_SHARDS: usize = 3;
/// Maximum number of small keys that a node reads for the size of a bucket. Then the size is too
/// low, and has `"more":true`.
const BUCKET_WORK_MAX: u64 = 160_000;
/// Maximum time for the size of a bucket, once a key is found. The effect is the same.
pub(super) const BUCKET_TIME_MAX: Duration = Duration::from_secs(5);
/// Time after which a page ends with the bucket that is being read.
pub(super) const PAGE_TIME: Duration = Duration::from_secs(1);
/// Bytes of a register that are one unit of work.
const REGISTER_BYTES_PER_WORK: u64 = 4_096;
/// Bytes of members or fields that are one unit of work.
const COLLECTION_BYTES_PER_WORK: u64 = 64;

/// Returns a page of the merging buckets that have keys in some shards.
pub(super) fn merging(
    published: &Published,
    now: ClusterTime,
    call: &BucketsCall,
    shards: &ShardSet,
) -> Result<BucketsReply, Failure> {
    if published.replicas.out_of_service().any(|shard| shards.contains(&shard)) {
        return Err(Refusal::Quarantined.into());
    }
    let began = Instant::now();
    let mut page = BucketsReply::default();
    // Each shard is under the name of its next bucket.
    let mut fronts = BTreeMap::<Bucket, Vec<ShardId>>::new();
    let mut moved = Vec::from_iter(shards.iter().copied());
    let mut last = None;
    loop {
        for shard in moved {
            let after = last.as_ref().or(call.after.as_ref());
            if let Some(next) = rows::next_bucket(&published.snapshot, shard, after)? {
                fronts.entry(next).or_default().push(shard);
            }
        }
        let Some((bucket, holding)) = fronts.pop_first() else { return Ok(page) };
        if last.is_some() && (page.buckets.len() == call.limit || began.elapsed() > PAGE_TIME) {
            return Ok(BucketsReply { last, ..page });
        }
        if call.shows(&bucket) {
            let (prefix, began) = (&call.prefix[..], Instant::now());
            let count =
                BucketCount { published, now, bucket: &bucket, prefix, began, work: 0, has_key: false };
            page.buckets.extend(count.run(&holding)?);
        }
        (last, moved) = (Some(bucket), holding);
    }
}

/// Returns a page of the strong buckets. They are counted exactly, because the store is small.
pub(super) fn strong(copy: StrongCopy<'_>, call: &BucketsCall) -> Result<BucketsReply, StorageError> {
    let mut page = BucketsReply::default();
    let mut damage = None;
    copy.export(&mut |exported| {
        let Ok((bucket, key, entry)) = exported.map_err(|error| damage = Some(error)) else {
            return ControlFlow::Break(());
        };
        let is_wanted = call.after.as_ref().is_none_or(|after| bucket > *after) && call.shows(&bucket);
        if !is_wanted || !key.as_bytes().starts_with(&call.prefix) {
            return ControlFlow::Continue(());
        }
        let bytes = (key.as_bytes().len() + entry.value.bytes.len()) as u64;
        let is_full = page.buckets.len() == call.limit;
        match page.buckets.last_mut() {
            Some(last) if last.bucket == bucket => {
                (last.keys, last.bytes) = (last.keys + 1, last.bytes + bytes);
            }
            Some(last) if is_full => {
                page.last = Some(last.bucket.clone());
                return ControlFlow::Break(());
            }
            _ => page.buckets.push(CountedBucket { bucket, keys: 1, bytes, precision: Precision::Exact }),
        }
        ControlFlow::Continue(())
    })?;
    damage.map_or(Ok(page), Err)
}

/// The count of one bucket.
struct BucketCount<'a> {
    published: &'a Published,
    now: ClusterTime,
    bucket: &'a Bucket,
    prefix: &'a [u8],
    began: Instant,
    work: u64,
    has_key: bool,
}

/// The part of a bucket that was read in one shard.
struct ShardTally {
    shard: ShardId,
    keys: u64,
    bytes: u64,
    /// The place of the next key; `None` after the last one.
    rest: Option<Position>,
    /// True if a large set or map was not read to its end.
    is_cut: bool,
}

impl BucketCount<'_> {
    /// Counts the bucket in these shards; `None` if it has no key.
    fn run(mut self, shards: &[ShardId]) -> Result<Option<CountedBucket>, Failure> {
        let begin = |shard: &ShardId| ShardTally {
            shard: *shard,
            keys: 0,
            bytes: 0,
            rest: Some(Position(Vec::new())),
            is_cut: false,
        };
        let mut tallies: Vec<ShardTally> = shards.iter().map(begin).collect();
        self.read_evenly(&mut tallies, EXACT_WORK)?;
        let (mut open, ended): (Vec<_>, Vec<_>) = tallies.into_iter().partition(|tally| tally.rest.is_some());
        let sample_end = self.work + SAMPLE_WORK;
        let mut sampled = 0;
        for group in open.chunks_mut(SAMPLE_SHARDS) {
            if self.work >= sample_end {
                break;
            }
            self.read_evenly(group, BUCKET_WORK_MAX)?;
            sampled += group.len();
        }
        let (sample, others) = open.split_at(sampled);
        let total = |of: fn(&ShardTally) -> u64| {
            let mut sizes: Vec<u64> = sample.iter().map(of).collect();
            sizes.sort_unstable();
            let median = sizes.get(sizes.len() / 2).copied().unwrap_or_default();
            let guessed = others.iter().map(|tally| of(tally).max(median));
            ended.iter().chain(sample).map(of).chain(guessed).sum()
        };
        let precision = if ended.iter().chain(sample).any(|tally| tally.is_cut || tally.rest.is_some()) {
            Precision::TooLow
        } else if others.is_empty() {
            Precision::Exact
        } else {
            Precision::Sampled
        };
        let (keys, bytes) = (total(|tally| tally.keys), total(|tally| tally.bytes));
        Ok(self.has_key.then(|| CountedBucket { bucket: self.bucket.clone(), keys, bytes, precision }))
    }

    /// Reads on in shards, with the same work for each, until they end or the work is done.
    fn read_evenly(&mut self, tallies: &mut [ShardTally], work_end: u64) -> Result<(), Failure> {
        loop {
            let open = tallies.iter().filter(|tally| tally.rest.is_some()).count() as u64;
            if open == 0 || self.work >= work_end {
                return Ok(());
            }
            let share = (work_end - self.work).div_ceil(open).min(LIMIT_MAX as u64);
            for tally in tallies.iter_mut().filter(|tally| tally.rest.is_some()) {
                if self.is_spent() {
                    return Ok(());
                }
                self.read(tally, share)?;
            }
        }
    }

    /// True if the count must end. Without a key it goes on, or the bucket could be missed.
    fn is_spent(&self) -> bool {
        self.has_key && (self.work >= BUCKET_WORK_MAX || self.began.elapsed() > BUCKET_TIME_MAX)
    }

    /// Reads the next keys of a shard, for about this much work.
    fn read(&mut self, tally: &mut ShardTally, work: u64) -> Result<(), Failure> {
        let (prefix, after) = (self.prefix.to_vec(), tally.rest.take());
        let query = Query { prefix, after, values: true, limit: work as usize, ..Query::default() };
        let (published, now, bucket, shard) = (self.published, self.now, self.bucket, tally.shard);
        let work_end = self.work + work;
        let mut large = None;
        let mut take = |entry| match entry {
            Entry::Key(listed) if self.work < work_end && large.is_none() => {
                self.has_key = true;
                self.work += 1;
                tally.keys += 1;
                tally.bytes += listed.key.as_bytes().len() as u64;
                match &listed.value {
                    ListedValue::Value(value) => tally.bytes += self.measure(value),
                    ListedValue::PageRequired => large = Some(listed),
                    ListedValue::Nothing => {}
                }
                ControlFlow::Continue(())
            }
            _ => ControlFlow::Break(()),
        };
        tally.rest = published.list(now, bucket, &query, Some(&[shard].into()), &mut take)?;
        large.map_or(Ok(()), |listed| self.read_large(tally, &listed))
    }

    /// Reads a set or map that is too large for a listing, in pages.
    fn read_large(&mut self, tally: &mut ShardTally, listed: &ListedKey) -> Result<(), Failure> {
        let mut after = None;
        while !self.is_spent() {
            let part = Part::Page { prefix: String::new(), after, limit: LIMIT_MAX };
            let request = ReadRequest { part, ..ReadRequest::whole(listed.types.first().copied()) };
            let page = match self.published.read(self.now, self.bucket, &listed.key, &request) {
                // A field is too large for a page, or removed members are not purged yet.
                Err(Failure::Refused(Refusal::PageRequired { .. } | Refusal::Purging)) => break,
                page => page?,
            };
            tally.bytes += page.value.map_or(0, |value| self.measure(&value));
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
        tally.is_cut = true;
        Ok(())
    }

    /// Returns the bytes of a value, and counts the work of reading it.
    fn measure(&mut self, value: &Value) -> u64 {
        let (bytes, bytes_per_work) = match value {
            Value::Register { bytes, .. } => (bytes.len(), REGISTER_BYTES_PER_WORK),
            Value::Multi(_) => (value_bytes(value), REGISTER_BYTES_PER_WORK),
            _ => (value_bytes(value), COLLECTION_BYTES_PER_WORK),
        };
        self.work += bytes as u64 / bytes_per_work;
        bytes as u64
    }
}
