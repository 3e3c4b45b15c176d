//! The generated parts of the pages in `docs`.

use std::path::Path;
use std::{env, fs};

/// Compares the text between `<!-- generated -->` and `<!-- end of generated -->` in a page with
/// `text`. With the variable `WRITE_DOCS`, writes `text` there instead.
///
/// # Panics
/// The page is out of date, or lacks a marker.
pub fn check_generated(page: &str, text: &str) {
    const BEGIN: &str = "<!-- generated -->";
    const END: &str = "<!-- end of generated -->";
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs").join(page);
    let stored = fs::read_to_string(&path).expect("the page can be read");
    let (before, rest) = stored.split_once(BEGIN).expect("the page has the first marker");
    let (_, after) = rest.split_once(END).expect("the page has the second marker");
    let current = format!("{before}{BEGIN}\n\n{}\n\n{END}{after}", text.trim());
    if env::var_os("WRITE_DOCS").is_some() {
        fs::write(path, current).expect("the page can be written");
    } else {
        assert!(stored == current, "docs/{page} is out of date: run `make docs`");
    }
}

/// Returns a help text as the cell of a table. Only its backticks keep their meaning in Markdown.
pub fn cell(text: &str) -> String {
    let escape = |prose: &str| prose.replace('*', r"\*").replace('~', r"\~").replace('<', r"\<");
    let parts = text.split('`').enumerate();
    let parts = parts.map(|(at, part)| if at % 2 == 0 { escape(part) } else { part.into() });
    parts.collect::<Vec<_>>().join("`").replace('|', r"\|")
}
