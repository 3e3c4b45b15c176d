//! `meridian watch`: prints the changes of a bucket's keys until it is interrupted.

use super::args::{self, ScopeArg, flag, one};
use super::list::{Entry, ListOutput};
use super::{CliError, Environment, connect};
use clap::builder::{OsStringValueParser, TypedValueParser as _};
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use meridian_api::strong::is_strong;
use std::ffi::OsString;

/// Returns the command-line definition.
pub(super) fn command() -> Command {
    let name = Arg::new("BUCKET")
        .help("Bucket, like users, or bucket and prefix, like users/42/")
        .value_parser(OsStringValueParser::new().try_map(args::scope))
        .required(true);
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
            "A client that was away for too long gets {\"restarted\":true}, and then all keys that exist.\n\
             A collection that is too large for one answer has `page_required` in place of its value.\n\n\
             Examples:\n  \
             meridian watch users --prefix 42/\n  \
             meridian watch users --from-start | jq -r .key",
        )
}

/// Prints the changes.
pub(super) async fn run(matches: &ArgMatches, mut environment: Environment<'_>) -> Result<(), CliError> {
    // A node that restarts does not end the stream.
    let client = connect::patient_client(matches, &environment)?;
    let ScopeArg { bucket, prefix } = args::given_scope(matches)?.expect("clap requires the bucket");
    let mut watch = client.bucket(bucket.as_str()).watch();
    if !prefix.is_empty() {
        watch = watch.prefix(&prefix[..]);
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
