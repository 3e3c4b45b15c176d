//! `cmsgpack.pack` and `cmsgpack.unpack`: MessagePack, with the choices that Redis makes for Lua's
//! numbers and tables.

use mlua::{Lua, Result, Table, Value};
use rmp::encode::{self, ByteBuf};
use rmp::{Marker, decode};

use super::limits::{DEPTH_MAX, OUTPUT_BYTES_MAX, check_limits, failure, reach};
use super::values::{as_number, for_each, string};

/// Depth from which a table is packed as nil. That ends a table which contains itself.
const PACKED_DEPTH_MAX: usize = 16;

/// Packs the first `n` values of a table.
pub(super) fn pack(lua: &Lua, values: &Table) -> Result<Value> {
    let mut out = ByteBuf::new();
    for index in 1..=values.raw_get::<usize>("n")? {
        put(&mut out, &values.raw_get(index)?, 0)?;
    }
    string(lua, out.as_slice())
}

/// Returns a table with at most `limit` values, their number `n`, and the bytes that are `left`.
pub(super) fn unpack(lua: &Lua, mut input: &[u8], limit: usize) -> Result<Value> {
    let (values, mut count) = (lua.create_table()?, 0);
    while count < limit && !input.is_empty() {
        count += 1;
        values.raw_seti(count, take(lua, &mut input, 0)?)?;
    }
    values.raw_set("n", count)?;
    values.raw_set("left", input.len())?;
    Ok(Value::Table(values))
}

fn put(out: &mut ByteBuf, value: &Value, depth: usize) -> Result<()> {
    check_limits()?;
    if out.as_slice().len() > OUTPUT_BYTES_MAX {
        return Err(reach(format!("Cannot pack, the result is longer than {OUTPUT_BYTES_MAX} bytes")));
    }
    let written = match (value, as_number(value)) {
        (Value::Table(table), _) if depth < PACKED_DEPTH_MAX => return put_table(out, table, depth + 1),
        (Value::Boolean(is_true), _) => encode::write_bool(out, *is_true).is_ok(),
        (Value::String(text), _) => {
            let text = text.as_bytes();
            encode::write_str_len(out, text.len() as u32)
                .map(|_| out.as_mut_vec().extend_from_slice(&text))
                .is_ok()
        }
        (_, Some(whole)) if whole.fract() == 0.0 && (i64::MIN as f64..i64::MAX as f64).contains(&whole) => {
            encode::write_sint(out, whole as i64).is_ok()
        }
        (_, Some(short)) if f64::from(short as f32).to_bits() == short.to_bits() && !short.is_nan() => {
            encode::write_f32(out, short as f32).is_ok()
        }
        (_, Some(number)) => encode::write_f64(out, number).is_ok(),
        _ => encode::write_nil(out).is_ok(),
    };
    assert!(written, "a buffer takes any bytes");
    Ok(())
}

/// Packs a table whose keys are 1 to n as an array, and any other as a map.
fn put_table(out: &mut ByteBuf, table: &Table, depth: usize) -> Result<()> {
    let (mut count, mut highest) = (0, Some(0));
    for_each(table, &mut |key, _| {
        let index = as_number(&key).filter(|index| *index >= 1.0 && index.fract() == 0.0);
        (count, highest) =
            (count + 1, highest.zip(index).map(|(highest, index)| (index as u32).max(highest)));
        Ok(())
    })?;
    if highest == Some(count) {
        encode::write_array_len(out, count).expect("a buffer takes any bytes");
        return (1..=count).try_for_each(|index| put(out, &table.raw_get(index)?, depth));
    }
    encode::write_map_len(out, count).expect("a buffer takes any bytes");
    for_each(table, &mut |key, value| put(out, &key, depth).and_then(|()| put(out, &value, depth)))
}

fn take(lua: &Lua, input: &mut &[u8], depth: usize) -> Result<Value> {
    use Marker::{Array16, Array32, FixArray, FixMap, FixStr, Map16, Map32, Str8, Str16, Str32};
    check_limits()?;
    if depth > DEPTH_MAX {
        return Err(failure("Cannot unpack, too many nested data structures"));
    }
    Ok(match Marker::from_u8(*whole(input.first().ok_or(()))?) {
        Marker::Null => whole(decode::read_nil(input)).map(|()| Value::Nil)?,
        Marker::True | Marker::False => Value::Boolean(whole(decode::read_bool(input))?),
        Marker::F32 => Value::Number(whole(decode::read_f32(input))?.into()),
        Marker::F64 => Value::Number(whole(decode::read_f64(input))?),
        FixStr(_) | Str8 | Str16 | Str32 => {
            let length = whole(decode::read_str_len(input))? as usize;
            string(lua, whole(input.split_off(..length).ok_or(()))?)?
        }
        FixArray(_) | Array16 | Array32 => {
            let table = lua.create_table()?;
            for index in 1..=whole(decode::read_array_len(input))? {
                table.raw_seti(index as usize, take(lua, input, depth + 1)?)?;
            }
            Value::Table(table)
        }
        FixMap(_) | Map16 | Map32 => {
            let table = lua.create_table()?;
            for _ in 0..whole(decode::read_map_len(input))? {
                table.raw_set(take(lua, input, depth + 1)?, take(lua, input, depth + 1)?)?;
            }
            Value::Table(table)
        }
        _ => match decode::read_int(input) {
            Err(decode::NumValueReadError::TypeMismatch(_)) => {
                return Err(failure("Bad data format in input."));
            }
            number => Value::Number(whole(number)?),
        },
    })
}

/// Returns the result of a read that can only fail at the end of the input.
fn whole<T, E>(read: std::result::Result<T, E>) -> Result<T> {
    read.map_err(|_| failure("Missing bytes in input."))
}
