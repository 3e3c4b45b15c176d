//! The operations on a document.

use crate::types::Refusal;
use crate::value::decimal::Decimal;
use crate::value::json::{Json, JsonKind};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

/// Maximum number of fields that one write sets in a document: as many as one read returns. More is
/// 413 `too_many_operations`.
pub const FIELDS_MAX: usize = 10_000;
/// Number of a document's fields that count as one operation of a batch.
const FIELDS_PER_OPERATION: usize = 10;

/// One operation on a document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonOp {
    /// The steps that lead to the place.
    pub path: Vec<JsonStep>,
    /// The change. All but a removal create the objects on the path that are missing.
    pub action: JsonAction,
}

/// The name of a member, or the index of an item. A negative index counts from the end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonStep {
    /// The name, or the digits of the index.
    pub text: String,
    /// True if the step can only name an item. Otherwise the value at its place decides.
    pub is_index: bool,
}

/// A change of one place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JsonAction {
    /// Replaces the value.
    Set(Json),
    /// Applies a merge patch (RFC 7396).
    Merge(Json),
    /// Removes a member or an item. The whole document becomes `{}`.
    Remove,
    /// Adds to a number, or to 0.
    Increment(Decimal),
    /// Appends the items of this array to an array, or to `[]`.
    Push(Json),
    /// Puts the items of this array before the item at a position, or after the last one.
    Insert(usize, Json),
    /// Writes the differences between two values.
    Update(Box<JsonUpdate>),
}

/// A value as a client has read it, and as it wants it to be. `None` is a missing value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonUpdate {
    /// The value that was read. Each place that changes must still have it.
    pub from: Option<Json>,
    /// The new value.
    pub to: Option<Json>,
    /// The member by which the objects in an array are recognized.
    pub id: String,
}

impl<T: Into<String>> From<T> for JsonStep {
    fn from(text: T) -> JsonStep {
        JsonStep { text: text.into(), is_index: false }
    }
}

impl JsonOp {
    /// Returns the value from which the operation stores.
    pub fn value(&self) -> Option<&Json> {
        match &self.action {
            JsonAction::Set(value)
            | JsonAction::Merge(value)
            | JsonAction::Push(value)
            | JsonAction::Insert(_, value) => Some(value),
            JsonAction::Update(update) => update.to.as_ref(),
            JsonAction::Remove | JsonAction::Increment(_) => None,
        }
    }

    /// Returns the number of fields in the value of the operation, and at least 1.
    pub fn fields(&self) -> usize {
        self.value().map_or(0, Json::field_count).max(1)
    }

    /// Returns the number of operations for which this one counts in a request.
    pub fn size(&self) -> usize {
        // An update counts only what it changes, and an array limits its own rows.
        if self.is_update() || self.path.iter().any(|step| step.is_index) {
            return 1;
        }
        self.fields().div_ceil(FIELDS_PER_OPERATION)
    }

    /// True for [`JsonAction::Update`].
    pub fn is_update(&self) -> bool {
        matches!(self.action, JsonAction::Update(_))
    }

    /// True if the operation replaces a value with one that has a number or an array. That value
    /// may contain increments or pushes that its author has read.
    pub(super) fn may_store_sum(&self) -> bool {
        let (JsonAction::Set(value) | JsonAction::Merge(value)) = &self.action else { return false };
        value.tokens().any(|token| token == "[" || token.starts_with(|first: char| first.is_ascii_digit()))
    }
}

/// Refuses an increment or a push to a value of another kind.
pub(super) fn check_kind(kind: Option<JsonKind>, wanted: JsonKind) -> Result<(), Refusal> {
    if kind.is_none_or(|kind| kind == wanted) {
        return Ok(());
    }
    Err(Refusal::WrongValue(if wanted == JsonKind::Number { "a number" } else { "an array" }))
}
