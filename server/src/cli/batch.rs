//! `meridian batch`: sends a batch of operations from standard input, and prints the results.

use super::terminal::{Format, escape_line, on_one_line};
use super::{CliError, Environment, connect};
use clap::{ArgMatches, Command};
use meridian_api::batch::{BATCH, BatchResults};
use meridian_client::{Method, Request};

/// Returns the command-line definition.
pub(super) fn command() -> Command {
    let command = Command::new("batch")
        .about("Sends many operations in one request. Reads them as JSON from standard input")
        .after_help(
            "Examples:\n  \
             meridian batch < operations.json\n  \
             echo '{\"ops\":[{\"bucket\":\"users\",\"key\":\"42\",\"delete\":true}]}' | meridian batch\n\n\
             With \"atomic\":true, all operations apply or none.",
        );
    connect::with_arguments(command)
}

/// Runs the command. Prints a line for each result. Fails if an operation has failed, other than by
/// a missing key.
pub(super) async fn run(matches: &ArgMatches, mut environment: Environment<'_>) -> Result<(), CliError> {
    let mut body = Vec::new();
    let read = environment.input.read_to_end(&mut body);
    read.map_err(|error| CliError::Failed(format!("cannot read standard input: {error}")))?;
    let client = connect::client(matches, &environment)?;
    let answer = client.send(Request::new(Method::POST, BATCH).body(body)).await?;
    let answer: BatchResults =
        serde_json::from_slice(&answer.body).map_err(|_| CliError::unexpected_response())?;
    let format = environment.format(matches);
    for result in &answer.results {
        let json = on_one_line(&serde_json::to_string(result).expect("a result is plain data"));
        let line = if format == Format::Json { json } else { escape_line(&json) };
        if !environment.write(line + "\n")? {
            break;
        }
    }
    match answer.results.iter().filter(|result| result.outcome.is_some()).count() {
        0 => Ok(()),
        failed => Err(CliError::Failed(format!("{failed} of {} operations failed", answer.results.len()))),
    }
}
