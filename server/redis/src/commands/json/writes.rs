//! The commands that change documents. Unlike the operations of HTTP, they create only the last
//! step of a path.

use super::access::{self, NO_KEY};
use super::path::JsonPath;
use super::reads::length;
use crate::call::{Call, Name, Outcome};
use crate::commands::arguments::{self, integer, is};
use crate::commands::values;
use crate::error::Error;
use crate::reply::Reply;
use meridian_core::base::expiry::Lifetime;
use meridian_core::query::plain_key::PlainType;
use meridian_core::types::document::{JsonAction, JsonOp, JsonStep};
use meridian_core::value::decimal::Decimal;
use meridian_core::value::json::{Json, JsonKind};

const NO_AMOUNT: Error = Error::of("ERR value is not a valid float or out of range");
const OUT_OF_BOUNDS: Error = Error::of("ERR index out of bounds");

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
    let event = arguments::among(words, &["json.merge", "json.set"]);
    let action = if event == "json.merge" { JsonAction::Merge(value) } else { JsonAction::Set(value) };
    write(call, &keys[0], path, action, event).map(|()| Reply::OK)
}

pub(crate) fn del(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let path = &JsonPath::optional(words)?;
    let found = call.prepare(&keys[0], PlainType::Json, |key, budget| {
        access::kind(key, path, path.steps.len(), budget)
    })?;
    match found.flatten() {
        None => return Ok(false.into()),
        Some(_) if path.steps.is_empty() => values::delete_and_notify(call, &keys[0])?,
        Some(_) => write(call, &keys[0], path, JsonAction::Remove, "json.del")?,
    }
    Ok(true.into())
}

pub(crate) fn numincrby(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let path = &JsonPath::parse(&words[2])?;
    let amount = Decimal::parse(&words[3]).filter(|_| !Decimal::vanishes(&words[3])).ok_or(NO_AMOUNT)?;
    let old = call.prepare(&keys[0], PlainType::Json, |key, budget| {
        match access::kind(key, path, path.steps.len(), budget)? {
            Some(JsonKind::Number) => access::value(key, path, budget).map(Some),
            other => Ok(other.map(|_| None)),
        }
    })?;
    let old = old.ok_or(NO_KEY)?;
    let sum = match old {
        Some(Some(old)) if Decimal::vanishes(old.as_str().as_bytes()) => return Err(NO_AMOUNT),
        Some(Some(_)) => {
            write(call, &keys[0], path, JsonAction::Increment(amount), "json.numincrby")?;
            // Only the number as it was set tells whether the sum has a point.
            call.read_as(&keys[0], PlainType::Json, |key, budget| access::value(key, path, budget))?
        }
        other => other,
    };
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
        write(call, &keys[0], path, JsonAction::Push(Json::array(items)), "json.arrappend")?;
    }
    path.reply(old.map(|old| old.map(|length| Reply::count(length + words[3..].len()))), "an array")
}

pub(crate) fn arrinsert(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let (path, index) = (&JsonPath::parse(&words[2])?, integer(&words[3])?);
    let items = words[4..].iter().map(|word| value(call, word)).collect::<Result<Vec<_>, _>>()?;
    let old =
        call.prepare(&keys[0], PlainType::Json, |key, budget| length(key, path, budget))?.ok_or(NO_KEY)?;
    if let Some(Some(length)) = old {
        let position = usize::try_from(index).ok().or_else(|| length.checked_add_signed(index as isize));
        let position = position.filter(|position| *position <= length).ok_or(OUT_OF_BOUNDS)?;
        write(call, &keys[0], path, JsonAction::Insert(position, Json::array(items)), "json.arrinsert")?;
    }
    path.reply(old.map(|old| old.map(|length| Reply::count(length + words[4..].len()))), "an array")
}

pub(crate) fn arrpop(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let (path, index) = match words {
        [_, _, path, index] => (JsonPath::parse(path)?, integer(index)?),
        _ => (JsonPath::optional(words)?, -1),
    };
    call.may_read(&keys[0])?;
    let found = call.prepare(&keys[0], PlainType::Json, |key, budget| {
        let length = length(key, &path, budget)?;
        let Some(Some(count @ 1..)) = length else { return Ok((length, None)) };
        // An index beyond the array names the item at that end.
        let last = count as i64 - 1;
        let item = path.item(if index < 0 { index + last + 1 } else { index }.clamp(0, last));
        Ok((length, access::value(key, &item, budget)?.map(|value| (item, value))))
    })?;
    let (length, popped) = found.ok_or(NO_KEY)?;
    if let Some((item, _)) = &popped {
        write(call, &keys[0], item, JsonAction::Remove, "json.arrpop")?;
    }
    let popped = popped.map_or(Reply::Null, |(_, value)| Reply::bulk(value.as_str()));
    path.reply(length.map(|length| length.map(|_| popped)), "an array")
}

fn value(call: &Call<'_>, word: &[u8]) -> Result<Json, Error> {
    call.terms.check_value(word.len())?;
    Json::parse(word).map_err(|error| format!("ERR {error}").into())
}

fn write(
    call: &mut Call<'_>,
    name: &Name,
    path: &JsonPath,
    action: JsonAction,
    event: &'static str,
) -> Result<(), Error> {
    let step = |(text, is_index): (&String, &bool)| JsonStep { text: text.clone(), is_index: *is_index };
    let path = path.steps.iter().zip(&path.indexes).map(step).collect();
    access::write(call, name, JsonOp { path, action }, Lifetime::Usual)?;
    call.notify(name, event);
    Ok(())
}
