//! Decoders of the queries and headers of HTTP requests, for tests and fuzzers.

use super::answer::ApiError;
use super::parameters::Parameters;
use super::routes::kv::{read, request, waiting, write};
use super::routes::{cluster, strong, watch};
use super::transport::check_head;
use super::{admission, consistency, idempotency, names};
use crate::decoder::{Decoder, texts};
use crate::service::request::{LIMIT_MAX, TIMEOUT_MAX};
use crate::token::Tokens;
use hyper::Method;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use meridian_core::base::version::KeyRule;
use meridian_core::replica::read::Part;
use meridian_core::types::ordered::RankQuery;
use meridian_core::value::item_id::ItemId;

pub(crate) const DECODERS: [Decoder; 3] = [
    Decoder { name: "http-shortcut", check: check_head, seeds: requests, memory_per_byte: 4 },
    Decoder { name: "http-query", check: query, seeds: queries, memory_per_byte: 256 },
    Decoder { name: "http-header", check: header, seeds: headers, memory_per_byte: 64 },
];

fn requests() -> Vec<Vec<u8>> {
    texts(&[
        "GET /v1/kv/b/k HTTP/1.1\r\nHost: h\r\nAccept: */*\r\nConnection: keep-alive\r\n\r\n",
        "GET /a?b HTTP/1.1\nAuthorization: a\nMeridian-Session: b\nMeridian-Context: c\n\n",
        "PUT /v1/kv/b/{k}?ttl=1 HTTP/1.1\r\nX-Trace: 1\r\nContent-Length: 2\r\n\r\nab",
        "PUT / HTTP/1.1\r\nContent-Type: a/b\r\nIdempotency-Key: 1:a\r\nContent-Length: 0\r\n\r\n",
    ])
}

/// Parses a query as that of a read, a write, a watch, and a change of the cluster.
fn query(bytes: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(bytes) else { return false };
    let watched = Parameters::parse(Some(text), &watch::PARAMETERS);
    watched.is_ok_and(|mut parameters| watch::selection("b", &mut parameters).is_ok())
        | key_query(&Method::GET, text).is_ok()
        | key_query(&Method::POST, text).is_ok()
        | cluster_query(text).is_ok()
}

/// Parses the query for a key. Its timeout and its page keep to the limits.
fn key_query(method: &Method, text: &str) -> Result<(), ApiError> {
    let mut parameters = Parameters::parse(Some(text), request::parameters_of(method)?)?;
    assert!(consistency::take(&mut parameters)?.timeout <= TIMEOUT_MAX);
    waiting::take(&mut parameters)?;
    let (bucket, key) = names::bucket_and_key("b", Some("k"), None)?;
    let kv = request::kv_request(bucket, key, &mut parameters)?;
    let part = read::read_request(&Tokens::new(&[1; 32]), &kv, parameters)?.part;
    if let Part::Page { limit, .. } | Part::Groups { limit, .. } | Part::Ranks(RankQuery { limit, .. }) = part
    {
        assert!((1..=LIMIT_MAX).contains(&limit), "a page of {limit}");
    }
    Ok(())
}

/// Parses the query for the cluster. An order survives being written again, and copies add up.
fn cluster_query(text: &str) -> Result<(), ApiError> {
    let mut parameters =
        Parameters::parse(Some(text), &["order", "copies", "placement", "region", "level", "databases"])?;
    if let Some(text) = parameters.text("order")? {
        let order = cluster::parse_order(&text)?;
        assert_eq!(cluster::parse_order(&order.join(",")).unwrap_or_default(), order);
    }
    if let Some(text) = parameters.text("copies")? {
        let copies = cluster::parse_copies(&text)?;
        assert!(copies.regions.is_empty() || copies.regions.values().sum::<u8>() == copies.count);
    }
    parameters.text("placement")?.as_deref().map(names::placement).transpose()?;
    cluster::queue_aliases(&mut parameters)?;
    cluster::queue_region(&mut parameters).map(drop)
}

fn queries() -> Vec<Vec<u8>> {
    texts(&[
        "consistency=region_quorum&timeout=1.5&max_staleness=500ms",
        "path=/a/b~1c&contains=m%C3%BC",
        "member_prefix=a+b&limit=10&cursor=",
        "order=desc&min=-inf&max=2.5e3&offset=7",
        "member=a&order=asc",
        "type=stream&after=1700000000000-5&wait=2s",
        &format!("after={}", ItemId::imported(None, 7).expect("an id")),
        "groups=true&registers=no",
        "ttl=1h30m&overwrite=true&type=multi",
        "initial_ttl=90",
        "prefix64=_w&since=now",
        "prefix=a/",
        "order=n1,n2,region=us&copies=3",
        "order=auto&copies=eu=3,us=2&placement=eu",
        "region=eu&level=region-quorum",
    ])
}

/// Parses a value as each header. Quotes around an idempotency key change nothing.
fn header(bytes: &[u8]) -> bool {
    let Ok(value) = HeaderValue::from_bytes(bytes) else { return false };
    let text = value.to_str().unwrap_or_default();
    let key = |text: &str| idempotency::checked_key(KeyRule::FROM_START, Some(text)).ok();
    assert!(text.starts_with('"') || key(&format!("\"{text}\"")) == key(text));
    let headers = ["prefer", "if-none-match"].map(|name| (HeaderName::from_static(name), value.clone()));
    let headers = HeaderMap::from_iter(headers);
    key(text).is_some()
        | admission::secret(bytes).is_some()
        | write::named_type(bytes).is_ok()
        | write::preference(&headers).is_some()
        | read::is_known(&headers, Some("\"a\""))
        | strong::options::precondition(Some(text), None).is_ok()
}

fn headers() -> Vec<Vec<u8>> {
    texts(&[
        "0198c7f2-9c00-7000-8000-0123456789ab",
        "\"1700000000:order 7\"",
        "Bearer mdn_a",
        "text/plain; charset=utf-8",
        "wait=1, return=\"minimal\"; a",
        "\"b\", W/\"a\"",
        "\"17\"",
    ])
}
