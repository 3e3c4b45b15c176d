//! Checks of a request's head before it is processed: its size, its host and origin, and its
//! headers.

use super::answer::ApiError;
use super::exchange::Entrance;
use super::route::Resource;
use hyper::header::{HOST, HeaderMap, ORIGIN};
use hyper::http::request::Parts;
use hyper::{Method, Version};
use meridian_api::error::Code;
use std::borrow::Cow;
use std::net::IpAddr;

/// Maximum size of a request's line and headers, in bytes. More is 431 `headers_too_large`.
pub(super) const HEAD_BYTES_MAX: usize = 64 << 10;

/// Refuses a head that is too large.
///
/// # Errors
/// 431.
pub(super) fn check_size(parts: &Parts) -> Result<(), ApiError> {
    let headers = parts.headers.iter().map(|(name, value)| name.as_str().len() + value.len() + 4);
    let target = parts.uri.path_and_query().map_or(0, |target| target.as_str().len());
    if headers.sum::<usize>() + target > HEAD_BYTES_MAX {
        let detail = "a request's head has at most 64 KiB: send fewer or shorter headers";
        return Err(ApiError::new(Code::HeadersTooLarge, detail));
    }
    Ok(())
}

/// Refuses requests for a host that is not this machine.
///
/// # Errors
/// 400 without exactly one `Host`, and 421 for another host.
pub(super) fn check_host(parts: &Parts) -> Result<(), ApiError> {
    let count = parts.headers.get_all(HOST).iter().count();
    if count > 1 || count == 0 && parts.version == Version::HTTP_11 {
        return Err(ApiError::new(Code::BadRequest, "a request must have exactly one Host header"));
    }
    if let Some(host) = hosts(parts).find(|host| !is_loopback(host)) {
        let detail =
            format!("unknown host {host:?}: this node listens on loopback, use 127.0.0.1 or localhost");
        return Err(ApiError::new(Code::WrongHost, detail));
    }
    Ok(())
}

/// Refuses requests of web pages that may not use this node.
///
/// # Errors
/// 403.
pub(super) fn check_origin(
    parts: &Parts,
    entrance: Entrance,
    is_listed: impl Fn(&str) -> bool,
) -> Result<(), ApiError> {
    let is_allowed = |origin: &str| is_listed(origin) || is_own(origin, parts, entrance);
    if !parts.headers.get_all(ORIGIN).iter().all(|origin| origin.to_str().is_ok_and(is_allowed)) {
        let detail = "the web page's origin may not use this node: add it with --http-cors-origins";
        return Err(ApiError::new(Code::OriginNotAllowed, detail));
    }
    Ok(())
}

/// True if an origin is the host of the request, and that host is known to be this node. After DNS
/// rebinding a foreign page has the same origin and host too, so equality alone proves nothing.
fn is_own(origin: &str, parts: &Parts, entrance: Entrance) -> bool {
    let Entrance::Client(arrival) = entrance else { return false };
    let Some((scheme @ ("http" | "https"), host)) = origin.split_once("://") else { return false };
    // A proxy sends `Host: localhost` for all its names. A page on port 80 is not this node's.
    let has_port = host.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    let is_validated = arrival.is_loopback && is_loopback(host) && has_port
        || arrival.has_certified_name && scheme == "https";
    is_validated && hosts(parts).next().is_some() && hosts(parts).all(|named| named == host)
}

/// Returns the hosts that a request names, in headers and in its target.
fn hosts(parts: &Parts) -> impl Iterator<Item = Cow<'_, str>> {
    let headers = parts.headers.get_all(HOST).iter().map(|host| String::from_utf8_lossy(host.as_bytes()));
    headers.chain(parts.uri.authority().map(|named| Cow::Borrowed(named.as_str())))
}

/// True if the value of a `Host` header names this machine.
pub(super) fn is_loopback(host: &str) -> bool {
    let without_port = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|b| b.is_ascii_digit()) => name,
        _ => host,
    };
    let bare = match without_port.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']').unwrap_or_default(),
        None => without_port,
    };
    let name = bare.strip_suffix('.').unwrap_or(bare);
    name.eq_ignore_ascii_case("localhost")
        || bare.parse::<IpAddr>().is_ok_and(|address| address.to_canonical().is_loopback())
}

/// Refuses headers that would change the meaning of a request, and that this resource does not
/// support.
///
/// # Errors
/// 400, and 415 for a compressed body.
pub(super) fn check_headers(
    resource: &Resource<'_>,
    is_strong: bool,
    method: &Method,
    headers: &HeaderMap,
) -> Result<(), ApiError> {
    let is_key = matches!(resource, Resource::Kv(..));
    let is_read = matches!(*method, Method::GET | Method::HEAD);
    // Probes and proxies may send any header to these.
    let is_lenient =
        matches!(resource, Resource::Health | Resource::Ready | Resource::Metrics | Resource::Unknown);
    for (name, value) in headers {
        match name.as_str() {
            name if is_lenient && !name.starts_with("meridian-") => {}
            "meridian-context" if is_key => {}
            // A client may send its token with every request. Only answers about keys depend on it.
            "meridian-session" => {}
            "meridian-pin" if is_key || matches!(resource, Resource::Batch) => {}
            "idempotency-key" if is_key || matches!(resource, Resource::Batch | Resource::Leases(_)) => {}
            "if-match" | "if-none-match" if is_key && is_strong => {}
            "if-none-match" if is_key && is_read => {}
            condition @ ("if-match" | "if-none-match") if !is_read || is_key && condition == "if-match" => {
                let detail = format!(
                    "unsupported header `{name}`: only requests for one key in a bucket `strong.…` have conditions"
                );
                return Err(ApiError::new(Code::ConditionNeedsStrong, detail));
            }
            "content-range" if !is_read => {
                let detail = "unsupported Content-Range: a write replaces the whole value, so send all of it";
                return Err(ApiError::new(Code::BadRequest, detail));
            }
            "transfer-encoding" if !value.as_bytes().eq_ignore_ascii_case(b"chunked") => {
                let detail = "unsupported Transfer-Encoding: send the body without compression";
                return Err(ApiError::new(Code::EncodingUnsupported, detail));
            }
            "content-encoding" if !value.as_bytes().eq_ignore_ascii_case(b"identity") => {
                let detail = "unsupported Content-Encoding: send the body without compression";
                return Err(ApiError::new(Code::EncodingUnsupported, detail));
            }
            "if-match" | "if-none-match" | "idempotency-key" => {
                return Err(unsupported(name.as_str()));
            }
            name if name.starts_with("meridian-") => return Err(unsupported(name)),
            _ => {}
        }
    }
    Ok(())
}

fn unsupported(header: &str) -> ApiError {
    let reserved = ["idempotency-key"];
    ApiError::unknown(Code::UnknownParameter, &reserved, header, format!("unknown header `{header}`"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::Arrival;

    #[test]
    fn the_own_origin_counts_only_with_a_validated_host() {
        // Each row: a loopback port, a certified name, `Host`, `Origin`, and the result.
        for (is_loopback, has_certified_name, host, origin, expected) in [
            (true, false, "127.0.0.1:7480", "http://127.0.0.1:7480", true),
            (true, false, "[::1]:7443", "https://[::1]:7443", true),
            (true, false, "127.0.0.1:7480", "http://127.0.0.1:3000", false),
            (true, false, "127.0.0.1:7480", "ftp://127.0.0.1:7480", false),
            (true, false, "rebound.example:7480", "http://rebound.example:7480", false),
            (true, false, "localhost", "http://localhost", false),
            (true, false, "[::1]", "http://[::1]", false),
            (false, false, "localhost:7480", "http://localhost:7480", false),
            (false, false, "rebound.example", "https://rebound.example", false),
            (false, true, "db.example", "https://db.example", true),
            (false, true, "db.example", "http://db.example", false),
            (false, true, "db.example", "https://db.example:8443", false),
        ] {
            let arrival = Arrival { client: ([127, 0, 0, 1], 1).into(), is_loopback, has_certified_name };
            let http1 = hyper::Request::get("/").header(HOST, host);
            let http2 = hyper::Request::get(format!("https://{host}/"));
            for request in [http1, http2] {
                let (parts, ()) = request.body(()).unwrap().into_parts();
                assert_eq!(is_own(origin, &parts, Entrance::Client(arrival)), expected, "{origin} at {host}");
            }
        }
    }

    #[test]
    fn loopback_hosts_are_known() {
        for host in [
            "localhost",
            "LOCALHOST:7480",
            "127.0.0.1",
            "127.1.2.3:1",
            "[::1]:7480",
            "[::1]",
            "localhost.:80",
            "[::ffff:127.0.0.1]:1",
        ] {
            assert!(is_loopback(host), "{host}");
        }
        for host in
            ["", "evil.example", "localhost.evil.example:80", "10.0.0.1:7480", "127.0.0.1.evil.example"]
        {
            assert!(!is_loopback(host), "{host}");
        }
    }
}
