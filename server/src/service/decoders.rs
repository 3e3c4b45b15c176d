//! Decoders of the calls between nodes and of their answers, for tests and fuzzers.

use super::error::ServiceError;
use super::forward::frames::PeerCall;
use super::forward::remote::call_frame;
use super::forward::wire::{Wire, decode, encode};
use super::reply::{
    BatchReply, BucketsReply, ChangedKey, CountedBucket, FeedEvent, Found, JobReply, ListReply, NewsBatch,
    OperationReply, Precision, Reached, ReadReply, Served, WriteReply,
};
use super::request::{
    AwaitCall, BatchCall, BucketsCall, CallOptions, HomeCall, JobCall, ListCall, PopId, ReadCall,
    RepeatedCall, ReplicasCall, Since, StaleCall, StrongWatchCall, TIMEOUT, WatchCall, WriteCall,
};
use crate::decoder::Decoder;
use crate::node::published::SessionToken;
use crate::token::FeedCursor;
use meridian_api::session::Session;
use meridian_core::base::codec::Encode as _;
use meridian_core::base::hlc::Hlc;
use meridian_core::base::id::{Dot, NodeId, OriginId, ShardId};
use meridian_core::base::name::{Bucket, ContentType, Key, Member};
use meridian_core::base::path::Field;
use meridian_core::causal::cell::{Blob, Type};
use meridian_core::causal::context::Context;
use meridian_core::node::{Level, Operation, Request};
use meridian_core::query::awaited::Awaited;
use meridian_core::query::feed::Selection;
use meridian_core::query::key_news::{KeyFact, KeyNews};
use meridian_core::query::listing::{Entry, ListedKey, ListedValue, Position, Query};
use meridian_core::query::plain_key::KeyMark;
use meridian_core::replica::read::ReadResult;
use meridian_core::replica::write::{Write, WriteRequest, Written};
use meridian_core::strong::{EntryChange, Precondition, StrongAnswer};
use meridian_core::types::Value;
use meridian_core::types::counter::CounterOp;
use meridian_core::types::document::{JsonAction, JsonOp, JsonStep, JsonUpdate};
use meridian_core::types::list::{Item, ListOp, ListPage};
use meridian_core::types::policy::Policy;
use meridian_core::types::set::SetOp;
use meridian_core::types::sorted::{Scored, SortedOp, SortedPage};
use meridian_core::types::stream::{NewId, StreamEntry, StreamOp, StreamPage};
use meridian_core::value::group_record::{Consumer, GroupFact, GroupName, GroupRecord, PendingEntry};
use meridian_core::value::item_id::{End, ItemId};
use meridian_core::value::json::Json;
use meridian_core::value::score::{Keep, Score};
use meridian_core::value::sketch::Sketch;
use meridian_core::value::stream_entry::{EntryFields, EntryId};
use meridian_redis::command::Command;
use meridian_redis::job::{Job, Unit, Watched};
use meridian_redis::reply::Reply;
use meridian_redis::terms::Terms;

pub(crate) const DECODERS: [Decoder; 2] = [
    Decoder { name: "call", check: survives::<(CallOptions, PeerCall)>, seeds: calls, memory_per_byte: 256 },
    Decoder { name: "call-answer", check: answer, seeds: answers, memory_per_byte: 512 },
];

/// Decodes a value. It survives being encoded again.
fn survives<T: Wire>(bytes: &[u8]) -> bool {
    let Ok(encoded) = decode::<T>(bytes).map(|value| encode(&value)) else { return false };
    assert_eq!(decode::<T>(&encoded).map(|value| encode(&value)), Ok(encoded));
    true
}

fn answer(bytes: &[u8]) -> bool {
    survives::<Served<ReadReply>>(bytes)
        | survives::<Served<WriteReply>>(bytes)
        | survives::<Served<BatchReply>>(bytes)
        | survives::<Served<ListReply>>(bytes)
        | survives::<Served<StrongAnswer>>(bytes)
        | survives::<Served<BucketsReply>>(bytes)
        | survives::<Served<JobReply>>(bytes)
        | survives::<FeedEvent>(bytes)
}

fn members() -> Vec<Member> {
    [&b""[..], b"m", b"\xff"].map(|name| Member::from_bytes(name).expect("a member")).into()
}

fn item() -> Item {
    let blob = Blob { content_type: ContentType::new("a/b").expect("a content type"), value: vec![1] };
    Item { id: ItemId::imported(None, 7).expect("an id"), blob }
}

fn records() -> [GroupRecord; 3] {
    let (id, name) = (entry().id, || GroupName::new(b"g").expect("a name"));
    let facts = [
        GroupFact::Cursor(id),
        GroupFact::Consumer(Consumer { name: name(), seen_ms: 300, active_ms: 0 }),
        GroupFact::Pending(PendingEntry { id, consumer: name(), delivered_ms: 300, deliveries: 2 }),
    ];
    facts.map(|fact| GroupRecord { group: name(), fact })
}

fn entry() -> StreamEntry {
    StreamEntry { id: EntryId { ms: 7, seq: 1 }, fields: EntryFields::new(&["a", "b"]).expect("a pair") }
}

fn calls() -> Vec<Vec<u8>> {
    let bucket = Bucket::new("b").expect("a bucket");
    let policy = Policy { defaults: vec![("put", Type::Multi)], ttl: None };
    let call = WriteCall::policy(&bucket, Some(&policy));
    let writes = [
        Write::Counter(vec![CounterOp::Increment(-5), CounterOp::Reset]),
        Write::Set(vec![SetOp::Add(members()), SetOp::Clear]),
        Write::Observe(vec![i64::MIN]),
        Write::Touch,
        Write::Sorted(vec![SortedOp::Score(b"m".into(), Score::ZERO, Some(Keep::Lowest)), SortedOp::Clear]),
        Write::List(vec![ListOp::Insert(item().id, End::Front, item().blob), ListOp::Trim(End::Back, 3)]),
        Write::Stream(vec![StreamOp::Append(NewId::Within(7), entry().fields), StreamOp::Remove(entry().id)]),
        Write::Stream(records().map(StreamOp::Record).into()),
        Write::Json(vec![JsonOp {
            path: vec!["a".into()],
            action: JsonAction::Push(Json::array([Json::object([])])),
        }]),
        Write::Json(vec![JsonOp {
            path: vec![JsonStep { text: "-1".into(), is_index: true }],
            action: JsonAction::Update(
                JsonUpdate { from: None, to: Some(Json::array([])), id: "id".into() }.into(),
            ),
        }]),
        Write::Distinct { added: Sketch::of([&b"m"[..]]), estimates: true },
    ];
    let operations = writes.map(|write| {
        let request = WriteRequest { write, context: Some(Context::default()), ..call.request.clone() };
        Request { bucket: bucket.clone(), key: call.key.clone(), operation: Operation::Write(request) }
    });
    let query = Query { delimiter: Some(b"/".into()), limit: 5, ..Query::default() };
    let selection = Selection { bucket: bucket.clone(), prefix: b"p".into() };
    let calls = [
        PeerCall::Read(ReadCall::policy(&bucket)),
        PeerCall::Stale(StaleCall::Get(bucket.clone(), call.key.clone(), Precondition::Revision(7))),
        PeerCall::StrongWatch(StrongWatchCall { selection: selection.clone(), current: 9, after: Some(7) }),
        PeerCall::Write(call),
        PeerCall::Batch(BatchCall { operations: operations.into(), is_atomic: true }),
        PeerCall::Buckets(BucketsCall {
            only: Some(vec![bucket.clone()]),
            prefix: b"p".into(),
            after: None,
            limit: 5,
        }),
        PeerCall::BackupShard(ShardId(3)),
        PeerCall::BackupStrong(7),
        PeerCall::ShardChanges(ShardId(3), vec![7, 1]),
        PeerCall::StrongChanges(7, vec![7, 0, 7, 5]),
        PeerCall::Settle,
        PeerCall::Await(AwaitCall {
            bucket: bucket.clone(),
            keys: vec![(Key::new(b"k").expect("a key"), Awaited::EntryAfter(entry().id))],
            since_ms: 9,
        }),
        PeerCall::Job(JobCall { job: job(), rivals: vec![NodeId(7)] }),
        PeerCall::HomeJob(HomeCall { pop: Some(PopId(7)), ..HomeCall::new(job(), true) }),
        PeerCall::Popped(PopId(7)),
        PeerCall::Repeated(RepeatedCall { call: HomeCall::new(job(), true), age_ms: 3_000 }),
        PeerCall::Bundle(vec![encode(&HomeCall::new(job(), false))]),
        PeerCall::Replicas(ReplicasCall {
            shards: vec![(ShardId(3), vec![Dot::new(OriginId(7), 1)])],
            wanted: 2,
            timeout: TIMEOUT,
        }),
        PeerCall::List(ListCall { bucket, query }),
        PeerCall::Watch(WatchCall { selection, since: Since::Cursor(FeedCursor::default()) }),
    ];
    let options = CallOptions { session: Some(Session::new([1; 4])), ..CallOptions::default() };
    calls.map(|call| call_frame(&options.part([ShardId(3)].into()), &call)).into()
}

fn job() -> Job {
    let command = Command::new(3, vec![b"set".into(), b"k".into(), b"v".into()]).expect("a command");
    let mark = KeyMark::from_bytes(&[0, 0, 1, 1, 9]).expect("a mark");
    let watched = Watched { database: 3, key: Key::new(b"k").expect("a key"), mark };
    let units = [Unit::Command(command.clone()), Unit::Multi(vec![command], vec![watched])].into();
    Job { units, terms: Terms::unlimited(1 << 20).into(), shards: Some([ShardId(3)].into()) }
}

/// Returns a reply of each kind.
fn job_replies() -> Vec<Reply> {
    let texts = vec![Reply::OK, Reply::error("ERR"), Reply::Text("t".into()), Reply::bulk("b")];
    let pairs = vec![(Reply::Integer(-1), Reply::Null), (Reply::NullArray, Reply::Push(Vec::new()))];
    vec![
        Reply::Array(vec![Reply::Set(texts)]),
        Reply::Map(pairs),
        Reply::Pairs(vec![(Reply::Null, Reply::double(0.5))]),
        Reply::ByProtocol([Reply::Null, Reply::Integer(1)].into()),
        Reply::Keyed(vec![(Reply::bulk("k"), Reply::NullArray)]),
    ]
}

/// Returns a map with a field of each type.
fn value() -> Value {
    let content_type = ContentType::new("a/b").expect("a content type");
    let values = [
        Value::Register { content_type: content_type.clone(), bytes: vec![0xff] },
        Value::Multi(vec![Blob { content_type, value: vec![1] }]),
        Value::Counter(i128::MIN),
        Value::Set(members()),
        Value::Flag(true),
        Value::Max(1),
        Value::Min(-1),
        Value::Sorted(SortedPage {
            members: vec![Scored { member: b"m".into(), score: Score::ZERO }],
            rank: Some(1),
            count: 2,
        }),
        Value::List(ListPage { items: vec![item()], count: 2 }),
        Value::Stream(
            StreamPage {
                entries: vec![entry()],
                count: 2,
                groups: records().into(),
                ..StreamPage::default()
            }
            .into(),
        ),
        Value::Bounded(3),
        Value::Json(Json::object([])),
        Value::Distinct(Sketch::of([&b"m"[..]])),
    ];
    Value::Map(values.map(|value| (Field::new(value.key_type().as_str()).expect("a field"), value)).into())
}

fn served(reply: impl Wire) -> Vec<u8> {
    encode(&Served::new(Ok(reply), Some(SessionToken::shared(Session::new([1; 4])))))
}

fn answers() -> Vec<Vec<u8>> {
    let reached = Reached::Level { level: Level::Quorum, acks: 2 };
    let expires_in_ms = Some(9);
    let shown = vec![Dot::new(OriginId(7), 1)];
    let read = ReadResult {
        value: Some(value()),
        next: None,
        hidden: vec![Type::Set],
        shown,
        expires_in_ms,
        context: Context::default(),
    };
    let key = Key::new(b"k").expect("a key");
    let bucket = Bucket::new("strong.b").expect("a bucket");
    let counted = CountedBucket { bucket: bucket.clone(), keys: 2, bytes: 9, precision: Precision::Sampled };
    let change = EntryChange { revision: 7, bucket, key: key.clone(), entry: None };
    let key = ListedKey {
        key,
        types: vec![Type::Map],
        register: None,
        expires_in_ms,
        value: ListedValue::Value(value()),
    };
    let entries = vec![Entry::Key(key.clone()), Entry::Prefix(b"p/".into())];
    let written = Written::Extremum(Type::Max, 3);
    vec![
        served(ReadReply { found: Found { read, lacks_field: false }, reached, staleness_ms: None }),
        served(WriteReply {
            written: written.clone(),
            value: None,
            context: Context::default(),
            expires_in_ms,
            is_repeated: true,
            reached,
        }),
        served(BatchReply {
            operations: vec![
                OperationReply::Written(written),
                OperationReply::Failed(ServiceError::stopping()),
            ],
            reached,
        }),
        served(JobReply { replies: job_replies(), written: vec![(ShardId(3), Dot::new(OriginId(7), 1))] }),
        served(ListReply { entries, next: Some(Position(b"q".into())), staleness_ms: Some(3) }),
        served(BucketsReply { last: Some(counted.bucket.clone()), buckets: vec![counted] }),
        encode(&FeedEvent::Changes(vec![ChangedKey { key, node: Some("n1".into()), hlc: Some(Hlc(5)) }])),
        encode(&FeedEvent::Revisions(vec![change.into()], Some(7))),
        encode(&FeedEvent::Lines(b"{}\n".into())),
        encode(&FeedEvent::KeyNews(NewsBatch { news: key_news(), current: 7 })),
        encode(&FeedEvent::Bookmark(FeedCursor::default())),
    ]
}

fn key_news() -> Vec<KeyNews> {
    let key = Key::new(b"k").expect("a key");
    let changed = KeyFact::Changed { database: 16, key: key.clone(), dot: Some(Dot::new(OriginId(7), 1)) };
    let facts = [
        changed,
        KeyFact::Event { database: 0, key, name: "set".into() },
        KeyFact::Flushed(3),
        KeyFact::Missed,
    ];
    facts.map(|fact| KeyNews { shard: ShardId(3), fact }).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_core::base::path::DEPTH_MAX;

    #[test]
    fn the_deepest_map_is_decoded_and_an_endless_one_is_refused() {
        let nest = |value, _| Value::Map(vec![(Field::new("f").unwrap(), value)]);
        let deepest = vec![(1..DEPTH_MAX).fold(value(), nest)];
        assert_eq!(decode(&encode(&deepest)), Ok(deepest));
        assert!(decode::<Value>(&b"\x08\x01\x01f".repeat(1_000_000)).is_err());
    }

    #[test]
    fn a_write_that_the_core_cannot_apply_is_refused() {
        let mut call = WriteCall::policy(&Bucket::new("b").unwrap(), Some(&Policy::default()));
        let Write::Map(mut nested) = call.request.write.clone() else { panic!("a policy is a map") };
        nested[1].write = call.request.write.clone();
        for write in [Write::Observe(Vec::new()), Write::Observe(vec![0; 1_001]), Write::Map(nested)] {
            call.request.write = write;
            assert!(decode::<WriteCall>(&encode(&call)).is_err());
        }
    }
}
