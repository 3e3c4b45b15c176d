//! Bodies of requests, read under limits of length and time.

use super::answer::ApiError;
use super::app::App;
use super::transport::idle::LINGER_TIME_MAX;
use crate::net::budget::Share;
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use meridian_api::error::Code;
use std::time::Duration;
use tokio::time::timeout;

/// Maximum size of a POST's body, in bytes. For merging keys it is 1.5 times `value-bytes-max` if
/// that is more. A longer body is 413 `request_too_large`.
pub(super) const POST_BYTES_MAX: usize = 4 << 20;

/// Returns the maximum bytes of a POST for merging keys. Any value of a field fits in base64.
pub(super) fn post_bytes_max(value_bytes_max: usize) -> usize {
    POST_BYTES_MAX.max(value_bytes_max + value_bytes_max / 2)
}
/// Maximum length of a refused request's body that is read and dropped. After a longer one the
/// connection is closed.
const DRAINED_BYTES_MAX: u64 = 64 << 10;
/// Maximum time for reading the body of a refused request. After it the connection is closed.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(1);

/// Reads a request's body of at most `bytes_max` bytes. They count towards the budget until the
/// share is dropped.
///
/// # Errors
/// `too_large`, 408 if the body takes too long, 503 if the budget is used up, and 400 if the body
/// is malformed.
pub(super) async fn read(
    app: &App,
    body: &mut Incoming,
    bytes_max: usize,
    too_large: Code,
) -> Result<(Bytes, Share), ApiError> {
    let refuse = || ApiError::new(too_large, format!("the body is too long: the limit is {bytes_max} bytes"));
    if body.size_hint().lower() > bytes_max as u64 {
        return Err(refuse());
    }
    let read = async {
        let mut share = Share::default();
        let mut first = Bytes::new();
        let mut rest = BytesMut::new();
        while let Some(frame) = body.frame().await {
            let frame =
                frame.map_err(|_| ApiError::new(Code::BadRequest, "the body is incomplete or malformed"))?;
            let Ok(data) = frame.into_data() else { continue };
            if first.len() + rest.len() + data.len() > bytes_max {
                return Err(refuse());
            }
            app.service.budget.take(&mut share, data.len())?;
            if first.is_empty() {
                first = data;
            } else {
                rest.extend_from_slice(&data);
            }
        }
        if !rest.is_empty() {
            first = [first, rest.freeze()].concat().into();
        }
        Ok((first, share))
    };
    let late = || ApiError::new(Code::RequestTimeout, "the request's body did not arrive in time");
    let read = timeout(app.limits.body_time_max, read).await.unwrap_or_else(|_| Err(late()));
    // The client may still be sending the rest.
    read.map_err(ApiError::closing)
}

/// Reads and drops the rest of a refused request's body, so that the connection can take the next
/// request. Returns false if the rest is too long or too late: the connection must be closed then.
pub(super) async fn drain(body: &mut Incoming) -> bool {
    if body.size_hint().lower() > DRAINED_BYTES_MAX {
        return false;
    }
    let drain = async {
        let mut bytes = 0;
        while let Some(frame) = body.frame().await {
            let Ok(frame) = frame else { return false };
            bytes += frame.data_ref().map_or(0, Bytes::len) as u64;
            if bytes > DRAINED_BYTES_MAX {
                return false;
            }
        }
        true
    };
    timeout(DRAIN_TIME_MAX, drain).await.unwrap_or(false)
}

/// Reads and drops the rest of a refused request's body in HTTP/2, while it keeps arriving. A
/// stream with an unread body is reset, and some clients then lose the answer.
pub(super) async fn linger(body: &mut Incoming) {
    let read = async { while let Ok(Some(Ok(_))) = timeout(DRAIN_TIME_MAX, body.frame()).await {} };
    let _too_long = timeout(LINGER_TIME_MAX, read).await;
}
