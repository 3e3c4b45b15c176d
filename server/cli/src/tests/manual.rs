//! The reference of the commands in `docs/cli.md`. `make docs` writes it.

use crate::config;
use crate::{admin, command, connect};
use clap::{Arg, Command};
use meridian_tests::manual::{cell, check_generated};

/// Options that several commands have, and that are described once.
struct SharedOptions {
    link: &'static str,
    arguments: Vec<Arg>,
}

#[test]
fn the_manual_lists_every_command_and_option() {
    let client = arguments(connect::with_arguments(Command::new("client")));
    let mut admin = arguments(admin::with_arguments(Command::new("admin")));
    admin.retain(|argument| !has(&client, argument));
    let mut text = format!("## Client options\n\n{}", table(&client));
    text += &format!("## Administration options\n\n{}", table(&admin));
    let shared = [
        SharedOptions { link: "[node options](options.md)", arguments: arguments(config::start_command()) },
        SharedOptions { link: "[client options](#client-options)", arguments: client },
        SharedOptions { link: "[administration options](#administration-options)", arguments: admin },
    ];
    let mut root = command().disable_help_subcommand(true);
    root.build();
    let commands = below(&root);
    text += "## Commands\n\n| command | purpose |\n|---|---|\n";
    text.extend(commands.iter().map(|command| {
        let name = name(command);
        format!("| [`{name}`](#{}) | {} |\n", name.replace(' ', "-"), about(command))
    }));
    text += "\n";
    text.extend(commands.iter().map(|command| section(command, &shared)));
    check_generated("cli.md", &text);
}

/// Returns the subcommands at all levels, in the order of the help.
fn below(command: &Command) -> Vec<&Command> {
    command.get_subcommands().flat_map(|child| [vec![child], below(child)].concat()).collect()
}

fn section(command: &Command, shared: &[SharedOptions]) -> String {
    let usage = command.clone().render_usage().to_string();
    let usage: Vec<&str> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
    let aliases: Vec<String> = command.get_all_aliases().map(|alias| format!("`{alias}`")).collect();
    let aliases =
        if aliases.is_empty() { String::new() } else { format!(" Also called {}.", aliases.join(" or ")) };
    let mut text = format!("### {}\n\n{}.{aliases}\n\n", name(command), about(command));
    text += &format!("```text\n{}\n```\n\n", usage.join("\n"));
    let mut own = arguments(command.clone());
    let mut links = Vec::new();
    for options in shared {
        if options.arguments.iter().all(|argument| has(&own, argument)) {
            own.retain(|argument| !has(&options.arguments, argument));
            links.push(options.link);
        }
    }
    if !own.is_empty() {
        text += &table(&own);
    }
    if !links.is_empty() {
        text += &format!("It takes the {}.\n\n", links.join(" and the "));
    }
    text.extend(command.get_after_help().map(|notes| format!("```text\n{notes}\n```\n\n")));
    text
}

fn table(arguments: &[Arg]) -> String {
    let rows: String = arguments.iter().map(row).collect();
    format!("| argument | default | meaning |\n|---|---|---|\n{rows}\n")
}

fn row(argument: &Arg) -> String {
    let mut help = argument.get_help().expect("every argument has a help text").to_string();
    let short = argument.get_short().map(|letter| format!("`-{letter}`, ")).unwrap_or_default();
    let variable = take_note(&mut help, "env").map(|name| format!("<br>`{name}`")).unwrap_or_default();
    let default = match argument.get_default_values() {
        _ if argument.is_required_set() => "required".into(),
        [value] if argument.get_action().takes_values() => format!("`{}`", value.display()),
        _ => take_note(&mut help, "default").unwrap_or_default(),
    };
    let values: Vec<_> =
        argument.get_possible_values().iter().map(|value| format!("`{}`", value.get_name())).collect();
    if !values.is_empty() {
        help += &format!(". One of {}", values.join(", "));
    }
    let name = cell(&format!("`{argument}`"));
    format!("| {short}{name}{variable} | {} | {} |\n", cell(&default), cell(&help))
}

/// Removes `[label: note]` from a help text, and returns the note.
fn take_note(help: &mut String, label: &str) -> Option<String> {
    let (before, rest) = help.split_once(&format!(" [{label}: "))?;
    let (note, after) = rest.split_once(']')?;
    let note = note.to_owned();
    *help = format!("{before}{after}");
    Some(note)
}

/// Returns the arguments of a command without `--help`, the positional ones first.
fn arguments(mut command: Command) -> Vec<Arg> {
    command.build();
    let mut all: Vec<Arg> = command.get_arguments().filter(|it| it.get_id() != "help").cloned().collect();
    all.sort_by_key(|argument| !argument.is_positional());
    all
}

fn has(arguments: &[Arg], wanted: &Arg) -> bool {
    arguments.iter().any(|it| it.get_id() == wanted.get_id() && it.get_help() == wanted.get_help())
}

fn name(command: &Command) -> &str {
    command.get_bin_name().expect("the command is built")
}

fn about(command: &Command) -> String {
    cell(&command.get_about().expect("every command has a help text").to_string())
}
