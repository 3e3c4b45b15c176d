//! `meridian lock`: runs a command while it holds a lock.

use super::args::{self, KeyArg, one};
use super::child::{self, Ending, Signals};
use super::terminal::escape_bytes;
use super::{CliError, Environment, connect};
use clap::{Arg, ArgMatches, Command, value_parser};
use meridian_client::{Client, Code, Error, Lock};
use std::convert::Infallible;
use std::io::{self, IsTerminal as _};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Exit code if the lock is held, or the cluster is not available. It is `EX_TEMPFAIL` of
/// `sysexits.h`.
const NOT_ACQUIRED: u8 = 75;
/// Exit code if the lock was lost while the command ran.
const LOST: u8 = 76;
/// Exit code of a failure that does not pass by itself, as with `env` and `timeout`.
const FAILED: u8 = 125;
/// Time until a waiter first looks at the key, and maximum time for the look after a refusal.
const LOOK_TIME: Duration = Duration::from_secs(1);
/// Time between later looks.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);
const HELD: &str = "it is held by another";
const UNBOUND: &str =
    "its key has no lease, so it is never released by itself: delete it with `meridian del`";
/// Maximum time to end leases before the process exits. Then they run out by themselves.
const ENDING_TIME_MAX: Duration = Duration::from_secs(2);

/// Returns the command-line definition.
pub(super) fn command() -> Command {
    let value = Arg::new("value").long("value").value_name("VALUE").value_parser(value_parser!(String));
    let wait = Arg::new("wait").long("wait").value_name("TIME").value_parser(args::time_to_live);
    let lock = Command::new("lock").about("Runs a command while it holds a lock").args([
        args::strong_key("Strong bucket and key of the lock, like strong.app/cron"),
        value.help("Value of the key while the lock is held, like the name or address of this machine"),
        args::lease_ttl("Time for which the lock outlasts a holder that has died, from 1s to 1h"),
        wait.help("Maximum time to wait for another holder or the cluster; 0 tries once [default: no limit]"),
        child::argument(),
    ]);
    connect::with_arguments(lock).after_help(
        "The command gets the fencing token in MERIDIAN_FENCE, and SIGINT and SIGTERM are passed on to it.\n\
         The exit code is that of the command. It is 75 if the lock is held or the cluster is unavailable,\n\
         125 after another failure, and 76 if the lock was lost: then the command's process group is killed.\n\n\
         Examples:\n  \
         meridian lock strong.app/cron --wait 0 -- ./backup.sh\n  \
         meridian lock strong.app/leader --value n1 -- ./scheduler\n  \
         meridian lock strong.app/web/1 --value 10.0.0.7:80 -- ./server",
    )
}

/// Acquires the lock, runs the command, and unlocks.
pub(super) async fn run(matches: &ArgMatches, environment: Environment<'_>) -> Result<(), CliError> {
    let failed = |error| match error {
        CliError::Failed(message) => CliError::Exit(FAILED, message),
        error => error,
    };
    let client = connect::patient_client(matches, &environment).map_err(failed)?;
    let result = hold(&client, matches).await;
    end_leases(&client).await;
    result.map_err(failed)
}

/// Waits for a short time until the leases of dropped guards are ended.
pub(super) async fn end_leases(client: &Client) {
    if timeout(ENDING_TIME_MAX, client.leases_ended()).await.is_err() {
        eprintln!("meridian: warning: cannot end the lease: it runs out by itself");
    }
}

async fn hold(client: &Client, matches: &ArgMatches) -> Result<(), CliError> {
    let key = one::<KeyArg>(matches, "KEY").expect("clap requires it");
    let name = format!("{}/{}", key.bucket.as_str(), escape_bytes(key.key.as_bytes()));
    let mut signals = Signals::catch()?;
    let acquired = tokio::select! {
        biased;
        acquired = acquire(client, &key, matches) => acquired,
        never = explain_wait(client, &key, &name) => match never {},
        signal = signals.next() => return Err(CliError::Exit(child::exit_code(signal.as_raw()), String::new())),
    };
    let lock = match acquired {
        Ok(lock) => lock,
        Err(error) => {
            let (code, reason) = refusal(client, &key, error).await;
            return Err(CliError::Exit(code, format!("cannot acquire the lock {name}: {reason}")));
        }
    };
    let mut command = child::command(matches);
    command.env("MERIDIAN_FENCE", lock.token().to_string());
    let code = match child::run(command, None, lock.lease(), &mut signals).await? {
        Ending::Exited(code) => code,
        Ending::Lost(reason) => {
            return Err(CliError::Exit(
                LOST,
                format!("lost the lock {name}, so the command was killed: {reason}"),
            ));
        }
    };
    if let Err(error) = lock.unlock().await {
        eprintln!(
            "meridian: warning: {name} stays locked until its lease runs out: {}",
            CliError::from(error)
        );
    }
    if code == 0 { Ok(()) } else { Err(CliError::Exit(code, String::new())) }
}

/// Returns the exit code and the reason for a lock that was not acquired.
async fn refusal(client: &Client, key: &KeyArg, error: Error) -> (u8, String) {
    if error.code() == Some(Code::ConditionFailed) {
        let is_unbound = matches!(timeout(LOOK_TIME, is_unbound(client, key)).await, Ok(Ok(true)));
        return (NOT_ACQUIRED, if is_unbound { UNBOUND } else { HELD }.into());
    }
    (if error.is_temporary() { NOT_ACQUIRED } else { FAILED }, CliError::from(error).to_string())
}

/// Says once that the command waits, if a person reads it. Always says once if the key has no
/// lease, and once if the cluster is not available.
async fn explain_wait(client: &Client, key: &KeyArg, name: &str) -> Infallible {
    sleep(LOOK_TIME).await;
    if io::stderr().is_terminal() {
        eprintln!("meridian: waiting for the lock {name}");
    }
    let mut has_told_outage = false;
    loop {
        match is_unbound(client, key).await {
            Ok(true) => break eprintln!("meridian: waiting for the lock {name}: {UNBOUND}"),
            // A token needs no right to read.
            Err(error) if !error.is_temporary() => break,
            Err(error) if !has_told_outage => {
                eprintln!("meridian: waiting for the cluster: {}", CliError::from(error));
                has_told_outage = true;
            }
            Ok(false) | Err(_) => {}
        }
        sleep(LOOK_INTERVAL).await;
    }
    std::future::pending().await
}

/// True if the key exists and has no lease.
async fn is_unbound(client: &Client, KeyArg { bucket, key }: &KeyArg) -> Result<bool, Error> {
    let first = client.strong(bucket.as_str()).keys().prefix(key.as_bytes()).page_size(1).next().await?;
    Ok(first.is_some_and(|entry| entry.key == key.as_bytes() && entry.lease.is_none()))
}

async fn acquire(client: &Client, key: &KeyArg, matches: &ArgMatches) -> Result<Lock, Error> {
    let lock = client.strong(key.bucket.as_str()).lock(key.key.as_bytes());
    lock.value(one::<String>(matches, "value").unwrap_or_default())
        .ttl(one(matches, "ttl").expect("it has a default"))
        .wait(one(matches, "wait").unwrap_or(Duration::MAX))
        .await
}
