//! Arrays that have grown beyond a node's limit of values. They are written in pieces.

use meridian_core::value::json::{Json, JsonKind};
use serde_json::value::RawValue;

/// Maximum size to which a node lets an array grow. A longer one must be written as one value.
const ARRAY_BYTES_MAX: usize = 4 << 20;

/// Returns the lowest limit of values with which a part of a document can be written.
pub(super) fn bytes_needed(part: &Json) -> usize {
    let longest = items(part).iter().map(|item| item.get().len() + "[]".len()).max();
    longest.unwrap_or(part.as_str().len())
}

/// Divides an array into shorter ones of at most `bytes_max`. Returns none if the part fits, or
/// cannot be divided.
pub(super) fn pieces(part: &Json, bytes_max: usize) -> Vec<String> {
    if part.as_str().len() <= bytes_max {
        return Vec::new();
    }
    let mut pieces: Vec<String> = Vec::new();
    for item in items(part).into_iter().map(RawValue::get) {
        match pieces.last_mut() {
            Some(piece) if piece.len() + item.len() < bytes_max => {
                piece.pop();
                piece.extend([",", item, "]"]);
            }
            _ => pieces.push(format!("[{item}]")),
        }
    }
    pieces
}

/// Returns the items of an array that can be written in pieces, and none for any other value.
fn items(part: &Json) -> Vec<&RawValue> {
    if part.kind() != JsonKind::Array || part.as_str().len() > ARRAY_BYTES_MAX {
        return Vec::new();
    }
    serde_json::from_str(part.as_str()).expect("the array was parsed before")
}
