//! The reasons why a request fails.

use crate::causal::cell::Type;
use crate::store::storage::StorageError;
use crate::types::bounded::Shortfall;
use crate::value::json::JsonError;
use alloc::boxed::Box;
use alloc::vec::Vec;

/// The reason why a request was refused. Nothing was applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The key was created under several types at once, and the request does not name one.
    #[error("the key has several types after concurrent writes: select one with ?type=")]
    TypeConflict {
        /// The types, ascending.
        types: Vec<Type>,
    },
    /// The type of the key does not support the operation.
    #[error("a {} does not support this operation: {}", is.as_str(), way_out(*is))]
    WrongType {
        /// The type of the key.
        is: Type,
    },
    /// The type that the request names does not support the operation.
    #[error("a {} does not support this operation", named.as_str())]
    TypeMisfit {
        /// The type that the request names.
        named: Type,
    },
    /// The value is longer than [`crate::causal::cell::VALUE_BYTES_MAX`].
    #[error("value too large: the limit is 8388608 bytes")]
    ValueTooLarge,
    /// The write has too many operations or members.
    #[error("too many operations: the limit is 1000 operations and members, split the write")]
    TooManyOperations,
    /// The context is so old that the write would leave too many siblings.
    #[error("the context is too old: read the key again, or write without a context")]
    TooManySiblings,
    /// The context has seen only some of the increments of a number that the write replaces.
    #[error(
        "the context is too old: a number was incremented since the read. Read the key again, or use `update`"
    )]
    SlotDivided,
    /// The write stores a number or an array, and the node lacks increments or pushes that its
    /// context may have seen. The write is repeated until its time is up.
    #[error(
        "this node has not received all that the context has seen: read the key again here, or use `update`"
    )]
    ContextUnmet,
    /// A place that an update changes no longer has the value that the client has read.
    #[error("the document has changed where the update differs from `from`: read it again")]
    PlaceChanged,
    /// The write sets too many fields of a document.
    #[error("too many fields: a write may set 10000 fields of a document, split it")]
    TooManyFields,
    /// The write needs a feature of data format 11.
    #[error("{0} needs the version switch: upgrade all nodes, and see `meridian cluster status`")]
    NotSwitched(&'static str),
    /// The key to which the write gives an expiry time does not exist.
    #[error("the key does not exist: create it with PUT or POST")]
    KeyMissing,
    /// The counter would overflow i64.
    #[error("the counter would overflow a 64-bit integer")]
    CounterOverflow,
    /// The collection has more members or fields than one response may have.
    #[error("the {} is too large for one response: read it in pages with ?limit=", if *of == Type::Sorted { "sorted set" } else { of.as_str() })]
    PageRequired {
        /// The type of the collection.
        of: Type,
    },
    /// A multi-value register with values was written without a context.
    #[error("the key has values: send the Meridian-Context of a read, or use ?overwrite=true")]
    ContextRequired,
    /// The requests of an atomic batch change or read too many bytes.
    #[error("the batch is too large: it may change or read 16 MiB, split it")]
    BatchTooLarge,
    /// The removed field contains more counters than one write can reset.
    #[error("the field contains more than 10000 counters: remove it in parts")]
    TooManyCounters,
    /// The response would have to skip too many rows of a large removal that is still being purged.
    #[error("a large removal is still being purged: retry later")]
    Purging,
    /// The replica has a damaged row and is being rebuilt, or a large repair is being installed.
    #[error("this replica is out of service: it has a damaged row or is being repaired")]
    Quarantined,
    /// Other nodes hold the shard of the key.
    #[error(
        "other nodes hold the key, and it has just moved or they cannot be reached: send the request again"
    )]
    Moved,
    /// The write is to a queue database, and this node is not its home.
    #[error(
        "the queue database has no home at the moment: it needs a majority of its holders, with disk space"
    )]
    NoHome,
    /// A command, MULTI or script writes more than so many MiB to a queue database.
    #[error("too much data: a command, MULTI or script may write {0} MiB to a queue database")]
    UnitTooLarge(usize),
    /// An atomic batch writes to a queue database, and to a bounded counter of another bucket.
    #[error("an atomic batch cannot write both a queue database and a bounded counter of another bucket")]
    StockBesideQueue,
    /// The write creates a key, and the replica that stores the bucket's policy is out of service.
    #[error("cannot read the bucket's policy: name the type with ?type=, or use another node")]
    PolicyUnread,
    /// The context was read from a node that has received more than this one.
    #[error("this node has not received yet what the context has seen: send the request again")]
    ContextAhead,
    /// The `Idempotency-Key` is later than the time of this node.
    #[error(
        "the time in the Idempotency-Key lies more than an hour ahead: check the clocks of client and node"
    )]
    KeyAhead,
    /// The `Idempotency-Key` is so old that receipts of it may be deleted.
    #[error("the Idempotency-Key is too old: find out whether the write was done before")]
    KeyExpired,
    /// The `Idempotency-Key` was used for another request.
    #[error("the Idempotency-Key was used for another request: send a new key")]
    KeyReused,
    /// An increment would add opposite infinities.
    #[error("resulting score is not a number (NaN)")]
    ScoreUndefined,
    /// The item that an operation names is not in the list.
    #[error("the list has no item with this id: it was removed, or has not reached this node yet")]
    ItemMissing,
    /// The neighbours of a new item leave no id for it.
    #[error("no id is left for an item at this place: too many were inserted around it, copy the list")]
    NoItemId,
    /// The id of a new entry is not higher than all that its stream has had.
    #[error("the id must be higher than the last one of the stream")]
    EntryIdTooLow,
    /// A pop has an `Idempotency-Key`.
    #[error("a pop takes no Idempotency-Key, because its item cannot be returned again: leave it out")]
    PopKeyed,
    /// A write that cannot be merged has the pin of another node, one that has ended, or none.
    #[error(
        "only one node may apply this write, and the header Meridian-Pin names none that can. If no earlier attempt may have been applied, send the write with the Meridian-Pin of this answer, or without the header if there is none"
    )]
    PinRequired,
    /// A decrement is larger than the value of its bounded counter.
    #[error("the counter cannot go below zero: its value is {value}")]
    Insufficient {
        /// The value.
        value: u64,
    },
    /// This node lacks rights to a bounded counter, and has asked for them.
    #[error("{0}")]
    RightsLacking(Box<Shortfall>),
    /// A write gives a bounded counter a time to live, or deletes a part of it.
    #[error("a bounded counter takes no {0}")]
    BoundedTakesNo(&'static str),
    /// The value for a document is not JSON.
    #[error("{0}: a document takes only JSON. For other values, use another key with ?type=register")]
    NotJson(#[from] JsonError),
    /// A path leads through a value that has no such member or item, and can get none.
    #[error(
        "the document has no such place: each step must name a member of an object, or an item that its array has"
    )]
    NoPlace,
    /// The value at a path of a document is not of the kind that the operation needs.
    #[error("the value at this path is not {0}")]
    WrongValue(&'static str),
    /// An increment with a fraction is for a field of something other than a document.
    #[error("`by` must be a 64-bit integer, unless the key is a json")]
    FractionInMap,
    /// A place of a document is too deep, or its names are too long.
    #[error(
        "the document is too deep: a path may have 31 members with 4096 bytes of names, and 100 levels with arrays"
    )]
    DocumentTooDeep,
    /// An array of a document would grow beyond its limits.
    #[error("the array is too long: it takes 10000 pushes and 4 MiB: set it again, or use a list")]
    ArrayTooLong,
    /// A request reads, stores or searches too much of a document.
    #[error(
        "the request is too large: it may read and store 32 MiB of a document, and search 64 MiB: split it, or use a shorter path"
    )]
    DocumentWork,
    /// The version vector has no room for the origin of this node.
    #[error("too many nodes have started while one was away: start it, or remove it from the cluster")]
    OriginsFull,
}

/// Returns what a client can do with a key or field that has another type than it expects.
fn way_out(is: Type) -> &'static str {
    match is {
        Type::Register | Type::Multi => {
            "PUT replaces its whole value. To change fields or numbers, delete it and store it with ?type=json, or give its bucket the policy put=json"
        }
        Type::Json => {
            "it takes PUT, PATCH, `update`, and `set`, `remove`, `increment` or `push` with a `path`"
        }
        Type::Map => "its operations need the `path` of a field. For another type, delete it first",
        Type::Counter => "it takes `increment` and `reset`. For another type, delete it first",
        Type::Bounded => "it takes `increment`. For another type, delete it first",
        Type::Set => "it takes `add`, `remove` and `clear`. For another type, delete it first",
        Type::Flag => "it takes `enable` and `disable`. For another type, delete it first",
        Type::Max | Type::Min => "it takes `observe`. For another type, delete it first",
        Type::Sorted => {
            "it takes `score`, `increment`, `remove` and `clear`. For another type, delete it first"
        }
        Type::List => {
            "it takes `push`, `pop`, `insert`, `replace`, `remove`, `trim` and `clear`. For another type, delete it first"
        }
        Type::Stream => "it takes `append`, `remove` and `trim`. For another type, delete it first",
        Type::Distinct => "it takes `add`. For another type, delete it first",
    }
}

/// The reason why a request failed: a refusal, or an error of the storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The request was refused. The client is told.
    Refused(Refusal),
    /// The storage failed. The node handles the error.
    Storage(StorageError),
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Failure::Refused(refusal)
    }
}

impl From<StorageError> for Failure {
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::NotPurged => Failure::Refused(Refusal::Purging),
            error => Failure::Storage(error),
        }
    }
}
