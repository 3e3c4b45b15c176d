//! The two files that describe a backup: the manifest, which is written first, and the checksums,
//! which make it complete.

use super::contents::{BackupContents, unwritable};
use super::files::{COMPRESSED, ENCRYPTED};
use super::moment;
use super::part::checksum;
use super::place::{BackupPlace, is_missing, reason};
use crate::table::{Cell, Column, TextTable};
use crate::terminal::{Format, escape_line};
use crate::transfer::send::random_text;
use crate::{CliError, Environment};
use meridian_api::placements::NO_PLACEMENT;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::ops::Not;
use time::UtcDateTime;

pub(super) const MANIFEST: &str = "backup.json";
/// The checksums, in the format of `sha256sum`.
pub(super) const CHECKSUMS: &str = "SHA256SUMS";
/// The same in an encrypted file.
pub(super) const SEAL: &str = "SHA256SUMS.age";
/// Version of the format, without and with compression.
const PLAIN_FORMAT: u64 = 1;
const COMPRESSED_FORMAT: u64 = 2;
/// Version of a chain or an encrypted backup. Earlier releases would restore a chain without its
/// increments.
pub(super) const EXTENDED_FORMAT: u64 = 3;

/// The end of the error for a folder without a manifest.
pub(super) const NO_BACKUP: &str = "this is no backup";

/// The checksum of each file, by its name.
pub(super) type Checksums = BTreeMap<String, String>;

/// The content of [`MANIFEST`].
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Manifest {
    meridian_backup: u64,
    /// The version of the command.
    written_by: String,
    /// A random text, by which a backup knows its own manifest.
    #[serde(default)]
    pub(super) id: String,
    /// The time at which the backup began, in UTC.
    pub(super) began: String,
    /// The level at which the parts were read.
    pub(super) consistency: String,
    pub(super) parts: Vec<String>,
    /// For a backup that `--every` or `--keep` has made: the id of its cluster, and its placement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) series: Option<String>,
    /// The placement that was saved, or `none` for all other data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) placement: Option<String>,
    /// True if the parts are compressed, in the extended format.
    #[serde(default, skip_serializing_if = "Not::not")]
    compressed: bool,
    /// The fingerprint of the keys, if the files are encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// If increments may follow in the same folder: the founding of the cluster that they are of.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) chain: Option<String>,
}

impl Manifest {
    pub(super) fn new(
        consistency: String,
        parts: Vec<String>,
        is_compressed: bool,
    ) -> Result<Manifest, CliError> {
        Ok(Manifest {
            id: random_text()?,
            meridian_backup: if is_compressed { COMPRESSED_FORMAT } else { PLAIN_FORMAT },
            written_by: env!("CARGO_PKG_VERSION").into(),
            began: moment::format(UtcDateTime::now()),
            consistency,
            parts,
            series: None,
            placement: None,
            compressed: false,
            key: None,
            chain: None,
        })
    }

    /// Makes the backup an encrypted one, or the beginning of a chain. Any other keeps a format
    /// that earlier releases can restore.
    pub(super) fn extend(&mut self, key: Option<String>, chain: Option<String>) {
        if key.is_some() || chain.is_some() {
            (self.compressed, self.key, self.chain) = (self.is_compressed(), key, chain);
            self.meridian_backup = EXTENDED_FORMAT;
        }
    }

    /// True if both backups are of the same data of the same cluster, as far as they tell.
    pub(super) fn has_source_of(&self, other: &Manifest) -> bool {
        let foundings = self.chain.as_ref().zip(other.chain.as_ref());
        self.series == other.series && foundings.is_none_or(|(own, other)| own == other)
    }

    /// True if this begins a chain, and a later backup has the same source, parts and form.
    pub(super) fn is_continued_by(&self, next: &Manifest) -> bool {
        self.chain.is_some()
            && self.has_source_of(next)
            && (&self.parts, self.compressed, &self.key) == (&next.parts, next.compressed, &next.key)
    }

    pub(super) fn is_encrypted(&self) -> bool {
        self.key.is_some()
    }

    /// Returns the words that follow the level if the backup is of a part of its cluster.
    pub(super) fn scope(&self) -> String {
        match self.placement.as_deref() {
            None => String::new(),
            Some(NO_PLACEMENT) => ", without placements".into(),
            Some(name) => format!(", only the placement {name}"),
        }
    }

    /// True if the files with parts are compressed.
    pub(super) fn is_compressed(&self) -> bool {
        self.meridian_backup == COMPRESSED_FORMAT || self.compressed
    }

    /// Returns the name of the file with a part.
    pub(super) fn file_of(&self, part: &str) -> String {
        let compressed = if self.is_compressed() { COMPRESSED } else { "" };
        format!("{part}.jsonl{compressed}{}", if self.is_encrypted() { ENCRYPTED } else { "" })
    }

    /// Returns the name that the folder has in a series. Some file systems take no colon.
    pub(super) fn folder(&self) -> String {
        self.began.replace(':', "-")
    }

    /// Reads the manifest and the checksums of a complete backup.
    pub(super) async fn read(place: &BackupPlace) -> Result<(Manifest, Checksums), String> {
        let read = async |name, missing: &str| match place.read(name, 0).await {
            Ok((bytes, false)) => Ok(bytes),
            Ok(_) => Err(format!("{name} is damaged: it is too long")),
            Err(error) if is_missing(&error) => Err(format!("{name} is missing, so {missing}")),
            Err(error) => Err(format!("cannot read {name}: {}", reason(&error))),
        };
        place.check()?;
        let bytes = read(MANIFEST, NO_BACKUP).await?;
        let sums = read(CHECKSUMS, "the backup is incomplete").await?;
        let sums =
            parse_checksums(&String::from_utf8_lossy(&sums)).ok_or(format!("{CHECKSUMS} is damaged"))?;
        check_sum(&sums, MANIFEST, &checksum(&bytes))?;
        Ok((Manifest::parse(&bytes)?, sums))
    }

    /// Parses the content of [`MANIFEST`].
    pub(super) fn parse(bytes: &[u8]) -> Result<Manifest, String> {
        let invalid = |error| format!("{MANIFEST} is invalid: {error}");
        let format =
            serde_json::from_slice::<serde_json::Value>(bytes).map_err(invalid)?["meridian_backup"].clone();
        if format.as_u64().is_some_and(|format| !(PLAIN_FORMAT..=EXTENDED_FORMAT).contains(&format)) {
            return Err(format!("{MANIFEST} has the format {format}: use a newer `meridian`"));
        }
        let manifest: Manifest = serde_json::from_slice(bytes).map_err(invalid)?;
        manifest
            .has_valid_parts()
            .then_some(manifest)
            .ok_or(format!("{MANIFEST} has an invalid list of parts"))
    }

    /// True if there are parts, and their names are safe as names of files.
    pub(super) fn has_valid_parts(&self) -> bool {
        let is_name = |part: &String| part.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        !self.parts.is_empty() && self.parts.iter().all(is_name)
    }

    /// Prints what a backup contains. `last` is the number and the time of its last increment.
    pub(super) fn print(
        &self,
        contents: &BackupContents,
        last: Option<(u64, &str)>,
        format: Format,
        environment: &mut Environment<'_>,
    ) -> Result<(), CliError> {
        if let Some(values) = unwritable(contents.buckets.iter()) {
            eprintln!("meridian: warning: {}. A restore needs --keep-conflicts", escape_line(&values));
        }
        let Manifest { began, consistency, .. } = self;
        let BackupContents { buckets, tokens, revision, bytes, .. } = contents;
        let keys: u64 = buckets.values().map(|saved| saved.keys).sum();
        let policies = buckets.values().filter(|saved| saved.policy.is_some()).count();
        let counts = buckets.iter().map(|(bucket, saved)| (bucket.as_str(), saved.keys));
        let tokens = tokens.len();
        let text = match format {
            Format::Json => {
                let mut shown = json!({
                    "began": began, "consistency": consistency, "keys": keys, "bytes": bytes, "policies": policies,
                    "tokens": tokens, "revision": revision, "buckets": counts.collect::<BTreeMap<_, _>>(),
                    "placement": self.placement,
                });
                if let Some((number, time)) = last {
                    (shown["increments"], shown["until"]) = (number.into(), time.into());
                }
                shown.to_string()
            }
            Format::Text(terminal) => {
                let rows = counts.map(|(bucket, keys)| vec![Cell::new(bucket), Cell::new(&keys.to_string())]);
                let table = TextTable::new(terminal, vec![Column::left("BUCKET"), Column::right("KEYS")])
                    .lines(rows.collect());
                let size = *bytes as f64 / 1e6;
                let sums = format!("{size:.1} MB, keys: {keys}, policies: {policies}, tokens: {tokens}");
                let until =
                    last.map(|(number, time)| format!(", with increments up to number {number} of {time}"));
                let scope = self.scope() + &until.unwrap_or_default();
                table
                    + &escape_line(&format!(
                        "complete backup of {began} at the level {consistency}{scope}: {sums}"
                    ))
            }
        };
        environment.write(text + "\n").map(drop)
    }
}

/// Returns the content of [`CHECKSUMS`].
pub(super) fn format_checksums(sums: &Checksums) -> String {
    sums.iter().map(|(file, sum)| format!("{sum}  {file}\n")).collect()
}

pub(super) fn parse_checksums(text: &str) -> Option<Checksums> {
    let entry = |line: &str| {
        line.split_once(' ').map(|(sum, file)| (file.trim_matches([' ', '*']).into(), sum.to_lowercase()))
    };
    text.trim_start_matches('\u{feff}')
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .map(entry)
        .collect()
}

/// Compares the checksum of a file with the one that was saved.
pub(super) fn check_sum(sums: &Checksums, file: &str, found: &str) -> Result<(), String> {
    match sums.get(file) {
        Some(saved) if saved == found => Ok(()),
        Some(_) => Err(format!("{file} is damaged: its checksum is not the one in {CHECKSUMS}")),
        None => Err(format!("{CHECKSUMS} is damaged: it lacks {file}")),
    }
}
