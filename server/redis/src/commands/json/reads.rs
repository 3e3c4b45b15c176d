//! The commands that read documents.

use super::access::{self, NO_KEY};
use super::path::JsonPath;
use crate::call::{Budget, Call, Name, Outcome};
use crate::commands::arguments::is;
use crate::error::Error;
use crate::reply::Reply;
use meridian_core::query::plain_key::{PlainKey, PlainType};
use meridian_core::value::json::{Json, JsonKind};
use std::collections::{BTreeMap, BTreeSet};

/// The options of JSON.GET that lay its text out.
const LAYOUT: [&str; 3] = ["indent", "newline", "space"];

pub(crate) fn get(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let (mut layout, mut paths, mut words) = ([&b""[..]; 3], Vec::new(), words[2..].iter());
    while let Some(word) = words.next() {
        if let Some(at) = LAYOUT.iter().position(|option| is(word, option)) {
            layout[at] = words.next().ok_or(Error::SYNTAX)?;
        } else if !is(word, "noescape") {
            paths.push(JsonPath::parse(word)?);
        }
    }
    paths.extend(paths.is_empty().then(JsonPath::default));
    let lists = paths.iter().any(|path| path.lists);
    let text = call.read_as(&keys[0], PlainType::Json, |key, budget| {
        let mut found = Vec::new();
        for path in &paths {
            budget.spend(1, 0)?;
            found
                .push((path.text.clone(), matches(key, path, lists, budget)?.ok_or_else(|| path.missing())?));
        }
        let mut named = BTreeSet::new();
        found.retain(|(path, _)| named.insert(path.clone()));
        let json = if paths.len() == 1 { found.remove(0).1 } else { Json::object(found) };
        laid_out(&json, layout, budget)
    })?;
    Ok(text.into())
}

pub(crate) fn mget(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let path = &JsonPath::parse(&words[words.len() - 1])?;
    let read = |key: &PlainKey<'_>, budget: &mut Budget| {
        let is_document = key.plain_type() == Some(PlainType::Json);
        let found = is_document.then(|| matches(key, path, path.lists, budget)).transpose()?.flatten();
        Ok(found.map_or(Reply::Null, |json| Reply::bulk(json.as_str())))
    };
    keys.iter().map(|name| call.read(name, read)).collect::<Result<_, _>>().map(Reply::Array)
}

pub(crate) fn value_type(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let path = &JsonPath::optional(words)?;
    let found = call.read_as(&keys[0], PlainType::Json, |key, budget| {
        let Some(kind) = access::kind(key, path, path.steps.len(), budget)? else { return Ok(None) };
        let is_whole = |number: Json| !number.as_str().contains(['.', 'e', 'E']);
        Ok(Some(Reply::bulk(match kind {
            JsonKind::Object => "object",
            JsonKind::Array => "array",
            JsonKind::String => "string",
            JsonKind::Number if access::value(key, path, budget)?.is_some_and(is_whole) => "integer",
            JsonKind::Number => "number",
            JsonKind::Boolean => "boolean",
            JsonKind::Null => "null",
        })))
    })?;
    let reply = match found {
        Some(name) if path.lists => Reply::Array(name.into_iter().collect()),
        found => found.flatten().unwrap_or(Reply::Null),
    };
    Ok(Reply::ByProtocol([reply.clone(), Reply::Array(vec![reply])].into()))
}

pub(crate) fn arrlen(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let path = &JsonPath::optional(words)?;
    match call.read_as(&keys[0], PlainType::Json, |key, budget| length(key, path, budget))? {
        Some(found) => path.reply(found.map(|length| length.map(Reply::count)), "an array"),
        None if path.lists => Err(NO_KEY),
        None => Ok(Reply::Null),
    }
}

/// Runs JSON.OBJKEYS and JSON.OBJLEN.
pub(crate) fn objkeys(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let path = &JsonPath::optional(words)?;
    let found = call.read_as(&keys[0], PlainType::Json, |key, budget| {
        Ok(access::value(key, path, budget)?.map(|value| value.members()))
    })?;
    let reply = |members: BTreeMap<String, Json>| {
        if is(&words[0], "json.objlen") {
            Reply::count(members.len())
        } else {
            Reply::Array(members.into_keys().map(Reply::bulk).collect())
        }
    };
    match found {
        None | Some(None) if !path.lists => Ok(Reply::Null),
        None => Err(NO_KEY),
        Some(found) => path.reply(found.map(|members| members.map(reply)), "an object"),
    }
}

/// Returns the number of items at a path, in the form that [`JsonPath::reply`] takes.
pub(super) fn length(
    key: &PlainKey<'_>,
    path: &JsonPath,
    budget: &mut Budget,
) -> Result<Option<Option<usize>>, Error> {
    match access::kind(key, path, path.steps.len(), budget)? {
        Some(JsonKind::Array) => {
            let array = access::value(key, path, budget)?;
            budget.spend(
                array.as_ref().map_or(0, |it| it.as_str().len() / access::SEARCHED_BYTES_PER_ROW),
                0,
            )?;
            Ok(array.map(|it| it.item_count()))
        }
        other => Ok(other.map(|_| None)),
    }
}

/// Returns the value at a path, or if it `lists`, an array with the value or without one.
fn matches(
    key: &PlainKey<'_>,
    path: &JsonPath,
    lists: bool,
    budget: &mut Budget,
) -> Result<Option<Json>, Error> {
    let value = access::value(key, path, budget)?;
    Ok(if lists { Some(Json::array(value)) } else { value })
}

fn laid_out(json: &Json, layout: [&[u8]; 3], budget: &mut Budget) -> Result<Vec<u8>, Error> {
    if layout.iter().all(|it| it.is_empty()) {
        return Ok(json.as_str().into());
    }
    let [indent, newline, space] = layout;
    let (mut text, mut level, mut before) = (Vec::new(), 0, "");
    for token in json.tokens() {
        let (opens, closes) = (matches!(before, "{" | "["), matches!(token, "}" | "]"));
        level = level + usize::from(opens) - usize::from(closes);
        if opens != closes || before == "," {
            budget.spend(0, newline.len() + level * indent.len())?;
            text.extend([newline, &indent.repeat(level)].concat());
        } else if before == ":" {
            budget.spend(0, space.len())?;
            text.extend(space);
        }
        text.extend(token.as_bytes());
        before = token;
    }
    Ok(text)
}
