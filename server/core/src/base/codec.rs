//! The binary encoding that is used on disk, on the wire and for hashes.
//!
//! Rules:
//! - A value has exactly one encoding. Overlong numbers, unsorted lists and trailing bytes are
//!   errors. Deltas in a message are the exception: a delta is written in full or as the difference
//!   to the one before.
//! - Decoding never panics, and never reserves memory for more items than the remaining bytes can
//!   hold.
//!
//! Numbers are LEB128 varints. Where bytes must sort like numbers, they are big-endian with a fixed
//! width.

use crate::base::id::{Dot, OriginId, SEQ_MAX, ShardId};
use crate::base::placement_name::PlacementName;
use alloc::vec::Vec;

/// Bytes with which the buffer of an encoding begins: enough for a slot, its key and its checksum.
const ENCODED_BYTES_USUAL: usize = 96;

/// The reason why bytes could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The input ends before the value does.
    #[error("unexpected end of input")]
    Truncated,
    /// There are bytes after the value.
    #[error("trailing bytes")]
    Trailing,
    /// A number is too large for its type, or not in its shortest form.
    #[error("number out of range or not in its shortest form")]
    Number,
    /// A tag is unknown to this version.
    #[error("unknown {what}: {tag}")]
    Tag {
        /// The kind of value that the tag selects.
        what: &'static str,
        /// The tag.
        tag: u8,
    },
    /// The value breaks a rule of its type.
    #[error("invalid {0}")]
    Invalid(&'static str),
}

/// A value that can be encoded and decoded.
pub trait Encode: Sized {
    /// Appends the encoding of this value.
    fn encode(&self, out: &mut Vec<u8>);

    /// Decodes one value.
    ///
    /// # Errors
    /// Returns [`DecodeError`] if the bytes are not the encoding of a value.
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError>;

    /// Returns the encoding of this value.
    fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(ENCODED_BYTES_USUAL);
        self.encode(&mut out);
        out
    }

    /// Decodes a value that takes up all of `bytes`.
    ///
    /// # Errors
    /// Returns the errors of [`Encode::decode`], and [`DecodeError::Trailing`].
    fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut input = Reader::new(bytes);
        let value = Self::decode(&mut input)?;
        input.finish()?;
        Ok(value)
    }
}

/// Bytes that begin no number. Before a value that begins with a number, they announce a longer
/// form of it.
pub(crate) const MARK: [u8; 2] = [0x80, 0];

/// Appends a number that is usually 0, and takes no bytes then.
pub(crate) fn put_marked(out: &mut Vec<u8>, number: u64) {
    if number > 0 {
        out.extend(MARK);
        put_varint(out, number);
    }
}

/// Appends a number in 1 to 10 bytes.
pub fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Appends a signed number in 1 to 19 bytes. Zigzag encoding keeps small negative numbers short.
pub fn put_signed(out: &mut Vec<u8>, value: i128) {
    let mut rest = ((value << 1) ^ (value >> 127)) as u128;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// Appends the length of `bytes`, then the bytes.
pub fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Appends the length of a list, then its items.
pub fn put_list<T: Encode>(out: &mut Vec<u8>, items: &[T]) {
    put_varint(out, items.len() as u64);
    for item in items {
        item.encode(out);
    }
}

/// Appends 0, or 1 and a value.
pub fn put_option<T>(out: &mut Vec<u8>, value: Option<T>, put: impl FnOnce(&mut Vec<u8>, T)) {
    out.push(u8::from(value.is_some()));
    if let Some(value) = value {
        put(out, value);
    }
}

/// Creates a list for a count that comes from untrusted bytes. It reserves at most 4 items and
/// grows with the items that are really there.
pub(crate) fn list_for<T>(count: usize) -> Vec<T> {
    Vec::with_capacity(count.min(4))
}

/// A cursor that decodes values from untrusted bytes.
#[derive(Clone, Copy)]
pub struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Starts at the beginning of `bytes`.
    pub fn new(bytes: &'a [u8]) -> Self {
        Reader { rest: bytes }
    }

    /// Returns the number of bytes that are left.
    pub fn left(&self) -> usize {
        self.rest.len()
    }

    /// Takes the next `count` bytes.
    ///
    /// # Errors
    /// Returns [`DecodeError::Truncated`].
    pub fn take(&mut self, count: usize) -> Result<&'a [u8], DecodeError> {
        let (head, rest) = self.rest.split_at_checked(count).ok_or(DecodeError::Truncated)?;
        self.rest = rest;
        Ok(head)
    }

    /// Takes [`MARK`] if it comes next. Returns true if it does.
    pub(crate) fn mark(&mut self) -> bool {
        self.rest.strip_prefix(&MARK).map(|rest| self.rest = rest).is_some()
    }

    /// Reads a number that [`put_marked`] wrote.
    pub(crate) fn marked(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<u64, DecodeError>,
    ) -> Result<u64, DecodeError> {
        if !self.mark() {
            return Ok(0);
        }
        Some(read(self)?).filter(|number| *number > 0).ok_or(DecodeError::Number)
    }

    /// Takes the next `N` bytes.
    ///
    /// # Errors
    /// Returns [`DecodeError::Truncated`].
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let (head, rest) = self.rest.split_first_chunk().ok_or(DecodeError::Truncated)?;
        self.rest = rest;
        Ok(*head)
    }

    /// Reads one byte.
    ///
    /// # Errors
    /// Returns [`DecodeError::Truncated`].
    pub fn u8(&mut self) -> Result<u8, DecodeError> {
        Ok(self.array::<1>()?[0])
    }

    /// Reads eight bytes, big-endian.
    ///
    /// # Errors
    /// Returns [`DecodeError::Truncated`].
    pub fn u64(&mut self) -> Result<u64, DecodeError> {
        Ok(u64::from_be_bytes(self.array()?))
    }

    /// Reads a number that [`put_varint`] wrote.
    ///
    /// # Errors
    /// Returns [`DecodeError::Number`] and [`DecodeError::Truncated`].
    #[inline]
    pub fn varint(&mut self) -> Result<u64, DecodeError> {
        // Most numbers are lengths of one byte. This part is short enough to be inlined.
        if let [byte @ ..0x80, rest @ ..] = self.rest {
            self.rest = rest;
            return Ok(u64::from(*byte));
        }
        self.long_varint()
    }

    #[inline(never)]
    fn long_varint(&mut self) -> Result<u64, DecodeError> {
        // Nearly all numbers have at most nine bytes, which need no wider arithmetic.
        let mut value = 0;
        for (at, byte) in self.rest.iter().take(9).enumerate() {
            value |= u64::from(byte & 0x7f) << (7 * at);
            match byte {
                0 if at > 0 => return Err(DecodeError::Number),
                ..0x80 => return self.take(at + 1).map(|_| value),
                _ => {}
            }
        }
        u64::try_from(self.leb128()?).map_err(|_| DecodeError::Number)
    }

    /// Reads a number that [`put_signed`] wrote.
    ///
    /// # Errors
    /// Returns [`DecodeError::Number`] and [`DecodeError::Truncated`].
    pub fn signed(&mut self) -> Result<i128, DecodeError> {
        let zigzag = self.leb128()?;
        Ok((zigzag >> 1) as i128 ^ -((zigzag & 1) as i128))
    }

    #[inline(never)]
    fn leb128(&mut self) -> Result<u128, DecodeError> {
        let mut value = 0u128;
        for shift in (0..128).step_by(7) {
            let byte = self.u8()?;
            let bits = u128::from(byte & 0x7f);
            let lost = shift == 126 && bits > 3;
            let overlong = byte == 0 && shift > 0;
            if lost || overlong {
                return Err(DecodeError::Number);
            }
            value |= bits << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(DecodeError::Number)
    }

    /// Reads the number of items that follow. Each takes at least `item_bytes_min` bytes.
    ///
    /// # Errors
    /// Returns [`DecodeError::Truncated`] if the remaining bytes cannot hold that many items.
    pub fn count(&mut self, item_bytes_min: usize) -> Result<usize, DecodeError> {
        let count = usize::try_from(self.varint()?).map_err(|_| DecodeError::Number)?;
        match count.checked_mul(item_bytes_min) {
            Some(needed) if needed <= self.left() => Ok(count),
            _ => Err(DecodeError::Truncated),
        }
    }

    /// Reads bytes that [`put_bytes`] wrote.
    ///
    /// # Errors
    /// Returns [`DecodeError::Truncated`] and [`DecodeError::Number`].
    #[inline]
    pub fn bytes(&mut self) -> Result<&'a [u8], DecodeError> {
        let count = self.count(1)?;
        self.take(count)
    }

    /// Reads text that [`put_bytes`] wrote.
    ///
    /// # Errors
    /// Returns the errors of [`Reader::bytes`], and [`DecodeError::Invalid`] if the text is not
    /// UTF-8.
    pub fn text(&mut self) -> Result<&'a str, DecodeError> {
        core::str::from_utf8(self.bytes()?).map_err(|_| DecodeError::Invalid("UTF-8"))
    }

    /// Reads a list that [`put_list`] wrote. Each item takes at least `item_bytes_min` bytes.
    ///
    /// # Errors
    /// Returns the errors of the items.
    pub fn list<T: Encode>(&mut self, item_bytes_min: usize) -> Result<Vec<T>, DecodeError> {
        let count = self.count(item_bytes_min)?;
        let mut items = list_for(count);
        for _ in 0..count {
            items.push(T::decode(self)?);
        }
        Ok(items)
    }

    /// Reads a truth value: 0 or 1.
    ///
    /// # Errors
    /// Returns [`DecodeError::Tag`] and [`DecodeError::Truncated`].
    pub fn flag(&mut self) -> Result<bool, DecodeError> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            tag => Err(DecodeError::Tag { what: "truth value", tag }),
        }
    }

    /// Reads a value that [`put_option`] wrote.
    ///
    /// # Errors
    /// Returns the errors of [`Reader::flag`] and of the value.
    pub fn option<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Option<T>, DecodeError> {
        if self.flag()? { read(self).map(Some) } else { Ok(None) }
    }

    /// Checks that no bytes are left.
    ///
    /// # Errors
    /// Returns [`DecodeError::Trailing`].
    pub fn finish(self) -> Result<(), DecodeError> {
        if self.rest.is_empty() { Ok(()) } else { Err(DecodeError::Trailing) }
    }
}

/// Minimum number of bytes of an encoded [`Dot`].
pub const DOT_BYTES_MIN: usize = 9;

impl Encode for PlacementName {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.characters());
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        PlacementName::new(input.take(2)?).ok_or(DecodeError::Invalid("placement: name"))
    }
}

impl Encode for ShardId {
    fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, u64::from(self.0));
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        u16::try_from(input.varint()?).map(ShardId).map_err(|_| DecodeError::Number)
    }
}

impl Encode for Dot {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.origin.0.to_be_bytes());
        put_varint(out, self.seq);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let origin = OriginId(input.u64()?);
        match input.varint()? {
            0 => Err(DecodeError::Invalid("dot: sequence 0")),
            seq if seq > SEQ_MAX => Err(DecodeError::Number),
            seq => Ok(Dot { origin, seq }),
        }
    }
}

/// Checks that a list is strictly ascending by `key`, so that it has only one encoding.
///
/// # Errors
/// Returns [`DecodeError::Invalid`] with `what`.
pub fn ascending<T, K: Ord>(
    items: &[T],
    key: impl Fn(&T) -> K,
    what: &'static str,
) -> Result<(), DecodeError> {
    if items.is_sorted_by(|a, b| key(a) < key(b)) { Ok(()) } else { Err(DecodeError::Invalid(what)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn numbers_are_decoded_as_they_were_encoded(unsigned: u64, signed: i128) {
            let mut out = Vec::new();
            put_varint(&mut out, unsigned);
            put_signed(&mut out, signed);
            let mut input = Reader::new(&out);
            prop_assert_eq!(input.varint(), Ok(unsigned));
            prop_assert_eq!(input.signed(), Ok(signed));
            prop_assert_eq!(input.finish(), Ok(()));
        }

        #[test]
        fn a_number_has_one_encoding(bytes in proptest::collection::vec(any::<u8>(), 0..24)) {
            let mut input = Reader::new(&bytes);
            if let Ok(value) = input.varint() {
                let mut again = Vec::new();
                put_varint(&mut again, value);
                prop_assert_eq!(&bytes[..again.len()], &again[..]);
            }
            let mut input = Reader::new(&bytes);
            if let Ok(value) = input.signed() {
                let mut again = Vec::new();
                put_signed(&mut again, value);
                prop_assert_eq!(&bytes[..again.len()], &again[..]);
            }
        }
    }

    #[test]
    fn overlong_and_oversized_numbers_are_refused() {
        assert_eq!(Reader::new(&[0x80, 0x00]).varint(), Err(DecodeError::Number));
        assert_eq!(Reader::new(&[0xff; 10]).varint(), Err(DecodeError::Truncated));
        assert_eq!(Reader::new(&[0xff; 19]).signed(), Err(DecodeError::Number));
        let two_to_the_64 = [0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x02];
        assert_eq!(Reader::new(&two_to_the_64).varint(), Err(DecodeError::Number));
    }

    #[test]
    fn a_count_is_limited_by_the_remaining_bytes() {
        let mut out = Vec::new();
        put_varint(&mut out, u64::MAX);
        assert_eq!(Reader::new(&out).list::<Dot>(DOT_BYTES_MIN), Err(DecodeError::Truncated));
    }
}
