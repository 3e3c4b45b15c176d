//! Reads, writes and listings of the node's keys. A read takes the newest snapshot on this thread;
//! a write waits for the node; a listing, which may read many rows, runs on another thread.

use super::answer::{Answer, ApiError, CONTEXT, EXPIRES_IN};
use super::app::App;
use super::parameters::invalid;
use super::shards::ShardSet;
use crate::node::handle::RequestError;
use bytes::Bytes;
use hyper::header::HeaderValue;
use meridian_api::error::Code;
use meridian_core::cell::Type;
use meridian_core::context::Context;
use meridian_core::expiry::Lifetime;
use meridian_core::idempotency::KeyedRequest;
use meridian_core::listing::{Entry, Position, Query};
use meridian_core::name::{Bucket, Key};
use meridian_core::node::{Operation, Reply, Request};
use meridian_core::replica::read::{ReadRequest, ReadResult};
use meridian_core::replica::write::{Write, WriteRequest, Written};
use meridian_core::types::Failure;
use std::fmt;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Maximum time for an answer of the node. Then the client is told that the outcome is unknown.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(30);

/// A request for one key.
pub(super) struct KvRequest {
    pub(super) bucket: Bucket,
    pub(super) key: Key,
    /// The type that the request names.
    pub(super) named: Option<Type>,
    /// The state of the key that the client has seen.
    pub(super) context: Option<Context>,
    /// A PUT replaces values that the client has not seen.
    pub(super) overwrites: bool,
    /// The expiry time that a write gives to the key.
    pub(super) lifetime: Lifetime,
    /// The name of a write that may be sent several times.
    pub(super) keyed: Option<KeyedRequest>,
}

impl KvRequest {
    /// Takes the expiry time that the operations in a body name.
    ///
    /// # Errors
    /// 400 if the parameter `ttl` or `initial_ttl` names one too.
    pub(super) fn set_lifetime(&mut self, named: Lifetime) -> Result<(), ApiError> {
        self.lifetime = match (self.lifetime, named) {
            (lifetime, Lifetime::Usual) | (Lifetime::Usual, lifetime) => lifetime,
            (Lifetime::Keep(_), _) => {
                return Err(invalid(
                    "use the parameter `initial_ttl`, or the operation `expire` or `persist`",
                ));
            }
            _ => return Err(invalid("use the parameter `ttl`, or the operation `expire` or `persist`")),
        };
        Ok(())
    }
}

/// The answer to a write.
pub(super) struct WriteResult {
    pub(super) written: Written,
    pub(super) context: Context,
    /// Milliseconds until the key expires, if it does.
    pub(super) expires_in_ms: Option<u64>,
    /// True if the write was applied before, under the same `Idempotency-Key`.
    pub(super) is_repeated: bool,
}

/// Reads a key, or a part of it.
///
/// # Errors
/// The node's refusals, and 503 if it takes no requests or does not answer.
pub(super) async fn read(app: &App, kv: &KvRequest, request: &ReadRequest) -> Result<ReadResult, ApiError> {
    if let Some(found) = app.node.read(&kv.bucket, &kv.key, request)? {
        return Ok(found);
    }
    // The snapshot has a damaged row. The node finds it too, and takes the replica out of service.
    let operation = Operation::Read(request.clone());
    let asked = send(app, Request { bucket: kv.bucket.clone(), key: kv.key.clone(), operation });
    // A read has no outcome that could be unknown.
    let unanswered = |error: ApiError| match error.problem.code {
        Code::OutcomeUnknown => ApiError::new(Code::NotReady, "the node does not answer: use another node"),
        _ => error,
    };
    match asked.await.map_err(unanswered)? {
        Reply::Read(found) => Ok(found),
        Reply::Refused(refusal) => Err(refusal.into()),
        other => unreachable!("a read is not answered by {other:?}"),
    }
}

/// Refuses writes while the disk is nearly full. Called before the body is read, too.
///
/// # Errors
/// 507.
pub(super) fn check_disk(app: &App) -> Result<(), ApiError> {
    if app.node.has_room() {
        return Ok(());
    }
    let detail = "the disk is nearly full: free some space, or write to another node";
    Err(ApiError::new(Code::DiskFull, detail))
}

/// Writes a key.
///
/// # Errors
/// The node's refusals, 507 if the disk is nearly full, 503 if the node takes no requests, and 504
/// if it does not answer.
pub(super) async fn write(app: &App, kv: &KvRequest, write: Write) -> Result<WriteResult, ApiError> {
    check_disk(app)?;
    match send(app, write_request(kv, write)).await? {
        Reply::Written { written, context, expires_in_ms, is_repeated } => {
            Ok(WriteResult { written, context, expires_in_ms, is_repeated })
        }
        Reply::Refused(refusal) => Err(refusal.into()),
        other => unreachable!("a write is not answered by {other:?}"),
    }
}

/// Returns the node's request for a write.
pub(super) fn write_request(kv: &KvRequest, write: Write) -> Request {
    let KvRequest { named, overwrites, lifetime, keyed, .. } = *kv;
    let operation = WriteRequest { write, named, context: kv.context.clone(), overwrites, lifetime, keyed };
    Request { bucket: kv.bucket.clone(), key: kv.key.clone(), operation: Operation::Write(operation) }
}

/// Sends a request to the node at once, and returns a future with its reply.
pub(super) fn send(app: &App, request: Request) -> impl Future<Output = Result<Reply, ApiError>> + use<> {
    answered(app.node.request(request))
}

/// Waits for a reply of the node, for at most [`ANSWER_TIME_MAX`] from now.
///
/// # Errors
/// 503 if the node takes no requests, and 504 if it does not answer.
pub(super) fn answered<F: Future<Output = Result<Reply, RequestError>>>(
    reply: F,
) -> impl Future<Output = Result<Reply, ApiError>> + use<F> {
    let reply = timeout(ANSWER_TIME_MAX, reply);
    async {
        let (code, detail) = match reply.await {
            Ok(Ok(reply)) => return Ok(reply),
            Ok(Err(RequestError::Full)) => {
                (Code::Overloaded, "too many requests are waiting: try again, or use another node")
            }
            Ok(Err(RequestError::Stopped)) => (Code::NotReady, "the node is stopping: use another node"),
            Ok(Err(RequestError::Unknown)) => {
                (Code::OutcomeUnknown, "the node stopped: read the key to see the outcome")
            }
            Err(_) => {
                (Code::OutcomeUnknown, "the disk does not respond: read the key later to see the outcome")
            }
        };
        Err(ApiError::new(code, detail))
    }
}

/// Reads a page of a bucket's keys in some shards, or in all. Calls `visit` with `page` for each
/// entry until it breaks. Returns the page, and the position after it if there is more.
///
/// # Errors
/// The node's refusals, 503 if too many listings are running, and 500 if the disk fails.
pub(super) async fn list<P: Send + 'static>(
    app: &App,
    bucket: Bucket,
    query: Query,
    shards: Option<ShardSet>,
    mut page: P,
    visit: impl Fn(&mut P, &Entry) -> ControlFlow<()> + Send + 'static,
) -> Result<(P, Option<Position>), ApiError> {
    let node = app.node.clone();
    let list = move || {
        let mut take = |entry| visit(&mut page, &entry);
        let now = node.cluster_time();
        let next = node.read_published(|published| {
            published.list(now, &bucket, &query, shards.as_ref().map(|shards| &shards.0), &mut take)
        })?;
        Ok((page, next))
    };
    on_other_thread(&app.listings, list).await
}

/// Runs a read of many rows on another thread, as soon as there is a permit.
///
/// # Errors
/// The node's refusals, 503 if no permit becomes free, and 500 if the disk fails.
pub(super) async fn on_other_thread<T: Send + 'static>(
    permits: &Arc<Semaphore>,
    read: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, ApiError> {
    let permit = timeout(ANSWER_TIME_MAX, permits.clone().acquire_owned()).await;
    let permit = permit.map_err(|_| {
        ApiError::new(
            Code::Overloaded,
            "too many listings and streams of changes are being read: try again, or use another node",
        )
    })?;
    let permit = permit.expect("the semaphore is never closed");
    let task = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        read()
    });
    match task.await {
        Ok(Ok(found)) => Ok(found),
        Ok(Err(Failure::Refused(refusal))) => Err(refusal.into()),
        Ok(Err(Failure::Storage(error))) => Err(internal(&error)),
        Err(panicked) => Err(internal(&panicked)),
    }
}

fn internal(error: &dyn fmt::Display) -> ApiError {
    tracing::error!(%error, "cannot read keys");
    ApiError::new(Code::Internal, "cannot read the keys: see the node's log")
}

/// Adds the context of what was read or written to an answer, and the time until the key expires.
pub(super) fn with_context(
    app: &App,
    kv: &KvRequest,
    context: &Context,
    expires_in_ms: Option<u64>,
    mut answer: Answer,
) -> Answer {
    let token = app.tokens.context(&kv.bucket, &kv.key, context);
    let token = HeaderValue::from_maybe_shared(Bytes::from(token)).expect("base64url is ASCII");
    answer.headers_mut().insert(CONTEXT, token);
    if let Some(ms) = expires_in_ms {
        answer.headers_mut().insert(EXPIRES_IN, HeaderValue::from(ms));
    }
    answer
}
