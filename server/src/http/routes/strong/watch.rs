//! `GET /v1/watch/strong.…`: every change of a strong bucket's keys, in order.

use super::options::number;
use super::render::set_revision;
use crate::http::answer::{Answer, ApiError};
use crate::http::exchange::Exchange;
use crate::http::routes::watch;
use crate::service::request::StrongSince;
use meridian_api::error::Code;

/// Answers a request for a stream of changes.
pub(in crate::http) async fn respond(exchange: &Exchange<'_>, bucket: &str) -> Result<Answer, ApiError> {
    let (selection, since) = watch::parse_target(exchange, bucket)?;
    let since = match since.as_deref() {
        None => StrongSince::Now,
        Some(word) if word.eq_ignore_ascii_case(b"now") => StrongSince::Now,
        Some(word) if word.eq_ignore_ascii_case(b"start") => StrongSince::Start,
        Some(cursor) => {
            StrongSince::After(str::from_utf8(cursor).ok().and_then(number).ok_or_else(|| {
                ApiError::new(Code::BadToken, "invalid cursor: use a revision, `since=now` or `since=start`")
            })?)
        }
    };
    let (feed, revision) = exchange.service.watch_strong(&exchange.caller, selection.clone(), since).await?;
    let mut answer = watch::stream_answer(exchange, selection, feed);
    set_revision(&mut answer, revision, false);
    Ok(answer)
}
