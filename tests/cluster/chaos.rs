//! Tests of the chaos benchmark.

use clap::ValueEnum as _;
use meridian_chaos::columns::Column;
use meridian_chaos::faults::ChaosFault;
use meridian_chaos::report;
use meridian_chaos::results::{Results, Verdict};
use meridian_chaos::run::{self, ChaosOptions};
use meridian_chaos::sites::Profile;
use meridian_harness::checker;
use meridian_harness::{Scratch, binary, sized};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

/// A page that opens the report in frames of two widths, and replaces itself by what it measures.
const MEASURING: &str = r#"<!doctype html><body><script>
for (const width of [1280, 390]) {
  const frame = document.createElement("iframe");
  frame.width = width;
  frame.srcdoc = REPORT;
  document.body.append(frame);
}
const luminance = color => {
  const [r, g, b] = color.match(/[\d.]+/g).map(part => (part / 255) ** 2.2);
  return 0.21 * r + 0.72 * g + 0.07 * b;
};
const ground = element => {
  const color = getComputedStyle(element).backgroundColor;
  return color == "rgba(0, 0, 0, 0)" ? ground(element.parentElement) : luminance(color);
};
const contrast = element => {
  const { color, fill } = getComputedStyle(element);
  const both = [ground(element), luminance(element.closest("svg") ? fill : color)];
  return (Math.max(...both) + 0.05) / (Math.min(...both) + 0.05);
};
const measure = ({ contentDocument: page }) => {
  const { scrollWidth, clientWidth } = page.documentElement;
  const drawing = page.querySelector(".wide > svg");
  const { x, y, width: right, height: bottom } = drawing.getBBox();
  const box = drawing.viewBox.baseVal;
  const has_text = ({ firstChild: first }) => first?.nodeType == Node.TEXT_NODE && first.data.trim();
  const texts = [...page.querySelectorAll("main *")].filter(has_text);
  return {
    excess_width: scrollWidth - clientWidth,
    contrast_min: Math.min(...texts.map(contrast)),
    is_dark: ground(page.body) < 0.5,
    is_drawing_inside: x >= 0 && y >= 0 && x + right <= box.width && y + bottom <= box.height,
    guarantees: page.querySelectorAll(".guarantees li").length,
    is_escaped: page.querySelector(".faults").textContent.includes("a <b>fault</b> & more"),
  };
};
onload = () => {
  document.body.textContent = JSON.stringify([...document.querySelectorAll("iframe")].map(measure));
};
</script>"#;

/// The faults of the test's short size.
const SHORT: [ChaosFault; 5] =
    [ChaosFault::CutOff, ChaosFault::Hangs, ChaosFault::Loss, ChaosFault::AllKilled, ChaosFault::DiskLost];
/// The faults for which this test has no time. `make table` injects them, among nine nodes.
const IN_THE_TABLE: [ChaosFault; 5] =
    [ChaosFault::NodeCutOff, ChaosFault::Narrow, ChaosFault::Expiry, ChaosFault::Join, ChaosFault::Removal];

#[test]
fn timed_quiet_faults_lose_nothing_and_each_level_keeps_its_promise() {
    let scratch = Scratch::alone("chaos");
    let faults = ChaosFault::value_variants().iter().copied();
    let faults =
        sized(SHORT.into(), faults.filter(|fault| !IN_THE_TABLE.contains(fault)).collect::<Vec<_>>());
    let names: Vec<String> = faults.iter().map(ToString::to_string).collect();
    let options = ChaosOptions {
        seed: 7,
        faults,
        hold: Duration::from_secs(6),
        command: format!("make chaos ARGS=\"--seed 7 --faults {}\"", names.join(",")),
        profile: Profile::Small,
        binary: binary().into(),
        etcd: None,
    };
    let (results, histories) =
        run::run(scratch.path(), &options, |_, _| {}).expect("all phases can be played");
    let kept = concat!(env!("CARGO_TARGET_TMPDIR"), "/chaos-history.jsonl");
    let mut lines = Vec::new();
    histories.types.history.write(&mut lines).expect("a write in memory succeeds");
    fs::write(kept, lines).expect("the directory exists");
    assert_eq!(
        results.verdict,
        Verdict::Pass,
        "{}: {:#?}. The history is in {kept}",
        results.command,
        results.reasons
    );
    let absent = results.columns.iter().filter(|figures| figures.absent.is_some());
    assert_eq!(absent.map(|figures| figures.column).collect::<Vec<_>>(), [Column::Etcd]);
}

#[test]
fn the_report_opens_in_a_browser() {
    let results = sample();
    let report = serde_json::to_string(&report::html(&results)).expect("a text");
    let scratch = Scratch::new("report");
    fs::write(scratch.path().join("index.html"), MEASURING.replace("REPORT", &report)).expect("a page");
    for is_dark in [false, true] {
        for frame in open(&scratch, is_dark).as_array().expect("one object for each width") {
            assert_eq!(frame["is_dark"], is_dark, "{frame}");
            assert_eq!(frame["excess_width"], 0, "the page must not scroll sideways: {frame}");
            assert!(frame["contrast_min"].as_f64() > Some(4.5), "all text must be legible: {frame}");
            assert_eq!(frame["is_drawing_inside"], true, "{frame}");
            assert_eq!(frame["guarantees"], results.checkers.len(), "each checker is explained: {frame}");
            assert_eq!(frame["is_escaped"], true, "{frame}");
        }
    }
}

/// Opens the page in a browser, and returns what it has measured.
fn open(scratch: &Scratch, is_dark: bool) -> Value {
    let profile = scratch.path().join(if is_dark { "dark" } else { "light" });
    let browser = meridian_harness::browser::command(&profile)
        .words(&format!("--dump-dom --blink-settings=preferredColorScheme={}", u8::from(!is_dark)))
        .arg(scratch.path().join("index.html"));
    let output = browser.output().expect("the browser starts");
    let page = output.stdout;
    let measured = page.split_once("<body>").and_then(|(_, body)| body.split_once("</body>"));
    let measured = measured.and_then(|(measured, _)| serde_json::from_str(measured).ok());
    measured.unwrap_or_else(|| panic!("{page}\n{}", output.stderr))
}

/// Returns the results of a short run with two faults and a violation.
fn sample() -> Results {
    let phases = json!([
        { "name": "healthy", "from_ms": 0, "to_ms": 6000, "agree_after_ms": 80 },
        { "name": "us killed", "region": "us", "from_ms": 9000, "to_ms": 15000, "proof": "ended by signal 9" },
        { "name": "a <b>fault</b> & more", "from_ms": 18000, "to_ms": 24000 },
    ]);
    let regions = ["eu", "us", "ap"];
    let mut cells = Vec::new();
    for (phase, region, writes) in (0..18).map(|cell| (cell / 6, regions[cell / 2 % 3], cell % 2 == 0)) {
        let refused = if (phase, region) == (1, "us") { json!({ "unreachable": 150 }) } else { json!({}) };
        cells.push(json!({
            "phase": phase, "level": "local", "region": region, "writes": writes, "asked": 300,
            "ok": if refused == json!({}) { 300 } else { 150 }, "refused": refused, "unknown": 0,
            "p50_ms": 1.5, "p99_ms": 12.0, "age_p99_ms": if writes { None } else { Some(140.0) },
        }));
    }
    let second = |at: u32| {
        json!({
            "at_s": at / 3, "region": regions[at as usize % 3], "ok": 50, "refused": at % 7, "unknown": at % 5,
            "age_max_ms": (!at.is_multiple_of(11)).then(|| f64::from(at).exp2() % 70_000.0),
        })
    };
    let names = checker::CHECKERS.iter().map(|(name, _)| *name);
    let violation = |name| (name == "lost").then(|| "a_long_key".repeat(50));
    let column = |column: Column| {
        let absent = (column == Column::Etcd).then_some("no program");
        json!({
            "column": column, "absent": absent, "cells": if absent.is_some() { &[] } else { &cells[..] },
            "asked": 5400, "entries": 900, "lost": 0, "promises": { "kept": violation("lost"), "written": null },
        })
    };
    serde_json::from_value(json!({
        "columns": Column::ALL.map(column),
        "schema": 1, "verdict": "fail", "reasons": ["a_long_key".repeat(50)], "seed": 7,
        "command": "meridian-chaos run --seed 7", "version": "meridian 0.1.0",
        "machine": { "cores": 2, "system": "Linux 6.1", "wakeup_late_p99_ms": 2.5 },
        "regions": regions, "round_trips": [{ "between": ["eu", "us"], "ms": 80 }], "levels": ["local"],
        "phases": phases, "cells": cells, "timeline": (0..81).map(second).collect::<Vec<Value>>(),
        "checkers": names.map(|name| (name, violation(name))).collect::<BTreeMap<&str, Option<String>>>(),
    }))
    .expect("these are results")
}
