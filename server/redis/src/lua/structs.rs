//! The library `struct`: numbers and strings in a binary layout, as Redis packs them on a
//! little-endian machine with 64 bits.

use mlua::{Lua, Result, Table, Value};

use super::limits::{OUTPUT_BYTES_MAX, check_limits, failure, reach};
use super::values::{as_number, list, string};

/// Maximum size of an integer, in bytes.
const INTEGER_BYTES_MAX: usize = 32;
/// Maximum number of values that one call unpacks.
const VALUES_MAX: usize = 8_000;

/// The rest of a format.
struct Layout<'a> {
    rest: &'a [u8],
    is_big_endian: bool,
    alignment: usize,
}

/// An option of a format that takes bytes.
struct LayoutItem {
    letter: u8,
    /// The size in bytes; 0 for a string of any length.
    size: usize,
    /// Number of bytes before it that align it.
    padding: usize,
}

impl<'a> Layout<'a> {
    fn new(format: &'a [u8]) -> Self {
        Layout { rest: format, is_big_endian: false, alignment: 1 }
    }

    /// Returns the next item, which would begin at `offset` without its padding.
    fn next(&mut self, offset: usize) -> Result<Option<LayoutItem>> {
        while let Some(&letter @ 1..) = self.rest.split_off_first() {
            check_limits()?;
            let size = match letter {
                b'b' | b'B' | b'x' => 1,
                b'h' | b'H' => 2,
                b'f' => 4,
                b'l' | b'L' | b'T' | b'd' => 8,
                b's' => 0,
                b'c' => self.number(1)?,
                b'i' | b'I' => match self.number(4)? {
                    size @ 0..=INTEGER_BYTES_MAX => size,
                    size => {
                        return Err(failure(format!(
                            "integral size {size} is larger than limit of {INTEGER_BYTES_MAX}"
                        )));
                    }
                },
                _ => {
                    self.take_setting(letter)?;
                    continue;
                }
            };
            let unit = if letter == b'c' { 1 } else { size.clamp(1, self.alignment) };
            let padding = (unit - (offset & (unit - 1))) & (unit - 1);
            return Ok(Some(LayoutItem { letter, size, padding }));
        }
        Ok(None)
    }

    fn take_setting(&mut self, letter: u8) -> Result<()> {
        match letter {
            b' ' => {}
            b'<' | b'>' => self.is_big_endian = letter == b'>',
            b'!' => match self.number(8)? {
                alignment if alignment.is_power_of_two() => self.alignment = alignment,
                other => return Err(failure(format!("alignment {other} is not a power of 2"))),
            },
            other => return Err(failure(format!("invalid format option '{}'", other.escape_ascii()))),
        }
        Ok(())
    }

    fn number(&mut self, default: usize) -> Result<usize> {
        let (digits, rest) =
            self.rest.split_at(self.rest.iter().take_while(|it| it.is_ascii_digit()).count());
        self.rest = rest;
        if digits.is_empty() {
            return Ok(default);
        }
        let number = String::from_utf8_lossy(digits).parse::<i32>();
        number.map(|number| number as usize).map_err(|_| failure("integral size overflow"))
    }

    /// Converts between the layout's order of bytes and little-endian.
    fn ordered(&self, mut bytes: Vec<u8>) -> Vec<u8> {
        if self.is_big_endian {
            bytes.reverse();
        }
        bytes
    }
}

/// Packs the items of a list.
pub(super) fn pack(lua: &Lua, format: &[u8], values: &Table) -> Result<Value> {
    let (mut layout, mut out, mut position) = (Layout::new(format), Vec::new(), 0_usize);
    while let Some(LayoutItem { letter, size, padding }) = layout.next(out.len())? {
        out.resize(out.len() + padding + usize::from(letter == b'x'), 0);
        if letter == b'x' {
            continue;
        }
        position += 1;
        let value: Value = values.raw_get(position)?;
        let bad = |problem: &str| failure(format!("bad argument #{} to 'pack' ({problem})", position + 1));
        if let b'c' | b's' = letter {
            let text = lua.coerce_string(value)?.ok_or_else(|| bad("string expected"))?.as_bytes();
            let taken =
                if size == 0 { &text } else { text.get(..size).ok_or_else(|| bad("string too short"))? };
            out.extend(taken.iter().chain((letter == b's').then_some(&0)));
        } else {
            let number = lua.coerce_number(value)?.ok_or_else(|| bad("number expected"))?;
            let mut bytes: Vec<u8> = match letter {
                b'f' => (number as f32).to_le_bytes().into(),
                b'd' => number.to_le_bytes().into(),
                _ if number < 0.0 => (number as i64).to_le_bytes().into(),
                _ => (number as u64).to_le_bytes().into(),
            };
            bytes.resize(size, 0);
            out.append(&mut layout.ordered(bytes));
        }
        if out.len() > OUTPUT_BYTES_MAX {
            return Err(reach(format!("Cannot pack, the result is longer than {OUTPUT_BYTES_MAX} bytes")));
        }
    }
    string(lua, &out)
}

/// Returns a list of the values from a position on, which counts from 1, and the position after
/// them.
pub(super) fn unpack(lua: &Lua, format: &[u8], text: &[u8], position: &Value) -> Result<Value> {
    let position = as_number(position).filter(|position| *position >= 1.0);
    let position =
        position.ok_or_else(|| failure("bad argument #3 to 'unpack' (offset must be 1 or greater)"))?;
    let (mut layout, mut offset, mut values) = (Layout::new(format), position as usize - 1, Vec::new());
    let too_short = || failure("bad argument #2 to 'unpack' (data string too short)");
    while let Some(LayoutItem { letter, mut size, padding }) = layout.next(offset)? {
        let rest = text.get(offset.saturating_add(padding)..).ok_or_else(too_short)?;
        if letter == b's' {
            size = 1 + rest
                .iter()
                .position(|byte| *byte == 0)
                .ok_or_else(|| failure("unfinished string in data"))?;
        } else if letter == b'c' && size == 0 {
            let previous = values.pop().map(|value| lua.coerce_number(value)).transpose()?.flatten();
            size = previous.ok_or_else(|| failure("format 'c0' needs a previous size"))? as usize;
        }
        let bytes = rest.get(..size).ok_or_else(too_short)?;
        offset += padding + size;
        match letter {
            b'x' => {}
            b'c' => values.push(string(lua, bytes)?),
            b's' => values.push(string(lua, &bytes[..size - 1])?),
            _ => values.push(Value::Number(number(letter, layout.ordered(bytes.into())))),
        }
        if values.len() > VALUES_MAX {
            return Err(failure("too many results to unpack"));
        }
    }
    values.push(Value::Number(offset as f64 + 1.0));
    list(lua, &mut values.into_iter().map(Ok))
}

/// Returns the number that an option's little-endian bytes stand for.
fn number(letter: u8, mut bytes: Vec<u8>) -> f64 {
    let is_negative = letter.is_ascii_lowercase() && bytes.last().is_some_and(|last| *last >= 0x80);
    bytes.resize(8, if is_negative { 0xff } else { 0 });
    let bits = u64::from_le_bytes(bytes.try_into().expect("they are eight"));
    match letter {
        b'f' => f32::from_bits(bits as u32).into(),
        b'd' => f64::from_bits(bits),
        b'a'..=b'z' => bits.cast_signed() as f64,
        _ => bits as f64,
    }
}

/// Returns the number of bytes of a format.
pub(super) fn size(format: &[u8]) -> Result<Value> {
    let (mut layout, mut total) = (Layout::new(format), 0);
    while let Some(LayoutItem { letter, size, padding }) = layout.next(total)? {
        if size == 0 && matches!(letter, b'c' | b's') {
            return Err(failure("bad argument #1 to 'size' (options 'c0' and 's' have no fixed size)"));
        }
        total += padding + size;
    }
    Ok(Value::Number(total as f64))
}
