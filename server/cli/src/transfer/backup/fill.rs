//! The keys of a restore: passes the records of a verified backup to the writer of imports.

use super::contents::SavedBucket;
use super::part::PartItem;
use super::verify::VerifiedBackup;
use crate::CliError;
use crate::transfer::background::progress;
use crate::transfer::conflicts::Layers;
use crate::transfer::format::Record;
use crate::transfer::limits::NodeLimits;
use crate::transfer::writer::KeyWriter;
use indicatif::ProgressBar;
use meridian_client::Client;
use meridian_core::base::name::{Bucket, Key};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The buckets to restore, by their names in the backup.
pub(super) type Targets = BTreeMap<Bucket, BucketTarget>;

/// The places to which the keys of a bucket go.
pub(super) struct BucketTarget {
    pub(super) bucket: Bucket,
    /// A bucket for each layer of the keys with values that no write can create, if those are kept.
    pub(super) sides: Vec<Bucket>,
    /// The keys that are not replaced, because they still have such values.
    pub(super) live: BTreeSet<Key>,
}

/// The numbers of what was restored and left out.
#[derive(Default, Serialize)]
pub(super) struct RestoreSummary {
    pub(super) restored: u64,
    pub(super) policies: u64,
    pub(super) tokens: u64,
    /// The revision after which the strong keys go on.
    pub(super) revision: Option<u64>,
    pub(super) skipped_expired: u64,
    pub(super) skipped_leased: u64,
    pub(super) skipped_conflicts: u64,
    pub(super) skipped_tokens: u64,
    pub(super) kept_live: u64,
    /// The number of keys in each side bucket.
    pub(super) conflict_buckets: BTreeMap<String, u64>,
}

/// The state between two items of a file.
struct Filling<'a> {
    backup: &'a VerifiedBackup,
    targets: &'a Targets,
    writer: KeyWriter,
    bar: ProgressBar,
    summary: RestoreSummary,
    /// The layer that goes to its side bucket in this pass; `None` in the first pass.
    layer: Option<usize>,
    layers: Layers,
    /// The present bucket, if this pass writes keys of it.
    wanted: Option<(&'a SavedBucket, &'a BucketTarget)>,
    /// The last record, which waits for the next one, and true if it begins its key.
    held: Option<(Record, bool)>,
    /// True if the present key is written.
    is_written: bool,
}

/// Writes the keys of some buckets.
pub(super) async fn fill(
    backup: &VerifiedBackup,
    targets: &Targets,
    client: Client,
    timeout: Duration,
    limits: &NodeLimits,
) -> Result<RestoreSummary, CliError> {
    let Some(first) = targets.values().next() else { return Ok(RestoreSummary::default()) };
    let mut filling = Filling {
        backup,
        targets,
        writer: KeyWriter::open(client, first.bucket.clone(), timeout, true, limits).await?,
        bar: progress(
            "restored",
            Some(targets.keys().map(|bucket| backup.contents.buckets[bucket].records).sum()),
        ),
        summary: RestoreSummary {
            kept_live: targets.values().map(|target| target.live.len() as u64).sum(),
            ..RestoreSummary::default()
        },
        layer: None,
        layers: Layers::default(),
        wanted: None,
        held: None,
        is_written: false,
    };
    let layers = targets.values().map(|target| target.sides.len()).max().unwrap_or(0);
    for layer in [None].into_iter().chain((0..layers).map(Some)) {
        filling.layer = layer;
        let is_needed =
            |file: &String| layer.is_none() || backup.contents.files_with_conflicts.contains(file);
        for file in backup.files().into_iter().filter(is_needed) {
            filling.writer.begin_file(&file).await?;
            let take = async |item| filling.take(item).await.map_err(|error| error.to_string());
            backup.read_file(&file, take).await.map_err(CliError::Failed)?;
            filling.advance(None).await?;
        }
    }
    filling.writer.finish().await.map(|()| filling.summary)
}

impl Filling<'_> {
    async fn take(&mut self, item: PartItem) -> Result<(), CliError> {
        let (record, is_writable) = match item {
            PartItem::Bucket(bucket) => return self.begin_bucket(&bucket).await,
            PartItem::Record(record) => (record, true),
            PartItem::Unwritable(value) => (value.record, false),
            _ => return Ok(()),
        };
        let Some((saved, target)) = self.wanted else { return Ok(()) };
        let is_wanted = match self.layer {
            Some(layer) => saved.conflicts.has(&record.key) && self.layers.place(&record) == layer,
            None => {
                self.bar.inc(is_writable.into());
                self.summary.skipped_conflicts += u64::from(!is_writable && target.sides.is_empty());
                is_writable && !target.live.contains(&record.key)
            }
        };
        if is_wanted { self.advance(Some(record)).await } else { Ok(()) }
    }

    async fn begin_bucket(&mut self, bucket: &Bucket) -> Result<(), CliError> {
        self.advance(None).await?;
        (self.wanted, self.layers) = (None, Layers::default());
        let Some(target) = self.targets.get(bucket) else { return Ok(()) };
        let Some(name) = self.layer.map_or(Some(&target.bucket), |layer| target.sides.get(layer)) else {
            return Ok(());
        };
        self.wanted = Some((&self.backup.contents.buckets[bucket], target));
        self.writer.begin_bucket(name.clone()).await
    }

    /// Writes the record that waits, and holds the next one.
    async fn advance(&mut self, next: Option<Record>) -> Result<(), CliError> {
        let mut next_begins_key = true;
        if let Some((record, begins_key)) = self.held.take() {
            if begins_key {
                let side = self.wanted.zip(self.layer).map(|((_, target), layer)| &target.sides[layer]);
                self.is_written = self.summary.count(&record, side);
            }
            let more = next.as_ref().filter(|next| next.key == record.key);
            next_begins_key = more.is_none();
            if self.is_written {
                self.writer.write(&record, begins_key, more).await?;
            }
        }
        self.held = next.map(|next| (next, next_begins_key));
        Ok(())
    }
}

impl RestoreSummary {
    /// Counts the key that begins with this record. Returns true if it is to be written.
    fn count(&mut self, record: &Record, side: Option<&Bucket>) -> bool {
        let has_expired = record.has_expired();
        if let Some(side) = side {
            *self.conflict_buckets.entry(side.as_str().into()).or_default() += u64::from(!has_expired);
            return !has_expired;
        }
        self.skipped_expired += u64::from(has_expired);
        self.skipped_leased += u64::from(record.is_leased);
        let is_written = !has_expired && !record.is_leased;
        self.restored += u64::from(is_written);
        is_written
    }

    pub(super) fn text(&self) -> String {
        let RestoreSummary { restored, policies, tokens, .. } = self;
        let skipped = [
            (self.skipped_expired, "keys that have expired since"),
            (self.skipped_leased, "keys with a lease, such as locks"),
            (self.skipped_conflicts, "values that no write can create"),
            (self.kept_live, "keys that still have values which no write can create"),
            (self.skipped_tokens, "access tokens (see --with-tokens)"),
        ];
        let skipped = skipped.iter().filter(|(count, _)| *count > 0);
        let mut lines: String = skipped.map(|(count, what)| format!("\nskipped {what}: {count}")).collect();
        lines.extend(
            self.conflict_buckets
                .iter()
                .map(|(name, keys)| format!("\nkeys with conflicts in {name}: {keys}")),
        );
        lines.extend(self.revision.map(|revision| format!("\nfencing tokens go on above {revision}")));
        format!("restored keys: {restored}, policies: {policies}, tokens: {tokens}{lines}")
    }
}
