//! The state of a backup's parts at the end of its chain.
//!
//! The files are read from the newest to the full backup, and each key counts only where it occurs
//! first. So a restore writes it once. That needs the hashes of the changed keys in memory. If they
//! are too many, some parts are left for another pass over the increments.

use super::files::{FileReader, damaged};
use super::increment::{ChainLink, CheckedIncrement, IncrementItem, IncrementName, IncrementParser};
use super::manifest::{CHECKSUMS, Checksums, Manifest, SEAL, check_sum, format_checksums, parse_checksums};
use super::part::{PartItem, PartParser, checksum};
use super::place::{BackupPlace, reason};
use super::summary::BackupSummary;
use futures_util::{StreamExt as _, stream};
use meridian_core::base::name::{Bucket, Key};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

/// Number of increments that are fetched ahead.
const FILES_AT_ONCE: usize = 8;
/// Number of bad files of a full backup after which the others are not read.
const FAULTS_MAX: usize = 5;

/// The files of a backup.
pub(super) struct BackupFiles {
    pub(super) place: BackupPlace,
    pub(super) manifest: Manifest,
    pub(super) sums: Checksums,
    /// The increments up to the chosen one, oldest first.
    pub(super) increments: Vec<IncrementName>,
}

/// An item that belongs to the state.
pub(super) struct MergedItem<'a> {
    pub(super) part: &'a str,
    pub(super) file: &'a str,
    pub(super) item: PartItem,
    /// The bytes of its line.
    pub(super) bytes: usize,
}

/// The receiver of the items.
pub(super) trait TakeItem: AsyncFnMut(MergedItem<'_>) -> Result<(), String> {}

impl<T: AsyncFnMut(MergedItem<'_>) -> Result<(), String>> TakeItem for T {}

/// A pass over the files, for some parts.
pub(super) struct MergePass<'a> {
    files: &'a BackupFiles,
    parts: BTreeMap<String, MergedPart>,
    /// The number of hashes in the parts, and its limit unless only one part is left.
    hashes: usize,
    hashes_max: usize,
    /// The bytes of the increments, and of the full backup's files.
    pub(super) increment_bytes: u64,
    pub(super) full_bytes: u64,
}

/// The keys of a part that the files so far have had.
#[derive(Default)]
struct MergedPart {
    seen: HashSet<u128>,
    /// True once a file has had the whole part, so that older ones no longer count.
    is_settled: bool,
    /// True if the present file has the whole part.
    is_whole: bool,
    has_revision: bool,
    /// The present bucket, and true if the receiver has been told of it.
    bucket: Option<(Bucket, bool)>,
    /// The present key, and true if it counts.
    key: Option<(Key, bool)>,
}

impl BackupFiles {
    /// Reads the description of a complete backup, and checks that the place has its key.
    pub(super) async fn open(place: BackupPlace) -> Result<BackupFiles, String> {
        let (manifest, sums) = Manifest::read(&place).await?;
        if manifest.is_encrypted() {
            // Anybody can write checksums, and so put in a file of another backup with the same
            // key.
            let (mut seal, mut text) = (FileReader::open(&place, SEAL).await?, Vec::new());
            while let Some(piece) = seal.next().await? {
                text.extend_from_slice(&piece);
            }
            if parse_checksums(&String::from_utf8_lossy(&text)).as_ref() != Some(&sums) {
                return Err(damaged(CHECKSUMS, &format!("it differs from {SEAL}")));
            }
        } else if place.key.is_some() {
            return Err("it is not encrypted: leave out --key-file if you trust it".into());
        }
        let mut increments = Vec::new();
        if manifest.chain.is_some() {
            let (_, files) =
                place.list().await.map_err(|error| format!("cannot list it: {}", reason(&error)))?;
            increments = IncrementName::among(&files);
        }
        // Nor can a file without encryption continue a chain that has it.
        if let Some(other) = increments.iter().find(|name| !name.file.ends_with(&manifest.file_of(""))) {
            return Err(format!("{} is not stored like the other files", other.file));
        }
        Ok(BackupFiles { place, manifest, sums, increments })
    }

    /// Returns the time at which the newest file was begun.
    pub(super) fn began(&self) -> &str {
        self.increments.last().map_or(&self.manifest.began, |last| &last.began)
    }

    /// Returns the summary up to the newest file; `None` for a backup without a schedule.
    pub(super) async fn summary(&self) -> Result<Option<BackupSummary>, String> {
        match self.increments.last() {
            Some(last) => CheckedIncrement::read(&self.place, &last.file).await?.summary().map(Some),
            None => BackupSummary::read(&self.place).await,
        }
    }
}

impl<'a> MergePass<'a> {
    pub(super) fn new(files: &'a BackupFiles, parts: &BTreeSet<String>, hashes_max: usize) -> MergePass<'a> {
        let parts = parts.iter().map(|part| (part.clone(), MergedPart::default())).collect();
        MergePass { files, parts, hashes: 0, hashes_max, increment_bytes: 0, full_bytes: 0 }
    }

    /// Passes on the items of the parts, and checks each file. Returns the parts whose items were
    /// all passed on: at least one.
    pub(super) async fn run(&mut self, take: &mut impl TakeItem) -> Result<BTreeSet<String>, String> {
        self.read_increments(take).await?;
        let (files, mut faults) = (self.files, Vec::new());
        for part in &files.manifest.parts {
            if faults.len() == FAULTS_MAX {
                return Err(faults.join("; ") + "; the other files were not read");
            } else if self.parts.contains_key(part) {
                faults.extend(self.read_full(part, take).await?.err());
            }
        }
        if faults.is_empty() { Ok(self.parts.keys().cloned().collect()) } else { Err(faults.join("; ")) }
    }

    /// Follows the links from the newest increment to the full backup.
    async fn read_increments(&mut self, take: &mut impl TakeItem) -> Result<(), String> {
        let BackupFiles { place, sums, increments, .. } = self.files;
        let opened = stream::iter(increments.iter().rev())
            .map(async |it| (&it.file, FileReader::open(place, &it.file).await));
        let mut opened = opened.buffered(FILES_AT_ONCE);
        let mut wanted: Option<ChainLink> = None;
        while let Some((file, reader)) = opened.next().await {
            // A second schedule may have written a file that no later one follows.
            if wanted.as_ref().is_some_and(|wanted| wanted.file != *file) {
                continue;
            }
            let parser = self.read_increment(file, reader?, take).await?;
            let checked = parser.finish(file).map_err(|cause| damaged(file, &cause))?;
            if wanted.replace(checked.head.previous).is_some_and(|wanted| wanted != checked.link) {
                return Err(damaged(file, "its checksum is not the one in the next increment"));
            }
        }
        match wanted {
            Some(link) if link.file != CHECKSUMS => Err(format!("{} is missing", link.file)),
            Some(link) if link != full_link(sums) => Err("the increments are those of another backup".into()),
            _ => Ok(()),
        }
    }

    async fn read_increment(
        &mut self,
        file: &str,
        mut reader: FileReader<'_>,
        take: &mut impl TakeItem,
    ) -> Result<IncrementParser, String> {
        let (mut parser, mut part) = (IncrementParser::new(), String::new());
        while let Some(piece) = reader.next().await? {
            parser.push(&piece);
            while let Some(item) = parser.next_item().map_err(|cause| damaged(file, &cause))? {
                match item {
                    IncrementItem::Part(name, is_whole) => {
                        if !self.begin(&name, is_whole) {
                            parser.skip_part();
                        }
                        part = name;
                    }
                    IncrementItem::Item(item, bytes) => {
                        self.pass(MergedItem { part: &part, file, item, bytes }, take).await?;
                    }
                }
            }
        }
        self.increment_bytes += reader.finish().bytes;
        Ok(parser)
    }

    /// Reads a file of the full backup. The outer error is that of the receiver.
    async fn read_full(
        &mut self,
        part: &str,
        take: &mut impl TakeItem,
    ) -> Result<Result<(), String>, String> {
        let BackupFiles { place, manifest, sums, .. } = self.files;
        let (file, counts) = (&manifest.file_of(part), self.begin(part, true));
        let mut refusal = None;
        let read = async {
            let (mut reader, mut parser) = (FileReader::open(place, file).await?, PartParser::default());
            while let Some(piece) = reader.next().await? {
                // A part that an increment has replaced is checked all the same.
                if !counts {
                    continue;
                }
                parser.push(&piece);
                while let Some((item, bytes)) = parser.next_item().map_err(|cause| damaged(file, &cause))? {
                    let passed = self.pass(MergedItem { part, file, item, bytes }, take).await;
                    passed.inspect_err(|error| refusal = Some(error.clone()))?;
                }
            }
            if counts {
                parser.finish().map_err(|cause| damaged(file, &cause))?;
            }
            let stored = reader.finish();
            self.full_bytes += stored.bytes;
            check_sum(sums, file, &stored.checksum)
        };
        let read = read.await;
        refusal.map_or(Ok(read), Err)
    }

    /// Begins the lines that a file has of a part. Returns false if they do not count.
    fn begin(&mut self, part: &str, is_whole: bool) -> bool {
        let Some(merged) = self.parts.get_mut(part).filter(|merged| !merged.is_settled) else { return false };
        (merged.is_whole, merged.is_settled, merged.bucket) = (is_whole, is_whole, None);
        true
    }

    async fn pass(&mut self, next: MergedItem<'_>, take: &mut impl TakeItem) -> Result<(), String> {
        let Some(merged) = self.parts.get_mut(next.part) else { return Ok(()) };
        let before = merged.seen.len();
        let counts = merged.counts(&next.item);
        self.hashes += merged.seen.len() - before;
        if counts {
            // A bucket all of whose keys are deleted is not named.
            if let Some((bucket, is_told @ false)) = &mut merged.bucket {
                *is_told = true;
                take(MergedItem { item: PartItem::Bucket(bucket.clone()), bytes: 0, ..next }).await?;
            }
            take(next).await?;
        }
        while self.hashes > self.hashes_max && self.parts.len() > 1 {
            self.hashes -= self.parts.pop_last().map_or(0, |(_, merged)| merged.seen.len());
        }
        Ok(())
    }
}

impl MergedPart {
    /// Takes note of the next item. Returns true if it belongs to the state.
    fn counts(&mut self, item: &PartItem) -> bool {
        let key = match item {
            PartItem::Bucket(bucket) => {
                (self.bucket, self.key) = (Some((bucket.clone(), false)), None);
                return false;
            }
            PartItem::Revision(_) => return !std::mem::replace(&mut self.has_revision, true),
            // No later file has had a key, so most of a full backup needs no hash.
            PartItem::Record(_) | PartItem::Unwritable(_) if self.is_whole && self.seen.is_empty() => {
                return true;
            }
            PartItem::Deleted(key) => key,
            item => match item.record() {
                Some(record) => &record.key,
                None => return true,
            },
        };
        if self.key.as_ref().is_none_or(|(last, _)| last != key) {
            let (bucket, _) = self.bucket.as_ref().expect("a key follows its bucket");
            let hash = xxh3_128_with_seed(key.as_bytes(), xxh3_64(bucket.as_str().as_bytes()));
            let is_newest = if self.is_whole { !self.seen.contains(&hash) } else { self.seen.insert(hash) };
            self.key = Some((key.clone(), is_newest));
        }
        !matches!(item, PartItem::Deleted(_)) && self.key.as_ref().is_some_and(|(_, is_newest)| *is_newest)
    }
}

/// Returns the link by which the first increment names its full backup.
pub(super) fn full_link(sums: &Checksums) -> ChainLink {
    ChainLink { file: CHECKSUMS.into(), sha256: checksum(format_checksums(sums).as_bytes()) }
}
