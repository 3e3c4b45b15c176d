//! One backup: fetches the parts of a backup from a cluster, and writes them as files.

use super::contents::BackupContents;
use super::fetch::{FetchedPart, PartDownload, PartSource, pause_after};
use super::files::{FileWriter, StoredFile};
use super::manifest::{CHECKSUMS, Checksums, MANIFEST, Manifest, SEAL, format_checksums};
use super::part::checksum;
use super::place::{BackupPlace, is_missing, reason};
use super::s3;
use super::summary::{BackupSource, BackupSummary, SUMMARY};
use crate::args::{flag, one};
use crate::terminal::escape_line;
use crate::transfer::background::{progress, unless_interrupted};
use crate::transfer::export::{STALENESS_WARNED, too_stale};
use crate::transfer::limits::NodeLimits;
use crate::{CliError, Environment, admin};
use bytes::Bytes;
use clap::{Arg, ArgMatches};
use futures_util::{StreamExt as _, stream};
use meridian_api::backup::{BACKUP, BackupParts, TOKENS_PART};
use meridian_api::header;
use meridian_api::kv::bucket_path;
use meridian_api::placements::NO_PLACEMENT;
use meridian_client::{Client, Method, Request};
use std::cell::RefCell;
use std::io;
use std::time::Duration;
use tokio::time::timeout;

/// Number of parts that are fetched at the same time.
const PARTS_AT_ONCE: usize = 4;

/// Number of files that are deleted at the same time.
pub(super) const DELETES_AT_ONCE: usize = 16;

const TAKEN: &str = "another backup has begun in this folder";

/// The result of a backup.
pub(super) struct SavedBackup {
    pub(super) contents: BackupContents,
    pub(super) source: BackupSource,
}

/// A backup that is being written.
struct NewBackup<'a> {
    source: PartSource<'a>,
    state: BackupSource,
    place: &'a BackupPlace,
    manifest: &'a Manifest,
    /// The content of the manifest. The folder belongs to the backup whose manifest it has.
    described: Bytes,
    /// The other files that were begun.
    files: RefCell<Vec<String>>,
}

/// Returns the option `--consistency`.
pub(super) fn level_argument(help: &'static str) -> Arg {
    let level = Arg::new("consistency").long("consistency").value_name("LEVEL").help(help);
    level.value_parser(["all", "quorum", "region_quorum", "local"]).default_value("all")
}

/// Returns the query for `--consistency`. A node waits for a third of `--timeout`.
pub(super) fn level_query(matches: &ArgMatches) -> String {
    let level = one::<String>(matches, "consistency").expect("it has a default");
    let timeout = one::<Duration>(matches, "timeout").expect("it has a default");
    format!("?consistency={level}&timeout={}ms", (timeout / 3).as_millis().clamp(1, 60_000))
}

/// Asks the cluster for its parts, and returns the manifest of a backup that begins now.
pub(super) async fn describe(
    matches: &ArgMatches,
    environment: &Environment<'_>,
    place: &BackupPlace,
    is_of_series: bool,
) -> Result<Manifest, CliError> {
    let client = admin::access(matches, environment).await?.client(matches, environment)?;
    let named = one::<String>(matches, "placement");
    let placement =
        named.clone().or_else(|| flag(matches, "without-placements").then(|| NO_PLACEMENT.into()));
    let path =
        placement.as_ref().map_or(BACKUP.into(), |placement| format!("{BACKUP}?placement={placement}"));
    let list = client.send(Request::new(Method::GET, path)).await?;
    let BackupParts { mut parts, cluster, founding, .. } =
        serde_json::from_slice(&list.body).map_err(|_| CliError::unexpected_response())?;
    parts.retain(|part| part != TOKENS_PART || !flag(matches, "without-tokens"));
    let consistency = one(matches, "consistency").expect("it has a default");
    let mut manifest = Manifest::new(consistency, parts, flag(matches, "compress"))?;
    // A series must not delete the backups of other data in its folder.
    manifest.series =
        is_of_series.then(|| cluster + &named.map(|name| format!("@{name}")).unwrap_or_default());
    manifest.placement = placement;
    let key = place.key.as_ref().map(|key| key.fingerprint.clone());
    manifest.extend(key, matches.contains_id("full-every").then_some(founding));
    manifest.has_valid_parts().then_some(manifest).ok_or_else(CliError::unexpected_response)
}

/// Makes a backup in an empty folder. After an error it deletes its files.
pub(super) async fn save(
    matches: &ArgMatches,
    environment: &Environment<'_>,
    place: &BackupPlace,
    manifest: &Manifest,
) -> Result<SavedBackup, CliError> {
    let failed =
        |cause: String| CliError::Failed(escape_line(&format!("cannot back up to {}: {cause}", place.name)));
    place.prepare().await.map_err(|error| failed(reason(&error)))?;
    let (state, staleness) = state(matches, environment, manifest).await?;
    let source = source(matches, environment, manifest, level_query(matches)).await?;
    let described = serde_json::to_vec_pretty(&manifest).expect("a manifest is plain data").into();
    let backup = NewBackup { source, state, place, manifest, described, files: RefCell::default() };
    let written = unless_interrupted(async { backup.write().await.map_err(CliError::Failed) }).await;
    match written.map_err(|error| error.to_string()) {
        Ok(contents) => {
            drop(backup);
            warn_stale(staleness);
            Ok(SavedBackup { contents, source: state })
        }
        Err(cause) => {
            let removed = unless_interrupted(async {
                let removed = timeout(s3::RETRY_TIME, backup.remove()).await;
                removed.map_err(io::Error::from).flatten().map_err(|error| CliError::Failed(reason(&error)))
            });
            Err(failed(match removed.await {
                Ok(()) => format!("{cause}. No files were kept"),
                Err(error) => format!("{cause}. The incomplete files cannot be deleted: {error}"),
            }))
        }
    }
}

/// Returns the source of a backup's parts. It waits for a node that restarts.
pub(super) async fn source<'a>(
    matches: &ArgMatches,
    environment: &Environment<'_>,
    manifest: &'a Manifest,
    level: String,
) -> Result<PartSource<'a>, CliError> {
    let client = admin::access(matches, environment).await?.patient_client(matches, environment)?;
    Ok(PartSource { client, manifest, level, bar: progress("saved", None) })
}

/// Returns the state of the node, and the reason for a warning if a backup there may be stale.
pub(super) async fn state(
    matches: &ArgMatches,
    environment: &Environment<'_>,
    manifest: &Manifest,
) -> Result<(BackupSource, Option<String>), CliError> {
    let client = &admin::access(matches, environment).await?.client(matches, environment)?;
    let Some(cause) = staleness(client, manifest).await else { return Ok((BackupSource::Current, None)) };
    // A node that hears no other clock follows its own.
    if NodeLimits::ask_aside(client).await?.is_ahead() {
        let ahead = ". Its clock is ahead of this machine's, so keys that have not expired may be missing";
        return Ok((BackupSource::Ahead, Some(cause + ahead)));
    }
    Ok((BackupSource::Stale, Some(cause)))
}

/// Prints the warning of [`state`], if there is one.
pub(super) fn warn_stale(cause: Option<String>) {
    if let Some(cause) = cause {
        eprintln!("meridian: warning: the backup may be stale: {}", escape_line(&cause));
    }
}

/// Returns the reason why a backup that begins now may lack writes of other nodes, if there is one.
async fn staleness(client: &Client, manifest: &Manifest) -> Option<String> {
    if manifest.consistency == "all" {
        return None;
    }
    // The listing of any bucket tells the age of all shards of its placement, in every release.
    let placement = manifest.placement.as_ref().filter(|name| *name != NO_PLACEMENT);
    let bucket = placement.map_or("backup".into(), |name| format!("backup@{name}"));
    match client.send(Request::new(Method::GET, format!("{}?limit=1", bucket_path(&bucket)))).await {
        Ok(answer) => {
            let age = answer.header(header::STALENESS).and_then(|ms| ms.parse().ok());
            too_stale(age.map(Duration::from_millis), STALENESS_WARNED)
        }
        Err(error) => Some(format!("the node cannot tell if it has the writes of all others: {error}")),
    }
}

impl NewBackup<'_> {
    async fn write(&self) -> Result<BackupContents, String> {
        self.claim().await?;
        let mut sums = Checksums::from([(MANIFEST.into(), checksum(&self.described))]);
        let mut contents = BackupContents::default();
        let mut vectors = Vec::new();
        let saved = stream::iter(&self.manifest.parts).map(async |part| (part, self.save(part).await));
        let mut saved = saved.buffer_unordered(PARTS_AT_ONCE);
        while let Some((name, part)) = saved.next().await {
            let (stored, part) = part?;
            sums.insert(self.manifest.file_of(name), stored.checksum);
            contents.add(part.contents);
            contents.bytes += stored.bytes;
            vectors.extend(part.vector.map(|vector| (name.clone(), vector)));
        }
        if self.manifest.series.is_some() {
            let mut summary = BackupSummary::default();
            summary.add(&contents, vectors, self.state);
            let summary = serde_json::to_vec(&summary).expect("it is plain data");
            sums.insert(SUMMARY.into(), checksum(&summary));
            self.files.borrow_mut().push(SUMMARY.into());
            let written = self.place.put(SUMMARY, summary).await;
            written.map_err(|error| format!("cannot write {SUMMARY}: {}", reason(&error)))?;
        }
        if self.manifest.is_encrypted() {
            self.seal(&sums).await.map_err(|error| format!("cannot write {SEAL}: {}", reason(&error)))?;
        }
        let unwritten = |error| format!("cannot write {CHECKSUMS}: {}", reason(&error));
        if !self.owns_folder().await.map_err(unwritten)? {
            return Err(TAKEN.into());
        }
        self.files.borrow_mut().push(CHECKSUMS.into());
        self.place.put(CHECKSUMS, format_checksums(&sums).into()).await.map_err(unwritten).map(|()| contents)
    }

    /// Writes the manifest, unless another backup has been faster.
    async fn claim(&self) -> Result<(), String> {
        let unwritten = |error| format!("cannot write {MANIFEST}: {}", reason(&error));
        match self.place.put_new(MANIFEST, self.described.clone()).await {
            Ok(true) => return Ok(()),
            Ok(false) => self.source.bar.suspend(|| {
                eprintln!(
                    "meridian: warning: the S3 server has no conditional writes, so two backups that begin in one \
                     folder at the same time can damage each other"
                );
            }),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(unwritten(error)),
        }
        if self.owns_folder().await.map_err(unwritten)? { Ok(()) } else { Err(TAKEN.into()) }
    }

    async fn owns_folder(&self) -> io::Result<bool> {
        match self.place.read(MANIFEST, 0).await {
            Err(error) if is_missing(&error) => Ok(false),
            read => Ok(read?.0 == self.described),
        }
    }

    /// Saves a part, and begins again if it breaks off.
    async fn save(&self, part: &str) -> Result<(StoredFile, FetchedPart), String> {
        let file = self.manifest.file_of(part);
        let unwritten = |error| format!("cannot write {file}: {}", reason(&error));
        let mut attempt = 0;
        loop {
            let mut download = self.source.begin(part, None).await?;
            let mut output = self.create(&file).map_err(unwritten)?;
            let Err(cause) = copy(&mut download, &mut output).await.map_err(unwritten)? else {
                return Ok((output.finish().await.map_err(unwritten)?, download.fetched));
            };
            output.abandon().await.map_err(unwritten)?;
            pause_after(&mut attempt, part, &cause).await?;
        }
    }

    async fn seal(&self, sums: &Checksums) -> io::Result<()> {
        let mut output = self.create(SEAL)?;
        output.write(format_checksums(sums).into()).await?;
        output.finish().await.map(drop)
    }

    fn create(&self, file: &str) -> io::Result<FileWriter<'_>> {
        let output = self.place.create(file)?;
        self.files.borrow_mut().push(file.into());
        FileWriter::new(self.place, file, output)
    }

    /// Deletes the files of a backup that has failed, so that the command can be repeated. In the
    /// folder of another backup it deletes nothing.
    async fn remove(self) -> io::Result<()> {
        let ended = self.place.end_writes().await;
        if !self.owns_folder().await? {
            return ended;
        }
        let files = self.files.take();
        let deleted = stream::iter(files.iter().rev()).map(|file| self.place.delete(file));
        deleted.buffered(DELETES_AT_ONCE).fold(Ok(()), async |all, one| all.and(one)).await?;
        self.place.delete(MANIFEST).await.and(ended)
    }
}

/// Writes a part to its file. The inner error is of the node or the connection.
async fn copy(
    download: &mut PartDownload<'_>,
    output: &mut FileWriter<'_>,
) -> io::Result<Result<(), String>> {
    if let Err(cause) = download.read_vector().await {
        return Ok(Err(cause));
    }
    loop {
        match download.next().await {
            Ok(Some(bytes)) => output.write(bytes).await?,
            ended => return Ok(ended.map(drop)),
        }
    }
}
