//! The frames of calls between nodes. The order of the fields and the tags are the protocol.
//!
//! A call is [`CallOptions`] and a [`PeerCall`]. Its answer is a [`Served`] with the reply. For a
//! watch or a backup the reply is empty, and each further frame is a [`FeedEvent`].
//!
//! The sender has checked the client's rights, and cancels a call by stopping the stream. From data
//! format 11 on, a write may begin with the tag 0 and a pin, and an answer ends with the pin of the
//! node that gave it.

use super::wire::{Wire, WireInput, wire, wire_enums, wire_structs};
use crate::node::published::SessionToken;
use crate::service::error::ServiceError;
use crate::service::reply::{
    BatchReply, BucketsReply, ChangedKey, CountedBucket, FeedEvent, Found, ListReply, OperationReply,
    Precision, Reached, ReadReply, Served, WriteReply,
};
use crate::service::request::{
    AwaitCall, BatchCall, BucketsCall, CallOptions, Consistency, HomeCall, JobCall, LIMIT_MAX, ListCall,
    PopId, ReadCall, RepeatedCall, ReplicasCall, ShardSet, Since, StaleCall, StrongWatchCall, TIMEOUT_MAX,
    WantsValue, WatchCall, WriteCall,
};
use crate::token::FeedCursor;
use meridian_api::session::Session;
use meridian_core::base::codec::{DecodeError, Encode, put_bytes};
use meridian_core::base::expiry::{Lifetime, Ttl};
use meridian_core::base::hlc::Hlc;
use meridian_core::base::id::{Dot, NodeId, ShardId};
use meridian_core::base::idempotency::KeyedRequest;
use meridian_core::base::name::{Bucket, ContentType, Key, Member};
use meridian_core::base::path::{Field, Path};
use meridian_core::base::pin::{Pin, Pinning};
use meridian_core::causal::cell::{Blob, Type};
use meridian_core::causal::context::Context;
use meridian_core::node::{Level, Operation, Request};
use meridian_core::query::feed::Selection;
use meridian_core::query::listing::{Entry, ListedKey, ListedValue, Position, Query};
use meridian_core::replica::read::{Part, ReadRequest, ReadResult};
use meridian_core::replica::write::{OPERATIONS_MAX, Write, WriteRequest, Written};
use meridian_core::strong::{EntryChange, Precondition, StrongAnswer, StrongEntry};
use meridian_core::types::Value;
use meridian_core::types::counter::CounterOp;
use meridian_core::types::flag::FlagOp;
use meridian_core::types::map::FieldWrite;
use meridian_core::types::ordered::{PageOrder, RankQuery};
use meridian_core::types::set::{SetChange, SetOp};
use meridian_core::types::sorted::{Scored, SortedChange, SortedOp, SortedPage};
use meridian_core::value::decimal::Decimal;
use meridian_core::value::score::{Keep, Score};
use std::sync::Arc;
use std::time::Duration;

/// A call that one node sends to another.
pub(in crate::service) enum PeerCall {
    Read(ReadCall),
    Write(WriteCall),
    Batch(BatchCall),
    List(ListCall),
    Watch(WatchCall),
    Stale(StaleCall),
    StrongWatch(StrongWatchCall),
    /// Asks for a merging bucket with keys whose name begins with `strong.`.
    MisnamedBucket,
    Buckets(BucketsCall),
    BackupShard(ShardId),
    /// Asks for all strong keys, at this revision or a later one.
    BackupStrong(u64),
    Settle,
    Job(JobCall),
    Replicas(ReplicasCall),
    HomeJob(HomeCall),
    /// The encodings of several [`HomeCall`]s. Each is decoded and answered by itself.
    Bundle(Vec<Vec<u8>>),
    /// The answer is true if the client is released. The stream then holds its place.
    Await(AwaitCall),
    /// A write or a batch that only the home of its queue database may answer.
    HomeWrite(WriteCall),
    HomeBatch(BatchCall),
    /// The answer is the reply to an earlier [`HomeCall`], once more.
    Popped(PopId),
    /// Nodes know it since format 11.
    Repeated(RepeatedCall),
    /// Asks for the news of the Redis keys in these shards, also since format 11.
    KeyNews(ShardSet),
    /// The two calls of a backup with the numbers of a position, also since format 11.
    ShardChanges(ShardId, Vec<u64>),
    StrongChanges(u64, Vec<u64>),
}

// -- calls ----------------------------------------------------------------------------------------

wire_structs! {
    CallOptions { consistency, session, shards };
    Consistency { level, timeout, staleness_max } if has_valid_timeout;
    ReadCall { bucket, key, request };
    WriteCall { bucket, key, request, wants_value };
    BatchCall { operations, is_atomic } if is_valid_batch;
    ListCall { bucket, query };
    BucketsCall { only, prefix, after, limit } if has_valid_limit;
    WatchCall { selection, since };
    JobCall { job, rivals };
    HomeCall { job, may_pass_on, pop };
    RepeatedCall { call, age_ms };
    AwaitCall { bucket, keys, since_ms };
    ReplicasCall { shards, wanted, timeout };
    StrongWatchCall { selection, current, after };
    Request { bucket, key, operation };
    ReadRequest { named, path, part } if is_valid_read;
    FieldWrite { path, named, write } if is_valid_field;
    Query { prefix, start, end, delimiter, reverse, values, limit, after } if is_valid_query;
    RankQuery { order, min, max, offset, after, limit };
    Selection { bucket, prefix };
    FeedCursor { unlisted, seen };
}

wire_enums! {
    PeerCall {
        1 Read(call), 2 Write(call), 3 Batch(call), 4 List(call), 5 Watch(call), 6 Stale(call),
        7 StrongWatch(call), 8 MisnamedBucket, 9 Buckets(call), 10 BackupShard(shard),
        11 BackupStrong(revision), 12 Settle, 13 Job(call), 14 Replicas(call),
        15 HomeJob(call), 16 Bundle(calls), 17 Await(call), 18 HomeWrite(call), 19 HomeBatch(call),
        20 Popped(id), 21 Repeated(call), 22 KeyNews(shards), 23 ShardChanges(shard, since),
        24 StrongChanges(revision, since)
    }
    StaleCall { 1 Get(bucket, key, precondition), 2 List(call) }
    Precondition { 1 None, 2 Revision(revision), 3 Exists, 4 Absent }
    Level { 1 Quorum, 2 All, 3 RegionQuorum }
    WantsValue { 1 Never, 2 OfRegister, 3 Always }
    Since { 1 Now, 2 Start, 3 Cursor(cursor) }
    Operation { 1 Read(request), 2 Write(request) }
    Part {
        1 Whole, 2 Member(member), 3 Page { prefix, after, limit }, 4 Rank { member, is_descending }, 5 Ranks(query),
        6 Registers, 7 Groups { after, limit }, 8 Undelivered(group)
    }
    Lifetime { 1 Usual, 2 Ttl(ttl), 3 Unlimited, 4 Keep(initial) }
    Write {
        1 Put { content_type, value }, 2 Delete, 3 Counter(ops), 4 Set(ops), 5 Flag(ops),
        6 Observe(numbers), 7 Map(ops), 8 Touch, 9 Sorted(ops), 10 List(ops), 11 Stream(ops),
        12 Distinct { added, estimates }, 13 Json(ops)
    }
    CounterOp { 1 Increment(by), 2 Reset, 3 Fraction(by) }
    SortedOp { 1 Score(member, score, keep), 2 Increment(member, by), 3 Advance(member, to), 4 Remove(member), 5 Clear, 6 WipeRanks(first, end) }
    PageOrder { 1 Ascending, 2 Descending, 3 ByName }
    Keep { 1 Highest, 2 Lowest }
    SetOp { 1 Add(members), 2 Remove(members), 3 Clear }
    FlagOp { 1 Enable, 2 Disable }
}

/// The tag of a pin before a write. No kind of write has it, so a request without a pin has the
/// bytes of protocol 4.
const PINNED: u8 = 0;

impl Wire for WriteRequest {
    fn put(&self, out: &mut Vec<u8>) {
        let WriteRequest { write, named, context, overwrites, lifetime, keyed, pinning } = self;
        if *pinning != Pinning::Absent {
            out.push(PINNED);
            let pin = if let Pinning::To(pin) = pinning { Some(*pin) } else { None };
            pin.put(out);
        }
        write.put(out);
        named.put(out);
        context.put(out);
        overwrites.put(out);
        lifetime.put(out);
        keyed.put(out);
    }

    fn take(input: &mut WireInput<'_>) -> Result<Self, DecodeError> {
        let mut pinning = Pinning::Absent;
        let mut ahead = input.bytes;
        if ahead.u8()? == PINNED {
            input.bytes = ahead;
            pinning = <Option<Pin> as Wire>::take(input)?.map_or(Pinning::New, Pinning::To);
        }
        let ((write, named), (context, overwrites)) = Wire::take(input)?;
        let (lifetime, keyed) = Wire::take(input)?;
        let request = WriteRequest { write, named, context, overwrites, lifetime, keyed, pinning };
        if is_valid_write(&request) { Ok(request) } else { Err(DecodeError::Invalid("WriteRequest")) }
    }
}

fn has_valid_timeout(consistency: &Consistency) -> bool {
    consistency.timeout <= TIMEOUT_MAX
}

fn has_valid_limit(call: &BucketsCall) -> bool {
    (1..=LIMIT_MAX).contains(&call.limit)
}

fn is_valid_batch(batch: &BatchCall) -> bool {
    let size = |request: &Request| match &request.operation {
        Operation::Read(_) => 1,
        Operation::Write(request) => request.write.size(),
    };
    let pops = |request: &Request| matches!(&request.operation, Operation::Write(it) if it.write.pops());
    batch.operations.iter().map(size).sum::<usize>() <= OPERATIONS_MAX && !batch.operations.iter().any(pops)
}

fn is_valid_read(request: &ReadRequest) -> bool {
    let is_long = match request.part {
        Part::Page { limit, .. } | Part::Ranks(RankQuery { limit, .. }) | Part::Groups { limit, .. } => {
            limit > LIMIT_MAX
        }
        _ => false,
    };
    !is_long && !request.path.is_flat()
}

fn is_valid_write(request: &WriteRequest) -> bool {
    (1..=OPERATIONS_MAX).contains(&request.write.size()) && !request.write.has_fraction()
}

fn is_valid_field(field: &FieldWrite) -> bool {
    match &field.write {
        write if field.path.is_flat() || write.is_flat() => false,
        Write::Delete => true,
        Write::Map(_) | Write::Touch => false,
        write => !field.path.is_root() && write.size() > 0,
    }
}

fn is_valid_query(query: &Query) -> bool {
    (1..=LIMIT_MAX).contains(&query.limit) && !query.delimiter.iter().chain(&query.end).any(Vec::is_empty)
}

// -- replies --------------------------------------------------------------------------------------

impl<T: Wire> Wire for Served<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.session.put(out);
        self.served_by.put(out);
        self.result.is_ok().put(out);
        match &self.result {
            Ok(reply) => reply.put(out),
            Err(error) => error.put(out),
        }
        // No node has a pin before all can read it.
        self.pin.iter().for_each(|pin| pin.put(out));
    }

    fn take(input: &mut WireInput<'_>) -> Result<Self, DecodeError> {
        let (session, served_by) = Wire::take(input)?;
        let result = if bool::take(input)? { Ok(T::take(input)?) } else { Err(Wire::take(input)?) };
        let pin = (input.bytes.left() > 0).then(|| Wire::take(input)).transpose()?;
        Ok(Served { served_by, pin, ..Served::new(result, session) })
    }
}

wire_structs! {
    ReadReply { found, reached, staleness_ms };
    WriteReply { written, value, context, expires_in_ms, is_repeated, reached };
    BatchReply { operations, reached };
    ListReply { entries, next, staleness_ms };
    BucketsReply { buckets, last };
    CountedBucket { bucket, keys, bytes, precision };
    Found { read, lacks_field };
    ReadResult { value, next, hidden, shown, expires_in_ms, context };
    ChangedKey { key, node, hlc };
    EntryChange { revision, bucket, key, entry };
    ListedKey { key, types, register, expires_in_ms, value };
    SetChange { added, removed, more };
    SortedChange { change, score };
    SortedPage { members, rank, count };
    Scored { member, score };
    Blob { content_type, value };
}

wire_enums! {
    Reached { 1 Local, 2 Level { level, acks }, 3 Unconfirmed { acks, wanted } }
    OperationReply { 1 Read(found), 2 Written(written), 3 Failed(error) }
    FeedEvent {
        1 Changes(keys), 2 Bookmark(cursor), 3 End(error), 4 Revisions(changes, reached), 5 Lines(bytes),
        6 KeyNews(batch)
    }
    Precision { 1 Exact, 2 Sampled, 3 TooLow }
    Entry { 1 Key(listed), 2 Prefix(prefix) }
    ListedValue { 1 Nothing, 2 Value(value), 3 PageRequired }
    Written {
        1 Done, 2 Put(key_type), 3 Counter(sum), 4 Set(change), 5 Flag(enabled),
        6 Extremum(key_type, number), 7 Map(changed), 8 Sorted(change), 9 List(change), 10 Stream(change),
        11 Distinct(change), 12 Bounded(value), 13 Json(changed)
    }
    Value {
        1 Register { content_type, bytes }, 2 Counter(sum), 3 Set(members), 4 Multi(blobs),
        5 Flag(enabled), 6 Max(number), 7 Min(number), 8 Map(fields), 9 Sorted(page), 10 List(page),
        11 Stream(page), 12 Distinct(sketch), 13 Bounded(value), 14 Json(json)
    }
}

// -- names and numbers ----------------------------------------------------------------------------

wire! {
    Bucket: |name, out| put_bytes(out, name.as_str().as_bytes()), |input| Bucket::stored(input.bytes.text()?).ok();
    Key: |key, out| put_bytes(out, key.as_bytes()), |input| Key::new(input.bytes.bytes()?).ok();
    Member: |name, out| put_bytes(out, name.as_bytes()), |input| Member::from_bytes(input.bytes.bytes()?).ok();
    Field: |name, out| put_bytes(out, name.as_bytes()), |input| Field::from_bytes(input.bytes.bytes()?).ok();
    Position: |position, out| position.0.put(out), |input| Some(Position(Wire::take(input)?));
    NodeId: |node, out| out.extend(node.0.to_be_bytes()), |input| Some(NodeId(u128::from_be_bytes(input.bytes.array()?)));
    Score: |score, out| out.extend(score.to_bytes()), |input| Score::from_bytes(input.bytes.array()?);
    Decimal: |number, out| number.0.put(out), |input| Some(Decimal(Wire::take(input)?));
    PopId: |id, out| id.0.put(out), |input| Some(PopId(Wire::take(input)?));
    Hlc: |hlc, out| hlc.0.put(out), |input| Some(Hlc(Wire::take(input)?));
    Ttl: |ttl, out| ttl.ms().put(out), |input| Ttl::from_ms(Wire::take(input)?);
    Duration:
        |time, out| u64::try_from(time.as_millis()).unwrap_or(u64::MAX).put(out),
        |input| Some(Duration::from_millis(Wire::take(input)?));
    ShardSet:
        |shards, out| Vec::from_iter(shards.iter().copied()).put(out),
        |input| Some(Vec::<ShardId>::take(input)?.into_iter().collect());
    Session: |session, out| session.to_bytes(usize::MAX).put(out), |input| Session::from_bytes(input.bytes.bytes()?);
    Arc<SessionToken>: |token, out| token.session.put(out), |input| Some(SessionToken::shared(Wire::take(input)?));
    Arc<EntryChange>: |change, out| EntryChange::put(change, out), |input| Some(Arc::new(Wire::take(input)?));
    ServiceError:
        |error, out| serde_json::to_vec(&error.problem).expect("a problem is plain data").put(out),
        |input| ServiceError::from_json(input.bytes.bytes()?);
}

/// Implements [`Wire`] for types that have an encoding in core.
macro_rules! as_in_core {
    ($($type:ty),+) => {
        wire! { $($type: |value, out| value.encode(out), |input| Some(Encode::decode(&mut input.bytes)?);)+ }
    };
}

as_in_core!(ContentType, Context, Dot, KeyedRequest, Path, Pin, ShardId, StrongAnswer, StrongEntry, Type);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::forward::wire::{decode, encode};

    #[test]
    fn a_page_of_groups_over_the_limit_is_refused() {
        let page = |limit| ReadRequest { part: Part::Groups { after: None, limit }, ..Default::default() };
        let forwarded = |limit| decode::<ReadRequest>(&encode(&page(limit))).ok();
        assert_eq!(forwarded(LIMIT_MAX), Some(page(LIMIT_MAX)));
        assert_eq!(forwarded(LIMIT_MAX + 1), None);
    }
}
