//! Rules for the repository that a machine can check. Each rule is a function that returns the
//! violations in a text. One test applies it to the repository, and another one to a bad sample.
//!
//! This is one file because the rules are short and share the code that reads files.

mod heavy;
mod imports;
mod manual;
mod methods;
mod order;
mod processes;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};

/// Maximum number of lines without an explanation, not counting tests.
const LINES_MAX: usize = 500;
/// The words in the head of a longer file, followed by the reason.
const WHY_LONG: &str = "one file";
/// The files and directories that may be at the top of the repository, beside dotfiles.
const TOP_LEVEL: [&str; 11] = [
    "Cargo.toml",
    "Cargo.lock",
    "server",
    "client",
    "docs",
    "tests",
    "bench",
    "README.md",
    "Makefile",
    "LICENSE",
    "target",
];
/// Words that core may not use, so that a seed repeats a run: clocks, threads, files, and
/// collections with random order.
const NOT_IN_CORE: [&str; 8] =
    ["std::", "HashMap", "HashSet", "Instant", "SystemTime", "thread", "async", "await"];
/// Words for unfinished work, skipped tests and debugging. They are split, because this file
/// follows the rule too.
const NOWHERE: [&str; 7] = [
    concat!("to", "do!"),
    concat!("unimple", "mented!"),
    concat!("#[ig", "nore"),
    concat!("thread::", "sleep"),
    concat!("db", "g!"),
    concat!("TO", "DO"),
    concat!("FIX", "ME"),
];

/// Words that say nothing at the beginning of a doc comment.
const POOR_OPENINGS: [&str; 7] = ["What", "Whether", "Who", "How", "Of", "Where", "That"];
/// Directories that hold one crate each.
const CRATES: [&str; 10] = [
    "server/cli/src",
    "server/core/src",
    "server/src",
    "client/src",
    "client/api/src",
    "bench/src",
    "bench/chaos/src",
    "bench/harness/src",
    "tests/kit",
    "tests/fuzz",
];

// -- the rules, applied to the repository ------------------------------------------------

#[test]
fn no_files_import_each_other_in_a_circle() {
    let mut circles = Vec::new();
    for under in CRATES.into_iter().filter(|under| !under.starts_with("tests")) {
        let mut imports = imports::imports(&|file| fs::read_to_string(root().join(under).join(file)).ok());
        assert!(imports.values().flatten().count() > 1, "the imports of {under} were found");
        // Core spreads the methods of `Node`, `Replica` and others over the files of a folder.
        // These files may use what the folder's own module defines.
        for (file, imported) in imports.iter_mut().filter(|_| under == "server/core/src") {
            let folder = |other: &str| other.trim_end_matches("mod.rs").replace(".rs", "/");
            imported.retain(|other| !file.starts_with(&folder(other)));
        }
        circles.extend(imports::circles(&imports).iter().map(|circle| format!("{under}: {circle}")));
    }
    assert!(circles.is_empty(), "\n{}", circles.join("\n"));
}

#[test]
fn nothing_below_the_protocols_uses_hyper() {
    for under in ["server/src/service", "server/src/auth", "server/src/node"] {
        check(&rust_files(under), |_, text| words_in_code(&["hyper", "hyper_util", "http_body_util"], text));
    }
}

#[test]
fn core_has_no_clock_thread_randomness_or_file() {
    check(&rust_files("server/core/src"), |_, text| words_in_code(&NOT_IN_CORE, text));
}

#[test]
fn there_is_no_unfinished_work_ignored_test_or_sleep() {
    check(&rust_files(""), |_, text| anywhere(&NOWHERE, text));
}

#[test]
fn a_long_file_explains_its_length() {
    check(&rust_files(""), |_, text| too_long(text));
}

#[test]
fn comments_wrap_at_100_columns() {
    check(&rust_files(""), |_, text| too_wide(text));
}

#[test]
fn every_rust_file_begins_with_a_description() {
    check(&rust_files(""), |_, text| without_head(text));
}

#[test]
fn relative_links_in_the_docs_resolve() {
    let mut pages = files("docs", "md");
    pages.extend(
        files("", "md").into_iter().filter(|page| page.ends_with("README.md") && !page.starts_with("docs")),
    );
    check(&pages, |path, text| {
        let here = root().join(path.parent().unwrap_or(Path::new("")));
        dead_links(text, |file, place| {
            let page = if file.is_empty() {
                Some(text.to_owned())
            } else if here.join(file).is_dir() {
                None
            } else {
                Some(fs::read_to_string(here.join(file)).unwrap_or_default())
            };
            let exists = file.is_empty() || here.join(file).exists();
            exists && place.is_none_or(|place| page.is_some_and(|page| places(&page).contains(place)))
        })
    });
}

#[test]
fn the_table_of_messages_is_complete() {
    let code = "server/core/src/message/mod.rs";
    check(&[PathBuf::from(code)], |_, text| table_differs(text));
}

#[test]
fn the_top_level_holds_nothing_unexpected() {
    let entries = fs::read_dir(root()).expect("the repository can be read");
    let names = entries.map(|entry| entry.expect("the repository can be read").file_name());
    let unexpected: Vec<String> = unexpected_at_top(names.map(|name| name.to_string_lossy().into_owned()));
    assert!(unexpected.is_empty(), "unexpected files at the top of the repository: {unexpected:?}");
}

#[test]
fn doc_comments_begin_with_a_verb_or_a_noun() {
    check(&rust_files(""), |_, text| poor_openings(text));
}

#[test]
fn a_type_name_occurs_once_in_a_crate() {
    for crate_root in CRATES {
        let mut files = BTreeMap::new();
        for path in rust_files(crate_root) {
            for name in type_names(&read(&path)) {
                let other = files.insert(name.clone(), path.clone());
                assert!(other.is_none(), "`{name}` is a type in {} and in {other:?}", path.display());
            }
        }
    }
}

// -- the rules, applied to bad samples ---------------------------------------------------

#[test]
fn forbidden_words_in_core_are_noticed() {
    let lines = |text: &str| lines_of(&words_in_code(&NOT_IN_CORE, text));
    assert_eq!(lines("#![no_std]\n/// A thread, std::io and HashMap.\nfn spread() -> u8 { 0 }\n"), []);
    assert_eq!(lines("use std::fmt;\nuse alloc::vec;\nasync fn f() {}\n"), [1, 3]);
    assert_eq!(lines("type M = hashbrown::HashMap<u8, u8>;\nlet at = Instant::now();\n"), [1, 2]);
}

#[test]
fn unfinished_work_is_noticed() {
    for needle in NOWHERE {
        assert_eq!(lines_of(&anywhere(&NOWHERE, &format!("fn f() {{\n    {needle} }}\n"))), [2], "{needle}");
    }
}

#[test]
fn a_long_file_without_a_reason_is_noticed() {
    let long = "fn f() {}\n".repeat(LINES_MAX);
    assert_eq!(lines_of(&too_long(&format!("//! What it is for.\n{long}"))), [LINES_MAX + 1]);
    assert_eq!(lines_of(&too_long(&format!("//! This is one file because it is.\n{long}"))), []);
    let tests = format!("//! What it is for.\n#[cfg(test)]\nmod tests {{\n{long}}}\n");
    assert_eq!(lines_of(&too_long(&tests)), [], "tests do not count");
}

#[test]
fn a_wide_comment_is_noticed() {
    let wide = "word ".repeat(20);
    assert_eq!(lines_of(&too_wide(&format!("fn f() {{}}\n    /// {wide}\n//!   {wide}\n"))), [2, 3]);
    assert_eq!(lines_of(&too_wide(&format!("// | a | {wide}\n// a    b {wide}\n\"{wide}\"\n"))), []);
}

#[test]
fn a_file_without_a_head_is_noticed() {
    assert_eq!(lines_of(&without_head("//! What it is for.\nfn f() {}\n")), []);
    for bad in ["use std::fmt;\n//! Late.\n", "//!\nfn f() {}\n", "/// Not it.\nfn f() {}\n", ""] {
        assert_eq!(lines_of(&without_head(bad)), [1], "{bad:?}");
    }
}

#[test]
fn a_dead_link_is_noticed() {
    let exists = |file: &str, place: Option<&str>| {
        let there = ["style.md", "../README.md", ""].contains(&file);
        there && place.is_none_or(|place| places("# Names\n## Here, `and` there\n").contains(place))
    };
    let good =
        "[a](style.md) [b](style.md#names) [c](../README.md) [d](https://x.y/z) [e](#here-and-there)\n";
    assert_eq!(lines_of(&dead_links(good, exists)), []);
    assert_eq!(lines_of(&dead_links("[a](style.md#gone)\n[b](#gone)\n", exists)), [1, 2]);
    assert_eq!(lines_of(&dead_links("x\n![a](gone.png) and [b](style.md)\n", exists)), [2]);
    assert_eq!(lines_of(&dead_links("[a](gone.md \"title\")\n[b]: gone.md\n", exists)), [1, 2]);
    assert_eq!(lines_of(&dead_links("```\n[a](gone.md)\n```\n`[a](gone.md)`\n[a](gone.md)\n", exists)), [5]);
}

#[test]
fn a_message_that_the_table_lacks_is_noticed() {
    let page = |rows: &str| {
        format!("{rows}\npub enum Message {{\n    /// One.\n    Pull {{ have: u8 }},\n    Fresh,\n}}\n")
    };
    let [pull, fresh, ping] = ["Pull", "Fresh", "Ping"].map(|name| format!("//! | 1 | `{name}` | x | y |\n"));
    assert_eq!(lines_of(&table_differs(&page(&format!("{pull}{fresh}")))), []);
    assert_eq!(lines_of(&table_differs(&page(&pull))), [6], "the table lacks Fresh");
    assert_eq!(lines_of(&table_differs(&page(&format!("{pull}{fresh}{ping}")))), [3], "there is no Ping");
    assert_eq!(lines_of(&table_differs(&page(&format!("{pull}{fresh}{pull}")))), [3], "twice");
    assert_eq!(lines_of(&table_differs("//! | 1 | `Pull` | x | y |\n")), [1], "no enum at all");
}

#[test]
fn an_unexpected_file_at_the_top_is_noticed() {
    let names = [".github", "server", "notes.txt", "LICENSE"].map(String::from);
    assert_eq!(unexpected_at_top(names.into_iter()), ["notes.txt"]);
}

#[test]
fn poor_openings_and_type_names_are_found() {
    let text = "/// What it is.\n/// More.\n#[derive(Debug)]\npub(crate) struct One<T>;\n    type Item = u8;\n/// Returns it.\n/// What it is.\nenum Two {}\n";
    assert_eq!(lines_of(&poor_openings(text)), [1]);
    assert_eq!(type_names(text), ["One", "Two"]);
}

// -- the rules ---------------------------------------------------------------------------

/// A violation, and its line.
struct Violation {
    line: usize,
    what: String,
}

impl Violation {
    /// Creates a violation. `place` counts from 0, `line` from 1.
    fn new(place: usize, what: impl fmt::Display) -> Self {
        Violation { line: place + 1, what: what.to_string() }
    }
}

/// Finds words in the code, without comments.
fn words_in_code(words: &[&str], text: &str) -> Vec<Violation> {
    let is_word = |code: &str, start: usize, word: &str| {
        let joins = |letter: char| letter.is_alphanumeric() || letter == '_';
        let ends = !word.ends_with(joins) || !code[start + word.len()..].starts_with(joins);
        ends && !code[..start].ends_with(joins)
    };
    let lines = text.lines().map(code).enumerate();
    let found = lines.flat_map(|(place, code)| {
        let words = words
            .iter()
            .filter(move |word| code.match_indices(**word).any(|(start, word)| is_word(code, start, word)));
        words.map(move |word| Violation::new(place, format_args!("`{word}`")))
    });
    found.collect()
}

/// Finds strings anywhere, including comments.
fn anywhere(needles: &[&str], text: &str) -> Vec<Violation> {
    let lines = text.lines().enumerate();
    let found = lines.flat_map(|(place, line)| {
        let needles = needles.iter().filter(move |needle| line.contains(**needle));
        needles.map(move |needle| Violation::new(place, format_args!("`{needle}`")))
    });
    found.collect()
}

fn too_long(text: &str) -> Vec<Violation> {
    let lines = text.lines().take_while(|line| line.trim() != "#[cfg(test)]").count();
    let mut head = text.lines().take_while(|line| line.starts_with("//!"));
    if lines > LINES_MAX && !head.any(|line| line.contains(WHY_LONG)) {
        vec![Violation::new(
            lines - 1,
            format_args!("{lines} lines: say in the head why this is `{WHY_LONG}`"),
        )]
    } else {
        Vec::new()
    }
}

/// Tables, diagrams and headings may be wider.
fn too_wide(text: &str) -> Vec<Violation> {
    let is_prose = |line: &str| {
        let comment = line.trim_start();
        let text = comment.trim_start_matches(['/', '!', ' ']);
        comment.starts_with("//") && !["  ", "--", "|", "{\""].iter().any(|drawn| text.contains(drawn))
    };
    let wide = |(_, line): &(usize, &str)| is_prose(line) && line.chars().count() > 100;
    let found = text.lines().enumerate().filter(wide);
    found.map(|(at, _)| Violation::new(at, "a comment has at most 100 columns")).collect()
}

fn without_head(text: &str) -> Vec<Violation> {
    let first = text.lines().next().unwrap_or_default();
    if first.strip_prefix("//! ").is_some_and(|sentence| !sentence.trim().is_empty()) {
        Vec::new()
    } else {
        vec![Violation::new(0, "the file does not begin with `//!` and a description")]
    }
}

/// Finds dead links. `exists` checks a file and a heading in it. Links to other hosts are not
/// checked.
fn dead_links(page: &str, exists: impl Fn(&str, Option<&str>) -> bool) -> Vec<Violation> {
    let mut fenced = false;
    let mut violations = Vec::new();
    for (place, line) in page.lines().enumerate() {
        let is_fence = line.trim_start().starts_with("```");
        fenced ^= is_fence;
        if fenced || is_fence {
            continue;
        }
        let dead = targets(line).into_iter().filter(|target| {
            let elsewhere = target.contains("://") || target.starts_with("mailto:");
            let (file, place) = target.split_once('#').map_or((target.as_str(), None), |(f, p)| (f, Some(p)));
            !elsewhere && !exists(file, place)
        });
        violations.extend(dead.map(|target| Violation::new(place, format_args!("dead link: {target}"))));
    }
    violations
}

/// Returns the link targets of a line: `[text](target)` and `[text]: target`, but not within
/// backticks.
fn targets(line: &str) -> Vec<String> {
    let prose: String = line.split('`').step_by(2).collect();
    let inline = prose.split("](").skip(1).filter_map(|rest| rest.split([')', ' ']).next());
    let definition =
        prose.strip_prefix('[').and_then(|rest| rest.split_once("]: ")).map(|(_, target)| target);
    inline.chain(definition).map(|target| target.trim().to_owned()).collect()
}

/// Returns the anchors of a page: its headings in lower case, without punctuation, and with `-` for
/// spaces.
fn places(page: &str) -> BTreeSet<String> {
    let headings = page.lines().filter(|line| line.starts_with('#'));
    let place = |line: &str| {
        let kept = |letter: &char| letter.is_alphanumeric() || [' ', '-', '_'].contains(letter);
        let heading = line.trim_start_matches('#').trim().to_lowercase();
        heading.chars().filter(kept).map(|letter| if letter == ' ' { '-' } else { letter }).collect()
    };
    headings.map(place).collect()
}

/// Compares the table in the head of `message/mod.rs` with its `enum Message`.
fn table_differs(text: &str) -> Vec<Violation> {
    let rows: Vec<(usize, &str)> = text.lines().enumerate().filter_map(table_row).collect();
    let Some(begin) = text.lines().position(|line| line == "pub enum Message {") else {
        return vec![Violation::new(0, "there is no `pub enum Message`")];
    };
    let body = text.lines().enumerate().skip(begin + 1).take_while(|(_, line)| *line != "}");
    let variants: Vec<(usize, &str)> = body.filter_map(variant).collect();
    let mut seen = BTreeSet::new();
    let wrong_rows = rows
        .iter()
        .filter(|(_, name)| !seen.insert(*name) || !variants.iter().any(|(_, variant)| variant == name));
    let wrong_rows: Vec<Violation> = wrong_rows
        .map(|(place, name)| Violation::new(*place, format_args!("unknown or repeated message: {name}")))
        .collect();
    let unlisted = variants.iter().filter(|(_, variant)| !rows.iter().any(|(_, name)| name == variant));
    let unlisted =
        unlisted.map(|(place, name)| Violation::new(*place, format_args!("the table lacks {name}")));
    wrong_rows.into_iter().chain(unlisted).collect()
}

/// Returns the name in a row like ``//! | 1 | `Fresh` | …``.
fn table_row((place, line): (usize, &str)) -> Option<(usize, &str)> {
    let mut columns = line.strip_prefix("//! |")?.split('|').map(str::trim);
    columns.next()?.parse::<u8>().ok()?;
    Some((place, columns.next()?.trim_matches('`')))
}

/// Returns the name of a variant, which is indented by four spaces and begins with a capital
/// letter.
fn variant((place, line): (usize, &str)) -> Option<(usize, &str)> {
    let name = line
        .strip_prefix("    ")
        .filter(|name| name.starts_with(|first: char| first.is_ascii_uppercase()))?;
    Some((place, name.split([' ', ',', '(', '{']).next()?))
}

/// Finds doc comments whose first word says nothing.
fn poor_openings(text: &str) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut was_doc = false;
    for (index, line) in text.lines().map(str::trim_start).enumerate() {
        let first = line.strip_prefix("/// ").filter(|_| !was_doc).and_then(|doc| doc.split(' ').next());
        if let Some(word) = first.filter(|word| POOR_OPENINGS.contains(word)) {
            violations.push(Violation::new(index, format_args!("a doc comment begins with `{word}`")));
        }
        was_doc = line.starts_with("///");
    }
    violations
}

/// Returns the types that a file declares outside of functions and implementations.
fn type_names(text: &str) -> Vec<String> {
    let declared = text.lines().filter_map(|line| {
        let line = line.strip_prefix("pub(crate) ").or(line.strip_prefix("pub(super) ")).unwrap_or(line);
        let line = line.strip_prefix("pub ").unwrap_or(line);
        let rest = ["struct ", "enum ", "trait ", "type "].iter().find_map(|kind| line.strip_prefix(kind))?;
        rest.split(|letter: char| !letter.is_alphanumeric() && letter != '_').next()
    });
    declared.map(String::from).collect()
}

fn unexpected_at_top(names: impl Iterator<Item = String>) -> Vec<String> {
    names.filter(|name| !name.starts_with('.') && !TOP_LEVEL.contains(&name.as_str())).collect()
}

/// Returns a line without its comment.
fn code(line: &str) -> &str {
    let mut quoted = false;
    let mut escaped = false;
    let mut slash = false;
    for (place, letter) in line.char_indices() {
        if letter == '/' && slash && !quoted {
            return &line[..place - 1];
        }
        slash = letter == '/';
        quoted ^= letter == '"' && !escaped && !line[..place].ends_with('\'');
        escaped = letter == '\\' && !escaped;
    }
    line
}

// -- the files ---------------------------------------------------------------------------

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(path: impl AsRef<Path>) -> String {
    let path = path.as_ref();
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn rust_files(under: &str) -> Vec<PathBuf> {
    let files = files(under, "rs");
    assert!(!files.is_empty(), "there are Rust files under {under:?}");
    files
}

/// Returns the files with an extension, relative to the top of the repository, without hidden files
/// and build output.
fn files(under: &str, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let Ok(entries) = fs::read_dir(root().join(under)) else { return found };
    for entry in entries {
        let entry = entry.expect("the repository can be read");
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = Path::new(under).join(&name);
        if name.starts_with('.') || path.as_os_str() == "target" {
            continue;
        }
        if entry.file_type().expect("the repository can be read").is_dir() {
            found.extend(files(&path.to_string_lossy(), extension));
        } else {
            found.extend((path.extension().is_some_and(|e| e == extension)).then_some(path));
        }
    }
    found.sort();
    found
}

/// Applies a rule to files, and shows all violations at once.
fn check(paths: &[PathBuf], rule: impl Fn(&Path, &str) -> Vec<Violation>) {
    let mut violations = Vec::new();
    for path in paths {
        for Violation { line, what } in rule(path, &read(path)) {
            violations.push(format!("{}:{line}: {what}", path.display()));
        }
    }
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

fn lines_of(violations: &[Violation]) -> Vec<usize> {
    violations.iter().map(|violation| violation.line).collect()
}
