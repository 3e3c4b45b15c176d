//! Short constructors of client writes.

use meridian_core::base::expiry::{Lifetime, Ttl};
use meridian_core::base::idempotency::{IdempotencyKey, KeyedRequest};
use meridian_core::base::name::{ContentType, Member};
use meridian_core::base::path::{Field, Path};
use meridian_core::causal::cell::Type;
use meridian_core::causal::context::Context;
use meridian_core::node::Operation;
use meridian_core::replica::write::{Write, WriteRequest};
use meridian_core::types::counter::CounterOp;
use meridian_core::types::flag::FlagOp;
use meridian_core::types::map::FieldWrite;
use meridian_core::types::set::SetOp;

/// Returns the operation of a write request.
pub fn write_of(write: Write, named: Option<Type>, context: Option<Context>) -> Operation {
    Operation::Write(WriteRequest { named, context, ..WriteRequest::of(write) })
}

/// Returns the operation of a write that gives the key a time to live.
pub fn write_for(write: Write, ttl_ms: u64) -> Operation {
    let lifetime = Lifetime::Ttl(Ttl::from_ms(ttl_ms).expect("a good time to live"));
    Operation::Write(WriteRequest { lifetime, ..WriteRequest::of(write) })
}

/// Returns the operation of a write that may be sent several times.
pub fn keyed(write: Write, key: IdempotencyKey) -> Operation {
    let keyed = Some(KeyedRequest { key, body: 0 });
    Operation::Write(WriteRequest { keyed, ..WriteRequest::of(write) })
}

/// Returns the operation that makes a key stay.
pub fn persist() -> Operation {
    Operation::Write(WriteRequest { lifetime: Lifetime::Unlimited, ..WriteRequest::of(Write::Touch) })
}

/// Puts a text.
pub fn put(text: &str) -> Write {
    let content_type = ContentType::new("text/plain").expect("a good content type");
    Write::Put { content_type, value: text.into() }
}

/// Adds to a counter.
pub fn increment(by: i64) -> Write {
    Write::Counter(vec![CounterOp::Increment(by)])
}

/// Resets a counter.
pub fn reset() -> Write {
    Write::Counter(vec![CounterOp::Reset])
}

/// Adds members to a set.
pub fn add(members: &[&str]) -> Write {
    Write::Set(vec![SetOp::Add(named(members))])
}

/// Removes members from a set.
pub fn remove(members: &[&str]) -> Write {
    Write::Set(vec![SetOp::Remove(named(members))])
}

/// Removes all members of a set.
pub fn clear() -> Write {
    Write::Set(vec![SetOp::Clear])
}

/// Switches a flag on.
pub fn enable() -> Write {
    Write::Flag(vec![FlagOp::Enable])
}

/// Switches a flag off.
pub fn disable() -> Write {
    Write::Flag(vec![FlagOp::Disable])
}

/// Updates a maximum or a minimum.
pub fn observe(number: i64) -> Write {
    Write::Observe(vec![number])
}

/// Writes one field of a map. `Write::Delete` removes it.
pub fn field(path: &str, write: Write) -> Write {
    fields(vec![(path, write)])
}

/// Writes fields of a map, all at once.
pub fn fields(writes: Vec<(&str, Write)>) -> Write {
    let of_field = |(text, write)| FieldWrite { path: path(text), named: None, write };
    Write::Map(writes.into_iter().map(of_field).collect())
}

/// Returns a path from field names separated by slashes.
pub fn path(text: &str) -> Path {
    let fields = text.split('/').map(|name| Field::new(name).expect("a good name"));
    Path::new(fields.collect()).expect("a short path")
}

/// Returns members by name.
pub fn named(members: &[&str]) -> Vec<Member> {
    members.iter().map(|member| Member::new(member).expect("a good member")).collect()
}
