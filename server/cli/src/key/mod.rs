//! The commands on one key: `request` builds the request, `answer` formats the response.

mod answer;
mod commands;
mod elements;
mod folding;
mod inspection;
mod request;
pub(super) mod edit;
pub(super) mod ttl;

pub(super) use commands::{commands, consistency};
pub(super) use request::value;

use super::args::flag;
use super::{CliError, Environment, connect, contents, pins};
use clap::ArgMatches;
use meridian_api::elements::Removed;
use meridian_api::header;
use meridian_api::level::Unconfirmed;
use meridian_client::{Answer, Client, Request};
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
    let (answer, unconfirmed) = if name == "trim" {
        trim(&client, call.request).await?
    } else {
        with_level(pins::send(&client, call.request, matches).await?)
    };
    if name == "add" && answer.header(header::TYPE) == Some("distinct") {
        call.result = ResultKind::Number;
    }
    if let Some(advice) = advice {
        eprintln!("{advice}");
    }
    if let Some(unconfirmed) = unconfirmed {
        warn_unconfirmed(&unconfirmed);
        if answer.body.is_empty() {
            call.result = ResultKind::Done;
        }
    }
    // In a pipe `get` and `pop` write the value byte for byte, and nothing else.
    let is_piped = environment.terminal.is_none() && !flag(matches, "json");
    if name == "pop" && answer.body.is_empty() {
        return Err(CliError::Failed("the list is empty".into()));
    }
    if name == "pop" && is_piped {
        return environment.write_exact(&answer::item_bytes(&answer)?).map(|_| ());
    }
    if name == "get" && (is_piped || flag(matches, "raw")) {
        return environment.write_exact(&answer.body).map(|_| ());
    }
    let output = answer::format(call.result, &call.key, &answer, environment.format(matches))?;
    environment.write(output).map(|_| ())
}

/// Says that a write has not reached its level.
fn warn_unconfirmed(Unconfirmed { acks, wanted, .. }: &Unconfirmed) {
    if *acks == 0 {
        eprintln!("applied: the nodes that hold the key cannot be reached, and get the write later");
    } else {
        let message = "applied, but the level is not reached yet";
        eprintln!("{message}: {acks} of {wanted} nodes have the write, and the others get it later");
    }
}

/// Returns an answer, and the details if it has not reached its level.
fn with_level(mut answer: Answer) -> (Answer, Option<Unconfirmed>) {
    let unconfirmed = answer.take_unconfirmed();
    (answer, unconfirmed)
}

/// Repeats a trim until it is complete. The last answer gets the sum of all removals.
async fn trim(client: &Client, request: Request) -> Result<(Answer, Option<Unconfirmed>), CliError> {
    let mut sum = 0;
    loop {
        let (mut answer, unconfirmed) = with_level(client.send_paged(request.clone()).await?);
        let Ok(Removed { removed, count, more, .. }) = serde_json::from_slice(&answer.body) else {
            return Ok((answer, unconfirmed));
        };
        sum += removed;
        if !more {
            answer.body =
                serde_json::to_vec(&Removed::new(sum, count, false)).expect("numbers can be written").into();
            return Ok((answer, unconfirmed));
        }
    }
}
