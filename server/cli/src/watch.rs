//! `meridian watch`: prints the changes of a bucket's keys until it is interrupted.

use super::args::{bucket, flag, one};
use super::list::{Entry, ListOutput};
use super::{CliError, Environment, connect};
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use meridian_api::strong::is_strong;
use meridian_core::base::name::Bucket;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

/// Returns the command-line definition.
pub(super) fn command() -> Command {
    let name = Arg::new("BUCKET").help("Name of the bucket, like users").value_parser(bucket).required(true);
    let prefix = Arg::new("prefix").long("prefix").value_name("KEY").allow_hyphen_values(true);
    let start = Arg::new("start").long("from-start").action(ArgAction::SetTrue);
    let since = Arg::new("since").long("since").value_name("REVISION").value_parser(value_parser!(u64));
    connect::with_arguments(Command::new("watch").about("Prints the changes of a bucket's keys").arg(name))
        .args([
            prefix.help("Print only keys that start with KEY").value_parser(value_parser!(OsString)),
            start.help("Print all keys that exist first"),
            since.help("Begin after this revision of a strong bucket").conflicts_with("start"),
        ])
        .after_help(
            "A client that was away for too long gets {\"restarted\":true}, and then all keys that exist.\n\n\
             Examples:\n  \
             meridian watch users --prefix 42/\n  \
             meridian watch users --from-start | jq -r .key",
        )
}

/// Prints the changes.
pub(super) async fn run(matches: &ArgMatches, mut environment: Environment<'_>) -> Result<(), CliError> {
    // A node that restarts does not end the stream.
    let client = connect::patient_client(matches, &environment)?;
    let bucket = one::<Bucket>(matches, "BUCKET").expect("clap requires the bucket");
    let mut watch = client.bucket(bucket.as_str()).watch();
    if let Some(prefix) = one::<OsString>(matches, "prefix") {
        watch = watch.prefix(prefix.as_bytes());
    }
    if flag(matches, "start") {
        watch = watch.from_start();
    }
    if let Some(revision) = one(matches, "since") {
        if !is_strong(bucket.as_str()) {
            return Err(CliError::Usage("--since needs a strong bucket: others have no revisions".into()));
        }
        watch = watch.after(revision);
    }
    let mut output = ListOutput::new(environment.format(matches), &bucket, true);
    loop {
        let change = watch.next_as_given().await.map_err(|error| match watch.resume_revision() {
            Some(revision) => {
                CliError::Failed(format!("{}. Resume with --since {revision}", CliError::from(error)))
            }
            None => error.into(),
        })?;
        let text = match (change, &mut output) {
            (Some(change), output) => {
                output.page(&[Entry::of_key(&change).map_err(|_| CliError::unexpected_response())?])
            }
            (None, ListOutput::Json) => "{\"restarted\":true}\n".into(),
            (None, ListOutput::Table(_)) => "missed some changes: all keys that exist follow\n".into(),
        };
        if !environment.write(text)? {
            return Ok(());
        }
    }
}
