//! Transport: sends one request to one endpoint over pooled connections, and reports exactly what
//! happened.
//!
//! The progress of an attempt decides its outcome. Without a connection, nothing was sent. If a
//! connection fails before the answer, the request may have been applied. An answer of a node
//! states the outcome. An answer of anything else, like a proxy, means "not applied" only if its
//! status is 400 to 499.

use crate::endpoint::Endpoint;
use crate::error::Kind;
use crate::request::{Answer, Method, Request, acks, milliseconds};
use crate::settings::Settings;
use crate::tls;
use crate::token::Token;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, HeaderValue};
use hyper::{HeaderMap, Response};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client as HttpClient;
use hyper_util::client::legacy::connect::{HttpConnector, capture_connection};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use meridian_api::backup::BACKUP;
use meridian_api::error::{Code, Outcome};
use meridian_api::header;
use serde::Deserialize;
use std::error::Error as _;
use std::pin::pin;
use std::process;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Maximum idle time of a pooled connection. Nodes close theirs after 75 s.
const IDLE_TIME_MAX: Duration = Duration::from_secs(60);
/// Maximum time that a node can ask for with `Retry-After`.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);
/// Duration that stands for "never" and that any clock can still add to the present time.
const NEVER: Duration = Duration::from_secs(30 * 365 * 24 * 3600);
/// Maximum length of an error text that does not come from a node, in characters.
const TEXT_CHARS_MAX: usize = 400;

/// The connections to all endpoints.
#[derive(Debug)]
pub(crate) struct Transport {
    /// A pool for each endpoint, by its index in the user's list.
    pools: Vec<Mutex<Pool>>,
    connector: HttpsConnector<HttpConnector>,
    connect_time_max: Duration,
    answer_bytes_max: usize,
    user_agent: String,
    authorization: Mutex<Option<HeaderValue>>,
}

/// The connections to one endpoint.
#[derive(Debug)]
struct Pool {
    http: HttpClient<HttpsConnector<HttpConnector>, Full<Bytes>>,
    /// The process that has opened them.
    process: u32,
}

impl Pool {
    /// Creates an empty pool. The limits of requests in flight also limit its connections.
    fn new(connector: &HttpsConnector<HttpConnector>) -> Pool {
        let http = HttpClient::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIME_MAX)
            .build(connector.clone());
        Pool { http, process: process::id() }
    }
}

/// Locks a mutex. No update of the client's state is left half done by a panic.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the end of a period. Limits it to 30 years, so that no duration overflows.
pub(crate) fn after(begin: Instant, time: Duration) -> Instant {
    begin.checked_add(time).unwrap_or(begin + NEVER)
}

/// A failed attempt.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) kind: Kind,
    /// The reason in words.
    pub(crate) reason: String,
    pub(crate) outcome: Outcome,
    /// True if another endpoint may succeed, or this one later.
    pub(crate) is_transient: bool,
    pub(crate) sign: Sign,
    /// The `Retry-After` time that the node has asked for.
    pub(crate) retry_after: Option<Duration>,
    /// The token of the session, if the node has answered.
    pub(crate) session: Option<String>,
    /// The pin for the next write, if the node has named one.
    pub(crate) pin: Option<String>,
    /// The name and the region of the node, if it has answered.
    pub(crate) served_by: Option<String>,
    /// The duration of the attempt.
    pub(crate) took: Duration,
}

/// The meaning of a failure for the health of its endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sign {
    /// The endpoint works, or nothing was sent to it.
    Harmless,
    /// The endpoint has refused, either because of its own state or because of that of the key.
    Doubtful,
    /// The attempt ran out of time. This counts against the endpoint only if the time was long
    /// enough.
    Silent,
    /// The connection has failed.
    Down,
}

impl Failure {
    /// Returns the code of a node's refusal.
    pub(crate) fn code(&self) -> Option<Code> {
        match self.kind {
            Kind::Refused { code, .. } => code,
            _ => None,
        }
    }

    /// Returns the cause for a log. The reason itself may name a key or a value.
    pub(crate) fn cause(&self) -> &str {
        match &self.kind {
            Kind::Refused { word, .. } => word,
            Kind::Unreachable => "unreachable",
            Kind::Unanswered => "unanswered",
            Kind::Tls => "tls",
            _ => "invalid",
        }
    }
}

impl Transport {
    pub(crate) fn new(endpoints: &[Endpoint], settings: &Settings) -> Result<Transport, String> {
        let tls = tls::config_with(endpoints, &settings.roots)?;
        let mut connector = HttpConnector::new();
        connector.set_connect_timeout(Some(settings.connect_timeout));
        connector.enforce_http(false);
        connector.set_nodelay(true);
        let connector = HttpsConnector::from((connector, tls));
        Ok(Transport {
            pools: endpoints.iter().map(|_| Mutex::new(Pool::new(&connector))).collect(),
            connector,
            connect_time_max: settings.connect_timeout,
            answer_bytes_max: settings.answer_bytes_max,
            user_agent: settings.user_agent.clone(),
            authorization: Mutex::new(settings.token.header()?),
        })
    }

    /// Replaces the token of later requests.
    pub(crate) fn set_token(&self, token: &Token) -> Result<(), &'static str> {
        *lock(&self.authorization) = token.header()?;
        Ok(())
    }

    /// Gives up the idle connections to an endpoint, and those in use once they are idle.
    pub(crate) fn disconnect(&self, index: usize) {
        *lock(&self.pools[index]) = Pool::new(&self.connector);
    }

    /// Returns the pool of an endpoint.
    fn pool(&self, index: usize) -> MutexGuard<'_, Pool> {
        let mut pool = lock(&self.pools[index]);
        // After a fork, the parent still reads answers from these connections.
        if pool.process != process::id() {
            *pool = Pool::new(&self.connector);
        }
        pool
    }

    /// Sends a request and reads the answer, until the given time.
    pub(crate) async fn send<B: ReadBody>(
        &self,
        (index, endpoint): (usize, &Endpoint),
        request: &Request,
        until: Instant,
    ) -> Result<Answer<B>, Failure> {
        let mut http = self.http_request(endpoint, request).map_err(|reason| invalid(&reason))?;
        let connection = capture_connection(&mut http);
        let was_reached = || connection.connection_metadata().is_some();
        let sent = self.pool(index).http.request(http);
        let mut sent = pin!(sent);
        // The connector's own timeout does not include name resolution and the TLS handshake.
        let connected_until = until.min(after(Instant::now(), self.connect_time_max));
        let mut answered = timeout_at(connected_until, &mut sent).await;
        if answered.is_err() && was_reached() {
            answered = timeout_at(until, sent).await;
        }
        let response = match answered {
            Ok(Ok(response)) => response,
            Ok(Err(error)) if error.is_connect() || !was_reached() => {
                return Err(match tls::handshake_failure(&error) {
                    Some(reason) => Failure { kind: Kind::Tls, ..unreachable(&reason) },
                    None => unreachable(&innermost_cause(&error)),
                });
            }
            Ok(Err(error)) if !endpoint.is_https() && is_not_http(&error) => {
                let reason = format!("{}: if this port speaks TLS, use https://", innermost_cause(&error));
                return Err(unanswered(request, &reason));
            }
            Ok(Err(error)) => return Err(unanswered(request, &innermost_cause(&error))),
            Err(_) if was_reached() => return Err(timed_out(unanswered(request, "does not answer in time"))),
            Err(_) => return Err(timed_out(unreachable("no connection in time"))),
        };
        self.take(endpoint, request, response, until).await
    }

    fn http_request(
        &self,
        endpoint: &Endpoint,
        request: &Request,
    ) -> Result<hyper::Request<Full<Bytes>>, String> {
        let mut head =
            hyper::Request::builder().method(request.method.clone()).uri(endpoint.uri(&request.path)?);
        head = head.header("user-agent", &self.user_agent);
        if let Some(token) = &*lock(&self.authorization)
            && request.header_value(AUTHORIZATION.as_str()).is_none()
        {
            head = head.header(AUTHORIZATION, token);
        }
        for (name, value) in &request.headers {
            head = head.header(*name, value);
        }
        // hyper omits the length of an empty body, but proxies may require it (RFC 9110, 8.6).
        if request.body.is_empty() && matches!(request.method, Method::PUT | Method::POST) {
            head = head.header("content-length", 0);
        }
        head.body(Full::new(request.body.clone())).map_err(|error| error.to_string())
    }

    async fn take<B: ReadBody>(
        &self,
        endpoint: &Endpoint,
        request: &Request,
        response: Response<Incoming>,
        until: Instant,
    ) -> Result<Answer<B>, Failure> {
        let (head, body) = response.into_parts();
        let is_success = head.status.is_success() || head.status == 304;
        let limits = BodyLimits { request, is_success, bytes_max: self.answer_bytes_max, until };
        if !is_success {
            let body = Bytes::read(body, limits).await?;
            return Err(refused(request, head.status.as_u16(), &head.headers, &body));
        }
        Ok(Answer {
            status: head.status.as_u16(),
            headers: head.headers,
            body: B::read(body, limits).await?,
            endpoint: endpoint.clone(),
            earlier: Outcome::NotApplied,
        })
    }
}

/// The limits for reading the body of an answer.
pub(crate) struct BodyLimits<'a> {
    request: &'a Request,
    is_success: bool,
    bytes_max: usize,
    until: Instant,
}

/// The body of an answer: all its bytes, or a stream that the caller reads.
pub(crate) trait ReadBody: Sized + Send {
    /// The conversion from a result in a batch; `None` for a stream.
    const FROM_BYTES: Option<fn(Bytes) -> Self> = None;

    fn read(body: Incoming, limits: BodyLimits<'_>) -> impl Future<Output = Result<Self, Failure>> + Send;
}

impl ReadBody for Bytes {
    const FROM_BYTES: Option<fn(Bytes) -> Bytes> = Some(std::convert::identity);

    async fn read(body: Incoming, limits: BodyLimits<'_>) -> Result<Bytes, Failure> {
        let BodyLimits { request, is_success, bytes_max, until } = limits;
        match timeout_at(until, Limited::new(body, bytes_max).collect()).await {
            Ok(Ok(body)) => Ok(body.to_bytes()),
            Ok(Err(error)) if error.is::<LengthLimitError>() => Err(too_long(request, is_success, bytes_max)),
            Ok(Err(error)) => Err(incomplete(request, is_success, &error.to_string())),
            Err(_) => Err(timed_out(incomplete(request, is_success, "no end in time"))),
        }
    }
}

impl ReadBody for Incoming {
    async fn read(body: Incoming, _: BodyLimits<'_>) -> Result<Incoming, Failure> {
        Ok(body)
    }
}

// -- failures --------------------------------------------------------------------------------------

fn invalid(reason: &str) -> Failure {
    Failure {
        kind: Kind::Invalid(reason.into()),
        reason: reason.into(),
        outcome: Outcome::NotApplied,
        is_transient: false,
        sign: Sign::Harmless,
        retry_after: None,
        session: None,
        pin: None,
        served_by: None,
        took: Duration::ZERO,
    }
}

fn unreachable(reason: &str) -> Failure {
    Failure { kind: Kind::Unreachable, is_transient: true, sign: Sign::Down, ..invalid(reason) }
}

/// Marks a failure as a timeout.
fn timed_out(failure: Failure) -> Failure {
    Failure { sign: Sign::Silent, ..failure }
}

pub(crate) fn unanswered(request: &Request, reason: &str) -> Failure {
    Failure { kind: Kind::Unanswered, outcome: outcome_without_answer(request), ..unreachable(reason) }
}

/// Creates the failure of an incomplete answer. Its status already says whether the request
/// succeeded.
fn incomplete(request: &Request, is_success: bool, reason: &str) -> Failure {
    let failure = unanswered(request, &format!("incomplete answer: {reason}"));
    if is_success && !request.is_read() { Failure { outcome: Outcome::Applied, ..failure } } else { failure }
}

/// Creates the failure of an answer beyond `answer_bytes_max`. The endpoint is healthy, and the
/// next one would send the same answer.
fn too_long(request: &Request, is_success: bool, bytes_max: usize) -> Failure {
    let reason = format!("more than {bytes_max} bytes: read it in parts, or raise answer_bytes_max");
    Failure {
        kind: Kind::InvalidAnswer(reason.clone()),
        is_transient: false,
        sign: Sign::Harmless,
        ..incomplete(request, is_success, &reason)
    }
}

fn outcome_without_answer(request: &Request) -> Outcome {
    if request.is_read() { Outcome::NotApplied } else { Outcome::Unknown }
}

/// The fields of an error's body (RFC 9457). The code is text, because newer nodes may have new
/// codes.
#[derive(Deserialize)]
struct Problem {
    code: String,
    #[serde(default)]
    detail: String,
    #[serde(default)]
    outcome: serde_json::Value,
    #[serde(default)]
    retryable: bool,
    #[serde(default)]
    types: Vec<String>,
}

/// Returns the kind of the error that a node has sent as the last event of a stream.
pub(crate) fn refusal(problem: &str) -> Option<Kind> {
    let Problem { code: word, detail, types, .. } = serde_json::from_str(problem).ok()?;
    Some(Kind::Refused { code: Code::of(&word), word, detail, types, copies: 1, staleness: None })
}

fn refused(request: &Request, status: u16, headers: &HeaderMap, body: &[u8]) -> Failure {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let retry_after = text("retry-after").and_then(|seconds| seconds.parse().ok());
    let retry_after = retry_after.map(|seconds| Duration::from_secs(seconds).min(RETRY_AFTER_MAX));
    let Ok(problem) = serde_json::from_slice::<Problem>(body) else {
        return Failure { retry_after, ..refused_by_proxy(request, status, body) };
    };
    let code = Code::of(&problem.code);
    let outcome = if request.is_read() {
        Outcome::NotApplied
    } else {
        Outcome::deserialize(&problem.outcome).unwrap_or(Outcome::Unknown)
    };
    Failure {
        session: text(header::SESSION).map(str::to_owned),
        reason: format!("{}: {}", problem.code, problem.detail),
        outcome,
        is_transient: match status {
            // The token is the cause, and the next node gets the same one.
            401 | 403 | 429 => false,
            // All nodes share the space for strong keys.
            500..600 => code != Some(Code::StrongFull),
            // The next node may lie in the placement. `region_quorum` must stay in its region.
            _ if code == Some(Code::NotInRegion) => request.path.starts_with(BACKUP),
            // After a lost session the client begins a new one.
            _ => problem.retryable || code == Some(Code::SessionLost),
        },
        sign: match code {
            Some(Code::NotReady | Code::Overloaded | Code::RequestTimeout | Code::Internal) => Sign::Doubtful,
            _ => Sign::Harmless,
        },
        pin: text(header::PIN).map(str::to_owned),
        served_by: text(header::SERVED_BY).map(str::to_owned),
        took: Duration::ZERO,
        retry_after,
        kind: Kind::Refused {
            code,
            word: problem.code,
            detail: problem.detail,
            types: problem.types,
            copies: text(header::CONSISTENCY).and_then(acks).unwrap_or(1),
            staleness: text(header::STALENESS).and_then(milliseconds),
        },
    }
}

/// Creates the failure of a refusal that does not come from a node, but from a proxy or another
/// server.
fn refused_by_proxy(request: &Request, status: u16, body: &[u8]) -> Failure {
    let body = String::from_utf8_lossy(body);
    // A page of HTML has many lines, and an error has one.
    let words: Vec<&str> = body.split_whitespace().take(TEXT_CHARS_MAX).collect();
    let text: String = words.join(" ").chars().take(TEXT_CHARS_MAX).collect();
    let word = format!("HTTP {status}");
    // A gateway with this status has no answer itself, so the request may have been applied.
    let is_gateway = matches!(status, 502..=504);
    Failure {
        reason: format!("{word}: {text}"),
        kind: Kind::Refused { code: None, word, detail: text, types: Vec::new(), copies: 1, staleness: None },
        outcome: if matches!(status, 400..500) {
            Outcome::NotApplied
        } else {
            outcome_without_answer(request)
        },
        is_transient: is_gateway,
        sign: if is_gateway { Sign::Doubtful } else { Sign::Harmless },
        retry_after: None,
        session: None,
        pin: None,
        served_by: None,
        took: Duration::ZERO,
    }
}

fn is_not_http(error: &hyper_util::client::legacy::Error) -> bool {
    error.source().and_then(|cause| cause.downcast_ref()).is_some_and(hyper::Error::is_parse)
}

/// Returns the innermost cause of an error. The outer ones only repeat that the request failed.
fn innermost_cause(error: &hyper_util::client::legacy::Error) -> String {
    let mut cause = error.source();
    let mut text = error.to_string();
    while let Some(inner) = cause {
        text = inner.to_string();
        cause = inner.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::Method;

    fn after_a_post(status: u16, body: &str) -> Failure {
        refused(&Request::new(Method::POST, "/"), status, &HeaderMap::new(), body.as_bytes())
    }

    #[test]
    fn without_a_node_only_a_status_of_4xx_means_not_applied() {
        for (status, outcome) in [
            (400, Outcome::NotApplied),
            (404, Outcome::NotApplied),
            (499, Outcome::NotApplied),
            (302, Outcome::Unknown),
            (500, Outcome::Unknown),
            (502, Outcome::Unknown),
            (507, Outcome::Unknown),
            (520, Outcome::Unknown),
        ] {
            assert_eq!(after_a_post(status, "<html>").outcome, outcome, "{status}");
        }
    }

    #[test]
    fn a_problem_says_what_it_can() {
        for (outcome, expected) in [
            (r#""not_applied""#, Outcome::NotApplied),
            (r#""applied""#, Outcome::Applied),
            (r#""in_parts""#, Outcome::Unknown),
            ("7", Outcome::Unknown),
            ("null", Outcome::Unknown),
        ] {
            let body = format!(r#"{{"code":"of_a_later_version","outcome":{outcome}}}"#);
            let failure = after_a_post(409, &body);
            assert_eq!(failure.outcome, expected, "{body}");
            assert!(matches!(failure.kind, Kind::Refused { word, .. } if word == "of_a_later_version"));
        }
        assert_eq!(after_a_post(409, r#"{"code":"x"}"#).outcome, Outcome::Unknown);
    }

    #[test]
    fn retry_after_is_limited_to_an_hour() {
        let after = |text| {
            let headers =
                HeaderMap::from_iter([(hyper::header::RETRY_AFTER, HeaderValue::from_static(text))]);
            refused(&Request::new(Method::GET, "/"), 503, &headers, b"")
                .retry_after
                .map(|time| time.as_secs())
        };
        assert_eq!((after("2"), after("18446744073709551615"), after("soon")), (Some(2), Some(3600), None));
    }

    #[test]
    fn a_pool_of_another_process_is_replaced() {
        let endpoints = ["http://127.0.0.1:1".parse().unwrap()];
        let transport = Transport::new(&endpoints, &Settings::default()).unwrap();
        transport.pool(0).process += 1;
        assert_eq!(transport.pool(0).process, process::id());
    }

    #[test]
    fn the_longest_duration_does_not_overflow() {
        let now = Instant::now();
        assert_eq!(after(now, Duration::from_secs(1)), now + Duration::from_secs(1));
        assert_eq!(after(now, Duration::MAX), now + NEVER);
    }
}
