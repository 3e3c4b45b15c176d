//! The report about a run: one web page without scripts, and without any other file.

use super::markup::{details, escape, grouped};
use super::results::{Phase, Results, Summary, duration};
use super::{table, timeline};

const STYLE: &str = include_str!("report.css");

/// The guarantees that the checkers verify, by the name of the checker.
const GUARANTEES: [(&str, &str); 12] = [
    ("lost", "Every acknowledged write is there at the end."),
    ("convergence", "At the end all regions return the same data."),
    ("counter", "Counters count every increment, and none of them twice."),
    ("resurrected", "Removed values do not come back."),
    ("forgotten", "A region goes on returning what it has returned or acknowledged once."),
    ("phantom", "Every value that was read had been written by a client."),
    ("register", "A write does not lose against an older one in the same region."),
    ("siblings", "Keys of the type <code>multi</code> keep all concurrent writes."),
    ("adds", "An add to a set wins over a removal that did not know of it."),
    ("batches", "The changes of an atomic batch appear together."),
    ("listing", "Lists of keys are complete and in order."),
    ("outcome", "Every request got a valid answer in time, or failed visibly."),
];

/// Returns the report as HTML. The same results give the same bytes.
pub fn html(results: &Results) -> String {
    let levels = results.levels.iter().map(|level| faults(results, level));
    format!(
        r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>{verdict:?}: Meridian chaos benchmark, seed {seed}</title>
<style>
{STYLE}</style>
<main>
{head}{columns}{levels}{seconds}{guarantees}{limits}</main>
</html>
"#,
        verdict = results.verdict,
        seed = results.seed,
        head = head(results),
        columns = table::html(results),
        levels = levels.collect::<String>(),
        seconds = timeline::section(results),
        guarantees = guarantees(results),
        limits = limits(results),
    )
}

/// Returns the verdict, and the circumstances of the run.
fn head(results: &Results) -> String {
    let faults = results.phases.len().saturating_sub(1);
    let proven = results.phases.iter().skip(1).filter(|phase| phase.proof.is_some()).count();
    let trips = results.round_trips.iter().map(|trip| {
        let [a, b] = trip.between.each_ref().map(|region| escape(region));
        format!("<span>{a}–{b} {} ms</span> ", trip.ms)
    });
    let reasons = results.reasons.iter().map(|reason| format!("<li>{}\n", escape(reason)));
    format!(
        r#"<header>
<p class="soft">Meridian chaos benchmark
<h1 class="{verdict:?}"><b>{verdict:?}</b> {sentence}</h1>
<ul class="reasons">{reasons}</ul>
<p>Meridian keeps the same data in several regions, and each region can read and write on its own. This run
started {regions} regions, injected {faults} faults while clients were reading and writing, and checked all answers.
<dl>
<div><dt>Requests<dd>{asked}</div>
<div><dt>Faults<dd>{proven} of {faults} injected and proven</div>
<div><dt>Version<dd>{version}</div>
<div><dt>Machine<dd>{cores} cores, {system}</div>
<div class="double"><dt>Round trips between the regions<dd>{trips}</div>
<div class="double"><dt>Repeat this run<dd><code>{command}</code></div>
</dl>
</header>
"#,
        verdict = results.verdict,
        sentence = results.verdict.describe(),
        reasons = reasons.collect::<String>(),
        regions = results.regions.len(),
        asked = grouped(results.asked()),
        trips = trips.collect::<String>(),
        version = escape(&results.version),
        cores = results.machine.cores,
        system = escape(&results.machine.system),
        command = escape(&results.command),
    )
}

/// Returns the table of the faults at a consistency level.
fn faults(results: &Results, level: &str) -> String {
    let rows = results.phases.iter().enumerate().map(|(index, phase)| fault(results, level, index, phase));
    format!(
        r#"<section>
<h2>Effect of each fault</h2>
<p>These clients used all data types, and only one node of their own region, at the level <code>{level}</code>. Open a row for
the figures of each region.{busy}
<table class="faults">
<thead><tr><th rowspan="2">Fault<th colspan="2">Affected regions<th colspan="2">Other regions<th rowspan="2">All regions<br>agree after
<tr><th>Writes answered,<br>99 % within<th>Reads answered,<br>99 % at most<th>Writes answered,<br>99 % within<th>Reads answered,<br>99 % at most
</thead>
{rows}</table>
</section>
"#,
        level = escape(level),
        busy = if results.machine.is_busy() {
            " <b>The machine was busy, so the times are not valid.</b>"
        } else {
            ""
        },
        rows = rows.collect::<String>(),
    )
}

/// Returns the rows of a phase: the summary, and the details to open.
fn fault(results: &Results, level: &str, index: usize, phase: &Phase) -> String {
    let proof = match &phase.proof {
        Some(proof) => escape(proof),
        None if index == 0 => "no fault, for comparison".to_owned(),
        None => "<b>not proven: no evidence that the fault was there</b>".to_owned(),
    };
    let share = |label, summary| share(label, summary, results.asked_min());
    let shares = [
        share("Writes", results.hit(index, level, true)),
        share("Reads", results.hit(index, level, false)),
        share("Writes elsewhere", results.elsewhere(index, level, true)),
        share("Reads elsewhere", results.elsewhere(index, level, false)),
    ];
    let cells = results.cells.iter().filter(|cell| cell.phase == index && cell.level == level);
    format!(
        r#"<tbody>
<tr><th><span>{number}</span>{name}{shares}<td data-label="All agree after">{agree}
<tr><td colspan="6"><details><summary>{proof}</summary><div class="wide"><table>
<tr><th>Region<th><th>Requests<th>Answered<th>Refused<th>No answer<th>Half within<th>99 % within<th>99 % at most old
{cells}</table></div></details>
</tbody>
"#,
        number = if index == 0 { String::new() } else { index.to_string() },
        name = escape(&phase.name),
        shares = shares.concat(),
        agree = phase.agree_after_ms.map_or("–".to_owned(), |ms| duration(ms as f64)),
        cells = cells.map(details).collect::<String>(),
    )
}

/// Returns a table cell with the share of answered requests, also as a pie, and the time that 99 %
/// of them took. For reads the time is the age of the data.
fn share(label: &str, summary: Option<Summary>, asked_min: u64) -> String {
    let Some(summary) = summary else { return "<td class=\"none\">–".to_owned() };
    let percent = summary.percent(asked_min);
    if summary.asked < asked_min {
        return format!("<td data-label=\"{label}\">{percent}");
    }
    let age = summary.age_p99_ms.map(|age| duration(age) + " old");
    format!(
        r#"<td data-label="{label}"><i class="pie" style="--share:{:.1}%"></i><span>{percent}</span> <small>{}</small>"#,
        summary.share() * 100.0,
        age.or(summary.p99_ms.map(duration)).unwrap_or_default(),
    )
}

/// Returns the guarantees that the checkers verified, each with its violation.
fn guarantees(results: &Results) -> String {
    let guarantee = |(name, text): &(&str, &str)| {
        let (class, found) = match results.checkers.get(*name)? {
            None => ("held", String::new()),
            Some(found) => ("broken", format!("<small>Violated: {}</small>", escape(found))),
        };
        Some(format!("<li class=\"{class}\">{text} <code>{name}</code>{found}\n"))
    };
    let list: String = GUARANTEES.iter().filter_map(guarantee).collect();
    format!("<section>\n<h2>Checked guarantees</h2>\n<ul class=\"guarantees\">\n{list}</ul>\n</section>\n")
}

/// Returns the list of what the run does not prove.
fn limits(results: &Results) -> String {
    let late = duration(results.machine.wakeup_late_p99_ms);
    let latencies = if results.machine.is_busy() {
        "The latencies are not valid, because the machine was too busy"
    } else {
        "The latencies are valid for this machine only"
    };
    format!(
        r#"<section>
<h2>Not proven by this run</h2>
<ul>
<li>Power loss. A killed process loses its memory, but the system still writes to disk what the process gave it.
<li>Other orders of events. The seed repeats the faults and the requests, but not the timing within the nodes.
<li>Distance between clients and nodes. All nodes ran on one machine. Only the links between them had delays.
<li>Speed. {latencies}: in 1 of 100 cases, a sleeping thread woke up more than {late} late.
</ul>
</section>
"#
    )
}
