//! The whole document, and the tests that it is current and complete.

use super::{cluster_routes, descriptions, fields, key_routes, layout, operation, schemas};
use crate::http::route::resource;
use meridian_api::error::Code;
use serde_json::{Value, json};
use std::path::Path;
use std::{env, fs};

const DESCRIPTION: &str = "A multi-master key-value store. Any node takes any request. The body is the value, and \
    the headers are the metadata. Every error is a `Problem`, and the description of an error response lists its \
    codes. At any path, a method that is not listed is 405 method_not_allowed. Later versions may add fields and \
    error codes to answers.";
const TOKEN: &str = "An access token. A node with `--require-token` needs one for all operations that name this \
    scheme. Other nodes need one only for administration.";

fn document() -> Value {
    let groups = [
        ("keys", "Single keys, queues and batches.", key_routes::keys()),
        ("buckets", "Listings, prefixes and policies.", key_routes::buckets()),
        ("watches", "Streams of changes.", key_routes::watches()),
        ("leases", "Leases for strong keys.", key_routes::leases()),
        ("tokens", "Access tokens.", cluster_routes::tokens()),
        ("cluster", "The members, and the placement of data.", cluster_routes::cluster()),
        ("backups", "Backup and restore.", cluster_routes::backups()),
        ("node", "The node that answers.", cluster_routes::node()),
    ];
    let mut tags = Vec::new();
    let mut paths = json!({});
    for (tag, description, operations) in groups {
        tags.push(json!({"name": tag, "description": description}));
        for operation in
            operations.into_iter().flat_map(|operation| [operation.head(), Some(operation)]).flatten()
        {
            let place = &mut paths[operation.path][operation.method];
            *place = operation.into_json(tag);
        }
    }
    let mut document = json!({
        "openapi": "3.1.0",
        "info": {"title": "Meridian", "version": env!("CARGO_PKG_VERSION"), "description": DESCRIPTION},
        "servers": [{"url": "/"}],
        "security": [{"token": []}],
        "tags": tags,
        "paths": paths,
        "components": {
            "schemas": schemas::all(),
            "parameters": fields::parameters(),
            "headers": fields::headers(),
            "responses": operation::error_responses(),
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer", "description": TOKEN}},
        },
    });
    descriptions::add_to(&mut document);
    document
}

/// Returns all objects in a value, at any depth.
fn objects(value: &Value) -> Vec<&Value> {
    match value {
        Value::Array(items) => items.iter().flat_map(objects).collect(),
        Value::Object(fields) => fields.values().flat_map(objects).chain([value]).collect(),
        _ => Vec::new(),
    }
}

#[test]
fn the_committed_file_is_current() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/http/routes/openapi/openapi.json");
    let text = layout::text(&document(), 0) + "\n";
    if env::var_os("WRITE_OPENAPI").is_some() {
        fs::write(&file, &text).unwrap();
    }
    let committed = fs::read_to_string(&file).unwrap();
    assert!(committed == text, "openapi.json is stale: run `make openapi`");
    assert_eq!(serde_json::from_str::<Value>(&committed).unwrap(), document());
}

#[test]
fn every_route_is_described() {
    let document = document();
    let paths: Vec<&String> = document["paths"].as_object().unwrap().keys().collect();
    let resources: Vec<String> = paths.iter().map(|path| format!("{:?}", resource(path))).collect();
    assert!(!resources.contains(&"Unknown".into()), "a path does not exist: {paths:?} are {resources:?}");
    let source = include_str!("../../route.rs");
    let lines = source.split_once("enum Resource").unwrap().1.lines().skip(1).take_while(|line| *line != "}");
    for line in lines.map(str::trim).filter(|line| *line != "Unknown,") {
        if let Some(comment) = line.strip_prefix("///") {
            // A variant with several paths names them in its comment.
            for path in comment.split('`').filter(|part| part.starts_with('/')) {
                assert!(paths.contains(&&path.replace('…', "")), "add {path} in src/http/routes/openapi");
            }
        } else {
            let name = |variant: &str| variant.split(['(', ',']).next().map(str::to_owned);
            assert!(
                resources.iter().any(|found| name(found) == name(line)),
                "add {line} in src/http/routes/openapi"
            );
        }
    }
}

#[test]
fn every_error_code_is_the_answer_of_some_operation() {
    let document = document();
    let answers =
        objects(&document["paths"]).into_iter().filter_map(|object| object["responses"].as_object());
    let shared = |answer: &Value| document.pointer(&answer["$ref"].as_str()?[1..])?["description"].as_str();
    let texts =
        answers.flatten().filter_map(|(_, answer)| answer["description"].as_str().or_else(|| shared(answer)));
    let listed: Vec<Code> = texts.flat_map(|text| text.split(", ")).filter_map(Code::of).collect();
    let missing: Vec<&Code> = Code::ALL.iter().filter(|code| !listed.contains(code)).collect();
    assert!(missing.is_empty(), "add {missing:?} to their routes in src/http/routes/openapi");
}

#[test]
fn every_reference_has_a_target_and_every_component_is_used() {
    let document = document();
    let references: Vec<&str> =
        objects(&document).into_iter().filter_map(|object| object["$ref"].as_str()).collect();
    for reference in &references {
        assert!(document.pointer(&reference[1..]).is_some(), "{reference} does not exist");
    }
    for kind in ["schemas", "parameters", "headers", "responses"] {
        for name in document["components"][kind].as_object().unwrap().keys() {
            assert!(references.contains(&&*format!("#/components/{kind}/{name}")), "{name} is not used");
        }
    }
}
