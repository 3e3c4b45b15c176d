//! The commands on one key: `request` builds the request, `answer` formats the response.

mod answer;
mod commands;
mod request;

pub(super) use commands::{commands, consistency};
pub(super) use request::value;

use super::args::flag;
use super::{CliError, Environment, connect, contents};
use clap::ArgMatches;
use meridian_api::level::Unconfirmed;
use request::ResultKind;

/// Runs the command `name`.
pub(super) async fn run(
    name: &str,
    matches: &ArgMatches,
    mut environment: Environment<'_>,
) -> Result<(), CliError> {
    let client = connect::client(matches, &environment)?;
    let mut call = request::call(name, matches, environment.input)?;
    let is_delete = name == "del" && !matches.contains_id("path");
    let advice = if is_delete { contents::pattern_advice(&client, &call.key).await } else { None };
    let mut answer = client.send_paged(call.request).await?;
    if let Some(advice) = advice {
        eprintln!("{advice}");
    }
    if let Some(Unconfirmed { acks, wanted, .. }) = answer.take_unconfirmed() {
        if acks == 0 {
            eprintln!("applied: the nodes that hold the key cannot be reached, and get the write later");
        } else {
            let message = "applied, but the level is not reached yet";
            eprintln!("{message}: {acks} of {wanted} nodes have the write, and the others get it later");
        }
        if answer.body.is_empty() {
            call.result = ResultKind::Done;
        }
    }
    // In a pipe `get` writes the value byte for byte, and nothing else.
    let is_piped = environment.terminal.is_none() && !flag(matches, "json");
    if name == "get" && (is_piped || flag(matches, "raw")) {
        return environment.write_exact(&answer.body).map(|_| ());
    }
    let output = answer::format(call.result, &call.key, &answer, environment.format(matches))?;
    environment.write(output).map(|_| ())
}
