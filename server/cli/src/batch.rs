//! `meridian batch`: sends a batch of operations from standard input, and prints the results.

use super::table::{Cell, Column, TextTable};
use super::terminal::{Format, Terminal, on_one_line};
use super::{CliError, Environment, connect, key, pins};
use clap::{ArgMatches, Command};
use meridian_api::batch::{BATCH, BatchResults, OperationResult};
use meridian_api::level::Unconfirmed;
use meridian_api::strong::TransactionResults;
use meridian_client::{Method, Request};
use serde::Serialize;

/// Returns the command-line definition.
pub(super) fn command() -> Command {
    let command = Command::new("batch")
        .about("Sends many operations in one request. Reads them as JSON from standard input")
        .after_help(
            "Examples:\n  \
             meridian batch < operations.json\n  \
             echo '{\"ops\":[{\"bucket\":\"users\",\"key\":\"42\",\"delete\":true}]}' | meridian batch\n\n\
             With \"atomic\":true, all operations apply or none, and the batch can have a level.\n\
             A read of a collection that is too large for one answer fails with `page_required`.",
        )
        .arg(key::consistency());
    connect::with_arguments(command)
}

/// Runs the command. Prints a line for each result. Fails if an operation has failed, other than by
/// a missing key.
pub(super) async fn run(matches: &ArgMatches, mut environment: Environment<'_>) -> Result<(), CliError> {
    let mut body = Vec::new();
    let read = environment.input.read_to_end(&mut body);
    read.map_err(|error| CliError::Failed(format!("cannot read standard input: {error}")))?;
    let client = connect::client(matches, &environment)?;
    let level = matches.get_one::<String>("consistency");
    let path = level.map_or_else(|| BATCH.into(), |level| format!("{BATCH}?consistency={level}"));
    let request = pins::with_operations(Request::new(Method::POST, path), body, None);
    let mut answer = pins::send(&client, request, matches).await?;
    if let Some(Unconfirmed { acks, wanted, .. }) = answer.take_unconfirmed() {
        let message = "applied, but the level is not reached yet";
        eprintln!("{message}: {acks} of {wanted} nodes have the batch, and the others get it later");
    }
    let (results, failed) = results(&answer.body)?;
    let output = match environment.format(matches) {
        Format::Json => results.iter().map(|result| on_one_line(result) + "\n").collect(),
        Format::Text(terminal) => table(&results, terminal)?,
    };
    environment.write(output)?;
    match failed {
        0 => Ok(()),
        failed => Err(CliError::Failed(format!("{failed} of {} operations failed", results.len()))),
    }
}

/// Returns a table with the number of each operation, and its value or error.
fn table(results: &[String], terminal: Terminal) -> Result<String, CliError> {
    let mut rows = Vec::new();
    for (at, json) in results.iter().enumerate() {
        let result: OperationResult =
            serde_json::from_str(json).map_err(|_| CliError::unexpected_response())?;
        let value = result.value.map(|value| on_one_line(value.get()));
        let text = result.detail.or(value).unwrap_or_default();
        let status = result.code.unwrap_or_else(|| "ok".into());
        rows.push(vec![Cell::new(&(at + 1).to_string()), Cell::new(&status), Cell::new(&text)]);
    }
    let columns = vec![Column::right("#"), Column::left("STATUS"), Column::left("RESULT")];
    Ok(TextTable::new(terminal, columns).lines(rows))
}

/// Returns the JSON of each result, and the number of operations that have failed.
fn results(body: &[u8]) -> Result<(Vec<String>, usize), CliError> {
    fn json(result: &impl Serialize) -> String {
        serde_json::to_string(result).expect("a result is plain data")
    }
    if let Ok(TransactionResults { revision, mut results, .. }) = serde_json::from_slice(body) {
        for write in results.iter_mut().filter(|result| result.status == 204) {
            write.revision = Some(revision);
        }
        return Ok((results.iter().map(json).collect(), 0));
    }
    let BatchResults { results } =
        serde_json::from_slice(body).map_err(|_| CliError::unexpected_response())?;
    Ok((results.iter().map(json).collect(), results.iter().filter(|result| result.outcome.is_some()).count()))
}
