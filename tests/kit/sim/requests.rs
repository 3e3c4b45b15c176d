//! Requests as core receives them, and replies as the history records them.

use super::plan::Plan;
use crate::history::{Asked, End, Kind, Listing, Ret, Seen};
use crate::workload::Drawn;
use crate::writes::{add, clear, disable, enable, field, increment, observe, put, remove, reset};
use meridian_core::base::codec::Encode;
use meridian_core::base::id::{RequestId, ShardId};
use meridian_core::base::name::Key;
use meridian_core::causal::cell::Type;
use meridian_core::causal::context::Context;
use meridian_core::node::{AtomicBatch, Input, Operation, Reply, Request};
use meridian_core::query::listing::{Position, Query};
use meridian_core::replica::read::ReadRequest;
use meridian_core::replica::write::{Write, WriteRequest};
use meridian_core::types::{Refusal, Value, Written};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hasher};

/// Returns a request as a node receives it; `None` for a listing, which the server reads from disk
/// outside the node.
pub(super) fn input(id: RequestId, drawn: &Drawn<Context>, plan: &Plan) -> Option<Input> {
    let operation = match &drawn.asked {
        Asked::List(_) => return None,
        Asked::Read => Operation::Read(ReadRequest::whole(None)),
        _ => Operation::Write(write(drawn)),
    };
    let request = |key: &String| {
        let key = Key::new(key.as_bytes()).expect("a valid key");
        Request { bucket: plan.bucket.clone(), key, operation: operation.clone() }
    };
    Some(match &drawn.twin {
        None => Input::Request { id, request: request(&drawn.key) },
        Some(twin) => {
            let batch = AtomicBatch::new(plan.config.shards, vec![request(&drawn.key), request(twin)]);
            Input::Batch { id, batch: batch.expect("both keys have the same tag") }
        }
    })
}

/// Returns the shard of a request for one key, or for two with the same tag.
pub(super) fn shard(drawn: &Drawn<Context>, plan: &Plan) -> ShardId {
    plan.config.shards.shard_of(&plan.bucket, &Key::new(drawn.key.as_bytes()).expect("a valid key"))
}

fn write(drawn: &Drawn<Context>) -> WriteRequest {
    let write = match (&drawn.asked, drawn.kind) {
        (Asked::Put(value), _) => put(value),
        (Asked::Add(members), _) => add(&texts(members)),
        (Asked::Remove(members), _) => remove(&texts(members)),
        (Asked::Enable, _) => enable(),
        (Asked::Increment(by), _) => increment(*by),
        (Asked::Observe(number), _) => observe(*number),
        (Asked::TakeAll, _) if drawn.deletes => Write::Delete,
        (Asked::TakeAll, Some(Kind::Counter)) => reset(),
        (Asked::TakeAll, Some(Kind::Set)) => clear(),
        (Asked::TakeAll, Some(Kind::Flag)) => disable(),
        other => unreachable!("{other:?} is no write"),
    };
    let named = match drawn.kind {
        Some(Kind::Multi) if !drawn.deletes => Some(Type::Multi),
        Some(Kind::Min) if !drawn.deletes => Some(Type::Min),
        _ => None,
    };
    let write = match drawn.path {
        Some(path) => field(path, write),
        None => write,
    };
    let (context, overwrites) = (drawn.context.clone(), drawn.overwrites);
    WriteRequest { named, context, overwrites, ..WriteRequest::of(write) }
}

fn texts(members: &BTreeSet<String>) -> Vec<&str> {
    members.iter().map(String::as_str).collect()
}

/// Returns the query of a listing.
pub(super) fn query(listing: &Listing) -> Query {
    let bytes = |text: &String| text.as_bytes().to_vec();
    let position = |cursor: &String| {
        let (_, key) = cursor.split_once(' ').expect("a cursor of this module");
        Position(key.into())
    };
    Query {
        prefix: bytes(&listing.prefix),
        start: listing.start.as_ref().map(bytes).unwrap_or_default(),
        end: listing.end.as_ref().map(bytes),
        delimiter: listing.delimiter.as_ref().map(bytes),
        reverse: listing.reverse,
        values: listing.values,
        limit: listing.limit,
        after: listing.cursor.as_ref().map(position),
    }
}

/// Returns the cursor of a position. The two directions have different cursors, as in the server.
pub(super) fn cursor(listing: &Listing, Position(key): Position) -> String {
    format!("{} {}", listing.reverse, String::from_utf8(key).expect("clients write ASCII keys"))
}

/// Returns the token of a context. Equal contexts have equal tokens.
pub(super) fn token(context: &Context) -> String {
    let mut hasher = DefaultHasher::new();
    hasher.write(&context.to_bytes());
    format!("{:016x}", hasher.finish())
}

/// Returns the end of a request for the history, and the context of the reply.
pub(super) fn end(drawn: &Drawn<Context>, reply: &Reply) -> (End, Option<Context>) {
    let (ret, context) = match reply {
        Reply::Refused(refusal) | Reply::BatchRefused { refusal, .. } => {
            return (End::Fail { code: code(refusal).into() }, None);
        }
        Reply::Batch(replies) => return (End::Ok { ret: batch(drawn, replies), context: None }, None),
        Reply::Written { written, context, .. } => (wrote(written, &drawn.asked), context),
        Reply::Read(found) => (Ret::Read(seen(found.value.as_ref())), &found.context),
    };
    (End::Ok { ret, context: Some(token(context)) }, Some(context.clone()))
}

/// Returns the result of an atomic batch, which does the same to two keys.
fn batch(drawn: &Drawn<Context>, replies: &[Reply]) -> Ret {
    let keys = [Some(&drawn.key), drawn.twin.as_ref()].into_iter().flatten();
    let mut parts = BTreeMap::new();
    for (key, reply) in keys.zip(replies) {
        match reply {
            Reply::Read(found) => _ = parts.insert(key.clone(), seen(found.value.as_ref())),
            Reply::Written { written, .. } => return wrote(written, &drawn.asked),
            other => unreachable!("{other:?} is no part of a batch"),
        }
    }
    Ret::Read(Seen::Fields(parts))
}

/// Returns the server's error code for a refusal.
fn code(refusal: &Refusal) -> &'static str {
    match refusal {
        Refusal::Quarantined | Refusal::PolicyUnread => "quarantined",
        Refusal::Moved | Refusal::NoHome => "not_ready",
        Refusal::StockBesideQueue => "spans_shards",
        Refusal::Purging => "overloaded",
        Refusal::ContextRequired => "context_required",
        Refusal::KeyMissing => "key_not_found",
        Refusal::TooManySiblings | Refusal::SlotDivided => "context_too_old",
        Refusal::PageRequired { .. } => "page_required",
        Refusal::ContextAhead => "not_ready",
        Refusal::OriginsFull => "origins_full",
        Refusal::TypeConflict { .. } => "type_conflict",
        Refusal::WrongType { .. } | Refusal::TypeMisfit { .. } => "wrong_type",
        Refusal::CounterOverflow | Refusal::ScoreUndefined => "not_an_integer",
        Refusal::ValueTooLarge => "value_too_large",
        Refusal::BatchTooLarge | Refusal::UnitTooLarge(_) => "request_too_large",
        Refusal::TooManyOperations | Refusal::TooManyCounters => "too_many_operations",
        Refusal::ItemMissing => "item_not_found",
        Refusal::NoItemId | Refusal::EntryIdTooLow => "id_unavailable",
        Refusal::KeyAhead | Refusal::PopKeyed => "idempotency_key_invalid",
        Refusal::KeyExpired => "idempotency_expired",
        Refusal::KeyReused => "idempotency_mismatch",
        other => unreachable!("the workload has no bounded counters or documents: {other}"),
    }
}

fn wrote(written: &Written, asked: &Asked) -> Ret {
    let (changed, now) = match *written {
        Written::Done | Written::Put(_) => (None, None),
        Written::Set(change) if matches!(asked, Asked::Add(_)) => (Some(change.added), None),
        Written::Set(change) => (Some(change.removed), None),
        Written::Sorted(_)
        | Written::List(_)
        | Written::Stream(_)
        | Written::Distinct(_)
        | Written::Bounded(_)
        | Written::Json(_) => {
            unreachable!("histories lack this type")
        }
        Written::Map(changed) => (Some(changed), None),
        Written::Counter(sum) => (None, Some(Seen::Number(sum))),
        Written::Flag(is_on) => (None, Some(Seen::Flag(is_on))),
        Written::Extremum(_, number) => (None, Some(Seen::Number(i128::from(number)))),
    };
    Ret::Wrote { changed, now }
}

/// Converts a value for the history.
fn seen(value: Option<&Value>) -> Seen {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match value {
        None => Seen::Nothing,
        Some(
            Value::Sorted(_)
            | Value::List(_)
            | Value::Stream(_)
            | Value::Distinct(_)
            | Value::Bounded(_)
            | Value::Json(_),
        ) => {
            unreachable!("histories lack this type")
        }
        Some(Value::Register { bytes, .. }) => Seen::Values(BTreeSet::from([text(bytes)])),
        Some(Value::Multi(blobs)) => Seen::Values(blobs.iter().map(|blob| text(&blob.value)).collect()),
        Some(Value::Set(members)) => Seen::Members(
            members.iter().map(|member| String::from_utf8_lossy(member.as_bytes()).into()).collect(),
        ),
        Some(Value::Flag(enabled)) => Seen::Flag(*enabled),
        Some(Value::Counter(sum)) => Seen::Number(*sum),
        Some(Value::Max(number) | Value::Min(number)) => Seen::Number(i128::from(*number)),
        Some(Value::Map(_)) => {
            let mut fields = BTreeMap::new();
            flatten(value, String::new(), &mut fields);
            Seen::Fields(fields)
        }
    }
}

/// Collects the fields that are not maps, by path.
fn flatten(value: Option<&Value>, path: String, fields: &mut BTreeMap<String, Seen>) {
    match value {
        Some(Value::Map(below)) => {
            for (name, value) in below {
                let path = if path.is_empty() {
                    String::from_utf8_lossy(name.as_bytes()).into()
                } else {
                    format!("{path}/{}", String::from_utf8_lossy(name.as_bytes()))
                };
                flatten(Some(value), path, fields);
            }
        }
        other => _ = fields.insert(path, seen(other)),
    }
}
