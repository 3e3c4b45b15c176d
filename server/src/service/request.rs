//! The calls for keys. Each knows its keys, the right that it needs, and if it can be repeated.

use super::error::ServiceError;
use super::needs::Needs;
use crate::auth::{Caller, Right};
use crate::token::FeedCursor;
use meridian_api::error::Code;
use meridian_api::session::Session;
use meridian_core::base::id::{Dot, NodeId, ShardId};
use meridian_core::base::name::{Bucket, Key};
use meridian_core::base::placement_name::PlacementName;
use meridian_core::causal::cell::Type;
use meridian_core::node::{Level, Operation, Request};
use meridian_core::query::awaited::Awaited;
use meridian_core::query::feed::Selection;
use meridian_core::query::listing::Query;
use meridian_core::replica::read::ReadRequest;
use meridian_core::replica::write::{Write, WriteRequest};
use meridian_core::strong::{Precondition, Revision};
use meridian_core::types::policy::{self, Policy};
use meridian_redis::job::{Job, Unit};
use meridian_redis::table::Flag;
use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

/// Time for which a call waits for its level if it does not say so.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum `timeout` or `wait` of a request. A longer one is 400 `invalid_parameter`.
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// Maximum number of entries in a page. A higher `limit` is 400 `invalid_parameter`.
pub(crate) const LIMIT_MAX: usize = 1_000;

/// Some shards.
pub(crate) type ShardSet = BTreeSet<ShardId>;

/// The options that all calls take.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallOptions {
    pub(crate) consistency: Consistency,
    /// Everything that the caller has seen; `None` if that is nothing.
    pub(crate) session: Option<Session>,
    /// The shards to answer for, if this is a part of a divided call.
    pub(crate) shards: Option<ShardSet>,
}

impl CallOptions {
    /// Returns the options for a part of the call.
    pub(crate) fn part(&self, shards: ShardSet) -> CallOptions {
        CallOptions { shards: Some(shards), ..self.clone() }
    }
}

/// The level that a call asks for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Consistency {
    /// The number of nodes that are needed; `None` for the level `local`.
    pub(crate) level: Option<Level>,
    /// Time for which the call may wait, for a session and then for its level.
    pub(crate) timeout: Duration,
    /// Maximum age of what a read shows.
    pub(crate) staleness_max: Option<Duration>,
}

impl Default for Consistency {
    fn default() -> Self {
        Consistency { level: None, timeout: TIMEOUT, staleness_max: None }
    }
}

impl Consistency {
    /// True if only nodes in the region of this node may take part in the call.
    pub(super) fn is_regional(&self) -> bool {
        self.level == Some(Level::RegionQuorum)
    }

    /// True if the call needs no other node.
    pub(crate) fn is_local(&self) -> bool {
        self.level.is_none() && self.staleness_max.is_none()
    }
}

/// The facts about a call by which it is checked and routed.
pub(crate) trait ServiceCall {
    /// True if a call of this kind changes nothing.
    const IS_READ: bool;

    /// Checks that the caller has the rights for all of the call.
    fn check(&self, caller: &Caller) -> Result<(), ServiceError>;

    /// Returns the data that the call needs.
    fn needs(&self) -> Needs<'_>;

    /// True if the call can be sent again after it may have been applied.
    fn is_repeatable(&self) -> bool {
        Self::IS_READ
    }
}

/// A read of one key.
#[derive(Clone)]
pub(crate) struct ReadCall {
    pub(crate) bucket: Bucket,
    pub(crate) key: Key,
    pub(crate) request: ReadRequest,
}

impl ReadCall {
    /// Creates the read of a bucket's policy.
    pub(crate) fn policy(bucket: &Bucket) -> ReadCall {
        ReadCall { bucket: Bucket::policies(), key: policy::key_of(bucket), request: ReadRequest::default() }
    }
}

impl ServiceCall for ReadCall {
    const IS_READ: bool = true;

    fn check(&self, caller: &Caller) -> Result<(), ServiceError> {
        check_key(caller, &self.bucket, &self.key, true)
    }

    fn needs(&self) -> Needs<'_> {
        Needs::Key { bucket: &self.bucket, key: &self.key, can_be_kept: false }
    }
}

/// A write of one key.
#[derive(Clone)]
pub(crate) struct WriteCall {
    pub(crate) bucket: Bucket,
    pub(crate) key: Key,
    pub(crate) request: WriteRequest,
    pub(crate) wants_value: WantsValue,
}

/// The cases in which the reply to a write has the value afterwards, if the caller may read it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WantsValue {
    Never,
    /// For a register or a `multi`, whose writes have no other result.
    OfRegister,
    Always,
}

impl WriteCall {
    /// Creates the write that replaces or deletes a bucket's policy.
    pub(crate) fn policy(bucket: &Bucket, policy: Option<&Policy>) -> WriteCall {
        let write = policy.map_or(Write::Delete, Policy::write);
        let request = WriteRequest::of(write);
        WriteCall {
            bucket: Bucket::policies(),
            key: policy::key_of(bucket),
            request,
            wants_value: WantsValue::Never,
        }
    }
}

impl ServiceCall for WriteCall {
    const IS_READ: bool = false;

    fn check(&self, caller: &Caller) -> Result<(), ServiceError> {
        if self.request.write.pops() {
            check_key(caller, &self.bucket, &self.key, true)?;
        }
        check_key(caller, &self.bucket, &self.key, false)
    }

    fn needs(&self) -> Needs<'_> {
        Needs::Key {
            bucket: &self.bucket,
            key: &self.key,
            can_be_kept: !matches!(self.request.write, Write::Delete)
                && !self.bucket.is_queue()
                && self.bucket.placement().is_none(),
        }
    }

    fn is_repeatable(&self) -> bool {
        is_repeatable(&self.request) || self.bucket == Bucket::policies()
    }
}

/// Many operations in one call. Each is a call of its own, unless the batch is atomic.
#[derive(Clone)]
pub(crate) struct BatchCall {
    pub(crate) operations: Vec<Request>,
    pub(crate) is_atomic: bool,
}

impl ServiceCall for BatchCall {
    const IS_READ: bool = false;

    fn check(&self, caller: &Caller) -> Result<(), ServiceError> {
        self.operations.iter().try_for_each(|Request { bucket, key, operation }| {
            check_key(caller, bucket, key, matches!(operation, Operation::Read(_)))
        })
    }

    fn needs(&self) -> Needs<'_> {
        match self.operations.first() {
            None => Needs::System,
            Some(_) if self.is_atomic => Needs::OneShard(&self.operations),
            Some(_) => Needs::Keys(&self.operations),
        }
    }

    fn is_repeatable(&self) -> bool {
        self.operations.iter().all(|request| match &request.operation {
            Operation::Read(_) => true,
            Operation::Write(write) => is_repeatable(write),
        })
    }
}

/// A call for a page of a bucket's keys.
#[derive(Clone)]
pub(crate) struct ListCall {
    pub(crate) bucket: Bucket,
    pub(crate) query: Query,
}

impl ServiceCall for ListCall {
    const IS_READ: bool = true;

    fn check(&self, caller: &Caller) -> Result<(), ServiceError> {
        let right = if self.bucket.is_system() {
            Right::Operate
        } else {
            Right::Read(&self.bucket, &self.query.prefix)
        };
        Ok(caller.may(right)?)
    }

    fn needs(&self) -> Needs<'_> {
        if self.bucket.is_system() { Needs::System } else { Needs::Range(self.bucket.placement()) }
    }
}

/// A call for a page of the buckets that hold keys.
#[derive(Clone)]
pub(crate) struct BucketsCall {
    /// The buckets that the client may read; `None` for all.
    pub(crate) only: Option<Vec<Bucket>>,
    /// The prefix of the keys that the client may read.
    pub(crate) prefix: Vec<u8>,
    /// The end of the previous page.
    pub(crate) after: Option<Bucket>,
    /// Maximum number of buckets.
    pub(crate) limit: usize,
}

impl BucketsCall {
    /// True if the client may see a bucket.
    pub(super) fn shows(&self, bucket: &Bucket) -> bool {
        self.only.as_ref().is_none_or(|only| only.contains(bucket))
    }
}

impl ServiceCall for BucketsCall {
    const IS_READ: bool = true;

    fn check(&self, caller: &Caller) -> Result<(), ServiceError> {
        let (only, prefix) = caller.readable()?;
        let is_within = only.is_none_or(|only| self.only == Some(only)) && self.prefix.starts_with(&prefix);
        Ok(if is_within { Ok(()) } else { caller.may(Right::Operate) }?)
    }

    fn needs(&self) -> Needs<'_> {
        Needs::Everything
    }
}

/// A call for all keys of a shard.
pub(crate) struct ShardCall(pub(crate) ShardId);

impl ServiceCall for ShardCall {
    const IS_READ: bool = true;

    fn check(&self, caller: &Caller) -> Result<(), ServiceError> {
        check_reads_all(caller)
    }

    fn needs(&self) -> Needs<'_> {
        Needs::Shard(self.0)
    }
}

/// A call that lets the holders of a placement, or of the ordinary shards, exchange what they have.
pub(crate) struct SettleCall(pub(crate) Option<PlacementName>);

impl ServiceCall for SettleCall {
    const IS_READ: bool = true;

    fn check(&self, caller: &Caller) -> Result<(), ServiceError> {
        Ok(caller.may(Right::Operate)?)
    }

    fn needs(&self) -> Needs<'_> {
        Needs::Range(self.0)
    }
}

/// A call for the changes of a bucket's keys.
#[derive(Clone)]
pub(crate) struct WatchCall {
    pub(crate) selection: Selection,
    pub(crate) since: Since,
}

/// The beginning of a watch.
#[derive(Clone)]
pub(crate) enum Since {
    /// Changes from now on.
    Now,
    /// All keys, and then their changes.
    Start,
    /// Changes after a bookmark.
    Cursor(FeedCursor),
}

impl ServiceCall for WatchCall {
    const IS_READ: bool = true;

    fn check(&self, caller: &Caller) -> Result<(), ServiceError> {
        Ok(caller.may(Right::Read(&self.selection.bucket, &self.selection.prefix))?)
    }

    fn needs(&self) -> Needs<'_> {
        Needs::Range(self.selection.bucket.placement())
    }
}

/// A Redis job for a node that is the home, or stands in for one that has refused the job.
pub(crate) struct JobCall {
    pub(crate) job: Job,
    /// The other possible homes that the sender reaches. A node that reaches none of them is cut
    /// off, and refuses the job.
    pub(crate) rivals: Vec<NodeId>,
}

/// A Redis job that only the home may run.
pub(crate) struct HomeCall {
    pub(crate) job: Job,
    /// True if a receiver that knows another home sends the job there.
    pub(crate) may_pass_on: bool,
    /// The name under which the receiver keeps the reply, if the sender may ask for it again.
    pub(crate) pop: Option<PopId>,
}

/// A job for a queue database whose first attempt has no known outcome. It has that attempt's name.
pub(crate) struct RepeatedCall {
    pub(crate) call: HomeCall,
    /// The time since the first attempt, in milliseconds.
    pub(crate) age_ms: u64,
}

/// The random name of one attempt of a job.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct PopId(pub(super) u64);

impl HomeCall {
    /// Creates an attempt.
    pub(super) fn new(job: Job, may_pass_on: bool) -> HomeCall {
        HomeCall { pop: PopId::of(&job), job, may_pass_on }
    }
}

impl PopId {
    /// Draws the name of an attempt, if the job may pop or move elements.
    pub(super) fn of(job: &Job) -> Option<PopId> {
        let pops = job.units.iter().flat_map(Unit::commands).any(|command| command.spec().has(Flag::Takes));
        pops.then(PopId::draw)
    }

    /// Draws a name.
    pub(super) fn draw() -> PopId {
        PopId(RandomState::new().hash_one(()))
    }
}

/// A wait until one of some keys has an element.
#[derive(Clone)]
pub(crate) struct AwaitCall {
    pub(crate) bucket: Bucket,
    pub(crate) keys: Vec<(Key, Awaited)>,
    /// The cluster time at which the client began to wait.
    pub(crate) since_ms: u64,
}

/// A wait until enough holders have some deltas.
pub(crate) struct ReplicasCall {
    pub(crate) shards: Vec<(ShardId, Vec<Dot>)>,
    /// The number of holders, besides the first one, that ends the wait.
    pub(crate) wanted: usize,
    pub(crate) timeout: Duration,
}

/// A read of a data node's own copy of the strong keys.
#[derive(Clone)]
pub(crate) enum StaleCall {
    Get(Bucket, Key, Precondition),
    List(ListCall),
}

/// The beginning of a watch of strong keys.
#[derive(Clone, Copy)]
pub(crate) enum StrongSince {
    /// Changes from now on.
    Now,
    /// All keys, and then their changes.
    Start,
    /// Changes after a revision.
    After(Revision),
}

/// A call for the changes in a data node's copy of the strong keys.
pub(crate) struct StrongWatchCall {
    pub(crate) selection: Selection,
    /// The revision of the store when the watch began.
    pub(crate) current: Revision,
    /// The revision after which the changes begin; `None` for all keys first.
    pub(crate) after: Option<Revision>,
}

/// Checks the right to read every key of every bucket.
pub(super) fn check_reads_all(caller: &Caller) -> Result<(), ServiceError> {
    if caller.readable()? == (None, Vec::new()) {
        return Ok(());
    }
    let detail = "a backup needs a token that allows `read` on all buckets, without a prefix";
    Err(ServiceError::new(Code::Forbidden, detail))
}

/// Checks the right to read or write a key.
pub(super) fn check_key(
    caller: &Caller,
    bucket: &Bucket,
    key: &Key,
    is_read: bool,
) -> Result<(), ServiceError> {
    let checked = if !bucket.is_system() {
        let key = key.as_bytes();
        caller.may(if is_read { Right::Read(bucket, key) } else { Right::Write(bucket, key) })
    } else if *bucket == Bucket::policies() {
        let named = Bucket::new(&String::from_utf8_lossy(key.as_bytes()))?;
        caller.may(if is_read { Right::ReadPolicy(&named) } else { Right::Operate })
    } else if *bucket == Bucket::features() {
        caller.may(Right::Operate)
    } else {
        caller.may(Right::Admin)
    };
    Ok(checked?)
}

/// True if a second time leaves the same result, as with an idempotency key. It does not for a put
/// with a context or to a `multi`: the second value would stay beside the first. Nor does it for
/// a push, an append or a bounded increment at another node.
fn is_repeatable(request: &WriteRequest) -> bool {
    let may_add_value = request.context.is_some() || request.named == Some(Type::Multi) || request.overwrites;
    match request.write {
        Write::Delete => true,
        Write::Put { .. } if !may_add_value => true,
        _ => request.keyed.is_some() && !request.write.adds_element() && request.named != Some(Type::Bounded),
    }
}
