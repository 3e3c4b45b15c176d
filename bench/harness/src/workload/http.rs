//! The requests of a workload and their answers over HTTP. The context is the token in the header
//! `Meridian-Context`.
//!
//! Clients write all registers as JSON strings, so every answer is JSON.

use super::Drawn;
use crate::history::{Asked, End, Kind, Listed, Listing, Ret, Seen};
use meridian_client::{Answer, Code, Error, Kind as ErrorKind, Method, Outcome, Request};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

const CONTEXT: &str = "meridian-context";

/// Returns a request as a node receives it. The client must send it only once, because the history
/// has a number for each attempt: use one endpoint and `rounds_max(1)`.
pub fn request(bucket: &str, drawn: &Drawn<String>) -> Request {
    if let Some(twin) = &drawn.twin {
        return batch(bucket, drawn, twin);
    }
    let path = format!("/v1/kv/{bucket}/{}", drawn.key);
    let query = match drawn.kind {
        Some(Kind::Multi) if drawn.overwrites => "?type=multi&overwrite=true",
        Some(Kind::Multi) => "?type=multi",
        Some(Kind::Min) => "?type=min",
        _ => "",
    };
    let request = match &drawn.asked {
        Asked::List(listing) => {
            return Request::new(Method::GET, list_path(bucket, listing));
        }
        Asked::Read => return Request::new(Method::GET, path),
        Asked::TakeAll if drawn.deletes && drawn.path.is_none() => Request::new(Method::DELETE, path),
        Asked::Put(value) if drawn.path.is_none() => {
            Request::new(Method::PUT, path + query).body(json!(value).to_string())
        }
        _ => Request::new(Method::POST, path + query).body(operation(drawn).to_string()),
    };
    let request = request.header("content-type", "application/json");
    match &drawn.context {
        Some(context) => request.header(CONTEXT, context),
        None => request,
    }
}

/// Returns an atomic batch that does the same to both keys.
fn batch(bucket: &str, drawn: &Drawn<String>, twin: &str) -> Request {
    let of_key = |key: &str| {
        let mut part = if drawn.asked == Asked::Read { json!({ "get": true }) } else { operation(drawn) };
        part["bucket"] = bucket.into();
        part["key"] = key.into();
        part
    };
    let body = json!({ "atomic": true, "ops": [of_key(&drawn.key), of_key(twin)] });
    Request::new(Method::POST, "/v1/batch").body(body.to_string())
}

fn operation(drawn: &Drawn<String>) -> Json {
    let mut operation = match (&drawn.asked, drawn.kind) {
        (Asked::Put(value), _) => json!({ "op": "set", "value": value }),
        (Asked::Add(members), _) => json!({ "op": "add", "members": members }),
        (Asked::Remove(members), _) => json!({ "op": "remove", "members": members }),
        (Asked::Enable, _) => json!({ "op": "enable" }),
        (Asked::Increment(by), _) => json!({ "op": "increment", "by": by }),
        (Asked::Observe(value), _) => json!({ "op": "observe", "value": value }),
        (_, Some(Kind::Counter)) => json!({ "op": "reset" }),
        (_, Some(Kind::Set)) => json!({ "op": "clear" }),
        (_, Some(Kind::Flag)) => json!({ "op": "disable" }),
        _ => json!({ "op": "remove" }),
    };
    if let Some(path) = drawn.path {
        operation["path"] = path.split('/').collect();
    }
    operation
}

fn list_path(bucket: &str, listing: &Listing) -> String {
    let Listing { prefix, start, end, delimiter, reverse, limit, values, cursor } = listing;
    let mut path = format!("/v1/kv/{bucket}?prefix={prefix}&reverse={reverse}&limit={limit}&values={values}");
    for (name, value) in [("start", start), ("end", end), ("delimiter", delimiter), ("cursor", cursor)] {
        path.extend(value.iter().map(|value| format!("&{name}={value}")));
    }
    path
}

/// Returns the end of a request for the history, and the context of the answer.
pub fn end(drawn: &Drawn<String>, result: Result<Answer, Error>) -> (End, Option<String>) {
    let answer = match result {
        Ok(mut answer) => {
            // A node may keep a write for others. Then the answer has no result.
            drop(answer.take_unconfirmed());
            answer
        }
        Err(error) if drawn.asked == Asked::Read && error.code() == Some(Code::KeyNotFound) => {
            return (End::Ok { ret: Ret::Read(Seen::Nothing), context: None }, None);
        }
        Err(error) => return (failure(&error), None),
    };
    let context = answer.header(CONTEXT).map(String::from);
    match ret(drawn, &answer.body) {
        Some(ret) => (End::Ok { ret, context: context.clone() }, context),
        None => (End::Info { code: format!("invalid answer: {:?}", answer.body) }, None),
    }
}

/// Returns the end of a failed request. The code of an invalid answer violates the rule of
/// [`outcome`](crate::checker::outcome).
pub fn failure(error: &Error) -> End {
    let is_late = || error.attempts().iter().any(|attempt| attempt.reason.ends_with("in time"));
    let code = match error.kind() {
        ErrorKind::Unreachable | ErrorKind::Busy => return End::Fail { code: "unreachable".into() },
        ErrorKind::Refused { code: Some(Code::OutcomeUnknown), .. } => "timeout".into(),
        ErrorKind::Refused { word, .. } if error.outcome() == Outcome::NotApplied => {
            return End::Fail { code: word.clone() };
        }
        ErrorKind::Unanswered => if is_late() { "timeout" } else { "reset" }.into(),
        _ => error.to_string(),
    };
    End::Info { code }
}

/// Returns the result in the body of an answer; `None` if the body is invalid.
fn ret(drawn: &Drawn<String>, body: &[u8]) -> Option<Ret> {
    if body.is_empty() {
        return Some(Ret::Wrote { changed: None, now: None });
    }
    let json: Json = serde_json::from_slice(body).ok()?;
    if let Some(twin) = &drawn.twin {
        return batch_ret(drawn, twin, &json["results"]);
    }
    match &drawn.asked {
        Asked::List(listing) => page(&json, listing.reverse),
        Asked::Read => Some(Ret::Read(seen(&json, drawn.kind)?)),
        asked if json.is_object() => {
            let count = if matches!(asked, Asked::Add(_)) { "added" } else { "removed" };
            let changed = json.get("changed").or(json.get(count))?.as_u64();
            Some(Ret::Wrote { changed, now: None })
        }
        _ => Some(Ret::Wrote { changed: None, now: Some(seen(&json, drawn.kind)?) }),
    }
}

/// Returns the result of an atomic batch.
fn batch_ret(drawn: &Drawn<String>, twin: &str, results: &Json) -> Option<Ret> {
    if drawn.asked != Asked::Read {
        return Some(Ret::Wrote { changed: Some(results[0]["value"]["added"].as_u64()?), now: None });
    }
    let part = |result: &Json| match result["code"].as_str() {
        Some("key_not_found") => Some(Seen::Nothing),
        _ => seen(&result["value"], drawn.kind),
    };
    let parts = [(drawn.key.clone(), part(&results[0])?), (twin.into(), part(&results[1])?)];
    Some(Ret::Read(Seen::Fields(parts.into())))
}

/// Merges the keys and the common prefixes of a page.
fn page(json: &Json, reverse: bool) -> Option<Ret> {
    let text = |json: &Json| json.as_str().unwrap_or_default().to_owned();
    let mut keys = json["keys"].as_array()?.iter().map(|entry| text(&entry["key"])).peekable();
    let mut entries = Vec::new();
    for prefix in json["prefixes"].as_array().into_iter().flatten().map(text) {
        while let Some(key) = keys.next_if(|key| (*key < prefix) != reverse) {
            entries.push(Listed::Key(key));
        }
        entries.push(Listed::Prefix(prefix));
    }
    entries.extend(keys.map(Listed::Key));
    Some(Ret::Page { entries, next: json.get("next").map(text) })
}

fn seen(json: &Json, kind: Option<Kind>) -> Option<Seen> {
    Some(match json {
        Json::String(text) => Seen::Values([text.clone()].into()),
        Json::Array(_) if kind == Some(Kind::Multi) => {
            Seen::Values(serde_json::from_value(json.clone()).ok()?)
        }
        Json::Array(_) => Seen::Members(serde_json::from_value(json.clone()).ok()?),
        Json::Bool(is_on) => Seen::Flag(*is_on),
        Json::Number(number) => Seen::Number(number.as_i128()?),
        Json::Object(_) => {
            let mut fields = BTreeMap::new();
            flatten(json, "", &mut fields)?;
            Seen::Fields(fields)
        }
        Json::Null => return None,
    })
}

/// Collects the fields that are not maps, by path.
fn flatten(json: &Json, path: &str, fields: &mut BTreeMap<String, Seen>) -> Option<()> {
    match json {
        Json::Object(below) => {
            for (name, json) in below {
                flatten(json, &format!("{path}/{name}"), fields)?;
            }
        }
        other => _ = fields.insert(path.trim_start_matches('/').into(), seen(other, None)?),
    }
    Some(())
}
