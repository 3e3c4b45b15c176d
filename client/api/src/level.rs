//! Consistency levels: the answer to a write whose level was not reached in time.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// The body of a 202: the write is applied, and too few nodes have confirmed it in time.
#[derive(Debug, Deserialize, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Unconfirmed {
    /// Number of nodes that have the write on disk.
    pub acks: usize,
    /// Number of nodes that the level needs.
    pub wanted: usize,
    /// The body of the answer without a level, if that has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<Box<RawValue>>,
}
