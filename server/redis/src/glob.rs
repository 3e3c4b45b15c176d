//! The patterns of KEYS, SCAN and PSUBSCRIBE: `*`, `?`, `[a-c]`, `[^a]` and `\` before a literal.

/// Maximum length of a pattern, in bytes. A longer one is refused. A match takes at most this many
/// steps for each byte of the text.
pub const PATTERN_BYTES_MAX: usize = 4096;

/// True if a pattern matches all of a text. As in Redis, stars do not match the empty text.
pub fn matches(mut pattern: &[u8], mut text: &[u8]) -> bool {
    if text.is_empty() {
        return pattern.is_empty();
    }
    // The pattern after the last star, and the text that this star has not taken.
    let mut star = None;
    while let [byte, text_rest @ ..] = text {
        if let [b'*', rest @ ..] = pattern {
            if rest.is_empty() {
                return true;
            }
            star = Some((rest, text));
            pattern = rest;
        } else if let Some(rest) = match_one(pattern, *byte) {
            pattern = rest;
            text = text_rest;
        } else if let Some((after_star, [_, untaken @ ..])) = star {
            star = Some((after_star, untaken));
            pattern = after_star;
            text = untaken;
        } else {
            return false;
        }
    }
    pattern.iter().all(|byte| *byte == b'*')
}

/// Returns the bytes with which every match of a pattern begins.
pub fn prefix(pattern: &[u8]) -> &[u8] {
    let end = pattern.iter().position(|byte| b"*?[\\".contains(byte));
    &pattern[..end.unwrap_or(pattern.len())]
}

/// Returns the rest of a pattern if its first element matches a byte.
fn match_one(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    let (is_match, rest) = match pattern {
        [] => return None,
        [b'?', rest @ ..] => (true, rest),
        [b'[', b'^', class @ ..] => {
            let (is_member, rest) = match_class(class, byte);
            (!is_member, rest)
        }
        [b'[', class @ ..] => match_class(class, byte),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => (*literal == byte, rest),
    };
    is_match.then_some(rest)
}

/// Returns whether a class has a byte, and the pattern after the class. A class without `]` ends
/// with the pattern.
fn match_class(mut class: &[u8], byte: u8) -> (bool, &[u8]) {
    let mut is_member = false;
    loop {
        let (first, last, rest) = match class {
            [] => return (is_member, class),
            [b'\\', literal, rest @ ..] => (literal, literal, rest),
            [b']', rest @ ..] => return (is_member, rest),
            [first, b'-', last, rest @ ..] => (first, last, rest),
            [literal, rest @ ..] => (literal, literal, rest),
        };
        is_member |= (first.min(last)..=first.max(last)).contains(&&byte);
        class = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_documented() {
        for (pattern, yes, no) in [
            ("h?llo", "hello", "hllo"),
            ("h*llo", "hlloxllo", "hllox"),
            ("h[ae]llo", "hallo", "hillo"),
            ("h[^e]llo", "hallo", "hello"),
            ("h[c-a]llo", "hbllo", "hello"),
            (r"a\*[\]]", "a*]", "ab]"),
            ("a[bc", "ac", "a[bc"),
            ("a**", "a", ""),
        ] {
            assert!(matches(pattern.as_bytes(), yes.as_bytes()), "{pattern} {yes}");
            assert!(!matches(pattern.as_bytes(), no.as_bytes()), "{pattern} {no}");
            assert!(yes.as_bytes().starts_with(prefix(pattern.as_bytes())));
        }
    }

    #[test]
    fn many_stars_take_no_exponential_time() {
        assert!(!matches(&[&b"a*".repeat(1_000)[..], b"b"].concat(), &[b'a'; 4_000]));
    }
}
