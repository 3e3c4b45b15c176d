//! The operations on a document, and their results on a value in memory.

use crate::types::Refusal;
use crate::value::decimal::Decimal;
use crate::value::json::{Json, JsonKind};
use alloc::string::String;
use alloc::vec::Vec;

/// One operation on a document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonOp {
    /// The names of members and the [indexes](Json::child) of items that lead to the place.
    pub path: Vec<String>,
    /// The change. All but a removal create the objects on the path that are missing.
    pub action: JsonAction,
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
}

impl JsonOp {
    /// Returns the value that the operation stores.
    pub fn value(&self) -> Option<&Json> {
        match &self.action {
            JsonAction::Set(value) | JsonAction::Merge(value) | JsonAction::Push(value) => Some(value),
            JsonAction::Remove | JsonAction::Increment(_) => None,
        }
    }

    /// Returns the number of fields that the operation writes.
    pub fn size(&self) -> usize {
        self.value().map_or(0, Json::field_count).max(1)
    }
}

impl JsonAction {
    /// Returns a value after the change of a place in it. `None` is a missing value.
    ///
    /// # Errors
    /// The path leads to no place, or the change does not fit the value there.
    pub fn applied(&self, old: Option<Json>, path: &[String]) -> Result<Option<Json>, Refusal> {
        let Some((step, rest)) = path.split_first() else { return self.result(old) };
        let removes = *self == JsonAction::Remove;
        if let Some(array) = old.as_ref().filter(|old| old.kind() == JsonKind::Array)
            && let Some(item) = array.child(step)
        {
            return Ok(array.with_item(step, self.applied(Some(item), rest)?.as_ref()));
        }
        let mut members = match old.as_ref().map_or_else(|| Some([].into()), Json::members) {
            Some(members) if !removes || members.contains_key(step) => members,
            _ if removes => return Ok(old),
            _ => return Err(Refusal::NoPlace),
        };
        let new = self.applied(members.remove(step), rest)?;
        members.extend(new.map(|new| (step.clone(), new)));
        Ok(Some(Json::object(members)))
    }

    /// Refuses an increment or a push to a value of another kind.
    pub(super) fn check(&self, kind: Option<JsonKind>) -> Result<(), Refusal> {
        match (self, kind) {
            (JsonAction::Increment(_), Some(kind)) if kind != JsonKind::Number => {
                Err(Refusal::WrongValue("a number"))
            }
            (JsonAction::Push(_), Some(kind)) if kind != JsonKind::Array => {
                Err(Refusal::WrongValue("an array"))
            }
            _ => Ok(()),
        }
    }

    fn result(&self, old: Option<Json>) -> Result<Option<Json>, Refusal> {
        self.check(old.as_ref().map(Json::kind))?;
        Ok(match self {
            JsonAction::Remove => None,
            JsonAction::Set(value) => Some(value.clone()),
            JsonAction::Merge(patch) => {
                (patch.kind() != JsonKind::Null).then(|| patch.clone().merged_into(old))
            }
            JsonAction::Push(items) => Some(Json::joined(old.into_iter().chain([items.clone()]))),
            JsonAction::Increment(amount) => {
                let old = old.map_or(Some(Decimal(0)), |old| Decimal::parse(old.as_str().as_bytes()));
                let range = Decimal::of_whole(i64::MIN.into())..=Decimal::of_whole(i64::MAX.into());
                let sum = old.map(|old| old.plus(*amount)).filter(|sum| range.contains(sum));
                Some(sum.ok_or(Refusal::CounterOverflow)?.into())
            }
        })
    }
}
