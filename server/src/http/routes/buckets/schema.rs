//! The JSON schema of a policy in a PUT.

use crate::http::routes::openapi::shapes::{described, named, object, words};
use meridian_core::types::policy::OPERATIONS;
use schemars::{Schema, SchemaGenerator};
use serde_json::{Value, json};

/// Returns the schemas by name.
pub(in crate::http) fn all() -> Value {
    let types = OPERATIONS.iter().map(|(operation, types)| {
        (*operation, words(&types.iter().map(|named| named.as_str()).collect::<Vec<_>>()))
    });
    let ttl =
        described(named("Time"), "The time to live that a key gets when it is created, and with each PUT.");
    json!({
        "Defaults": object("The type of a new key, by the operation that creates it.", &[], types.collect()),
        "NewPolicy": object("The policy of a bucket.", &[], json!({"defaults": named("Defaults"), "ttl": ttl})),
    })
}

/// Returns the schema of the field `defaults` in an answer.
pub(super) fn defaults(_: &mut SchemaGenerator) -> Schema {
    named("Defaults").try_into().expect("an object is a schema")
}
