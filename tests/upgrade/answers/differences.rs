//! The differences between two answers, and the patterns of masks and reasons.

use super::lines::Line;
use anyhow::{Context as _, Result, ensure};
use std::collections::BTreeSet;

/// The part of a pattern that stands for any text.
pub(super) const ANY: &str = "...";
/// The part of a pattern that stands for digits.
const DIGITS: &str = "<n>";
/// Maximum number of characters of a value in a difference. [`ANY`] stands for the rest.
const SHOWN_MAX: usize = 300;

/// Returns the differences in the form `REQUEST => PLACE: OLD -> NEW`.
pub(super) fn between(request: &str, old: &[Line], new: &[Line], masks: &[String]) -> Vec<String> {
    let ignored: Vec<&str> = masks.iter().filter_map(|mask| mask.strip_suffix(": (ignored)")).collect();
    let is_compared = |line: &&Line| {
        let place = format!("{request} => {}", line.place);
        !ignored.iter().any(|pattern| matches(pattern, &place))
    };
    let [old, new] = [old, new].map(|lines| lines.iter().filter(is_compared).collect::<Vec<_>>());
    let is_same = |old: &Line, new: &Line| {
        if old.place != new.place || old.value == new.value {
            return old.place == new.place;
        }
        let place = format!("{request} => {}", old.place);
        masks.iter().any(|mask| hides(mask, &place, [&old.value, &new.value]))
    };
    if old.len() == new.len() && old.iter().zip(&new).all(|(old, new)| is_same(old, new)) {
        return Vec::new();
    }

    // One added line must not make all lines after it differ.
    let mut added = new;
    let mut lost = Vec::new();
    for line in old {
        match added.iter().position(|other| is_same(line, other)) {
            Some(at) => drop(added.remove(at)),
            None => lost.push(line),
        }
    }
    let mut changes = Vec::new();
    for line in lost {
        let successor = added.iter().position(|other| other.place == line.place);
        let value = successor.map_or("(none)".into(), |at| shown(added.remove(at)));
        changes.push(format!("{}: {} -> {value}", line.place, shown(line)));
    }
    changes.extend(added.iter().map(|line| format!("{}: (none) -> {}", line.place, shown(line))));
    if changes.is_empty() {
        changes.push("the order of the lines".into());
    }
    changes.iter().map(|change| format!("{request} => {change}")).collect()
}

/// Checks that each difference has a reason, and each reason a difference.
pub(super) fn check(differences: &[String], reasons: &[String]) -> Result<()> {
    let mut unexplained: BTreeSet<&String> = differences.iter().collect();
    let mut advice = Vec::new();
    for line in reasons {
        let (pattern, _) = line.rsplit_once(" ## ").with_context(|| format!("no reason in: {line}"))?;
        unexplained.retain(|difference| !matches(pattern, difference));
        if !differences.iter().any(|difference| matches(pattern, difference)) {
            advice.push(format!("This line matches no difference. Delete it:\n{line}"));
        }
    }
    if !unexplained.is_empty() {
        advice.push("Restore these answers, or add these lines, each with a reason at its end:".into());
        advice.extend(unexplained.iter().map(|difference| format!("{difference} ##")));
    }
    ensure!(advice.is_empty(), "tests/upgrade/answers/reasons.txt is out of date.\n{}", advice.join("\n"));
    Ok(())
}

/// Returns true if a pattern matches all of a text.
pub(super) fn matches(pattern: &str, text: &str) -> bool {
    if let Some(rest) = pattern.strip_prefix(ANY) {
        let literal = first_literal(rest);
        let is_start = |at: &usize| text.get(*at..).is_some_and(|end| end.starts_with(literal));
        return text.contains(literal)
            && (0..=text.len()).filter(is_start).any(|at| matches(rest, &text[at..]));
    }
    if let Some(rest) = pattern.strip_prefix(DIGITS) {
        let end = text.trim_start_matches(|letter: char| letter.is_ascii_digit());
        return end.len() < text.len() && matches(rest, end);
    }
    if pattern.is_empty() {
        return text.is_empty();
    }
    let literal = first_literal(pattern);
    text.strip_prefix(literal).is_some_and(|end| matches(&pattern[literal.len()..], end))
}

/// Returns true if a mask lets two values at a place count as equal.
fn hides(mask: &str, place: &str, values: [&str; 2]) -> bool {
    let Some((pattern, distance_max)) = mask.rsplit_once(": +-") else {
        return values.iter().all(|value| matches(mask, &format!("{place}: {value}")));
    };
    // A negative time is a code, like the -1 of TTL.
    let [Ok(old), Ok(new)] = values.map(str::parse::<u64>) else { return false };
    matches(pattern, place) && old.abs_diff(new) <= distance_max.parse().expect("a distance is a number")
}

fn first_literal(pattern: &str) -> &str {
    let end = [ANY, DIGITS].iter().filter_map(|wildcard| pattern.find(wildcard)).min();
    &pattern[..end.unwrap_or(pattern.len())]
}

fn shown(line: &Line) -> String {
    match line.value.char_indices().nth(SHOWN_MAX) {
        Some((end, _)) => format!("{}{ANY}", &line.value[..end]),
        None => line.value.clone(),
    }
}

#[test]
fn a_mask_hides_only_a_value_that_has_its_form_on_both_sides() {
    let masks = ["GET ... => age: <n> s", "TTL => age: +-5", "INFO => age: (ignored)"].map(String::from);
    let found = |request, old: &[&str], new: &[&str]| {
        let [old, new] = [old, new].map(|all| all.iter().map(|it| Line::new("age", it)).collect::<Vec<_>>());
        between(request, &old, &new, &masks)
    };
    assert_eq!(found("GET /a", &["1 s"], &["20 s"]), [""; 0]);
    assert_eq!(found("TTL", &["10"], &["15"]), [""; 0]);
    assert_eq!(found("TTL", &["10"], &["16"]), ["TTL => age: 10 -> 16"]);
    assert_eq!(found("TTL", &["1"], &["-1"]), ["TTL => age: 1 -> -1"]);
    assert_eq!(found("INFO", &["1"], &[]), [""; 0]);
    assert_eq!(found("PUT /a", &["1 s"], &["2 s"]), ["PUT /a => age: 1 s -> 2 s"]);
    assert_eq!(found("GET /a", &["1 s"], &["-1 s"]), ["GET /a => age: 1 s -> -1 s"]);
    assert_eq!(found("GET /a", &["1 s"], &[]), ["GET /a => age: 1 s -> (none)"]);
    assert_eq!(found("GET /a", &["b"], &["a", "b"]), ["GET /a => age: (none) -> a"]);
    assert_eq!(found("GET /a", &["a", "b"], &["b", "a"]), ["GET /a => the order of the lines"]);
}

#[test]
fn a_difference_needs_a_reason_and_a_reason_needs_a_difference() {
    let differences = ["GET /a => status: 400 -> 200".to_owned()];
    let refusal =
        |differences: &[String], reasons: &[String]| check(differences, reasons).unwrap_err().to_string();
    let advised = refusal(&differences, &[]).lines().last().unwrap().to_owned();
    let reasons = [format!("{advised} The limit is higher.")];
    check(&differences, &reasons).unwrap();
    assert!(refusal(&differences, &[advised]).starts_with("no reason"));
    assert!(refusal(&[], &reasons).contains("matches no difference"));
}
