//! The parameters and headers that requests for strong keys share.

use crate::http::answer::{ApiError, CONTEXT};
use crate::http::exchange::Exchange;
use crate::http::parameters::{Parameters, invalid};
use crate::http::routes::kv::request::PART_PARAMETERS;
use crate::http::routes::kv::waiting;
use crate::http::{consistency, idempotency, names};
use crate::service::error::ServiceError;
use crate::service::strong::StrongOptions;
use hyper::header::{HeaderMap, HeaderName, IF_MATCH, IF_NONE_MATCH};
use meridian_api::error::Code;
use meridian_api::strong::revision_of;
use meridian_core::causal::cell::Type;
use meridian_core::strong::{LeaseId, Precondition};
use std::sync::LazyLock;

/// The parameters that [`check_register`] refuses.
pub(super) static MERGING_ONLY: LazyLock<Vec<&str>> =
    LazyLock::new(|| [&["ttl", "initial_ttl"][..], &PART_PARAMETERS].concat());

/// Takes the options out of a request. Any level is accepted, because `strong` meets them all.
pub(super) fn take(exchange: &Exchange<'_>, parameters: &mut Parameters) -> Result<StrongOptions, ApiError> {
    let Exchange { service, parts, .. } = exchange;
    if parts.headers.contains_key(CONTEXT) {
        return Err(no_contexts());
    }
    let consistency = consistency::take(parameters)?;
    let is_stale = parameters.flag("stale")?;
    if is_stale && consistency.staleness_max.is_some() {
        return Err(ApiError::new(Code::NotAvailable, "a stale read has no maximum age: leave out `stale`"));
    }
    if consistency.timeout.is_zero() && !is_stale {
        return Err(invalid(
            "`timeout` must be more than 0: a strong request needs the time to reach a majority",
        ));
    }
    let wait = waiting::take(parameters)?.unwrap_or_default();
    if parts.method.is_safe() && !wait.is_zero() {
        return Err(invalid("a read of a strong key cannot wait: use a watch"));
    }
    let rule = service.node.membership().version().keys;
    let key = if parts.method.is_safe() { None } else { idempotency::key(rule, parts)? };
    Ok(StrongOptions { key, timeout: consistency.timeout, wait, is_stale })
}

/// Refuses the parameters of a key that only merging keys have.
pub(super) fn check_register(parameters: &mut Parameters) -> Result<(), ApiError> {
    if parameters.bytes("ttl").or(parameters.bytes("initial_ttl")).is_some() {
        return Err(no_expiry());
    }
    // A register accepts it, and has no use for it.
    parameters.flag("overwrite")?;
    let named = parameters.text("type")?.map(|name| names::key_type(&name)).transpose()?;
    if named.is_some_and(|named| named != Type::Register)
        || MERGING_ONLY.iter().any(|name| parameters.bytes(name).is_some())
    {
        return Err(only_registers());
    }
    Ok(())
}

/// Takes the parameter `lease`.
pub(super) fn lease(parameters: &mut Parameters) -> Result<Option<LeaseId>, ApiError> {
    parameters.text("lease")?.map(|text| lease_id(&text)).transpose()
}

/// Parses the id of a lease.
pub(super) fn lease_id(text: &str) -> Result<LeaseId, ApiError> {
    number(text).map(LeaseId).ok_or_else(|| invalid("invalid lease: use the number from POST /v1/leases"))
}

/// Parses a number that has only digits.
pub(super) fn number(text: &str) -> Option<u64> {
    text.parse().ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_digit()))
}

/// Returns the condition in the headers. `If-None-Match` is no condition of a read.
pub(super) fn header_precondition(headers: &HeaderMap, is_read: bool) -> Result<Precondition, ApiError> {
    let text = |name: HeaderName| {
        let mut values = headers.get_all(&name).iter();
        match (values.next(), values.next()) {
            (_, Some(_)) => Err(invalid(format!("the header {name} is given twice"))),
            (value, None) => Ok(value.map(|value| value.to_str().unwrap_or_default())),
        }
    };
    precondition(text(IF_MATCH)?, if is_read { None } else { text(IF_NONE_MATCH)? })
}

/// Parses a condition.
pub(in crate::http) fn precondition(
    if_match: Option<&str>,
    if_none_match: Option<&str>,
) -> Result<Precondition, ApiError> {
    match (if_match, if_none_match) {
        (None, None) => Ok(Precondition::None),
        (Some("*"), None) => Ok(Precondition::Exists),
        (Some(tag), None) => revision_of(tag)
            .or_else(|| number(tag))
            .map(Precondition::Revision)
            .ok_or_else(|| invalid("If-Match must be `*` or one revision, like \"17\"")),
        (None, Some("*")) => Ok(Precondition::Absent),
        (None, Some(_)) => Err(invalid("If-None-Match must be `*` here: use If-Match for a revision")),
        (Some(_), Some(_)) => Err(invalid("use If-Match or If-None-Match, not both")),
    }
}

/// Returns the error for a condition that is false.
pub(super) fn condition_failed(precondition: Precondition) -> ServiceError {
    let detail = match precondition {
        Precondition::Absent => "the key exists".into(),
        Precondition::Exists => "the key does not exist".into(),
        Precondition::Revision(revision) => {
            format!("the key does not exist or is no longer at revision {revision}")
        }
        Precondition::None => "the condition is false".into(),
    };
    ServiceError::new(Code::ConditionFailed, detail)
}

pub(super) fn no_contexts() -> ApiError {
    ApiError::new(Code::NotAvailable, "strong keys do not support contexts: use If-Match with the ETag")
}

pub(super) fn no_expiry() -> ApiError {
    ApiError::new(Code::NotAvailable, "strong keys do not support a time to live: use a lease")
}

pub(super) fn only_registers() -> ApiError {
    let detail =
        "a strong key is a register: it supports GET, PUT, DELETE, `set`, `push`, `take` and `release`";
    ApiError::new(Code::WrongType, detail)
}
