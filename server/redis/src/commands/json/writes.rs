//! The commands that change documents. Unlike the operations of HTTP, they create only the last
//! step of a path.

use super::access::{self, NO_KEY, PART_FIELDS};
use super::path::JsonPath;
use super::reads::length;
use crate::call::{Call, Name, Outcome};
use crate::commands::arguments::is;
use crate::commands::values;
use crate::error::Error;
use crate::reply::Reply;
use meridian_core::base::expiry::Lifetime;
use meridian_core::query::plain_key::PlainType;
use meridian_core::types::document::{JsonAction, JsonOp};
use meridian_core::value::decimal::Decimal;
use meridian_core::value::json::{Json, JsonKind};

const NO_AMOUNT: Error = Error::of("ERR value is not a valid float or out of range");

/// Runs JSON.SET and JSON.MERGE.
pub(crate) fn set(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let (path, value) = (&JsonPath::parse(&words[2])?, value(call, &words[3])?);
    let must_exist = match &words[4..] {
        [] => None,
        [option] if is(option, "nx") || is(option, "xx") => Some(is(option, "xx")),
        _ => return Err(Error::SYNTAX),
    };
    let depth = path.steps.len();
    let found = call.prepare(&keys[0], PlainType::Json, |key, budget| {
        Ok((
            access::kind(key, path, depth, budget)?,
            access::kind(key, path, depth.saturating_sub(1), budget)?,
        ))
    })?;
    match found {
        _ if must_exist == Some(!matches!(found, Some((Some(_), _)))) => return Ok(Reply::Null),
        None if depth > 0 => return Err(Error::of("ERR new objects must be created at the root")),
        None | Some((Some(_), _) | (None, Some(JsonKind::Object))) => {}
        Some((None, Some(JsonKind::Array))) if path.indexes.last() == Some(&true) => {
            return Err(Error::of("ERR array index out of range"));
        }
        Some(_) => return Ok(Reply::Null),
    }
    let action = if is(&words[0], "json.merge") { JsonAction::Merge(value) } else { JsonAction::Set(value) };
    write(call, &keys[0], path, action).map(|()| Reply::OK)
}

pub(crate) fn del(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let path = &JsonPath::optional(words)?;
    let found = call.prepare(&keys[0], PlainType::Json, |key, budget| {
        access::kind(key, path, path.steps.len(), budget)
    })?;
    match found.flatten() {
        None => return Ok(false.into()),
        Some(_) if path.steps.is_empty() => values::delete(call, &keys[0])?,
        Some(_) => write(call, &keys[0], path, JsonAction::Remove)?,
    }
    Ok(true.into())
}

pub(crate) fn numincrby(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let (path, amount) = (&JsonPath::parse(&words[2])?, Decimal::parse(&words[3]).ok_or(NO_AMOUNT)?);
    let old = call.prepare(&keys[0], PlainType::Json, |key, budget| {
        match access::kind(key, path, path.steps.len(), budget)? {
            Some(JsonKind::Number) => access::value(key, path, budget).map(Some),
            other => Ok(other.map(|_| None)),
        }
    })?;
    let old = old.ok_or(NO_KEY)?;
    if let Some(Some(_)) = old {
        write(call, &keys[0], path, JsonAction::Increment(amount))?;
    }
    let sum = old.map(|old| old?.plus(amount));
    let text = sum.as_ref().map(|sum| sum.as_ref().map(Json::as_str));
    let number = |text: &str| text.parse().map_or_else(|_| Reply::Double(text.into()), Reply::Integer);
    let numbers = path.reply(text.map(|text| text.map(number)), "a number")?;
    let text = text.map_or("", |text| text.unwrap_or("null"));
    Ok(Reply::ByProtocol(Box::new(if path.lists {
        [Reply::bulk(format!("[{text}]")), numbers]
    } else {
        [Reply::bulk(text), Reply::Array(vec![numbers])]
    })))
}

pub(crate) fn arrappend(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let path = &JsonPath::parse(&words[2])?;
    let items = words[3..].iter().map(|word| value(call, word)).collect::<Result<Vec<_>, _>>()?;
    let old =
        call.prepare(&keys[0], PlainType::Json, |key, budget| length(key, path, budget))?.ok_or(NO_KEY)?;
    if let Some(Some(_)) = old {
        write(call, &keys[0], path, JsonAction::Push(Json::array(items)))?;
    }
    path.reply(old.map(|old| old.map(|length| Reply::count(length + words[3..].len()))), "an array")
}

fn value(call: &Call<'_>, word: &[u8]) -> Result<Json, Error> {
    call.terms.check_value(word.len())?;
    Json::parse(word).map_err(|error| format!("ERR {error}").into())
}

fn write(call: &mut Call<'_>, name: &Name, path: &JsonPath, action: JsonAction) -> Result<(), Error> {
    let mut op = JsonOp { path: path.steps.clone(), action };
    // Each part of a large object would replace the array around it again.
    if let Some(depth) = path.indexes.iter().position(|is_index| *is_index)
        && op.size() > PART_FIELDS
    {
        let inner = op.path.split_off(depth);
        let array = JsonPath { steps: op.path.clone(), indexes: vec![false; depth], ..JsonPath::default() };
        let old = call.read_as(name, PlainType::Json, |key, budget| access::value(key, &array, budget))?;
        let new = op.action.applied(old.flatten(), &inner)?.ok_or(NO_KEY)?;
        call.terms.check_value(new.as_str().len())?;
        op.action = JsonAction::Set(new);
    }
    access::write(call, name, op, Lifetime::Usual)
}
