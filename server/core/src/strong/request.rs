//! Requests for strong keys and leases, and their answers.

use crate::base::idempotency::IdempotencyKey;
use crate::base::name::{Bucket, ContentType, Key};
use crate::query::listing::{Position, Query};
use alloc::vec::Vec;
use core::ops::RangeInclusive;

/// Maximum size of a value on a lease that a full store still takes, in bytes. At
/// `strong-bytes-max`, other writes are 507 `strong_full`, while deletes and takes go on. Leases
/// and their small keys may use a further eighth.
const RESERVE_VALUE_BYTES_MAX: usize = 1_024;
/// The time to live of a lease, in milliseconds. Any other is 400 `body_invalid`.
pub const LEASE_TTL_MS: RangeInclusive<u64> = 1_000..=3_600_000;

/// The highest revision from which a restore goes on. It leaves half of the numbers below 2⁵³.
const RESTORED_REVISION_MAX: Revision = 1 << 52;
/// The rise of the revision at a restore if the wall time would be no rise.
const RESTORE_JUMP: u64 = 1 << 32;

/// The number of a change of the store. Each request that changes something gets the next one.
pub type Revision = u64;

/// The id of a lease: the revision that granted it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaseId(pub Revision);

/// A client that may use only the leases that it has created. The shell derives the number from an
/// access token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner(pub u64);

/// A request with its options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StrongCall {
    /// The request.
    pub request: StrongRequest,
    /// The key under which the first answer is stored. Repeatable requests ignore it.
    pub key: Option<IdempotencyKey>,
    /// The client; `None` if it may use all leases.
    pub owner: Option<Owner>,
    /// Time for reaching a majority, in milliseconds.
    pub timeout_ms: u64,
    /// Further time for which a single put or take waits until it can succeed, in milliseconds.
    pub wait_ms: u64,
}

/// A request for the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StrongRequest {
    /// Operations on distinct keys, which apply together or not at all. A request for one key is a
    /// transaction with one operation.
    Transaction(Vec<KeyOperation>),
    /// Lists a page of a bucket's keys.
    List {
        /// The bucket.
        bucket: Bucket,
        /// The page.
        query: Query,
    },
    /// Creates a lease.
    Grant {
        /// Time after which the lease ends unless it is renewed, in milliseconds.
        ttl_ms: u64,
    },
    /// Gives a lease its full time again.
    Renew(LeaseId),
    /// Ends a lease, if it has not ended.
    Revoke(LeaseId),
    /// Skips to this revision, unless the store has reached it. It changes no key.
    Raise(Revision),
}

/// An operation on one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyOperation {
    /// The bucket.
    pub bucket: Bucket,
    /// The key, or the name of a queue.
    pub key: Key,
    /// The state that the key must have.
    pub precondition: Precondition,
    /// The action.
    pub action: KeyAction,
}

/// The state that a key must have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Precondition {
    /// Any state.
    #[default]
    None,
    /// The key exists, and this revision has changed it last.
    Revision(Revision),
    /// The key exists.
    Exists,
    /// The key does not exist.
    Absent,
}

/// The action of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyAction {
    /// Reads the key.
    Get,
    /// Writes the key. An item becomes an ordinary key.
    Put {
        /// The value.
        value: StrongValue,
        /// The lease with which the key ends.
        lease: Option<LeaseId>,
    },
    /// Deletes the key, if it exists.
    Delete,
    /// Adds an item to the queue with this name.
    Push(StrongValue),
    /// Takes the oldest item of the queue that is not taken, until the lease ends.
    Take(LeaseId),
    /// Returns an item to its queue.
    Release,
    /// Writes an item under its old name, which gives it its old place in its queue.
    PutItem {
        /// The value.
        value: StrongValue,
        /// Number of times that the item was taken.
        attempts: u64,
    },
}

/// The value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StrongValue {
    /// The content type.
    pub content_type: ContentType,
    /// The bytes.
    pub bytes: Vec<u8>,
}

/// The state of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StrongEntry {
    /// The value.
    pub value: StrongValue,
    /// The revision of the last change.
    pub revision: Revision,
    /// The revision that created the key.
    pub created: Revision,
    /// The lease with which the key ends, or which has taken the item.
    pub lease: Option<LeaseId>,
    /// Number of times that the item was taken; `None` if the key is no item of a queue.
    pub attempts: Option<u64>,
}

/// The answer to a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StrongAnswer {
    /// The revision of the store right after the request; `None` if no majority has confirmed the
    /// answer.
    pub revision: Option<Revision>,
    /// True if this is the stored answer to an earlier attempt.
    pub is_repeated: bool,
    /// The result.
    pub result: Result<StrongReply, StrongError>,
}

/// The result of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StrongReply {
    /// The results of a transaction, in the order of its operations.
    Outcomes(Vec<KeyOutcome>),
    /// A page of a listing.
    Page(StrongPage),
    /// A lease was granted or renewed.
    Lease {
        /// The lease.
        id: LeaseId,
        /// Its time, in milliseconds.
        ttl_ms: u64,
    },
    /// A lease has ended.
    Revoked,
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyOutcome {
    /// A get has found the key.
    Found(StrongEntry),
    /// A get has found no key, or a take no item.
    Missing,
    /// A put, delete or release is done.
    Done,
    /// A push has created this item.
    Pushed(Key),
    /// A take has taken this item.
    Taken(Key, StrongEntry),
}

/// A page of a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StrongPage {
    /// The keys, in the order of the listing.
    pub keys: Vec<ListedEntry>,
    /// The common prefixes, in the same order.
    pub prefixes: Vec<Vec<u8>>,
    /// The end of the page; `None` if there are no more keys.
    pub next: Option<Position>,
}

/// A key in a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedEntry {
    /// The key.
    pub key: Key,
    /// Its state. The bytes of the value are left out unless the query asks for values.
    pub entry: StrongEntry,
    /// The length of the value, in bytes.
    pub value_bytes: u64,
}

/// The reason why a request has failed. Nothing was applied, unless the variant says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StrongError {
    /// The cluster has no store.
    #[error("strong keys are not enabled in this cluster: run `meridian cluster enable-strong`")]
    NotEnabled,
    /// No leader was reached in time.
    #[error("no majority of the voters answered in time: try again later, or use another node")]
    NoMajority,
    /// The request may have been applied, or may still be.
    #[error(
        "the leader has not answered in time: repeat the request with its Idempotency-Key, or read the key"
    )]
    OutcomeUnknown,
    /// Too many requests wait.
    #[error("too many requests for strong keys are waiting: try again later")]
    Overloaded,
    /// The store has its maximum size.
    #[error("the strong keys and leases have reached their maximum size: delete some")]
    Full,
    /// No majority of the voters has enough free disk space.
    #[error("the disks of most voters are nearly full: free some space")]
    DiskFull,
    /// The precondition of the operation at this position is false.
    #[error("the condition is false: read the key again")]
    ConditionFailed(usize),
    /// The lease has ended, or never existed.
    #[error("the lease has ended: create a new one")]
    LeaseNotFound,
    /// Another client has created the lease.
    #[error("the lease belongs to another access token")]
    NotOwner,
    /// The lease has the maximum number of keys and items, or has taken too many bytes.
    #[error("the lease has too many keys and items: use another lease")]
    LeaseFull,
    /// The time of a lease is outside [`LEASE_TTL_MS`].
    #[error("the time of a lease must be from 1 s to 1 h")]
    LeaseTtl,
    /// The item to release does not exist.
    #[error("the item does not exist")]
    ItemMissing,
    /// The key to release is no item.
    #[error("only an item of a queue can be released")]
    NotAnItem,
    /// The operation at this position names the key of an earlier one.
    #[error("the key occurs twice in the transaction")]
    KeyRepeated(usize),
    /// The name of a queue leaves no room for the number of an item.
    #[error("the name of the queue is too long: an item's key takes 17 bytes more")]
    QueueNameTooLong,
    /// The values that a transaction reads are too large for one answer.
    #[error("the transaction reads more than 4 MiB: read fewer keys at once")]
    AnswerTooLarge,
    /// The idempotency key is too old. An earlier attempt may have been applied.
    #[error("the Idempotency-Key is too old: an earlier attempt may have been applied")]
    KeyExpired,
    /// The time of the idempotency key is in the future.
    #[error(
        "the time in the Idempotency-Key is more than an hour ahead: check the clocks of client and node"
    )]
    KeyAhead,
    /// The idempotency key names another request.
    #[error("the Idempotency-Key was used for another request: use a new key for each request")]
    KeyReused,
    /// The key of an item does not end with a revision that the store has reached.
    #[error("an item needs a key like QUEUE/0000000000000021, with a revision that the cluster has reached")]
    ItemName,
    /// The revision to skip to would leave too few later ones.
    #[error("the revision is too high: the limit is 2^52")]
    RevisionTooHigh,
}

impl StrongCall {
    /// Creates a call without an idempotency key, an owner or a wait, and with a timeout of 1 s.
    pub fn of(request: StrongRequest) -> StrongCall {
        StrongCall { request, key: None, owner: None, timeout_ms: 1_000, wait_ms: 0 }
    }

    /// True if the call can be sent again after it may have been applied.
    pub(super) fn is_repeatable(&self) -> bool {
        self.key.is_some() || self.request.is_repeatable()
    }
}

impl StrongRequest {
    /// Creates the request that lets revisions go on above those of a store whose backup has the
    /// revision `saved`. That store may have issued any number of fencing tokens afterwards, but
    /// fewer than one a microsecond. So they are below the wall time in microseconds.
    pub fn raise_above(saved: Revision, wall_ms: u64) -> StrongRequest {
        let wall_us = wall_ms.saturating_mul(1_000);
        // A revision ahead of the clock would break this rule for the next restore.
        StrongRequest::Raise(if wall_us > saved { wall_us } else { saved.saturating_add(RESTORE_JUMP) })
    }

    pub(super) fn check_raise(revision: Revision) -> Result<(), StrongError> {
        if revision <= RESTORED_REVISION_MAX { Ok(()) } else { Err(StrongError::RevisionTooHigh) }
    }

    /// True if the request only reads.
    pub fn is_read(&self) -> bool {
        match self {
            StrongRequest::Transaction(operations) => {
                operations.iter().all(|operation| operation.action == KeyAction::Get)
            }
            StrongRequest::List { .. } => true,
            StrongRequest::Grant { .. }
            | StrongRequest::Renew(_)
            | StrongRequest::Revoke(_)
            | StrongRequest::Raise(_) => false,
        }
    }

    /// Returns the approximate size of the request, in bytes.
    pub fn footprint(&self) -> usize {
        let bytes = |operation: &KeyOperation| operation.action.value().map_or(0, |value| value.bytes.len());
        let named = |operation: &KeyOperation| size_of::<KeyOperation>() + operation.key.as_bytes().len();
        match self {
            StrongRequest::Transaction(operations) => {
                operations.iter().map(|operation| named(operation) + bytes(operation)).sum()
            }
            StrongRequest::List { query, .. } => size_of::<Query>() + query.prefix.len() + query.start.len(),
            _ => size_of::<StrongRequest>(),
        }
    }

    /// True if a second time changes nothing more: a read, a renewal or a raise.
    pub(super) fn is_repeatable(&self) -> bool {
        !self.changes_rows() || matches!(self, StrongRequest::Raise(_))
    }

    /// True if the request adds only a lease, or small keys on leases. It may use the reserve of
    /// the store and of the disks: workers and locks are the way to make room.
    pub(super) fn may_use_reserve(&self) -> bool {
        let is_small = |operation: &KeyOperation| match &operation.action {
            KeyAction::Put { value, lease: Some(_) } => value.bytes.len() <= RESERVE_VALUE_BYTES_MAX,
            action => action.value().is_none(),
        };
        !matches!(self, StrongRequest::Transaction(operations) if !operations.iter().all(is_small))
    }

    pub(super) fn changes_rows(&self) -> bool {
        !self.is_read() && !matches!(self, StrongRequest::Renew(_))
    }
}

impl KeyAction {
    /// Returns the value that the action writes.
    pub fn value(&self) -> Option<&StrongValue> {
        match self {
            KeyAction::Put { value, .. } | KeyAction::Push(value) | KeyAction::PutItem { value, .. } => {
                Some(value)
            }
            _ => None,
        }
    }

    /// Returns the lease that the action names.
    pub fn lease(&self) -> Option<LeaseId> {
        match self {
            KeyAction::Put { lease, .. } => *lease,
            KeyAction::Take(lease) => Some(*lease),
            _ => None,
        }
    }
}

impl Precondition {
    /// True if a key with this state meets the condition.
    pub fn holds(self, entry: Option<&StrongEntry>) -> bool {
        match self {
            Precondition::None => true,
            Precondition::Revision(revision) => entry.is_some_and(|entry| entry.revision == revision),
            Precondition::Exists => entry.is_some(),
            Precondition::Absent => entry.is_none(),
        }
    }
}

impl StrongAnswer {
    /// Creates an error that no majority has confirmed.
    pub fn unconfirmed(error: StrongError) -> StrongAnswer {
        StrongAnswer { revision: None, is_repeated: false, result: Err(error) }
    }

    /// Returns the approximate size of the answer, in bytes.
    pub fn footprint(&self) -> usize {
        let content = match &self.result {
            Ok(StrongReply::Outcomes(outcomes)) => outcomes.iter().map(KeyOutcome::footprint).sum(),
            Ok(StrongReply::Page(page)) => {
                let keys = page.keys.iter().map(ListedEntry::footprint);
                keys.chain(page.prefixes.iter().map(Vec::len)).sum()
            }
            _ => 0,
        };
        size_of::<StrongAnswer>() + content
    }
}

impl KeyOutcome {
    pub(super) fn footprint(&self) -> usize {
        match self {
            KeyOutcome::Found(entry) => entry.value.bytes.len(),
            KeyOutcome::Missing | KeyOutcome::Done => 0,
            KeyOutcome::Pushed(key) => key.as_bytes().len(),
            KeyOutcome::Taken(key, entry) => key.as_bytes().len() + entry.value.bytes.len(),
        }
    }
}

impl ListedEntry {
    pub(super) fn footprint(&self) -> usize {
        size_of::<ListedEntry>() + self.key.as_bytes().len() + self.entry.value.bytes.len()
    }
}
