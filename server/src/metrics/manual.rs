//! The table in `docs/reference/metrics.md`. `make docs` writes it.

use super::{FORMER_NAMES, Metrics, of_links, of_paths};
use meridian_api::cluster::Link;
use meridian_tests::manual::{cell, check_generated};
use quinn::PathStats;

#[test]
fn the_manual_lists_every_metric() {
    // A label shows only in a sample, so the node needs a peer and a backup.
    let metrics = Metrics::new("n1", "eu", "a");
    metrics.backups.set("hourly", 1, 2);
    let peer = of_links(&[Link::default()]) + &of_paths(&[("n2".into(), PathStats::default())]);
    let export = metrics.render() + &peer;

    let kinds = export.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    let present = kinds.filter(|(name, _)| FORMER_NAMES.iter().all(|(former, _)| former != name));
    let mut rows: Vec<String> = present.map(|(name, kind)| row(&export, name, kind)).collect();
    rows.sort();
    let head = "| metric | type | labels | meaning |\n|---|---|---|---|\n";
    check_generated("reference/metrics.md", &format!("{head}{}", rows.concat()));
}

fn row(export: &str, name: &str, kind: &str) -> String {
    let after = |start: String| export.lines().find_map(|line| line.strip_prefix(&start));
    let help = cell(after(format!("# HELP {name} ")).expect("each metric has a description"));
    let pairs = after(format!("{name}{{")).unwrap_or_default().split(',');
    let labels: Vec<String> =
        pairs.filter_map(|pair| pair.split_once('=')).map(|(label, _)| format!("`{label}`")).collect();
    let former = FORMER_NAMES.iter().find(|(_, present)| *present == name);
    let also = former.map_or_else(String::new, |(former, _)| format!("; also exported as `{former}`"));
    format!("| `{name}` | {kind} | {} | {help}{also} |\n", labels.join(", "))
}
