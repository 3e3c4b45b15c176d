//! Answers, and errors as problems (RFC 9457).

use crate::service::error::ServiceError;
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Frame;
use hyper::header::{
    ALLOW, CACHE_CONTROL, CONNECTION, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderName, HeaderValue,
    RETRY_AFTER, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS,
};
use hyper::{Response, StatusCode};
use meridian_api::error::{Code, PROBLEM_TYPE, Problem};
use meridian_api::header;
use serde::Serialize;
use std::io;
use std::time::Duration;

pub(super) const JSON: &str = "application/json";
/// The `Content-Security-Policy` of stored bytes.
pub(super) const HARMLESS_POLICY: &str = "sandbox; default-src 'none'";
/// Without the charset, Python's `requests` decodes the events as Latin-1.
const EVENT_STREAM: &str = "text/event-stream; charset=utf-8";
pub(super) const CONTEXT: HeaderName = HeaderName::from_static(header::CONTEXT);
pub(super) const EXPIRES_IN: HeaderName = HeaderName::from_static(header::EXPIRES_IN);
pub(super) const KEY_TYPE: HeaderName = HeaderName::from_static(header::TYPE);
pub(super) const CONSISTENCY: HeaderName = HeaderName::from_static(header::CONSISTENCY);
pub(super) const STALENESS: HeaderName = HeaderName::from_static(header::STALENESS);

/// Number of headers for which every answer reserves memory: an answer about a key that
/// expires has as many.
const HEADERS_USUAL: usize = 10;

/// An answer. Its body is complete, or a stream of events.
pub(super) type Answer = Response<Body>;
/// The body of an answer. An error ends a stream of events.
pub(super) type Body = UnsyncBoxBody<Bytes, io::Error>;

/// An error that is sent to the client.
#[derive(Debug)]
pub(super) struct ApiError {
    pub(super) problem: Box<Problem>,
    /// The methods that the path takes, if the request used another one.
    allow: Option<&'static str>,
    /// The connection is closed after the answer: a part of the request's body was not read.
    closes: bool,
}

impl ApiError {
    /// Creates an error with the usual status and outcome of its code.
    pub(super) fn new(code: Code, detail: impl Into<String>) -> Self {
        ApiError { problem: Box::new(Problem::new(code, detail)), allow: None, closes: false }
    }

    /// Creates the error for a name that this version does not know. The code is `not_available` if
    /// the name is `reserved`: version 1 of the API has it for a feature that does not exist yet.
    pub(super) fn unknown(code: Code, reserved: &[&str], name: &str, detail: impl Into<String>) -> Self {
        if reserved.contains(&name) {
            return ApiError::new(Code::NotAvailable, format!("`{name}` is not supported in this version"));
        }
        ApiError::new(code, detail)
    }

    /// Creates the error for a method that the path does not take.
    pub(super) fn method(allow: &'static str) -> Self {
        let detail = format!("unsupported method for this path: use {allow}");
        ApiError { allow: Some(allow), ..ApiError::new(Code::MethodNotAllowed, detail) }
    }

    /// Closes the connection after the answer.
    pub(super) fn closing(self) -> Self {
        ApiError { closes: true, ..self }
    }
}

impl<E: Into<ServiceError>> From<E> for ApiError {
    fn from(error: E) -> Self {
        ApiError { problem: error.into().problem, allow: None, closes: false }
    }
}

impl From<ApiError> for Answer {
    fn from(error: ApiError) -> Self {
        let ApiError { problem, allow, closes } = error;
        let body = serde_json::to_vec(&problem).expect("a problem is plain data");
        let status = StatusCode::from_u16(problem.status).expect("every code has a valid status");
        let mut answer = with_body(status, PROBLEM_TYPE, body);
        let headers = answer.headers_mut();
        if let Some(allow) = allow {
            headers.insert(ALLOW, HeaderValue::from_static(allow));
        }
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer realm=\"meridian\""));
        }
        if matches!(status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS) {
            headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        if closes {
            set_closing(&mut answer);
        }
        answer
    }
}

/// Tells the client that the connection is closed after this answer.
pub(super) fn set_closing(answer: &mut Answer) {
    answer.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
}

/// Writes an error as a complete HTTP answer, for connections that are not served by hyper. It
/// closes the connection.
pub(super) fn raw_problem(code: Code, detail: &str) -> Vec<u8> {
    let error = ApiError::new(code, detail).closing();
    let body = serde_json::to_string(&error.problem).expect("a problem is plain data");
    let mut raw = format!("HTTP/1.1 {} {}\r\n", error.problem.status, error.problem.title).into_bytes();
    let mut answer = Answer::from(error);
    set_harmless(&mut answer);
    for (name, value) in answer.headers() {
        raw.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
    }
    raw.extend(format!("content-length: {}\r\n\r\n{body}", body.len()).into_bytes());
    raw
}

/// Creates a complete body.
pub(super) fn complete(body: Bytes) -> Body {
    Full::new(body).map_err(|never| match never {}).boxed_unsync()
}

/// Creates an answer with a body.
pub(super) fn with_body(status: StatusCode, content_type: &str, body: impl Into<Bytes>) -> Answer {
    let mut answer = with_status(status, complete(body.into()));
    let content_type = HeaderValue::from_str(content_type).expect("content types are printable ASCII");
    answer.headers_mut().insert(CONTENT_TYPE, content_type);
    answer
}

/// Creates an answer with a stream of events. It is the last one of its connection.
pub(super) fn events(events: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> Answer {
    let mut answer = with_body(StatusCode::OK, EVENT_STREAM, Bytes::new());
    answer.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // Otherwise nginx holds the events back until its buffer is full.
    answer.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    let frames = events.map(|events| events.map(Frame::data));
    *answer.body_mut() = StreamBody::new(frames).boxed_unsync();
    set_closing(&mut answer);
    answer
}

/// Creates an answer with a short JSON body.
pub(super) fn json(body: &impl Serialize) -> Answer {
    with_body(StatusCode::OK, JSON, serde_json::to_vec(body).expect("plain data can be written as JSON"))
}

/// Like [`json`], for a body that no cache may keep.
pub(super) fn secret(body: &impl Serialize) -> Answer {
    uncached(serde_json::to_vec(body).expect("plain data can be written as JSON").into())
}

/// Like [`secret`], for bytes that are ready.
pub(super) fn uncached(body: Bytes) -> Answer {
    let mut answer = with_body(StatusCode::OK, JSON, body);
    answer.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    answer
}

/// Creates a 204 answer.
pub(super) fn no_content() -> Answer {
    empty(StatusCode::NO_CONTENT)
}

/// Creates a 304 answer.
pub(super) fn not_modified() -> Answer {
    empty(StatusCode::NOT_MODIFIED)
}

fn empty(status: StatusCode) -> Answer {
    with_status(status, complete(Bytes::new()))
}

fn with_status(status: StatusCode, body: Body) -> Answer {
    let mut answer = Response::new(body);
    *answer.status_mut() = status;
    answer.headers_mut().reserve(HEADERS_USUAL);
    answer
}

/// Names the consistency level `local` in an answer.
pub(super) fn set_local(answer: &mut Answer) {
    answer.headers_mut().insert(CONSISTENCY, HeaderValue::from_static("local"));
}

/// Tells browsers never to run stored bytes as a page.
pub(super) fn set_harmless(answer: &mut Answer) {
    let headers = answer.headers_mut();
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(HARMLESS_POLICY));
}

/// The time for which the client of an answer may read nothing, if that is longer than usual.
#[derive(Clone, Copy)]
pub(super) struct Patience(pub(super) Duration);

/// Returns the [`Patience`] of an answer, or zero.
pub(super) fn patience(answer: &Answer) -> Duration {
    answer.extensions().get().map_or(Duration::ZERO, |Patience(time)| *time)
}
