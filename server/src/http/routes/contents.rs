//! `GET /v1/kv` and `POST /v1/delete/{bucket}`: the buckets that hold keys, and the deletion of a
//! prefix.
//!
//! The cursors are encrypted, because they may name a bucket or a key that the client cannot read.

use crate::http::answer::{self, Answer, ApiError, set_local};
use crate::http::exchange::Exchange;
use crate::http::parameters::{LIMIT_USUAL, invalid};
use crate::http::{body, consistency, names};
use crate::service::deletion::{DeletionCall, DeletionReply};
use crate::service::reply::{CountedBucket, Precision};
use crate::service::request::LIMIT_MAX;
use crate::token::BadToken;
use hyper::body::Incoming;
use hyper::{Method, StatusCode};
use meridian_api::contents::{BucketPage, BucketSize, DeletionStep};
use meridian_api::error::Code;
use meridian_api::kv::from_key64;
use meridian_core::base::name::Bucket;
use meridian_core::query::listing::Position;

/// The parameters of a deletion.
const DELETION: [&str; 9] =
    ["prefix", "prefix64", "key64", "all", "dry_run", "limit", "cursor", "consistency", "timeout"];
/// Maximum bytes of a body that is read in order to refuse it. A longer one is 413.
const BODY_BYTES_MAX: usize = 4 << 10;

/// Answers a request for a page of buckets.
pub(in crate::http) async fn list(exchange: &Exchange<'_>) -> Result<Answer, ApiError> {
    let Exchange { service, caller, .. } = exchange;
    exchange.check_get()?;
    let mut parameters = exchange.parameters(&["limit", "cursor", "consistency", "timeout"])?;
    let options = consistency::options(exchange, consistency::take_local(&mut parameters)?)?;
    // No client can name this bucket, so no other cursor is valid here.
    let scope = Bucket::policies();
    let open = |cursor: Vec<u8>| {
        let name = service.tokens.open_hidden(&scope, &[], &cursor)?;
        Bucket::stored(&String::from_utf8_lossy(&name)).map_err(|_| BadToken::Cursor)
    };
    let after = parameters.cursor().map(open).transpose()?;
    let served = service.buckets(caller, options, after, parameters.limit()?.unwrap_or(LIMIT_USUAL)).await?;
    Ok(consistency::render(served, |(reply, unreachable)| {
        let mut page = BucketPage::default();
        page.unreachable = unreachable.iter().map(ToString::to_string).collect();
        page.buckets = reply.buckets.iter().map(size).collect();
        page.next = reply.last.map(|last| service.tokens.hidden(&scope, &[], last.as_str().as_bytes()));
        let mut answer = answer::json(&page);
        set_local(&mut answer);
        Ok(answer)
    }))
}

fn size(counted: &CountedBucket) -> BucketSize {
    let mut size = BucketSize::default();
    size.bucket = counted.bucket.as_str().into();
    size.keys = counted.keys;
    size.bytes = counted.bytes;
    size.exact = counted.precision == Precision::Exact;
    size.more = counted.precision == Precision::TooLow;
    size
}

/// Answers a request for one step of a deletion.
pub(in crate::http) async fn delete(
    exchange: &Exchange<'_>,
    bucket: &str,
    body: &mut Incoming,
) -> Result<Answer, ApiError> {
    let Exchange { app, service, caller, parts, .. } = exchange;
    if parts.method != Method::POST {
        return Err(ApiError::method("POST"));
    }
    let mut parameters = exchange.parameters(&DELETION)?;
    let options = consistency::options(exchange, consistency::take(&mut parameters)?)?;
    let bucket = names::bucket(bucket)?;
    let key = parameters.text("key64")?.map(|key| from_key64(&key).filter(|key| !key.is_empty()));
    let is_one_key = key.is_some();
    let prefix = match (parameters.text_or_base64("prefix", "prefix64")?, parameters.flag("all")?) {
        (None, false) if is_one_key => {
            key.flatten().ok_or_else(|| invalid("`key64` must be a key in base64url"))?
        }
        _ if is_one_key => return Err(invalid("`key64` takes the place of `prefix` and `all=true`")),
        (Some(prefix), false) if !prefix.is_empty() => prefix,
        (None, true) => Vec::new(),
        (Some(_), true) => return Err(invalid("use `prefix` or `all=true`, not both")),
        _ => {
            return Err(invalid(
                "`prefix` is missing or empty: to delete every key of the bucket, use `all=true`",
            ));
        }
    };
    // A `dry_run` in the body must not be ignored.
    if !body::read(app, body, BODY_BYTES_MAX, Code::RequestTooLarge).await?.0.is_empty() {
        return Err(ApiError::new(Code::BodyInvalid, "this request takes no body: use query parameters"));
    }
    let is_dry_run = parameters.flag("dry_run")?;
    // A deletion that began at the cursor of a count would leave the keys before it.
    let scope = [&[u8::from(is_dry_run)], &prefix[..]].concat();
    let open = |cursor: Vec<u8>| service.tokens.open_hidden(&bucket, &scope, &cursor).map(Position);
    let after = parameters.cursor().map(open).transpose()?;
    let limit = parameters.limit()?.unwrap_or(LIMIT_MAX);
    let call = DeletionCall { bucket: bucket.clone(), prefix, is_one_key, after, limit, is_dry_run };
    let served = service.delete_prefix(caller, options, call).await?;
    Ok(consistency::render(served, |DeletionReply { keys, unconfirmed, next }| {
        let mut step = DeletionStep::default();
        step.keys = keys as u64;
        step.unconfirmed = unconfirmed as u64;
        step.next = next.map(|Position(key)| service.tokens.hidden(&bucket, &scope, &key));
        let mut answer = answer::json(&step);
        if unconfirmed > 0 {
            *answer.status_mut() = StatusCode::ACCEPTED;
        }
        Ok(answer)
    }))
}
