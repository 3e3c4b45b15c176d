//! Splits JSON Lines, or the array in a JSON file, into objects, and counts the lines.

use super::format::{RECORD_BYTES_MAX, Record};
use meridian_api::value::{DEPTH_MAX, depth};
use serde::de::{Deserializer as _, MapAccess, Visitor};
use serde_json::value::RawValue;
use std::fmt;
use std::io::BufRead;

/// The fields in which MongoDB's exports wrap an id, like `{"$oid":"…"}`.
const MONGO_WRAPPERS: [&str; 4] = ["$oid", "$uuid", "$numberLong", "$numberInt"];

/// The place between two objects.
#[derive(Clone, Copy, PartialEq)]
enum Between {
    Start,
    Lines,
    ArrayStart,
    AfterItem,
    AfterComma,
    ArrayEnd,
}

/// The objects of a file. An object may span several lines.
pub(super) struct JsonTexts<R> {
    input: R,
    line: u64,
    place: Between,
    /// True for an array within an object. The rest of the object is not read.
    is_inner: bool,
}

/// The state of a scan: inside or outside of a string.
#[derive(Default)]
struct StringScan {
    is_inside: bool,
    is_escaped: bool,
}

impl<R: BufRead> JsonTexts<R> {
    pub(super) fn new(input: R) -> Self {
        JsonTexts { input, line: 1, place: Between::Start, is_inner: false }
    }

    /// Reads only the array with which the input begins, in this line of its file.
    pub(super) fn of_inner_array(input: R, line: u64) -> Self {
        JsonTexts { line, is_inner: true, ..JsonTexts::new(input) }
    }

    /// Returns the next object with its first line. Only its brackets and its encoding are checked.
    pub(super) fn next_text(&mut self) -> Result<Option<(u64, String)>, String> {
        let found = self.find_object();
        let line = self.line;
        let text = found.and_then(|is_found| is_found.then(|| self.object()).transpose());
        text.map(|text| text.map(|text| (line, text))).map_err(|error| format!("line {line}: {error}"))
    }

    /// Goes to the next `{`. Returns false at the end.
    fn find_object(&mut self) -> Result<bool, String> {
        use Between::{AfterComma, AfterItem, ArrayEnd, ArrayStart, Lines, Start};
        loop {
            let byte = self.input.fill_buf().map_err(|error| error.to_string())?.first().copied();
            self.place = match (self.place, byte) {
                (Start | Lines | ArrayEnd, None) => return Ok(false),
                (ArrayEnd, _) if self.is_inner => return Ok(false),
                (_, None) => return Err("the file ends inside the array".into()),
                (place, Some(b' ' | b'\t' | b'\r' | b'\n')) => place,
                (place @ (Start | Lines | ArrayStart | AfterComma), Some(b'{')) => {
                    self.place = if matches!(place, Start | Lines) { Lines } else { AfterItem };
                    return Ok(true);
                }
                (Start, Some(b'[')) => ArrayStart,
                (AfterItem, Some(b',')) => AfterComma,
                (ArrayStart | AfterItem, Some(b']')) => ArrayEnd,
                (AfterComma, Some(b']')) => return Err("a comma follows the last object: remove it".into()),
                (AfterItem, _) => return Err("expected `,` or `]`".into()),
                (ArrayEnd, _) => return Err("expected nothing after the array".into()),
                _ => return Err("expected a JSON object".into()),
            };
            self.line += u64::from(byte == Some(b'\n'));
            self.input.consume(1);
        }
    }

    fn object(&mut self) -> Result<String, String> {
        let mut text = Vec::new();
        let mut scan = StringScan::default();
        let mut open = 0_usize;
        loop {
            let bytes = self.input.fill_buf().map_err(|error| error.to_string())?;
            if bytes.is_empty() {
                return Err("the object has no end".into());
            }
            let end = bytes.iter().position(|byte| {
                self.line += u64::from(*byte == b'\n');
                match (scan.is_outside(*byte), byte) {
                    (true, b'{') => open += 1,
                    (true, b'}') => open -= 1,
                    _ => {}
                }
                open == 0
            });
            let length = end.map_or(bytes.len(), |end| end + 1);
            text.extend_from_slice(&bytes[..length]);
            self.input.consume(length);
            if text.len() > RECORD_BYTES_MAX {
                return Err("the object has no end within 12 MiB".into());
            }
            if end.is_some() {
                return String::from_utf8(text).map_err(|_| "not UTF-8: save the file as UTF-8".into());
            }
        }
    }
}

impl StringScan {
    /// Takes the next byte. Returns true if no string was open before it.
    fn is_outside(&mut self, byte: u8) -> bool {
        let was_inside = self.is_inside;
        self.is_inside ^= byte == b'"' && !self.is_escaped;
        self.is_escaped = was_inside && byte == b'\\' && !self.is_escaped;
        !was_inside
    }
}

/// Returns the record of an object: its text without the spaces between tokens, under its `field`.
pub(super) fn record(line: u64, text: &str, field: &str) -> Result<Record, String> {
    let key = match key_values(text, field)
        .map_err(|error| format!("invalid JSON: {}", cause(&error, line)))?[..]
    {
        [] => return Err(format!("the object has no field `{field}`")),
        [key] if key.starts_with('"') => {
            serde_json::from_str(key).map_err(|_| format!("`{field}` is not valid Unicode"))?
        }
        [key] if key.starts_with(|first: char| first == '-' || first.is_ascii_digit()) => key.to_owned(),
        [_] => return Err(format!("`{field}` must be a string or a number")),
        _ => return Err(format!("the object has the field `{field}` twice")),
    };
    if depth(text) >= DEPTH_MAX {
        return Err(format!("the object is nested too deeply: the limit is {}", DEPTH_MAX - 1));
    }
    let mut bytes = text.as_bytes().to_vec();
    let mut scan = StringScan::default();
    bytes.retain(|byte| !(scan.is_outside(*byte) && byte.is_ascii_whitespace()));
    Record::of_json(line, &key, bytes)
}

/// Returns the JSON of the fields with a name. If there are none, dots lead into inner objects.
pub(super) fn key_values<'a>(object: &'a str, field: &str) -> serde_json::Result<Vec<&'a str>> {
    let named =
        |object, name: &str| serde_json::Deserializer::from_str(object).deserialize_map(ValuesNamed(name));
    let mut found = named(object, field)?;
    for (dot, _) in field.match_indices('.') {
        if found.is_empty() {
            for inner in named(object, &field[..dot])?.into_iter().filter(|inner| inner.starts_with('{')) {
                found.extend(key_values(inner, &field[dot + 1..])?);
            }
        }
    }
    if let [wrapper] = found[..]
        && wrapper.starts_with('{')
    {
        for name in MONGO_WRAPPERS {
            if let inner @ [_] = &named(wrapper, name)?[..] {
                return Ok(inner.into());
            }
        }
    }
    Ok(found)
}

/// Returns the message of an error in an object that begins in `line`, with the line of the file.
pub(super) fn cause(error: &serde_json::Error, line: u64) -> String {
    let message = error.to_string();
    let message = message.rsplit_once(" at line ").map_or(&message[..], |(message, _)| message);
    match error.line() as u64 {
        0 | 1 => message.into(),
        within => format!("{message} in line {}", line + within - 1),
    }
}

/// A visitor that returns the JSON of the fields with one name.
struct ValuesNamed<'a>(&'a str);

impl<'de> Visitor<'de> for ValuesNamed<'_> {
    type Value = Vec<&'de str>;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut found = Vec::new();
        while let Some((name, value)) = map.next_entry::<String, &RawValue>()? {
            found.extend((name == self.0).then(|| value.get()));
        }
        Ok(found)
    }
}
