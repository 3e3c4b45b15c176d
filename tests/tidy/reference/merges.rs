//! The page of merge cases, made from the comments and the steps of the engine's tests.

use crate::read;
use meridian_tests::manual::check_generated;

/// The words for each call. `{0}` stands for its first argument.
const PHRASES: &[(&str, &str)] = &[
    ("nodes_with_tombstones", ""),
    ("nodes_with_expiring", "Both nodes have k after `{0}`, and it expires in 1000 ms."),
    ("write", "{0} writes {1}: {2}"),
    ("written", "{0} writes {1}: {2}"),
    ("write_as", "{0} writes {1} as a {2}: {3}"),
    ("write_seen", "{0} writes {1} with the client's context: {2}"),
    ("answered", "{0} writes {1} with the client's context, and the client keeps the new one: {2}"),
    ("refused", "{0} refuses to write {1}: {2}"),
    ("context", "A client reads {1} at {0}, and keeps the context."),
    ("read_as", "{0} reads {1} as a {2}"),
    ("exchange", "The nodes exchange their writes."),
    ("carry", "The messages on the way from {0} arrive at {1}."),
    ("take_messages", "The messages to {0} are held back."),
    ("put_messages", "The held messages to {0} are on their way again."),
    ("reconnect", "{0} connects to {1} again."),
    ("restart", "{0} starts again."),
    ("set_ahead", "The clock of {0} is {1} ms ahead."),
    ("tick_all", "{0} ms pass."),
    ("work", "{0} purges the removed rows."),
    ("purge", "The nodes exchange their writes, and delete what has expired."),
    ("write_of", "{0}"),
    ("write_for", "{0} {1} ms"),
    ("put", "PUT {0}"),
    ("increment", "increment {0}"),
    ("observe", "observe {0}"),
    ("add", "add {0}"),
    ("remove", "remove {0}"),
    ("reset", "reset"),
    ("clear", "clear"),
    ("enable", "enable"),
    ("disable", "disable"),
    ("field", "{0}: {1}"),
    ("fields", "{0}"),
    ("Write::Delete", "DELETE"),
    ("Write::Touch", "expire after"),
    ("i64::MAX", "9223372036854775807"),
];

#[test]
fn the_merge_cases_are_current() {
    let mut page = String::new();
    for section in read("tests/engine/consistency.rs").split("\n// -- ").skip(1) {
        let (title, items) = section.split_once(" --").expect("a heading ends with dashes");
        page += &format!("## {}{}\n\n", title[..1].to_uppercase(), &title[1..]);
        page.extend(items.split("\n}\n").filter_map(|item| item.split_once("#[test]\n")).map(case));
    }
    check_generated("reference/merges.md", &page);
}

/// Returns the text for a test and the lines before it.
fn case((before, test): (&str, &str)) -> String {
    let (signature, body) = test.split_once('\n').expect("a test has a body");
    let comment: Vec<&str> = before.lines().filter_map(|line| line.strip_prefix("/// ")).collect();
    assert!(!comment.is_empty(), "{signature} has no comment");
    let comment = comment.join("\n");
    let end = [". ", ".\n"].iter().filter_map(|stop| comment.find(stop)).min();
    let (claim, explanation) = comment.split_at(end.map_or(comment.len(), |at| at + 1));
    format!("**{claim}**{explanation}\n\n```text\n{}\n```\n\n", steps(body).join("\n"))
}

fn steps(body: &str) -> Vec<String> {
    let (mut steps, mut is_explained) = (Vec::new(), false);
    for statement in body.split(";\n") {
        let (comments, code): (Vec<_>, Vec<_>) =
            statement.lines().map(str::trim).partition(|line| line.starts_with("// "));
        steps.extend(comments.iter().map(|comment| comment[3..].to_owned()));
        is_explained |= !comments.is_empty();
        let code = code.concat();
        let value = code.strip_prefix("let ").and_then(|rest| rest.split_once(" = "));
        // Only what is done with the nodes is a step.
        if value.is_some_and(|(_, value)| !value.starts_with("nodes")) {
            continue;
        }
        match words(value.map_or(&code, |(_, value)| value)) {
            Some(step) => {
                steps.push(step);
                is_explained = false;
            }
            None => assert!(is_explained || code.starts_with("assert"), "no phrase or comment for {code}"),
        }
    }
    steps.retain(|step| !step.is_empty());
    steps
}

/// Returns an expression in words, unless a part of it has no phrase.
fn words(code: &str) -> Option<String> {
    let code = code.trim().trim_start_matches("nodes.").trim_start_matches("vec!").trim_start_matches('&');
    if let Some(text) = code.strip_prefix('"') {
        return Some(text.split('"').next()?.to_owned());
    } else if code.trim_start_matches(['N', '-']).starts_with(|first: char| first.is_ascii_digit()) {
        return Some(code.to_lowercase().replace('_', ""));
    } else if let Some(name) = code.strip_prefix("Type::") {
        return Some(name.to_lowercase());
    }
    let (name, rest) = code.split_at(code.find(['(', '[']).unwrap_or(code.len()));
    let parts = parts_of(rest);
    let all = |parts: &[&str]| parts.iter().map(|part| words(part)).collect::<Option<Vec<_>>>();
    match name {
        "" => Some(all(&parts)?.join(if rest.starts_with('(') { ": " } else { ", " })),
        "reads" => {
            let values = all(&parts_of(parts[1].trim()))?;
            let read: Vec<_> =
                values.iter().zip(1..).map(|(value, at)| format!("{value} at n{at}")).collect();
            let is_same = values.iter().all(|value| *value == values[0]);
            let read = if is_same { format!("{} everywhere", values[0]) } else { read.join(", ") };
            Some(format!("  => {} is {read}", words(parts[0])?))
        }
        "assert_eq!" if parts[0].contains("read_as") => Some(all(&parts)?.join(": ")),
        "assert_eq!" => words(parts[0]),
        _ => {
            let mut phrase = PHRASES.iter().find(|(call, _)| *call == name)?.1.to_owned();
            for (at, part) in parts.iter().enumerate() {
                if phrase.contains(&format!("{{{at}}}")) {
                    phrase = phrase.replace(&format!("{{{at}}}"), &words(part)?);
                }
            }
            Some(phrase)
        }
    }
}

/// Splits the text in the first pair of brackets at its commas.
fn parts_of(code: &str) -> Vec<&str> {
    let (mut parts, mut start, mut depth) = (Vec::new(), 1, 0);
    for (at, letter) in code.char_indices() {
        let is_code = code[..at].matches('"').count().is_multiple_of(2);
        depth += i32::from(is_code && "([{".contains(letter)) - i32::from(is_code && ")]}".contains(letter));
        if depth == 0 || (depth == 1 && is_code && letter == ',') {
            parts.push(&code[start..at]);
            start = at + 1;
        }
        if depth == 0 {
            break;
        }
    }
    parts.retain(|part| !part.trim().is_empty());
    parts
}
