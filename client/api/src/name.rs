//! The names of set members and map fields as text.
//!
//! Redis commands write names that are empty or not UTF-8. JSON and query strings have such a name
//! as [`PREFIX`] and its bytes in base64url without padding. A name that would be mistaken for this
//! form is encoded too, and so is a long member of a sorted set that JSON's escapes would make
//! longer than base64: it might not fit into a request. Every other name is its own text.

use crate::kv::{from_key64, key64};
use std::borrow::Cow;

/// The beginning of an encoded name. The first character is U+FFFD, the replacement character.
pub const PREFIX: &str = "\u{fffd}base64:";
/// Maximum bytes of a name that is its own text in spite of many escapes.
const SHORT_BYTES_MAX: usize = 4096;

/// Returns the text that stands for a name.
pub fn to_text(name: &[u8]) -> Cow<'_, str> {
    own_text(name).map_or_else(|| format!("{PREFIX}{}", key64(name)).into(), Cow::Borrowed)
}

/// Returns the name that a text stands for.
pub fn from_text(text: &str) -> Cow<'_, [u8]> {
    decoded(text).map_or(Cow::Borrowed(text.as_bytes()), Cow::Owned)
}

/// True if the escapes of a text in JSON may take more room than base64 adds.
pub(crate) fn is_shorter_in_base64(text: &[u8]) -> bool {
    let escape_bytes = |byte: &u8| if *byte < b' ' { 5 } else { usize::from(b"\"\\".contains(byte)) };
    text.iter().map(escape_bytes).sum::<usize>() > text.len() / 3
}

fn own_text(name: &[u8]) -> Option<&str> {
    let is_bulky = name.len() > SHORT_BYTES_MAX && is_shorter_in_base64(name);
    str::from_utf8(name).ok().filter(|text| !text.is_empty() && !is_bulky && decoded(text).is_none())
}

/// Returns the name if `text` is exactly its encoded form. Each level of recursion is a quarter
/// shorter.
fn decoded(text: &str) -> Option<Vec<u8>> {
    let encoded = text.strip_prefix(PREFIX)?;
    from_key64(encoded).filter(|name| key64(name) == encoded && own_text(name).is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_has_one_text_and_each_text_one_name() {
        for (name, text) in [
            (&b"a\0/"[..], "a\0/"),
            (b"", "\u{fffd}base64:"),
            (b"\xff", "\u{fffd}base64:_w"),
            ("\u{fffd}base64:_w".as_bytes(), "\u{fffd}base64:77-9YmFzZTY0Ol93"),
        ] {
            assert_eq!((&*to_text(name), &*from_text(text)), (text, name));
        }
        for (name, is_encoded) in
            [(&[0; 4096][..], false), (&[0; 4097], true), (&[b'"'; 4097], true), (&[b'a'; 4097], false)]
        {
            assert_eq!((to_text(name).starts_with(PREFIX), &*from_text(&to_text(name))), (is_encoded, name));
        }
        for own in ["base64:_w", "\u{fffd}base64:YQ", "\u{fffd}base64:_w==", "\u{fffd}base64:?"] {
            assert_eq!((&*to_text(own.as_bytes()), &*from_text(own)), (own, own.as_bytes()));
        }
    }
}
