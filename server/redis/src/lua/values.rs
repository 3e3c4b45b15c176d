//! Conversions between replies and Lua's values, as Redis makes them for a script that uses RESP2.

use mlua::{Lua, Result, Table, Value};

use super::limits::{DEPTH_MAX, OUTPUT_BYTES_MAX, check_limits, reach};
use crate::float;
use crate::reply::Reply;

/// Converts a command's reply for the script.
pub(super) fn to_lua(lua: &Lua, reply: &Reply) -> Result<Value> {
    let wrapped = |field: &str, text: &str| {
        let table = lua.create_table()?;
        table.raw_set(field, text)?;
        Ok(Value::Table(table))
    };
    match reply {
        Reply::Status(text) => wrapped("ok", text),
        Reply::Error(text) => wrapped("err", text),
        Reply::Integer(number) => Ok(Value::Number(*number as f64)),
        Reply::Bulk(bytes) => string(lua, bytes),
        Reply::Text(text) | Reply::Double(text) => string(lua, text.as_bytes()),
        Reply::Null | Reply::NullArray => Ok(Value::Boolean(false)),
        Reply::Array(items) | Reply::Set(items) | Reply::Push(items) => {
            list(lua, &mut items.iter().map(|item| to_lua(lua, item)))
        }
        Reply::ByProtocol(both) => to_lua(lua, &both[0]),
        Reply::Keyed(pairs) => list(
            lua,
            &mut pairs
                .iter()
                .map(|(key, value)| list(lua, &mut [key, value].map(|it| to_lua(lua, it)).into_iter())),
        ),
        Reply::Map(pairs) | Reply::Pairs(pairs) => {
            let items = pairs.iter().flat_map(|(name, value)| [name, value]);
            list(lua, &mut items.map(|item| to_lua(lua, item)))
        }
    }
}

pub(super) fn string(lua: &Lua, bytes: &[u8]) -> Result<Value> {
    lua.create_string(bytes).map(Value::String)
}

pub(super) fn list(lua: &Lua, items: &mut dyn Iterator<Item = Result<Value>>) -> Result<Value> {
    let table = lua.create_table_with_capacity(items.size_hint().0, 0)?;
    for (index, item) in (1..).zip(items) {
        if index % 1024 == 0 {
            check_limits()?;
        }
        table.raw_seti(index, item?)?;
    }
    Ok(Value::Table(table))
}

/// Converts the `count` arguments of `redis.call` to the words of a command.
pub(super) fn to_words(arguments: &Table, count: usize) -> std::result::Result<Vec<Vec<u8>>, Reply> {
    if count == 0 {
        return Err(Reply::error("ERR Please specify at least one argument for this redis lib call"));
    }
    let mut words = Vec::with_capacity(count);
    let mut bytes = 0;
    for index in 1..=count {
        let word = match arguments.raw_get(index) {
            Ok(Value::String(text)) => text.as_bytes().to_vec(),
            Ok(Value::Integer(number)) => float::format(number as f64).into_bytes(),
            Ok(Value::Number(number)) => float::format(number).into_bytes(),
            _ => return Err(Reply::error("ERR Lua redis lib command arguments must be strings or integers")),
        };
        bytes += size_of::<Vec<u8>>() + word.len();
        if bytes > OUTPUT_BYTES_MAX {
            let limit = reach(format!("the command is larger than {OUTPUT_BYTES_MAX} bytes"));
            return Err(Reply::error(format!("ERR {limit}")));
        }
        words.push(word);
    }
    Ok(words)
}

/// Converts the result of a script. No metamethod is called.
pub(super) fn to_reply(value: Value) -> Result<Reply> {
    ReplySize::default().convert(value, 0)
}

/// The size of the reply so far.
#[derive(Default)]
struct ReplySize {
    bytes: usize,
}

impl ReplySize {
    fn convert(&mut self, value: Value, depth: usize) -> Result<Reply> {
        self.add(size_of::<Reply>())?;
        Ok(match value {
            Value::Boolean(true) => Reply::Integer(1),
            Value::Integer(number) => Reply::Integer(number),
            Value::Number(number) if number.abs() < i64::MAX as f64 => Reply::Integer(number as i64),
            // Redis on x86 gives this for a number that does not fit.
            Value::Number(_) => Reply::Integer(i64::MIN),
            Value::String(text) => {
                let bytes = text.as_bytes();
                self.add(bytes.len())?;
                Reply::Bulk(bytes.to_vec())
            }
            Value::Table(_) if depth == DEPTH_MAX => return Err(reach("reached lua stack limit")),
            Value::Table(table) => match self.convert_typed(&table, depth + 1)? {
                Some(reply) => reply,
                None => Reply::Array(self.convert_list(&table, depth + 1)?),
            },
            _ => Reply::Null,
        })
    }

    /// Converts a table that names its type, like `{ok = "OK"}`.
    fn convert_typed(&mut self, table: &Table, depth: usize) -> Result<Option<Reply>> {
        check_limits()?;
        if let Some(text) = self.text(table, "err")? {
            return Ok(Some(Reply::Error(text)));
        }
        if let Some(text) = self.text(table, "ok")? {
            return Ok(Some(Reply::Status(text.into())));
        }
        if let Some(number) = as_number(&table.raw_get("double")?) {
            let text = match number {
                _ if number.is_nan() => "nan".into(),
                0.0 if number.is_sign_negative() => "-0".into(),
                _ => float::format(number),
            };
            return Ok(Some(Reply::bulk(text)));
        }
        if let Some(digits) = self.text(table, "big_number")? {
            return Ok(Some(Reply::bulk(digits)));
        }
        if let Value::Table(verbatim) = table.raw_get("verbatim_string")?
            && let Some(text) = self.text(&verbatim, "string")?
        {
            return Ok(Some(Reply::Text(text)));
        }
        if let Value::Table(map) = table.raw_get("map")? {
            let mut pairs = Vec::new();
            for_each(&map, &mut |name, value| {
                pairs.push((self.convert(name, depth)?, self.convert(value, depth)?));
                Ok(())
            })?;
            return Ok(Some(Reply::Map(pairs)));
        }
        if let Value::Table(set) = table.raw_get("set")? {
            let mut members = Vec::new();
            for_each(&set, &mut |member, _| self.convert(member, depth).map(|member| members.push(member)))?;
            return Ok(Some(Reply::Set(members)));
        }
        Ok(None)
    }

    /// Converts the items before the first `nil`.
    fn convert_list(&mut self, table: &Table, depth: usize) -> Result<Vec<Reply>> {
        let mut items = Vec::new();
        loop {
            match table.raw_get(items.len() + 1)? {
                Value::Nil => return Ok(items),
                item => items.push(self.convert(item, depth)?),
            }
        }
    }

    fn text(&mut self, table: &Table, field: &str) -> Result<Option<String>> {
        let Value::String(text) = table.raw_get(field)? else { return Ok(None) };
        self.add(text.as_bytes().len())?;
        Ok(Some(text.to_string_lossy()))
    }

    fn add(&mut self, bytes: usize) -> Result<()> {
        self.bytes += bytes;
        if self.bytes > OUTPUT_BYTES_MAX {
            return Err(reach(format!("the reply is larger than {OUTPUT_BYTES_MAX} bytes")));
        }
        Ok(())
    }
}

/// Visits the keys and values of a table until the script reaches a limit.
pub(super) fn for_each(table: &Table, visit: &mut dyn FnMut(Value, Value) -> Result<()>) -> Result<()> {
    table.for_each(|key, value| check_limits().and_then(|()| visit(key, value)))
}

pub(super) fn as_number(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(number) => Some(*number as f64),
        Value::Number(number) => Some(*number),
        _ => None,
    }
}

/// Formats a number like C's `%g` with `digits` significant digits.
pub(super) fn format_number(number: f64, digits: i32) -> String {
    if number.fract() == 0.0 && number.abs() < 1e14 {
        return itoa::Buffer::new().format(number as i64).into();
    }
    let scientific = format!("{number:.*e}", digits as usize - 1);
    let Some((mantissa, Ok(exponent))) =
        scientific.split_once('e').map(|(left, right)| (left, right.parse()))
    else {
        return scientific.to_ascii_lowercase();
    };
    let trimmed = |text: &str| {
        if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }.to_string()
    };
    if (-4..digits).contains(&exponent) {
        trimmed(&format!("{number:.*}", (digits - 1 - exponent) as usize))
    } else {
        format!("{}e{exponent:+03}", trimmed(mantissa))
    }
}
