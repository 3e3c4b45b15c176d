//! JSON in few lines, so that the document can be reviewed.

use serde_json::Value;

/// Maximum number of bytes in a line, unless one string is longer.
const WIDTH: usize = 180;

/// Returns the text of a value. It is one line if that fits. Otherwise each entry begins a line,
/// but words and references share lines.
pub(super) fn text(value: &Value, depth: usize) -> String {
    let line = value.to_string();
    let (brackets, entries): (_, Vec<(String, &Value)>) = match value {
        _ if depth + line.len() <= WIDTH - 30 => return line,
        Value::Array(items) => (['[', ']'], items.iter().map(|item| (String::new(), item)).collect()),
        Value::Object(fields) => (
            ['{', '}'],
            fields.iter().map(|(name, field)| (format!("{}:", Value::from(&name[..])), field)).collect(),
        ),
        _ => return line,
    };
    let mut lines: Vec<String> = Vec::new();
    let mut can_share = false;
    for (label, entry) in entries {
        let is_reference = entry.as_object().is_some_and(|fields| fields.keys().eq(["$ref"]));
        let is_small = is_reference || entry.is_string() && label.is_empty();
        let entry = label + &text(entry, depth + 1);
        match lines.last_mut() {
            Some(last) if can_share && is_small && last.len() + entry.len() < WIDTH => {
                *last += &format!(", {entry}");
            }
            _ => lines.push(" ".repeat(depth + 1) + &entry),
        }
        can_share = is_small;
    }
    format!("{}\n{}{}", brackets[0], lines.join(",\n"), brackets[1])
}
