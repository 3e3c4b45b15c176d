//! The error of a call, with its code and outcome.

use crate::auth::Denial;
use crate::node::handle::RequestError;
use crate::token::BadToken;
use meridian_api::error::{Code, Outcome, Problem};
use meridian_core::base::name::NameError;
use meridian_core::types::Refusal;

/// The reason why a call has failed.
#[derive(Clone, Debug)]
pub(crate) struct ServiceError {
    pub(crate) problem: Box<Problem>,
}

impl ServiceError {
    /// Creates an error with the usual outcome of its code.
    pub(crate) fn new(code: Code, detail: impl Into<String>) -> Self {
        Box::new(Problem::new(code, detail)).into()
    }

    /// Reads the error of another node; `None` if it is not valid.
    pub(crate) fn from_json(json: &[u8]) -> Option<Self> {
        let problem: Box<Problem> = serde_json::from_slice(json).ok()?;
        (problem.status == problem.code.status()).then(|| problem.into())
    }

    /// Creates the error for a node that is stopping.
    pub(crate) fn stopping() -> Self {
        ServiceError::new(Code::NotReady, "the node is stopping: use another node")
    }

    /// Creates the error for a call that could not be sent to any data node.
    pub(crate) fn no_data_node() -> Self {
        let detail =
            "this node does not hold the data, and is not connected to a node that does: try again later";
        ServiceError::new(Code::NotReady, detail)
    }

    /// Creates the error for a call that was sent to a data node, and got no answer.
    pub(crate) fn unanswered(is_read: bool) -> Self {
        if is_read {
            return ServiceError::new(Code::NotReady, "no data node answers: try again later");
        }
        ServiceError::new(
            Code::OutcomeUnknown,
            "the data node has not answered, and the write may still appear: send it again only with its Idempotency-Key, and its pin if it has one",
        )
    }

    /// Creates the error for a repeat that only the node of the first attempt may apply.
    pub(super) fn first_unreached() -> Self {
        let detail = "another node has got this write before, and cannot be asked now: try again later";
        ServiceError::new(Code::OutcomeUnknown, detail)
    }

    /// Creates the error for a peer that has asked the wrong node.
    pub(super) fn not_served() -> Self {
        ServiceError::new(Code::NotReady, "this node does not serve this data: use another one")
    }

    /// True for [`ServiceError::not_served`], also from a peer. It has no code of its own between
    /// nodes, so its text must not change.
    pub(super) fn is_not_served(&self) -> bool {
        self.problem.code == Code::NotReady && self.problem.detail == Self::not_served().problem.detail
    }

    /// States which operation refuses an atomic batch.
    pub(crate) fn at_operation(mut self, position: usize) -> Self {
        self.problem.operation = Some(position);
        self.problem.detail = format!("ops[{position}]: {}", self.problem.detail);
        self
    }

    /// States that the request was applied although it is answered with an error.
    pub(crate) fn applied(mut self) -> Self {
        self.problem.outcome = Outcome::Applied;
        self.problem.retryable = false;
        self
    }
}

impl From<Box<Problem>> for ServiceError {
    fn from(problem: Box<Problem>) -> Self {
        ServiceError { problem }
    }
}

impl From<Denial> for ServiceError {
    fn from(denial: Denial) -> Self {
        ServiceError::new(denial.code, denial.detail)
    }
}

impl From<RequestError> for ServiceError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Full => ServiceError::new(
                Code::Overloaded,
                "too many requests are waiting: try again, or use another node",
            ),
            RequestError::Stopped => ServiceError::stopping(),
            RequestError::Unknown => {
                let detail = "the node stopped, or a majority has not confirmed its write to a queue database: read the \
                              key to see the outcome";
                ServiceError::new(Code::OutcomeUnknown, detail)
            }
        }
    }
}

impl From<Refusal> for ServiceError {
    fn from(refusal: Refusal) -> Self {
        let code = match &refusal {
            Refusal::TypeConflict { .. } => Code::TypeConflict,
            Refusal::WrongType { .. }
            | Refusal::TypeMisfit { .. }
            | Refusal::WrongValue(_)
            | Refusal::BoundedTakesNo(_) => Code::WrongType,
            Refusal::ValueTooLarge | Refusal::ArrayTooLong => Code::ValueTooLarge,
            Refusal::BatchTooLarge | Refusal::UnitTooLarge(_) | Refusal::DocumentWork => {
                Code::RequestTooLarge
            }
            Refusal::TooManyOperations | Refusal::TooManyCounters | Refusal::TooManyFields => {
                Code::TooManyOperations
            }
            Refusal::TooManySiblings | Refusal::SlotDivided | Refusal::ContextUnmet => Code::ContextTooOld,
            Refusal::StockBesideQueue => Code::SpansShards,
            Refusal::PlaceChanged => Code::ConditionFailed,
            Refusal::NotSwitched(_) => Code::NotAvailable,
            Refusal::CounterOverflow | Refusal::ScoreUndefined | Refusal::FractionInMap => Code::NotAnInteger,
            Refusal::PageRequired { .. } => Code::PageRequired,
            Refusal::ContextRequired => Code::ContextRequired,
            Refusal::KeyMissing => Code::KeyNotFound,
            Refusal::ItemMissing => Code::ItemNotFound,
            Refusal::NoItemId | Refusal::EntryIdTooLow => Code::IdUnavailable,
            Refusal::Purging => Code::Overloaded,
            Refusal::Quarantined | Refusal::PolicyUnread => Code::Quarantined,
            Refusal::Moved | Refusal::NoHome | Refusal::ContextAhead => Code::NotReady,
            Refusal::KeyAhead | Refusal::PopKeyed => Code::IdempotencyKeyInvalid,
            Refusal::KeyExpired => Code::IdempotencyExpired,
            Refusal::KeyReused => Code::IdempotencyMismatch,
            Refusal::PinRequired => Code::PinRequired,
            Refusal::Insufficient { .. } => Code::Insufficient,
            Refusal::RightsLacking { .. } => Code::RightsUnreachable,
            Refusal::NotJson(_) | Refusal::DocumentTooDeep => Code::BodyInvalid,
            Refusal::NoPlace => Code::FieldNotFound,
            Refusal::OriginsFull => Code::OriginsFull,
        };
        let mut error = ServiceError::new(code, refusal.to_string());
        if let Refusal::TypeConflict { types } = refusal {
            error.problem.types = types.into_iter().map(|is| is.as_str().to_string()).collect();
        }
        error
    }
}

impl From<NameError> for ServiceError {
    fn from(error: NameError) -> Self {
        let code = match error {
            NameError::Bucket | NameError::Placement | NameError::StrongPlaced => Code::BucketInvalid,
            NameError::KeyEmpty => Code::KeyEmpty,
            NameError::KeyTooLong => Code::KeyTooLong,
            NameError::Member | NameError::Field | NameError::Path => Code::BodyInvalid,
            NameError::ContentType => Code::InvalidParameter,
        };
        ServiceError::new(code, error.to_string())
    }
}

impl From<BadToken> for ServiceError {
    fn from(error: BadToken) -> Self {
        ServiceError::new(Code::BadToken, error.to_string())
    }
}
