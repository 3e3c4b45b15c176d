//! `meridian backup --full-every`: adds an increment to the newest chain of a series.
//!
//! Each increment follows from the files in the place alone, so the command can be ended and
//! started at any time. If the chain cannot go on for any reason, a full backup begins a new one.

use super::contents::BackupContents;
use super::fetch::{FetchedPart, PartSource, pause_after};
use super::files::FileWriter;
use super::increment::{ChainLink, CheckedIncrement, FrameLine, IncrementHead, IncrementName};
use super::list::ListedFolder;
use super::manifest::{EXTENDED_FORMAT, Manifest};
use super::merge::{BackupFiles, full_link};
use super::part::hexadecimal;
use super::place::{BackupPlace, reason};
use super::summary::{BackupSource, BackupSummary, lacks_writes};
use super::{moment, save};
use crate::line::raw;
use crate::terminal::{Format, escape_line};
use crate::transfer::background::unless_interrupted;
use crate::{CliError, Environment};
use bytes::Bytes;
use clap::ArgMatches;
use futures_util::{StreamExt as _, stream};
use meridian_api::backup::POLICIES_PART;
use meridian_server::saved::position::PartPosition;
use ring::digest::{Context, SHA256};
use serde::Serialize;
use std::time::Duration;

/// Number of parts that are fetched at the same time.
const CHANGES_AT_ONCE: usize = 8;
/// Maximum bytes of a part that is fetched beside others. A larger one is fetched again at the end,
/// straight into the file.
const SMALL_BYTES_MAX: usize = 1 << 20;
/// Number of bytes that are collected for one write.
const WRITE_BYTES: usize = 256 << 10;
/// The lines of a part in which nothing has changed.
const UNCHANGED: &[u8] = b"{\"complete\":0}\n";

/// A chain that can take a further increment.
pub(super) struct OpenChain {
    place: BackupPlace,
    pub(super) manifest: Manifest,
    /// The number of its increments, the time of its newest file, and the link to that file.
    count: u64,
    pub(super) began: String,
    last: ChainLink,
    summary: BackupSummary,
}

/// The sums of an increment, as the command prints them.
#[derive(Default, Serialize)]
struct SavedIncrement {
    began: String,
    increment: u64,
    consistency: String,
    keys: u64,
    deleted: u64,
    /// The number of shards, with the strong keys as one, whose changes the node could not tell.
    whole_parts: u64,
    bytes: u64,
}

/// An increment that is being written.
struct NewIncrement<'a> {
    name: &'a IncrementName,
    output: FileWriter<'a>,
    unwritten: Vec<u8>,
    digest: Context,
    parts: Vec<(&'a str, FetchedPart)>,
}

/// Checks that the cluster can tell its changes, before a chain begins.
pub(super) async fn check_cluster(
    matches: &ArgMatches,
    environment: &Environment<'_>,
    manifest: &Manifest,
) -> Result<(), CliError> {
    let source = save::source(matches, environment, manifest, "?consistency=local".into()).await?;
    let part = manifest.parts.iter().find(|part| part.starts_with(POLICIES_PART));
    let part = part.ok_or_else(CliError::unexpected_response)?;
    let asked = async {
        let mut download = source.begin(part, Some(&PartPosition::default().to_string())).await?;
        download.read_vector().await?;
        while download.next().await?.is_some() {}
        Ok(())
    };
    asked.await.map_err(|cause: String| {
        let advice = "--full-every needs a cluster that has switched to data format 11";
        CliError::Failed(escape_line(&format!("{advice}, and the node cannot confirm that: {cause}")))
    })
}

impl OpenChain {
    /// Returns the newest backup of a series, if it is a chain that `next` can continue, and is
    /// younger than `age_max`.
    pub(super) async fn find(
        root: &BackupPlace,
        next: &Manifest,
        age_max: Duration,
    ) -> Result<Option<OpenChain>, CliError> {
        let unlisted =
            |error| CliError::Failed(escape_line(&format!("cannot list {}: {}", root.name, reason(&error))));
        let (names, _) = root.list().await.map_err(unlisted)?;
        for name in names.into_iter().rev().filter(|name| moment::age(name).is_some_and(|age| age < age_max))
        {
            let folder = ListedFolder::read(name.clone(), root.inner(&name)).await;
            match &folder.manifest {
                Ok(manifest) if !manifest.has_source_of(next) => {}
                Ok(manifest) if manifest.chain.is_none() => break,
                // A backup that was interrupted has no increments, and the one before it goes on.
                Err(_) if folder.increments.is_empty() => {}
                _ => {
                    let warn = |cause: &String| {
                        let warning =
                            format!("{} cannot go on: {cause}. A new chain begins", folder.place.name);
                        eprintln!("meridian: warning: {}", escape_line(&warning));
                    };
                    return Ok(OpenChain::open(&folder, next).await.inspect_err(warn).ok());
                }
            }
        }
        Ok(None)
    }

    async fn open(folder: &ListedFolder, next: &Manifest) -> Result<OpenChain, String> {
        let (manifest, place) = (folder.complete()?.clone(), folder.place.reopened());
        if !manifest.is_continued_by(next) {
            return Err("it has other parts, or was made with another --compress or --key-file".into());
        }
        let Some(IncrementName { number, began, file }) = folder.increments.last() else {
            let files = BackupFiles::open(place).await?;
            let summary = BackupSummary::read(&files.place).await?.ok_or("it has no summary")?;
            let (began, last) = (manifest.began.clone(), full_link(&files.sums));
            return Ok(OpenChain { place: files.place, manifest, count: 0, began, last, summary });
        };
        let last = CheckedIncrement::read(&place, file).await?;
        Ok(OpenChain {
            place,
            manifest,
            count: *number,
            began: began.clone(),
            summary: last.summary()?,
            last: last.link,
        })
    }

    /// Adds an increment, reads it back, and prints its sums.
    pub(super) async fn add(
        mut self,
        matches: &ArgMatches,
        environment: &mut Environment<'_>,
        next: &Manifest,
    ) -> Result<(), CliError> {
        let name = IncrementName::new(self.count + 1, next);
        let (state, staleness) = save::state(matches, environment, next).await?;
        let source = save::source(matches, environment, next, save::level_query(matches)).await?;
        let written =
            unless_interrupted(async { self.write(&name, &source, state).await.map_err(CliError::Failed) })
                .await;
        let saved = match written {
            Ok(saved) => saved,
            Err(cause) => {
                let ended = self.place.end_writes().await;
                let left =
                    ended.err().map(|error| format!(". Its upload cannot be ended: {}", reason(&error)));
                let place = &self.place.name;
                let error =
                    format!("cannot add an increment to {place}: {cause}{}", left.unwrap_or_default());
                return Err(CliError::Failed(escape_line(&error)));
            }
        };
        // This clears the display of the progress.
        drop(source);
        save::warn_stale(staleness);
        if let Some(since) = &self.summary.behind {
            eprintln!("meridian: warning: {}", lacks_writes(since));
        }
        if let Err(error) = environment.write(saved.text(environment.format(matches)) + "\n") {
            eprintln!("meridian: warning: the increment is complete, but cannot be shown: {error}");
        }
        Ok(())
    }

    async fn write(
        &mut self,
        name: &IncrementName,
        source: &PartSource<'_>,
        state: BackupSource,
    ) -> Result<SavedIncrement, String> {
        let (file, consistency) = (name.file.clone(), source.manifest.consistency.clone());
        let output =
            self.place.create_whole(&file).and_then(|output| FileWriter::new(&self.place, &file, output));
        let output = output.map_err(|error| unwritten(name, &error))?;
        let digest = Context::new(&SHA256);
        let mut increment = NewIncrement { name, output, unwritten: Vec::new(), digest, parts: Vec::new() };
        let mut saved =
            SavedIncrement { began: name.began.clone(), increment: name.number, ..Default::default() };
        saved.consistency.clone_from(&consistency);
        let previous = self.last.clone();
        increment
            .line(&IncrementHead { meridian_backup: EXTENDED_FORMAT, file, consistency, previous })
            .await?;
        increment.add_parts(source, &self.summary).await?;

        let (mut contents, mut vectors) = (BackupContents::default(), Vec::new());
        for (part, FetchedPart { vector, contents: more, deleted }) in increment.parts.drain(..) {
            saved.deleted += deleted;
            saved.whole_parts +=
                u64::from(vector.as_ref().is_some_and(|it| it.position.is_some() && !it.changes));
            contents.add(more);
            vectors.extend(vector.map(|vector| (part.to_owned(), vector)));
        }
        saved.keys = contents.buckets.values().map(|bucket| bucket.keys).sum();
        let is_behind = !self.summary.is_within(&vectors, contents.revision);
        self.summary.behind = is_behind.then(|| self.summary.behind.take().unwrap_or(self.began.clone()));
        self.summary.add(&contents, vectors, state);
        increment.line(&FrameLine { summary: Some(raw(&self.summary)), ..FrameLine::default() }).await?;
        saved.bytes = increment.finish().await?;
        // A damaged file stays, because the next one then begins a new chain and says why.
        CheckedIncrement::read(&self.place, &name.file).await.map(|_| saved)
    }
}

impl<'a> NewIncrement<'a> {
    async fn add_parts(&mut self, source: &'a PartSource<'a>, summary: &BackupSummary) -> Result<(), String> {
        // A part without a position comes whole, as policies and tokens always do.
        let since = |part: &str| summary.position(part);
        let fetched = stream::iter(&source.manifest.parts)
            .map(async |part| (part, fetch_small(source, part, since(part)).await));
        let (mut fetched, mut large) = (fetched.buffer_unordered(CHANGES_AT_ONCE), Vec::new());
        while let Some((part, result)) = fetched.next().await {
            let Some((fetched, lines)) = result? else {
                large.push(part);
                continue;
            };
            if is_whole(&fetched) || lines != UNCHANGED {
                self.begin_part(part, &fetched).await?;
                self.write(&lines).await?;
            }
            self.parts.push((part, fetched));
        }
        for part in large {
            let broken = |cause| format!("cannot read the part {part}: {cause}");
            let mut download = source.begin(part, since(part)).await?;
            download.read_vector().await.map_err(broken)?;
            self.begin_part(part, &download.fetched).await?;
            while let Some(bytes) = download.next().await.map_err(broken)? {
                self.write(&bytes).await?;
            }
            self.parts.push((part, download.fetched));
        }
        Ok(())
    }

    async fn begin_part(&mut self, part: &str, fetched: &FetchedPart) -> Result<(), String> {
        self.line(&FrameLine { part: Some(part.into()), whole: is_whole(fetched), ..FrameLine::default() })
            .await
    }

    async fn line(&mut self, line: &impl Serialize) -> Result<(), String> {
        self.write(format!("{}\n", raw(line)).as_bytes()).await
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), String> {
        self.digest.update(bytes);
        self.unwritten.extend_from_slice(bytes);
        if self.unwritten.len() >= WRITE_BYTES { self.flush().await } else { Ok(()) }
    }

    async fn flush(&mut self) -> Result<(), String> {
        let bytes = Bytes::from(std::mem::take(&mut self.unwritten));
        self.output.write(bytes).await.map_err(|error| unwritten(self.name, &error))
    }

    /// Writes the last line, and lets the file appear. Returns its size.
    async fn finish(mut self) -> Result<u64, String> {
        let sha256 = Some(hexadecimal(self.digest.clone()));
        self.line(&FrameLine { sha256, ..FrameLine::default() }).await?;
        self.flush().await?;
        self.output.finish().await.map(|stored| stored.bytes).map_err(|error| unwritten(self.name, &error))
    }
}

impl SavedIncrement {
    fn text(&self, format: Format) -> String {
        let SavedIncrement { began, increment, consistency, keys, deleted, whole_parts, bytes } = self;
        if format == Format::Json {
            return raw(self).get().into();
        }
        let whole = if *whole_parts > 0 { format!(", whole shards: {whole_parts}") } else { String::new() };
        let size = *bytes as f64 / 1e6;
        format!(
            "increment {increment} of {began} at the level {consistency}: {size:.1} MB, keys: {keys}, deleted: {deleted}{whole}"
        )
    }
}

/// Fetches a part into memory, and begins again if it breaks off. Returns `None` if it is large.
async fn fetch_small(
    source: &PartSource<'_>,
    part: &str,
    since: Option<&str>,
) -> Result<Option<(FetchedPart, Vec<u8>)>, String> {
    let mut attempt = 0;
    loop {
        let (mut download, mut lines) = (source.begin(part, since).await?, Vec::new());
        let read = async {
            download.read_vector().await?;
            while lines.len() <= SMALL_BYTES_MAX
                && let Some(bytes) = download.next().await?
            {
                lines.extend_from_slice(&bytes);
            }
            Ok::<_, String>(())
        };
        match read.await {
            Ok(()) => return Ok((lines.len() <= SMALL_BYTES_MAX).then_some((download.fetched, lines))),
            Err(cause) => pause_after(&mut attempt, part, &cause).await?,
        }
    }
}

fn is_whole(fetched: &FetchedPart) -> bool {
    fetched.vector.as_ref().is_none_or(|vector| !vector.changes)
}

fn unwritten(name: &IncrementName, error: &std::io::Error) -> String {
    format!("cannot write {}: {}", name.file, reason(error))
}
