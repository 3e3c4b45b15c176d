//! The requests that can take the shortcut. Everything here is a list of what is allowed, so a new
//! header or parameter of the API is left to the router.

use crate::auth::Caller;
use crate::http::app::App;
use crate::http::exchange::Entrance;
use crate::http::parameters::Parameters;
use crate::http::route::{self, Resource};
use crate::http::routes::kv::request::{KvRequest, kv_request};
use crate::http::routes::kv::write::{guessed_type, named_type};
use crate::http::{admission, consistency, guard, idempotency, names};
use crate::net::Arrival;
use crate::net::budget::Share;
use crate::service::request::CallOptions;
use hyper::Method;
use meridian_api::header;
use meridian_core::base::idempotency::KeyedRequest;
use meridian_core::replica::write::Write;

/// Maximum number of headers. A request with more is left to hyper.
const HEADERS_MAX: usize = 16;
/// Headers that do not change the answer to a request for a key. Those with `x-` do not either.
const IGNORED: [&str; 6] =
    ["accept", "accept-encoding", "accept-language", "traceparent", "tracestate", "user-agent"];
/// The parameters of a GET. With `timeout` a request could wait long, and only hyper notices that
/// its client has gone.
const GET_PARAMETERS: &[&str] = &["consistency", "type"];
/// The parameters of a PUT.
const PUT_PARAMETERS: &[&str] = &["consistency", "type", "ttl", "initial_ttl", "overwrite"];

/// A GET or a PUT of a whole value, which has passed the checks of the router.
pub(super) struct PlainRequest<'a> {
    pub(super) path: &'a str,
    pub(super) caller: Caller,
    pub(super) options: CallOptions,
    pub(super) kv: KvRequest,
    /// The write of a PUT, and the memory of its value.
    pub(super) put: Option<(Write, Share)>,
    /// The name of a PUT with an `Idempotency-Key`.
    pub(super) keyed: Option<KeyedRequest>,
}

/// The parts of a request that has only known headers, each at most once.
#[derive(Default)]
struct Head<'a> {
    target: &'a str,
    host: Option<&'a [u8]>,
    authorization: Option<&'a [u8]>,
    content_type: Option<&'a [u8]>,
    content_length: Option<&'a [u8]>,
    context: Option<&'a [u8]>,
    session: Option<&'a [u8]>,
    idempotency_key: Option<&'a [u8]>,
    /// The body of a PUT; `None` for a GET.
    body: Option<&'a [u8]>,
}

impl<'a> PlainRequest<'a> {
    /// Returns the request if the input is exactly one that can take the shortcut.
    pub(super) fn parse(app: &App, arrival: Arrival, input: &'a [u8]) -> Option<Self> {
        let service = &app.service;
        let head = Head::parse(input)?;
        let (path, query) = head.target.split_once('?').unwrap_or((head.target, ""));
        let Resource::Kv(bucket, key @ Some(_)) = route::resource(path) else { return None };
        let (bucket, key) = names::bucket_and_key(bucket, key, None).ok()?;
        let host = str::from_utf8(head.host?).ok()?;
        if Entrance::Client(arrival).needs_loopback_host()
            && !service.access.is_required()
            && !guard::is_loopback(host)
            || service.is_strong(bucket.as_str().as_bytes()).unwrap_or(true)
        {
            return None;
        }
        let query = (!query.is_empty()).then_some(query);
        let known = if head.body.is_some() { PUT_PARAMETERS } else { GET_PARAMETERS };
        let mut parameters = Parameters::parse(query, known).ok()?;
        let consistency = consistency::take(&mut parameters).ok()?;
        let mut kv = kv_request(bucket, key, &mut parameters).ok()?;
        let context = head.context.map(|token| service.tokens.open_context(&kv.bucket, &kv.key, token));
        kv.context = context.transpose().ok()?;
        let session = head.session.map(|token| String::from_utf8_lossy(token).parse()).transpose().ok()?;
        let put = match head.body {
            Some(body) => Some(put(app, head.content_type, body)?),
            None => None,
        };
        let keyed = match head.idempotency_key.zip(head.body) {
            Some((key, body)) => {
                let rule = service.node.membership().version().keys;
                let key = idempotency::checked_key(rule, str::from_utf8(key).ok()).ok()?;
                let content_type = head.content_type.unwrap_or_default();
                Some(KeyedRequest {
                    key,
                    body: idempotency::hash(&Method::PUT, path, query, content_type, body),
                })
            }
            None => None,
        };
        let secret = match head.authorization {
            Some(value) => Some(admission::secret(value)?),
            None => None,
        };
        // This is the last check, because it counts the request towards the rate of the token.
        let caller = service.access.authenticate(secret).ok()?;
        Some(PlainRequest {
            path,
            caller,
            options: CallOptions { consistency, session, shards: None },
            kv,
            put,
            keyed,
        })
    }
}

fn put(app: &App, content_type: Option<&[u8]>, body: &[u8]) -> Option<(Write, Share)> {
    if body.len() > app.service.limits.value_bytes_max {
        return None;
    }
    let mut share = Share::default();
    app.service.budget.take(&mut share, body.len()).ok()?;
    let content_type =
        named_type(content_type.unwrap_or_default()).ok()?.unwrap_or_else(|| guessed_type(body));
    Some((Write::Put { content_type, value: body.to_vec() }, share))
}

impl<'a> Head<'a> {
    /// Returns the parts if the input is exactly one GET or PUT of HTTP/1.1.
    fn parse(input: &'a [u8]) -> Option<Self> {
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut request = httparse::Request::new(&mut headers);
        let httparse::Status::Complete(head_bytes) = request.parse(input).ok()? else { return None };
        let mut head = Head { target: request.path?, ..Head::default() };
        if request.version != Some(1) || !head.target.bytes().all(is_plain) {
            return None;
        }
        request.headers.iter().try_for_each(|header| head.take(header.name, header.value))?;
        let body = &input[head_bytes..];
        match (request.method?, head.content_length) {
            ("GET", None) if body.is_empty() => Some(head),
            ("PUT", Some(digits)) if number(digits)? == body.len() => Some(Head { body: Some(body), ..head }),
            _ => None,
        }
    }

    /// Takes a header. Returns `None` if it is unknown or repeated.
    fn take(&mut self, name: &str, value: &'a [u8]) -> Option<()> {
        let is = |known: &str| name.eq_ignore_ascii_case(known);
        let fields = [
            ("host", &mut self.host),
            ("content-type", &mut self.content_type),
            ("content-length", &mut self.content_length),
            ("authorization", &mut self.authorization),
            (header::CONTEXT, &mut self.context),
            (header::SESSION, &mut self.session),
            (header::IDEMPOTENCY_KEY, &mut self.idempotency_key),
        ];
        let Some((_, field)) = fields.into_iter().find(|(known, _)| is(known)) else {
            let is_ignored = IGNORED.into_iter().any(is)
                || matches!(name.as_bytes(), [b'x' | b'X', b'-', ..])
                || is("connection") && value.eq_ignore_ascii_case(b"keep-alive");
            return is_ignored.then_some(());
        };
        field.replace(value).is_none().then_some(())
    }
}

/// True for the bytes of a target that hyper passes on as they are.
fn is_plain(byte: u8) -> bool {
    matches!(byte, b'!' | b'$'..=b';' | b'=' | b'?'..=b'Z' | b'_' | b'a'..=b'{' | b'}' | b'~')
}

fn number(digits: &[u8]) -> Option<usize> {
    str::from_utf8(digits).ok().filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()))?.parse().ok()
}

/// Parses a request, for fuzzers. It has exactly one length, and hyper reads the same target.
#[cfg(any(test, fuzzing))]
pub(in crate::http) fn check_head(bytes: &[u8]) -> bool {
    let Some(Head { target, .. }) = Head::parse(bytes) else { return false };
    assert!(Head::parse(&bytes[..bytes.len() - 1]).is_none());
    assert!(Head::parse(&[bytes, b"\n"].concat()).is_none());
    if target.starts_with('/') {
        let uri = hyper::Uri::try_from(target).expect("hyper takes the target");
        let parts = target.split_once('?').unwrap_or((target, ""));
        assert_eq!((uri.path(), uri.query().unwrap_or_default()), parts);
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_whole_request_with_known_headers_takes_the_shortcut() {
        let put = "PUT /v1/kv/b/{k}?ttl=1 HTTP/1.1\r\nHost: h\r\nX-Trace: 1\r\nContent-Length: 2\r\n\r\nab";
        let head = Head::parse(put.as_bytes()).unwrap();
        assert_eq!(
            (head.target, head.host, head.body),
            ("/v1/kv/b/{k}?ttl=1", Some(&b"h"[..]), Some(&b"ab"[..]))
        );
        assert!((0..put.len()).all(|end| Head::parse(&put.as_bytes()[..end]).is_none()));
        for (old, new) in [
            ("ab", "abc"),
            ("PUT", "GET"),
            ("PUT", "POST"),
            ("1.1", "1.0"),
            ("{k}", "k#"),
            (": 2", ": +2"),
            ("X-Trace: 1", "Content-Length: 2"),
            ("X-Trace: 1", "Transfer-Encoding: chunked"),
            ("X-Trace: 1", "Connection: close"),
            ("X-Trace", "Host"),
            ("X-Trace", "Origin"),
        ] {
            assert!(Head::parse(put.replace(old, new).as_bytes()).is_none(), "{new}");
        }
    }
}
