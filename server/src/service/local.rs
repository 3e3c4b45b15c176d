//! Reads, writes and listings of the node's keys. A read takes the newest snapshot on this thread,
//! unless it needs a slow disk; a write waits for the node; a listing, which may read many rows,
//! runs on another thread.

use super::error::ServiceError;
use super::reply::entry_bytes;
use super::request::{ListCall, ReadCall, ShardSet};
use super::state::Service;
use crate::node::handle::RequestError;
use crate::node::published::Published;
use meridian_api::error::Code;
use meridian_core::base::name::{Bucket, Key, MEMBER_BYTES_MAX};
use meridian_core::base::version::Version;
use meridian_core::causal::cell::Type;
use meridian_core::node::{Operation, Reply, Request};
use meridian_core::query::listing::{Entry, Position};
use meridian_core::replica::read::{Part, ReadRequest, ReadResult};
use meridian_core::replica::write::Write;
use meridian_core::types::Failure;
use meridian_core::types::Refusal;
use meridian_core::types::document::{JsonAction, JsonOp};
use meridian_core::types::policy;
use meridian_core::types::sorted::SortedOp;
use std::fmt;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Maximum time for an answer of the node. Then the client is told that the outcome is unknown.
pub(super) const ANSWER_TIME_MAX: Duration = Duration::from_secs(30);

/// Reads a key, or a part of it.
///
/// # Errors
/// The node's refusals, and 503 if it takes no requests or does not answer.
pub(super) async fn read(service: &Service, call: &ReadCall) -> Result<ReadResult, ServiceError> {
    let ReadCall { bucket, key, request } = call;
    let found = match service.cold.try_here(|| service.node.read(bucket, key, request)) {
        Some(found) => found,
        None => {
            let call = call.clone();
            let read = service.cold.run(move |node| node.read(&call.bucket, &call.key, &call.request));
            Box::pin(read).await.map_err(|panicked| internal(&panicked))?
        }
    };
    if let Some(found) = found? {
        return Ok(found);
    }
    // The snapshot has a damaged row. The node finds it too, and takes the replica out of service.
    let operation = Operation::Read(request.clone());
    let asked = send(service, Request { bucket: bucket.clone(), key: key.clone(), operation });
    // A read has no outcome that could be unknown.
    let unanswered = |error: ServiceError| match error.problem.code {
        Code::OutcomeUnknown => {
            ServiceError::new(Code::NotReady, "the node does not answer: use another node")
        }
        _ => error,
    };
    match asked.await.map_err(unanswered)? {
        Reply::Read(found) => Ok(found),
        Reply::Refused(refusal) => Err(refusal.into()),
        other => unreachable!("a read is not answered by {other:?}"),
    }
}

/// True if a read has found no value because a map lacks the field.
pub(super) async fn lacks_field(
    service: &Service,
    call: &ReadCall,
    found: &ReadResult,
) -> Result<bool, ServiceError> {
    if found.value.is_some() || call.request.path.is_root() {
        return Ok(false);
    }
    let part = Part::Page { prefix: String::new(), after: None, limit: 0 };
    let request = ReadRequest { named: Some(Type::Map), part, ..ReadRequest::default() };
    match read(service, &ReadCall { request, ..call.clone() }).await {
        // The key is a document.
        Err(error) if error.problem.code == Code::WrongType => Ok(true),
        found => Ok(found?.value.is_some()),
    }
}

/// Refuses a write for which the disk has no room.
///
/// # Errors
/// 507.
pub(super) fn check_disk(service: &Service, is_removal: bool) -> Result<(), ServiceError> {
    let room = service.node.room();
    if room.takes_write(is_removal) {
        return Ok(());
    }
    let state = if room.takes_write(true) {
        "nearly full: delete keys, free other space"
    } else {
        "too full even for deletes: free some space"
    };
    let name = &service.state.name;
    let detail = format!("the disk of {name} is {state}, or write to another holder of the key");
    Err(ServiceError::new(Code::DiskFull, detail))
}

/// True if the cluster has begun to serve Redis, as far as this node knows.
pub(super) fn has_databases(service: &Service) -> Result<bool, ServiceError> {
    service.node.read_published(Published::has_databases).map_err(failed)
}

/// Refuses a policy with types for a database of Redis, or one in an unknown placement. `bucket`
/// and `key` name a key of the system shard.
pub(super) fn check_policy(
    service: &Service,
    bucket: &Bucket,
    key: &Key,
    write: &Write,
) -> Result<(), ServiceError> {
    let name = String::from_utf8_lossy(key.as_bytes());
    let named = (*bucket == Bucket::policies()).then(|| Bucket::new(&name)).transpose()?;
    named
        .as_ref()
        .and_then(Bucket::placement)
        .filter(|_| *write != Write::Delete)
        .map(|name| service.check_placement(name))
        .transpose()?;
    if let Some(database) = named.filter(|named| named.database().is_some())
        && *write != Write::Delete
        && (database.is_queue() || has_databases(service)?)
    {
        if policy::names_types(write) {
            let detail =
                format!("`{name}` is a database of Redis: its policy takes a time to live, and no types");
            return Err(ServiceError::new(Code::BucketInvalid, detail));
        } else if !service.node.membership().version().has_format(11) {
            return Err(Refusal::NotSwitched("a policy for a database of Redis").into());
        }
    }
    Ok(())
}

/// Leaves a write with only what a node of 0.2.0 can decode, until the version switch.
pub(super) fn fit_to_version(version: Version, write: &mut Write) -> Result<(), ServiceError> {
    let Write::Json(ops) = write else { return Ok(()) };
    if version.has_format(11) {
        return Ok(());
    } else if ops.iter().any(JsonOp::is_update) {
        return Err(Refusal::NotSwitched("`update`").into());
    }
    ops.iter_mut().flat_map(|op| &mut op.path).for_each(|step| step.is_index = false);
    Ok(())
}

/// Refuses values that are longer than the setting allows.
pub(super) fn check_values(service: &Service, write: &Write) -> Result<(), ServiceError> {
    match write {
        Write::Put { value, .. } => check_value(service, value),
        Write::Map(ops) => ops.iter().try_for_each(|op| check_values(service, &op.write)),
        Write::Sorted(ops) => {
            let mut long = ops.iter().filter_map(SortedOp::member).filter(|it| it.len() > MEMBER_BYTES_MAX);
            long.try_for_each(|member| check_value(service, member))
        }
        Write::Json(ops) => ops.iter().flat_map(new_parts).try_for_each(|part| check_value(service, part)),
        other => other.element_values().try_for_each(|value| check_value(service, value)),
    }
}

/// Returns the parts of an operation's value that must each fit the limit. An update may change a
/// larger document: its growth counts, and each of its strings.
fn new_parts(op: &JsonOp) -> Vec<&[u8]> {
    let Some(value) = op.value() else { return Vec::new() };
    let JsonAction::Update(update) = &op.action else { return vec![value.as_str().as_bytes()] };
    let growth = value.as_str().as_bytes().get(update.from.as_ref().map_or(0, |from| from.as_str().len())..);
    let longest = value.tokens().max_by_key(|token| token.len());
    growth.into_iter().chain(longest.map(str::as_bytes)).collect()
}

/// Like [`check_values`], for one value.
pub(super) fn check_value(service: &Service, value: &[u8]) -> Result<(), ServiceError> {
    let bytes_max = service.limits.value_bytes_max;
    if value.len() > bytes_max {
        let detail = format!("the value is too long: the limit is {bytes_max} bytes");
        return Err(ServiceError::new(Code::ValueTooLarge, detail));
    }
    Ok(())
}

/// Fetches the rows of some requests if the disk is slow, so that the node need not wait for them.
pub(super) async fn warm(service: &Service, requests: &[Request]) {
    if service.cold.are_needed() {
        Box::pin(service.cold.warm_requests(requests)).await;
    }
}

/// Sends a request to the node at once, and returns a future with its reply.
pub(super) fn send(
    service: &Service,
    request: Request,
) -> impl Future<Output = Result<Reply, ServiceError>> + use<> {
    answered(service.node.request(request))
}

/// Waits for a reply of the node, for at most [`ANSWER_TIME_MAX`] from now.
///
/// # Errors
/// 503 if the node takes no requests, and 504 if it does not answer.
pub(super) fn answered<F: Future<Output = Result<Reply, RequestError>>>(
    reply: F,
) -> impl Future<Output = Result<Reply, ServiceError>> + use<F> {
    let reply = timeout(ANSWER_TIME_MAX, reply);
    async {
        let detail = "the disk does not respond: read the key later to see the outcome";
        Ok(reply.await.map_err(|_| ServiceError::new(Code::OutcomeUnknown, detail))??)
    }
}

/// Reads a page of a bucket's keys in some shards, from one snapshot. It ends before the entry that
/// exceeds `bytes_max`, unless that is the first. Returns the position after it if there is more.
///
/// # Errors
/// The node's refusals, 503 if too many listings are running, and 500 if the disk fails.
pub(super) async fn list(
    service: &Service,
    call: ListCall,
    shards: ShardSet,
    bytes_max: usize,
) -> Result<(Vec<Entry>, Option<Position>), ServiceError> {
    let node = service.node.clone();
    let list = move || {
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut take = |entry| {
            bytes += entry_bytes(&entry);
            if bytes > bytes_max && !entries.is_empty() {
                return ControlFlow::Break(());
            }
            entries.push(entry);
            ControlFlow::Continue(())
        };
        let now = node.cluster_time();
        let next = node.read_published(|published| {
            published.list(now, &call.bucket, &call.query, Some(&shards), &mut take)
        })?;
        Ok((entries, next))
    };
    on_other_thread(&service.listings, list).await
}

/// Runs a read of many rows on another thread, as soon as there is a permit.
///
/// # Errors
/// The node's refusals, 503 if no permit becomes free, and 500 if the disk fails.
pub(super) async fn on_other_thread<T: Send + 'static>(
    permits: &Arc<Semaphore>,
    read: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, ServiceError> {
    let permit = timeout(ANSWER_TIME_MAX, permits.clone().acquire_owned()).await;
    let permit = permit.map_err(|_| {
        ServiceError::new(
            Code::Overloaded,
            "too many listings and streams of changes are being read: try again, or use another node",
        )
    })?;
    let permit = permit.expect("the semaphore is never closed");
    let task = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        read()
    });
    task.await.map_err(|panicked| internal(&panicked))?.map_err(failed)
}

/// Returns the error of a read of many rows.
pub(super) fn failed(failure: Failure) -> ServiceError {
    match failure {
        Failure::Refused(refusal) => refusal.into(),
        Failure::Storage(error) => internal(&error),
    }
}

/// Logs a failure of the disk, and returns its error.
pub(super) fn internal(error: &dyn fmt::Display) -> ServiceError {
    tracing::error!(%error, "cannot read keys");
    ServiceError::new(Code::Internal, "cannot read the keys: see the node's log")
}
