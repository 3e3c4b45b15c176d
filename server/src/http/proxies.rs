//! Answers that fit the default buffer of nginx, which turns a longer head into a 502.
//!
//! A session token that leaves out shards makes their requests wait for all holders. So a client
//! that uses sessions gets one only if its request looks like those of nginx without tuning.

use super::answer::Answer;
use super::consistency::{self, SESSION};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hyper::Version;
use hyper::header::{CONNECTION, HOST, HeaderValue, USER_AGENT};
use hyper::http::request::Parts;

/// Maximum bytes of the headers: 4 KiB, less the status line and the headers that hyper adds.
const HEADERS_BYTES_MAX: usize = 4096 - 160;

/// Shortens the session token of an answer if its head is too long for the client's proxy.
pub(super) fn fit_head(request: &Parts, answer: &mut Answer) {
    let is_untuned = request.version == Version::HTTP_10
        || request.headers.get(CONNECTION).is_some_and(|it| it == "close");
    if !is_untuned && (request.headers.contains_key(SESSION) || is_of_released_sdk(request)) {
        return;
    }
    let headers = answer.headers_mut();
    let bytes: usize = headers.iter().map(|(name, value)| name.as_str().len() + value.len() + 4).sum();
    if let Some(excess) = bytes.checked_sub(HEADERS_BYTES_MAX)
        && let Ok(Some(session)) = consistency::session(headers)
    {
        let characters = headers[SESSION].len().saturating_sub(excess);
        let token = URL_SAFE_NO_PAD.encode(session.to_bytes(characters / 4 * 3));
        headers.insert(SESSION, HeaderValue::try_from(token).expect("base64url is ASCII"));
    }
}

/// True for a request of the Rust client 0.1, which begins a session without the header. One with
/// an agent's name of its own is known by the order of its headers: proxies send `Host` first.
fn is_of_released_sdk(request: &Parts) -> bool {
    let headers = &request.headers;
    let agent = headers.get(USER_AGENT).map_or(&[][..], HeaderValue::as_bytes);
    [&b"meridian-client/0.1."[..], b"meridian/0.1."].iter().any(|name| agent.starts_with(name))
        || headers.keys().next() == Some(&USER_AGENT) && headers.keys().last() == Some(&HOST)
}
