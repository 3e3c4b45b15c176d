//! The part of HTTP requests in the node's load.

use crate::auth::Caller;
use crate::auth::audit::loggable;
use crate::load::{Load, SHOWN_KEY_BYTES_MAX, SlowRequest};
use crate::planted::planted;
use hyper::Method;
use meridian_api::batch::BATCH;
use meridian_core::base::logged_path::loggable_path;
use percent_encoding::percent_decode_str;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Counts an answered request. One that `may_wait` for a lock or an item has no time, because that
/// would say nothing about the node.
pub(super) fn count(
    load: &Load,
    caller: &Caller,
    method: &Method,
    path: &str,
    may_wait: bool,
    time: Duration,
) {
    let is_read = matches!(*method, Method::GET | Method::HEAD);
    let name = path.strip_prefix("/v1/kv/").filter(|_| !may_wait);
    if name.is_some() {
        if is_read { &load.http_reads } else { &load.http_writes }.record(time, 1);
    } else if matches!(*method, Method::PUT | Method::POST | Method::PATCH | Method::DELETE) {
        load.others.fetch_add(1, Ordering::Relaxed);
    }
    if name.is_some() || path == BATCH {
        load.offer(time, || {
            let name = loggable_path(path, planted()).strip_prefix("/v1/kv/");
            let mut parts = name.into_iter().flat_map(|name| name.splitn(2, '/')).map(shown);
            SlowRequest {
                protocol: "http".into(),
                method: shown(method.as_str()),
                requests: 1,
                caller: caller.to_string(),
                bucket: parts.next(),
                key: parts.next(),
                micros: 0,
            }
        });
    }
}

/// Decodes the beginning of a part of a path.
fn shown(part: &str) -> String {
    let bytes: Vec<u8> = percent_decode_str(part).take(SHOWN_KEY_BYTES_MAX).collect();
    loggable(&String::from_utf8_lossy(&bytes)).into()
}
