//! JSON that passes unchanged: numbers keep their digits, or they are refused.
//!
//! `serde_json` writes NaN and infinity as `null`, which deletes a field in a merge patch. Its
//! `Value` widens an `f32`, and rounds integers beyond 64 bits.

use serde::ser::{self, Error as _, Serialize, Serializer};
use serde_json::value::{RawValue, to_raw_value};
use std::collections::HashMap;
use std::fmt::Display;

/// Writes a value of the user as JSON. Fails for NaN and infinity.
pub(crate) fn to_json(value: &impl Serialize) -> serde_json::Result<Box<RawValue>> {
    to_raw_value(&Finite(value))
}

/// Parses JSON. Fails for an integer that the result would round.
pub(crate) fn to_value(json: &[u8]) -> serde_json::Result<serde_json::Value> {
    let value = serde_json::from_slice(json)?;
    if has_long_integer(json) {
        return Err(serde_json::Error::custom(
            "`serde_json::Value` cannot hold an integer beyond 64 bits: use `get_as`, `read_as` or \
             `fields_as`, with `i128` or `Box<RawValue>`",
        ));
    }
    Ok(value)
}

/// True if valid JSON has an integer that fits neither an `i64` nor a `u64`.
pub(crate) fn has_long_integer(json: &[u8]) -> bool {
    json.split(ends_number()).any(is_long_integer)
}

fn is_long_integer(number: &[u8]) -> bool {
    let digits = number.strip_prefix(b"-").unwrap_or(number);
    let fits = |text: &str| text.parse::<i64>().is_ok() || text.parse::<u64>().is_ok();
    // Every integer of 18 digits fits.
    digits.len() > 18 && digits.iter().all(u8::is_ascii_digit) && !str::from_utf8(number).is_ok_and(fits)
}

/// Returns a function that takes the bytes of valid JSON in their order, and is true for those that
/// cannot belong to a number.
fn ends_number() -> impl FnMut(&u8) -> bool {
    let mut is_quoted = false;
    let mut is_escaped = false;
    move |byte| {
        is_quoted ^= *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        is_quoted || !matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E')
    }
}

/// The digits of the floats in a JSON text, by the text that `serde_json` writes for them. A float
/// that has several spellings has none.
pub(crate) struct Digits<'a>(HashMap<Vec<u8>, Option<&'a [u8]>>);

impl<'a> Digits<'a> {
    /// Collects the digits in valid JSON. Fails if an integer and another number become one float.
    pub(crate) fn of(json: &'a str) -> serde_json::Result<Digits<'a>> {
        let mut floats = HashMap::new();
        // This leaves out the last letter of `true` and `false`.
        for digits in
            json.as_bytes().split(ends_number()).filter(|it| it.last().is_some_and(u8::is_ascii_digit))
        {
            let number: serde_json::Number = serde_json::from_slice(digits)?;
            if !number.is_f64() {
                continue;
            }
            let known = floats.entry(number.to_string().into_bytes()).or_insert(Some(digits));
            if *known == Some(digits) {
                continue;
            }
            if is_long_integer(digits) || known.is_some_and(is_long_integer) {
                return Err(serde_json::Error::custom(
                    "`serde_json::Value` cannot tell two integers beyond 64 bits apart: update a path \
                     that has only one, or use `get_as` and `Edits::update` with `Box<RawValue>`",
                ));
            }
            *known = None;
        }
        Ok(Digits(floats))
    }

    /// Writes a value, with the original digits of its floats.
    pub(crate) fn write(&self, value: &serde_json::Value) -> Box<RawValue> {
        let rounded = value.to_string().into_bytes();
        let mut json = Vec::with_capacity(rounded.len());
        let mut at = 0;
        for number in rounded.split(ends_number()) {
            json.extend(self.0.get(number).copied().flatten().unwrap_or(number));
            json.extend(rounded.get(at + number.len()));
            at += number.len() + 1;
        }
        serde_json::from_slice(&json).expect("numbers were replaced by numbers")
    }
}

/// A value, a serializer or a part of one that refuses NaN and infinity, and passes on all else.
struct Finite<T>(T);

impl<T: Serialize + ?Sized> Serialize for Finite<&T> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(Finite(out))
    }
}

/// Passes on the methods that write no further value.
macro_rules! scalars {
    ($($method:ident($($name:ident: $type:ty),*);)+) => {$(
        fn $method(self, $($name: $type),*) -> Result<S::Ok, S::Error> {
            self.0.$method($($name),*)
        }
    )+};
}

/// Passes on the methods that write one further value.
macro_rules! wrappers {
    ($($method:ident($($name:ident: $type:ty),*);)+) => {$(
        fn $method<T: Serialize + ?Sized>(self, $($name: $type,)* value: &T) -> Result<S::Ok, S::Error> {
            self.0.$method($($name,)* &Finite(value))
        }
    )+};
}

/// Passes on the methods that begin an array or an object.
macro_rules! containers {
    ($($method:ident($($name:ident: $type:ty),*) -> $part:ident;)+) => {$(
        type $part = Finite<S::$part>;

        fn $method(self, $($name: $type),*) -> Result<Self::$part, S::Error> {
            self.0.$method($($name),*).map(Finite)
        }
    )+};
}

impl<S: Serializer> Serializer for Finite<S> {
    type Ok = S::Ok;
    type Error = S::Error;

    fn serialize_f32(self, number: f32) -> Result<S::Ok, S::Error> {
        if number.is_finite() { self.0.serialize_f32(number) } else { Err(not_finite(number)) }
    }

    fn serialize_f64(self, number: f64) -> Result<S::Ok, S::Error> {
        if number.is_finite() { self.0.serialize_f64(number) } else { Err(not_finite(number)) }
    }

    scalars! {
        serialize_bool(value: bool);
        serialize_i8(value: i8);
        serialize_i16(value: i16);
        serialize_i32(value: i32);
        serialize_i64(value: i64);
        serialize_i128(value: i128);
        serialize_u8(value: u8);
        serialize_u16(value: u16);
        serialize_u32(value: u32);
        serialize_u64(value: u64);
        serialize_u128(value: u128);
        serialize_char(value: char);
        serialize_str(value: &str);
        serialize_bytes(value: &[u8]);
        serialize_none();
        serialize_unit();
        serialize_unit_struct(name: &'static str);
        serialize_unit_variant(name: &'static str, index: u32, variant: &'static str);
    }

    wrappers! {
        serialize_some();
        serialize_newtype_struct(name: &'static str);
        serialize_newtype_variant(name: &'static str, index: u32, variant: &'static str);
    }

    containers! {
        serialize_seq(length: Option<usize>) -> SerializeSeq;
        serialize_tuple(length: usize) -> SerializeTuple;
        serialize_tuple_struct(name: &'static str, length: usize) -> SerializeTupleStruct;
        serialize_tuple_variant(name: &'static str, index: u32, variant: &'static str, length: usize)
            -> SerializeTupleVariant;
        serialize_map(length: Option<usize>) -> SerializeMap;
        serialize_struct(name: &'static str, length: usize) -> SerializeStruct;
        serialize_struct_variant(name: &'static str, index: u32, variant: &'static str, length: usize)
            -> SerializeStructVariant;
    }
}

/// Passes on the methods that write the contents of an array or an object.
macro_rules! parts {
    ($($part:ident: $($method:ident($($name:ident)?)),+;)+) => {$(
        impl<S: ser::$part> ser::$part for Finite<S> {
            type Ok = S::Ok;
            type Error = S::Error;

            $(fn $method<T: Serialize + ?Sized>(
                &mut self,
                $($name: &'static str,)?
                value: &T,
            ) -> Result<(), S::Error> {
                self.0.$method($($name,)? &Finite(value))
            })+

            fn end(self) -> Result<S::Ok, S::Error> {
                self.0.end()
            }
        }
    )+};
}

parts! {
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeMap: serialize_key(), serialize_value();
    SerializeStruct: serialize_field(name);
    SerializeStructVariant: serialize_field(name);
}

fn not_finite<E: ser::Error>(number: impl Display) -> E {
    E::custom(format!("JSON cannot hold the number {number}"))
}
