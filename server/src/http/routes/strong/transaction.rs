//! Transactions: atomic batches of strong keys.

use super::render::{self, long_json, unexpected};
use super::{operation, options};
use crate::http::answer::{Answer, ApiError};
use crate::http::consistency;
use crate::http::exchange::Exchange;
use crate::http::routes::batch::parse::Batch;
use crate::http::routes::kv::read::raw;
use crate::service::error::ServiceError;
use meridian_api::error::Code;
use meridian_api::strong::{Pushed, TransactionResult, TransactionResults};
use meridian_api::value::Embedded;
use meridian_core::strong::{KeyOutcome, Revision, StrongError, StrongReply, StrongRequest};

/// Answers an atomic batch with a strong key.
pub(in crate::http) async fn respond(exchange: &Exchange<'_>, batch: Batch<'_>) -> Result<Answer, ApiError> {
    let options = options::take(exchange, &mut exchange.parameters(&consistency::PARAMETERS)?)?;
    let Batch { texts, strong, operations: as_merging, .. } = batch;
    let mut operations = Vec::with_capacity(texts.len());
    for ((position, text), as_merging) in texts.into_iter().enumerate().zip(as_merging) {
        let operation = if strong.binary_search(&position).is_ok() {
            operation::of_transaction(text.get())
        } else {
            let detail = "a transaction has only strong keys: send merging keys in another batch";
            match as_merging {
                Err(error) if error.problem.code != Code::ConditionNeedsStrong => Err(error),
                _ => Err(ApiError::new(Code::SpansShards, detail)),
            }
        };
        operations.push(operation.map_err(|error| ServiceError::from(error.problem).at_operation(position))?);
    }
    let preconditions: Vec<_> = operations.iter().map(|operation| operation.precondition).collect();
    render::call(exchange, options, StrongRequest::Transaction(operations), |reply, revision| match reply {
        Ok(StrongReply::Outcomes(outcomes)) => {
            let results = outcomes.into_iter().map(|outcome| result(outcome, revision));
            long_json(
                exchange.service,
                &TransactionResults::new(revision, results.collect::<Result<_, _>>()?),
            )
        }
        Ok(_) => Err(unexpected()),
        Err(StrongError::ConditionFailed(position)) => {
            let precondition = preconditions.get(position).ok_or_else(unexpected)?;
            Err(options::condition_failed(*precondition).at_operation(position).into())
        }
        Err(error @ StrongError::KeyRepeated(position)) => {
            Err(ServiceError::from(error).at_operation(position).into())
        }
        Err(error) => Err(error.into()),
    })
    .await
}

fn result(outcome: KeyOutcome, revision: Revision) -> Result<TransactionResult, ApiError> {
    let mut result = TransactionResult::new(200);
    match outcome {
        KeyOutcome::Found(entry) => {
            let content_type = entry.value.content_type.as_str();
            result.key_type = Some("register".into());
            result.value = Some(raw(&Embedded::of(Some(content_type), &entry.value.bytes)));
            result.content_type = Some(content_type.into());
            result.revision = Some(entry.revision);
            result.created = Some(entry.created);
            result.lease = entry.lease.map(|lease| lease.0);
        }
        KeyOutcome::Missing => {
            result.status = 404;
            result.code = Some(Code::KeyNotFound.to_string());
        }
        KeyOutcome::Done => result.status = 204,
        KeyOutcome::Pushed(item) => result.value = Some(raw(&Pushed::new(item.as_bytes(), revision))),
        KeyOutcome::Taken(..) => return Err(unexpected()),
    }
    Ok(result)
}
