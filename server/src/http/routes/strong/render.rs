//! The parts that all answers about strong keys share.

use crate::http::answer::{Answer, ApiError, CONSISTENCY, JSON, with_body};
use crate::http::consistency::{SERVED_BY, SESSION};
use crate::http::exchange::Exchange;
use crate::http::idempotency::DUPLICATE;
use crate::service::Service;
use crate::service::error::ServiceError;
use crate::service::strong::{StrongOptions, StrongServed};
use hyper::StatusCode;
use hyper::header::{ETAG, HeaderName, HeaderValue};
use meridian_api::error::Code;
use meridian_api::session::TOKEN_BYTES_MAX;
use meridian_api::{header, strong};
use meridian_core::strong::{Revision, StrongAnswer, StrongError, StrongReply, StrongRequest};
use serde::Serialize;

const REVISION: HeaderName = HeaderName::from_static(header::REVISION);

/// Calls the service, and answers with the revision and the level. `show` gets the result and the
/// revision of the store.
pub(super) async fn call(
    exchange: &Exchange<'_>,
    options: StrongOptions,
    request: StrongRequest,
    show: impl FnOnce(Result<StrongReply, StrongError>, Revision) -> Result<Answer, ApiError>,
) -> Result<Answer, ApiError> {
    let is_read = request.is_read();
    let StrongServed { answer, served_by } =
        exchange.service.strong(&exchange.caller, options, request).await?;
    let StrongAnswer { revision, is_repeated, result } = answer;
    let is_applied = result.is_ok() && !is_read;
    let shown = match show(result, revision.unwrap_or_default()) {
        Err(error) if is_applied => Err(ServiceError::from(error.problem).applied().into()),
        shown => shown,
    };
    let mut answer = match shown {
        // The audit log gets it.
        Err(error) if error.problem.code == Code::Forbidden => return Err(error),
        shown => shown.unwrap_or_else(Answer::from),
    };
    if let Some(revision) = revision {
        set_revision(&mut answer, revision, options.is_stale);
    }
    let headers = answer.headers_mut();
    if is_repeated {
        headers.insert(DUPLICATE, HeaderValue::from_static("true"));
    }
    if let Some(Ok(node)) = served_by.map(HeaderValue::try_from) {
        headers.insert(SERVED_BY, node);
    }
    // A client may replace its token with that of each answer.
    if let Some(session) = exchange.parts.headers.get(SESSION).filter(|it| it.len() <= TOKEN_BYTES_MAX) {
        headers.insert(SESSION, session.clone());
    }
    Ok(answer)
}

/// Names the revision of the store and the level in an answer.
pub(super) fn set_revision(answer: &mut Answer, revision: Revision, is_stale: bool) {
    answer.headers_mut().insert(REVISION, revision.into());
    answer
        .headers_mut()
        .insert(CONSISTENCY, HeaderValue::from_static(if is_stale { "local" } else { "strong" }));
}

/// Adds the revision of a key to an answer.
pub(super) fn tagged(mut answer: Answer, revision: Revision) -> Answer {
    answer
        .headers_mut()
        .insert(ETAG, HeaderValue::try_from(strong::etag(revision)).expect("digits are ASCII"));
    answer
}

/// Answers with JSON that may be long.
pub(super) fn long_json(service: &Service, body: &impl Serialize) -> Result<Answer, ApiError> {
    let body = serde_json::to_vec(body).expect("plain data and checked JSON can be written");
    Ok(with_body(StatusCode::OK, JSON, service.budget.count(body)?))
}

/// Returns the error for a reply that does not fit its request.
pub(super) fn unexpected() -> ApiError {
    ApiError::new(Code::Internal, "the answer of another node does not fit the request")
}
