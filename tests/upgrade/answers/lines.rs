//! Answers as lists of small parts, so that a mask or a reason covers one part and not the rest.

use meridian_harness::Output;
use meridian_harness::http::Answer;
use meridian_harness::resp::Frame;
use serde_json::Value as Json;
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};

/// A part of an answer: a status, a header, a line of text, or one value in JSON or in a reply.
pub(super) struct Line {
    pub(super) place: String,
    pub(super) value: String,
}

impl Line {
    pub(super) fn new(place: &str, value: &impl ToString) -> Line {
        Line { place: place.into(), value: value.to_string() }
    }
}

/// Returns the parts of an HTTP answer.
pub(super) fn of_http(request: &str, answer: &Answer) -> Vec<Line> {
    let mut lines = vec![Line::new("status", &answer.status)];
    // The length follows from the body, and the order of headers means nothing.
    let headers = answer.headers.iter().filter(|(name, _)| name != "date" && name != "content-length");
    lines.extend(headers.collect::<BTreeSet<_>>().iter().map(|(name, value)| Line::new(name, value)));
    match request {
        "GET /metrics" => lines.extend(metrics(&answer.text())),
        // The rest of the document is prose, or follows from the answers.
        "GET /openapi.json" => {
            lines.extend(operations(&answer.json()).iter().map(|it| Line::new(it, &"exists")));
        }
        _ => match str::from_utf8(&answer.body) {
            Ok(text) => add_text(&mut lines, "body", text),
            Err(_) => lines.push(Line::new("bytes", &answer.body.escape_ascii())),
        },
    }
    lines
}

/// Returns the parts of a Redis reply.
pub(super) fn of_reply(place: &str, reply: &Frame) -> Vec<Line> {
    let (kind, items): (&str, Vec<&Frame>) = match reply {
        Frame::Array(items) => ("array", items.iter().collect()),
        Frame::Set(items) => ("set", items.iter().collect()),
        Frame::Push(items) => ("push", items.iter().collect()),
        Frame::Map(pairs) => ("map", pairs.iter().flat_map(|(name, value)| [name, value]).collect()),
        // A report like that of INFO.
        Frame::Bulk(bytes) if bytes.starts_with(b"# ") => {
            return reply.text().lines().map(|line| Line::new(place, &line)).collect();
        }
        single => return vec![Line::new(place, &single.to_string().replace('\n', "\\n"))],
    };
    let mut lines = vec![Line::new(place, &kind)];
    for (at, item) in items.iter().enumerate() {
        lines.extend(of_reply(&format!("{place}/{at}"), item));
    }
    lines
}

/// Returns the parts of the result of a command line.
pub(super) fn of_output(output: &Output) -> Vec<Line> {
    let exit = output.code().map_or(output.status.to_string(), |code| code.to_string());
    let mut lines = vec![Line::new("exit", &exit)];
    add_text(&mut lines, "stdout", &output.stdout);
    add_text(&mut lines, "stderr", &output.stderr);
    lines
}

/// Returns the operations of an OpenAPI document, like `GET /v1/kv/{bucket}`.
pub(super) fn operations(document: &Json) -> Vec<String> {
    let mut found = Vec::new();
    for (path, methods) in document["paths"].as_object().expect("the document has paths") {
        let methods = methods.as_object().expect("a path has methods").keys();
        found.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
    }
    found
}

/// Returns the name and kind of each metric, and the names of its labels.
fn metrics(text: &str) -> Vec<Line> {
    let mut found = BTreeSet::new();
    for line in text.lines() {
        if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' ')) {
            found.insert((name, kind.to_owned()));
        } else if !line.starts_with('#')
            && let Some((name, labels)) = line.split_once('{')
        {
            // The values of the labels are in quotes.
            let names = labels.split('"').step_by(2).filter(|part| part.ends_with('='));
            found.insert((name, names.collect()));
        }
    }
    found.iter().map(|(name, value)| Line::new(name, value)).collect()
}

/// Adds a text: as JSON if it is that, and otherwise by lines, which may be JSON or events.
fn add_text(lines: &mut Vec<Line>, place: &str, text: &str) {
    if text.is_empty() {
        return;
    }
    let content = text.trim_end_matches('\n');
    if add_json(lines, place, content) {
        lines.push(Line::new(&format!("{place} ends with line breaks"), &(text.len() - content.len())));
        return;
    }
    for line in text.split('\n') {
        if !add_json(lines, place, line.strip_prefix("data: ").unwrap_or(line)) {
            lines.push(Line::new(place, &line.replace('\r', "\\r")));
        }
    }
}

/// Adds the values in a JSON object or array, with the digits and escapes that they have. Returns
/// false if the text is anything else, or has no values.
fn add_json(lines: &mut Vec<Line>, place: &str, text: &str) -> bool {
    let values: Vec<(String, &RawValue)> = if let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(text) {
        items.into_iter().enumerate().map(|(at, item)| (format!("[{at}]"), item)).collect()
    } else if let Ok(members) = serde_json::from_str::<BTreeMap<String, &RawValue>>(text) {
        members.into_iter().map(|(name, value)| (format!(".{}", name.escape_debug()), value)).collect()
    } else {
        return false;
    };
    for (step, value) in &values {
        let place = format!("{place}{step}");
        if !add_json(lines, &place, value.get()) {
            lines.push(Line::new(&place, value));
        }
    }
    !values.is_empty()
}
