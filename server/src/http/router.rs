//! From a request to its answer: checks of its head, and the function that serves its path.

use super::answer::{self, Answer, ApiError, no_content, with_body};
use super::app::App;
use super::consistency::SERVED_BY;
use super::exchange::{Entrance, Exchange};
use super::parameters;
use super::route::{self, Resource};
use super::routes::{
    backup, batch, buckets, cluster, contents, dashboard, inspect, kv, openapi, strong, tokens, watch,
};
use super::{admission, body, guard, names, proxies, timing};
use crate::service::Service;
use hyper::body::{Body as _, Incoming};
use hyper::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, CONNECTION, EXPECT, HeaderName, HeaderValue, ORIGIN, VARY,
};
use hyper::http::request::Parts;
use hyper::{Method, Request, StatusCode, Version};
use meridian_api::batch::BATCH;
use meridian_api::error::Code;
use meridian_api::kv::{CONTENTS, DELETE_ROOT, WATCH_ROOT};
use meridian_api::strong::LEASES;
use percent_encoding::percent_decode_str;
use std::borrow::Cow;
use std::time::Instant;

const ACCESS_CONTROL_REQUEST_METHOD: HeaderName = HeaderName::from_static("access-control-request-method");
const TEXT: &str = "text/plain; charset=utf-8";
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Answers a request.
pub(super) async fn answer(app: &App, request: Request<Incoming>, entrance: Entrance) -> Answer {
    let began = Instant::now();
    let (parts, mut body) = request.into_parts();
    let mut exchange = Exchange::new(app, &parts, entrance);
    let (result, is_shared) = match check_head(app, &parts, entrance) {
        Ok(()) if dashboard::has(parts.uri.path()) => (dashboard::respond(&exchange), false),
        Ok(()) => (respond(&mut exchange, &mut body).await, true),
        Err(error) => (Err(error), false),
    };
    let logged = names::path_with_key(&parts.uri);
    admission::log(&exchange, &logged, &result, began);
    let mut answer = result.unwrap_or_else(|error| watch::refuse(&exchange, error));
    if is_shared {
        share_with_origin(&parts, &mut answer);
    }
    let metrics = &app.service.metrics;
    let path = parts.uri.path();
    let is_kv = path.starts_with("/v1/kv/");
    if is_kv || path.starts_with("/v1/inspect/") || path.starts_with(WATCH_ROOT) {
        answer::set_harmless(&mut answer);
    }
    metrics.request(&parts.method, answer.status(), route::is_probe(path));
    if is_kv || path == BATCH || path == CONTENTS || path.starts_with(LEASES) || path.starts_with(DELETE_ROOT)
    {
        // The answer of another node has the header already.
        answer.headers_mut().entry(SERVED_BY).or_insert_with(|| app.served_by.clone());
        proxies::fit_head(&parts, &mut answer);
    }
    let may_wait = parameters::has(parts.uri.query(), "wait");
    timing::count(&metrics.load, &exchange.caller, &parts.method, &logged, may_wait, began.elapsed());
    if !body.is_end_stream() && parts.version == Version::HTTP_2 {
        Box::pin(body::linger(&mut body)).await;
    } else if !body.is_end_stream() && !answer.headers().contains_key(CONNECTION) {
        // A client that is refused while it waits for `100 Continue` does not send the body.
        let is_unsent = parts.headers.contains_key(EXPECT) && !answer.status().is_success();
        if is_unsent || !body::drain(&mut body).await {
            answer::set_closing(&mut answer);
        }
    }
    answer
}

fn check_head(app: &App, parts: &Parts, entrance: Entrance) -> Result<(), ApiError> {
    guard::check_size(parts)?;
    // A page that rebinds its name to this machine has no token.
    let is_guarded = entrance.needs_loopback_host() && !app.service.access.is_required();
    if is_guarded {
        guard::check_host(parts)?;
    }
    // Browsers send `Origin` for a module, also behind a proxy that changes `Host`.
    if !dashboard::has(parts.uri.path()) {
        guard::check_origin(parts, entrance, |origin| app.limits.lists_origin(origin))?;
    }
    Ok(())
}

async fn respond(exchange: &mut Exchange<'_>, body: &mut Incoming) -> Result<Answer, ApiError> {
    let Exchange { service, parts, .. } = *exchange;
    let is_preflight = parts.method == Method::OPTIONS
        && parts.headers.contains_key(ORIGIN)
        && parts.headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD);
    if is_preflight {
        return Ok(no_content());
    }
    let resource = route::resource(parts.uri.path());
    admission::admit(exchange, &resource)?;
    let is_strong = is_strong(service, &resource)?;
    guard::check_headers(&resource, is_strong, &parts.method, &parts.headers)?;
    // Without the boxes, requests for keys would take more memory.
    match resource {
        Resource::Kv(bucket, key) if is_strong => {
            Box::pin(strong::keys::respond(exchange, bucket, key, body)).await
        }
        Resource::Watch(bucket) if is_strong => Box::pin(strong::watch::respond(exchange, bucket)).await,
        Resource::Leases(id) => Box::pin(strong::leases::respond(exchange, id, body)).await,
        Resource::Kv(bucket, key) => kv::respond(exchange, bucket, key, body).await,
        Resource::Contents => Box::pin(contents::list(exchange)).await,
        Resource::Delete(bucket) => Box::pin(contents::delete(exchange, bucket, body)).await,
        Resource::Batch => Box::pin(batch::respond(exchange, body)).await,
        Resource::Watch(bucket) => Box::pin(watch::respond(exchange, bucket)).await,
        Resource::Ticket(bucket) => watch::issue_ticket(exchange, bucket),
        Resource::Tokens => Box::pin(tokens::respond(exchange, body)).await,
        Resource::Token(name) => Box::pin(tokens::revoke(exchange, name)).await,
        Resource::Buckets => Box::pin(buckets::list(exchange)).await,
        Resource::Bucket(bucket) => Box::pin(buckets::respond(exchange, bucket, body)).await,
        Resource::Inspect(bucket, key) => inspect::respond(exchange, bucket, key).await,
        Resource::Backup(part) => Box::pin(backup::respond(exchange, part)).await,
        Resource::LastBackup => backup::note_last(exchange),
        Resource::Restore(action) => Box::pin(backup::restore(exchange, action, body)).await,
        Resource::Convergence => cluster::convergence(exchange).await,
        Resource::Load => Box::pin(cluster::load(exchange)).await,
        Resource::Links => cluster::links(exchange, body).await,
        Resource::Cluster => cluster::status(exchange).await,
        Resource::Member(name, action) => cluster::change_member(exchange, name, action, body).await,
        Resource::Recover => Box::pin(cluster::recover(exchange, body)).await,
        Resource::EnableStrong => Box::pin(cluster::enable_strong(exchange, body)).await,
        Resource::Leaders => Box::pin(cluster::leaders(exchange, body)).await,
        Resource::Queues => Box::pin(cluster::queues(exchange, body)).await,
        Resource::Placements => Box::pin(cluster::placements(exchange)).await,
        Resource::DeletePlacement(name) => Box::pin(cluster::delete_placement(exchange, name, body)).await,
        Resource::AcceptLoss => cluster::accept_loss(exchange, body).await,
        Resource::Plan(action) => Box::pin(cluster::plan(exchange, action, body)).await,
        Resource::OpenApi => openapi::respond(exchange),
        Resource::Limits => {
            exchange.check_plain_get()?;
            Ok(answer::json(&Box::pin(service.write_limits()).await))
        }
        Resource::Health => {
            exchange.check_plain_get()?;
            Ok(with_body(StatusCode::OK, TEXT, "ok\n"))
        }
        Resource::Ready => {
            exchange.check_plain_get()?;
            service.check_caught_up()?;
            Ok(with_body(StatusCode::OK, TEXT, "ready\n"))
        }
        Resource::Metrics => {
            exchange.check_plain_get()?;
            Ok(with_body(StatusCode::OK, PROMETHEUS, service.metrics_text(&exchange.caller)?))
        }
        Resource::Unknown => {
            Err(ApiError::new(Code::PathNotFound, "unknown path: keys are under /v1/kv/{bucket}/{key}"))
        }
    }
}

/// True if a resource is in a bucket with strong keys.
///
/// # Errors
/// 400 if they are not enabled, or have no such resource.
fn is_strong(service: &Service, resource: &Resource<'_>) -> Result<bool, ApiError> {
    let name = |bucket| Cow::from(percent_decode_str(bucket));
    match *resource {
        Resource::Kv(bucket, _) | Resource::Watch(bucket) | Resource::Ticket(bucket) => {
            return Ok(service.is_strong(&name(bucket))?);
        }
        Resource::Inspect(bucket, _) => {
            service.check_merging(&name(bucket), "inspection: read with `?stale=true`")?;
        }
        Resource::Bucket(bucket) => service.check_merging(&name(bucket), "policies")?,
        _ => {}
    }
    Ok(false)
}

/// Lets a web page read the answer. Requests of pages that may not use this node have been refused.
fn share_with_origin(parts: &Parts, answer: &mut Answer) {
    let Some(origin) = parts.headers.get(ORIGIN) else { return };
    let headers = answer.headers_mut();
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
    headers.insert(VARY, HeaderValue::from_static("origin"));
    let exposed = "etag, meridian-context, meridian-type, meridian-siblings, meridian-hidden, \
                   meridian-expires-in, meridian-consistency, meridian-staleness, meridian-session, \
                   meridian-served-by, meridian-duplicate, meridian-pin, meridian-revision, \
                   preference-applied, retry-after, www-authenticate";
    headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(exposed));
    headers.insert(
        ACCESS_CONTROL_ALLOW_METHODS,
        HeaderValue::from_static("GET, HEAD, PUT, POST, PATCH, DELETE"),
    );
    headers.insert(
        ACCESS_CONTROL_ALLOW_HEADERS,
        HeaderValue::from_static(
            "authorization, content-type, idempotency-key, if-match, if-none-match, last-event-id, \
             meridian-context, meridian-pin, meridian-session, prefer",
        ),
    );
}
