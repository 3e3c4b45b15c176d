//! `docs/reference/http.md`, from the OpenAPI document.

use crate::read;
use meridian_tests::manual::{cell, check_generated};
use serde_json::Value;

#[test]
fn the_page_of_the_http_api_is_current() {
    let text = read("server/src/http/routes/openapi/openapi.json");
    let document: Value = serde_json::from_str(&text).expect("the document is JSON");
    let schemas = &document["components"]["schemas"];
    let mut parts = vec![format!("## General rules\n\n{}", about(&document["info"]))];
    for tag in items(&document["tags"]) {
        parts.push(format!("## Routes: {}\n\n{}", word(&tag["name"]), about(tag)));
        for (path, methods) in entries(&document["paths"]) {
            // The general rules cover HEAD and `key64`.
            let listed = entries(methods).filter(|(method, it)| {
                *method != "head" && it["tags"][0] == tag["name"] && !word(&it["operationId"]).ends_with("64")
            });
            parts.extend(listed.map(|(method, operation)| route(&document, method, path, operation)));
        }
    }
    let operations: Vec<&str> = items(&schemas["Update"]["anyOf"]).filter_map(target).collect();
    parts.push(format!("## POST operations\n\n{}", about(&schemas["Update"])));
    parts.extend(operations.iter().map(|name| schema(name, &schemas[name])));
    parts.push(format!("## Errors\n\n{}", about(&schemas["Code"])));
    let headers = entries(&document["components"]["headers"]);
    let headers = headers.map(|(name, header)| format!("| `{name}` | {} |", meaning(header)));
    parts.push(format!("## Headers of answers\n\n{}", table("header | meaning", headers)));
    parts.push("## Schemas".into());
    let others = entries(schemas).filter(|(name, _)| *name != "Code" && *name != "Update");
    let others = others.filter(|(name, _)| !operations.contains(&name.as_str()));
    parts.extend(others.map(|(name, it)| schema(name, it)));
    check_generated("reference/http.md", &parts.join("\n\n"));
}

fn route(document: &Value, method: &str, path: &str, operation: &Value) -> String {
    let parameters = items(&operation["parameters"]).map(|it| resolve(document, it));
    let parameters = parameters.filter(|it| it["in"] != "path").map(|it| {
        let header = if it["in"] == "header" { " (header)" } else { "" };
        let required = if it["required"] == true { " (required)" } else { "" };
        format!("| `{}`{header}{required} | {} | {} |", word(&it["name"]), kind(&it["schema"]), meaning(it))
    });
    let (answers, errors): (Vec<_>, Vec<_>) =
        entries(&operation["responses"]).partition(|(status, _)| status.as_str() < "400");
    let answers = answers.iter().map(|(status, it)| format!("| {status} | {} | {} |", body(it), meaning(it)));
    let errors = errors.iter().map(|(status, it)| {
        let codes = if it["description"].is_string() { about(it) } else { about(resolve(document, it)) };
        format!("{status} `{}`", codes.replace(", ", "`, `"))
    });
    paragraphs(&[
        format!("### {}", word(&operation["summary"])),
        format!("`{} {path}`", method.to_uppercase()),
        about(operation).into(),
        table("parameter | type | meaning", parameters),
        operation.get("requestBody").map(|it| format!("Request body: {}.", body(it))).unwrap_or_default(),
        table("status | body | meaning", answers),
        format!("<details><summary>Errors</summary>\n\n{}.\n\n</details>", join(errors, "; ")),
    ])
}

fn schema(name: &str, schema: &Value) -> String {
    let mut parts = vec![format!("### {name}"), about(schema).into(), fields(schema)];
    if schema["anyOf"].is_array() {
        let (objects, others): (Vec<_>, Vec<_>) =
            items(&schema["anyOf"]).partition(|it| it["properties"].is_object());
        let others = others.iter().map(|it| format!("| {} | {} |", kind(it), meaning(it)));
        parts.push(table("one of | meaning", others));
        parts.extend(objects.iter().map(|it| paragraphs(&[format!("One form: {}", about(it)), fields(it)])));
    } else if !schema["properties"].is_object() {
        parts.push(format!("Type: {}.", kind(schema)));
    }
    paragraphs(&parts)
}

fn fields(schema: &Value) -> String {
    let rows = entries(&schema["properties"]).map(|(name, field)| {
        let optional = if items(&schema["required"]).any(|it| it == name) { "" } else { " (optional)" };
        format!("| `{name}`{optional} | {} | {} |", kind(field), meaning(field))
    });
    table("field | type | meaning", rows)
}

/// Describes the type of a value, with links to the schemas that it names.
fn kind(schema: &Value) -> String {
    if let Some(name) = target(schema) {
        let place = match name {
            "Code" => "errors".into(),
            "Update" => "post-operations".into(),
            _ => name.to_lowercase(),
        };
        return format!("[{name}](#{place})");
    }
    if schema["anyOf"].is_array() {
        join(items(&schema["anyOf"]).map(kind), " or ")
    } else if schema["enum"].is_array() {
        join(items(&schema["enum"]).map(|it| format!("`{}`", it.to_string().trim_matches('"'))), ", ")
    } else if let Some(only) = schema.get("const") {
        format!("`{only}`")
    } else if let Some(item) = schema.get("items") {
        format!("array of {}", kind(item))
    } else if let Some(inner) = schema.get("contentSchema") {
        kind(inner)
    } else if schema["additionalProperties"].is_object() {
        format!("object of {}", kind(&schema["additionalProperties"]))
    } else if schema["format"] == "binary" {
        "any bytes".into()
    } else if schema["type"].is_array() {
        join(items(&schema["type"]).map(|it| word(it).into()), " or ")
    } else {
        schema["type"].as_str().unwrap_or("any JSON").into()
    }
}

fn body(message: &Value) -> String {
    join(entries(&message["content"]).map(|(_, it)| kind(&it["schema"])), " or ")
}

/// Returns a table, or nothing if it would have no rows.
fn table(head: &str, rows: impl Iterator<Item = String>) -> String {
    let (rows, line) = (join(rows, "\n"), "---|".repeat(head.split('|').count()));
    if rows.is_empty() { rows } else { format!("| {head} |\n|{line}\n{rows}") }
}

fn paragraphs(parts: &[String]) -> String {
    join(parts.iter().filter(|part| !part.is_empty()).map(|part| part.trim_end().into()), "\n\n")
}

fn join(parts: impl Iterator<Item = String>, separator: &str) -> String {
    parts.collect::<Vec<_>>().join(separator)
}

fn resolve<'a>(document: &'a Value, value: &'a Value) -> &'a Value {
    value["$ref"].as_str().and_then(|reference| document.pointer(&reference[1..])).unwrap_or(value)
}

fn target(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.rsplit('/').next()
}

fn meaning(value: &Value) -> String {
    cell(&about(value).replace('\n', " "))
}

fn about(value: &Value) -> &str {
    word(&value["description"])
}

fn word(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}
