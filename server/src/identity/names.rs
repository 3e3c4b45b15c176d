//! The names of nodes, regions and zones.

use meridian_api::input;

/// Maximum length of the name of a node, a region or a zone, in bytes.
const LABEL_BYTES_MAX: usize = 63;

/// Parses the name of a node, a region or a zone.
pub fn label(text: &str) -> Option<String> {
    let text = input::word(text);
    let allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    let fits = (1..=LABEL_BYTES_MAX).contains(&text.len()) && !text.starts_with('-');
    (fits && text.bytes().all(allowed)).then_some(text)
}
