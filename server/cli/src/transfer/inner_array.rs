//! The search for the records of a JSON file that is one object, like `{"data":[…]}` or GeoJSON.

use super::json_texts::key_values;
use crate::terminal::escape_line;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use std::cell::Cell;
use std::fmt;
use std::io::{self, Read};

/// An array within an object.
pub(super) struct InnerArray {
    /// The names of the fields around it, with dots.
    pub(super) path: String,
    /// The offset and the line of its bracket.
    pub(super) offset: u64,
    pub(super) line: u64,
}

/// The state of a search. It looks into objects, and skips everything else.
struct ArraySearch<'a> {
    /// The field with the key.
    field: &'a str,
    /// The path of the array, if it is given.
    named: Option<&'a str>,
    /// The path of the present value; `None` for the whole file.
    path: Option<String>,
    position: &'a Cell<(u64, u64)>,
    found: Vec<InnerArray>,
    /// True if the object itself has the key.
    has_key: bool,
}

/// A reader that counts its bytes and lines.
struct CountedInput<'a, R>(R, &'a Cell<(u64, u64)>);

/// Returns the array with the path `named`, or else the one whose first record has the key `field`.
/// Returns `None` if the file is one or more records by itself.
pub(super) fn find(input: impl Read, field: &str, named: Option<&str>) -> Result<Option<InnerArray>, String> {
    let position = &Cell::new((0, 1));
    let mut search = ArraySearch { field, named, path: None, position, found: Vec::new(), has_key: false };
    let mut json = serde_json::Deserializer::from_reader(CountedInput(input, position));
    let parsed = (&mut search).deserialize(&mut json);
    let is_alone = parsed.is_ok() && json.end().is_ok();
    if let Some(array) = search.found.first().filter(|_| named.is_none() && search.has_key && is_alone) {
        let note = format!("the file is one record. For those in `{:.200}`, give --array", array.path);
        eprintln!("meridian: warning: {}", escape_line(&note));
    }
    if named.is_none() && (search.has_key || search.found.is_empty() || parsed.is_ok() && !is_alone) {
        return Ok(None);
    }
    parsed.map_err(|error| format!("invalid JSON: {error}"))?;
    let paths: Vec<_> = search.found.iter().map(|array| format!("`{}`", array.path)).collect();
    match paths.len() {
        _ if !is_alone => {
            Err(format!("line {}: with --array, the file must be one object", position.get().1))
        }
        0 => Err(format!("the object has no array `{}`", named.unwrap_or_default())),
        1 => Ok(search.found.pop()),
        _ => Err(format!("the arrays {:.200} have records: name one with --array", paths.join(", "))),
    }
}

impl<'de> DeserializeSeed<'de> for &mut ArraySearch<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, value: D) -> Result<(), D::Error> {
        value.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut ArraySearch<'_> {
    type Value = ();

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("JSON")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let outer = self.path.take();
        while let Some(name) = map.next_key::<String>()? {
            let path = outer.as_ref().map_or(name.clone(), |outer| format!("{outer}.{name}"));
            self.has_key |= path == self.field;
            self.path = Some(path);
            map.next_value_seed(&mut *self)?;
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let (after_bracket, line) = self.position.get();
        let first = items.next_element::<Box<RawValue>>()?;
        let has_key = |record: &RawValue| key_values(record.get(), self.field).is_ok_and(|it| !it.is_empty());
        if let Some(path) = self.path.clone()
            && self.named.map_or_else(|| first.as_deref().is_some_and(has_key), |named| named == path)
        {
            self.found.push(InnerArray { path, offset: after_bracket - 1, line });
        }
        while first.is_some() && items.next_element::<IgnoredAny>()?.is_some() {}
        Ok(())
    }

    fn visit_str<E>(self, _: &str) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }
}

impl<R: Read> Read for CountedInput<'_, R> {
    /// Reads one byte, so that the position is never ahead of the parser.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(byte) = buffer.first_chunk_mut::<1>() else { return Ok(0) };
        let length = self.0.read(byte)?;
        let (offset, line) = self.1.get();
        self.1.set((offset + length as u64, line + u64::from(length == 1 && *byte == *b"\n")));
        Ok(length)
    }
}
