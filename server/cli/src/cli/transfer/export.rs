//! `meridian export`: writes a bucket as JSON Lines. Only a complete export has the last line.

use super::background::{Background, Spawned, joined, progress};
use super::format::FORMAT_VERSION;
use super::walk::{Walk, WalkRead, WalkStep};
use crate::cli::args::{bucket, one};
use crate::cli::terminal::escape_json;
use crate::cli::{CliError, Environment, connect};
use crate::line::ExportLine;
use clap::{Arg, ArgMatches, Command};
use indicatif::ProgressBar;
use meridian_core::name::Bucket;
use std::collections::VecDeque;

/// Number of steps at the front whose requests run at the same time. Later ones wait.
const STEPS_AHEAD: usize = 8;

/// A step of the export, in the order of the output.
enum Upcoming {
    Waiting(WalkStep),
    Running(Spawned<Vec<WalkStep>>),
}

/// Returns the command-line definition.
pub(in crate::cli) fn command() -> Command {
    let name = Arg::new("BUCKET").help("Name of the bucket, like users").required(true).value_parser(bucket);
    let command = Command::new("export").about("Writes all keys of a bucket as JSON Lines").arg(name);
    connect::with_arguments(command).after_help(
        "Examples:\n  \
         meridian export users > users.jsonl\n  \
         meridian export users | meridian import users-copy -\n\n\
         Only a complete export ends with the line {\"complete\":RECORDS}.",
    )
}

/// Runs the command.
pub(in crate::cli) async fn run(
    matches: &ArgMatches,
    mut environment: Environment<'_>,
) -> Result<(), CliError> {
    let bucket = one::<Bucket>(matches, "BUCKET").expect("it is required");
    let walk = Walk { client: connect::client(matches, &environment)?, bucket };
    let exported = export(walk, &mut environment).await;
    exported.map_err(|error| CliError::Failed(format!("the export is incomplete: {error}")))
}

async fn export(walk: Walk, environment: &mut Environment<'_>) -> Result<(), CliError> {
    let background = Background::start()?;
    let bar = if environment.terminal.is_some() { ProgressBar::hidden() } else { progress("exported", None) };
    let start = |read: WalkRead| background.spawn(walk.clone().read(read));
    let first = joined(start(WalkRead::Keys(None))).await?;
    let mut steps: VecDeque<_> = first.into_iter().map(Upcoming::Waiting).collect();
    write_line(environment, &ExportLine { meridian_export: Some(FORMAT_VERSION), ..ExportLine::default() })?;
    let mut total = 0;
    loop {
        let front: Vec<_> = steps.drain(..steps.len().min(STEPS_AHEAD)).collect();
        for step in front.into_iter().rev() {
            steps.push_front(match step {
                Upcoming::Waiting(WalkStep::Read(read)) => Upcoming::Running(start(read)),
                other => other,
            });
        }
        match steps.pop_front() {
            Some(Upcoming::Running(task)) => {
                for step in joined(task).await?.into_iter().rev() {
                    steps.push_front(Upcoming::Waiting(step));
                }
            }
            Some(Upcoming::Waiting(WalkStep::Lines { text, count })) => {
                write(environment, &text)?;
                total += count;
                bar.set_position(total);
            }
            Some(Upcoming::Waiting(WalkStep::Read(_))) => unreachable!("the reads at the front are running"),
            None => {
                return write_line(environment, &ExportLine { complete: Some(total), ..Default::default() });
            }
        }
    }
}

fn write_line(environment: &mut Environment<'_>, line: &ExportLine) -> Result<(), CliError> {
    write(environment, &(serde_json::to_string(line).expect("a line is plain data") + "\n"))
}

/// Writes to standard output. Unlike for other commands, a closed pipe is an error.
fn write(environment: &mut Environment<'_>, text: &str) -> Result<(), CliError> {
    let escaped = environment.terminal.map(|_| escape_json(text));
    let output = &mut environment.output;
    let written =
        output.write_all(escaped.as_deref().unwrap_or(text).as_bytes()).and_then(|()| output.flush());
    written.map_err(|error| CliError::Failed(format!("cannot write to standard output: {error}")))
}
