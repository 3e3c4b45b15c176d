//! Inline commands: lines of words, as people and health checks type them. The rules for quotes are
//! those of Redis.

/// True if a line begins a POST or is the header `Host`. Browsers send one of them before any text
/// that a page can choose freely.
pub(crate) fn is_http(line: &[u8]) -> bool {
    let first = line.trim_ascii_start().split(u8::is_ascii_whitespace).next().unwrap_or_default();
    first.eq_ignore_ascii_case(b"post") || first.get(..5).is_some_and(|it| it.eq_ignore_ascii_case(b"host:"))
}

/// Splits a line into words. Returns `None` if a quote is not closed, or its word goes on after it.
pub(crate) fn words(mut line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut words = Vec::new();
    loop {
        line = line.trim_ascii_start();
        if line.is_empty() {
            return Some(words);
        }
        let is_plain = |byte: &&u8| !byte.is_ascii_whitespace() && !b"\"'".contains(byte);
        let mut word: Vec<u8> = line.iter().take_while(is_plain).copied().collect();
        line = match &line[word.len()..] {
            [quote @ (b'"' | b'\''), rest @ ..] => quoted(*quote, rest, &mut word)?,
            rest => rest,
        };
        words.push(word);
    }
}

/// Adds the text up to the closing `quote` to a word. Returns the rest of the line.
fn quoted<'a>(quote: u8, mut text: &'a [u8], word: &mut Vec<u8>) -> Option<&'a [u8]> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    loop {
        let (byte, rest) = match (quote, text) {
            (b'"', [b'\\', b'x', high, low, rest @ ..])
                if let Some((high, low)) = digit(high).zip(digit(low)) =>
            {
                ((high << 4 | low) as u8, rest)
            }
            (b'"', [b'\\', letter, rest @ ..]) => (unescaped(*letter), rest),
            (b'\'', [b'\\', b'\'', rest @ ..]) => (b'\'', rest),
            (_, [end, rest @ ..]) if *end == quote => {
                return rest.first().is_none_or(u8::is_ascii_whitespace).then_some(rest);
            }
            (_, [byte, rest @ ..]) => (*byte, rest),
            (_, []) => return None,
        };
        word.push(byte);
        text = rest;
    }
}

fn unescaped(letter: u8) -> u8 {
    match letter {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'b' => 0x08,
        b'a' => 0x07,
        other => other,
    }
}
