//! The file by which the backups of a series are compared without reading their parts. An
//! increment ends with the same for its chain.

use super::contents::BackupContents;
use super::manifest::{Manifest, check_sum};
use super::moment;
use super::part::checksum;
use super::place::{BackupPlace, is_missing, reason};
use crate::terminal::escape_line;
use crate::transfer::clock::now_ms;
use meridian_api::backup::STRONG_PART;
use meridian_server::saved::vector::PartVector;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use time::UtcDateTime;

pub(super) const SUMMARY: &str = "summary.json";
/// Maximum size of the file. A longer one counts as damaged.
const SUMMARY_BYTES_MAX: usize = 256 << 20;

/// The state of a backup's node when the backup began.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BackupSource {
    /// It had the writes of all others.
    Current,
    /// It may have lacked some.
    Stale,
    /// It may have lacked some, and its time was ahead. So it took living keys for expired.
    Ahead,
}

/// The content of [`SUMMARY`].
#[derive(Default, Serialize, Deserialize)]
pub(super) struct BackupSummary {
    /// The buckets with keys, each with the time at which its last key expires, in milliseconds.
    buckets: BTreeMap<String, u64>,
    /// The revision of the strong keys.
    revision: Option<u64>,
    /// The vectors of the other parts, by name. A node of an earlier release tells none.
    parts: BTreeMap<String, PartVector>,
    /// The time at which the last part had arrived, in milliseconds since 1970.
    #[serde(default)]
    pub(super) ended_ms: u64,
    /// If the last increment lacks writes that its chain has had: the last time that had them all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) behind: Option<String>,
}

impl BackupSummary {
    /// Adds a full backup or an increment whose parts have just arrived.
    pub(super) fn add(
        &mut self,
        contents: &BackupContents,
        vectors: Vec<(String, PartVector)>,
        source: BackupSource,
    ) {
        for (bucket, saved) in contents.buckets.iter().filter(|(_, saved)| saved.keys > 0) {
            let until_ms = self.buckets.entry(bucket.as_str().into()).or_default();
            *until_ms = saved.lasts_until_ms.max(*until_ms);
        }
        for (part, mut vector) in vectors {
            // No later change would bring back the keys that such a node has left out.
            vector.position.take_if(|_| source == BackupSource::Ahead);
            self.parts.entry(part).or_default().follow(vector);
        }
        self.revision = self.revision.max(contents.revision);
        self.ended_ms = moment::to_ms(UtcDateTime::now());
    }

    /// True if the parts of a new increment have every write so far.
    pub(super) fn is_within(&self, vectors: &[(String, PartVector)], revision: Option<u64>) -> bool {
        let includes = |(part, vector): &(String, PartVector)| {
            self.parts.get(part).is_none_or(|own| vector.includes(own))
        };
        vectors.iter().all(includes) && revision >= self.revision
    }

    /// Returns the position from which the next increment has the changes of a part.
    pub(super) fn position(&self, part: &str) -> Option<&str> {
        self.parts.get(part)?.position.as_deref()
    }

    /// Reads the summary of a complete backup; `None` if it has none.
    pub(super) async fn read(place: &BackupPlace) -> Result<Option<BackupSummary>, String> {
        let (_, sums) = Manifest::read(place).await?;
        let mut bytes = Vec::new();
        while bytes.len() < SUMMARY_BYTES_MAX {
            let (piece, has_more) = match place.read(SUMMARY, bytes.len() as u64).await {
                Err(error) if is_missing(&error) => return Ok(None),
                read => read.map_err(|error| format!("cannot read {SUMMARY}: {}", reason(&error)))?,
            };
            bytes.extend_from_slice(&piece);
            if !has_more {
                break;
            }
        }
        check_sum(&sums, SUMMARY, &checksum(&bytes))?;
        serde_json::from_slice(&bytes).map(Some).map_err(|error| format!("{SUMMARY} is invalid: {error}"))
    }

    /// True if the backup has a key.
    pub(super) fn has_keys(&self) -> bool {
        !self.buckets.is_empty()
    }

    /// Returns the buckets of which a restore would still write a key.
    pub(super) fn live_buckets(&self) -> impl Iterator<Item = &String> {
        let now_ms = now_ms();
        self.buckets.iter().filter(move |(_, until_ms)| **until_ms > now_ms).map(|(bucket, _)| bucket)
    }

    /// Returns true if a part has every write of that part in another backup; `None` if one of the
    /// two does not tell.
    pub(super) fn includes(&self, other: &BackupSummary, part: &str) -> Option<bool> {
        if part == STRONG_PART {
            return Some(self.revision? >= other.revision?);
        }
        Some(self.parts.get(part)?.includes(other.parts.get(part)?))
    }
}

/// Returns the warning for a backup that lacks writes of the one that began at a time.
pub(super) fn lacks_writes(began: &str) -> String {
    let causes = "its node was cut off, a disk was lost, or the cluster is a new one";
    format!("this backup lacks writes that the one of {} has: {causes}", escape_line(began))
}
