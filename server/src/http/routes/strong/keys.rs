//! `/v1/kv/strong.…/{key…}`: one strong key, or one queue.

use super::render::{self, long_json, tagged, unexpected};
use super::{list, operation, options};
use crate::http::answer::{Answer, ApiError, KEY_TYPE, json, no_content, not_modified, with_body};
use crate::http::body::{self, POST_BYTES_MAX};
use crate::http::exchange::Exchange;
use crate::http::parameters::{self, Parameters, invalid};
use crate::http::routes::kv::read::is_known;
use crate::http::routes::kv::request::parameters_of;
use crate::http::routes::kv::write::{Preference, declared_type, guessed_type, preference, preferred};
use crate::http::{consistency, names};
use crate::net::budget::Share;
use crate::service::Service;
use crate::service::strong::StrongOptions;
use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::{Method, StatusCode};
use meridian_api::error::Code;
use meridian_api::kv::KEY64;
use meridian_api::strong::{Pushed, Taken, etag};
use meridian_api::value::Embedded;
use meridian_core::strong::{
    KeyAction, KeyOperation, KeyOutcome, LeaseId, Precondition, Revision, StrongEntry, StrongError,
    StrongReply, StrongRequest, StrongValue,
};

/// Answers a request for a key or a bucket.
pub(in crate::http) async fn respond(
    exchange: &Exchange<'_>,
    bucket: &str,
    key: Option<&str>,
    body: &mut Incoming,
) -> Result<Answer, ApiError> {
    let Exchange { caller, parts, .. } = exchange;
    if key.is_none() && !parameters::has(parts.uri.query(), KEY64) {
        exchange.check_get()?;
        return Box::pin(list::respond(exchange, bucket)).await;
    }
    let further: &[&str] = match parts.method {
        Method::PUT | Method::POST => &["lease", "wait"],
        Method::DELETE => &[],
        Method::PATCH => {
            return Err(ApiError::new(
                Code::NotAvailable,
                "PATCH is not supported for strong keys: use PUT with If-Match",
            ));
        }
        _ => &["stale"],
    };
    let known = [parameters_of(&parts.method)?, further].concat();
    let mut parameters =
        Parameters::of_listed(parameters::pairs(parts.uri.query()), &known, &options::MERGING_ONLY)?;
    let (bucket, key) = names::bucket_and_key(bucket, key, parameters.base64(KEY64)?)?;
    let options = options::take(exchange, &mut parameters)?;
    options::check_register(&mut parameters)?;
    let precondition = options::header_precondition(&parts.headers, parts.method.is_safe())?;
    if !parts.method.is_safe() {
        Service::expect_strong_write(caller, &bucket, key.as_bytes())?;
    }
    let (action, _share) = action(exchange, options::lease(&mut parameters)?, body).await?;
    check_combination(&action, precondition, &options)?;
    let is_put = matches!(action, KeyAction::Put { .. });
    let set = match &action {
        KeyAction::Put { value, .. } if parts.method == Method::POST => Some(value.clone()),
        _ => None,
    };
    let request = StrongRequest::Transaction(vec![KeyOperation { bucket, key, precondition, action }]);
    render::call(exchange, options, request, |reply, revision| {
        if let Err(StrongError::ConditionFailed(_)) = reply {
            return Err(options::condition_failed(precondition).into());
        }
        let StrongReply::Outcomes(mut outcomes) = reply? else { return Err(unexpected()) };
        match (outcomes.pop().ok_or_else(unexpected)?, set) {
            (KeyOutcome::Done, Some(value)) => Ok(tagged(set_answer(exchange, value)?, revision)),
            (KeyOutcome::Done, None) if is_put => Ok(tagged(no_content(), revision)),
            (outcome, _) => outcome_answer(exchange, options, outcome, revision),
        }
    })
    .await
}

/// Reads the body, and returns the action of the request.
async fn action(
    exchange: &Exchange<'_>,
    lease: Option<LeaseId>,
    body: &mut Incoming,
) -> Result<(KeyAction, Share), ApiError> {
    let Exchange { app, service, parts, .. } = exchange;
    Ok(match parts.method {
        Method::PUT => {
            let declared = declared_type(&parts.headers)?;
            let (body, share) =
                body::read(app, body, service.limits.value_bytes_max, Code::ValueTooLarge).await?;
            let content_type = declared.unwrap_or_else(|| guessed_type(&body));
            (KeyAction::Put { value: StrongValue { content_type, bytes: body.to_vec() }, lease }, share)
        }
        Method::POST => {
            let (body, share) = body::read(app, body, POST_BYTES_MAX, Code::RequestTooLarge).await?;
            (operation::of_post(&body, lease)?, share)
        }
        Method::DELETE => (KeyAction::Delete, Share::default()),
        _ => (KeyAction::Get, Share::default()),
    })
}

/// Refuses a condition or a wait that an action has no use for.
fn check_combination(
    action: &KeyAction,
    precondition: Precondition,
    options: &StrongOptions,
) -> Result<(), ApiError> {
    let has_condition = precondition != Precondition::None;
    let is_take = matches!(action, KeyAction::Take(_));
    if is_take && has_condition {
        return Err(invalid("`take` has no condition: leave out If-Match and If-None-Match"));
    }
    let can_wait = is_take || has_condition && matches!(action, KeyAction::Put { .. });
    if !options.wait.is_zero() && !can_wait {
        return Err(invalid("`wait` is only for a PUT with If-Match or If-None-Match, and for `take`"));
    }
    Ok(())
}

fn outcome_answer(
    exchange: &Exchange<'_>,
    options: StrongOptions,
    outcome: KeyOutcome,
    revision: Revision,
) -> Result<Answer, ApiError> {
    let Exchange { service, parts, .. } = exchange;
    Ok(match outcome {
        KeyOutcome::Found(entry) => {
            let is_known = is_known(&parts.headers, Some(&etag(entry.revision)));
            let mut answer =
                if is_known { typed(not_modified()) } else { value_answer(service, entry.value)? };
            consistency::set_staleness(&mut answer, (!options.is_stale).then_some(0));
            tagged(answer, entry.revision)
        }
        KeyOutcome::Missing if parts.method.is_safe() => {
            return Err(ApiError::new(Code::KeyNotFound, "the key does not exist: create it with PUT"));
        }
        KeyOutcome::Missing | KeyOutcome::Done => no_content(),
        KeyOutcome::Pushed(item) => json(&Pushed::new(item.as_bytes(), revision)),
        KeyOutcome::Taken(item, StrongEntry { value, revision, attempts, .. }) => {
            let content_type = value.content_type.as_str();
            let shown = Embedded::of(Some(content_type), &value.bytes);
            let taken =
                Taken::new(item.as_bytes(), shown, content_type, revision, attempts.unwrap_or_default());
            tagged(long_json(service, &taken)?, revision)
        }
    })
}

/// Answers a `set` with its value, unless the client prefers none.
fn set_answer(exchange: &Exchange<'_>, value: StrongValue) -> Result<Answer, ApiError> {
    Ok(match preference(&exchange.parts.headers) {
        Some(Preference::Minimal) => preferred(no_content(), "return=minimal"),
        Some(Preference::Representation) => {
            preferred(value_answer(exchange.service, value)?, "return=representation")
        }
        None => value_answer(exchange.service, value)?,
    })
}

fn value_answer(service: &Service, value: StrongValue) -> Result<Answer, ApiError> {
    Ok(typed(with_body(StatusCode::OK, value.content_type.as_str(), service.budget.count(value.bytes)?)))
}

fn typed(mut answer: Answer) -> Answer {
    answer.headers_mut().insert(KEY_TYPE, HeaderValue::from_static("register"));
    answer
}
