//! Adds the texts of `descriptions.md` to the document.

use meridian_api::error::Code;
use serde_json::Value;

/// Adds each section to the description of the operation or schema that its title names.
pub(super) fn add_to(document: &mut Value) {
    for section in include_str!("descriptions.md").split("\n# ").skip(1) {
        let (name, text) = section.split_once("\n\n").expect("a section has a title and a text");
        let text = if name == "Code" { table_of_codes(text) } else { text.trim().into() };
        let target = find(document, name).unwrap_or_else(|| panic!("no operation or schema is named {name}"));
        let before = target["description"].as_str().map(|before| format!("{before}\n\n"));
        target["description"] = (before.unwrap_or_default() + &text).into();
    }
}

fn find<'a>(document: &'a mut Value, name: &str) -> Option<&'a mut Value> {
    if name == "Meridian" {
        return document.get_mut("info");
    }
    if name.starts_with(char::is_uppercase) {
        return document["components"]["schemas"].get_mut(name);
    }
    let paths = document["paths"].as_object_mut()?.values_mut().filter_map(Value::as_object_mut);
    paths.flat_map(|methods| methods.values_mut()).find(|operation| operation["operationId"] == name)
}

/// Makes a table from lines like `- code: What to do.`
fn table_of_codes(lines: &str) -> String {
    let row = |code: &Code| {
        let advice = lines.lines().find_map(|line| line.strip_prefix(&format!("- {code}: ")));
        let advice = advice.unwrap_or_else(|| panic!("descriptions.md lacks the code {code}"));
        format!("| `{code}` | {} | {} | {advice} |", code.status(), code.title())
    };
    let rows: Vec<String> = Code::ALL.iter().map(row).collect();
    assert_eq!(lines.trim().lines().count(), rows.len(), "descriptions.md has a line that is no code");
    format!("| code | status | title | what to do |\n|---|---|---|---|\n{}", rows.join("\n"))
}
