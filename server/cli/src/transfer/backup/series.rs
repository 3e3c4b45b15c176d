//! `meridian backup --every` and `--keep`: backups in folders that are named after their times.
//!
//! Each new backup is read back before an old one is deleted. A folder belongs to the series if it
//! has a complete backup that a series of the same cluster has made, under its first name.
//!
//! Nothing that fails after a backup is verified makes it count as failed. It would be repeated,
//! and the repetitions would replace the older backups.

use super::chain::{self, OpenChain};
use super::list::ListedFolder;
use super::manifest::Manifest;
use super::place::{BackupPlace, reason};
use super::retention::{self, NewestBackup, members};
use super::verify::VerifiedBackup;
use super::{moment, save};
use crate::args::one;
use crate::signals::until_signal;
use crate::terminal::escape_line;
use crate::transfer::background::unless_interrupted;
use crate::{CliError, Environment, admin};
use clap::{Arg, ArgMatches, value_parser};
use futures_util::FutureExt as _;
use meridian_api::backup::LAST_BACKUP;
use meridian_api::input;
use meridian_api::kv::with_parameter;
use meridian_client::{Code, Method, Request};
use std::future::pending;
use std::pin::pin;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// The range of `--every`.
const EVERY_MIN: Duration = Duration::from_secs(1);
const EVERY_MAX: Duration = Duration::from_secs(366 * 86_400);
/// The interval that the alert assumes for `--keep` without `--every`.
const EVERY_ASSUMED: Duration = Duration::from_secs(86_400);
/// The least interval that the alert assumes for a chain. No increment is made during a full
/// backup.
const CHAIN_EVERY_MIN: Duration = Duration::from_secs(1_800);
/// The pauses after failed backups or clean-ups. Each is twice the one before, and at most the
/// interval.
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(600);

const NOT_CLEANED: &str = "the backup is complete, but old ones remain";

/// Returns the options of a series.
pub(super) fn arguments() -> [Arg; 3] {
    let interval = |text: &str| {
        let time = input::duration(text, None).ok().filter(|time| (EVERY_MIN..=EVERY_MAX).contains(time));
        time.ok_or("expected a time from 1s to 366d with a unit, like 1h")
    };
    let every = Arg::new("every").long("every").value_name("TIME").value_parser(interval);
    let full_every = Arg::new("full-every").long("full-every").value_name("TIME").value_parser(interval);
    let keep = Arg::new("keep").long("keep").value_name("N").value_parser(value_parser!(u32).range(1..));
    [
        every.help("Keep running, and make a verified backup in a new subfolder this often"),
        full_every.help("Make a full backup only this often, and in between add the changes to its chain"),
        keep.help(
            "Make a verified backup in a new subfolder, and then delete all such backups or chains but the newest N",
        ),
    ]
}

/// Runs the command.
pub(super) async fn run(matches: &ArgMatches, mut environment: Environment<'_>) -> Result<(), CliError> {
    let Some(every) = one::<Duration>(matches, "every") else {
        let Some(newest) = add(matches, &mut environment).await? else { return Ok(()) };
        // Schedulers repeat a command that fails.
        if let Err(error) = clean_up(matches, &newest).await {
            eprintln!("meridian: warning: {NOT_CLEANED}: {error}. The next run tries again");
        }
        return Ok(());
    };
    // A start must not make a backup: a process that restarts often would replace all of them.
    let root = BackupPlace::of(matches)?;
    let next = save::describe(matches, &environment, &root, true).await?;
    if next.chain.is_some() {
        chain::check_cluster(matches, &environment, &next).await?;
    }
    let age_of = |folder: &ListedFolder| {
        let full = &folder.complete().ok()?.began;
        moment::age(folder.increments.last().map_or(full, |last| &last.began))
    };
    let age = members(&root, &next).await?.iter().filter_map(age_of).min();
    report(matches, &environment, age).await?;
    let mut due = Instant::now() + age.map_or(Duration::ZERO, |age| every.saturating_sub(age));
    let (mut wake, mut pause) = (due, PAUSE_MIN);
    // The full backup whose clean-up is still to do.
    let mut newest = None;
    let mut stop = pin!(until_signal::<()>(pending()));
    loop {
        tokio::select! {
            biased;
            stopped = &mut stop => {
                return stopped.map(drop).map_err(|error| CliError::Failed(format!("cannot handle signals: {error}")));
            }
            () = sleep_until(wake) => {}
        }
        if wake >= due {
            let began = Instant::now();
            match add(matches, &mut environment).await {
                Ok(added) => (newest, due, pause) = (added.or(newest), began + every, PAUSE_MIN),
                Err(error) if (&mut stop).now_or_never().is_some() => return Err(error),
                Err(error) => {
                    eprintln!("meridian: {error}. The next attempt is in {} s", pause.min(every).as_secs());
                    (wake, pause) = (Instant::now() + pause.min(every), PAUSE_MAX.min(2 * pause));
                    continue;
                }
            }
        }
        wake = due;
        let Some(full) = &newest else { continue };
        match clean_up(matches, full).await {
            Ok(()) => newest = None,
            Err(error) => {
                eprintln!("meridian: warning: {NOT_CLEANED}: {error}. Only the clean-up is repeated");
                (wake, pause) = (due.min(Instant::now() + pause), PAUSE_MAX.min(2 * pause));
            }
        }
    }
}

/// Deletes the backups that `--keep` does not keep.
async fn clean_up(matches: &ArgMatches, newest: &NewestBackup) -> Result<(), CliError> {
    let Some(keep) = one::<u32>(matches, "keep") else { return Ok(()) };
    unless_interrupted(retention::clean_up(&BackupPlace::of(matches)?, newest, keep)).await
}

/// Makes and verifies a backup. Returns it if it is a full one.
async fn add(
    matches: &ArgMatches,
    environment: &mut Environment<'_>,
) -> Result<Option<NewestBackup>, CliError> {
    let root = BackupPlace::of(matches)?;
    let mut manifest = save::describe(matches, environment, &root, true).await?;
    let chain = match one(matches, "full-every") {
        Some(age_max) => OpenChain::find(&root, &manifest, age_max).await?,
        None => None,
    };
    // The last backup may have begun within the same second, and a time must name only one.
    let is_taken = match &chain {
        Some(chain) => chain.began == manifest.began,
        None => root.inner(&manifest.folder()).list().await.is_ok_and(|(_, files)| !files.is_empty()),
    };
    if is_taken {
        sleep(EVERY_MIN.saturating_sub(moment::age(&manifest.began).unwrap_or_default())).await;
        manifest = save::describe(matches, environment, &root, true).await?;
    }
    let added = match chain.filter(|chain| chain.manifest.is_continued_by(&manifest)) {
        Some(chain) => chain.add(matches, environment, &manifest).await.map(|()| None)?,
        None => Some(add_full(matches, environment, &root, manifest).await?),
    };
    if let Err(error) = report(matches, environment, Some(Duration::ZERO)).await {
        eprintln!("meridian: warning: cannot tell the node's metrics of the backup: {error}");
    }
    Ok(added)
}

async fn add_full(
    matches: &ArgMatches,
    environment: &mut Environment<'_>,
    root: &BackupPlace,
    manifest: Manifest,
) -> Result<NewestBackup, CliError> {
    if manifest.chain.is_some() {
        chain::check_cluster(matches, environment, &manifest).await?;
    }
    let place = root.inner(&manifest.folder());
    let saved = match save::save(matches, environment, &place, &manifest).await {
        Ok(saved) => saved,
        Err(error) => {
            return Err(match place.delete_if_empty() {
                Ok(()) => error,
                Err(left) => CliError::Failed(format!("{error}. The folder cannot be deleted: {left}")),
            });
        }
    };
    let verified = unless_interrupted(async {
        let cause = match VerifiedBackup::read(place.reopened()).await {
            Ok(verified) => return Ok(verified),
            Err(cause) => cause,
        };
        // It would count as one of those that are kept.
        let end = retention::delete(&place, &manifest)
            .await
            .map_or_else(|error| format!("cannot be deleted: {}", reason(&error)), |()| "was deleted".into());
        Err(CliError::Failed(escape_line(&format!("cannot verify {}: {cause}. It {end}", place.name))))
    })
    .await?;
    if let Err(error) = manifest.print(&verified.contents, None, environment.format(matches), environment) {
        eprintln!("meridian: warning: the backup is complete, but cannot be shown: {error}");
    }
    Ok(NewestBackup { manifest, source: saved.source })
}

/// Tells a node the interval and the age of the newest backup, for its metrics.
async fn report(
    matches: &ArgMatches,
    environment: &Environment<'_>,
    age: Option<Duration>,
) -> Result<(), CliError> {
    let every = one::<Duration>(matches, "every").unwrap_or(EVERY_ASSUMED);
    let every = if matches.contains_id("full-every") { every.max(CHAIN_EVERY_MIN) } else { every };
    let age = age.map(|age| format!("&age={}s", age.as_secs())).unwrap_or_default();
    let path = format!("{LAST_BACKUP}?every={}s{age}", every.as_secs());
    // One folder may have a series for each placement, and each has its own alert.
    let placement = matches.get_one::<String>("placement").map(|name| format!("@{name}")).unwrap_or_default();
    let place = BackupPlace::of(matches)?.name + &placement;
    let request = Request::new(Method::PUT, with_parameter(&path, "place", &place));
    let client = admin::access(matches, environment).await?.client(matches, environment)?;
    match client.send(request.repeatable(true)).await {
        Err(error) if error.code() == Some(Code::PathNotFound) => {
            eprintln!(
                "meridian: warning: the node runs an earlier release, so no alert will tell of missing backups"
            );
            Ok(())
        }
        sent => Ok(sent.map(drop)?),
    }
}
