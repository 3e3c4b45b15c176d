//! The parser of requests. A request is a list of byte strings, its words.
//!
//! - A line of text is an inline command. A line of HTTP is an error, so a web page cannot send
//!   commands.
//! - A request is refused as soon as its lengths exceed a limit. Memory grows only with the bytes
//!   that have arrived.

use crate::inline;
use meridian_core::types::plain::integer;

/// Maximum size of a command, or of a `MULTI` with its watched keys, in bytes. Each argument counts
/// 16 bytes more, and `EVALSHA` counts with its script. A longer command closes the connection.
/// After a longer `MULTI`, `EXEC` runs nothing.
pub const REQUEST_BYTES_MAX: usize = 16 << 20;
/// Bytes that a word counts besides its content.
const WORD_BYTES: usize = 16;
/// Maximum length of a line with a number.
const LINE_BYTES_MAX: usize = 32;
/// Maximum length of an inline command, as in Redis. A longer one closes the connection.
const INLINE_BYTES_MAX: usize = 64 << 10;
/// Maximum number of words for which memory is reserved before they arrive.
const RESERVED_WORDS_MAX: usize = 16;

/// The name of a command, and its arguments.
pub type Words = Vec<Vec<u8>>;

/// The reason why bytes are no request. The connection must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// A list has an invalid number of words.
    #[error("invalid multibulk length")]
    Count,
    /// A word has an invalid length.
    #[error("invalid bulk length")]
    Length,
    /// A word begins with another byte than `$`.
    #[error("expected '$', got '{}'", .0.escape_ascii())]
    NoWord(u8),
    /// A word is longer than it has said.
    #[error("expected the end of a bulk string")]
    NoEnd,
    /// The request exceeds the limit.
    #[error("the command is too large: the limit is {0} bytes")]
    TooLarge(usize),
    /// An inline command is too long.
    #[error("too big inline request")]
    LongLine,
    /// An inline command has a quote without its end.
    #[error("unbalanced quotes in request")]
    Quotes,
    /// A request begins with a control character, as a TLS handshake does.
    #[error("expected '*' or a command, got '{}'", .0.escape_ascii())]
    NoText(u8),
    /// A line is of an HTTP request.
    #[error("this port speaks the Redis protocol, not HTTP")]
    Http,
}

/// Returns the size of a request, as the limits count it.
pub fn size(words: &[Vec<u8>]) -> usize {
    words.iter().map(|word| WORD_BYTES + word.len()).sum()
}

/// The state of a request that has arrived in part.
#[derive(Default)]
pub struct Parser {
    words: Words,
    /// Number of words that have not begun.
    missing: usize,
    /// Number of bytes that the last word lacks, with its line break.
    lacking: usize,
    /// Size of the request, as far as it is known.
    size: usize,
    /// Number of bytes of an inline command that have been searched for its end.
    searched: usize,
}

impl Parser {
    /// Consumes bytes from the front of `input`. Returns the next request, or `None` if more bytes
    /// are needed. The rest of `input` must be passed again.
    ///
    /// # Errors
    /// The bytes are invalid, or the request is larger than `bytes_max`.
    pub fn parse(&mut self, input: &mut &[u8], bytes_max: usize) -> Result<Option<Words>, ProtocolError> {
        loop {
            if self.lacking > 0 {
                if !self.fill_word(input)? {
                    return Ok(None);
                }
                if self.missing == 0 {
                    return Ok(Some(std::mem::take(self).words));
                }
            }
            match input.first() {
                None => return Ok(None),
                Some(b'$') if self.missing > 0 => {
                    let Some(length) = number(input, ProtocolError::Length)? else { return Ok(None) };
                    let length = usize::try_from(length).map_err(|_| ProtocolError::Length)?;
                    self.count(length, bytes_max)?;
                    self.words.push(Vec::with_capacity(length.min(input.len())));
                    self.missing -= 1;
                    self.lacking = length + 2;
                }
                Some(other) if self.missing > 0 => return Err(ProtocolError::NoWord(*other)),
                Some(b'*') => {
                    let Some(count) = number(input, ProtocolError::Count)? else { return Ok(None) };
                    // An empty list is skipped.
                    let count = usize::try_from(count).unwrap_or(0);
                    self.count(count.saturating_mul(WORD_BYTES), bytes_max)?;
                    self.words = Vec::with_capacity(count.min(RESERVED_WORDS_MAX));
                    self.missing = count;
                }
                Some(other) if other.is_ascii_control() && !other.is_ascii_whitespace() => {
                    return Err(ProtocolError::NoText(*other));
                }
                Some(_) => match self.inline(input, bytes_max)? {
                    Some(words) if words.is_empty() => {}
                    words => return Ok(words),
                },
            }
        }
    }

    /// Returns the number of bytes that the parser holds.
    pub fn held(&self) -> usize {
        self.size.saturating_sub(self.lacking + self.missing * WORD_BYTES)
    }

    fn count(&mut self, bytes: usize, bytes_max: usize) -> Result<(), ProtocolError> {
        self.size = self.size.saturating_add(bytes);
        if self.size > bytes_max { Err(ProtocolError::TooLarge(bytes_max)) } else { Ok(()) }
    }

    /// Consumes a line of text, and returns its words; `None` if it is not complete.
    fn inline(&mut self, input: &mut &[u8], bytes_max: usize) -> Result<Option<Words>, ProtocolError> {
        let line_max = INLINE_BYTES_MAX.min(bytes_max);
        let mut arrived = input.iter().take(line_max).skip(self.searched);
        let Some(end) = arrived.position(|byte| *byte == b'\n') else {
            self.searched = input.len();
            return if input.len() < line_max { Ok(None) } else { Err(ProtocolError::LongLine) };
        };
        let (line, rest) = input.split_at(std::mem::take(&mut self.searched) + end);
        *input = &rest[1..];
        if inline::is_http(line) {
            return Err(ProtocolError::Http);
        }
        let words = inline::words(line).ok_or(ProtocolError::Quotes)?;
        if size(&words) > bytes_max { Err(ProtocolError::TooLarge(bytes_max)) } else { Ok(Some(words)) }
    }

    /// Moves bytes into the last word. Returns true if it is complete.
    fn fill_word(&mut self, input: &mut &[u8]) -> Result<bool, ProtocolError> {
        let (content, rest) = input.split_at(input.len().min(self.lacking - 2));
        self.words.last_mut().expect("a word has begun").extend_from_slice(content);
        self.lacking -= content.len();
        *input = rest;
        match rest {
            [b'\r', b'\n', rest @ ..] => {
                *input = rest;
                self.lacking = 0;
                Ok(true)
            }
            [] | [b'\r'] => Ok(false),
            _ => Err(ProtocolError::NoEnd),
        }
    }
}

/// Consumes a line, and returns it without its `\n`; `None` if it is not complete.
fn line<'a>(input: &mut &'a [u8], too_long: ProtocolError) -> Result<Option<&'a [u8]>, ProtocolError> {
    match input.iter().take(LINE_BYTES_MAX).position(|byte| *byte == b'\n') {
        Some(end) => {
            let line = &input[..end];
            *input = &input[end + 1..];
            Ok(Some(line))
        }
        None if input.len() >= LINE_BYTES_MAX => Err(too_long),
        None => Ok(None),
    }
}

/// Consumes a line with a marker and a number.
fn number(input: &mut &[u8], invalid: ProtocolError) -> Result<Option<i64>, ProtocolError> {
    // Nearly all counts and lengths have one or two digits.
    let short = match *input {
        [_, ones @ b'0'..=b'9', b'\r', b'\n', rest @ ..] => Some((ones - b'0', rest)),
        [_, tens @ b'1'..=b'9', ones @ b'0'..=b'9', b'\r', b'\n', rest @ ..] => {
            Some((10 * (tens - b'0') + (ones - b'0'), rest))
        }
        _ => None,
    };
    if let Some((number, rest)) = short {
        *input = rest;
        return Ok(Some(number.into()));
    }
    let parse = |line: &[u8]| line[1..].strip_suffix(b"\r").and_then(integer).ok_or(invalid);
    line(input, invalid)?.map(parse).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(mut input: &[u8]) -> Result<Option<Words>, ProtocolError> {
        Parser::default().parse(&mut input, REQUEST_BYTES_MAX)
    }

    #[test]
    fn empty_lines_and_lists_are_skipped() {
        assert_eq!(
            parse(b"\r\n\n*0\r\n*-1\r\n*2\r\n$1\r\na\r\n$0\r\n\r\n"),
            Ok(Some(vec![b"a".into(), vec![]]))
        );
        assert_eq!(parse(b" ping \n"), Ok(Some(vec![b"ping".into()])));
    }

    #[test]
    fn counts_and_lengths_may_have_any_number_of_digits() {
        for length in 1..=120 {
            let word = "x".repeat(length);
            let input = format!("*{length}\r\n{}", format!("${length}\r\n{word}\r\n").repeat(length));
            assert_eq!(parse(input.as_bytes()), Ok(Some(vec![word.into_bytes(); length])));
        }
    }

    #[test]
    fn bad_input_is_refused_before_the_rest_arrives() {
        let too_large = ProtocolError::TooLarge(REQUEST_BYTES_MAX);
        for (input, error) in [
            (&b"POST / HTTP/1.1\r\n"[..], ProtocolError::Http),
            (b"host:localhost\r\n", ProtocolError::Http),
            (b"\x16\x03\x01", ProtocolError::NoText(0x16)),
            (b"SET k \"v\r\n", ProtocolError::Quotes),
            (&vec![b'x'; INLINE_BYTES_MAX], ProtocolError::LongLine),
            (b"*x\r\n", ProtocolError::Count),
            (b"*9223372036854775807\r\n", too_large),
            (b"*1\r\n$16777217\r\n", too_large),
            (b"*1\r\n$-1\r\n", ProtocolError::Length),
            (b"*1\r\n$01\r\n", ProtocolError::Length),
            (b"*1\r\n$11111111111111111111111111111111", ProtocolError::Length),
            (b"*1\r\n*", ProtocolError::NoWord(b'*')),
            (b"*1\r\n$1\r\nab", ProtocolError::NoEnd),
        ] {
            assert_eq!(parse(input), Err(error), "{}", input.escape_ascii());
        }
    }
}
