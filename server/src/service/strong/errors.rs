//! The codes of the errors of strong calls.

use crate::service::error::ServiceError;
use meridian_api::error::Code;
use meridian_core::strong::StrongError;

impl From<StrongError> for ServiceError {
    fn from(error: StrongError) -> Self {
        let code = match error {
            StrongError::NotEnabled => Code::NotAvailable,
            StrongError::NoMajority => Code::NoMajority,
            StrongError::OutcomeUnknown => Code::OutcomeUnknown,
            StrongError::Overloaded => Code::Overloaded,
            StrongError::Full => Code::StrongFull,
            StrongError::DiskFull => Code::DiskFull,
            StrongError::ConditionFailed(_) => Code::ConditionFailed,
            StrongError::LeaseNotFound => Code::LeaseNotFound,
            StrongError::NotOwner => Code::Forbidden,
            StrongError::LeaseFull => Code::TooManyOperations,
            StrongError::LeaseTtl | StrongError::KeyRepeated(_) | StrongError::ItemName => Code::BodyInvalid,
            StrongError::RevisionTooHigh => Code::InvalidParameter,
            StrongError::ItemMissing => Code::KeyNotFound,
            StrongError::NotAnItem => Code::WrongType,
            StrongError::QueueNameTooLong => Code::KeyTooLong,
            StrongError::AnswerTooLarge => Code::RequestTooLarge,
            StrongError::KeyExpired => Code::IdempotencyExpired,
            StrongError::KeyAhead => Code::IdempotencyKeyInvalid,
            StrongError::KeyReused => Code::IdempotencyMismatch,
        };
        ServiceError::new(code, error.to_string())
    }
}

/// Returns the error for a watch whose cursor the history does not have.
pub(super) fn cursor_lost() -> ServiceError {
    let detail = "the history of the strong keys does not have this revision: begin again with `since=start`";
    ServiceError::new(Code::CursorTooOld, detail)
}

/// Returns the error for a node whose copy must not answer clients.
pub(super) fn no_copy() -> ServiceError {
    let detail = "this node has no usable copy of the strong keys: try again, or use another node";
    ServiceError::new(Code::NotReady, detail)
}
