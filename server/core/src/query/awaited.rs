//! The elements for which a client may wait.

use crate::base::path::PathKind;
use crate::causal::cell::Type;
use crate::replica::read::{Part, ReadRequest};
use crate::types::Value;
use crate::types::ordered::RankQuery;
use crate::value::group_record::GroupName;
use crate::value::stream_entry::EntryId;

/// The content of a key that ends a wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Awaited {
    /// An item of a list, which the client will take.
    Item,
    /// A member of a sorted set, which the client will take.
    Member,
    /// An entry of a stream after this id. All clients can read it.
    EntryAfter(EntryId),
    /// An entry of a stream that a group has not delivered, which the client will take.
    Undelivered(GroupName),
}

impl Awaited {
    /// Returns the collection that must grow.
    pub fn kind(&self) -> PathKind {
        match self {
            Awaited::Item => PathKind::List,
            Awaited::Member => PathKind::Sorted,
            Awaited::EntryAfter(_) | Awaited::Undelivered(_) => PathKind::Stream,
        }
    }

    /// True if the clients that wait for this take the elements from each other.
    pub fn is_taken(&self) -> bool {
        !matches!(self, Awaited::EntryAfter(_))
    }

    /// Returns the read for [`Awaited::served`].
    pub fn request(&self) -> ReadRequest {
        let after = if let Awaited::EntryAfter(id) = self { Some(id.to_bytes().into()) } else { None };
        let part = match self {
            Awaited::Undelivered(group) => Part::Undelivered(group.clone()),
            _ => Part::Ranks(RankQuery { limit: after.is_some().into(), after, ..RankQuery::default() }),
        };
        ReadRequest { part, ..ReadRequest::whole(Some(Type::of_paths(self.kind()))) }
    }

    /// Returns the number of clients for which the result of that read has something.
    pub fn served(&self, found: Option<&Value>) -> u64 {
        match (self, found) {
            (Awaited::Undelivered(_), Some(Value::Stream(page))) => page.count,
            // All consumers of a group that is gone get an error.
            (Awaited::Undelivered(_), _) => u64::MAX,
            (_, Some(Value::List(page))) => page.count,
            (_, Some(Value::Sorted(page))) => page.count,
            (_, Some(Value::Stream(page))) if !page.entries.is_empty() => u64::MAX,
            _ => 0,
        }
    }
}
