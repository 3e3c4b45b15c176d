//! From a request to its answer: checks of its head, and the function that serves its path.

use super::answer::{self, Answer, ApiError, no_content, with_body};
use super::app::App;
use super::parameters::Parameters;
use super::route::{self, Resource};
use super::shards::{SHARDS, ShardSet};
use super::{batch, body, buckets, cluster, forward, guard, inspect, kv, members, placement, shards, watch};
use crate::metrics;
use hyper::body::{Body as _, Incoming};
use hyper::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, CONNECTION, EXPECT, HeaderName, HeaderValue, ORIGIN, VARY,
};
use hyper::http::request::Parts;
use hyper::{Method, Request, StatusCode};
use meridian_api::batch::BATCH;
use meridian_api::error::Code;
use meridian_api::header;
use meridian_api::kv::WATCH_ROOT;
use std::time::Instant;

const SERVED_BY: HeaderName = HeaderName::from_static(header::SERVED_BY);
const ACCESS_CONTROL_REQUEST_METHOD: HeaderName = HeaderName::from_static("access-control-request-method");
const TEXT: &str = "text/plain; charset=utf-8";
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Paths that version 1 of the API has for features that do not exist yet.
const RESERVED_PATHS: [&str; 2] = ["/v1/leases", "/openapi.json"];

/// Answers a request, which comes from a client or was forwarded by a peer.
pub(super) async fn answer(app: &App, request: Request<Incoming>, is_forwarded: bool) -> Answer {
    let began = Instant::now();
    let (mut parts, mut body) = request.into_parts();
    // From a client it is an unknown header, which is refused.
    if is_forwarded && let Some(shards) = ShardSet::of(&parts.headers) {
        parts.headers.remove(SHARDS);
        parts.extensions.insert(shards);
    }
    let mut answer = checked(app, &parts, &mut body, is_forwarded).await.unwrap_or_else(Answer::from);
    let path = parts.uri.path();
    let is_kv = path.starts_with("/v1/kv/");
    if is_kv || path.starts_with("/v1/inspect/") || path.starts_with(WATCH_ROOT) {
        answer::set_harmless(&mut answer);
    }
    app.metrics.request(&parts.method, answer.status());
    if is_kv || path == BATCH {
        // The answer of another node has the header already.
        answer.headers_mut().entry(SERVED_BY).or_insert_with(|| app.served_by.clone());
    }
    if is_kv {
        let is_read = matches!(parts.method, Method::GET | Method::HEAD);
        let seconds = if is_read { &app.metrics.read_seconds } else { &app.metrics.write_seconds };
        seconds.record(began.elapsed().as_secs_f64());
    }
    if !body.is_end_stream() && !answer.headers().contains_key(CONNECTION) {
        // A client that is refused while it waits for `100 Continue` does not send the body.
        let is_unsent = parts.headers.contains_key(EXPECT) && !answer.status().is_success();
        if is_unsent || !body::drain(&mut body).await {
            answer::set_closing(&mut answer);
        }
    }
    answer
}

/// Answers a request whose head is valid.
async fn checked(
    app: &App,
    parts: &Parts,
    body: &mut Incoming,
    is_forwarded: bool,
) -> Result<Answer, ApiError> {
    guard::check_size(parts)?;
    if !is_forwarded {
        guard::check_host(parts, app.limits.loopback, &app.limits.cors_origins)?;
    }
    let mut answer = respond(app, parts, body, is_forwarded).await.unwrap_or_else(Answer::from);
    share_with_origin(parts, &mut answer);
    Ok(answer)
}

async fn respond(
    app: &App,
    parts: &Parts,
    body: &mut Incoming,
    is_forwarded: bool,
) -> Result<Answer, ApiError> {
    let is_preflight = parts.method == Method::OPTIONS
        && parts.headers.contains_key(ORIGIN)
        && parts.headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD);
    if is_preflight {
        return Ok(no_content());
    }
    let resource = route::resource(parts.uri.path());
    if let Resource::Kv(bucket, _)
    | Resource::Inspect(bucket, _)
    | Resource::Watch(bucket)
    | Resource::Bucket(bucket) = resource
    {
        super::names::check_reserved(app, bucket)?;
    }
    guard::check_headers(&resource, &parts.method, &parts.headers)?;
    if let Some(nodes) = shards::destination(app, parts, &resource).await {
        if is_forwarded {
            // The other node has an old cluster map.
            return Err(ApiError::new(Code::NotReady, "this node does not serve this data: use another one"));
        }
        // Without the box, the answers to all other requests would take more memory.
        return Box::pin(forward::forward(app, parts, body, nodes)).await;
    }
    match resource {
        Resource::Kv(bucket, key) => {
            check_filled(app)?;
            kv::respond(app, parts, bucket, key, body).await
        }
        Resource::Batch => {
            check_filled(app)?;
            // Without the box, the answers to all other requests would take more memory.
            Box::pin(batch::respond(app, parts, body)).await
        }
        Resource::Watch(bucket) => {
            check_filled(app)?;
            Box::pin(watch::respond(app, parts, bucket)).await
        }
        Resource::Buckets => {
            check_filled(app)?;
            buckets::list(app, parts).await
        }
        Resource::Bucket(bucket) => {
            check_filled(app)?;
            buckets::respond(app, parts, bucket, body).await
        }
        Resource::Inspect(bucket, key) => inspect::respond(app, parts, bucket, key).await,
        Resource::Convergence => cluster::convergence(app, parts).await,
        Resource::Links => cluster::set_links(app, parts, body).await,
        Resource::Cluster => {
            check_plain_get(parts)?;
            Ok(cluster::status(app).await)
        }
        Resource::Member(name, action) => members::change(app, parts, name, action, body).await,
        Resource::Recover => members::recover(app, parts, body).await,
        Resource::Plan(action) => placement::respond(app, parts, action, body).await,
        Resource::Health => {
            check_plain_get(parts)?;
            Ok(with_body(StatusCode::OK, TEXT, "ok\n"))
        }
        Resource::Ready => {
            check_plain_get(parts)?;
            check_ready(app)?;
            Ok(with_body(StatusCode::OK, TEXT, "ready\n"))
        }
        Resource::Metrics => {
            check_plain_get(parts)?;
            Ok(with_body(StatusCode::OK, PROMETHEUS, metrics(app)))
        }
        Resource::Unknown => Err(unknown_path(parts.uri.path())),
    }
}

/// Returns all metrics as text. Those that count replicas are computed now, not after each write.
fn metrics(app: &App) -> String {
    let published = app.node.published();
    app.metrics.quarantined.set(published.replicas.out_of_service().count() as f64);
    app.metrics.range_tombstones.set(published.replicas.range_tombstones() as f64);
    app.metrics.render()
        + &metrics::of_links(&app.peers.own_status().links)
        + &metrics::of_paths(&app.peers.paths())
}

/// Creates the error for a path that does not exist, or not yet.
fn unknown_path(path: &str) -> ApiError {
    if path == "/" {
        let detail = "this version has no dashboard: GET /v1/cluster shows the state of the cluster";
        return ApiError::new(Code::NotAvailable, detail);
    }
    let detail = "unknown path: keys are under /v1/kv/{bucket}/{key}";
    let is_reserved = |reserved: &&str| {
        path.strip_prefix(*reserved).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let name = RESERVED_PATHS.into_iter().find(is_reserved).unwrap_or(path);
    ApiError::unknown(Code::PathNotFound, &RESERVED_PATHS, name, detail)
}

/// Checks that the node serves or forwards requests.
fn check_ready(app: &App) -> Result<(), ApiError> {
    if !app.state.is_serving() {
        Err(ApiError::new(Code::NotReady, "the node is stopping: use another node"))
    } else if app.node.is_disk_hanging() {
        Err(ApiError::new(Code::NotReady, "the disk does not answer: use another node"))
    } else if !app.forwards() {
        check_filled(app)
    } else if app.data_nodes().is_empty() {
        Err(ApiError::new(Code::NotReady, forward::NO_DATA_NODE))
    } else {
        Ok(())
    }
}

/// Refuses requests while the node fetches the cluster's data.
fn check_filled(app: &App) -> Result<(), ApiError> {
    if app.peers.is_filling() {
        let detail = "the node is still fetching the cluster's data: try again later, or use another node";
        return Err(ApiError::new(Code::NotReady, detail));
    }
    Ok(())
}

/// Checks a request for a page that takes GET and HEAD, and no parameters.
fn check_plain_get(parts: &Parts) -> Result<(), ApiError> {
    if !matches!(parts.method, Method::GET | Method::HEAD) {
        return Err(ApiError::method("GET, HEAD"));
    }
    Parameters::parse(parts.uri.query(), &[]).map(drop)
}

/// Lets a web page read the answer. Requests of pages that may not use this node have been refused.
fn share_with_origin(parts: &Parts, answer: &mut Answer) {
    let Some(origin) = parts.headers.get(ORIGIN) else { return };
    let headers = answer.headers_mut();
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
    headers.insert(VARY, HeaderValue::from_static("origin"));
    let exposed = "etag, meridian-context, meridian-type, meridian-siblings, meridian-hidden, \
                   meridian-expires-in, meridian-consistency, meridian-staleness, meridian-session, \
                   meridian-served-by, meridian-duplicate, preference-applied";
    headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(exposed));
    headers.insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("GET, HEAD, PUT, POST, DELETE"));
    headers.insert(
        ACCESS_CONTROL_ALLOW_HEADERS,
        HeaderValue::from_static(
            "content-type, idempotency-key, if-none-match, meridian-context, meridian-session, prefer",
        ),
    );
}
