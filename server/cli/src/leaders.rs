//! `meridian cluster leaders`: its arguments, and the order of leaders as text.

use super::args::{flag, names};
use super::terminal::escape;
use clap::{Arg, ArgAction, ArgMatches, Command};
use meridian_api::leaders::{AUTO, Leaders};

/// Returns the command-line definition.
pub(super) fn command() -> Command {
    let entries = "Up to five data nodes, or regions like region=us. The first that is steady leads";
    let auto = Arg::new("auto").long("auto").action(ArgAction::SetTrue).conflicts_with("ENTRY");
    Command::new("leaders")
        .about("Shows or sets the order in which nodes lead the strong keys and the members")
        .arg(Arg::new("ENTRY").num_args(1..).value_parser(names).help(entries))
        .arg(auto.help("Let the cluster choose its leader again"))
        .after_help(
            "Examples:\n  meridian cluster leaders\n  meridian cluster leaders n1 n2 region=us\n  \
             meridian cluster leaders --auto",
        )
}

/// Returns the order that the command sets; `None` if it only shows it.
pub(super) fn order(matches: &ArgMatches) -> Option<String> {
    let entries = matches.get_many::<String>("ENTRY").map(|all| Vec::from_iter(all.cloned()).join(","));
    entries.or_else(|| flag(matches, "auto").then(|| AUTO.into()))
}

/// Returns the lines that show an order.
pub(super) fn describe(leaders: &Leaders) -> String {
    let list = |items: &[String], empty: &str| if items.is_empty() { empty.into() } else { items.join(", ") };
    let mut lines = vec![
        format!("order: {}", list(&leaders.order, "chosen by the cluster")),
        format!("leader: {}", leaders.leader.as_deref().unwrap_or("none answers")),
    ];
    lines.extend(leaders.passed_over.iter().map(|reason| format!("  {reason}")));
    lines.extend([
        format!("voters: {}", list(&leaders.voters, "none")),
        format!("witnesses: {}", list(&leaders.witnesses, "none")),
        format!("regions of which one may fail: {}", list(&leaders.regions_that_may_fail, "none")),
    ]);
    lines.iter().map(|line| escape(line) + "\n").collect()
}
