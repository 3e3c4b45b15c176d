//! Line breaks for JSON that is wider than the terminal.

use unicode_width::UnicodeWidthStr as _;

/// Maximum depth at which lines are broken. Deeper values stay on one line.
const DEPTH_MAX: usize = 8;

/// Returns valid JSON with a line for each item of the arrays and objects that do not fit into
/// `columns`. Only white space changes.
pub(super) fn folded(json: &str, columns: usize) -> String {
    let mut text = String::new();
    fold(json.trim(), 0, columns, &mut text);
    text
}

/// Appends a value, or a member of an object with its name.
fn fold(json: &str, depth: usize, columns: usize, text: &mut String) {
    let indent = "  ".repeat(depth);
    text.push_str(&indent);
    // One column is left for the comma.
    let is_wide = depth < DEPTH_MAX && indent.len() + json.width() >= columns;
    let marks = if is_wide { marks(json) } else { Vec::new() };
    let [open, .., close] = marks[..] else { return text.push_str(json) };
    if json[open + 1..close].trim().is_empty() {
        return text.push_str(json);
    }
    text.push_str(&json[..=open]);
    for pair in marks.windows(2) {
        text.push_str(if pair[0] == open { "\n" } else { ",\n" });
        fold(json[pair[0] + 1..pair[1]].trim(), depth + 1, columns, text);
    }
    text.push('\n');
    text.push_str(&indent);
    text.push_str(&json[close..]);
}

/// Returns the positions of the outermost brackets, and of the commas directly between them.
fn marks(json: &str) -> Vec<usize> {
    let mut marks = Vec::new();
    let mut depth = 0_usize;
    let mut is_quoted = false;
    let mut is_escaped = false;
    for (at, byte) in json.bytes().enumerate() {
        if is_quoted {
            is_quoted = byte != b'"' || is_escaped;
            is_escaped = byte == b'\\' && !is_escaped;
            continue;
        }
        is_quoted = byte == b'"';
        depth += usize::from(matches!(byte, b'[' | b'{'));
        if depth == 1 && matches!(byte, b'[' | b'{' | b',' | b']' | b'}') {
            marks.push(at);
        }
        depth = depth.saturating_sub(usize::from(matches!(byte, b']' | b'}')));
    }
    marks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_values_that_do_not_fit_are_broken() {
        let json = r#"{"a":[{"n":1.50},{"s":"x\\\",[{"}],"b":[1,2],"a long name of nothing":[]}"#;
        let expected = r#"{
  "a":[
    {"n":1.50},
    {"s":"x\\\",[{"}
  ],
  "b":[1,2],
  "a long name of nothing":[]
}"#;
        assert_eq!(folded(json, 24), expected);
        assert_eq!(folded(json, 80), json);
        assert_eq!(folded(r#""a long text, [with] commas""#, 10), r#""a long text, [with] commas""#);
        let deep = format!("{}{}", "[".repeat(500), "]".repeat(500));
        assert_eq!(folded(&deep, 24).replace(['\n', ' '], ""), deep);
    }
}
