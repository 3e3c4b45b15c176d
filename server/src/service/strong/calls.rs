//! Linearizable calls: their rights, their limits and their time.

use crate::auth::{Caller, Right};
use crate::node::strong_call::OpenCall;
use crate::peers::DataNode;
use crate::service::error::ServiceError;
use crate::service::local;
use crate::service::request::TIMEOUT;
use crate::service::state::Service;
use meridian_api::error::{Code, Outcome};
use meridian_api::strong::BUCKET_PREFIX;
use meridian_core::base::idempotency::IdempotencyKey;
use meridian_core::base::name::Bucket;
use meridian_core::strong::{
    KeyAction, KeyOperation, Owner, Precondition, StrongAnswer, StrongCall, StrongError, StrongRequest,
};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Maximum time before the end of its timeout at which a call is cancelled, so that the answer
/// comes in time.
const CANCEL_LEAD_MAX: Duration = Duration::from_millis(50);
/// Maximum time for the answer to a cancelled call. It takes longer only if the disk hangs.
const CANCEL_TIME_MAX: Duration = Duration::from_secs(1);

/// The options of a strong call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StrongOptions {
    /// The key under which the first answer is stored.
    pub(crate) key: Option<IdempotencyKey>,
    /// Time for reaching a majority.
    pub(crate) timeout: Duration,
    /// Further time for which a put or a take waits until it can succeed.
    pub(crate) wait: Duration,
    /// True if a data node's own copy answers a read of one key or one page.
    pub(crate) is_stale: bool,
}

/// The answer to a strong call.
pub(crate) struct StrongServed {
    pub(crate) answer: StrongAnswer,
    /// Name and region of the node whose copy has answered, if that is another one.
    pub(crate) served_by: Option<String>,
}

impl Default for StrongOptions {
    fn default() -> Self {
        StrongOptions { key: None, timeout: TIMEOUT, wait: Duration::ZERO, is_stale: false }
    }
}

impl Service {
    /// True if the keys of a bucket are strong. A cluster that is older than hash tags has merging
    /// buckets with such names, until strong keys are enabled.
    ///
    /// # Errors
    /// The name is reserved, and strong keys are not enabled.
    pub(crate) fn is_strong(&self, bucket: &[u8]) -> Result<bool, ServiceError> {
        // A name with a placement is invalid, whether strong keys are enabled or not.
        if !bucket.starts_with(BUCKET_PREFIX.as_bytes()) || bucket.contains(&b'@') {
            Ok(false)
        } else if self.shards.hashes_tags() {
            self.check_strong_enabled().map(|()| true)
        } else {
            Ok(self.node.membership().has_store())
        }
    }

    /// Refuses a bucket with strong keys, for a feature that only merging keys have.
    pub(crate) fn check_merging(&self, bucket: &[u8], feature: &str) -> Result<(), ServiceError> {
        if self.is_strong(bucket)? {
            return Err(ServiceError::new(
                Code::NotAvailable,
                format!("strong keys do not support {feature}"),
            ));
        }
        Ok(())
    }

    /// Checks that the cluster has strong keys.
    ///
    /// # Errors
    /// 400, and 503 while this node may not know its cluster.
    pub(crate) fn check_strong_enabled(&self) -> Result<(), ServiceError> {
        let Some(map) = self.node.membership().map().filter(|map| map.store.is_none()) else { return Ok(()) };
        self.check_filled()?;
        // A new gateway is alone in its map until it has joined.
        let is_member = |node: &DataNode| map.members.contains_key(&node.id);
        if self.state.is_gateway() && !self.data_nodes().iter().any(is_member) {
            return Err(ServiceError::no_data_node());
        }
        Err(StrongError::NotEnabled.into())
    }

    /// Refuses a write of a key that the caller has no right to, before a protocol receives it.
    pub(crate) fn expect_strong_write(
        caller: &Caller,
        bucket: &Bucket,
        key: &[u8],
    ) -> Result<(), ServiceError> {
        // The items of a queue need the least.
        Ok(caller.may(Right::Write(bucket, &[key, b"/"].concat()))?)
    }

    /// Checks the rights and the size of a request.
    pub(super) fn check_strong(&self, caller: &Caller, request: &StrongRequest) -> Result<(), ServiceError> {
        match request {
            StrongRequest::Transaction(operations) => {
                for operation in operations {
                    check_rights(caller, operation)?;
                    if let Some(value) = operation.action.value() {
                        local::check_value(self, &value.bytes)?;
                    }
                }
            }
            StrongRequest::List { bucket, query } => caller.may(Right::Read(bucket, &query.prefix))?,
            StrongRequest::Grant { .. } | StrongRequest::Renew(_) | StrongRequest::Revoke(_) => {
                caller.may(Right::Lease)?;
            }
            StrongRequest::Raise(_) => caller.may(Right::Operate)?,
        }
        self.check_name()
    }

    /// Has the leader run a request whose rights are checked. Dropping the future withdraws it.
    /// One that waits is also withdrawn when the caller's token ends.
    pub(in crate::service) async fn ask_leader(
        &self,
        caller: &Caller,
        options: StrongOptions,
        request: StrongRequest,
    ) -> Result<StrongAnswer, ServiceError> {
        let StrongOptions { key, wait, .. } = options;
        let unanswered =
            if request.is_read() { StrongError::NoMajority } else { StrongError::OutcomeUnknown };
        let timeout_ms = options.timeout.as_millis() as u64;
        let owner = caller.lease_owner().map(Owner);
        let call = StrongCall { request, key, owner, timeout_ms, wait_ms: wait.as_millis() as u64 };
        let mut call = OpenCall::begin(&self.node, call)?;
        let time = wait + options.timeout - CANCEL_LEAD_MAX.min(options.timeout / 10);
        let answer = tokio::select! {
            biased;
            answer = call.answer() => Some(answer),
            () = sleep(time) => None,
            () = self.state.stopped(), if !wait.is_zero() => None,
            _ = self.access.ended(caller), if !wait.is_zero() => None,
        };
        let answer = match answer {
            Some(answer) => answer.ok(),
            None => {
                call.cancel();
                timeout(CANCEL_TIME_MAX, call.answer()).await.ok().and_then(Result::ok)
            }
        };
        let answer = answer.unwrap_or_else(|| StrongAnswer::unconfirmed(unanswered));
        self.metrics.strong_requests.increment(1);
        if !wait.is_zero()
            && let Err(denial) = self.access.recheck(caller)
            && denial.code == Code::Unauthorized
        {
            let mut error = ServiceError::from(denial);
            error.problem.outcome = match answer.result {
                Ok(_) => Outcome::Applied,
                Err(StrongError::OutcomeUnknown) => Outcome::Unknown,
                Err(_) => Outcome::NotApplied,
            };
            return Err(error);
        }
        if matches!(answer.result, Err(StrongError::NoMajority | StrongError::OutcomeUnknown)) {
            self.metrics.strong_unanswered.increment(1);
        }
        Ok(answer)
    }
}

fn check_rights(caller: &Caller, operation: &KeyOperation) -> Result<(), ServiceError> {
    let KeyOperation { bucket, key, precondition, action } = operation;
    let key = key.as_bytes();
    let items = || [key, b"/"].concat();
    match action {
        KeyAction::Get => caller.may(Right::Read(bucket, key))?,
        KeyAction::Push(_) if *precondition == Precondition::None => {
            caller.may(Right::Write(bucket, &items()))?;
        }
        KeyAction::Take(_) => {
            caller.may(Right::Write(bucket, &items()))?;
            caller.may(Right::Read(bucket, &items()))?;
        }
        KeyAction::Put { .. }
        | KeyAction::PutItem { .. }
        | KeyAction::Delete
        | KeyAction::Push(_)
        | KeyAction::Release => {
            caller.may(Right::Write(bucket, key))?;
        }
    }
    Ok(())
}
