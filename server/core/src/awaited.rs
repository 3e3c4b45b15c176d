//! The elements for which a client may wait.

use crate::cell::Type;
use crate::path::PathKind;
use crate::replica::read::{Part, ReadRequest};
use crate::stream_entry::EntryId;
use crate::types::Value;
use crate::types::ordered::RankQuery;

/// The content of a key that ends a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaited {
    /// An item of a list, which the client will take.
    Item,
    /// A member of a sorted set, which the client will take.
    Member,
    /// An entry of a stream after this id. All clients can read it.
    EntryAfter(EntryId),
}

impl Awaited {
    /// Returns the collection that must grow.
    pub fn kind(self) -> PathKind {
        match self {
            Awaited::Item => PathKind::List,
            Awaited::Member => PathKind::Sorted,
            Awaited::EntryAfter(_) => PathKind::Stream,
        }
    }

    /// Returns the read for [`Awaited::served`].
    pub fn request(self) -> ReadRequest {
        let after = if let Awaited::EntryAfter(id) = self { Some(id.to_bytes().into()) } else { None };
        let part = Part::Ranks(RankQuery { limit: after.is_some().into(), after, ..RankQuery::default() });
        ReadRequest { part, ..ReadRequest::whole(Some(Type::of_paths(self.kind()))) }
    }

    /// Returns the number of clients for which the result of that read has something.
    pub fn served(found: &Value) -> u64 {
        match found {
            Value::List(page) => page.count,
            Value::Sorted(page) => page.count,
            Value::Stream(page) if !page.entries.is_empty() => u64::MAX,
            _ => 0,
        }
    }
}
