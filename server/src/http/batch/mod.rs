//! `/v1/batch`: many operations in one request.
//!
//! Without `atomic`, each operation is a request of its own. All writes are sent to the node before
//! the first answer is awaited, so that they share its turns and syncs. An atomic batch is one
//! request to the node.
//!
//! Operations on keys that this node does not serve are answered by other nodes. Each gets the
//! whole batch, and answers for some of the shards.

mod parse;

use super::access::{self, KvRequest, answered, check_disk, send, write_request};
use super::answer::{Answer, ApiError, JSON, set_local, with_body};
use super::app::App;
use super::body::{self, POST_BYTES_MAX};
use super::budget::Share;
use super::forward;
use super::idempotency;
use super::json_value::JsonValue;
use super::kv;
use super::levels::{self, Consistency};
use super::parameters::Parameters;
use super::sessions;
use super::shards::{self, ShardSet};
use crate::node::published::Published;
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use meridian_api::batch::{BatchResults, OperationResult};
use meridian_api::error::Code;
use meridian_core::id::ShardId;
use meridian_core::node::{AtomicBatch, BatchError, Operation, Reply, Request};
use meridian_core::replica::read::{ReadRequest, ReadResult};
use meridian_core::types::{Failure, Value};
use parse::{Batch, BatchOperation};
use serde_json::value::RawValue;
use std::collections::BTreeSet;

pub(super) use parse::{is_repeatable, parse};

/// Maximum bytes of the values that a batch reads. The read that exceeds it is still answered, and
/// further ones are refused.
const VALUES_BYTES_MAX: usize = 4 << 20;

/// Answers a batch.
///
/// # Errors
/// As [`parse`], and for an atomic batch the refusal of an operation.
pub(super) async fn respond(app: &App, parts: &Parts, body: &mut Incoming) -> Result<Answer, ApiError> {
    if parts.method != Method::POST {
        return Err(ApiError::method("POST"));
    }
    let consistency =
        Consistency::take_local(&mut Parameters::parse(parts.uri.query(), &levels::PARAMETERS)?)?;
    let (body, _share) = body::read(app, body, POST_BYTES_MAX, Code::RequestTooLarge).await?;
    respond_to(app, parts, &body, &consistency).await
}

/// Answers a batch with this body. A peer may ask for the operations on some shards only.
async fn respond_to(
    app: &App,
    parts: &Parts,
    body: &Bytes,
    consistency: &Consistency,
) -> Result<Answer, ApiError> {
    let Batch { operations, is_atomic } = operations_of(app, parts, body)?;
    let asked = shards::asked(app, parts)?;
    let mut shards =
        ShardSet(operations.iter().flatten().map(|operation| shard_of(app, operation)).collect());
    if is_atomic {
        // If there are several, no node can answer.
        if let Some(shard) = shards.0.first().filter(|shard| shards.0.len() == 1 && !app.serves(**shard)) {
            // The other node does not pass the batch on, whatever map it has.
            return forward::forward_whole(app, &shards::part(parts, &shards), body, app.nodes_of(*shard))
                .await;
        }
    } else if asked.is_none() && app.has_placement() {
        return divided(app, parts, body, consistency, &operations).await;
    }
    shards.0.retain(|shard| asked.as_ref().is_none_or(|asked| asked.0.contains(shard)));
    let session = sessions::open(app, &parts.headers)?;
    if let Some(session) = &session {
        sessions::catch_up_all(app, session, &shards, consistency).await?;
    }
    // If the batch is refused as a whole, the client sends it to another node.
    let writes = |operation: &BatchOperation| {
        operation.write.is_some() && shards.0.contains(&shard_of(app, operation))
    };
    if operations.iter().flatten().any(writes) {
        check_disk(app)?;
    }
    let mut values = ShownValues { app, share: Share::default(), bytes: 0 };
    let results = if is_atomic {
        answer_together(&mut values, operations).await?
    } else {
        answer_each(&mut values, operations, asked.as_ref()).await
    };
    let mut answer = answer_with(results, values.share);
    sessions::add_all_to(&mut answer, app, session, &shards);
    Ok(answer)
}

/// Like [`respond_to`]. The box ends the recursion of the types.
fn respond_boxed<'a>(
    app: &'a App,
    parts: Parts,
    body: &'a Bytes,
    consistency: &'a Consistency,
) -> BoxFuture<'a, Result<Answer, ApiError>> {
    async move { respond_to(app, &parts, body, consistency).await }.boxed()
}

fn answer_with(results: Vec<OperationResult>, share: Share) -> Answer {
    let json = serde_json::to_vec(&BatchResults { results }).expect("checked JSON can be written");
    let mut answer = with_body(StatusCode::OK, JSON, share.hold(json.into()));
    set_local(&mut answer);
    answer
}

fn shard_of(app: &App, operation: &BatchOperation) -> ShardId {
    app.shard_of(&operation.kv.bucket, &operation.kv.key)
}

/// Answers with the results of the nodes that answer for the shards of the operations.
async fn divided(
    app: &App,
    parts: &Parts,
    body: &Bytes,
    consistency: &Consistency,
    operations: &[Result<BatchOperation, ApiError>],
) -> Result<Answer, ApiError> {
    // Any node can answer for an operation that is not valid.
    let shard = |operation: &Result<BatchOperation, ApiError>| {
        operation.as_ref().map_or(ShardId(0), |operation| shard_of(app, operation))
    };
    let shards: Vec<ShardId> = operations.iter().map(shard).collect();
    let here = |parts| respond_boxed(app, parts, body, consistency);
    let wanted = ShardSet(shards.iter().copied().collect());
    let mut results = vec![OperationResult::default(); operations.len()];
    let mut heads = Vec::new();
    for (answered, answer) in shards::ask_all(app, parts, body, wanted, &here).await {
        let answer = answer.map_err(|failed| failed.problem).and_then(|(answer, body)| {
            heads.push(answer.into_parts().0.headers);
            let results: Result<BatchResults, _> = serde_json::from_slice(&body);
            results.map_err(|_| serde_json::from_slice(&body).unwrap_or_else(|_| forward::unknown().problem))
        });
        for (position, _) in shards.iter().enumerate().filter(|(_, shard)| answered.0.contains(shard)) {
            results[position] = match &answer {
                Ok(answer) => answer.results.get(position).cloned().unwrap_or_default(),
                Err(problem) => (**problem).clone().into(),
            };
        }
    }
    // The values come from several nodes, and each counts only its own.
    let bytes = results.iter().filter_map(|result| result.value.as_ref()).map(|value| value.get().len());
    let mut share = Share::default();
    app.budget.take(&mut share, bytes.sum()).map_err(ApiError::applied)?;
    let mut answer = answer_with(results, share);
    sessions::add_merged_to(&mut answer, app, &parts.headers, heads.iter());
    Ok(answer)
}

/// Parses a batch, and gives each write its name if the client may send the batch several times.
fn operations_of(app: &App, parts: &Parts, body: &Bytes) -> Result<Batch, ApiError> {
    let mut batch = parse(body)?;
    let version = app.node.membership().version();
    if let Some(keyed) = idempotency::keyed(version, parts, body)? {
        for (position, operation) in batch.operations.iter_mut().enumerate() {
            let keyed =
                if batch.is_atomic { keyed } else { idempotency::at_operation(version, keyed, position) };
            operation.iter_mut().for_each(|operation| operation.kv.keyed = Some(keyed));
        }
    }
    Ok(batch)
}

/// Answers each operation on some shards, or on all, as a request of its own.
///
/// Reads see one published state of the node. A read of a key that the batch has written before
/// waits for the writes, and sees the state after them.
async fn answer_each(
    values: &mut ShownValues<'_>,
    operations: Vec<Result<BatchOperation, ApiError>>,
    asked: Option<&ShardSet>,
) -> Vec<OperationResult> {
    let app = values.app;
    let is_asked =
        |operation: &BatchOperation| asked.is_none_or(|asked| asked.0.contains(&shard_of(app, operation)));
    let mut results = vec![OperationResult::default(); operations.len()];
    let mut writes = Vec::new();
    let mut written = BTreeSet::new();
    let mut state = app.node.published();
    for (position, operation) in operations.into_iter().enumerate() {
        if !operation.as_ref().is_ok_and(is_asked) && asked.is_some() {
            results[position] = operation.map_or_else(failed, |_| OperationResult::default());
            continue;
        }
        let (kv, request) = match operation.and_then(|operation| check(app, operation)) {
            Ok(checked) => checked,
            Err(error) => {
                results[position] = failed(error);
                continue;
            }
        };
        let key = (kv.bucket.clone(), kv.key.clone());
        if let Operation::Read(read) = &request.operation {
            if written.contains(&key) {
                end_writes(&mut writes, &mut results).await;
                written.clear();
                state = app.node.published();
            }
            let found = values.read(&state, &kv, read).await;
            let shard = app.shard_of(&kv.bucket, &kv.key);
            let kept = shards::check_kept(app, &[shard]);
            results[position] = found.and_then(|found| kept.map(|()| found)).unwrap_or_else(failed);
        } else {
            written.insert(key);
            writes.push((position, send(app, request)));
        }
    }
    end_writes(&mut writes, &mut results).await;
    results
}

/// Waits for the replies to writes, and notes their results.
async fn end_writes(
    writes: &mut Vec<(usize, impl Future<Output = Result<Reply, ApiError>>)>,
    results: &mut [OperationResult],
) {
    for (position, reply) in writes.drain(..) {
        results[position] = reply.await.map_or_else(failed, write_result);
    }
}

/// Answers an atomic batch.
async fn answer_together(
    values: &mut ShownValues<'_>,
    operations: Vec<Result<BatchOperation, ApiError>>,
) -> Result<Vec<OperationResult>, ApiError> {
    let app = values.app;
    let mut reads = Vec::new();
    let mut requests = Vec::new();
    for (position, operation) in operations.into_iter().enumerate() {
        let checked = operation.and_then(|operation| check(app, operation));
        let (kv, request) = checked.map_err(|error| error.at_operation(position))?;
        reads.push(match &request.operation {
            Operation::Read(read) => Some((kv, read.clone())),
            Operation::Write(_) => None,
        });
        requests.push(request);
    }
    let shards = app.node.published().replicas.count();
    let batch = AtomicBatch::new(shards, requests);
    let batch = batch.map_err(|(position, error)| {
        let code = match error {
            BatchError::SpansShards if !shards.hashes_tags() => {
                let detail = "the keys lie in different shards, and this cluster is older than {tags}: to use \
                              them, copy the data into a new cluster";
                return ApiError::new(Code::SpansShards, detail).at_operation(position);
            }
            BatchError::SpansShards => Code::SpansShards,
            BatchError::KeyTwice => Code::BodyInvalid,
        };
        ApiError::new(code, error.to_string()).at_operation(position)
    })?;
    let replies = match answered(app.node.batch(batch)).await? {
        Reply::Batch(replies) => replies,
        Reply::BatchRefused { position, refusal } => {
            return Err(ApiError::from(refusal).at_operation(position));
        }
        other => unreachable!("a batch is not answered by {other:?}"),
    };
    let mut results = Vec::with_capacity(replies.len());
    for (read, reply) in reads.into_iter().zip(replies) {
        results.push(match (read, reply) {
            (Some((kv, read)), Reply::Read(found)) => {
                values.show(&kv, &read, found).await.unwrap_or_else(failed)
            }
            (_, reply) => write_result(reply),
        });
    }
    Ok(results)
}

/// Checks what the node relies on, and returns its request.
fn check(app: &App, operation: BatchOperation) -> Result<(KvRequest, Request), ApiError> {
    let BatchOperation { mut kv, token, write, parameters, .. } = operation;
    super::names::check_reserved(app, kv.bucket.as_str())?;
    kv.context = token.map(|token| kv::open_context(app, &kv, token.as_bytes())).transpose()?;
    let request = if let Some(write) = write {
        kv::check_values(app, &write)?;
        write_request(&kv, write)
    } else {
        let operation = Operation::Read(kv::read_request(app, &kv, parameters)?);
        Request { bucket: kv.bucket.clone(), key: kv.key.clone(), operation }
    };
    Ok((kv, request))
}

fn failed(error: ApiError) -> OperationResult {
    (*error.problem).into()
}

fn write_result(reply: Reply) -> OperationResult {
    let written = match reply {
        Reply::Written { written, .. } => written,
        Reply::Refused(refusal) => return failed(refusal.into()),
        other => unreachable!("a write is not answered by {other:?}"),
    };
    let value = kv::written_json(written);
    let value = value.map(|json| RawValue::from_string(json).expect("the node writes valid JSON"));
    OperationResult { status: if value.is_some() { 200 } else { 204 }, value, ..OperationResult::default() }
}

/// The values in the answer.
struct ShownValues<'a> {
    app: &'a App,
    share: Share,
    bytes: usize,
}

impl ShownValues<'_> {
    /// Reads a key from a published state.
    ///
    /// # Errors
    /// The node's refusals, and 400 if the answer is full.
    async fn read(
        &mut self,
        state: &Published,
        kv: &KvRequest,
        read: &ReadRequest,
    ) -> Result<OperationResult, ApiError> {
        if self.bytes > VALUES_BYTES_MAX {
            let detail = "the values in the answer exceed 4 MiB: read this key in another request";
            return Err(ApiError::new(Code::PageRequired, detail));
        }
        // A batch may read for a long time. Other requests on this thread go on meanwhile.
        tokio::task::yield_now().await;
        let found = match state.read(self.app.node.cluster_time(), &kv.bucket, &kv.key, read) {
            Ok(found) => found,
            Err(Failure::Refused(refusal)) => return Err(refusal.into()),
            // The node finds the damaged row too, and takes the replica out of service.
            Err(Failure::Storage(_)) => access::read(self.app, kv, read).await?,
        };
        self.show(kv, read, found).await
    }

    /// Returns the result of a read.
    ///
    /// # Errors
    /// 503 if too many bytes of bodies are in memory.
    async fn show(
        &mut self,
        kv: &KvRequest,
        read: &ReadRequest,
        found: ReadResult,
    ) -> Result<OperationResult, ApiError> {
        let ReadResult { value, next, context, expires_in_ms, .. } = found;
        let Some(value) = value else { return Ok(failed(kv::missing(self.app, kv, read).await?)) };
        let part = kv::part_json(self.app, kv, read, &value, next);
        let content_type = match &value {
            _ if part.is_some() => None,
            Value::Register { content_type, .. } => Some(content_type),
            Value::Multi(blobs) if blobs.len() == 1 => Some(&blobs[0].content_type),
            _ => None,
        };
        let json = part.unwrap_or_else(|| kv::raw(&JsonValue(&value)));
        self.bytes += json.get().len();
        self.app.budget.take(&mut self.share, json.get().len())?;
        Ok(OperationResult {
            status: 200,
            key_type: Some(value.key_type().as_str().into()),
            content_type: content_type.map(|named| named.as_str().into()),
            siblings: kv::siblings(&value),
            context: Some(self.app.tokens.context(&kv.bucket, &kv.key, &context)),
            expires_in: expires_in_ms,
            value: Some(json),
            ..OperationResult::default()
        })
    }
}
