//! The JSON schemas of a batch and of its operations.

use crate::http::routes::openapi::shapes::{any_of, described, list, named, object, words};
use crate::http::routes::operations;
use meridian_core::replica::write::OPERATIONS_MAX;
use serde_json::{Value, json};

/// Returns the schemas by name.
pub(in crate::http) fn all() -> Value {
    let yes = json!({"type": "boolean", "const": true});
    let text = json!({"type": "string"});
    let get = json!({
        "get": yes, "path": named("Pointer"), "contains": named("MemberName"), "member_prefix": text,
        "limit": named("Limit"), "cursor": text, "member": named("MemberName"), "order": words(&["asc", "desc", "member"]),
        "min": named("Score"), "max": named("Score"), "offset": {"type": "integer", "format": "int64", "minimum": 0},
        "after": named("ElementId"), "registers": {"type": "boolean"}, "groups": {"type": "boolean"},
    });
    let attempts = json!({"type": "integer", "format": "int64", "minimum": 0});
    let attempts = described(attempts, "Stores a strong key as an item of a queue, as a restore does.");
    let put = json!({"put": named("Value"), "content_type": named("ContentType"), "attempts": attempts});
    let push = json!({"push": named("Value"), "content_type": named("ContentType")});
    let update = json!({
        "op": words(operations::schema::names()), "path": named("FieldPath"),
        "by": named("Score"), "member": named("MemberName"), "keep": words(&["highest", "lowest"]),
        "members": named("Members"), "value": {}, "from": {}, "to": {},
        "content_type": named("ContentType"), "id": named("ElementId"), "after": named("ElementId"),
        "before": named("ElementId"), "end": words(&["front", "back"]), "fields": named("EntryFields"),
        "length": {"type": "integer", "format": "int64", "minimum": 0},
    });
    let updates = json!({"ops": list(named("Operation"), 1, OPERATIONS_MAX)});
    let entry = any_of(&["BatchGet", "BatchPut", "BatchDelete", "BatchUpdate", "BatchUpdates", "BatchPush"]);
    let atomic = "True if the operations apply together or not at all. Strong keys need it.";
    let batch = json!({"ops": list(entry, 0, OPERATIONS_MAX), "atomic": described(json!({"type": "boolean"}), atomic)});
    json!({
        "Batch": object("Operations on keys. Each one has either `key` or `key64`.", &["ops"], batch),
        "BatchGet": on_key("Reads a key.", "get", get),
        "BatchPut": on_key("Stores a value.", "put", writing(put)),
        "BatchDelete": on_key("Deletes a key.", "delete", json!({"delete": yes})),
        "BatchUpdate": on_key("Applies an `Operation`, with its fields.", "op", writing(update)),
        "BatchUpdates": on_key("Applies several operations to one key.", "ops", writing(updates)),
        "BatchPush": on_key("Adds an item to a queue, in a transaction.", "push", push),
        "Condition": described(
            json!({"anyOf": [named("Revision"), words(&["*"])]}),
            "The revision that a strong key must have, or `*` if it must exist.",
        ),
    })
}

/// Adds the parameters of a PUT or POST to the fields of an operation.
fn writing(mut fields: Value) -> Value {
    fields["overwrite"] = json!({"type": "boolean"});
    fields["ttl"] = named("Time");
    fields["initial_ttl"] = named("Time");
    fields["lease"] = named("Lease");
    fields
}

/// Returns the schema of an operation that has the field `action`.
fn on_key(description: &str, action: &str, mut fields: Value) -> Value {
    fields["bucket"] = named("Bucket");
    fields["key"] = named("Name");
    fields["key64"] = named("Base64Url");
    fields["type"] = named("KeyType");
    fields["context"] = json!({"type": "string"});
    fields["if_match"] = named("Condition");
    fields["if_none_match"] = words(&["*"]);
    object(description, &["bucket", action], fields)
}
