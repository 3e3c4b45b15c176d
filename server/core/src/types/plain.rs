//! Plain keys, for clients that know no conflicts and no counters apart from strings.
//!
//! - A PUT replaces every type.
//! - **A number is its register plus its counter.** An increment leaves an integer register in
//!   place and adds to the slots. A PUT resets the slots that it has seen. Any other register hides
//!   them. Fields of a map work alike.

/// Parses a number in the one form in which it is printed: no `+`, spaces or leading zeros.
pub fn integer(bytes: &[u8]) -> Option<i64> {
    if !matches!(bytes, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]) || bytes.len() > 20 {
        return None;
    }
    core::str::from_utf8(bytes).ok()?.parse().ok()
}
