//! The encoding of calls between nodes, on the numbers and byte strings of core's codec.
//!
//! A struct is its fields in order, an enum a tag and its fields, and a list a count and its items.

use meridian_core::base::codec::{self, DecodeError, Reader};

/// Maximum depth of lists within lists. A deeper value is refused. Maps nest 33 deep.
const DEPTH_MAX: usize = 40;

/// A value in a frame.
pub(in crate::service) trait Wire: Sized + Send + 'static {
    /// Appends the encoding.
    fn put(&self, out: &mut Vec<u8>);

    /// Decodes one value.
    fn take(input: &mut WireInput<'_>) -> Result<Self, DecodeError>;
}

/// The rest of a frame.
pub(in crate::service) struct WireInput<'a> {
    pub(in crate::service) bytes: Reader<'a>,
    depth: usize,
}

/// Returns the encoding of a value.
pub(in crate::service) fn encode(value: &impl Wire) -> Vec<u8> {
    let mut out = Vec::new();
    value.put(&mut out);
    out
}

/// Decodes a value that takes up a whole frame.
pub(in crate::service) fn decode<T: Wire>(frame: &[u8]) -> Result<T, DecodeError> {
    let mut input = WireInput { bytes: Reader::new(frame), depth: 0 };
    let value = T::take(&mut input)?;
    input.bytes.finish()?;
    Ok(value)
}

/// Implements [`Wire`] with an expression for each direction. Decoding refuses a `None`.
macro_rules! wire {
    ($($type:ty: |$value:ident, $out:ident| $put:expr, |$input:ident| $take:expr;)+) => {$(
        impl Wire for $type {
            fn put(&self, $out: &mut Vec<u8>) {
                let $value = self;
                $put;
            }

            fn take($input: &mut WireInput<'_>) -> Result<Self, DecodeError> {
                let taken: Option<Self> = $take;
                taken.ok_or(DecodeError::Invalid(stringify!($type)))
            }
        }
    )+};
}

/// Implements [`Wire`] for structs. Decoding refuses a value for which the condition is false.
macro_rules! wire_structs {
    ($($type:ident { $($field:ident),+ } $(if $is_valid:expr)?;)+) => {$(
        impl Wire for $type {
            fn put(&self, out: &mut Vec<u8>) {
                $(Wire::put(&self.$field, out);)+
            }

            fn take(input: &mut WireInput<'_>) -> Result<Self, DecodeError> {
                let value = $type { $($field: Wire::take(input)?),+ };
                $(if !$is_valid(&value) {
                    return Err(DecodeError::Invalid(stringify!($type)));
                })?
                Ok(value)
            }
        }
    )+};
}

/// Implements [`Wire`] for enums.
macro_rules! wire_enums {
    ($($type:ident {
        $($tag:literal $variant:ident $(($($item:ident),+))? $({ $($field:ident),+ })?),+
    })+) => {$(
        impl Wire for $type {
            fn put(&self, out: &mut Vec<u8>) {
                match self {$(
                    $type::$variant $(($($item),+))? $({ $($field),+ })? => {
                        out.push($tag);
                        $($(Wire::put($item, out);)+)?
                        $($(Wire::put($field, out);)+)?
                    }
                )+}
            }

            fn take(input: &mut WireInput<'_>) -> Result<Self, DecodeError> {
                match input.bytes.u8()? {
                    $($tag => {
                        $($(let $item = Wire::take(input)?;)+)?
                        $($(let $field = Wire::take(input)?;)+)?
                        Ok($type::$variant $(($($item),+))? $({ $($field),+ })?)
                    })+
                    tag => Err(DecodeError::Tag { what: stringify!($type), tag }),
                }
            }
        }
    )+};
}

pub(in crate::service) use {wire, wire_enums, wire_structs};

wire! {
    (): |_value, _out| {}, |_input| Some(());
    bool: |value, out| out.push(u8::from(*value)), |input| [false, true].get(usize::from(input.bytes.u8()?)).copied();
    u64: |value, out| codec::put_varint(out, *value), |input| Some(input.bytes.varint()?);
    usize: |value, out| codec::put_varint(out, *value as u64), |input| input.bytes.varint()?.try_into().ok();
    i64: |value, out| codec::put_signed(out, (*value).into()), |input| input.bytes.signed()?.try_into().ok();
    i128: |value, out| codec::put_signed(out, *value), |input| Some(input.bytes.signed()?);
    Vec<u8>: |value, out| codec::put_bytes(out, value), |input| Some(input.bytes.bytes()?.into());
    String: |value, out| codec::put_bytes(out, value.as_bytes()), |input| Some(input.bytes.text()?.into());
}

impl<T: Wire> Wire for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.len().put(out);
        self.iter().for_each(|item| item.put(out));
    }

    fn take(input: &mut WireInput<'_>) -> Result<Self, DecodeError> {
        if input.depth == DEPTH_MAX {
            return Err(DecodeError::Invalid("list: too deep"));
        }
        input.depth += 1;
        let items = (0..input.bytes.count(1)?).map(|_| T::take(input)).collect();
        input.depth -= 1;
        items
    }
}

impl<T: Wire> Wire for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_some().put(out);
        self.iter().for_each(|value| value.put(out));
    }

    fn take(input: &mut WireInput<'_>) -> Result<Self, DecodeError> {
        bool::take(input)?.then(|| T::take(input)).transpose()
    }
}

impl<T: Wire> Wire for Box<T> {
    fn put(&self, out: &mut Vec<u8>) {
        T::put(self, out);
    }

    fn take(input: &mut WireInput<'_>) -> Result<Self, DecodeError> {
        T::take(input).map(Box::new)
    }
}

impl<A: Wire, B: Wire> Wire for (A, B) {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
        self.1.put(out);
    }

    fn take(input: &mut WireInput<'_>) -> Result<Self, DecodeError> {
        Ok((A::take(input)?, B::take(input)?))
    }
}
