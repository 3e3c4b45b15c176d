//! `meridian backup list`: the backups in a folder. It reads only their descriptions.

use super::increment::IncrementName;
use super::manifest::Manifest;
use super::place::{self, BackupPlace, HIDDEN, reason};
use super::summary::SUMMARY;
use crate::table::{Cell, Column, TextTable};
use crate::terminal::{Format, escape_line};
use crate::{CliError, Environment};
use clap::{Arg, ArgAction, ArgMatches, Command};
use futures_util::{StreamExt as _, stream};
use serde_json::json;
use std::collections::BTreeMap;

/// Number of folders that are read at the same time.
const FOLDERS_AT_ONCE: usize = 8;

/// A folder that may hold a backup.
pub(super) struct ListedFolder {
    pub(super) name: String,
    pub(super) place: BackupPlace,
    bytes: u64,
    /// The bytes of the summary and the increments.
    added_bytes: u64,
    pub(super) increments: Vec<IncrementName>,
    /// The files that a command has left behind when it was killed.
    pub(super) hidden: Vec<String>,
    /// The manifest of a backup that was complete, or the reason why the folder has none.
    pub(super) manifest: Result<Manifest, String>,
    /// A file that the backup has lost since.
    pub(super) missing: Option<String>,
}

/// Returns the command-line definition.
pub(super) fn command() -> Command {
    let json =
        Arg::new("json").long("json").action(ArgAction::SetTrue).help("Print JSON, even on a terminal");
    Command::new("list")
        .alias("ls")
        .about("Lists the backups in a folder, or the increments of a chain, oldest first")
        .args(place::arguments(
            Arg::new("PLACE").help("Folder whose subfolders are backups, or one of those"),
        ))
        .arg(json)
        .after_help("Examples:\n  meridian backup list backups")
}

/// Runs the command.
pub(super) async fn run(matches: &ArgMatches, mut environment: Environment<'_>) -> Result<(), CliError> {
    let root = BackupPlace::of(matches)?;
    root.check().map_err(|cause| unlisted(&root, &cause))?;
    let mut folders = folders(&root).await?;
    folders.extend(Some(ListedFolder::read(".".into(), root).await).filter(|own| own.manifest.is_ok()));
    folders.sort_by_key(|folder| folder.manifest.as_ref().ok().map(|manifest| manifest.began.clone()));
    let text = match environment.format(matches) {
        Format::Json => folders.iter().map(ListedFolder::line).collect(),
        Format::Text(_) if folders.is_empty() => "no backups\n".into(),
        Format::Text(terminal) => {
            let columns = vec![
                Column::left("FOLDER"),
                Column::left("BEGAN"),
                Column::right("MB"),
                Column::left("STATE"),
            ];
            TextTable::new(terminal, columns).lines(folders.iter().flat_map(ListedFolder::rows).collect())
        }
    };
    environment.write(text).map(drop)
}

/// Returns the folders in a place that have files, by name.
pub(super) async fn folders(root: &BackupPlace) -> Result<Vec<ListedFolder>, CliError> {
    let (names, _) = root.list().await.map_err(|error| unlisted(root, &reason(&error)))?;
    let read = async |name: String| {
        let place = root.inner(&name);
        let is_empty = place.list().await.is_ok_and(|(_, files)| files.values().all(|bytes| *bytes == 0));
        if is_empty { None } else { Some(ListedFolder::read(name, place).await) }
    };
    Ok(stream::iter(names).map(read).buffered(FOLDERS_AT_ONCE).filter_map(std::future::ready).collect().await)
}

fn unlisted(place: &BackupPlace, cause: &str) -> CliError {
    CliError::Failed(escape_line(&format!("cannot list {}: {cause}", place.name)))
}

impl ListedFolder {
    pub(super) async fn read(name: String, place: BackupPlace) -> ListedFolder {
        let (mut files, manifest) = match place.list().await {
            Ok((_, files)) => (files, Manifest::read(&place).await.map(|(manifest, _)| manifest)),
            Err(error) => (BTreeMap::new(), Err(reason(&error))),
        };
        // Each file of a chain has a first line, so an empty one is lost.
        if manifest.as_ref().is_ok_and(|manifest| manifest.chain.is_some()) {
            files.retain(|file, bytes| *bytes > 0 || file.starts_with(HIDDEN));
        }
        let mut wanted = manifest.iter().flat_map(|it| it.parts.iter().map(|part| it.file_of(part)));
        let missing = wanted.find(|file| !files.contains_key(file));
        let increments = IncrementName::among(&files);
        let hidden = Vec::from_iter(files.keys().filter(|file| file.starts_with(HIDDEN)).cloned());
        let added =
            increments.iter().map(|name| &name.file).chain(&hidden).map(String::as_str).chain([SUMMARY]);
        let added_bytes = added.filter_map(|file| files.get(file)).sum();
        ListedFolder {
            name,
            place,
            bytes: files.values().sum(),
            added_bytes,
            increments,
            hidden,
            manifest,
            missing,
        }
    }

    /// Returns the size of the full backup without its summary, which does not shrink with the
    /// data.
    pub(super) fn saved_bytes(&self) -> u64 {
        self.bytes - self.added_bytes
    }

    /// Returns the manifest of a complete backup or chain, or the reason why the folder has none.
    pub(super) fn complete(&self) -> Result<&Manifest, String> {
        let manifest = self.manifest.as_ref()?;
        match (&self.missing, IncrementName::first_gap(&self.increments)) {
            (Some(file), _) => Err(format!("{file} is missing")),
            (None, Some(number)) => Err(format!("increment {number} is missing")),
            (None, None) => Ok(manifest),
        }
    }

    /// Returns the increments that can be restored, as far as the names of the files tell.
    fn usable_increments(&self) -> &[IncrementName] {
        let gap = IncrementName::first_gap(&self.increments).unwrap_or(u64::MAX);
        let count = self.increments.partition_point(|name| name.number < gap);
        &self.increments[..if self.manifest.is_ok() && self.missing.is_none() { count } else { 0 }]
    }

    fn line(&self) -> String {
        let ListedFolder { place, bytes, .. } = self;
        let mut line = match self.complete() {
            Ok(manifest) => json!({
                "folder": place.name, "complete": true, "bytes": bytes, "began": manifest.began,
                "consistency": manifest.consistency, "compressed": manifest.is_compressed(),
                "placement": manifest.placement,
            }),
            Err(cause) => json!({"folder": place.name, "complete": false, "bytes": bytes, "cause": cause}),
        };
        if let Some(manifest) =
            self.manifest.as_ref().ok().filter(|it| it.chain.is_some() && self.missing.is_none())
        {
            let later = self.usable_increments().iter().map(|name| &name.began);
            line["times"] = json!(Vec::from_iter([&manifest.began].into_iter().chain(later)));
        }
        if self.manifest.as_ref().is_ok_and(|manifest| manifest.is_encrypted()) {
            line["encrypted"] = true.into();
        }
        format!("{line}\n")
    }

    /// Returns the row of the folder. The increments of a chain have one further row, or one each
    /// if the user has named its folder.
    fn rows(&self) -> Vec<Vec<Cell>> {
        let (began, state) = match self.complete() {
            Ok(manifest) => {
                let encrypted = if manifest.is_encrypted() { ", encrypted" } else { "" };
                (
                    &manifest.began[..],
                    format!("complete, at the level {}{}{encrypted}", manifest.consistency, manifest.scope()),
                )
            }
            Err(cause) => (
                self.manifest.as_ref().ok().filter(|_| self.missing.is_none()).map_or("", |it| &it.began),
                cause,
            ),
        };
        let mut rows = vec![
            [&self.name, began, &format!("{:.1}", self.bytes as f64 / 1e6), &state].map(Cell::new).into(),
        ];
        let row = |name: &IncrementName, state: String| ["", &name.began, "", &state].map(Cell::new).into();
        match self.usable_increments() {
            [_, .., last] if self.name != "." => {
                rows.push(row(last, format!("the last of {} increments", last.number)));
            }
            all => rows.extend(all.iter().map(|name| row(name, format!("increment {}", name.number)))),
        }
        rows
    }
}
