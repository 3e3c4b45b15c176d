//! `meridian backup verify`: reads a whole backup or chain, and checks its lines and checksums.

use super::contents::BackupContents;
use super::merge::{BackupFiles, MergePass, MergedItem, TakeItem};
use super::part::PartItem;
use super::place::{self, BackupPlace};
use super::{choice, key};
use crate::terminal::escape_line;
use crate::transfer::background::progress;
use crate::{CliError, Environment};
use clap::{Arg, ArgAction, ArgMatches, Command};
use indicatif::ProgressBar;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of changed keys that a pass over a chain remembers, at up to 40 bytes each. With
/// more, it leaves some parts for another pass.
const CHANGED_KEYS_MAX: usize = 2_000_000;

/// A backup that was whole when it was read.
pub(super) struct VerifiedBackup {
    pub(super) files: BackupFiles,
    pub(super) contents: BackupContents,
    /// The beginning of the keys that count.
    prefix: Vec<u8>,
    /// The parts that each pass has read.
    passes: Vec<BTreeSet<String>>,
}

/// Returns the command-line definition.
pub(super) fn command() -> Command {
    let json =
        Arg::new("json").long("json").action(ArgAction::SetTrue).help("Print JSON, even on a terminal");
    Command::new("verify")
        .about("Checks that a backup or a chain is complete and undamaged, and shows what it holds")
        .args(place::arguments(
            Arg::new("PLACE").help("Folder of the backup; with --at, the folder of all backups"),
        ))
        .args(choice::arguments())
        .args([key::argument("Key of an encrypted backup"), json])
        .after_help(
            "Examples:\n  meridian backup verify backups/monday\n  meridian backup verify backups --at now",
        )
}

/// Runs the command.
pub(super) async fn run(matches: &ArgMatches, mut environment: Environment<'_>) -> Result<(), CliError> {
    let place = BackupPlace::of(matches)?;
    let name = place.name.clone();
    let read = async {
        VerifiedBackup::of(choice::of(matches, place).await?, Vec::new(), &progress("checked", None)).await
    };
    let backup = read
        .await
        .map_err(|cause| CliError::Failed(escape_line(&format!("cannot verify {name}: {cause}"))))?;
    let BackupFiles { manifest, increments, .. } = &backup.files;
    let last = increments.last().map(|last| (last.number, &last.began[..]));
    manifest.print(&backup.contents, last, environment.format(matches), &mut environment)
}

impl VerifiedBackup {
    /// Reads all files in a folder.
    ///
    /// # Errors
    /// Names the files that are missing or damaged.
    pub(super) async fn read(place: BackupPlace) -> Result<VerifiedBackup, String> {
        VerifiedBackup::of(BackupFiles::open(place).await?, Vec::new(), &progress("checked", None)).await
    }

    /// Reads some files, and counts the keys that begin with `prefix`.
    pub(super) async fn of(
        files: BackupFiles,
        prefix: Vec<u8>,
        bar: &ProgressBar,
    ) -> Result<VerifiedBackup, String> {
        VerifiedBackup::in_passes(files, prefix, bar, CHANGED_KEYS_MAX).await
    }

    pub(super) async fn in_passes(
        files: BackupFiles,
        prefix: Vec<u8>,
        bar: &ProgressBar,
        keys_max: usize,
    ) -> Result<VerifiedBackup, String> {
        let (mut contents, mut passes) = (BackupContents::default(), Vec::new());
        let mut left = BTreeSet::from_iter(files.manifest.parts.iter().cloned());
        while !left.is_empty() {
            let mut sums =
                BTreeMap::from_iter(left.iter().map(|part| (part.clone(), BackupContents::default())));
            let mut count = async |MergedItem { part, file, item, .. }: MergedItem<'_>| {
                bar.inc(u64::from(matches!(item, PartItem::Record(_))));
                if has_prefix(&item, &prefix) {
                    sums.get_mut(part).expect("the pass has only these parts").count(part, file, item);
                }
                Ok(())
            };
            let mut pass = MergePass::new(&files, &left, keys_max);
            let read = pass.run(&mut count).await?;
            read.iter().filter_map(|part| sums.remove(part)).for_each(|part| contents.add(part));
            contents.bytes += pass.full_bytes + if passes.is_empty() { pass.increment_bytes } else { 0 };
            left = &left - &read;
            passes.push(read);
        }
        Ok(VerifiedBackup { files, contents, prefix, passes })
    }

    /// Passes on the items of some parts, or of all. Each file is checked again after its items.
    pub(super) async fn read_items(
        &self,
        only: Option<&BTreeSet<String>>,
        mut take: impl TakeItem,
    ) -> Result<(), String> {
        let mut filter = async |next: MergedItem<'_>| {
            if has_prefix(&next.item, &self.prefix) { take(next).await } else { Ok(()) }
        };
        for parts in &self.passes {
            let parts = only.map_or_else(|| parts.clone(), |only| parts & only);
            if !parts.is_empty() {
                MergePass::new(&self.files, &parts, usize::MAX).run(&mut filter).await?;
            }
        }
        Ok(())
    }
}

fn has_prefix(item: &PartItem, prefix: &[u8]) -> bool {
    item.record().is_none_or(|record| record.key.as_bytes().starts_with(prefix))
}
