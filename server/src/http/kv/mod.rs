//! `/v1/kv/{bucket}/{key…}`: reads and writes of keys, and the listing of a bucket.

mod list;
mod read;
mod write;

#[cfg(any(test, fuzzing))]
pub(super) use list::parse as parse_listing;
pub(super) use list::{KeyView, key_view};
pub(super) use read::{missing, part_json, raw, read_request, siblings};
pub(super) use write::{check_values, written_json};

use super::access::KvRequest;
use super::answer::{Answer, ApiError, CONTEXT};
use super::app::App;
use super::levels::{self, Consistency};
use super::parameters::{self, Parameters};
use super::{names, sessions, shards};
use hyper::Method;
use hyper::body::Incoming;
use hyper::header::HeaderMap;
use hyper::http::request::Parts;
use meridian_api::error::Code;
use meridian_api::kv::KEY64;
use meridian_core::context::Context;
use meridian_core::name::{Bucket, Key};
use meridian_core::replica::write::Write;
use std::time::Instant;

/// Answers a request for a key or a bucket.
pub(super) async fn respond(
    app: &App,
    parts: &Parts,
    bucket: &str,
    key: Option<&str>,
    body: &mut Incoming,
) -> Result<Answer, ApiError> {
    let query = parts.uri.query();
    let is_read = matches!(parts.method, Method::GET | Method::HEAD);
    if key.is_none() && !parameters::has(query, KEY64) {
        return if is_read {
            list::respond(app, parts, bucket).await
        } else {
            Err(ApiError::method("GET, HEAD"))
        };
    }
    let known = parameters_of(&parts.method)?;
    let mut parameters = Parameters::parse(query, known)?;
    let mut consistency = Consistency::take(&mut parameters)?;
    let (bucket, key) = names::bucket_and_key(bucket, key, parameters.base64(KEY64)?)?;
    let mut request = kv_request(bucket, key, &mut parameters)?;
    request.context = context(app, &parts.headers, &request)?;
    let shard = app.node.published().shard_of(&request.bucket, &request.key);
    let session = sessions::open(app, &parts.headers)?;
    // Otherwise it is a write that this node keeps for the holders: see `shards::destination`.
    let is_served = is_read || app.serves(shard);
    if let Some(session) = session.as_ref().filter(|_| is_served) {
        let began = Instant::now();
        sessions::catch_up(app, session, shard, &consistency).await?;
        consistency = consistency.after(began.elapsed());
    }
    let answer = async {
        if is_read {
            let reached = levels::before_read(app, shard, &consistency).await?;
            let mut answer = read::respond(app, &parts.headers, &request, parameters).await?;
            shards::check_kept(app, &[shard])?;
            reached.add_to(&mut answer, true);
            return Ok(answer);
        }
        levels::check_reachable(app, shard, &consistency)?;
        let answer = match parts.method {
            Method::PUT => write::put(app, parts, request, body).await?,
            Method::POST => write::post(app, parts, request, body).await?,
            _ => write::delete(app, parts, request).await?,
        };
        Ok(if is_served {
            levels::after_write(app, shard, &consistency, answer).await
        } else {
            levels::kept(answer)
        })
    };
    // A refusal shows something of the key too, like its type.
    let mut answer = answer.await.unwrap_or_else(|error: ApiError| error.into());
    sessions::add_to(&mut answer, app, session, shard);
    Ok(answer)
}

/// Creates the request for a key from the parameters that all methods share. The context is still
/// missing.
pub(super) fn kv_request(
    bucket: Bucket,
    key: Key,
    parameters: &mut Parameters,
) -> Result<KvRequest, ApiError> {
    Ok(KvRequest {
        bucket,
        key,
        named: parameters.text("type")?.map(|name| names::key_type(&name)).transpose()?,
        context: None,
        overwrites: parameters.flag("overwrite")?,
        lifetime: parameters.lifetime()?,
        keyed: None,
    })
}

/// Refuses `overwrite` for a write that sets no value.
///
/// # Errors
/// 400.
pub(super) fn check_overwrite(kv: &KvRequest, write: &Write) -> Result<(), ApiError> {
    if kv.overwrites && !matches!(write, Write::Put { .. }) {
        return Err(ApiError::new(Code::UnknownParameter, "`overwrite` is only for writes that set a value"));
    }
    Ok(())
}

/// Returns the parameters that a method takes.
///
/// # Errors
/// 405 if keys do not take the method.
pub(super) fn parameters_of(method: &Method) -> Result<&'static [&'static str], ApiError> {
    match *method {
        Method::GET | Method::HEAD => Ok(&[
            "type",
            KEY64,
            "consistency",
            "timeout",
            "max_staleness",
            "path",
            "contains",
            "member_prefix",
            "limit",
            "cursor",
        ]),
        Method::PUT => Ok(&["type", KEY64, "consistency", "timeout", "overwrite", "ttl", "initial_ttl"]),
        Method::POST => Ok(&["type", KEY64, "consistency", "timeout", "overwrite", "ttl", "initial_ttl"]),
        Method::DELETE => Ok(&["type", KEY64, "consistency", "timeout"]),
        Method::PATCH => Err(ApiError::new(Code::NotAvailable, "PATCH is not supported in this version")),
        _ => Err(ApiError::method("GET, HEAD, PUT, POST, DELETE")),
    }
}

/// Returns the context in the request's headers.
fn context(app: &App, headers: &HeaderMap, kv: &KvRequest) -> Result<Option<Context>, ApiError> {
    let mut tokens = headers.get_all(CONTEXT).iter();
    let Some(token) = tokens.next() else { return Ok(None) };
    if tokens.next().is_some() {
        return Err(ApiError::new(Code::InvalidParameter, "the header Meridian-Context is given twice"));
    }
    open_context(app, kv, token.as_bytes()).map(Some)
}

/// Returns the context that a token stands for.
pub(super) fn open_context(app: &App, kv: &KvRequest, token: &[u8]) -> Result<Context, ApiError> {
    Ok(app.tokens.open_context(&kv.bucket, &kv.key, token)?)
}
