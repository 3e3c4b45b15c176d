//! The page `docs/reference/redis-commands.md`. `WRITE_DOCS=1` makes the test write it.

use crate::{notes, table, unsupported};
use std::fmt::Write as _;
use std::{env, fs};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/redis-commands.md");

fn list() -> String {
    let mut text = String::from("\n| group | commands |\n|---|---|\n");
    for (title, specs) in table::GROUPS {
        let names: Vec<_> = specs.iter().map(|spec| spec.name.to_ascii_uppercase()).collect();
        writeln!(text, "| {title} | {} |", names.join(" ")).expect("a string takes any text");
    }
    text.push_str(
        "\n## Refused commands\n\nThese commands get the error `ERR unsupported command`:\n\n| reason | commands |\n|---|---|\n",
    );
    for (reason, names) in unsupported::REASONS {
        writeln!(text, "| {reason} | {} |", names.to_ascii_uppercase()).expect("a string takes any text");
    }
    text.push_str("\n## Differences from Redis\n\n");
    for (names, note) in notes::NOTES {
        let names = names.to_ascii_uppercase().replace(' ', ", ");
        writeln!(text, "- **{names}.** {note}").expect("a string takes any text");
    }
    text.push_str("\n## Errors\n\nA command that gets one of these errors was not applied.\n\n");
    for (code, causes) in notes::ERRORS {
        writeln!(text, "- **`{code}`.** {causes}").expect("a string takes any text");
    }
    text
}

#[test]
fn the_notes_name_commands_of_the_table() {
    for name in notes::NOTES.iter().flat_map(|(names, _)| names.split(' ')) {
        assert!(table::find(name.as_bytes()).is_some(), "{name} is not a command");
    }
}

#[test]
fn the_manual_lists_the_commands_of_the_table() {
    let page = fs::read_to_string(PAGE).unwrap();
    let (before, rest) = page.split_once("<!-- generated -->\n").unwrap();
    let (_, after) = rest.split_once("<!-- end of generated -->").unwrap();
    let current = format!("{before}<!-- generated -->\n{}\n<!-- end of generated -->{after}", list());
    if env::var_os("WRITE_DOCS").is_some() {
        fs::write(PAGE, current).unwrap();
    } else {
        assert!(page == current, "{PAGE} is out of date: run this test with WRITE_DOCS=1");
    }
}

#[test]
fn every_command_is_found_by_its_name_and_none_is_also_refused() {
    for spec in table::all() {
        assert!(std::ptr::eq(table::find(spec.name.to_ascii_uppercase().as_bytes()).unwrap(), spec));
        assert_eq!(unsupported::refusal(spec.name.as_bytes()), None);
    }
}
