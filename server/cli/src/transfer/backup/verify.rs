//! `meridian backup verify`: reads a whole backup, and checks its lines and checksums.

use super::compression::Unpacker;
use super::contents::BackupContents;
use super::manifest::{Checksums, Manifest, check_sum};
use super::part::{PartItem, PartParser, hexadecimal};
use super::place::{self, BackupPlace};
use crate::terminal::escape_line;
use crate::transfer::background::progress;
use crate::{CliError, Environment};
use clap::{Arg, ArgAction, ArgMatches, Command};
use ring::digest::{Context, SHA256};
use std::io::ErrorKind;

/// Number of bad files after which the others are not read.
const FAULTS_MAX: usize = 5;

/// A backup that was whole when it was read.
pub(super) struct VerifiedBackup {
    pub(super) place: BackupPlace,
    pub(super) manifest: Manifest,
    pub(super) contents: BackupContents,
    sums: Checksums,
}

/// Returns the command-line definition.
pub(super) fn command() -> Command {
    let json =
        Arg::new("json").long("json").action(ArgAction::SetTrue).help("Print JSON, even on a terminal");
    Command::new("verify")
        .about("Checks that a backup is complete and undamaged, and shows what it holds")
        .args(place::arguments(Arg::new("PLACE").help("Folder of the backup")))
        .arg(json)
        .after_help("Examples:\n  meridian backup verify backups/monday")
}

/// Runs the command.
pub(super) async fn run(matches: &ArgMatches, mut environment: Environment<'_>) -> Result<(), CliError> {
    let place = BackupPlace::of(matches)?;
    let name = place.name.clone();
    let backup = VerifiedBackup::read(place).await;
    let backup =
        backup.map_err(|cause| CliError::Failed(escape_line(&format!("cannot verify {name}: {cause}"))))?;
    backup.manifest.print(&backup.contents, environment.format(matches), &mut environment)
}

impl VerifiedBackup {
    /// Reads all files.
    ///
    /// # Errors
    /// Names the files that are missing or damaged.
    pub(super) async fn read(place: BackupPlace) -> Result<VerifiedBackup, String> {
        let (manifest, sums) = Manifest::read(&place).await?;
        let mut backup = VerifiedBackup { place, manifest, sums, contents: BackupContents::default() };
        let bar = progress("checked", None);
        let mut faults = Vec::new();
        for file in backup.files() {
            if faults.len() == FAULTS_MAX {
                return Err(faults.join("; ") + "; the other files were not read");
            }
            let mut part = BackupContents::default();
            let count = async |item| {
                bar.inc(u64::from(matches!(item, PartItem::Record(_))));
                part.count(&file, item);
                Ok(())
            };
            match backup.read_file(&file, count).await {
                Ok(bytes) => part.bytes = bytes,
                Err(fault) => faults.push(fault),
            }
            backup.contents.add(part);
        }
        if faults.is_empty() { Ok(backup) } else { Err(faults.join("; ")) }
    }

    /// Returns the names of the files with parts.
    pub(super) fn files(&self) -> Vec<String> {
        self.manifest.parts.iter().map(|part| self.manifest.file_of(part)).collect()
    }

    /// Passes on the items of a file, and then checks it. Returns its size.
    pub(super) async fn read_file(
        &self,
        file: &str,
        mut take: impl AsyncFnMut(PartItem) -> Result<(), String>,
    ) -> Result<u64, String> {
        let damaged = |cause| format!("{file} is damaged: {cause}");
        let mut parser = PartParser::new();
        let mut unpacker = self.manifest.is_compressed().then(Unpacker::default);
        let (mut offset, mut digest) = (0, Context::new(&SHA256));
        loop {
            let (bytes, has_more) =
                self.place.read(file, offset).await.map_err(|error| match error.kind() {
                    ErrorKind::NotFound => format!("{file} is missing"),
                    _ => format!("cannot read {file}: {}", place::reason(&error)),
                })?;
            offset += bytes.len() as u64;
            digest.update(&bytes);
            let mut rest = &bytes[..];
            while let Some(piece) = match &mut unpacker {
                Some(unpacker) => unpacker.next_piece(&mut rest).map_err(damaged)?,
                None => Some(std::mem::take(&mut rest).to_vec()).filter(|piece| !piece.is_empty()),
            } {
                parser.push(&piece);
                while let Some(item) = parser.next_item().map_err(damaged)? {
                    take(item).await?;
                }
            }
            if !has_more {
                parser.finish().map_err(damaged)?;
                return check_sum(&self.sums, file, &hexadecimal(digest)).map(|()| offset);
            }
        }
    }
}
