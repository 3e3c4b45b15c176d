//! `/v1/kv/{bucket}/{key…}`: reads and writes of keys, and the listing of a bucket.

pub(in crate::http) mod list;
pub(in crate::http) mod request;
pub(in crate::http) mod waiting;
pub(in crate::http) mod read;
mod sorted;
pub(in crate::http) mod write;

use crate::http::answer::{Answer, ApiError};
use crate::http::exchange::Exchange;
use crate::http::{consistency, names, parameters};
use hyper::body::Incoming;
use meridian_api::kv::KEY64;

/// Answers a request for a key or a bucket.
pub(in crate::http) async fn respond(
    exchange: &Exchange<'_>,
    bucket: &str,
    key: Option<&str>,
    body: &mut Incoming,
) -> Result<Answer, ApiError> {
    let Exchange { service, parts, .. } = exchange;
    if key.is_none() && !parameters::has(parts.uri.query(), KEY64) {
        exchange.check_get()?;
        return Box::pin(list::respond(exchange, bucket)).await;
    }
    let mut parameters = exchange.parameters(request::parameters_of(&parts.method)?)?;
    let consistency = consistency::take(&mut parameters)?;
    let (bucket, key) = names::bucket_and_key(bucket, key, parameters.base64(KEY64)?)?;
    let mut kv = request::kv_request(bucket, key, &mut parameters)?;
    kv.context = request::context(&service.tokens, &parts.headers, &kv)?;
    let options = consistency::options(exchange, consistency)?;
    if parts.method.is_safe() {
        read::respond(exchange, options, kv, parameters).await
    } else {
        // Without the box, reads would take more memory.
        Box::pin(write::respond(exchange, options, kv, parameters, body)).await
    }
}
