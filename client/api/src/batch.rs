//! The answer to a batch: the result of each operation.

use crate::error::{Outcome, Problem};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

/// The path of batches.
pub const BATCH: &str = "/v1/batch";

/// The body of the answer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BatchResults {
    /// The results, in the order of the operations.
    pub results: Vec<OperationResult>,
}

/// The result of one operation. Fields that do not apply are left out.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct OperationResult {
    /// The HTTP status that the operation would have as a request of its own.
    pub status: u16,
    /// The type of the key or field that was read.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub key_type: Option<String>,
    /// The value that was read, or the answer to a write.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "given")]
    pub value: Option<Box<RawValue>>,
    /// The content type of a register.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// The number of values, if a `multi` has several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub siblings: Option<usize>,
    /// The context of a read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub context: Option<String>,
    /// Milliseconds until the key that was read expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_in: Option<u64>,
    /// The code of an error.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<crate::error::Code>"))]
    pub code: Option<String>,
    /// The description of an error. A missing key or field has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// The effect of a failed operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<Outcome>,
    /// True if a failed operation may succeed later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retryable: Option<bool>,
    /// The types of the key, if it has several.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub types: Vec<String>,
}

/// Deserializes a field that may be missing. The JSON `null` is a value.
pub(crate) fn given<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Deserialize::deserialize(from).map(Some)
}

impl From<Problem> for OperationResult {
    fn from(problem: Problem) -> OperationResult {
        let Problem { status, code, detail, outcome, retryable, types, .. } = problem;
        let result = OperationResult { status, code: Some(code.to_string()), ..OperationResult::default() };
        if status == 404 {
            return result;
        }
        let (detail, outcome, retryable) = (Some(detail), Some(outcome), Some(retryable));
        OperationResult { detail, outcome, retryable, types, ..result }
    }
}
