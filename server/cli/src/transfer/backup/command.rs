//! `meridian backup`: its options, and the choice between one backup and a series.

use super::place::{self, BackupPlace};
use super::save::{self, level_argument};
use super::{key, list, series, verify};
use crate::{CliError, Environment, admin, placements};
use clap::{Arg, ArgAction, ArgMatches, Command};

/// Returns the command-line definition.
pub(crate) fn command() -> Command {
    let without_tokens = Arg::new("without-tokens").long("without-tokens").action(ArgAction::SetTrue);
    let command = Command::new("backup")
        .about("Saves everything that a cluster stores, while it serves")
        .args(place::arguments(
            Arg::new("PLACE").long("to").help(
                "New or empty folder for the backup; with --every, --full-every or --keep, the folder of all backups",
            ),
        ))
        .arg(level_argument("Nodes whose writes the backup must have; all needs every data node to be up"))
        .arg(without_tokens.help("Leave out the access tokens, which only an administrator may read"))
        .arg(
            Arg::new("compress")
                .long("compress")
                .action(ArgAction::SetTrue)
                .help("Compress the files with Zstandard"),
        )
        .arg(key::argument("Encrypt the files with this key, from `meridian backup keygen` or age-keygen"))
        .arg(Arg::new("s3-kms-key").long("s3-kms-key").value_name("ID").help("Let S3 encrypt the files with this key of its KMS"))
        .arg(placements::argument("Save only the buckets of this placement, at a node in its regions"))
        .arg(
            Arg::new("without-placements")
                .long("without-placements")
                .action(ArgAction::SetTrue)
                .conflicts_with("placement")
                .help("Save everything but the buckets in placements"),
        )
        .args(series::arguments())
        .subcommands([verify::command(), list::command(), key::command()])
        .subcommand_negates_reqs(true)
        .args_conflicts_with_subcommands(true);
    admin::with_arguments(command).after_help(
        "Examples:\n  \
         meridian backup --to backups/monday\n  \
         meridian backup --to s3://shop-backups/meridian/monday\n  \
         meridian backup --to backups --every 1h --keep 24 --compress\n  \
         meridian backup --to backups --every 1m --full-every 24h --keep 7 --key-file backup.key\n  \
         meridian backup list backups\n  \
         meridian backup verify backups/monday\n\n\
         S3 takes AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL.",
    )
}

/// Runs the command.
pub(crate) async fn run(matches: &ArgMatches, mut environment: Environment<'_>) -> Result<(), CliError> {
    match matches.subcommand() {
        Some(("verify", matches)) => verify::run(matches, environment).await,
        Some(("keygen", matches)) => key::run(matches, environment),
        Some((_, matches)) => list::run(matches, environment).await,
        None if ["every", "full-every", "keep"].iter().any(|option| matches.contains_id(option)) => {
            series::run(matches, environment).await
        }
        None => {
            let place = BackupPlace::of(matches)?;
            let manifest = save::describe(matches, &environment, &place, false).await?;
            let saved = save::save(matches, &environment, &place, &manifest).await?;
            manifest.print(&saved.contents, None, environment.format(matches), &mut environment)
        }
    }
}
