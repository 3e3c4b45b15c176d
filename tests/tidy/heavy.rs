//! A test that takes many seconds without optimization runs in `make check` instead of `make test`.
//! Its attribute takes it out of the quick build, and `tests/pool.py` finds it by its name. With
//! only one of the two, it would run nowhere or twice.

use crate::{Violation, check, lines_of, rust_files};

const ATTRIBUTE: &str = "#[cfg_attr(not(debug_assertions), ";
/// The programs that both targets build.
const SHARED: [&str; 3] = ["tests/api", "tests/engine", "tests/decoders.rs"];

#[test]
fn each_test_runs_in_one_target() {
    check(&rust_files(""), |path, text| misnamed(text, SHARED.iter().any(|shared| path.starts_with(shared))));
}

#[test]
fn a_test_that_would_run_nowhere_or_twice_is_noticed() {
    let marked = |name: &str| format!("{ATTRIBUTE}test)]\nfn {name}() {{}}\n");
    assert_eq!(lines_of(&misnamed(&marked("heavy_a"), true)), []);
    assert_eq!(lines_of(&misnamed(&marked("a"), true)), [1]);
    assert_eq!(lines_of(&misnamed(&marked("heavy_a"), false)), [1]);
    assert_eq!(lines_of(&misnamed("#[test]\nfn heavy_a() {}\n", true)), [1]);
}

fn misnamed(text: &str, is_shared: bool) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (place, (line, next)) in text.lines().zip(text.lines().skip(1)).enumerate() {
        let has_attribute = line.trim_start().starts_with(ATTRIBUTE);
        let has_name = next.trim_start().trim_start_matches("async ").starts_with("fn heavy_");
        if has_attribute != has_name || has_attribute && !is_shared {
            let rule = format!("a `heavy_` test has `{ATTRIBUTE}test)]`, and lies in one of {SHARED:?}");
            violations.push(Violation::new(place, rule));
        }
    }
    violations
}
