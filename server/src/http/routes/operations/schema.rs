//! The JSON schemas of operations.

use crate::http::routes::openapi::shapes::{any_of, described, list, named, object, words};
use meridian_core::base::path::DEPTH_MAX;
use meridian_core::replica::write::OPERATIONS_MAX;
use serde_json::{Value, json};

/// The names of the schemas of the operations on merging keys.
const MERGING: [&str; 22] = [
    "Set",
    "Increment",
    "Add",
    "Remove",
    "Observe",
    "Switch",
    "SetScore",
    "IncrementScore",
    "RemoveMember",
    "Push",
    "Pop",
    "Insert",
    "Replace",
    "RemoveById",
    "Trim",
    "Append",
    "ChangeDocument",
    "UpdateDocument",
    "IncrementFraction",
    "Restore",
    "Expire",
    "Persist",
];

/// Returns the schemas by name.
pub(in crate::http) fn all() -> Value {
    let number = json!({"type": "integer", "format": "int64"});
    let members = named("Members");
    let member = named("MemberName");
    let ops = list(named("Operation"), 1, OPERATIONS_MAX);
    let path = list(json!({"anyOf": [member, number]}), 0, DEPTH_MAX);
    let mut all = json!({
        "Members": list(named("MemberName"), 1, OPERATIONS_MAX),
        "FieldPath": described(path, "A field of a map or `json`, from the key down. In a map, only `remove` takes an empty path."),
        "Set": on_field(
            "Sets a `register` or `multi`: to JSON, or with `content_type` to text or bytes.",
            &["set"], &["value"], json!({"value": {}, "content_type": named("ContentType")}),
        ),
        "Increment": on_field("Adds to a counter: 1 by default.", &["increment"], &[], json!({"by": number})),
        "Add": on_field("Adds members to a set.", &["add"], &["members"], json!({"members": members})),
        "Remove": on_field(
            "Removes members from a set, or without `members` the field at `path`.",
            &["remove"], &[], json!({"members": members}),
        ),
        "Observe": on_field("Offers a number to a `max` or `min`.", &["observe"], &["value"], json!({"value": number})),
        "Switch": on_field(
            "Resets a counter, clears a set, or switches a flag.",
            &["reset", "clear", "enable", "disable"], &[], json!({}),
        ),
        "Score": {"description": "A score of a sorted set.", "anyOf": [{"type": "number"}, words(&["inf", "-inf"])]},
        "ElementId": {"type": "string", "description": "The id of an item of a list, or of an entry of a stream.", "examples": ["0"]},
        "EntryFields": {
            "type": "object", "minProperties": 1, "additionalProperties": true, "examples": [{"level": "warn"}],
            "description": "The fields of an entry. Each value is a string, or `{\"base64\":\"…\"}`.",
        },
        "SetScore": object(
            "Gives a member of a sorted set a score, unless `keep` keeps the present one.", &["op", "member", "value"],
            json!({"op": words(&["score"]), "member": member, "value": named("Score"), "keep": words(&["highest", "lowest"])}),
        ),
        "IncrementScore": object(
            "Adds to the score of a member of a sorted set: 1 by default.", &["op", "member"],
            json!({"op": words(&["increment"]), "member": member, "by": named("Score")}),
        ),
        "RemoveMember": object(
            "Removes one member of a sorted set.", &["op", "member"], json!({"op": words(&["remove"]), "member": member}),
        ),
        "ChangeDocument": on_field(
            "Applies a merge patch (RFC 7396) to a `json`, or appends to the array at `path`.",
            &["merge", "push"], &["value"], json!({"value": {}}),
        ),
        "UpdateDocument": on_field(
            "Writes the differences between `from`, a value of a `json` that was read, and `to`. Objects in arrays are recognized by their member `id`.",
            &["update"], &[], json!({"from": {}, "to": {}, "id": {"type": "string", "default": "id"}}),
        ),
        "IncrementFraction": on_field("Adds to a number in a `json`.", &["increment"], &["path", "by"], json!({"by": {"type": "number"}})),
        "Expire": object("Sets the time to live.", &["op", "ttl"], json!({"op": words(&["expire"]), "ttl": named("Time")})),
        "Persist": object("Removes the time to live.", &["op"], json!({"op": words(&["persist"])})),
        "TakeOrRelease": object(
            "Takes the oldest item of a queue with `?lease=`, or returns an item with `If-Match`.",
            &["op"], json!({"op": words(&["take", "release"])}),
        ),
        "Operation": any_of(&MERGING),
        "Operations": object("Operations that apply together: all for one type, or all with a `path`.", &["ops"], json!({"ops": ops})),
        "Update": any_of(&[&MERGING[..], &["Operations", "TakeOrRelease"]].concat()),
    });
    for (name, op, description, required, mut fields) in on_elements() {
        fields["op"] = words(&[op]);
        all[name] = object(description, &[&["op"], required].concat(), fields);
    }
    all
}

/// Returns the operations on lists and streams: the name of the schema, that of the operation, the
/// description, the required fields, and all fields.
fn on_elements() -> [(&'static str, &'static str, &'static str, &'static [&'static str], Value); 8] {
    let (id, end) = (named("ElementId"), words(&["front", "back"]));
    let (value, content_type) = (named("Value"), named("ContentType"));
    let length = json!({"type": "integer", "format": "int64", "minimum": 0});
    [
        (
            "Push",
            "push",
            "Adds an item to a list, by default at its back, or to a queue in a strong bucket.",
            &["value"],
            json!({"value": value, "content_type": content_type, "end": end}),
        ),
        ("Pop", "pop", "Takes an item from a list, by default at its front.", &[], json!({"end": end})),
        (
            "Insert",
            "insert",
            "Adds an item to a list, `after` or `before` another one.",
            &["value"],
            json!({"value": value, "content_type": content_type, "after": id, "before": id}),
        ),
        (
            "Replace",
            "replace",
            "Gives an item of a list another value.",
            &["id", "value"],
            json!({"id": id, "value": value, "content_type": content_type}),
        ),
        (
            "RemoveById",
            "remove",
            "Removes an item of a list, or an entry of a stream.",
            &["id"],
            json!({"id": id}),
        ),
        (
            "Trim",
            "trim",
            "Removes items or entries, by default at the front, until `length` are left. It may stop after 1,000.",
            &["length"],
            json!({"length": length, "end": end}),
        ),
        (
            "Append",
            "append",
            "Adds an entry to a stream.",
            &["fields"],
            json!({"fields": named("EntryFields"), "id": id}),
        ),
        (
            "Restore",
            "restore",
            "Stores the `value` of a line of an export, with its ids.",
            &["type", "value"],
            json!({"type": words(&["list", "stream", "distinct"]), "value": {}}),
        ),
    ]
}

/// Returns the names of the operations that the parser knows.
pub(in crate::http) fn names() -> &'static [&'static str] {
    &super::OPERATIONS
}

/// Returns the schema of an operation on a key, or with `path` on a field of a map.
fn on_field(description: &str, names: &[&str], required: &[&str], mut fields: Value) -> Value {
    fields["op"] = words(names);
    fields["path"] = named("FieldPath");
    fields["type"] = described(named("KeyType"), "The type of a new field. It needs `path`.");
    object(description, &[&["op"], required].concat(), fields)
}

#[test]
fn every_operation_has_a_schema() {
    let schemas = all();
    let words = MERGING.iter().flat_map(|name| schemas[name]["properties"]["op"]["enum"].as_array());
    let mut described: Vec<&str> = words.flatten().filter_map(Value::as_str).collect();
    let mut known = names().to_vec();
    described.sort_unstable();
    described.dedup();
    known.sort_unstable();
    assert_eq!(described, known);
}
