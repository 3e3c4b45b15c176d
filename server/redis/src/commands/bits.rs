//! The commands on the bits of strings. A write reads the string and replaces it, as APPEND does.

use super::arguments::{self, integer, is};
use super::{strings, values};
use crate::call::{Call, Name, Outcome};
use crate::error::Error;
use crate::reply::Reply;
use meridian_core::base::expiry::Lifetime;
use std::ops::Range;

/// The error for an offset that no string of Redis has.
pub(super) const BAD_OFFSET: Error = Error::of("ERR bit offset is not an integer or out of range");

/// Checks the offset of a bit.
pub(super) fn offset(number: i64) -> Result<usize, Error> {
    u32::try_from(number).map(|offset| offset as usize).or(Err(BAD_OFFSET))
}

/// Returns a bit. The highest one of a byte comes first, and those beyond the string are 0.
pub(super) fn get(string: &[u8], at: usize) -> bool {
    string.get(at / 8).is_some_and(|byte| byte << (at % 8) >= 0x80)
}

pub(super) fn set(string: &mut [u8], at: usize, bit: bool) {
    let mask = 0x80 >> (at % 8);
    string[at / 8] = string[at / 8] & !mask | if bit { mask } else { 0 };
}

pub(crate) fn getbit(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let at = offset(integer(&words[2]).or(Err(BAD_OFFSET))?)?;
    Ok(get(&strings::read(call, &keys[0])?.unwrap_or_default(), at).into())
}

pub(crate) fn setbit(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let at = offset(integer(&words[2]).or(Err(BAD_OFFSET))?)?;
    let bit = integer(&words[3])
        .ok()
        .and_then(as_bit)
        .ok_or(Error::of("ERR bit is not an integer or out of range"))?;
    call.may_read(&keys[0])?;
    let (mut string, lifetime) = strings::read_for_change(call, &keys[0])?;
    let old = get(&string, at);
    if old != bit || at / 8 >= string.len() {
        strings::extend(call, &mut string, at / 8 + 1)?;
        set(&mut string, at, bit);
        strings::write(call, &keys[0], &string, lifetime)?;
        call.notify(&keys[0], "setbit");
    }
    Ok(old.into())
}

fn as_bit(number: i64) -> Option<bool> {
    matches!(number, 0 | 1).then_some(number == 1)
}

/// Returns the bits of a string from one index to another. They count bytes unless `unit` is BIT.
fn bits_between(string: &[u8], start: i64, end: i64, unit: Option<&Vec<u8>>) -> Result<Range<usize>, Error> {
    let width = match unit {
        Some(word) if is(word, "bit") => 1,
        Some(word) if !is(word, "byte") => return Err(Error::SYNTAX),
        _ => 8,
    };
    let length = string.len() * 8 / width;
    let index =
        |given: i64| if given < 0 { length.saturating_add_signed(given as isize) } else { given as usize };
    let end = length.min(index(end).saturating_add(1));
    Ok(index(start).min(end) * width..end * width)
}

/// Iterates over the bytes in which some bits lie, each with its index and the mask of these bits.
fn masked(string: &[u8], bits: Range<usize>) -> impl Iterator<Item = (usize, u8, u8)> {
    (bits.start / 8..bits.end.div_ceil(8)).map(move |at| {
        let (before, behind) = (bits.start.saturating_sub(at * 8), (at * 8 + 8).saturating_sub(bits.end));
        (at, string[at], 0xff >> before & 0xff << behind)
    })
}

pub(crate) fn bitcount(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let Some(string) = strings::read(call, &keys[0])? else { return Ok(Reply::Integer(0)) };
    let bits = match &words[2..] {
        [] => 0..string.len() * 8,
        [start, end] | [start, end, _] => match (integer(start)?, integer(end)?) {
            (start, end) if end < start && start < 0 => 0..0,
            (start, end) => bits_between(&string, start, end, words.get(4))?,
        },
        _ => return Err(Error::SYNTAX),
    };
    Ok(Reply::count(masked(&string, bits).map(|(_, byte, mask)| (byte & mask).count_ones() as usize).sum()))
}

pub(crate) fn bitpos(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let bit = as_bit(integer(&words[2])?).ok_or(Error::of("ERR The bit argument must be 1 or 0."))?;
    let Some(string) = strings::read(call, &keys[0])? else {
        return Ok(Reply::Integer(if bit { -1 } else { 0 }));
    };
    if words.len() > 6 {
        return Err(Error::SYNTAX);
    }
    let start = words.get(3).map_or(Ok(0), |word| integer(word))?;
    bits_between(&[], 0, 0, words.get(5))?;
    let bits =
        bits_between(&string, start, words.get(4).map_or(Ok(-1), |word| integer(word))?, words.get(5))?;
    // Without an end, the zeros after the string count.
    let beyond = (!bit && words.len() < 5 && !bits.is_empty()).then_some(bits.end);
    let matches = masked(&string, bits).map(|(at, byte, mask)| (at, mask & if bit { byte } else { !byte }));
    let first = matches
        .into_iter()
        .find(|(_, found)| *found != 0)
        .map(|(at, found)| at * 8 + found.leading_zeros() as usize);
    Ok(first.or(beyond).map_or(Reply::Integer(-1), Reply::count))
}

pub(crate) fn bitop(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let (target, sources) = (&keys[0], &keys[1..]);
    let operation = arguments::name(&words[1..]);
    let combine: fn(u8, u8) -> u8 = match &operation[..] {
        "not" if sources.len() > 1 => {
            return Err(Error::of("ERR BITOP NOT must be called with a single source key."));
        }
        "and" => |one, other| one & other,
        "or" => |one, other| one | other,
        "xor" | "not" => |one, other| one ^ other,
        _ => return Err(Error::SYNTAX),
    };
    sources.iter().try_for_each(|source| call.may_read(source))?;
    let mut result = strings::read(call, &sources[0])?.unwrap_or_default();
    let inverse = (operation == "not").then(|| Ok(Some(vec![0xff; result.len()])));
    let mut shortest = result.len();
    for other in sources[1..].iter().map(|source| strings::read(call, source)).chain(inverse) {
        let other = other?.unwrap_or_default();
        result.resize(result.len().max(other.len()), 0);
        shortest = shortest.min(other.len());
        result.iter_mut().zip(other).for_each(|(own, other)| *own = combine(*own, other));
    }
    // A shorter string goes on with zeros.
    result[shortest..].iter_mut().for_each(|own| *own = combine(*own, 0));
    values::store(call, target, (result.len(), "set"), |call| {
        strings::write(call, target, &result, Lifetime::Usual)
    })
}
