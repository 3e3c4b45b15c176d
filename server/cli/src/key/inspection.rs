//! The summary of `meridian inspect` for a terminal: a line for each replica, and the verdict.

use crate::plan::count;
use crate::table::{Cell, Column, TextTable};
use crate::terminal::{Terminal, escape_line, on_one_line};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use std::collections::BTreeSet;

/// Number of characters of a digest that are shown: enough to see which replicas differ.
const DIGEST_SHOWN: usize = 8;

/// The parts of the answer of `/v1/inspect` that the summary uses.
#[derive(Deserialize)]
pub(super) struct InspectionSummary {
    shard: u16,
    agree: Option<bool>,
    unreachable: Vec<String>,
    replicas: Vec<ReplicaSummary>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ReplicaSummary {
    node: String,
    quarantined: bool,
    damaged: Option<String>,
    /// The name of `purging` that all releases send.
    sweeping: bool,
    expired: bool,
    digest: String,
    head: Vec<InspectedRow>,
    slots: Vec<InspectedRow>,
    sum: Option<i128>,
    member_count: usize,
    fields: Vec<InspectedRow>,
    more: bool,
    uncounted: bool,
    lacking: Vec<IgnoredAny>,
    killed: Vec<IgnoredAny>,
}

/// A write of a key or a field, or one node's part of a counter.
#[derive(Default, Deserialize)]
#[serde(default)]
struct InspectedRow {
    #[serde(rename = "type")]
    kind: String,
    value: Option<Box<RawValue>>,
    decimal: Option<String>,
    truncated: bool,
    wins: Option<bool>,
    expires: Option<String>,
}

/// Returns the summary.
pub(super) fn describe(key: &InspectionSummary, terminal: Terminal) -> String {
    let columns = vec![
        Column::left("NODE"),
        Column::left("TYPE"),
        Column::left("DIGEST"),
        Column::truncated("CONTENT"),
    ];
    let mut text = TextTable::new(terminal, columns).lines(key.replicas.iter().map(row).collect());
    let mut lines: Vec<String> = key.replicas.iter().flat_map(notes).collect();
    if !key.unreachable.is_empty() {
        lines.push(format!("unreachable: {}", key.unreachable.join(", ")));
    }
    let times: BTreeSet<&String> =
        key.replicas.iter().flat_map(|replica| &replica.head).filter_map(|it| it.expires.as_ref()).collect();
    if !times.is_empty() {
        lines.push(format!("expires at {}", Vec::from_iter(times.into_iter().cloned()).join(" or ")));
    }
    let verdict = match key.agree {
        Some(true) if key.unreachable.is_empty() => "all replicas agree",
        Some(true) => "the replicas that answered agree",
        Some(false) if key.unreachable.is_empty() => "the replicas differ",
        Some(false) => "the replicas differ, or not all have answered",
        None => "the key is too large to compare completely",
    };
    lines.push(format!("shard {}: {verdict} (--json prints the internal state)", key.shard));
    text.extend(lines.iter().map(|line| escape_line(line) + "\n"));
    text
}

fn row(replica: &ReplicaSummary) -> Vec<Cell> {
    let kinds: BTreeSet<&str> = replica.head.iter().map(|write| write.kind.as_str()).collect();
    // A write that only sets the time to live has no type.
    let kinds = Vec::from_iter(kinds.into_iter().filter(|kind| *kind != "expiry")).join(", ");
    let digest: String = replica.digest.chars().take(DIGEST_SHOWN).collect();
    vec![Cell::new(&replica.node), Cell::new(&kinds), Cell::new(&digest), Cell::new(&content(replica))]
}

/// Returns the values of a replica, the size of its collection, or the reason why it shows neither.
fn content(replica: &ReplicaSummary) -> String {
    let states = [
        (replica.quarantined, "(out of service)"),
        (replica.damaged.is_some(), "(damaged)"),
        (replica.sweeping, "(deleted rows are being purged)"),
        (replica.expired, "(expired)"),
    ];
    if let Some((_, state)) = states.into_iter().find(|(applies, _)| *applies) {
        return state.into();
    }
    let current = replica.head.iter().filter(|write| write.wins != Some(false));
    let mut parts: Vec<String> = current.filter_map(value).collect();
    // The sum leaves out the parts that have decimals.
    let decimals = replica.slots.iter().filter_map(|slot| slot.decimal.clone());
    let sum = Vec::from_iter(replica.sum.map(|sum| sum.to_string()).into_iter().chain(decimals));
    if !sum.is_empty() {
        parts.push(sum.join(" + "));
    }
    let at_least = |is_partial: bool| if is_partial { "at least " } else { "" };
    if replica.member_count > 0 {
        let members = count(replica.member_count, "member", "members");
        parts.push(format!("{}{members}", at_least(replica.uncounted)));
    }
    if !replica.fields.is_empty() {
        let rows = count(replica.fields.len(), "stored row", "stored rows");
        parts.push(format!("{}{rows}", at_least(replica.more)));
    }
    match (parts.is_empty(), replica.head.is_empty()) {
        (true, true) => "(no key)".into(),
        (true, false) => "(empty)".into(),
        (false, _) => parts.join(", "),
    }
}

fn value(write: &InspectedRow) -> Option<String> {
    let mark = if write.truncated { "…" } else { "" };
    Some(on_one_line(write.value.as_ref()?.get()) + mark)
}

/// Returns the lines that say why a replica differs from the others.
fn notes(replica: &ReplicaSummary) -> Vec<String> {
    let node = &replica.node;
    let mut notes = Vec::from_iter(replica.damaged.iter().map(|why| format!("{node} is damaged: {why}")));
    for (writes, verb) in
        [(&replica.lacking, "has not received"), (&replica.killed, "has replaced or deleted")]
    {
        if !writes.is_empty() {
            notes.push(format!("{node} {verb} {} that others have", count(writes.len(), "write", "writes")));
        }
    }
    notes
}
