//! The deletion of all keys with a prefix, in steps. A step lists a page of keys, and deletes them
//! with ordinary calls. Nodes keep nothing between steps, so any step can be repeated at any node.

use super::error::ServiceError;
use super::reply::{OperationReply, Reached, Served};
use super::request::{BatchCall, CallOptions, ListCall, ShardSet, WantsValue, WriteCall};
use super::sessions;
use super::state::Service;
use super::strong::StrongOptions;
use crate::auth::audit::{Act, loggable};
use crate::auth::{Caller, Right};
use crate::node::published::SessionToken;
use futures_util::future::join_all;
use meridian_api::error::{Code, Outcome};
use meridian_core::base::name::{Bucket, Key};
use meridian_core::node::{Operation, Request};
use meridian_core::query::listing::{Entry, Position, Query};
use meridian_core::replica::write::{Write, WriteRequest};
use meridian_core::strong::{KeyAction, KeyOperation, Precondition, StrongReply, StrongRequest};

/// Maximum number of keys that one step of deleting a prefix takes at a level above `local`. Each
/// key is a call of its own there. The step ends with `next`.
const LEVEL_KEYS_MAX: usize = 250;
/// The caller of the calls of a step whose rights are checked. A client that may only write needs
/// the listing too, and does not see it.
const CHECKED: &Caller = &Caller::Administrator;

/// A call for one step.
pub(crate) struct DeletionCall {
    pub(crate) bucket: Bucket,
    pub(crate) prefix: Vec<u8>,
    /// True if only the key that equals the prefix is meant.
    pub(crate) is_one_key: bool,
    /// The end of the previous step.
    pub(crate) after: Option<Position>,
    /// Maximum number of keys.
    pub(crate) limit: usize,
    /// True if the keys are only counted.
    pub(crate) is_dry_run: bool,
}

/// The reply to a step.
pub(crate) struct DeletionReply {
    pub(crate) keys: usize,
    /// Number of these keys whose deletion has not reached its level in time.
    pub(crate) unconfirmed: usize,
    /// The end of the step, if there are more keys.
    pub(crate) next: Option<Position>,
}

impl Service {
    /// Deletes or counts the next keys with a prefix. A deletion has a line in the audit log.
    pub(crate) async fn delete_prefix(
        &self,
        caller: &Caller,
        mut options: CallOptions,
        call: DeletionCall,
    ) -> Result<Served<DeletionReply>, ServiceError> {
        let DeletionCall { bucket, prefix, is_one_key, after, limit, is_dry_run } = call;
        caller.may(Right::Write(&bucket, &prefix))?;
        if is_dry_run {
            // The counts of longer and longer prefixes spell out the keys.
            caller.may(Right::Read(&bucket, &prefix))?;
        }
        let is_bulk = !is_dry_run && !is_one_key;
        let act = is_bulk.then(|| Act::begin_owned(caller.clone(), "delete keys", subject(&bucket, &prefix)));
        audited(act, async move {
            let end = is_one_key.then(|| [&prefix[..], &[0]].concat());
            let query = Query { prefix, end, after, limit, ..Query::default() };
            if self.is_strong(bucket.as_str().as_bytes())? {
                let strong =
                    StrongOptions { timeout: options.consistency.timeout, ..StrongOptions::default() };
                let reply = self.delete_strong(strong, bucket, query, is_dry_run).await;
                return Ok(Served::new(reply, options.session.map(SessionToken::shared)));
            }
            let has_level = options.consistency.level.is_some();
            let limit = if has_level && !is_dry_run { limit.min(LEVEL_KEYS_MAX) } else { limit };
            let list = ListCall { bucket, query: Query { limit, ..query } };
            let Served { result, session, share: _share, .. } =
                self.list(CHECKED, options.clone(), &list).await?;
            let page = result?;
            let key = |entry| if let Entry::Key(listed) = entry { Some(listed.key) } else { None };
            let keys: Vec<Key> = page.entries.into_iter().filter_map(key).collect();
            let reply = DeletionReply { keys: keys.len(), unconfirmed: 0, next: page.next };
            if is_dry_run || keys.is_empty() {
                return Ok(Served::new(Ok(reply), session));
            }
            // A node removes only the writes that it has. It must have those that were listed.
            options.session = session.map(|token| token.session.clone());
            let deleted = if has_level {
                self.delete_each(&options, &list.bucket, keys).await
            } else {
                self.delete_in_batch(options, &list.bucket, keys).await?
            };
            Ok(deleted.and_then(|unconfirmed| Ok(DeletionReply { unconfirmed, ..reply })))
        })
        .await
    }

    /// Deletes keys at the level `local`. Returns the number of unconfirmed ones, which is 0.
    async fn delete_in_batch(
        &self,
        options: CallOptions,
        bucket: &Bucket,
        keys: Vec<Key>,
    ) -> Result<Served<usize>, ServiceError> {
        let operation = || Operation::Write(WriteRequest::of(Write::Delete));
        let request =
            |key: &Key| Request { bucket: bucket.clone(), key: key.clone(), operation: operation() };
        let call = BatchCall { operations: keys.iter().map(request).collect(), is_atomic: false };
        let result =
            |reply| if let OperationReply::Failed(error) = reply { Err(error) } else { Ok(Reached::Local) };
        let served = self.batch(CHECKED, options, call).await?.and_then(|reply| Ok(reply.operations));
        // Only answers about keys have a pin.
        let served = Served { pin: None, ..served };
        Ok(served.and_then(|replies| count_unconfirmed(replies.into_iter().map(result).collect())))
    }

    /// Deletes keys at a level. Returns the number of unconfirmed ones.
    async fn delete_each(&self, options: &CallOptions, bucket: &Bucket, keys: Vec<Key>) -> Served<usize> {
        let delete = |key| async move {
            let request = WriteRequest::of(Write::Delete);
            let call = WriteCall { bucket: bucket.clone(), key, request, wants_value: WantsValue::Never };
            (ShardSet::new(), self.write(CHECKED, options.clone(), call).await.unwrap_or_else(Served::from))
        };
        let parts = join_all(keys.into_iter().map(delete)).await;
        let session = sessions::merged(self, options, &parts);
        let results = parts.into_iter().map(|(_, part)| part.result.map(|reply| reply.reached));
        Served::new(count_unconfirmed(results.collect()), Some(session))
    }

    /// Deletes or counts a page of strong keys. The deletion is one transaction.
    async fn delete_strong(
        &self,
        options: StrongOptions,
        bucket: Bucket,
        query: Query,
        is_dry_run: bool,
    ) -> Result<DeletionReply, ServiceError> {
        let list = StrongRequest::List { bucket: bucket.clone(), query };
        let StrongReply::Page(page) = self.strong(CHECKED, options, list).await?.answer.result? else {
            return Err(ServiceError::new(
                Code::Internal,
                "the answer of the leader does not fit the request",
            ));
        };
        let keys = page.keys.len();
        if !is_dry_run && keys > 0 {
            let operations = page.keys.into_iter().map(|listed| KeyOperation {
                bucket: bucket.clone(),
                key: listed.key,
                precondition: Precondition::None,
                action: KeyAction::Delete,
            });
            self.strong(CHECKED, options, StrongRequest::Transaction(operations.collect()))
                .await?
                .answer
                .result?;
        }
        Ok(DeletionReply { keys, unconfirmed: 0, next: page.next })
    }
}

/// Runs a step, and ends its act with the outcome.
async fn audited(
    act: Option<Act<'_>>,
    step: impl Future<Output = Result<Served<DeletionReply>, ServiceError>>,
) -> Result<Served<DeletionReply>, ServiceError> {
    let served = step.await;
    if let Some(mut act) = act {
        let result = served.as_ref().and_then(|served| served.result.as_ref());
        if let Ok(reply) = result {
            act.set_keys(reply.keys);
        }
        // The detail of an error may name a key.
        act.end(result.err().map(|error| error.problem.code));
    }
    served
}

/// Describes the keys of a deletion for the audit log.
fn subject(bucket: &Bucket, prefix: &[u8]) -> String {
    let name = bucket.as_str();
    // Any node may get the call, and the keys of a placement stay in its regions.
    if bucket.placement().is_some() && !prefix.is_empty() {
        format!("{name}/(hidden prefix)*")
    } else {
        format!("{name}/{}*", loggable(&String::from_utf8_lossy(prefix)))
    }
}

/// Returns the number of deletions that have not reached their level, or the first error.
fn count_unconfirmed(results: Vec<Result<Reached, ServiceError>>) -> Result<usize, ServiceError> {
    let Some(mut error) = results.iter().find_map(|result| result.as_ref().err()).cloned() else {
        return Ok(results.iter().filter(|result| matches!(result, Ok(Reached::Unconfirmed { .. }))).count());
    };
    let mut outcomes = results.iter().map(|result| result.as_ref().err().map(|error| error.problem.outcome));
    if outcomes.any(|outcome| outcome != Some(Outcome::NotApplied)) {
        error.problem.outcome = Outcome::Unknown;
        error.problem.detail += ". Some keys may be deleted: the request can be repeated";
    }
    Err(error)
}
