//! The options and the text of `meridian cluster status`.

use super::plan;
use super::table::{Cell, Column, TextTable};
use super::terminal::{Terminal, escape};
use super::version::{self, VersionField};
use clap::builder::styling::AnsiColor;
use clap::{Arg, ArgAction, Command};
use meridian_api::leaders::Leaders;
use meridian_api::placements::Placement;
use meridian_api::queues::QueueDatabases;
use meridian_client::cluster::{Cluster, Member, NodeStatus, Role};
use serde::Deserialize;

/// The warnings of a status or a plan. Nodes of 3b63dc9 have none.
#[derive(Deserialize)]
pub(super) struct Warnings {
    #[serde(default)]
    warnings: Vec<String>,
}

impl Warnings {
    /// Returns a line for each warning.
    pub(super) fn lines(&self) -> String {
        self.warnings.iter().flat_map(|warning| ["warning: ", warning, "\n"]).collect()
    }
}

/// The strong keys, leaders, queue databases and placements in a status. Older nodes lack some.
#[derive(Deserialize)]
pub(super) struct StrongField {
    strong: Option<Strong>,
    #[serde(default)]
    leaders: Leaders,
    #[serde(default)]
    queues: QueueDatabases,
    #[serde(default)]
    placements: Vec<Placement>,
}

#[derive(Deserialize)]
struct Strong {
    enabled: bool,
    revision: Option<u64>,
    bytes: Option<u64>,
}

impl StrongField {
    /// Returns the line about strong keys, if they are enabled.
    fn line(&self) -> String {
        let Some(Strong { enabled: true, revision, bytes }) = &self.strong else { return String::new() };
        let state =
            revision.zip(*bytes).map(|(revision, bytes)| format!(", revision {revision}, {bytes} bytes"));
        format!("strong keys: enabled{}\n", state.unwrap_or_default())
    }
}

/// Returns the command-line definition.
pub(super) fn command() -> Command {
    let watch = Arg::new("watch").long("watch").action(ArgAction::SetTrue);
    let check = Arg::new("check").long("check").action(ArgAction::SetTrue).conflicts_with("watch");
    Command::new("status")
        .about("Shows the nodes, how far each is behind the others, and what to do about problems")
        .arg(watch.help("Print the status every second, until Ctrl-C"))
        .arg(check.help("Exit with 1 if the cluster is not healthy"))
}

/// Describes the cluster, its problems and its members.
pub(super) fn describe(
    view: &Cluster,
    version: &VersionField,
    strong: &StrongField,
    warnings: &Warnings,
    terminal: Terminal,
) -> String {
    let coordinator = view.coordinator.as_deref().unwrap_or("unknown to this node");
    let mut head = format!("cluster {}, seen from {}\n", view.cluster, view.node);
    let voters = view.members.iter().filter(|member| member.voter).map(|member| member.name.as_str());
    let voters = voters.collect::<Vec<_>>().join(", ");
    head += &format!("coordinator: {coordinator}; voters: {voters}; epoch {}\n", view.epoch);
    if !strong.leaders.order.is_empty() {
        head += &format!("order of leaders: {}\n", strong.leaders.order.join(", "));
    }
    head += &format!("data: {}\n", view.placement);
    head.extend(strong.placements.iter().map(super::placements::lines));
    head += &strong.line();
    let queues = &strong.queues;
    let is_configured = queues.region.is_some() || queues.changing.is_some() || !queues.databases.is_empty();
    if is_configured || !queues.homes.is_empty() {
        head += &super::queue_region::describe(queues);
    }
    head += &super::leaders::outage_lines(&strong.leaders.outages);
    head += &version::describe(version);
    head += if view.healthy { "healthy\n" } else { "not healthy:\n" };
    view.problems.iter().for_each(|problem| head += &format!("- {problem}\n"));
    head += &warnings.lines();
    let columns = ["NAME", "REGION", "ROLE", "ADDRESS", "STATE", "SHARDS", "DATA", "WRITES ONLY HERE"]
        .map(Column::left);
    let rows = view.members.iter().map(|member| {
        let state = Cell::new(&state(member));
        let state = match member.state.as_str() {
            "connected" if member.status.is_some() => state.painted(AnsiColor::Green),
            "connected" | "unreachable" | "removed" => state.painted(AnsiColor::Red),
            _ => state,
        };
        let role = match member.role {
            Role::Data => "data",
            Role::Gateway if strong.leaders.witnesses.contains(&member.name) => "witness",
            Role::Gateway => "gateway",
        };
        let texts = [member.name.as_str(), &member.region, role, &member.address];
        let told = |tell: fn(&NodeStatus) -> String| member.status.as_ref().map(tell).unwrap_or_default();
        let data = told(|status| format!("{} MB", plan::megabytes(status.data_bytes)));
        let unconfirmed = told(|status| status.unconfirmed.to_string());
        let placed: usize = strong.placements.iter().filter_map(|it| it.nodes.get(&member.name)).sum();
        let figures = [(member.shards + placed).to_string(), data, unconfirmed].map(|text| Cell::new(&text));
        texts.map(Cell::new).into_iter().chain([state]).chain(figures).collect()
    });
    escape(&head) + &TextTable::new(terminal, columns.into()).lines(rows.collect()) + &links(view, terminal)
}

/// Returns a table with a line for each pair of data nodes.
fn links(view: &Cluster, terminal: Terminal) -> String {
    let milliseconds = |ms: Option<String>| ms.map_or("unknown".into(), |ms| ms + " ms");
    let rows = view.members.iter().flat_map(|member| {
        let links = member.status.iter().flat_map(|status| &status.links);
        links.map(|link| {
            let round_trip = milliseconds(link.round_trip_ms.map(|ms| ms.to_string()));
            let behind = milliseconds(link.behind_ms.map(|ms| ms.to_string()));
            let missing = link.missing.to_string();
            [member.name.as_str(), &link.to, &round_trip, &behind, &missing].map(Cell::new).into()
        })
    });
    let rows: Vec<Vec<Cell>> = rows.collect();
    if rows.is_empty() {
        return String::new();
    }
    let columns = ["NODE", "OTHER NODE", "ROUND TRIP", "AT MOST BEHIND", "LACKS WRITES"].map(Column::left);
    String::from("\n") + &TextTable::new(terminal, columns.into()).lines(rows)
}

fn state(member: &Member) -> String {
    let Member { state, round_trip_ms, unreachable_ms, .. } = member;
    if state == "connected" && member.status.is_none() {
        return "does not answer".into();
    }
    let round_trip = round_trip_ms.map(|ms| format!(", round trip {ms} ms")).unwrap_or_default();
    let since = unreachable_ms.map(|ms| format!(" for {:.1} s", ms as f64 / 1e3)).unwrap_or_default();
    format!("{state}{since}{round_trip}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_prints_a_line_for_each_member_without_control_characters() {
        let view = serde_json::from_str(
            r#"{"cluster":"c","node":"n1","shards":256,"placement":"p","moving":0,"epoch":0,"coordinator":null,
                "healthy":false,"problems":["n3 does not answer"],"members":[
                {"name":"n1","id":"i","region":"eu","role":"data","address":"a:1","state":"connected","round_trip_ms":0.5,"voter":true,"shards":256,
                 "status":{"links":[{"to":"n2","round_trip_ms":0.5,"behind_ms":320,"missing":0}],"unconfirmed":7,"out_of_service":0,"copying":false,"disk_full":false,"data_bytes":2500000000}},
                {"name":"n2","id":"i","region":"\u001b[2J","role":"data","address":"b:1","state":"connected","voter":false,"shards":256,"round_trip_ms":0.5},
                {"name":"n3","id":"i","region":"ap","role":"gateway","address":"c:1","state":"unreachable","voter":false,"shards":0,"unreachable_ms":5210}]}"#,
        );
        let strong = r#"{"strong":{"enabled":true,"revision":7,"bytes":90},"leaders":{"order":["n2","n1"],
            "leader":null,"passed_over":[],"voters":[],"witnesses":["n3"],"regions_that_may_fail":[]},
            "placements":[{"name":"eu","copies":{"eu":1},"nodes":{"n1":32},"moving":0,"waits_for":[],
            "old_copies":[],"unanswered":[]}],"queues":{"level":"quorum","homes":{},"databases":[0]}}"#;
        let warnings = Warnings { warnings: vec!["renew it".into()] };
        let text = describe(
            &view.unwrap(),
            &VersionField::default(),
            &serde_json::from_str(strong).unwrap(),
            &warnings,
            Terminal { columns: 80, has_colours: false },
        );
        assert_eq!(
            text.lines().count(),
            18,
            "three lines of head, two of placement, strong keys, two of queues, health, problem, warning, four lines of members, three of links: {text}"
        );
        assert!(text.contains("- n3 does not answer") && text.contains("320 ms"), "{text}");
        assert!(text.contains("connected, round trip 0.5 ms") && !text.contains('\u{1b}'), "{text}");
        assert!(text.lines().any(|line| line.contains("b:1") && line.contains("does not answer")), "{text}");
        assert!(text.contains("enabled, revision 7, 90 bytes\n"), "{text}");
        assert!(text.contains("the number 0 means database 16\n"), "{text}");
        assert!(text.contains("unreachable for 5.2 s"), "{text}");
        assert!(text.lines().any(|line| line.contains("a:1") && line.contains(" 288 ")), "{text}");
        assert!(text.contains("order of leaders: n2, n1\n") && text.contains(" witness "), "{text}");
    }
}
