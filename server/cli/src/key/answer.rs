//! Formats the response to a command on a key: one line of JSON for programs, text for a person.

use super::request::ResultKind;
use super::{folding, inspection};
use crate::CliError;
use crate::args::KeyArg;
use crate::terminal::{Format, Terminal, escape, escape_value, on_one_line};
use meridian_api::elements::{ListItem, Removed, Stored};
use meridian_api::kv::key64;
use meridian_api::sorted::Score;
use meridian_api::value::Embedded;
use meridian_api::{header, strong};
use meridian_client::Answer;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// Returns the output of the command. It ends with a line end.
///
/// # Errors
/// The response is not one that a node sends to such a request.
pub(super) fn format(
    result: ResultKind,
    key: &KeyArg,
    answer: &Answer,
    format: Format,
) -> Result<Vec<u8>, CliError> {
    let mut output = match format {
        Format::Json => on_one_line(&json_line(result, key, answer)?).into_bytes(),
        Format::Text(terminal) => text(result, key, answer, terminal)?,
    };
    if !output.ends_with(b"\n") {
        output.push(b'\n');
    }
    Ok(output)
}

/// The JSON output. A key that is not UTF-8 is given as `bucket` and `key64`.
#[derive(Default, Serialize)]
struct JsonLine<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    bucket: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ok: Option<bool>,
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    kind: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Embedded<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    added: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    removed: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    changed: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    count: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    more: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<&'a str>,
    /// Milliseconds until the key expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_in: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
}

/// Response to a change of a collection.
#[derive(Deserialize)]
#[serde(untagged)]
enum ChangeCount {
    Members {
        added: u64,
        removed: u64,
        /// The real numbers are higher.
        #[serde(default)]
        more: bool,
    },
    Fields {
        changed: u64,
    },
    Elements(Removed),
}

fn json_line(result: ResultKind, key: &KeyArg, answer: &Answer) -> Result<String, CliError> {
    let named = JsonLine { revision: revision(key, answer), ..named(key) };
    let content_type = answer.header("content-type");
    let context = answer.header(header::CONTEXT);
    let expires_in = expires_in(answer);
    let item = (result == ResultKind::Item).then(|| item(answer)).transpose()?;
    let line = match result {
        ResultKind::Item => JsonLine {
            id: item.as_ref().map(|item| item.id.clone()),
            value: item.as_ref().map(|item| Embedded::Json(&item.value)),
            content_type: item
                .as_ref()
                .map(|item| item.content_type.as_deref().unwrap_or("application/json")),
            ..named
        },
        ResultKind::Stored => {
            stored(answer).map(|Stored { id, count, .. }| JsonLine { id, count, ..named })?
        }
        ResultKind::Value => JsonLine {
            kind: answer.header(header::TYPE),
            value: Some(Embedded::of(content_type, &answer.body)),
            content_type,
            expires_in,
            context,
            ..named
        },
        ResultKind::Done => JsonLine { ok: Some(true), expires_in, context, ..named },
        ResultKind::Number => JsonLine { value: Some(Embedded::Json(number(answer)?)), ..named },
        ResultKind::Bool => JsonLine { value: Some(Embedded::Json(boolean(answer)?)), ..named },
        ResultKind::Ttl => JsonLine { expires_in, ..named },
        ResultKind::Inspection => return Ok(json(answer)?.into()),
        ResultKind::ChangeCount => match change_count(answer)? {
            ChangeCount::Members { added, removed, more } => {
                JsonLine { added: Some(added), removed: Some(removed), more: more.then_some(true), ..named }
            }
            ChangeCount::Fields { changed } => JsonLine { changed: Some(changed), ..named },
            ChangeCount::Elements(Removed { removed, count, more, .. }) => {
                JsonLine { removed: Some(removed), count: Some(count), more: more.then_some(true), ..named }
            }
        },
    };
    Ok(serde_json::to_string(&line).expect("strings, numbers and checked JSON can be written"))
}

fn text(result: ResultKind, key: &KeyArg, answer: &Answer, terminal: Terminal) -> Result<Vec<u8>, CliError> {
    let text = match result {
        ResultKind::Value => value_text(answer, terminal),
        ResultKind::Item => escape_value(&item_bytes(answer)?),
        ResultKind::Stored => escape(stored(answer)?.id.as_deref().unwrap_or("ok")),
        ResultKind::Done => {
            revision(key, answer).map_or("ok".into(), |revision| format!("ok, revision {revision}"))
        }
        ResultKind::Ttl => match expires_in(answer) {
            Some(ms) => time_left(ms),
            None if strong::is_strong(key.bucket.as_str()) => {
                "no time to live: a strong key expires only with a lease".into()
            }
            None => "no time to live: the key stays until it is deleted".into(),
        },
        ResultKind::Inspection => {
            let inspected = serde_json::from_slice(&answer.body).map_err(|_| unexpected("replicas"))?;
            inspection::describe(&inspected, terminal)
        }
        ResultKind::Number => number(answer)?.get().into(),
        ResultKind::Bool => boolean(answer)?.get().into(),
        ResultKind::ChangeCount => match change_count(answer)? {
            ChangeCount::Members { added, removed, more } => {
                let more = if more { " and more" } else { "" };
                format!("added {added}, removed {removed}{more}")
            }
            ChangeCount::Fields { changed } => format!("changed {changed}"),
            ChangeCount::Elements(Removed { removed, count, .. }) => {
                format!("removed {removed}, left {count}")
            }
        },
    };
    Ok(text.into_bytes())
}

/// Returns a value for a person. The JSON of a collection gets line breaks if it is too wide, but
/// the bytes that a user has stored keep their layout.
fn value_text(answer: &Answer, terminal: Terminal) -> String {
    let is_collection =
        answer.header(header::TYPE).is_some_and(|kind| !["register", "multi"].contains(&kind));
    match parsed(answer) {
        Some(json) if is_collection => escape_value(folding::folded(json.get(), terminal.columns).as_bytes()),
        _ => escape_value(&answer.body),
    }
}

/// Returns the milliseconds until the key expires.
fn expires_in(answer: &Answer) -> Option<u64> {
    answer.header(header::EXPIRES_IN)?.parse().ok()
}

/// Formats milliseconds in a form that `expire` accepts, like `1h59m58s`. From one second on, it
/// rounds up to seconds.
fn time_left(ms: u64) -> String {
    if ms < 1_000 {
        return format!("{ms}ms");
    }
    let mut seconds = ms.div_ceil(1_000);
    let mut parts = Vec::new();
    for (unit, length) in [("d", 86_400), ("h", 3_600), ("m", 60), ("s", 1)] {
        if seconds >= length {
            parts.push(format!("{}{unit}", seconds / length));
            seconds %= length;
        }
    }
    parts.concat()
}

/// Returns the revision of a strong key.
fn revision(key: &KeyArg, answer: &Answer) -> Option<u64> {
    answer.header("etag").filter(|_| strong::is_strong(key.bucket.as_str())).and_then(strong::revision_of)
}

/// Returns a line with only the key.
fn named(key: &KeyArg) -> JsonLine<'_> {
    let bucket = key.bucket.as_str();
    match str::from_utf8(key.key.as_bytes()) {
        Ok(name) => JsonLine { key: Some(format!("{bucket}/{name}")), ..JsonLine::default() },
        Err(_) => {
            JsonLine { bucket: Some(bucket), key64: Some(key64(key.key.as_bytes())), ..JsonLine::default() }
        }
    }
}

fn number(answer: &Answer) -> Result<&RawValue, CliError> {
    let is_number = |json: &&RawValue| {
        let is_score = answer.header(header::TYPE) == Some("sorted")
            && serde_json::from_str::<Score>(json.get()).is_ok();
        is_score || serde_json::from_str::<i128>(json.get()).is_ok()
    };
    parsed(answer).filter(is_number).ok_or_else(|| unexpected("a number"))
}

fn boolean(answer: &Answer) -> Result<&RawValue, CliError> {
    let is_boolean = |json: &&RawValue| matches!(json.get(), "true" | "false");
    parsed(answer).filter(is_boolean).ok_or_else(|| unexpected("true or false"))
}

fn item(answer: &Answer) -> Result<ListItem, CliError> {
    serde_json::from_slice(&answer.body).map_err(|_| unexpected("an item"))
}

/// Returns the value of the item that a pop has taken.
pub(super) fn item_bytes(answer: &Answer) -> Result<Vec<u8>, CliError> {
    item(answer)?.bytes().ok_or_else(|| unexpected("an item"))
}

fn stored(answer: &Answer) -> Result<Stored, CliError> {
    serde_json::from_slice(&answer.body).map_err(|_| unexpected("an id"))
}

fn change_count(answer: &Answer) -> Result<ChangeCount, CliError> {
    serde_json::from_slice(&answer.body).map_err(|_| unexpected("the number of changes"))
}

fn unexpected(expected: &str) -> CliError {
    CliError::Failed(format!(
        "unexpected response: expected {expected}: check that the endpoint is a Meridian node"
    ))
}

/// Returns the body of the response, which must be JSON.
fn json(answer: &Answer) -> Result<&str, CliError> {
    parsed(answer).map(RawValue::get).ok_or_else(CliError::unexpected_response)
}

fn parsed(answer: &Answer) -> Option<&RawValue> {
    serde_json::from_slice(&answer.body).ok()
}

/// Indents JSON, with a line for each item. Keeps the text of numbers, and has no limit of depth.
pub(super) fn indented(json: &str) -> String {
    let mut out = String::new();
    let mut depth = 0_usize;
    let mut quoted = false;
    let mut escaped = false;
    let mut empty = false;
    let line = |out: &mut String, depth: usize| {
        out.push('\n');
        out.extend(std::iter::repeat_n("  ", depth));
    };
    for letter in json.chars() {
        if quoted {
            quoted = letter != '"' || escaped;
            escaped = letter == '\\' && !escaped;
            out.push(letter);
            continue;
        }
        let closes = matches!(letter, ']' | '}');
        match letter {
            _ if letter.is_ascii_whitespace() => continue,
            _ if closes => {
                depth = depth.saturating_sub(1);
                if !empty {
                    line(&mut out, depth);
                }
            }
            _ if empty => line(&mut out, depth),
            _ => {}
        }
        out.push(letter);
        empty = matches!(letter, '[' | '{');
        depth += usize::from(empty);
        match letter {
            ',' => line(&mut out, depth),
            ':' => out.push(' '),
            _ => quoted = letter == '"',
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_indented() {
        let json = r#"{"a":[1.50, {"b" :"x\\\",[{: y\\"}],"c":{},"d":[ ],"e":[[]]}"#;
        let expected = r#"{
  "a": [
    1.50,
    {
      "b": "x\\\",[{: y\\"
    }
  ],
  "c": {},
  "d": [],
  "e": [
    []
  ]
}"#;
        assert_eq!(indented(json), expected);
        assert_eq!(indented("12345678901234567890123"), "12345678901234567890123");
        let deep = format!("{}{}", "[".repeat(500), "]".repeat(500));
        assert_eq!(indented(&deep).replace(['\n', ' '], ""), deep);
    }
}
