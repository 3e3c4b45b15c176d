//! Properties of the user's terminal, and escaping of text for it.

use std::env;
use std::io::{self, IsTerminal};

/// Width of a terminal that does not report one.
const COLUMNS_DEFAULT: u16 = 80;

/// Terminal that standard output goes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Terminal {
    /// Width in characters.
    pub columns: usize,
    /// The terminal supports colours, and the user has not disabled them.
    pub has_colours: bool,
}

impl Terminal {
    /// Returns the terminal that standard output goes to, if it does. `NO_COLOR` disables colours
    /// (no-color.org).
    pub fn of_standard_output() -> Option<Terminal> {
        let output = io::stdout();
        if !output.is_terminal() {
            return None;
        }
        let columns = rustix::termios::tcgetwinsize(&output).map_or(0, |size| size.ws_col);
        let columns = if columns == 0 { COLUMNS_DEFAULT } else { columns };
        let is_dumb = env::var_os("TERM").is_none_or(|term| term == "dumb");
        let is_unwanted = env::var_os("NO_COLOR").is_some_and(|set| !set.is_empty());
        Some(Terminal { columns: columns.into(), has_colours: !is_dumb && !is_unwanted })
    }
}

/// Format of a command's output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    /// JSON for programs, one line for each item.
    Json,
    /// Text for a person.
    Text(Terminal),
}

/// Escapes characters that could control the terminal or change the direction of text. Keeps line
/// ends and tabs.
pub(super) fn escape(text: &str) -> String {
    escape_where(text, |letter| is_control(letter) && !matches!(letter, '\n' | '\t'))
}

/// Escapes the same characters, line ends and tabs included.
pub(super) fn escape_line(text: &str) -> String {
    escape_where(text, is_control)
}

fn is_control(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes bytes like [`escape_line`]. Bytes that are not UTF-8 become `\xff`.
pub(super) fn escape_bytes(bytes: &[u8]) -> String {
    escape_chunks(bytes, escape_line)
}

/// Like [`escape_bytes`], but keeps line ends and tabs.
pub(super) fn escape_value(bytes: &[u8]) -> String {
    escape_chunks(bytes, |text| escape(&text.replace("\r\n", "\n")))
}

/// Escapes the control characters that JSON allows in strings. The JSON keeps its meaning.
pub(super) fn escape_json(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for letter in json.chars() {
        if letter > ' ' && is_control(letter) {
            escaped += &format!("\\u{:04x}", u32::from(letter));
        } else {
            escaped.push(letter);
        }
    }
    escaped
}

fn escape_chunks(bytes: &[u8], escape_text: fn(&str) -> String) -> String {
    let escaped = bytes.utf8_chunks().map(|chunk| {
        let invalid = chunk.invalid().escape_ascii();
        format!("{}{invalid}", escape_text(chunk.valid()))
    });
    escaped.collect()
}

fn escape_where(text: &str, is_escaped: fn(char) -> bool) -> String {
    let mut escaped = String::with_capacity(text.len());
    for letter in text.chars() {
        if is_escaped(letter) {
            escaped.extend(letter.escape_default());
        } else {
            escaped.push(letter);
        }
    }
    escaped
}

/// Puts JSON on one line. Its line ends are always between tokens, where a space has the same
/// meaning.
pub(super) fn on_one_line(json: &str) -> String {
    json.replace(['\n', '\r'], " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(escape("a\n\tb\x1b[2J\u{9b}\x07"), "a\n\tb\\u{1b}[2J\\u{9b}\\u{7}");
        assert_eq!(escape_line("a\n\tb\r\x1b"), "a\\n\\tb\\r\\u{1b}");
        assert_eq!(escape("gnp.\u{202e}exe\u{2066}"), "gnp.\\u{202e}exe\\u{2066}");
        assert_eq!(escape_bytes(b"\xffkey\n\xc3\xbc\xc3"), "\\xffkey\\nü\\xc3");
    }

    #[test]
    fn json_stays_the_same_on_one_line() {
        assert_eq!(on_one_line("{\"a\":\r\n \"b\\n\"}"), "{\"a\":   \"b\\n\"}");
    }
}
