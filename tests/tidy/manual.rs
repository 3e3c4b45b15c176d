//! Rules that keep the manual short, and its site whole.

use crate::{Violation, check, files, lines_of, places, read, targets};
use std::path::{Component, Path, PathBuf};

/// Maximum numbers of written words: of a page for users, of all those, and of all of `docs`.
const PAGE_WORDS_MAX: usize = 3_000;
const USER_WORDS_MAX: usize = 35_000;
const DOCS_WORDS_MAX: usize = 70_000;
/// Maximum number of words in the cell of a table, and before the first example of a guide.
const CELL_WORDS_MAX: usize = 40;
const OPENING_WORDS_MAX: usize = 200;
const GLOSSARY_TERMS_MAX: usize = 15;
/// The pages of the site that are about history or formats. They do not count as pages for users.
const ARCHIVE: [&str; 2] = ["docs/reference/older-releases.md", "docs/reference/formats.md"];
/// The parts of `docs/SUMMARY.md` whose pages are guides.
const GUIDES: [&str; 2] = ["Build", "Operate"];
/// The places that messages, alert rules and packages of releases name.
const RELEASED_LINKS: &str = "backup.md#restore-a-cluster changelog.md consistency.md health.md install.md \
    http-api.md#contexts http-api.md#errors kubernetes.md monitoring.md recipes.md#a-lock rust-client.md \
    strong.md#leases-and-locks tls.md types.md#safe-retries";

#[test]
fn the_manual_keeps_its_budget() {
    let words = |page: &PathBuf| written(&read(page)).split_whitespace().count();
    let sizes = |pages: &[PathBuf]| pages.iter().map(|page| (words(page), page.clone())).collect::<Vec<_>>();
    for (pages, words_max) in [(user_pages(), USER_WORDS_MAX), (files("docs", "md"), DOCS_WORDS_MAX)] {
        let total: usize = pages.iter().map(words).sum();
        assert!(total <= words_max, "{total} words instead of {words_max}: {:?}", sizes(&pages));
    }
    let mut long = sizes(&[user_pages(), site()].concat());
    long.retain(|(words, _)| *words > PAGE_WORDS_MAX);
    assert_eq!(long, []);
}

#[test]
fn pages_for_users_have_short_cells_and_name_no_commit() {
    check(&user_pages(), |path, text| {
        let text = written(text);
        let commits = if path.ends_with("changelog.md") { Vec::new() } else { commit_hashes(&text) };
        long_cells(&text).into_iter().chain(commits).collect()
    });
}

#[test]
fn each_guide_begins_with_an_example() {
    let summary = read("docs/SUMMARY.md");
    let parts = summary.split("\n# ").filter(|part| GUIDES.iter().any(|title| part.starts_with(title)));
    let guides: Vec<PathBuf> = parts.flat_map(pages_in).collect();
    assert!(guides.len() > 10, "the guides were not found");
    check(&guides, |_, text| {
        let words = text.split("```").next().unwrap_or_default().split_whitespace().count();
        let is_late = words > OPENING_WORDS_MAX || !text.contains("```");
        Vec::from_iter(is_late.then(|| Violation::new(0, format_args!("no example in {words} words"))))
    });
}

#[test]
fn each_promise_names_a_test_that_a_planted_bug_makes_fail() {
    let (page, table) = (read("docs/promises.md"), read("tests/promises.txt"));
    let table = table.replace("\n  ", " ");
    let mut rows = table.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    for promise in page.split("\n**").skip(1) {
        let row = rows.next().unwrap_or_else(|| panic!("no planted bug breaks {promise:.60}"));
        let (before, tests) = row.split_once("::").expect("a test");
        let [program, _bug, words] = Vec::from_iter(before.rsplitn(3, ' '))[..] else { panic!("{row}") };
        assert!(promise.starts_with(words), "the next promise is not `{words}`: {promise:.60}");
        let module = tests.split_once("::").map_or(program, |(module, _)| module);
        let checks = promise.split_once("Check:").expect("a promise has a check").1;
        assert!(checks.contains(&format!("/{module}")), "`{words}` does not name the test {module}");
    }
    assert_eq!(rows.next(), None, "no such promise");
}

#[test]
fn the_glossary_is_short() {
    let page = read("docs/concepts.md");
    let (_, glossary) = page.split_once("\n## Glossary\n").expect("the page has a glossary");
    let terms = glossary.lines().filter(|line| line.starts_with("- **")).count();
    assert!((1..=GLOSSARY_TERMS_MAX).contains(&terms), "{terms} terms");
}

/// A link to any other file would lead nowhere in the site.
#[test]
fn the_site_links_only_to_its_own_pages_and_pictures() {
    let site = site();
    check(&site, |path, text| {
        let is_outside = |target: &String| {
            let file = target.split('#').next().unwrap_or_default();
            let linked = normal(&path.with_file_name(file));
            let is_picture = linked.starts_with("docs") && linked.extension().is_some_and(|it| it != "md");
            !file.is_empty() && !target.contains("://") && !site.contains(&linked) && !is_picture
        };
        let lines = text.lines().enumerate();
        let links = lines.flat_map(|(at, line)| targets(line).into_iter().map(move |target| (at, target)));
        links
            .filter(|(_, it)| is_outside(it))
            .map(|(at, it)| Violation::new(at, it + " is outside"))
            .collect()
    });
    let mut unlisted = files("docs", "md");
    unlisted.retain(|page| !site.contains(page) && !page.ends_with("SUMMARY.md") && !is_internal(page));
    assert_eq!(unlisted, [] as [PathBuf; 0], "docs/SUMMARY.md lacks pages");
}

#[test]
fn the_links_of_releases_resolve() {
    for link in RELEASED_LINKS.split_whitespace() {
        let (file, place) = link.split_once('#').unwrap_or((link, ""));
        let page = read(Path::new("docs").join(file));
        assert!(place.is_empty() || places(&page).contains(place), "{link}");
    }
}

#[test]
fn generated_text_long_cells_and_commits_are_noticed() {
    assert_eq!(written("a\n<!-- generated -->\nb\n<!-- end of generated -->\nc\n"), "a\n\n\n\nc\n");
    let table = format!("| a | {} |\n| {} |\n", "b ".repeat(CELL_WORDS_MAX), "c ".repeat(CELL_WORDS_MAX + 1));
    assert_eq!(lines_of(&long_cells(&table)), [2]);
    assert_eq!(lines_of(&commit_hashes("1234567 defaced\nfrom 49ff53d.\n```\n49ff53d\n```\n")), [2]);
}

/// Returns the pages of the site.
fn site() -> Vec<PathBuf> {
    pages_in(&read("docs/SUMMARY.md"))
}

fn pages_in(summary: &str) -> Vec<PathBuf> {
    summary.lines().flat_map(targets).map(|page| Path::new("docs").join(page)).collect()
}

/// Returns the pages for users: most of the site, and the READMEs.
fn user_pages() -> Vec<PathBuf> {
    let mut pages = files("", "md");
    pages.retain(|page| page.starts_with("docs") || page.ends_with("README.md"));
    pages.retain(|page| !is_internal(page) && !ARCHIVE.iter().any(|it| page == Path::new(it)));
    pages
}

fn is_internal(page: &Path) -> bool {
    page.starts_with("docs/internals") || page.starts_with("docs/decisions")
}

/// Returns a page with empty lines in place of its generated parts.
fn written(page: &str) -> String {
    let mut is_generated = false;
    let mut text = String::new();
    for line in page.lines() {
        is_generated |= line == "<!-- generated -->";
        text += if is_generated { "" } else { line };
        text += "\n";
        is_generated &= line != "<!-- end of generated -->";
    }
    text
}

fn long_cells(page: &str) -> Vec<Violation> {
    let is_long = |cell: &str| cell.split_whitespace().count() > CELL_WORDS_MAX;
    let rows = page.lines().enumerate().filter(|(_, line)| line.starts_with('|'));
    rows.filter(|(_, row)| row.split('|').any(is_long))
        .map(|(at, _)| Violation::new(at, "long cell"))
        .collect()
}

/// Finds short hashes outside of code blocks.
fn commit_hashes(page: &str) -> Vec<Violation> {
    let is_hash = |word: &str| {
        let digits = word.bytes().filter(u8::is_ascii_digit).count();
        (7..=8).contains(&word.len())
            && word.bytes().all(|byte| byte.is_ascii_hexdigit())
            && (1..word.len()).contains(&digits)
    };
    let mut is_code = false;
    let lines = page.lines().enumerate().filter(|(_, line)| {
        is_code ^= line.trim_start().starts_with("```");
        !is_code && line.split(|letter: char| !letter.is_alphanumeric()).any(is_hash)
    });
    lines.map(|(at, _)| Violation::new(at, "a commit is named")).collect()
}

/// Returns a path without `..`.
fn normal(path: &Path) -> PathBuf {
    let mut normal = PathBuf::new();
    for part in path.components() {
        if part == Component::ParentDir {
            normal.pop();
        } else {
            normal.push(part);
        }
    }
    normal
}
