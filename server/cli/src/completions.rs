//! `meridian completions`: prints the completion script of a shell.

use super::args::one;
use super::{CliError, Environment};
use clap::{Arg, ArgMatches, Command, value_parser};
use clap_complete::Shell;

/// Returns the command-line definition.
pub(super) fn command() -> Command {
    let shell = Arg::new("SHELL").required(true).help("Name of the shell").value_parser(value_parser!(Shell));
    Command::new("completions")
        .about("Prints a script that lets a shell complete `meridian` commands")
        .arg(shell)
        .after_help(
            "Examples:\n  \
         meridian completions bash > ~/.local/share/bash-completion/completions/meridian\n  \
         meridian completions zsh > \"${fpath[1]}/_meridian\"\n  \
         meridian completions fish > ~/.config/fish/completions/meridian.fish\n\n\
         Create the directory first, with `mkdir -p`.",
        )
}

/// Prints the script.
pub(super) fn run(
    mut meridian: Command,
    matches: &ArgMatches,
    mut environment: Environment<'_>,
) -> Result<(), CliError> {
    let shell = one::<Shell>(matches, "SHELL").expect("clap requires it");
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut meridian, "meridian", &mut script);
    environment.write(script).map(|_| ())
}
