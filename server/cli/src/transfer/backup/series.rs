//! `meridian backup --every` and `--keep`: backups in folders that are named after their times.
//!
//! Each new backup is read back before an old one is deleted. A folder belongs to the series if it
//! has a complete backup that a series of the same cluster has made, under its first name.

use super::list::{self, ListedFolder};
use super::manifest::{CHECKSUMS, MANIFEST, Manifest};
use super::place::{BackupPlace, reason};
use super::save::{self, DELETES_AT_ONCE};
use super::verify::VerifiedBackup;
use crate::args::one;
use crate::signals::until_signal;
use crate::terminal::escape_line;
use crate::transfer::background::unless_interrupted;
use crate::{CliError, Environment, admin};
use clap::{Arg, ArgMatches, value_parser};
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use meridian_api::backup::{LAST_BACKUP, TOKENS_PART};
use meridian_api::input;
use meridian_api::kv::with_parameter;
use meridian_client::{Code, Method, Request};
use std::future::pending;
use std::io;
use std::pin::pin;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The range of `--every`.
const EVERY_MIN: Duration = Duration::from_secs(1);
const EVERY_MAX: Duration = Duration::from_secs(366 * 86_400);
/// The interval that the alert assumes for `--keep` without `--every`.
const EVERY_ASSUMED: Duration = Duration::from_secs(86_400);
/// The pauses after failed backups. Each is twice the one before, and at most the interval.
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// A backup is kept if it has this many times the bytes of the new one: data may have been lost.
const SHRINKAGE_MAX: u64 = 10;

/// Returns the options of a series.
pub(super) fn arguments() -> [Arg; 2] {
    let interval = |text: &str| {
        let time = input::duration(text, None).ok().filter(|time| (EVERY_MIN..=EVERY_MAX).contains(time));
        time.ok_or("expected a time from 1s to 366d with a unit, like 1h")
    };
    let every = Arg::new("every").long("every").value_name("TIME").value_parser(interval);
    let keep = Arg::new("keep").long("keep").value_name("N").value_parser(value_parser!(u32).range(1..));
    [
        every.help("Keep running, and make a verified backup in a new subfolder this often"),
        keep.help(
            "Make a verified backup in a new subfolder, and then delete all such backups but the newest N",
        ),
    ]
}

/// Runs the command.
pub(super) async fn run(matches: &ArgMatches, mut environment: Environment<'_>) -> Result<(), CliError> {
    let Some(every) = one::<Duration>(matches, "every") else { return add(matches, &mut environment).await };
    // A start must not make a backup: a process that restarts often would replace all of them.
    let root = BackupPlace::of(matches)?;
    let next = save::describe(matches, &environment, true).await?;
    let age = members(&root, &next).await?.iter().filter_map(|it| it.complete().ok()?.age()).min();
    report(matches, &environment, age).await?;
    let mut wait = age.map_or(Duration::ZERO, |age| every.saturating_sub(age));
    let mut pause = PAUSE_MIN;
    let mut stop = pin!(until_signal::<()>(pending()));
    loop {
        tokio::select! {
            biased;
            stopped = &mut stop => {
                return stopped.map(drop).map_err(|error| CliError::Failed(format!("cannot handle signals: {error}")));
            }
            () = sleep(wait) => {}
        }
        let began = Instant::now();
        (wait, pause) = match add(matches, &mut environment).await {
            Ok(()) => (every.saturating_sub(began.elapsed()), PAUSE_MIN),
            Err(error) if (&mut stop).now_or_never().is_some() => return Err(error),
            Err(error) => {
                eprintln!("meridian: {error}. The next attempt is in {} s", pause.min(every).as_secs());
                (pause.min(every), PAUSE_MAX.min(2 * pause))
            }
        };
    }
}

/// Makes and verifies a backup, and deletes those that are no longer kept.
async fn add(matches: &ArgMatches, environment: &mut Environment<'_>) -> Result<(), CliError> {
    let root = BackupPlace::of(matches)?;
    let mut manifest = save::describe(matches, environment, true).await?;
    // The last backup may have begun within the same second.
    if root.inner(&manifest.folder()).list().await.is_ok_and(|(_, files)| !files.is_empty()) {
        sleep(EVERY_MIN).await;
        manifest = save::describe(matches, environment, true).await?;
    }
    let place = root.inner(&manifest.folder());
    let failed = |what: &str, place: &BackupPlace, cause: &str| {
        CliError::Failed(escape_line(&format!("cannot {what} {}: {cause}", place.name)))
    };
    if let Err(error) = save::save(matches, environment, &place, &manifest).await {
        return Err(match place.delete_if_empty() {
            Ok(()) => error,
            Err(left) => CliError::Failed(format!("{error}. The folder cannot be deleted: {left}")),
        });
    }
    unless_interrupted(async {
        let verified = match VerifiedBackup::read(root.inner(&manifest.folder())).await {
            Ok(verified) => verified,
            // It would count as one of those that are kept.
            Err(cause) => {
                let deleted = delete(&place, &manifest).await;
                let end = deleted.map_or_else(
                    |error| format!("cannot be deleted: {}", reason(&error)),
                    |()| "was deleted".into(),
                );
                return Err(failed("verify", &place, &format!("{cause}. It {end}")));
            }
        };
        manifest.print(&verified.contents, environment.format(matches), environment)?;
        if let Err(error) = report(matches, environment, Some(Duration::ZERO)).await {
            eprintln!("meridian: warning: cannot tell the node's metrics of the backup: {error}");
        }
        let Some(keep) = one::<u32>(matches, "keep") else { return Ok(()) };
        let mut older = members(&root, &manifest).await?;
        let bytes = ListedFolder::read(String::new(), root.inner(&manifest.folder())).await.bytes;
        older.retain(|other| other.manifest.as_ref().is_ok_and(|other| other.began < manifest.began));
        // A backup that has lost a file is not one of those that are kept.
        for _ in 1..keep {
            older.truncate(older.iter().rposition(|other| other.missing.is_none()).unwrap_or(0));
        }
        let has_keys = verified.contents.buckets.values().any(|saved| saved.keys > 0);
        for ListedFolder { place, manifest: old, bytes: old_bytes, .. } in &older {
            let old = old.as_ref().expect("a member of the series has a manifest");
            let has_tokens = |manifest: &Manifest| manifest.parts.iter().any(|part| part == TOKENS_PART);
            let cause = if has_tokens(old) && !has_tokens(&manifest) {
                "it has the tokens, which the new one lacks"
            } else if *old_bytes > if has_keys { bytes.saturating_mul(SHRINKAGE_MAX) } else { bytes } {
                "the new one is empty or far smaller, so the cluster may have lost data"
            } else {
                delete(place, old).await.map_err(|error| failed("delete", place, &reason(&error)))?;
                continue;
            };
            eprintln!("meridian: warning: {} is not deleted: {cause}", escape_line(&place.name));
        }
        Ok(())
    })
    .await
}

/// Returns the backups in the series of a manifest, oldest first.
async fn members(root: &BackupPlace, of: &Manifest) -> Result<Vec<ListedFolder>, CliError> {
    let mut folders = list::folders(root).await?;
    folders.retain(|folder| {
        folder.manifest.as_ref().is_ok_and(|it| it.series == of.series && it.folder() == folder.name)
    });
    Ok(folders)
}

/// Deletes the files of a backup. Its description goes last, so that the next run ends the job.
async fn delete(place: &BackupPlace, manifest: &Manifest) -> io::Result<()> {
    let parts = stream::iter(&manifest.parts).map(async |part| place.delete(&manifest.file_of(part)).await);
    parts.buffer_unordered(DELETES_AT_ONCE).try_collect::<()>().await?;
    place.delete(CHECKSUMS).await?;
    place.delete(MANIFEST).await?;
    place.delete_if_empty()
}

/// Tells a node the interval and the age of the newest backup, for its metrics.
async fn report(
    matches: &ArgMatches,
    environment: &Environment<'_>,
    age: Option<Duration>,
) -> Result<(), CliError> {
    let every = one::<Duration>(matches, "every").unwrap_or(EVERY_ASSUMED);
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
