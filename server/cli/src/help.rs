//! The text of `meridian --help`: the commands, grouped by task.

use clap::Command;
use std::fmt::Write as _;

/// The commands for one task.
struct HelpGroup {
    title: &'static str,
    names: &'static [&'static str],
    example: &'static str,
}

/// The groups, in the order of the help. A test checks that they name each command once.
const GROUPS: [HelpGroup; 10] = [
    HelpGroup { title: "Run Meridian", names: &["demo", "dev", "start", "config"], example: "dev --nodes 3" },
    HelpGroup {
        title: "Read and write keys",
        names: &["put", "get", "del", "ls", "watch", "batch"],
        example: "put users/42 Ada && meridian get users/42",
    },
    HelpGroup {
        title: "Let keys expire",
        names: &["expire", "ttl", "persist"],
        example: "expire users/42 30m",
    },
    HelpGroup {
        title: "Change JSON documents",
        names: &["merge", "edit"],
        example: "merge users/44 '{\"city\":\"London\"}'",
    },
    HelpGroup {
        title: "Change numbers and flags",
        names: &["inc", "reset", "observe", "enable", "disable"],
        example: "inc stats/home 5",
    },
    HelpGroup {
        title: "Change sets, lists and streams",
        names: &["add", "rem", "score", "push", "pop", "append", "trim", "clear"],
        example: "add users/42/tags opera jazz",
    },
    HelpGroup {
        title: "Coordinate programs",
        names: &["lock", "queue"],
        example: "lock strong.app/cron -- ./report.sh",
    },
    HelpGroup {
        title: "Copy and save data",
        names: &["import", "export", "backup", "restore"],
        example: "backup --to backups/monday",
    },
    HelpGroup {
        title: "Operate a cluster",
        names: &["status", "inspect", "cluster", "bucket", "token", "tls"],
        example: "status --watch",
    },
    HelpGroup { title: "Get help", names: &["completions", HELP], example: "help put" },
];

/// The command that clap adds by itself.
const HELP: &str = "help";
const HELP_ABOUT: &str = "Prints the options and examples of a command, like `meridian COMMAND --help`";

/// Adds the commands to the program in the order of their groups, and the help that lists them.
pub(super) fn with_grouped(program: Command, mut commands: Vec<Command>) -> Command {
    let names = || GROUPS.iter().flat_map(|group| group.names);
    commands.sort_by_key(|command| names().position(|name| *name == command.get_name()));
    let program = program.subcommands(commands);
    let width = names().map(|name| name.len()).max().unwrap_or_default();
    let header = program.get_styles().get_header();
    let literal = program.get_styles().get_literal();
    let mut text = String::from("{about}\n\n{usage-heading} {usage}\n");
    for HelpGroup { title, names, example } in &GROUPS {
        let _ = writeln!(text, "\n{header}{title}:{header:#}");
        for name in *names {
            let about = program.find_subcommand(name).and_then(Command::get_about);
            let about = about.map_or(HELP_ABOUT.into(), ToString::to_string);
            let _ = writeln!(text, "  {literal}{name:width$}{literal:#}  {about}");
        }
        let _ = writeln!(text, "  {:width$}  $ meridian {example}", "");
    }
    let _ = write!(text, "\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    program.help_template(text)
}
