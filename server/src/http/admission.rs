//! The token of a request, the right that its route needs, and its line in the logs.

use super::answer::{Answer, ApiError};
use super::exchange::{Entrance, Exchange};
use super::route::{Resource, RestoreAction};
use super::routes::watch;
use crate::auth::audit::{self, AUDIT, REQUEST, loggable};
use crate::auth::{Caller, Right};
use crate::planted::planted;
use hyper::header::{AUTHORIZATION, HeaderMap};
use hyper::{Method, StatusCode};
use meridian_api::error::Code;
use meridian_core::base::logged_path::loggable_path;
use std::net::SocketAddr;
use std::time::Instant;

/// The requirement of a route. The service checks each call too; the check here refuses a request
/// before its body is read.
enum Requirement {
    /// The route is open to everybody.
    Nothing,
    /// Any valid token, if the node requires one.
    AnyToken,
    /// Rights for the keys that the request names, which only the service knows.
    Keys,
    /// One right.
    Right(Right<'static>),
}

/// Returns the requirement of a route. It has no default, so a new route must declare one.
fn requirement(resource: &Resource<'_>, method: &Method) -> Requirement {
    match resource {
        Resource::Health | Resource::Ready | Resource::OpenApi => Requirement::Nothing,
        Resource::Limits | Resource::Unknown => Requirement::AnyToken,
        Resource::Kv(..)
        | Resource::Contents
        | Resource::Delete(_)
        | Resource::Batch
        | Resource::Backup(_)
        | Resource::LastBackup
        | Resource::Leases(_)
        | Resource::Inspect(..)
        | Resource::Watch(_)
        | Resource::Ticket(_) => Requirement::Keys,
        Resource::Bucket(_) if matches!(*method, Method::GET | Method::HEAD) => Requirement::Keys,
        Resource::Metrics
        | Resource::Cluster
        | Resource::Load
        | Resource::Convergence
        | Resource::Placements => Requirement::Right(Right::Monitor),
        Resource::Links | Resource::Leaders | Resource::Queues
            if matches!(*method, Method::GET | Method::HEAD) =>
        {
            Requirement::Right(Right::Monitor)
        }
        Resource::Restore(RestoreAction::Token) => Requirement::Right(Right::Admin),
        Resource::Bucket(_) | Resource::Buckets | Resource::Links | Resource::Restore(_) => {
            Requirement::Right(Right::Operate)
        }
        // These are answered 405.
        Resource::Member(..)
        | Resource::Recover
        | Resource::EnableStrong
        | Resource::Leaders
        | Resource::Queues
        | Resource::AcceptLoss
        | Resource::DeletePlacement(_)
        | Resource::Plan(_)
            if method != Method::POST =>
        {
            Requirement::AnyToken
        }
        Resource::Member(..)
        | Resource::Recover
        | Resource::EnableStrong
        | Resource::Leaders
        | Resource::Queues
        | Resource::AcceptLoss
        | Resource::DeletePlacement(_)
        | Resource::Plan(_)
        | Resource::Tokens
        | Resource::Token(_) => Requirement::Right(Right::Admin),
    }
}

/// Identifies a client by its token or ticket, and checks the requirement of the route.
pub(super) fn admit(exchange: &mut Exchange<'_>, resource: &Resource<'_>) -> Result<(), ApiError> {
    let access = &exchange.service.access;
    let requirement = requirement(resource, &exchange.parts.method);
    match requirement {
        Requirement::Nothing => return Ok(()),
        // Scrapers and proxies send credentials of their own to these routes.
        Requirement::AnyToken | Requirement::Right(Right::Monitor) if !access.is_required() => return Ok(()),
        _ => {}
    }
    if matches!(exchange.caller, Caller::Anonymous) {
        let by_ticket = match resource {
            Resource::Watch(bucket) => watch::redeem_ticket(exchange, bucket)?,
            _ => None,
        };
        exchange.caller = match by_ticket {
            Some(caller) => caller,
            None => access.authenticate(bearer(&exchange.parts.headers)?)?,
        };
    }
    if let Requirement::Right(right) = requirement {
        exchange.caller.may(right)?;
    }
    Ok(())
}

/// Returns the secret in `Authorization`.
fn bearer(headers: &HeaderMap) -> Result<Option<&[u8]>, ApiError> {
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let Some(value) = values.next() else { return Ok(None) };
    let secret = secret(value.as_bytes()).filter(|_| values.next().is_none());
    let detail = "invalid credentials: send one `Authorization: Bearer TOKEN`";
    secret.map(Some).ok_or_else(|| ApiError::new(Code::Unauthorized, detail))
}

/// Returns the secret in the value of that header. The case of the scheme does not matter (RFC
/// 9110, 11.1).
pub(super) fn secret(value: &[u8]) -> Option<&[u8]> {
    const SCHEME: &[u8] = b"bearer ";
    let (scheme, secret) = value.split_at_checked(SCHEME.len())?;
    scheme.eq_ignore_ascii_case(SCHEME).then(|| secret.trim_ascii())
}

/// Logs a request.
pub(super) fn log(exchange: &Exchange<'_>, path: &str, result: &Result<Answer, ApiError>, began: Instant) {
    let client = match exchange.entrance {
        Entrance::Client(arrival) => Some(arrival.client),
        Entrance::AdminSocket => None,
    };
    let Exchange { caller, parts, .. } = exchange;
    let logged = Logged { client, caller, method: &parts.method, path };
    logged.log(result.as_ref().map(Answer::status), began);
}

/// A client's request, as the logs show it.
pub(super) struct Logged<'a> {
    /// `None` on the administration socket.
    pub(super) client: Option<SocketAddr>,
    pub(super) caller: &'a Caller,
    pub(super) method: &'a Method,
    pub(super) path: &'a str,
}

impl Logged<'_> {
    /// Adds the request to the request log, and to the audit log if access was refused.
    pub(super) fn log(&self, result: Result<StatusCode, &ApiError>, began: Instant) {
        let client = self.client.map(tracing::field::display);
        let caller = self.caller;
        let method = || loggable(self.method.as_str());
        let path = || loggable(loggable_path(self.path, planted()));
        let status = result.map_or_else(|error| error.problem.status, |status| status.as_u16());
        if let (Err(error), 401 | 403 | 429) = (result, status)
            && let Some(skipped) = audit::count_refusal()
        {
            let reason = loggable(&error.problem.detail);
            tracing::warn!(target: AUDIT, %caller, client, method = method(), path = path(), status, reason, skipped, "refused");
        }
        let micros = || began.elapsed().as_micros() as u64;
        tracing::info!(target: REQUEST, %caller, client, method = method(), path = path(), status, micros = micros(), "answered");
    }
}
