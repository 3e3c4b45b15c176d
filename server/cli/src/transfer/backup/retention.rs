//! `meridian backup --keep`: the clean-up after a new backup of a series.
//!
//! A later backup is not always a better one: its node may have been cut off, or the cluster may
//! have lost data. So an old backup is deleted only if the later ones replace it. A chain counts
//! as one backup, which has all that any of its increments has.

use super::increment::CheckedIncrement;
use super::list::{self, ListedFolder};
use super::manifest::{CHECKSUMS, MANIFEST, Manifest, SEAL};
use super::place::{BackupPlace, reason};
use super::save::DELETES_AT_ONCE;
use super::summary::{BackupSource, BackupSummary, SUMMARY};
use super::verify::VerifiedBackup;
use crate::CliError;
use crate::terminal::escape_line;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use meridian_api::backup::TOKENS_PART;
use std::collections::BTreeSet;
use std::io;

/// A backup is kept if it has this many times the bytes of the new one: data may have been lost.
const SHRINKAGE_MAX: u64 = 10;

/// The verified backup that a series has just made.
pub(super) struct NewestBackup {
    pub(super) manifest: Manifest,
    pub(super) source: BackupSource,
}

/// The backups that stay, and are later than the one that is judged next.
struct LaterBackups<'a> {
    newest: &'a NewestBackup,
    /// The summary and the size of the newest.
    summary: BackupSummary,
    bytes: u64,
    /// The buckets of those whose summaries were read.
    buckets: BTreeSet<String>,
    /// The others. They are read only if a bucket is missing, because that may take long.
    unread: Vec<&'a ListedFolder>,
}

/// Deletes the backups beyond the newest `keep`, and warns of those that it spares. It can be
/// repeated.
///
/// # Errors
/// The series cannot be listed, or a backup cannot be deleted. The others are deleted all the same.
pub(super) async fn clean_up(root: &BackupPlace, newest: &NewestBackup, keep: u32) -> Result<(), CliError> {
    let failed = |what: &str, place: &BackupPlace, cause: &str| {
        CliError::Failed(escape_line(&format!("cannot {what} {}: {cause}", place.name)))
    };
    let own = ListedFolder::read(String::new(), root.inner(&newest.manifest.folder())).await;
    own.complete().map_err(|cause| failed("read", &own.place, &cause))?;
    let summary = summary_of(&own).await.map_err(|cause| failed("read", &own.place, &cause))?;
    let mut older = members(root, &newest.manifest).await?;
    older.retain(|other| other.manifest.as_ref().is_ok_and(|other| other.began < newest.manifest.began));
    let buckets = summary.live_buckets().cloned().collect();
    let mut later = LaterBackups { newest, summary, bytes: own.saved_bytes(), buckets, unread: Vec::new() };
    let (mut kept, mut result) = (1, Ok(()));
    for old in older.iter().rev() {
        let manifest = old.manifest.as_ref().expect("a member of the series has a manifest");
        if kept >= keep {
            let Err(cause) = later.check_replace(old, manifest).await else {
                let deleted = delete_chain(old, manifest).await;
                result = result.and(deleted.map_err(|error| failed("delete", &old.place, &reason(&error))));
                continue;
            };
            eprintln!(
                "meridian: warning: {}",
                escape_line(&format!("{} is not deleted: {cause}", old.place.name))
            );
        }
        // A backup that has lost a file cannot be restored, so it replaces no other.
        if old.complete().is_ok() {
            kept += 1;
            later.unread.push(old);
        }
    }
    result
}

impl LaterBackups<'_> {
    /// Checks that these backups replace an older one. The error tells why it must stay.
    async fn check_replace(&mut self, old: &ListedFolder, manifest: &Manifest) -> Result<(), String> {
        if self.newest.source == BackupSource::Ahead {
            return Err("the new one is of a node that is cut off, and whose clock is ahead".into());
        }
        let has_part = |manifest: &Manifest, name: &str| manifest.parts.iter().any(|part| part == name);
        if has_part(manifest, TOKENS_PART) && !has_part(&self.newest.manifest, TOKENS_PART) {
            return Err("it has the tokens, which the new one lacks".into());
        }
        let factor = if self.summary.has_keys() { SHRINKAGE_MAX } else { 1 };
        if old.saved_bytes() > self.bytes.saturating_mul(factor) {
            return Err("the new one is empty or far smaller, so the cluster may have lost data".into());
        }
        let summary = summary_of(old).await?;
        for part in &manifest.parts {
            match self.summary.includes(&summary, part) {
                Some(false) => return Err(format!("its part {part} has writes that the new one lacks")),
                None if self.newest.source != BackupSource::Current => {
                    return Err(
                        "the new one may be stale, and an earlier release has made or served one of the two"
                            .into(),
                    );
                }
                _ => {}
            }
        }
        for bucket in summary.live_buckets() {
            if !self.has_bucket(bucket).await? {
                return Err(format!("it is the last backup with keys of the bucket `{bucket}`"));
            }
        }
        Ok(())
    }

    async fn has_bucket(&mut self, bucket: &str) -> Result<bool, String> {
        while !self.buckets.contains(bucket) {
            let Some(folder) = self.unread.pop() else { return Ok(false) };
            let summary =
                summary_of(folder).await.map_err(|cause| format!("{}: {cause}", folder.place.name))?;
            self.buckets.extend(summary.live_buckets().cloned());
        }
        Ok(true)
    }
}

/// Returns the summary of a backup. One of an earlier release has no such file, and is read whole.
async fn summary_of(folder: &ListedFolder) -> Result<BackupSummary, String> {
    if let Some(last) = folder.increments.last() {
        return CheckedIncrement::read(&folder.place, &last.file).await?.summary();
    }
    match BackupSummary::read(&folder.place).await? {
        Some(summary) => Ok(summary),
        // An earlier clean-up may have deleted half of it.
        None if folder.missing.is_some() => Ok(BackupSummary::default()),
        None => {
            let (mut place, mut summary) = (folder.place.reopened(), BackupSummary::default());
            place.key.take_if(|_| folder.manifest.as_ref().is_ok_and(|manifest| !manifest.is_encrypted()));
            summary.add(&VerifiedBackup::read(place).await?.contents, Vec::new(), BackupSource::Current);
            Ok(summary)
        }
    }
}

/// Returns the backups in the series of a manifest, oldest first.
pub(super) async fn members(root: &BackupPlace, of: &Manifest) -> Result<Vec<ListedFolder>, CliError> {
    let mut folders = list::folders(root).await?;
    folders.retain(|folder| {
        folder.manifest.as_ref().is_ok_and(|it| it.series == of.series && it.folder() == folder.name)
    });
    Ok(folders)
}

/// Deletes a backup with its increments. Those go first, so that the rest can still be restored.
async fn delete_chain(folder: &ListedFolder, manifest: &Manifest) -> io::Result<()> {
    let files = folder.increments.iter().rev().map(|name| &name.file).chain(&folder.hidden);
    stream::iter(files)
        .map(|file| folder.place.delete(file))
        .buffered(DELETES_AT_ONCE)
        .try_collect::<()>()
        .await?;
    delete(&folder.place, manifest).await
}

/// Deletes the files of a full backup. Its description goes last, so that the next run ends the
/// job.
pub(super) async fn delete(place: &BackupPlace, manifest: &Manifest) -> io::Result<()> {
    let parts = stream::iter(&manifest.parts).map(async |part| place.delete(&manifest.file_of(part)).await);
    parts.buffer_unordered(DELETES_AT_ONCE).try_collect::<()>().await?;
    for file in manifest.is_encrypted().then_some(SEAL).into_iter().chain([SUMMARY, CHECKSUMS, MANIFEST]) {
        place.delete(file).await?;
    }
    place.delete_if_empty()
}
