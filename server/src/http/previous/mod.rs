//! The adapter for peers of protocol 2, which take the client's HTTP request in place of a typed
//! call. It is used until the version switch. The service still checks and routes each call.
//!
//! Each function returns `None` if the call is left to the service. The first release that does not
//! run beside protocol 2 can delete this module.

mod relay;
mod replies;

pub(super) use relay::take_shards;

use super::answer::{self, Answer, ApiError};
use super::consistency;
use super::exchange::Exchange;
use crate::service::error::ServiceError;
use crate::service::remote::Attempt;
use crate::service::reply::{Feed, ListReply, Served};
use crate::service::request::{BatchCall, CallOptions, ListCall, ServiceCall, ShardSet, WatchCall};
use crate::service::routing::{AskHere, AskPeer, PartAnswers, Route};
use bytes::Bytes;
use futures_util::FutureExt as _;
use hyper::Response;
use meridian_api::batch::{BATCH, BatchResults, OperationResult};

/// Returns the answer of another node, if one node answers all of a call.
pub(super) async fn forward(
    exchange: &Exchange<'_>,
    options: &CallOptions,
    call: &impl ServiceCall,
    body: &Bytes,
) -> Result<Option<Answer>, ApiError> {
    if exchange.is_switched {
        return Ok(None);
    }
    let Route::Forward(nodes) = exchange.service.route(&exchange.caller, options, call).await? else {
        return Ok(None);
    };
    let is_complete: fn(&Response<Bytes>) -> bool = if exchange.parts.uri.path() == BATCH {
        |answer| {
            batch_results(answer).is_ok_and(|results| results.iter().all(|result| result.outcome.is_none()))
        }
    } else {
        |answer| answer.status().is_success()
    };
    let ask = |attempt| relay::ask(exchange, attempt, None, body.clone()).boxed();
    let served = Box::pin(exchange.service.forward(options, nodes, &ask, is_complete)).await;
    Ok(Some(consistency::render(served, |answer| Ok(answer.map(answer::complete)))))
}

/// Returns the page of a divided listing, whose cursors are valid for `range`.
pub(super) async fn list(
    exchange: &Exchange<'_>,
    options: &CallOptions,
    call: &ListCall,
    range: &[u8],
) -> Result<Option<Served<ListReply>>, ApiError> {
    if !is_divided(exchange, options, call).await? {
        return Ok(None);
    }
    let service = exchange.service;
    let open = |cursor: &str| service.tokens.open_cursor(&call.bucket, range, cursor.as_bytes()).ok();
    let page = |answer| replies::page(&answer, &open).ok_or_else(|| relay::error(&answer, true));
    let peer: &AskPeer<'_, _> = &|attempt, shards| {
        relay::ask(exchange, attempt, Some(shards), Bytes::new()).map(|part| part.and_then(page)).boxed()
    };
    Ok(Some(service.list_divided(options, call, peer).await?))
}

/// Returns the results of a divided batch. Each node gets all of it, and answers for some shards.
/// `known` returns the results of invalid operations, and `None` for those of the call.
pub(super) async fn batch<'a>(
    exchange: &'a Exchange<'_>,
    options: &'a CallOptions,
    call: &BatchCall,
    body: &'a Bytes,
    known: impl FnOnce() -> Vec<Option<OperationResult>>,
    here: &AskHere<'a, Vec<OperationResult>>,
) -> Result<Option<Served<Vec<OperationResult>>>, ApiError> {
    if !is_divided(exchange, options, call).await? {
        return Ok(None);
    }
    let service = exchange.service;
    let peer: &AskPeer<'a, _> = &move |attempt, shards| {
        let part = relay::ask(exchange, attempt, Some(shards), body.clone());
        part.map(|part| part.and_then(|answer| batch_results(&answer))).boxed()
    };
    let shards: Vec<_> = call.operations.iter().map(|op| service.shard_of(&op.bucket, &op.key)).collect();
    let wanted = shards.iter().copied().collect();
    let PartAnswers { parts, session } = service.ask_all(options, wanted, false, here, peer).await;
    let mut results = known();
    for ((position, result), shard) in
        results.iter_mut().enumerate().filter(|(_, known)| known.is_none()).zip(shards)
    {
        let (_, part) =
            parts.iter().find(|(shards, _)| shards.contains(&shard)).expect("each shard has a part");
        *result = match &part.result {
            Ok(results) => results.get(position).cloned(),
            Err(error) => Some((*error.problem).clone().into()),
        };
    }
    drop(parts);
    let unanswered = || (*ServiceError::unanswered(false).problem).into();
    let results: Vec<_> = results.into_iter().map(|result| result.unwrap_or_else(unanswered)).collect();
    let bytes = results.iter().filter_map(|result| result.value.as_ref()).map(|value| value.get().len());
    let share =
        service.budget.take_for_answer(bytes.sum()).map_err(|error| ServiceError::from(error).applied())?;
    Ok(Some(Served { share, ..Served::new(Ok(results), Some(session)) }))
}

/// Returns the feed of a watch for which other nodes answer.
pub(super) async fn watch<'a>(
    exchange: &'a Exchange<'_>,
    options: &'a CallOptions,
    call: &'a WatchCall,
) -> Result<Option<Feed>, ApiError> {
    if exchange.is_switched {
        return Ok(None);
    }
    let service = exchange.service;
    let open = move |attempt: Attempt<'a>, shards: Option<ShardSet>| {
        let feed = move |events| {
            attempt.while_current(replies::feed(events, service.tokens.clone(), call.selection.clone()))
        };
        relay::events(exchange, attempt, shards)
            .map(move |events| Served::new(events.map(feed), None))
            .boxed()
    };
    Ok(match service.route(&exchange.caller, options, call).await? {
        Route::Here => None,
        Route::Forward(nodes) => {
            let served = service.forward(options, nodes, &move |attempt| open(attempt, None), |_| true).await;
            Some(service.merge_feeds(vec![served.result?]))
        }
        Route::Divided => Some(
            service.watch_divided(options, call, &move |attempt, shards| open(attempt, Some(shards))).await?,
        ),
    })
}

async fn is_divided(
    exchange: &Exchange<'_>,
    options: &CallOptions,
    call: &impl ServiceCall,
) -> Result<bool, ApiError> {
    Ok(!exchange.is_switched
        && matches!(exchange.service.route(&exchange.caller, options, call).await?, Route::Divided))
}

fn batch_results(answer: &Response<Bytes>) -> Result<Vec<OperationResult>, ServiceError> {
    let results = serde_json::from_slice(answer.body()).map(|BatchResults { results }| results);
    results.map_err(|_| relay::error(answer, false))
}
