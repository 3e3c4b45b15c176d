//! `/v1/tokens`: access tokens.

use crate::http::answer::{Answer, ApiError, json, secret};
use crate::http::body;
use crate::http::exchange::Exchange;
use hyper::body::Incoming;
use hyper::{Method, StatusCode};
use meridian_api::error::Code;
use percent_encoding::percent_decode_str;

/// Maximum bytes of the request for a token. A longer one is refused.
const BODY_BYTES_MAX: usize = 64 << 10;

/// Lists the tokens, or creates one.
pub(in crate::http) async fn respond(
    exchange: &Exchange<'_>,
    body: &mut Incoming,
) -> Result<Answer, ApiError> {
    let Exchange { app, service, caller, parts, .. } = exchange;
    exchange.parameters(&[])?;
    match parts.method {
        Method::GET | Method::HEAD => Ok(json(&service.access.list(caller)?)),
        Method::POST => {
            let (bytes, _share) = body::read(app, body, BODY_BYTES_MAX, Code::RequestTooLarge).await?;
            let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes);
            let new = serde_json::from_slice(bytes).map_err(|error| {
                let example = r#"{"name":"shop","allow":["read"],"buckets":["users"]}"#;
                ApiError::new(Code::BodyInvalid, format!("invalid body: {error} (example: {example})"))
            })?;
            let mut answer = secret(&service.access.create(caller, &new).await?);
            *answer.status_mut() = StatusCode::CREATED;
            Ok(answer)
        }
        _ => Err(ApiError::method("GET, HEAD, POST")),
    }
}

/// Revokes a token.
pub(in crate::http) async fn revoke(exchange: &Exchange<'_>, name: &str) -> Result<Answer, ApiError> {
    if exchange.parts.method != Method::DELETE {
        return Err(ApiError::method("DELETE"));
    }
    exchange.parameters(&[])?;
    let name = percent_decode_str(name).decode_utf8_lossy();
    Ok(json(&exchange.service.access.revoke(&exchange.caller, &name).await?))
}
