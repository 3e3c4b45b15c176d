//! `meridian queue`: adds items to a queue, and runs a command for each item.

use super::args::{self, KeyArg, one};
use super::child::{self, Ending, Signals};
use super::terminal::{Format, escape_bytes};
use super::{CliError, Environment, connect, key, lock};
use clap::{Arg, ArgMatches, Command, value_parser};
use meridian_api::kv::key64;
use meridian_client::strong::Queue;
use meridian_client::{Client, Job, Value};
use serde_json::json;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// The pause after the first failure of an item, and after a failed take.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Maximum number of failed items that pause at once. At the limit no further item is taken.
const PAUSED_MAX: usize = 256;

/// Returns the command-line definition.
pub(super) fn command() -> Command {
    let key = || args::strong_key("Strong bucket and name of the queue, like strong.app/mail");
    let value = Arg::new("VALUE").help("The item, or - to read it from standard input").required(true);
    let content_type = Arg::new("content-type").long("content-type").value_name("TYPE");
    let push = Command::new("push").about("Adds an item to a queue").args([
        key(),
        value.value_parser(value_parser!(OsString)).allow_negative_numbers(true),
        content_type
            .value_parser(args::content_type)
            .help("Content type of the item [default: as for `put`]"),
    ]);
    let ttl = args::lease_ttl("Time for which an item stays taken by a worker that has died, from 1s to 1h");
    let work = Command::new("work")
        .about("Runs a command for each item of a queue, until it is interrupted")
        .args([key(), ttl, child::argument()])
        .after_help(
            "The command gets the item on standard input, its key in MERIDIAN_ITEM, the number of the attempt\n\
             in MERIDIAN_ATTEMPTS, and a fencing token in MERIDIAN_FENCE. Exit code 0 finishes the item. Any\n\
             other releases it after a pause that doubles from 1 s to 1 min, while other items go on.",
        );
    Command::new("queue")
        .about("Adds items to a queue of work, or works on them")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([push, work].map(connect::with_arguments))
        .after_help(
            "Examples:\n  \
             meridian queue push strong.app/mail 'Hello, Ada'\n  \
             meridian queue work strong.app/mail -- ./send-mail",
        )
}

/// Runs the command.
pub(super) async fn run(matches: &ArgMatches, mut environment: Environment<'_>) -> Result<(), CliError> {
    let (verb, matches) = matches.subcommand().expect("clap requires one");
    let KeyArg { bucket, key } = one(matches, "KEY").expect("clap requires it");
    let queue = |client: &Client| client.strong(bucket.as_str()).queue(key.as_bytes());
    if verb == "work" {
        let client = connect::patient_client(matches, &environment)?;
        let queue = queue(&client).ttl(one(matches, "ttl").expect("it has a default"));
        let mut paused = JoinSet::new();
        let result = work(&queue, matches, &mut paused).await;
        paused.shutdown().await;
        lock::end_leases(&client).await;
        return result;
    }
    let client = connect::client(matches, &environment)?;
    let bytes = key::value(matches, environment.input)?;
    let value = match one::<String>(matches, "content-type") {
        Some(content_type) => Value::new(content_type, bytes),
        None => String::from_utf8(bytes).map_or_else(|error| error.into_bytes().into(), Value::from),
    };
    let item = queue(&client).push(value).await?;
    let (bucket, revision) = (bucket.as_str(), item.revision);
    let line = match (environment.format(matches), str::from_utf8(&item.key)) {
        (Format::Text(_), _) => format!("{bucket}/{}", escape_bytes(&item.key)),
        (Format::Json, Ok(key)) => {
            json!({"key": format!("{bucket}/{key}"), "revision": revision}).to_string()
        }
        (Format::Json, Err(_)) => {
            json!({"bucket": bucket, "key64": key64(&item.key), "revision": revision}).to_string()
        }
    };
    environment.write(line + "\n").map(|_| ())
}

/// Takes items and runs the command for each, until a signal arrives.
///
/// A failed item stays taken in `paused` for a while. Otherwise it would be the next one again.
async fn work(queue: &Queue, matches: &ArgMatches, paused: &mut JoinSet<()>) -> Result<(), CliError> {
    let mut signals = Signals::catch()?;
    while signals.received.is_none() {
        let job = tokio::select! {
            job = take(queue, paused) => job?,
            _ = signals.next() => break,
        };
        let mut command = child::command(matches);
        command.env("MERIDIAN_ITEM", OsStr::from_bytes(&job.key));
        command.env("MERIDIAN_ATTEMPTS", job.attempts.to_string());
        command.env("MERIDIAN_FENCE", job.revision.to_string());
        let name = escape_bytes(&job.key);
        match child::run(command, Some(job.value.bytes.to_vec()), job.lease(), &mut signals).await? {
            Ending::Exited(0) => {
                if let Err(error) = job.done().await {
                    eprintln!(
                        "meridian: cannot finish {name}, so it may run again: {}",
                        CliError::from(error)
                    );
                }
            }
            Ending::Exited(_) if signals.received.is_some() => {}
            Ending::Exited(code) => {
                let pause = pause(job.attempts);
                eprintln!("meridian: {name} failed with exit code {code}: it is released in {pause:?}");
                paused.spawn(async move {
                    sleep(pause).await;
                    drop(job);
                });
            }
            Ending::Lost(reason) => {
                eprintln!("meridian: lost the lease of {name}, so the command was killed: {reason}");
            }
        }
    }
    Ok(())
}

/// Waits for an item, also through failures of the cluster. A refusal of the request is final.
async fn take(queue: &Queue, paused: &mut JoinSet<()>) -> Result<Job, CliError> {
    while paused.try_join_next().is_some() {}
    if paused.len() >= PAUSED_MAX {
        paused.join_next().await;
    }
    loop {
        match queue.take().await {
            Err(error) if error.is_temporary() => {
                eprintln!("meridian: cannot take an item: {}", CliError::from(error));
            }
            result => return Ok(result?),
        }
        sleep(PAUSE_MIN).await;
    }
}

/// Returns the pause of an item that has failed in this attempt.
fn pause(attempts: u64) -> Duration {
    (PAUSE_MIN * (1 << attempts.saturating_sub(1).min(6))).min(PAUSE_MAX)
}
