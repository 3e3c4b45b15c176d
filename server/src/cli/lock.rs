//! `meridian lock`: runs a command while it holds a lock.

use super::args::{self, KeyArg, one};
use super::child::{self, Ending, Signals};
use super::terminal::escape_bytes;
use super::{CliError, Environment, connect};
use clap::{Arg, ArgMatches, Command, value_parser};
use meridian_client::{Client, Code, Lock};
use std::time::Duration;

/// Exit code if the lock was not acquired. It is `EX_TEMPFAIL` of `sysexits.h`.
const NOT_ACQUIRED: u8 = 75;
/// Exit code if the lock was lost while the command ran.
const LOST: u8 = 76;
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
        wait.help("Maximum time to wait for another holder; 0 tries once [default: no limit]"),
        child::argument(),
    ]);
    connect::with_arguments(lock).after_help(
        "The command gets the fencing token in MERIDIAN_FENCE, and SIGINT and SIGTERM are passed on to it.\n\
         The exit code is that of the command. It is 75 if the lock was not acquired, and 76 if the lock\n\
         was lost: then the command's process group is killed.\n\n\
         Examples:\n  \
         meridian lock strong.app/cron --wait 0 -- ./backup.sh\n  \
         meridian lock strong.app/leader --value n1 -- ./scheduler\n  \
         meridian lock strong.app/web/1 --value 10.0.0.7:80 -- ./server",
    )
}

/// Acquires the lock, runs the command, and unlocks.
pub(super) async fn run(matches: &ArgMatches, environment: Environment<'_>) -> Result<(), CliError> {
    let client = connect::patient_client(matches, &environment)?;
    let result = hold(&client, matches).await;
    end_leases(&client).await;
    result
}

/// Waits for a short time until the leases of dropped guards are ended.
pub(super) async fn end_leases(client: &Client) {
    if tokio::time::timeout(ENDING_TIME_MAX, client.leases_ended()).await.is_err() {
        eprintln!("meridian: warning: cannot end the lease: it runs out by itself");
    }
}

async fn hold(client: &Client, matches: &ArgMatches) -> Result<(), CliError> {
    let key = one::<KeyArg>(matches, "KEY").expect("clap requires it");
    let name = format!("{}/{}", key.bucket.as_str(), escape_bytes(key.key.as_bytes()));
    let mut signals = Signals::catch()?;
    let lock = tokio::select! {
        lock = acquire(client, &key, matches) => lock.map_err(|error| {
            let is_held = error.code() == Some(Code::ConditionFailed);
            let reason = if is_held { "it is held by another".into() } else { CliError::from(error).to_string() };
            CliError::Exit(NOT_ACQUIRED, format!("cannot acquire the lock {name}: {reason}"))
        })?,
        signal = signals.next() => return Err(CliError::Exit(child::exit_code(signal.as_raw()), String::new())),
    };
    let mut command = child::command(matches);
    command.env("MERIDIAN_FENCE", lock.token().to_string());
    let Ending::Exited(code) = child::run(command, None, lock.lease(), &mut signals).await? else {
        let reason = "its lease has ended or was not renewed in time, so the command was killed";
        return Err(CliError::Exit(LOST, format!("lost the lock {name}: {reason}")));
    };
    if let Err(error) = lock.unlock().await {
        eprintln!(
            "meridian: warning: {name} stays locked until its lease runs out: {}",
            CliError::from(error)
        );
    }
    if code == 0 { Ok(()) } else { Err(CliError::Exit(code, String::new())) }
}

async fn acquire(
    client: &Client,
    key: &KeyArg,
    matches: &ArgMatches,
) -> Result<Lock, meridian_client::Error> {
    let lock = client.strong(key.bucket.as_str()).lock(key.key.as_bytes());
    lock.value(one::<String>(matches, "value").unwrap_or_default())
        .ttl(one(matches, "ttl").expect("it has a default"))
        .wait(one(matches, "wait").unwrap_or(Duration::MAX))
        .await
}
