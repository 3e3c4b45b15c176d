//! Decoders of what HTTP clients send, for tests and fuzzers.

use super::exchange::Entrance;
use super::guard;
use super::names::{self, pointer, pointer_text};
use super::parameters::Parameters;
use super::route::{self, Resource};
use super::routes::strong;
use super::routes::{batch, buckets, kv, operations};
use crate::decoder::{Decoder, texts};
use crate::net::Arrival;
use hyper::header::{HOST, HeaderValue, ORIGIN};
use hyper::{Method, Request, Uri};
use meridian_api::kv::KEY64;
use meridian_core::base::path::Path;
use meridian_core::replica::write::{OPERATIONS_MAX, Write};
use meridian_core::strong::LEASE_TTL_MS;
use meridian_core::types::map::FieldWrite;
use meridian_core::types::set::SetOp;
use meridian_core::value::item_id::ItemId;
use serde::de::IgnoredAny;
use std::fmt::Write as _;
use std::net::IpAddr;

/// Memory for each byte of input: an error quotes the input, and explains.
const WORDS: u64 = 256;
/// The same for a batch, in which each operation may have an error.
const MANY_WORDS: u64 = 2048;

pub(crate) const DECODERS: [Decoder; 7] = [
    Decoder { name: "http-target", check: target, seeds: targets, memory_per_byte: WORDS },
    Decoder { name: "http-host", check: host, seeds: hosts, memory_per_byte: WORDS },
    Decoder { name: "http-path", check: path, seeds: paths, memory_per_byte: WORDS },
    Decoder { name: "http-operations", check: ops, seeds: some_ops, memory_per_byte: WORDS },
    Decoder { name: "http-batch", check: batch, seeds: batches, memory_per_byte: MANY_WORDS },
    Decoder { name: "http-strong", check: strong_body, seeds: strong_bodies, memory_per_byte: WORDS },
    Decoder { name: "http-policy", check: policy, seeds: policies, memory_per_byte: WORDS },
];

/// Parses the target of a request: its path and its parameters. A key in the path survives being
/// encoded again.
fn target(bytes: &[u8]) -> bool {
    let Ok(uri) = Uri::try_from(bytes) else { return false };
    let is_listing = kv::list::parse(uri.query()).is_ok();
    let (bucket, key) = match route::resource(uri.path()) {
        Resource::Kv(bucket, key) | Resource::Inspect(bucket, key) => (bucket, key),
        resource => return resource != Resource::Unknown,
    };
    let known = kv::request::parameters_of(&Method::GET).expect("keys can be read");
    let Ok(mut parameters) = Parameters::parse(uri.query(), known) else { return is_listing };
    let Ok(key64) = parameters.base64(KEY64) else { return false };
    if let Ok((bucket, key)) = names::bucket_and_key(bucket, key, key64)
        && str::from_utf8(key.as_bytes()).is_ok()
    {
        let mut again = String::new();
        for byte in key.as_bytes() {
            write!(again, "%{byte:02x}").expect("text grows");
        }
        let parsed = names::bucket_and_key(bucket.as_str(), Some(&again), None);
        assert!(parsed.is_ok_and(|parsed| parsed == (bucket, key)), "{again}");
    }
    true
}

fn targets() -> Vec<Vec<u8>> {
    texts(&[
        "/healthz",
        "/v1/cluster/convergence",
        "/v1/buckets/users?limit=5&cursor=AQ",
        "/v1/kv/users/a/b%2Fc%00?type=multi&consistency=local",
        "/v1/kv/users?key64=_w",
        "/v1/kv/users/k?path=/a/b~1c&contains=m%C3%BC&limit=10",
        "/v1/kv/users/k?member_prefix=a+b&limit=10&cursor=AQID",
        "/v1/kv/users?prefix=a&start64=_w&end=b&delimiter=/&reverse=true&values=true&limit=9",
        "/v1/inspect/users/k",
        "http://127.0.0.1:8080/v1/kv/users/k",
    ])
}

/// Checks `Host` and `Origin`, one on each line, for a node that listens on loopback.
fn host(bytes: &[u8]) -> bool {
    let mut lines = bytes.splitn(2, |byte| *byte == b'\n');
    let mut request = Request::builder().uri("/v1/kv/b/k");
    for (name, line) in [HOST, ORIGIN].into_iter().zip(&mut lines) {
        let Ok(value) = HeaderValue::from_bytes(line) else { return false };
        request = request.header(name, value);
    }
    let (parts, ()) = request.body(()).expect("it is valid").into_parts();
    let client = ([127, 0, 0, 1], 1).into();
    let entrance = Entrance::Client(Arrival { client, is_loopback: true, has_certified_name: false });
    let is_listed = |origin: &str| origin == "https://example.org";
    let accepted =
        guard::check_host(&parts).is_ok() && guard::check_origin(&parts, entrance, is_listed).is_ok();
    if accepted {
        let host = String::from_utf8_lossy(parts.headers[HOST].as_bytes()).to_ascii_lowercase();
        let is_this_machine = |name: &str| {
            let name = name.trim_matches(['[', ']']).trim_end_matches('.');
            name == "localhost" || name.parse().is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback())
        };
        // A client may leave out the brackets, as in `::1:7480`. No DNS name looks like that.
        let before_port = host.rsplit_once(':').map(|(name, _)| name);
        assert!(is_this_machine(&host) || before_port.is_some_and(is_this_machine), "{host:?} is let in");
        let origin = parts.headers.get(ORIGIN);
        let allowed = ["https://example.org".to_owned(), format!("http://{host}"), format!("https://{host}")];
        let is_allowed = |origin: &HeaderValue| {
            allowed.iter().any(|text| text.as_bytes().eq_ignore_ascii_case(origin.as_bytes()))
        };
        assert!(origin.is_none_or(is_allowed), "{origin:?} is let in");
    }
    accepted
}

fn hosts() -> Vec<Vec<u8>> {
    texts(&[
        "localhost",
        "LocalHost.:8080",
        "127.0.0.1:80",
        "[::1]:80\nhttps://example.org",
        "127.9.8.7",
        "localhost:7480\nhttp://localhost:7480",
    ])
}

/// Parses a path. Each path has exactly one JSON Pointer.
fn path(bytes: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(bytes) else { return false };
    let Ok(path) = pointer(text) else { return false };
    assert_eq!(pointer_text(&path), text);
    true
}

fn paths() -> Vec<Vec<u8>> {
    texts(&["", "/a", "/address/city", "/a~1b/~0/ü"])
}

/// Parses operations, and a merge patch. They keep to the limits.
fn ops(bytes: &[u8]) -> bool {
    if let Ok(patch) = operations::patch(None, bytes) {
        is_within(&Path::default(), &patch);
    }
    let Ok((write, _)) = operations::parse(bytes, None) else { return false };
    match &write {
        Write::Map(fields) => {
            assert!(fields.len() <= OPERATIONS_MAX);
            fields.iter().for_each(|FieldWrite { path, write, .. }| is_within(path, write));
        }
        write => is_within(&Path::default(), write),
    }
    true
}

fn is_within(path: &Path, write: &Write) {
    assert!(Path::new(path.fields().to_vec()).is_ok(), "{path:?}");
    let members = |op: &SetOp| match op {
        SetOp::Add(members) | SetOp::Remove(members) => members.len(),
        SetOp::Clear => 1,
    };
    let count = match write {
        Write::Counter(ops) => ops.len(),
        Write::Set(ops) => ops.iter().map(members).sum(),
        Write::Flag(ops) => ops.len(),
        Write::Sorted(_) | Write::List(_) | Write::Stream(_) | Write::Distinct { .. } | Write::Json(_) => {
            write.size()
        }
        Write::Observe(numbers) => numbers.len(),
        Write::Put { value, .. } => usize::from(serde_json::from_slice::<IgnoredAny>(value).is_ok()),
        Write::Map(_) => panic!("fields are written one by one"),
        Write::Delete | Write::Touch => 1,
    };
    assert!((1..=OPERATIONS_MAX).contains(&count), "{count} operations in {write:?}");
}

fn some_ops() -> Vec<Vec<u8>> {
    let id = ItemId::imported(None, 7).expect("an id");
    texts(&[
        r#"{"op":"increment","by":-5}"#,
        r#"{"op":"reset"}"#,
        r#"{"op":"add","members":["a","ü\n"]}"#,
        r#"{"op":"remove","members":["a"]}"#,
        r#"{"op":"clear"}"#,
        r#"{"ops":[{"op":"enable"},{"op":"disable"}]}"#,
        r#"{"op":"observe","value":-17}"#,
        r#"{"op":"set","value":{"a":[1,2.5e3,null,"x"]}}"#,
        r#"{"ops":[{"op":"set","path":["a","b"],"value":true,"type":"multi"},{"op":"remove","path":["old"]}]}"#,
        r#"{"op":"increment","path":["visits"]}"#,
        r#"{"ops":[{"op":"expire","ttl":"1h30m"},{"op":"persist"}]}"#,
        r#"{"op":"score","member":"a","value":"-inf","keep":"highest"}"#,
        r#"{"ops":[{"op":"increment","member":"a","by":1.5},{"op":"remove","member":"b"}]}"#,
        r#"{"ops":[{"op":"push","value":"a","content_type":"a/b"},{"op":"trim","length":9}]}"#,
        r#"{"op":"pop","end":"back"}"#,
        &format!(r#"{{"op":"insert","after":"{id}","value":1}}"#),
        &format!(r#"{{"op":"replace","id":"{id}","value":1}}"#),
        r#"{"ops":[{"op":"append","id":"5-1","fields":{"a":"b"}},{"op":"remove","id":"1-0"}]}"#,
        &format!(r#"{{"op":"restore","type":"list","value":[{{"id":"{id}","value":1}}]}}"#),
        r#"{"op":"restore","type":"stream","value":{"entries":[{"id":"1-1","fields":{"a":"b"}}]}}"#,
        r#"{"op":"restore","type":"distinct","value":{"registers":"SFlMTAEAAAAAAAAAAAAAAIR//g=="}}"#,
        r#"{"ops":[{"op":"merge","value":{"a":{"b":null}}},{"op":"push","path":["c"],"value":[]}]}"#,
        r#"{"op":"increment","type":"json","path":["a"],"by":1.5e-2}"#,
    ])
}

/// Parses a batch. It keeps to the limits.
fn batch(bytes: &[u8]) -> bool {
    let Ok(batch) = batch::parse::parse(bytes) else { return false };
    let writes = batch.operations.iter().flatten().filter_map(|operation| operation.write.as_ref());
    assert!(
        batch.operations.len() <= OPERATIONS_MAX && writes.map(Write::size).sum::<usize>() <= OPERATIONS_MAX
    );
    batch.operations.iter().all(Result::is_ok)
}

fn batches() -> Vec<Vec<u8>> {
    texts(&[
        r#"{"ops":[{"bucket":"b","key":"k","put":{"a":[1]}},{"bucket":"b","key":"k","get":true}],"atomic":false}"#,
        r#"{"atomic":true,"ops":[{"bucket":"b","key64":"_w","type":"multi","put":"a","context":"x"}]}"#,
        r#"{"ops":[{"bucket":"b","key":"k","content_type":"image/png","put":{"base64":"/w=="}}]}"#,
        r#"{"ops":[{"bucket":"b","key":"k","path":["a"],"op":"increment","by":5},{"bucket":"b","key":"k","delete":true}]}"#,
        r#"{"ops":[{"bucket":"b","key":"k","get":true,"path":"/a","limit":10}]}"#,
    ])
}

/// Parses the JSON of a request for strong keys or leases.
fn strong_body(bytes: &[u8]) -> bool {
    let ttl_ms = strong::leases::ttl_ms(bytes).inspect(|ms| assert!(LEASE_TTL_MS.contains(ms)));
    ttl_ms.is_ok()
        | strong::operation::of_post(bytes, None).is_ok()
        | str::from_utf8(bytes).is_ok_and(|text| strong::operation::of_transaction(text).is_ok())
}

fn strong_bodies() -> Vec<Vec<u8>> {
    texts(&[
        r#"{"ttl":"10s"}"#,
        r#"{"op":"push","value":{"base64":"/w=="},"content_type":"a/b"}"#,
        r#"{"op":"release"}"#,
        r#"{"bucket":"strong.b","key":"k","put":[1],"if_none_match":"*","lease":9}"#,
        r#"{"bucket":"strong.b","key64":"_w","get":true,"if_match":17}"#,
    ])
}

/// Parses a policy. It survives being written again.
fn policy(bytes: &[u8]) -> bool {
    let Ok(policy) = buckets::parse(bytes) else { return false };
    let defaults = policy.defaults.iter().map(|(operation, named)| (*operation, named.as_str()));
    let defaults: serde_json::Map<String, serde_json::Value> =
        defaults.map(|(operation, named)| (operation.to_owned(), named.into())).collect();
    let mut again = serde_json::json!({ "defaults": defaults });
    if let Some(ttl) = policy.ttl {
        again["ttl"] = format!("{}ms", ttl.ms()).into();
    }
    let again = again.to_string();
    assert!(buckets::parse(again.as_bytes()).is_ok_and(|read| read == policy), "{again}");
    true
}

fn policies() -> Vec<Vec<u8>> {
    texts(&[
        "{}",
        r#"{"defaults":{}}"#,
        r#"{"ttl":"30m"}"#,
        r#"{"defaults":{"put":"multi","observe":"min"}}"#,
        r#"{"defaults":{"put":"register","increment":"counter","add":"set","remove":"set","clear":"set","enable":"flag","disable":"flag","observe":"max"}}"#,
    ])
}
