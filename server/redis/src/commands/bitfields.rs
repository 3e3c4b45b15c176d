//! BITFIELD: integers of any width at any bit of a string.

use super::arguments::{integer, is};
use super::bits::{self, BAD_OFFSET};
use super::strings;
use crate::call::{Call, Name, Outcome};
use crate::error::Error;
use crate::reply::Reply;

/// The result of a number that does not fit.
#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

#[derive(Clone, Copy)]
enum FieldChange {
    Set(i64),
    Add(i64),
}

/// An integer in a string, and what is done with it.
struct BitField {
    is_signed: bool,
    width: usize,
    offset: usize,
    change: Option<FieldChange>,
    overflow: Overflow,
}

/// Runs BITFIELD and its read-only form.
pub(crate) fn bitfield(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let fields = parse(&words[2..])?;
    let end =
        fields.iter().filter(|field| field.change.is_some()).map(|field| field.offset + field.width).max();
    if end.is_some() && !is(&words[0], "bitfield") {
        return Err(Error::of("ERR BITFIELD_RO only supports the GET subcommand"));
    }
    call.may_read(&keys[0])?;
    let (mut string, lifetime) = strings::read_for_change(call, &keys[0])?;
    let length = end.unwrap_or(0).div_ceil(8);
    // A change counts for WATCH even if a later one undoes it.
    let (has_grown, mut has_changed) = (string.len() < length, false);
    strings::extend(call, &mut string, length)?;
    let replies: Vec<Reply> = fields
        .iter()
        .map(|field| field.run(&mut string, &mut has_changed).map_or(Reply::Null, Reply::Integer))
        .collect();
    if has_grown || has_changed {
        strings::write(call, &keys[0], &string, lifetime)?;
    }
    // As in Redis, there is no event if each change has failed for its overflow.
    let is_done = |(field, reply): (&BitField, &Reply)| field.change.is_some() && *reply != Reply::Null;
    if has_changed || has_grown && fields.iter().zip(&replies).any(is_done) {
        call.notify(&keys[0], "setbit");
    }
    Ok(Reply::Array(replies))
}

fn parse(mut words: &[Vec<u8>]) -> Result<Vec<BitField>, Error> {
    let (mut fields, mut overflow) = (Vec::new(), Overflow::Wrap);
    loop {
        words = match words {
            [] => return Ok(fields),
            [name, form, offset, rest @ ..] if is(name, "get") => {
                fields.push(BitField::at(form, offset, overflow)?);
                rest
            }
            [name, form, offset, number, rest @ ..] if is(name, "set") || is(name, "incrby") => {
                let field = BitField::at(form, offset, overflow)?;
                let change = if is(name, "set") { FieldChange::Set } else { FieldChange::Add };
                fields.push(BitField { change: Some(change(integer(number)?)), ..field });
                rest
            }
            [name, word, rest @ ..] if is(name, "overflow") => {
                let ways = [("wrap", Overflow::Wrap), ("sat", Overflow::Saturate), ("fail", Overflow::Fail)];
                (_, overflow) = ways
                    .into_iter()
                    .find(|(name, _)| is(word, name))
                    .ok_or(Error::of("ERR Invalid OVERFLOW type specified"))?;
                rest
            }
            _ => return Err(Error::SYNTAX),
        };
    }
}

impl BitField {
    /// Parses a form like `u8`, and an offset in bits, or after `#` in fields.
    fn at(form: &[u8], offset: &[u8], overflow: Overflow) -> Result<BitField, Error> {
        let (is_signed, width) = match form.split_first().map(|(sign, width)| (sign, integer(width))) {
            Some((b'i', Ok(width @ 1..=64))) => (true, width),
            Some((b'u', Ok(width @ 1..=63))) => (false, width),
            _ => {
                return Err(Error::of(
                    "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
                ));
            }
        };
        let (unit, number) = offset.strip_prefix(b"#").map_or((1, offset), |number| (width, number));
        let offset = bits::offset(integer(number).or(Err(BAD_OFFSET))?.saturating_mul(unit))?;
        Ok(BitField { is_signed, width: width as usize, offset, change: None, overflow })
    }

    /// Returns the old number, or the new one after an addition. Returns `None` if that fails.
    fn run(&self, string: &mut [u8], has_changed: &mut bool) -> Option<i64> {
        let size = 1_i128 << self.width;
        let low = if self.is_signed { -size / 2 } else { 0 };
        let wrapped = |number: i128| (number - low).rem_euclid(size) + low;
        let places = self.offset..self.offset + self.width;
        let old =
            wrapped(places.clone().fold(0, |number, at| number << 1 | i128::from(bits::get(string, at))));
        let wanted = match self.change {
            None => return Some(old as i64),
            Some(FieldChange::Set(number)) if self.is_signed => number.into(),
            Some(FieldChange::Set(number)) => number.cast_unsigned().into(),
            Some(FieldChange::Add(amount)) => old + i128::from(amount),
        };
        let new = match self.overflow {
            Overflow::Wrap => wrapped(wanted),
            Overflow::Saturate => wanted.clamp(low, low + size - 1),
            Overflow::Fail => Some(wanted).filter(|wanted| wrapped(*wanted) == *wanted)?,
        };
        *has_changed |= new != old;
        places.rev().enumerate().for_each(|(shift, at)| bits::set(string, at, new >> shift & 1 == 1));
        Some(if let Some(FieldChange::Add(_)) = self.change { new } else { old } as i64)
    }
}
