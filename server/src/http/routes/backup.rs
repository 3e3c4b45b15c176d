//! `/v1/backup` and `/v1/restore`: the parts of a backup, and what a restore needs beside writes.

use crate::auth::audit::Act;
use crate::auth::{Caller, Right};
use crate::http::answer::{self, Answer, ApiError, Patience};
use crate::http::exchange::Exchange;
use crate::http::parameters::{Parameters, invalid};
use crate::http::route::RestoreAction;
use crate::http::{body, consistency, names};
use crate::saved::line::ExportLine;
use crate::saved::position::PartPosition;
use crate::saved::vector::{PREFER, PREFER_VECTOR};
use crate::service::backup::STALL_TIME_MAX;
use crate::service::reply::{Feed, FeedEvent};
use crate::service::request::CallOptions;
use crate::service::strong::StrongOptions;
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use hyper::Method;
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use meridian_api::backup::{Raised, SHARD_PART, Settled};
use meridian_api::error::Code;
use meridian_api::input;
use meridian_api::placements::NO_PLACEMENT;
use std::task::{Poll, ready};
use std::time::Duration;
use tokio::time::timeout;

/// Maximum bytes of a stored token. A longer one is refused.
const TOKEN_BYTES_MAX: usize = 64 << 10;
/// The bytes and the time from which a part is sent as a stream.
const SMALL_PART: (usize, Duration) = (64 << 10, Duration::from_millis(100));

/// Answers with the names of the parts, or with the lines of one.
pub(in crate::http) async fn respond(
    exchange: &Exchange<'_>,
    name: Option<&str>,
) -> Result<Answer, ApiError> {
    let Exchange { service, caller, parts, .. } = exchange;
    let Some(name) = name else {
        exchange.check_get()?;
        let placement = match exchange.parameters(&["placement"])?.text("placement")? {
            None => service.check_whole_backup(caller).map(|()| None)?,
            Some(text) if input::word(&text) == NO_PLACEMENT => None,
            Some(text) => Some(names::placement(&text)?),
        };
        return Ok(answer::json(&service.backup_parts(caller, placement)?));
    };
    if parts.method != Method::GET {
        return Err(ApiError::method("GET"));
    }
    let mut parameters = exchange.parameters(&["since", "consistency", "timeout"])?;
    let no_position = || invalid("`since` must be the `position` in the first line of an earlier answer");
    let since = parameters.text("since")?.map(|text| PartPosition::parse(&text).ok_or_else(no_position));
    let (since, options) = (since.transpose()?, options(&mut parameters)?);
    let unknown = || ApiError::new(Code::PathNotFound, "unknown part: GET /v1/backup lists them");
    let part = service.backup_part(name).ok_or_else(unknown)?;
    let is_increment = since.is_some();
    let wants_vector = is_increment || parts.headers.get(PREFER).is_some_and(|value| value == PREFER_VECTOR);
    let mut feed = service.backup(caller, options, part, wants_vector, since).await?;
    // An increment has its line for the policies. One for each shard in each minute would flood the
    // log.
    if !is_increment || !name.starts_with(SHARD_PART) {
        feed = audited(feed, Act::begin_owned(Caller::clone(caller), "back up", name.into()));
    }
    let pieces = feed.map(|event| Bytes::from(lines(event))).boxed();
    let mut answer = if is_increment { answer_with(pieces).await } else { answer::events(pieces.map(Ok)) };
    answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/jsonl"));
    // The client reads nothing while it uploads what it has.
    answer.extensions_mut().insert(Patience(STALL_TIME_MAX));
    answer::set_harmless(&mut answer);
    Ok(answer)
}

/// Returns the answer with some lines. A stream ends its connection, and an increment would open
/// one for each shard. So a small part is sent at once.
async fn answer_with(mut pieces: BoxStream<'static, Bytes>) -> Answer {
    let mut first = Vec::new();
    let collect = async {
        while let Some(piece) = pieces.next().await {
            first.extend_from_slice(&piece);
            if first.len() >= SMALL_PART.0 {
                return false;
            }
        }
        true
    };
    if timeout(SMALL_PART.1, collect).await == Ok(true) {
        return answer::uncached(first.into());
    }
    answer::events(stream::iter([first.into()]).chain(pieces).map(Ok))
}

/// Ends an act with the last event of a part.
fn audited(mut feed: Feed, act: Act<'static>) -> Feed {
    let mut act = Some(act);
    let next = stream::poll_fn(move |context| {
        let event = ready!(feed.poll_next_unpin(context));
        let error = match &event {
            Some(FeedEvent::Lines(_)) => return Poll::Ready(event),
            // The detail of an error may name a key.
            Some(FeedEvent::End(error)) => Some(error.problem.code),
            Some(_) => Some(Code::Internal),
            None => None,
        };
        if let Some(act) = act.take() {
            act.end(error);
        }
        Poll::Ready(event)
    });
    next.boxed()
}

fn lines(event: FeedEvent) -> Vec<u8> {
    let detail = match event {
        FeedEvent::Lines(lines) => return lines,
        FeedEvent::End(error) => error.problem.detail,
        _ => "another node has sent an unexpected event".into(),
    };
    let line = serde_json::to_string(&ExportLine { error: Some(detail), ..ExportLine::default() });
    (line.expect("a line is plain data") + "\n").into()
}

/// Takes note of a schedule of backups, and of its newest one.
pub(in crate::http) fn note_last(exchange: &Exchange<'_>) -> Result<Answer, ApiError> {
    if exchange.parts.method != Method::PUT {
        return Err(ApiError::method("PUT"));
    }
    let mut parameters = exchange.parameters(&["every", "age", "place"])?;
    let place = parameters.text("place")?.unwrap_or_default();
    let every =
        parameters.duration("every", None)?.ok_or_else(|| invalid("`every` must be a time, like 1h"))?;
    exchange.service.note_backup(&exchange.caller, &place, every, parameters.duration("age", None)?)?;
    Ok(answer::no_content())
}

/// Answers a request of a restore.
pub(in crate::http) async fn restore(
    exchange: &Exchange<'_>,
    action: RestoreAction,
    body: &mut Incoming,
) -> Result<Answer, ApiError> {
    let Exchange { app, service, caller, parts, .. } = exchange;
    if parts.method != Method::POST {
        return Err(ApiError::method("POST"));
    }
    Ok(match action {
        RestoreAction::Settle => {
            let mut reply = Settled::default();
            let mut parameters = exchange.parameters(&["placement", "consistency", "timeout"])?;
            let placement = parameters.text("placement")?.as_deref().map(names::placement).transpose()?;
            let options = options(&mut parameters)?;
            caller.may(Right::Operate)?;
            // Every restore settles before and after its writes, which look like any others.
            let subject = placement.map(|name| format!("@{name}")).unwrap_or_default();
            let act = Act::begin(caller, "restore", &subject);
            let settled = service.settle(caller, options, placement).await;
            act.end(match &settled {
                Ok(true) => None,
                Ok(false) => Some("the nodes are still catching up"),
                Err(error) => Some(error.problem.code.as_str()),
            });
            reply.settled = settled?;
            answer::json(&reply)
        }
        RestoreAction::Raise => {
            let mut parameters = exchange.parameters(&["above", "timeout"])?;
            let saved = parameters.text("above")?.and_then(|text| text.parse().ok());
            let saved = saved.ok_or_else(|| invalid("`above` must be the revision of the backup"))?;
            let timeout = consistency::take(&mut parameters)?.timeout;
            let mut reply = Raised::default();
            reply.revision = service
                .raise_revision(caller, StrongOptions { timeout, ..Default::default() }, saved)
                .await?;
            answer::json(&reply)
        }
        RestoreAction::Redis => {
            exchange.parameters(&[])?;
            caller.may(Right::Operate)?;
            let act = Act::begin(caller, "open Redis databases", "");
            let opened = service.open_databases().await;
            act.end(opened.as_ref().err().map(|error| &error.problem.detail));
            opened?;
            answer::no_content()
        }
        RestoreAction::Token => {
            exchange.parameters(&[])?;
            let (stored, _share) = body::read(app, body, TOKEN_BYTES_MAX, Code::RequestTooLarge).await?;
            answer::json(&service.access.restore(caller, &stored).await?)
        }
    })
}

fn options(parameters: &mut Parameters) -> Result<CallOptions, ApiError> {
    Ok(CallOptions { consistency: consistency::take(parameters)?, ..CallOptions::default() })
}
