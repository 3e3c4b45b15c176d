//! Requests and answers. Users need them only for requests without a method of their own.

use crate::endpoint::Endpoint;
use bytes::Bytes;
use hyper::HeaderMap;
pub use hyper::Method;
use meridian_api::batch::BATCH;
use meridian_api::error::Outcome;
use meridian_api::level::Unconfirmed;
use meridian_api::{header, input, kv, strong};
use rustls::crypto::SecureRandom;
use std::borrow::Cow;
use std::fmt;
use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The default `timeout`: the time for which a node waits for a level, a session or rights.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);
/// The most time that is set aside for a request and its answer to travel.
const TRAVEL_TIME_MAX: Duration = Duration::from_millis(500);

/// A request to a node.
///
/// ```no_run
/// # async fn example(client: meridian_client::Client) -> Result<(), meridian_client::Error> {
/// use meridian_client::{Method, Request};
///
/// let metrics = client.send(Request::new(Method::GET, "/metrics")).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Request {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) headers: Vec<(&'static str, String)>,
    pub(crate) body: Bytes,
    /// True if a second time leaves the same result. Otherwise the client adds an idempotency key.
    pub(crate) is_repeatable: bool,
    /// The endpoints that may get the request again with that key.
    pub(crate) repeats: Repeats,
    /// The time for one endpoint, if a lease depends on the request. Such a request needs no
    /// permit.
    pub(crate) urgency: Option<Duration>,
    /// The bucket and the key, if the request is known to be about no other.
    pub(crate) only_key: Option<(String, Vec<u8>)>,
    /// True if the answer is only parsed as JSON, so that its white space does not matter.
    pub(crate) is_parsed: bool,
}

/// The endpoints to which a request with an idempotency key is sent after it may have been applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Repeats {
    Anywhere,
    /// The request is pinned. It stays at its endpoint if that has no pins.
    AtSameEndpoint,
    /// The request gets no key.
    Never,
}

impl Request {
    /// Creates a request without headers or a body. The path may contain a query and is sent as it
    /// is.
    pub fn new(method: Method, path: impl Into<String>) -> Request {
        let path = path.into();
        let is_for_multi = |(name, value)| match name {
            "type" => input::word(value).contains("multi"),
            "overwrite" => input::boolean(value) != Ok(false),
            _ => false,
        };
        let adds_value = method == Method::PUT && parameters(&path).any(is_for_multi);
        // A strong write that is applied twice can undo the write of another client in between.
        let is_strong_write = !method.is_safe() && path.strip_prefix(kv::ROOT).is_some_and(strong::is_strong);
        let is_repeatable = method.is_idempotent() && !adds_value && !is_strong_write;
        Request {
            method,
            path,
            headers: Vec::new(),
            body: Bytes::new(),
            is_repeatable,
            repeats: Repeats::Anywhere,
            urgency: None,
            only_key: None,
            is_parsed: false,
        }
    }

    /// Adds a header.
    ///
    /// A PUT with a context becomes [not repeatable](Request::repeatable), because the second value
    /// would be a sibling of the first if the key is a `multi`.
    pub fn header(mut self, name: &'static str, value: impl Into<String>) -> Request {
        self.is_repeatable &= !(self.method == Method::PUT && name.eq_ignore_ascii_case(header::CONTEXT));
        self.headers.push((name, value.into()));
        self
    }

    /// Sets the body.
    pub fn body(self, body: impl Into<Bytes>) -> Request {
        Request { body: body.into(), ..self }
    }

    /// Sets a JSON body.
    pub(crate) fn json(self, body: &serde_json::Value) -> Request {
        self.header("content-type", "application/json").body(body.to_string())
    }

    /// Sets whether the client may send the request again after it may have been applied. Allow
    /// this if a second time leaves the same result.
    ///
    /// By default a GET, HEAD, PUT or DELETE is repeatable, and a POST, a PUT to a `multi` or a
    /// write of a strong key is not. A write of a key that is not repeatable gets an
    /// `Idempotency-Key`, so that it can be sent again too.
    pub fn repeatable(self, is_repeatable: bool) -> Request {
        Request { is_repeatable, ..self }
    }

    /// Pins a write to one node, so that it is applied at most once, also behind a gateway or a
    /// load balancer. A push, an append or a sale needs this, because two nodes would both apply
    /// it.
    ///
    /// If the cluster has no pins yet, only the endpoint that may have applied the request gets it
    /// again. A batch that is not atomic cannot be pinned, and is not sent again.
    pub fn at_one_endpoint(self) -> Request {
        Request { repeats: Repeats::AtSameEndpoint, ..self }
    }

    /// Never sends the request again after it may have been applied. A pop needs this.
    pub fn at_most_once(self) -> Request {
        Request { repeats: Repeats::Never, is_repeatable: false, ..self }
    }

    /// True if the client may send the request again after it may have been applied.
    pub(crate) fn can_be_sent_again(&self) -> bool {
        self.is_repeatable || self.header_value(header::IDEMPOTENCY_KEY).is_some()
    }

    /// Returns the request with a new `Idempotency-Key`; `None` if it needs none, or has one.
    pub(crate) fn with_key(&self) -> Option<Request> {
        let is_needed = match self.repeats {
            Repeats::Anywhere => !self.is_repeatable,
            // A pin needs a key.
            Repeats::AtSameEndpoint => !self.is_read(),
            Repeats::Never => false,
        };
        let takes_key = self.names_key() || self.is_batch();
        let needs_key = is_needed && takes_key && self.header_value(header::IDEMPOTENCY_KEY).is_none();
        needs_key.then(|| self.clone().keyed())
    }

    /// Adds a new `Idempotency-Key`.
    pub(crate) fn keyed(self) -> Request {
        self.header(header::IDEMPOTENCY_KEY, idempotency_key())
    }

    /// Returns the time for which a node may hold the request until its condition is true.
    pub(crate) fn wait(&self) -> Option<Duration> {
        let (_, wait) = self.parameters().find(|(name, _)| *name == "wait")?;
        input::duration(wait, None).ok().filter(|wait| *wait <= strong::WAIT_MAX)
    }

    /// Returns the request with what is left of its wait; `None` if it does not wait.
    pub(crate) fn after_waiting(&self, waited: Duration) -> Option<Request> {
        let left = self.wait()?.saturating_sub(waited).as_millis().max(1);
        Some(self.replacing("wait", &format!("{left}ms")))
    }

    /// Returns the request with a `timeout` after which the node's answer still arrives within
    /// `left`; `None` if the request needs no change.
    pub(crate) fn within(&self, left: Duration) -> Option<Request> {
        let timeout = match self.parameters().find(|(name, _)| *name == "timeout") {
            Some((_, text)) => input::duration(text, Some(Duration::from_secs(1))).ok()?,
            None => NODE_TIMEOUT,
        };
        let left = left.saturating_sub(self.wait().unwrap_or_default());
        let room = left.saturating_sub(TRAVEL_TIME_MAX.min(left / 2));
        if room >= timeout || !self.is_about_keys() {
            return None;
        }
        Some(self.replacing("timeout", &format!("{}ms", room.as_millis().max(1))))
    }

    /// Returns the request with this value as the only one of a parameter.
    fn replacing(&self, name: &str, value: &str) -> Request {
        let (path, query) = self.path.split_once('?').unwrap_or((&self.path, ""));
        let is_other = |pair: &&str| !pair.is_empty() && pair.split('=').next() != Some(name);
        let pair = format!("{name}={value}");
        let pairs: Vec<&str> = query.split('&').filter(is_other).chain([pair.as_str()]).collect();
        Request { path: format!("{path}?{}", pairs.join("&")), ..self.clone() }
    }

    /// True if the request changes nothing.
    pub(crate) fn is_read(&self) -> bool {
        self.method.is_safe()
    }

    /// True if the request reads or writes keys, so that it belongs to a session.
    pub(crate) fn is_about_keys(&self) -> bool {
        self.path.starts_with(kv::CONTENTS) || self.path.starts_with(kv::DELETE_ROOT) || self.is_batch()
    }

    /// True if the request is a batch.
    pub(crate) fn is_batch(&self) -> bool {
        self.path.split('?').next() == Some(BATCH)
    }

    /// Returns the bucket in the path of a key or a listing.
    pub(crate) fn bucket(&self) -> Option<Cow<'_, str>> {
        let bucket = self.path.strip_prefix(kv::ROOT)?.split(['/', '?']).next()?;
        // No other character of a valid name is encoded.
        Some(if bucket.contains('%') {
            bucket.replace("%40", "@").replace("%3A", ":").into()
        } else {
            bucket.into()
        })
    }

    /// True if the path names a single key.
    pub(crate) fn names_key(&self) -> bool {
        let rest = self.path.strip_prefix("/v1/kv/").unwrap_or_default();
        let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
        path.contains('/') || query.contains("key64=")
    }

    /// Returns the parameters of the query, still encoded.
    pub(crate) fn parameters(&self) -> impl Iterator<Item = (&str, &str)> {
        parameters(&self.path)
    }

    /// Adds a parameter to the query.
    pub(crate) fn parameter(mut self, name: &str, value: &str) -> Request {
        let separator = if self.path.contains('?') { '&' } else { '?' };
        self.path = format!("{}{separator}{name}={value}", self.path);
        self
    }

    /// Returns the value of a header.
    pub(crate) fn header_value(&self, name: &str) -> Option<&str> {
        let header = self.headers.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        header.map(|(_, value)| value.as_str())
    }

    /// Returns the method and path for error messages, like `PUT /v1/kv/users/42`.
    pub(crate) fn name(&self) -> String {
        format!("{} {}", self.method, self.path)
    }
}

impl fmt::Debug for Request {
    /// Leaves out the values of headers, which may be secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let headers: Vec<_> = self.headers.iter().map(|(name, _)| name).collect();
        f.debug_struct("Request")
            .field("method", &self.method)
            .field("path", &self.path)
            .field("headers", &headers)
            .field("body", &self.body)
            .field("is_repeatable", &self.is_repeatable)
            .finish()
    }
}

fn parameters(path: &str) -> impl Iterator<Item = (&str, &str)> {
    let (_, query) = path.split_once('?').unwrap_or_default();
    query.split('&').filter_map(|pair| pair.split_once('='))
}

/// Returns a new UUIDv7: the time in milliseconds, and random bits.
fn idempotency_key() -> String {
    // A generator with a state in this process would give the same bits again after a fork.
    #[expect(deprecated, reason = "random bytes need no post-quantum algorithms")]
    static SYSTEM: LazyLock<&dyn SecureRandom> =
        LazyLock::new(|| rustls::crypto::ring::default_provider().secure_random);
    let ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
    let mut random = [0; 10];
    SYSTEM.fill(&mut random).expect("the system has random bytes");
    uuid::Builder::from_unix_timestamp_millis(ms, &random).into_uuid().to_string()
}

/// A node's answer to a request that succeeded.
#[derive(Clone, Debug)]
pub struct Answer<B = Bytes> {
    /// The HTTP status, 200 to 299 or 304.
    pub status: u16,
    /// The body.
    pub body: B,
    /// The endpoint that answered.
    pub endpoint: Endpoint,
    pub(crate) headers: HeaderMap,
    /// The effect of earlier attempts, which had no answer.
    pub(crate) earlier: Outcome,
}

impl<B> Answer<B> {
    /// Returns a header as text; `None` if it is missing or not text.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}

impl Answer {
    /// Returns how many nodes have a write whose [level](crate::Level) was not reached in time, and
    /// leaves the answer that the write has without a level.
    pub fn take_unconfirmed(&mut self) -> Option<Unconfirmed> {
        if self.status != 202 {
            return None;
        }
        let mut unconfirmed: Unconfirmed = serde_json::from_slice(&self.body).ok()?;
        self.body = unconfirmed.value.take().map_or_else(Bytes::new, |value| value.get().to_owned().into());
        Some(unconfirmed)
    }
}

/// Returns the number of nodes in the header `Meridian-Consistency`; `None` if it is invalid.
pub(crate) fn acks(level: &str) -> Option<usize> {
    level.split_once("acks=").map_or(Some(1), |(_, acks)| acks.parse().ok())
}

/// Returns the duration in a header; `None` if it is unknown.
pub(crate) fn milliseconds(text: &str) -> Option<Duration> {
    text.parse().ok().map(Duration::from_millis)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_method_decides_what_is_repeatable_unless_it_is_set() {
        let is_repeatable = |method| Request::new(method, "/").is_repeatable;
        assert!(
            [Method::GET, Method::HEAD, Method::PUT, Method::DELETE].map(is_repeatable).iter().all(|is| *is)
        );
        assert!(!is_repeatable(Method::POST));
        assert!(Request::new(Method::POST, "/").repeatable(true).is_repeatable);
        for context in [header::CONTEXT, "Meridian-Context"] {
            assert!(!Request::new(Method::PUT, "/").header(context, "c").is_repeatable);
        }
        assert!(Request::new(Method::DELETE, "/").header(header::CONTEXT, "c").is_repeatable);
    }

    #[test]
    fn writes_that_are_not_repeatable_get_a_key() {
        let key = |method, path| {
            let request = Request::new(method, path).with_key()?;
            request.header_value(header::IDEMPOTENCY_KEY).map(str::to_owned)
        };
        let increment = key(Method::POST, "/v1/kv/stats/home").expect("a key");
        assert_eq!((increment.len(), &increment[14..15]), (36, "7"), "{increment}");
        assert_ne!(key(Method::POST, "/v1/kv/stats/home"), Some(increment));
        assert!(key(Method::PUT, "/v1/kv/docs/1?type=multi").is_some() && key(Method::POST, BATCH).is_some());
        for path in ["/v1/kv/docs/1?type=Multi", "/v1/kv/docs/1?overwrite=1"] {
            assert!(key(Method::PUT, path).is_some(), "{path}");
        }
        assert_eq!(key(Method::PUT, "/v1/kv/users/42?type=register"), None);
        assert_eq!(key(Method::POST, "/v1/cluster/recover"), None);
        assert!(key(Method::POST, "/v1/batch?consistency=quorum").is_some());
    }

    #[test]
    fn keys_do_not_follow_from_a_state_that_a_fork_copies() {
        let random_part = || {
            fastrand::seed(7);
            idempotency_key().split_off(14)
        };
        assert_ne!(random_part(), random_part());
    }

    #[test]
    fn a_node_gets_less_time_than_the_call_has_left() {
        for (path, left_ms, expected) in [
            ("/v1/kv/b/k", 1_500, None),
            ("/v1/kv/b/k", 1_200, Some("/v1/kv/b/k?timeout=700ms")),
            ("/v1/kv/b/k?type=set", 0, Some("/v1/kv/b/k?type=set&timeout=1ms")),
            ("/v1/kv/b/k?timeout=8&stale", 5_000, Some("/v1/kv/b/k?stale&timeout=4500ms")),
            ("/v1/kv/b/k?timeout=50ms", 200, None),
            ("/v1/kv/b/k?wait=5s", 5_400, Some("/v1/kv/b/k?wait=5s&timeout=200ms")),
            ("/v1/batch", 400, Some("/v1/batch?timeout=200ms")),
            ("/v1/cluster", 400, None),
        ] {
            let fitted = Request::new(Method::GET, path).within(Duration::from_millis(left_ms));
            assert_eq!(fitted.map(|request| request.path).as_deref(), expected, "{path}");
        }
    }
}
