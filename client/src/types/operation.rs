//! Operations with a value of the user, which passes as it was written.

use serde::Serialize;
use serde_json::value::RawValue;

/// An operation on a list, a map or a document.
#[derive(Debug, Serialize)]
pub(super) struct ValueOperation {
    /// The fields that the client sets.
    #[serde(flatten)]
    pub(super) fields: serde_json::Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) value: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) by: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) from: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) to: Option<Box<RawValue>>,
}

/// Several operations on one key.
#[derive(Serialize)]
pub(super) struct ValueOperations {
    pub(super) ops: Vec<ValueOperation>,
}

impl ValueOperation {
    pub(super) fn new(fields: serde_json::Value, value: Option<Box<RawValue>>) -> ValueOperation {
        ValueOperation { fields, value, by: None, from: None, to: None }
    }
}
