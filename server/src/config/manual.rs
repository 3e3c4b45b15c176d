//! The table of options in `docs/options.md`. `make docs` writes it.

use super::options::{OPTIONS, OptionSpec};
use meridian_tests::manual::{cell, check_generated};

#[test]
fn the_manual_lists_every_option() {
    let rows: String = OPTIONS.iter().map(row).collect();
    let head = "| option and variable | default | meaning | accepted values |\n|---|---|---|---|\n";
    check_generated("options.md", &format!("{head}{rows}"));
}

fn row(spec: &OptionSpec) -> String {
    let names = format!("`--{} {}`<br>`{}`", spec.name, spec.value, spec.variable());
    let default = spec.default.map(|text| match text.parse::<u64>() {
        Ok(bytes) if spec.value == "BYTES" && bytes % (1 << 30) == 0 => format!("`{}GiB`", bytes >> 30),
        Ok(bytes) if spec.value == "BYTES" && bytes % (1 << 20) == 0 => format!("`{}MiB`", bytes >> 20),
        _ => format!("`{text}`"),
    });
    // On the command line, a boolean follows an equals sign or is left out.
    let names = names.replace(" BOOL", "[=BOOL]");
    format!("| {names} | {} | {} | {} |\n", default.unwrap_or_default(), cell(spec.help), cell(spec.accepts))
}
