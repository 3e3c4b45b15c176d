//! `/v1/leases` and `/v1/leases/{id}`.

use super::options;
use super::render::{self, unexpected};
use crate::http::answer::{Answer, ApiError, json, no_content};
use crate::http::body;
use crate::http::exchange::Exchange;
use crate::http::json_fields::JsonFields;
use crate::http::parameters::text_of;
use crate::http::routes::batch::parse::invalid;
use hyper::Method;
use hyper::body::Incoming;
use meridian_api::error::Code;
use meridian_api::strong::Granted;
use meridian_api::{input, ttl};
use meridian_core::strong::{LEASE_TTL_MS, StrongReply, StrongRequest};

/// Maximum bytes of a body. A longer one is refused.
const BODY_BYTES_MAX: usize = 1 << 10;

/// Creates a lease, or renews or ends the one with this id.
pub(in crate::http) async fn respond(
    exchange: &Exchange<'_>,
    id: Option<&str>,
    body: &mut Incoming,
) -> Result<Answer, ApiError> {
    exchange.service.check_strong_enabled()?;
    let options = options::take(exchange, &mut exchange.parameters(&["consistency", "timeout"])?)?;
    let (body, _share) = body::read(exchange.app, body, BODY_BYTES_MAX, Code::RequestTooLarge).await?;
    let request = match (id, &exchange.parts.method) {
        (None, &Method::POST) => StrongRequest::Grant { ttl_ms: ttl_ms(&body)? },
        (None, _) => return Err(ApiError::method("POST")),
        (Some(_), &Method::PUT) if !matches!(body.trim_ascii(), b"" | b"{}") => {
            return Err(invalid("a renewal takes no body: the time of a lease cannot be changed"));
        }
        (Some(id), &Method::PUT) => StrongRequest::Renew(options::lease_id(id)?),
        (Some(id), &Method::DELETE) => StrongRequest::Revoke(options::lease_id(id)?),
        (Some(_), _) => return Err(ApiError::method("PUT, DELETE")),
    };
    render::call(exchange, options, request, |reply, _| match reply? {
        StrongReply::Lease { id, ttl_ms } => Ok(json(&Granted::new(id.0, ttl_ms))),
        StrongReply::Revoked => Ok(no_content()),
        _ => Err(unexpected()),
    })
    .await
}

/// Parses the body that creates a lease, and returns the time in milliseconds.
///
/// # Errors
/// 400.
pub(in crate::http) fn ttl_ms(body: &[u8]) -> Result<u64, ApiError> {
    let fields = input::text(body).ok().and_then(|text| serde_json::from_str(text).ok());
    let time = match fields.map(|JsonFields(fields)| fields).as_deref() {
        Some([(name, value)]) if name == "ttl" => input::duration(&text_of(value), ttl::BARE_UNIT).ok(),
        _ => None,
    };
    let ms =
        time.and_then(|time| u64::try_from(time.as_millis()).ok()).filter(|ms| LEASE_TTL_MS.contains(ms));
    ms.ok_or_else(|| invalid(r#"the body must be like {"ttl":"10s"}, with a time from 1s to 1h"#))
}

/// Returns the schema of the body that [`ttl_ms`] parses.
#[cfg(test)]
pub(in crate::http) fn schema() -> serde_json::Value {
    use crate::http::routes::openapi::shapes::{described, named, object};
    let ttl = described(named("Time"), "The time that the lease lasts without a renewal: 1s to 1h.");
    object("The body that creates a lease.", &["ttl"], serde_json::json!({"ttl": ttl}))
}
