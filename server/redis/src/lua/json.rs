//! `cjson.encode` and `cjson.decode`. Unlike `serde_json`, they take strings that are not UTF-8.

use mlua::{Error, Lua, Result, Table, Value};

use super::limits::{DEPTH_MAX, OUTPUT_BYTES_MAX, check_limits, failure, reach};
use super::values::{as_number, for_each, format_number, string};

/// The bytes that have a short escape, each with the letter after the backslash.
const ESCAPES: [(u8, u8); 8] = [
    (b'"', b'"'),
    (b'\\', b'\\'),
    (b'/', b'/'),
    (8, b'b'),
    (12, b'f'),
    (b'\n', b'n'),
    (b'\r', b'r'),
    (b'\t', b't'),
];

pub(super) fn encode(lua: &Lua, value: &Value) -> Result<Value> {
    let mut out = Vec::new();
    put_value(&mut out, value, 0)?;
    string(lua, &out)
}

pub(super) fn decode(lua: &Lua, text: &[u8]) -> Result<Value> {
    let mut parser = JsonParser { lua, text, start: 0, position: 0 };
    let first = parser.token()?;
    let value = parser.value(first, 0)?;
    match parser.token()? {
        JsonToken::End => Ok(value),
        other => Err(parser.unexpected("the end", &other)),
    }
}

fn put_value(out: &mut Vec<u8>, value: &Value, depth: usize) -> Result<()> {
    check_limits()?;
    match value {
        Value::Nil | Value::LightUserData(_) => put(out, b"null"),
        Value::Boolean(is_true) => put(out, if *is_true { b"true" } else { b"false" }),
        Value::String(text) => put_string(out, &text.as_bytes()),
        Value::Table(_) if depth == DEPTH_MAX => {
            Err(failure(format!("Cannot serialise, excessive nesting ({})", depth + 1)))
        }
        Value::Table(table) => match array_length(table)? {
            0 => put_object(out, table, depth + 1),
            length => {
                for index in 1..=length {
                    put(out, if index == 1 { b"[" } else { b"," })?;
                    put_value(out, &table.raw_get(index)?, depth + 1)?;
                }
                put(out, b"]")
            }
        },
        _ => put(out, number_text(value, "type not supported")?.as_bytes()),
    }
}

/// Returns the highest key if all keys are positive integers, and else 0.
fn array_length(table: &Table) -> Result<usize> {
    let (mut highest, mut count, mut is_array) = (0, 0, true);
    for_each(table, &mut |key, _| {
        match key {
            Value::Integer(index @ 1..) => highest = highest.max(index as usize),
            _ => is_array = false,
        }
        count += 1;
        Ok(())
    })?;
    if is_array && highest > 10 && highest > 2 * count {
        return Err(failure("Cannot serialise table: excessively sparse array"));
    }
    Ok(if is_array { highest } else { 0 })
}

fn put_object(out: &mut Vec<u8>, table: &Table, depth: usize) -> Result<()> {
    put(out, b"{")?;
    let start = out.len();
    for_each(table, &mut |key, value| {
        if out.len() > start {
            put(out, b",")?;
        }
        match &key {
            Value::String(text) => put_string(out, &text.as_bytes())?,
            _ => put_string(out, number_text(&key, "table key must be a number or string")?.as_bytes())?,
        }
        put(out, b":")?;
        put_value(out, &value, depth)
    })?;
    put(out, b"}")
}

/// Formats a finite number. `reason` explains the refusal of any other type.
fn number_text(value: &Value, reason: &str) -> Result<String> {
    match as_number(value) {
        Some(number) if number.is_finite() => Ok(format_number(number, 14)),
        Some(_) => Err(failure("Cannot serialise number: must not be NaN or Inf")),
        None => Err(failure(format!("Cannot serialise {}: {reason}", value.type_name()))),
    }
}

fn put_string(out: &mut Vec<u8>, mut text: &[u8]) -> Result<()> {
    put(out, b"\"")?;
    while let Some(plain) = text.iter().position(|byte| matches!(byte, ..32 | b'"' | b'\\' | b'/' | 127)) {
        check_limits()?;
        put(out, &text[..plain])?;
        match ESCAPES.iter().find(|(byte, _)| *byte == text[plain]) {
            Some((_, letter)) => put(out, &[b'\\', *letter])?,
            None => put(out, format!("\\u{:04x}", text[plain]).as_bytes())?,
        }
        text = &text[plain + 1..];
    }
    put(out, text)?;
    put(out, b"\"")
}

fn put(out: &mut Vec<u8>, bytes: &[u8]) -> Result<()> {
    if out.len() + bytes.len() > OUTPUT_BYTES_MAX {
        return Err(reach(format!("Cannot serialise, the text is longer than {OUTPUT_BYTES_MAX} bytes")));
    }
    out.extend_from_slice(bytes);
    Ok(())
}

enum JsonToken {
    /// One of `{}[]:,`.
    Mark(u8),
    Scalar(Value),
    /// Text that is no token, with its description.
    Invalid(&'static str),
    End,
}

struct JsonParser<'a> {
    lua: &'a Lua,
    text: &'a [u8],
    /// The offset of the last token, or of the fault in it.
    start: usize,
    position: usize,
}

impl JsonParser<'_> {
    fn value(&mut self, first: JsonToken, depth: usize) -> Result<Value> {
        match first {
            JsonToken::Scalar(value) => Ok(value),
            JsonToken::Mark(b'[' | b'{') if depth == DEPTH_MAX => Err(failure(format!(
                "Found too many nested data structures ({}) at character {}",
                depth + 1,
                self.position
            ))),
            JsonToken::Mark(b'[') => self.table(b']', depth + 1),
            JsonToken::Mark(b'{') => self.table(b'}', depth + 1),
            other => Err(self.unexpected("value", &other)),
        }
    }

    /// Reads the rest of an array or object, up to the mark `end`.
    fn table(&mut self, end: u8, depth: usize) -> Result<Value> {
        let table = self.lua.create_table()?;
        let mut token = self.token()?;
        if matches!(token, JsonToken::Mark(mark) if mark == end) {
            return Ok(Value::Table(table));
        }
        for index in 1.. {
            let mut key = Value::Integer(index);
            if end == b'}' {
                key = self.key(token)?;
                token = self.token()?;
            }
            table.raw_set(key, self.value(token, depth)?)?;
            match self.token()? {
                JsonToken::Mark(b',') => token = self.token()?,
                JsonToken::Mark(mark) if mark == end => break,
                other if end == b'}' => return Err(self.unexpected("comma or object end", &other)),
                other => return Err(self.unexpected("comma or array end", &other)),
            }
        }
        Ok(Value::Table(table))
    }

    /// Reads the colon after `token`, which must be a string.
    fn key(&mut self, token: JsonToken) -> Result<Value> {
        let JsonToken::Scalar(key @ Value::String(_)) = token else {
            return Err(self.unexpected("object key string", &token));
        };
        match self.token()? {
            JsonToken::Mark(b':') => Ok(key),
            other => Err(self.unexpected("colon", &other)),
        }
    }

    fn token(&mut self) -> Result<JsonToken> {
        check_limits()?;
        self.take_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r'));
        self.start = self.position;
        let Some(&first) = self.text.get(self.position) else { return Ok(JsonToken::End) };
        if b"{}[]:,\"".contains(&first) {
            self.position += 1;
            return if first == b'"' { self.string() } else { Ok(JsonToken::Mark(first)) };
        }
        let word = self.take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte));
        Ok(JsonToken::Scalar(match word {
            b"true" => Value::Boolean(true),
            b"false" => Value::Boolean(false),
            b"null" => Value::NULL,
            _ => match str::from_utf8(word).ok().and_then(|word| word.parse().ok()) {
                Some(number) => Value::Number(number),
                None if matches!(first, b'-' | b'+' | b'0'..=b'9') => {
                    return Ok(JsonToken::Invalid("invalid number"));
                }
                None => return Ok(JsonToken::Invalid("invalid token")),
            },
        }))
    }

    /// Reads the rest of a string.
    fn string(&mut self) -> Result<JsonToken> {
        let mut bytes = Vec::new();
        let fault = loop {
            bytes.extend_from_slice(self.take_while(|byte| !matches!(byte, b'"' | b'\\' | 0)));
            match &self.text[self.position..] {
                [b'"', ..] => {
                    self.position += 1;
                    return string(self.lua, &bytes).map(JsonToken::Scalar);
                }
                rest @ [b'\\', b'u', ..] => {
                    let Some(letter) = unicode_escape(rest) else { break "invalid unicode escape code" };
                    bytes.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes());
                    self.position += 6 * letter.len_utf16();
                }
                [b'\\', rest @ ..] => {
                    let escape = ESCAPES.iter().find(|(_, letter)| rest.first() == Some(letter));
                    let Some((byte, _)) = escape else { break "invalid escape code" };
                    bytes.push(*byte);
                    self.position += 2;
                }
                _ => break "unexpected end of string",
            }
            check_limits()?;
        };
        self.start = self.position;
        Ok(JsonToken::Invalid(fault))
    }

    fn take_while(&mut self, is_taken: impl Fn(u8) -> bool) -> &[u8] {
        let rest = &self.text[self.position..];
        let length = rest.iter().position(|byte| !is_taken(*byte)).unwrap_or(rest.len());
        self.position += length;
        &rest[..length]
    }

    fn unexpected(&self, expected: &str, token: &JsonToken) -> Error {
        let found = match token {
            JsonToken::Mark(b'{') => "T_OBJ_BEGIN",
            JsonToken::Mark(b'}') => "T_OBJ_END",
            JsonToken::Mark(b'[') => "T_ARR_BEGIN",
            JsonToken::Mark(b']') => "T_ARR_END",
            JsonToken::Mark(b':') => "T_COLON",
            JsonToken::Mark(_) => "T_COMMA",
            JsonToken::Scalar(Value::String(_)) => "T_STRING",
            JsonToken::Scalar(Value::Number(_)) => "T_NUMBER",
            JsonToken::Scalar(Value::Boolean(_)) => "T_BOOLEAN",
            JsonToken::Scalar(_) => "T_NULL",
            JsonToken::Invalid(description) => description,
            JsonToken::End => "T_END",
        };
        failure(format!("Expected {expected} but found {found} at character {}", self.start + 1))
    }
}

/// Reads one `\uXXXX`, or two that are a surrogate pair.
fn unicode_escape(text: &[u8]) -> Option<char> {
    let units = text.as_chunks::<6>().0.iter().take(2).map_while(|escape| {
        let digits = escape.strip_prefix(b"\\u")?;
        digits.iter().try_fold(0, |unit, digit| Some(unit << 4 | char::from(*digit).to_digit(16)? as u16))
    });
    char::decode_utf16(units).next()?.ok()
}
