//! `meridian cluster queues`: its arguments, and the queue databases as text.

use super::args::{flag, one};
use super::terminal::escape;
use clap::{Arg, ArgAction, ArgGroup, ArgMatches, Command};
use meridian_api::kv::with_parameter;
use meridian_api::queues::{QUEUES, QueueDatabases};

/// Returns the command-line definition.
pub(super) fn command() -> Command {
    let switch = |name: &'static str| Arg::new(name).long(name).action(ArgAction::SetTrue);
    let level = "quorum (the default): a write needs a majority of all holders; region_quorum: only of those in the region";
    let databases =
        "Let these numbers, like 0 or 0,1, mean the queue databases 16, 17 and so on; none undoes it";
    Command::new("queues")
        .about("Shows or sets the region, the level and the numbers of the queue databases")
        .arg(Arg::new("region").long("region").value_name("REGION").help("Region in which their homes should be"))
        .arg(switch("auto").help("Let the homes be in any region again, at quorum"))
        .group(ArgGroup::new("place").args(["region", "auto"]))
        .arg(Arg::new("level").long("level").value_name("LEVEL").requires("place").help(level))
        .arg(switch("force").requires("place").help("Give up a lost region, and the writes that only it has"))
        .arg(Arg::new("databases").long("databases").value_name("NUMBERS").conflicts_with_all(["place", "level", "force"]).help(databases))
        .after_help(
            "Examples:\n  meridian cluster queues\n  meridian cluster queues --region eu --level region_quorum\n  \
             meridian cluster queues --auto\n  meridian cluster queues --databases 0",
        )
}

/// Returns the path of the change; `None` if the command only shows the state.
pub(super) fn change_path(matches: &ArgMatches) -> Option<String> {
    if let Some(numbers) = one::<String>(matches, "databases") {
        return Some(with_parameter(QUEUES, "databases", &numbers));
    }
    let given =
        ["region", "level"].into_iter().filter_map(|name| Some((name, one::<String>(matches, name)?)));
    let path = with_parameter(QUEUES, "force", &flag(matches, "force").to_string());
    matches
        .contains_id("place")
        .then(|| given.fold(path, |path, (name, value)| with_parameter(&path, name, &value)))
}

/// Returns the lines that show the queue databases.
pub(super) fn describe(queues: &QueueDatabases) -> String {
    let mut lines = vec![format!(
        "queue databases: homes in {}, at {}",
        queues.region.as_deref().unwrap_or("any region"),
        queues.level
    )];
    lines.extend(queues.changing.iter().map(|region| {
        format!("  changing: until they are copied, they need a majority in {region} and one of all holders")
    }));
    let meaning = |number: &u8| format!("  the number {number} means database {}", u16::from(*number) + 16);
    lines.extend(queues.databases.iter().map(meaning));
    lines.extend(queues.homes.iter().map(|(node, databases)| {
        format!("  {node} is the home of {}", Vec::from_iter(databases.iter().map(u8::to_string)).join(", "))
    }));
    lines.iter().map(|line| escape(line) + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_names_the_region_a_change_and_the_homes() {
        let view = r#"{"region":"us","level":"quorum","changing":"eu","homes":{"n2":[16,20]}}"#;
        let text = describe(&serde_json::from_str(view).unwrap());
        assert!(text.starts_with("queue databases: homes in us, at quorum\n  changing:"), "{text}");
        assert!(text.contains("a majority in eu") && text.ends_with("n2 is the home of 16, 20\n"), "{text}");
    }
}
