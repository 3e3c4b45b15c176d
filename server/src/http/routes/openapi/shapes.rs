//! Short functions for the JSON schemas of input that is parsed by hand.

use serde_json::{Value, json};

/// Returns a reference to a schema of the document.
pub(in crate::http) fn named(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

/// Adds a description to a schema.
pub(in crate::http) fn described(mut schema: Value, description: &str) -> Value {
    schema["description"] = description.into();
    schema
}

/// Returns the schema of an object that has no other fields than these.
pub(in crate::http) fn object(description: &str, required: &[&str], fields: Value) -> Value {
    let mut schema = json!({"type": "object", "properties": fields, "additionalProperties": false});
    if !required.is_empty() {
        schema["required"] = required.into();
    }
    described(schema, description)
}

/// Returns the schema of a string that is one of these words.
pub(in crate::http) fn words(words: &[&str]) -> Value {
    json!({"type": "string", "enum": words})
}

/// Returns the schema of an array.
pub(in crate::http) fn list(item: Value, count_min: usize, count_max: usize) -> Value {
    json!({"type": "array", "items": item, "minItems": count_min, "maxItems": count_max})
}

/// Returns the schema of a value that fits at least one of these named schemas.
pub(in crate::http) fn any_of(names: &[&str]) -> Value {
    json!({"anyOf": names.iter().copied().map(named).collect::<Vec<_>>()})
}
