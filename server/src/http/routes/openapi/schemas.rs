//! The schemas of the document: those derived from the types of the bodies, and the written ones.

use super::shapes::{described, named, object, words};
use crate::auth::Grant;
use crate::http::routes::{batch, buckets, cluster, inspect, kv, operations, strong};
use crate::saved::line::ExportLine;
use crate::saved::vector::PartVector;
use crate::service::admin::{ClusterLoad, PlanReply, StatusReply};
use crate::service::request::LIMIT_MAX;
use meridian_api::listing::{KeyEntry, KeyPage};
use meridian_api::{self as api, contents, token};
use meridian_core::base::name::{BUCKET_BYTES_MAX, CONTENT_TYPE_BYTES_MAX, KEY_BYTES_MAX};
use meridian_core::causal::cell::Type;
use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

/// Returns all schemas by name.
pub(super) fn all() -> Map<String, Value> {
    let written =
        [scalars(), unions(), operations::schema::all(), batch::schema::all(), buckets::schema::all()];
    let mut all = Map::new();
    for group in written.into_iter().chain([answers(), requests()]) {
        for (name, schema) in group.as_object().expect("schemas have names") {
            let other = all.insert(name.clone(), schema.clone());
            assert!(other.is_none_or(|other| other == *schema), "two schemas have the name {name}");
        }
    }
    all
}

fn answers() -> Value {
    let mut types = generator(settings().for_serialize().with_transform(RecursiveTransform(omit_nulls)));
    types.subschema_for::<api::backup::BackupParts>();
    types.subschema_for::<api::backup::Raised>();
    types.subschema_for::<api::backup::RestoredToken>();
    types.subschema_for::<api::backup::Settled>();
    types.subschema_for::<api::batch::BatchResults>();
    types.subschema_for::<api::cluster::Convergence>();
    types.subschema_for::<api::cluster::MembersChange>();
    types.subschema_for::<api::error::Problem>();
    types.subschema_for::<api::leaders::Leaders>();
    types.subschema_for::<api::elements::GroupRecord>();
    types.subschema_for::<api::level::Unconfirmed>();
    types.subschema_for::<api::placements::Placements>();
    types.subschema_for::<api::limits::WriteLimits>();
    types.subschema_for::<api::strong::Granted>();
    types.subschema_for::<api::strong::Pushed>();
    types.subschema_for::<api::strong::Taken<Value>>();
    types.subschema_for::<api::strong::TransactionResults>();
    types.subschema_for::<contents::BucketPage>();
    types.subschema_for::<contents::DeletionStep>();
    types.subschema_for::<token::CreatedToken>();
    types.subschema_for::<token::RevokedToken>();
    types.subschema_for::<token::TokenList>();
    types.subschema_for::<token::WatchTicket>();
    types.subschema_for::<KeyPage<KeyEntry<'_, Value>>>();
    types.subschema_for::<buckets::PolicyPage<'_>>();
    types.subschema_for::<cluster::CutLinks>();
    types.subschema_for::<inspect::InspectView<'_>>();
    types.subschema_for::<kv::read::CollectionPage<'_>>();
    types.subschema_for::<kv::write::ChangesView>();
    types.subschema_for::<meridian_api::elements::Stored>();
    types.subschema_for::<meridian_api::elements::Removed>();
    types.subschema_for::<meridian_api::elements::Registers>();
    types.subschema_for::<ExportLine>();
    types.subschema_for::<PartVector>();
    types.subschema_for::<ClusterLoad>();
    types.subschema_for::<PlanReply>();
    types.subschema_for::<StatusReply>();
    types.take_definitions(true).into()
}

fn requests() -> Value {
    let mut types = generator(settings().for_deserialize());
    types.subschema_for::<token::NewToken>();
    types.subschema_for::<cluster::Links>();
    types.subschema_for::<Grant>();
    let mut schemas = types.take_definitions(true);
    schemas.insert("NewLease".into(), strong::leases::schema());
    schemas.into()
}

/// Returns the schemas of the names and numbers that parameters and bodies share.
fn scalars() -> Value {
    let bucket = format!(
        "^([a-z0-9-][a-z0-9._-]{{0,{}}}(@[a-z][a-z0-9])?|queue:(1[6-9]|2[0-9]|3[01]))$",
        BUCKET_BYTES_MAX - 1
    );
    let count = json!({"type": "integer", "format": "int64", "minimum": 0});
    json!({
        "Bucket": {"type": "string", "pattern": bucket, "maxLength": BUCKET_BYTES_MAX, "description": "A bucket. Those named `strong.…` hold strong keys, `…@eu` lie in the placement `eu`, and `queue:16` to `queue:31` are queue databases."},
        "Name": {
            "type": "string", "minLength": 1, "maxLength": KEY_BYTES_MAX,
            "description": "A key. The limit counts bytes of UTF-8.",
        },
        "MemberName": {
            "type": "string", "minLength": 1,
            "description": "A member of a set or the name of a field: at most 4096 bytes. One that is empty or not UTF-8 is U+FFFD, `base64:` and its bytes in base64url without padding.",
        },
        "Base64Url": {"type": "string", "pattern": "^[A-Za-z0-9_-]*={0,2}$", "description": "Bytes in base64url."},
        "ContentType": {
            "type": "string", "pattern": "^[ -~]+$", "maxLength": CONTENT_TYPE_BYTES_MAX,
            "description": "The content type of a value: `application/json` by default.",
        },
        "KeyType": words(&Type::ALL.map(Type::as_str)),
        "Limit": {"type": "integer", "minimum": 1, "maximum": LIMIT_MAX},
        "Pointer": {"type": "string", "pattern": "^(/[^/]+)*$", "description": "A field of a map, as a JSON Pointer."},
        "Time": {
            "type": "string", "pattern": "^[0-9][0-9a-z. ]*$",
            "description": "A time like `500ms`, `30m` or `1h30m`. The units are ms, s, m, h, d and w.",
        },
        "Lease": described(count.clone(), "The id of a lease."),
        "Revision": described(count, "A revision of the strong keys."),
        "Value": {
            "description": "A stored value: JSON if its content type is JSON, else a string, \
                            or `{\"base64\":\"…\"}` if it is not UTF-8.",
        },
    })
}

/// Returns the schemas of answers whose form depends on the type of the key, and of events.
fn unions() -> Value {
    let number = json!({"type": "integer", "description": "A counter, `max`, `min`, `bounded` or `distinct`. A counter can exceed 64 bits."});
    let flag = json!({"type": "boolean", "description": "A flag, or the answer to `contains`."});
    let set = json!({"type": "array", "items": {"type": "string"}, "description": "A set, in byte order."});
    let map = json!({"type": "object", "additionalProperties": true, "description": "A map."});
    let stored = json!({"description": "A `register`, `multi` or list: any JSON that a client has stored."});
    let absent = json!({"type": "null", "description": "A member that the sorted set lacks."});
    let rank = json!({"type": "integer", "format": "int64", "minimum": 0});
    let members = json!({"type": "array", "items": named("ScoredMember"), "description": "A sorted set."});
    let text = json!({"type": "string"});
    let entries = json!({"type": "array", "items": named("StreamEntry"), "description": "A stream."});
    let event = |name: &str, description, required: &[&str], data: Value| {
        let data = json!({"type": "string", "contentMediaType": "application/json", "contentSchema": data});
        let fields = json!({
            "event": words(&[name]), "data": data, "id": {"type": "string"}, "retry": {"type": "integer"},
        });
        object(description, &[&["event", "data"], required].concat(), fields)
    };
    json!({
        "ScoredMember": object(
            "A member of a sorted set. It has its rank in a page.", &["member", "score"],
            json!({"member": {"type": "string"}, "score": named("Score"), "rank": rank}),
        ),
        "SortedPage": object(
            "A page of a sorted set. `count` is the number of members between `min` and `max`.", &["members", "count"],
            json!({"members": members, "count": rank, "next": {"type": "string"}}),
        ),
        "ListItem": object(
            "An item of a list. It has a content type unless its value is JSON.", &["id", "value"],
            json!({"id": text, "value": {}, "content_type": text}),
        ),
        "ListPage": object(
            "A page of a list, which has `count` items.", &["items", "count"],
            json!({"items": {"type": "array", "items": named("ListItem")}, "count": rank, "next": text}),
        ),
        "StreamEntry": object("An entry of a stream.", &["id", "fields"], json!({"id": text, "fields": named("EntryFields")})),
        "StreamPage": object(
            "A page of a stream, which has `count` entries, and has had `removed` more.", &["entries", "count", "last_id", "removed"],
            json!({"entries": entries, "count": rank, "last_id": text, "deleted_id": text, "removed": rank, "next": text,
                "groups": {"type": "array", "items": named("GroupRecord")}}),
        ),
        "MemberRank": object("The place of a member.", &["score", "rank"], json!({"score": named("Score"), "rank": rank})),
        "ReadResult": {
            "description": "The value of a key, or a part of it. `Meridian-Type` tells which form it has.",
            // Generated clients take the first form that fits, and any object fits a page.
            "anyOf": [number, flag, set, members, entries, map, named("CollectionPage"), named("SortedPage"), named("MemberRank"),
                named("ListPage"), named("StreamPage"), named("Registers"), absent, stored],
        },
        "UpdateResult": {
            "description": "The new value, the changes of a set or map, or an item of a queue.",
            "anyOf": [number, named("Score"), flag, named("Changes"), named("Taken"), named("Pushed"),
                named("ListItem"), named("Removed"), named("Stored"), set, members, entries, map, stored],
        },
        "Event": {
            "description": "One server-sent event of a watch.",
            "anyOf": [
                event("change", "A key was written or deleted.", &[], named("KeyEntry")),
                event("bookmark", "`id` is a cursor for everything so far.", &["id"], json!({"type": "object"})),
                event("end", "The error that ends the stream.", &[], named("Problem")),
            ],
        },
    })
}

// -- from Rust's terms to those of JSON -----------------------------------------------------------

fn settings() -> SchemaSettings {
    SchemaSettings::draft2020_12().with(|settings| settings.definitions_path = "/components/schemas".into())
}

fn generator(settings: SchemaSettings) -> SchemaGenerator {
    settings.with_transform(RecursiveTransform(simplify)).into_generator()
}

/// Removes `null` from the optional fields of an answer: serde leaves them out instead. Defaults
/// are only for clients that read the answers of older nodes.
fn omit_nulls(schema: &mut Schema) {
    let required = schema.get("required").and_then(Value::as_array).cloned().unwrap_or_default();
    let Some(Value::Object(fields)) = schema.get_mut("properties") else { return };
    for (name, field) in fields {
        let Value::Object(field) = field else { continue };
        field.remove("default");
        if required.contains(&json!(name)) {
            continue;
        }
        if let Some([kind, _null]) = field.get("type").and_then(Value::as_array).map(Vec::as_slice) {
            field.insert("type".into(), kind.clone());
        }
        if let Some([Value::Object(some), none]) =
            field.get("anyOf").and_then(Value::as_array).map(Vec::as_slice)
            && none["type"] == "null"
        {
            field.extend(some.clone());
            field.remove("anyOf");
        }
        if let Some(Value::String(text)) = field.get_mut("description") {
            *text = text.replace("`None`", "absent").replace(" The JSON value `null` is `Some`.", "");
        }
    }
}

/// Writes a schema in the forms that generators of clients know.
fn simplify(schema: &mut Schema) {
    if schema.as_bool() == Some(true) {
        *schema = Schema::default();
    }
    let Some(schema) = schema.as_object_mut() else { return };
    match schema.get("format").and_then(Value::as_str) {
        Some("int128") => drop(schema.remove("format")),
        Some("uint" | "uint32" | "uint64") => drop(schema.insert("format".into(), "int64".into())),
        Some("uint8" | "uint16") => drop(schema.insert("format".into(), "int32".into())),
        _ => {}
    }
    if let Some(Value::String(text)) = schema.get_mut("description") {
        *text = text.replace('\n', " ").replace("`None`", "`null`").replace("[`", "`").replace("`]", "`");
    }
    if let Some(Value::Array(variants)) = schema.get("oneOf").cloned()
        && variants.iter().all(|variant| variant["const"].is_string())
    {
        let column = |name| variants.iter().map(|variant| variant[name].clone()).collect();
        schema.remove("oneOf");
        schema.insert("type".into(), "string".into());
        schema.insert("enum".into(), column("const"));
        schema.insert("x-enum-descriptions".into(), column("description"));
    }
}
