//! `/v1/buckets` and `/v1/buckets/{bucket}`: policies. A bucket's policy names the types of new
//! keys, and their time to live, where a request does not.
//!
//! A policy is stored as a key in a system bucket, and replicated like any other key. It is
//! validated here, because every node relies on it once it is stored.

use crate::auth::audit::Act;
use crate::http::answer::{self, Answer, ApiError, no_content, set_local};
use crate::http::exchange::Exchange;
use crate::http::json_fields::JsonFields;
use crate::http::parameters::{LIMIT_USUAL, text_of, time_to_live};
use crate::http::{body, names};
use crate::service::error::ServiceError;
use crate::service::request::{CallOptions, ListCall, ReadCall, WriteCall};
use hyper::Method;
use hyper::body::Incoming;
use meridian_api::error::Code;
use meridian_api::{input, ttl};
use meridian_core::base::name::Bucket;
use meridian_core::causal::cell::Type;
use meridian_core::query::listing::{Entry, ListedValue, Query};
use meridian_core::types::Refusal;
use meridian_core::types::policy::{self, OPERATIONS, Policy};
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;
use std::time::Duration;

/// Maximum size of a bucket's policy, in bytes. A longer one is 413 `request_too_large`.
const POLICY_BYTES_MAX: usize = 64 << 10;
/// The listing that its cursors are valid for.
const LISTING: &[u8] = b"policies";

// -- one bucket -----------------------------------------------------------------------------------

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Policy"))]
pub(super) struct PolicyView<'a> {
    bucket: &'a str,
    /// Left out in lists: they have declared policies only.
    #[serde(skip_serializing_if = "Option::is_none")]
    declared: Option<bool>,
    #[cfg_attr(test, schemars(schema_with = "schema::defaults"))]
    defaults: Defaults<'a>,
    /// Time to live of the bucket's keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl: Option<String>,
}

fn policy_view<'a>(bucket: &'a str, declared: Option<bool>, policy: &'a Policy) -> PolicyView<'a> {
    let ttl = policy.ttl.map(|ttl| ttl::format(Duration::from_millis(ttl.ms())));
    PolicyView { bucket, declared, defaults: Defaults(policy), ttl }
}

struct Defaults<'a>(&'a Policy);

impl Serialize for Defaults<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.collect_map(self.0.defaults.iter().map(|(operation, named)| (operation, named.as_str())))
    }
}

/// Answers a request for the policy of a bucket.
pub(in crate::http) async fn respond(
    exchange: &Exchange<'_>,
    bucket: &str,
    body: &mut Incoming,
) -> Result<Answer, ApiError> {
    let Exchange { app, service, caller, parts, .. } = exchange;
    if !matches!(parts.method, Method::GET | Method::HEAD | Method::PUT | Method::DELETE) {
        return Err(ApiError::method("GET, HEAD, PUT, DELETE"));
    }
    exchange.parameters(&[])?;
    let bucket = names::bucket(bucket)?;
    let mut answer = match parts.method {
        Method::PUT => {
            service.expect_write(caller, &Bucket::policies(), &policy::key_of(&bucket), false)?;
            let (body, _share) = body::read(app, body, POLICY_BYTES_MAX, Code::RequestTooLarge).await?;
            let policy = parse(&body)?;
            // A node of 0.2.0 would create keys of other types in the bucket.
            let is_new =
                policy.defaults.iter().any(|(_, default)| matches!(default, Type::Json | Type::Bounded));
            if is_new && !service.node.membership().version().has_format(11) {
                return Err(ServiceError::from(Refusal::NotSwitched("this default type")).into());
            }
            change(exchange, &bucket, Some(&policy)).await?
        }
        Method::DELETE => change(exchange, &bucket, None).await?,
        _ => read(exchange, &bucket).await?,
    };
    set_local(&mut answer);
    Ok(answer)
}

/// Sets or deletes a policy, with a line in the audit log.
async fn change(
    exchange: &Exchange<'_>,
    bucket: &Bucket,
    policy: Option<&Policy>,
) -> Result<Answer, ApiError> {
    let view = policy.map(|policy| policy_view(bucket.as_str(), None, policy));
    let (action, subject) = match view {
        Some(view) => ("set policy", serde_json::to_string(&view).expect("a policy is plain data")),
        None => ("delete policy", bucket.as_str().into()),
    };
    let act = Act::begin(&exchange.caller, action, &subject);
    let call = WriteCall::policy(bucket, policy);
    let served = exchange.service.write(&exchange.caller, CallOptions::default(), call).await;
    let result = served.and_then(|served| served.result);
    act.end(result.as_ref().err().map(|error| &error.problem.detail));
    result?;
    Ok(no_content())
}

async fn read(exchange: &Exchange<'_>, bucket: &Bucket) -> Result<Answer, ApiError> {
    let options = CallOptions::default();
    let call = ReadCall::policy(bucket);
    let found = exchange.service.read(&exchange.caller, options, &call).await?.result?.found.read.value;
    let policy = found.as_ref().map(Policy::of).unwrap_or_default();
    Ok(answer::json(&policy_view(bucket.as_str(), Some(found.is_some()), &policy)))
}

// -- all declared policies ------------------------------------------------------------------------

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct PolicyPage<'a> {
    buckets: Vec<PolicyView<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

/// Answers a request for a page of the declared policies.
pub(in crate::http) async fn list(exchange: &Exchange<'_>) -> Result<Answer, ApiError> {
    let Exchange { service, caller, .. } = exchange;
    exchange.check_get()?;
    let mut parameters = exchange.parameters(&["limit", "cursor"])?;
    let limit = parameters.limit()?.unwrap_or(LIMIT_USUAL);
    let mut query = Query { limit, values: true, ..Query::default() };
    if let Some(cursor) = parameters.cursor() {
        let position = service.tokens.open_cursor(&Bucket::policies(), LISTING, &cursor);
        query.after = Some(position?);
    }
    let options = CallOptions::default();
    let call = ListCall { bucket: Bucket::policies(), query };
    let page = service.list(caller, options, &call).await?.result?;
    let found: Vec<(String, Policy)> = page.entries.iter().filter_map(named_policy).collect();
    let buckets = found.iter().map(|(bucket, policy)| policy_view(bucket, None, policy)).collect();
    let next = page.next.map(|next| service.tokens.cursor(&Bucket::policies(), LISTING, &next));
    let mut answer = answer::json(&PolicyPage { buckets, next });
    set_local(&mut answer);
    Ok(answer)
}

/// Returns the name of a bucket and its policy, from an entry of the system bucket.
fn named_policy(entry: &Entry) -> Option<(String, Policy)> {
    let Entry::Key(listed) = entry else { return None };
    let policy = match &listed.value {
        ListedValue::Value(value) => Policy::of(value),
        ListedValue::Nothing | ListedValue::PageRequired => Policy::default(),
    };
    Some((String::from_utf8_lossy(listed.key.as_bytes()).into_owned(), policy))
}

// -- policies as JSON -----------------------------------------------------------------------------

/// Parses a policy.
///
/// # Errors
/// 400 if it is not valid.
pub(in crate::http) fn parse(body: &[u8]) -> Result<Policy, ApiError> {
    let text = input::text(body).map_err(|cause| invalid(format!("a policy must be JSON, and {cause}")))?;
    let mut policy = Policy::default();
    for (name, value) in fields(text)? {
        match &name[..] {
            "defaults" => policy.defaults = defaults(value.get())?,
            "ttl" => policy.ttl = Some(time_to_live("ttl", &text_of(value)).map_err(invalid)?),
            _ => {
                let detail = format!("unknown field `{name}`: a policy has only `defaults` and `ttl`");
                return Err(ApiError::unknown(Code::BodyInvalid, &["consistency", "strong"], &name, detail));
            }
        }
    }
    Ok(policy)
}

fn defaults(text: &str) -> Result<Vec<(&'static str, Type)>, ApiError> {
    let mut defaults = Vec::new();
    for (name, value) in fields(text)? {
        let Some((operation, types)) = OPERATIONS.iter().find(|(known, _)| *known == name) else {
            let known = OPERATIONS.map(|(known, _)| known).join(", ");
            return Err(invalid(format!("unknown operation `{name}`: use one of {known}")));
        };
        let named: String = serde_json::from_str(value.get())
            .map_err(|_| invalid(format!("the default type for `{operation}` must be a string")))?;
        let Some(default) = types.iter().copied().find(|known| known.as_str() == input::word(&named)) else {
            let types = types.iter().copied().map(Type::as_str).collect::<Vec<_>>().join(" or ");
            let detail = format!("`{operation}` cannot create the type `{named}`: use {types}");
            return Err(ApiError::unknown(Code::BodyInvalid, &names::RESERVED_TYPES, &named, detail));
        };
        defaults.push((*operation, default));
    }
    defaults.sort_unstable();
    Ok(defaults)
}

fn invalid(detail: impl Into<String>) -> ApiError {
    ApiError::new(Code::BodyInvalid, detail)
}

/// Returns the fields of a JSON object.
fn fields(text: &str) -> Result<Vec<(String, &RawValue)>, ApiError> {
    let fields = serde_json::from_str(text).map(|JsonFields(fields)| fields);
    fields.map_err(|error| {
        invalid(format!("invalid policy: {error} (example: {{\"defaults\":{{\"put\":\"multi\"}}}})"))
    })
}

#[cfg(test)]
pub(super) mod schema;

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_core::base::expiry::Ttl;

    #[test]
    fn policies_are_parsed() {
        let of = |body: &str| parse(body.as_bytes()).expect(body).defaults;
        assert_eq!(of("{}"), []);
        assert_eq!(of(r#" {"defaults": {}} "#), []);
        let both = r#"{"defaults":{"put":"multi","observe":"min"}}"#;
        assert_eq!(of(both), [("observe", Type::Min), ("put", Type::Multi)]);
        let ttl = parse(br#"{"ttl":"30m"}"#).expect("it is valid").ttl;
        assert_eq!(ttl.map(Ttl::ms), Some(1_800_000));
        for (operation, types) in OPERATIONS {
            for named in types {
                let body = format!(r#"{{"defaults":{{"{operation}":"{}"}}}}"#, named.as_str());
                assert_eq!(of(&body), [(operation, *named)]);
            }
        }
    }

    #[test]
    fn an_invalid_policy_is_refused_with_the_reason() {
        let refused = |body: &str| {
            let problem = parse(body.as_bytes()).expect_err(body).problem;
            (problem.code, problem.detail)
        };
        for (body, word) in [
            ("", "example"),
            ("{", "example"),
            ("[]", "object"),
            ("5", "object"),
            (r#"["put"]"#, "object"),
            (r#"{"defaults":5}"#, "object"),
            (r#"{"defaults":null}"#, "object"),
            (r#"{"defaults":["put"]}"#, "object"),
            (r#"{} x"#, "trailing"),
            (r#"{"default":{}}"#, "unknown field"),
            (r#"{"ttl":null}"#, "30m"),
            (r#"{"ttl":"1M"}"#, "months"),
            (r#"{"ttl":"0s"}"#, "1ms"),
            (r#"{"defaults":{"explode":"set"}}"#, "put, increment, add"),
            (r#"{"defaults":{"reset":"counter"}}"#, "put, increment, add"),
            (r#"{"defaults":{"put":5}}"#, "must be a string"),
            (r#"{"defaults":{"put":null}}"#, "must be a string"),
            (r#"{"defaults":{"put":"mop"}}"#, "register or multi"),
            (r#"{"defaults":{"put":"set"}}"#, "register or multi"),
            (r#"{"defaults":{"observe":"counter"}}"#, "max or min"),
            (r#"{"defaults":{"put":"multi","put":"register"}}"#, "twice"),
            (r#"{"defaults":{},"defaults":{}}"#, "twice"),
        ] {
            let (code, detail) = refused(body);
            assert_eq!(code, Code::BodyInvalid, "{body}");
            assert!(detail.contains(word), "{body}: {detail}");
        }
    }
}
