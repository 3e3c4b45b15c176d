//! The keys of a restore: passes the records of a verified backup to the writer of imports.

use super::contents::SavedBucket;
use super::merge::MergedItem;
use super::outcome::RestoreSummary;
use super::part::PartItem;
use super::presence::PresenceQueue;
use super::verify::VerifiedBackup;
use crate::CliError;
use crate::transfer::background::{logged, progress};
use crate::transfer::conflicts::Layers;
use crate::transfer::format::Record;
use crate::transfer::writer::KeyWriter;
use indicatif::ProgressBar;
use meridian_client::Client;
use meridian_core::base::name::{Bucket, Key};
use std::collections::{BTreeMap, BTreeSet};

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

/// The state between two items of a backup.
struct Filling<'a> {
    backup: &'a VerifiedBackup,
    targets: &'a Targets,
    /// The writer; `None` in a dry run.
    writer: Option<&'a mut KeyWriter>,
    client: &'a Client,
    bar: ProgressBar,
    summary: &'a mut RestoreSummary,
    /// The present file, and the target of its last bucket.
    file: String,
    arriving: Option<&'a Bucket>,
    presence: PresenceQueue,
    /// The layer that goes to its side bucket in this pass; `None` in the first pass.
    layer: Option<usize>,
    layers: Layers,
    /// The present bucket, if this pass writes keys of it.
    wanted: Option<(&'a SavedBucket, &'a BucketTarget)>,
    /// The last record, which waits for the next one.
    held: Option<HeldRecord>,
    /// True if the present key is written.
    is_written: bool,
}

struct HeldRecord {
    record: Record,
    begins_key: bool,
    /// True if the cluster is known to have the key.
    exists: bool,
}

/// Writes the keys of some buckets, and counts them. If `summary` counts the keys that exist, those
/// are left alone.
pub(super) async fn fill(
    backup: &VerifiedBackup,
    targets: &Targets,
    client: &Client,
    writer: Option<&mut KeyWriter>,
    summary: &mut RestoreSummary,
) -> Result<(), CliError> {
    summary.kept_live = targets.values().map(|target| target.live.len() as u64).sum();
    let records = targets.keys().map(|bucket| backup.contents.buckets[bucket].records).sum();
    let mut filling = Filling {
        backup,
        targets,
        bar: logged(progress(if writer.is_some() { "restored" } else { "compared" }, Some(records))),
        writer,
        client,
        summary,
        file: String::new(),
        arriving: None,
        presence: PresenceQueue::default(),
        layer: None,
        layers: Layers::default(),
        wanted: None,
        held: None,
        is_written: false,
    };
    let layers = targets.values().map(|target| target.sides.len()).max().unwrap_or(0);
    for layer in [None].into_iter().chain((0..layers).map(Some)) {
        filling.layer = layer;
        let parts = layer.map(|_| &backup.contents.parts_with_conflicts);
        let take = async |next: MergedItem<'_>| filling.arrive(next).await.map_err(|error| error.to_string());
        backup.read_items(parts, take).await.map_err(CliError::Failed)?;
        filling.end_file().await?;
    }
    if let Some(writer) = filling.writer { writer.finish().await } else { Ok(()) }
}

impl Filling<'_> {
    async fn arrive(&mut self, MergedItem { file, item, bytes, .. }: MergedItem<'_>) -> Result<(), CliError> {
        if file != self.file {
            self.end_file().await?;
            self.file = file.into();
            if let Some(writer) = &mut self.writer {
                writer.begin_file(file).await?;
            }
        }
        let asks = self.summary.skipped_existing.is_some() || self.summary.dry_run.is_some();
        if !asks || self.layer.is_some() {
            return self.take(item, false).await;
        } else if let PartItem::Bucket(bucket) = &item {
            self.arriving = self.targets.get(bucket).map(|target| &target.bucket);
        }
        if self.presence.push(item, bytes, self.arriving) { self.take_waiting().await } else { Ok(()) }
    }

    async fn end_file(&mut self) -> Result<(), CliError> {
        self.take_waiting().await?;
        self.advance(None).await
    }

    async fn take_waiting(&mut self) -> Result<(), CliError> {
        for (item, exists) in self.presence.take(self.client).await? {
            self.take(item, exists).await?;
        }
        // Keys that wait for a full load could be written long after they were missing.
        match &mut self.writer {
            Some(writer) => writer.begin_file(&self.file).await,
            None => Ok(()),
        }
    }

    async fn take(&mut self, item: PartItem, exists: bool) -> Result<(), CliError> {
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
        if is_wanted { self.advance(Some((record, exists))).await } else { Ok(()) }
    }

    async fn begin_bucket(&mut self, bucket: &Bucket) -> Result<(), CliError> {
        self.advance(None).await?;
        (self.wanted, self.layers) = (None, Layers::default());
        let Some(target) = self.targets.get(bucket) else { return Ok(()) };
        let Some(name) = self.layer.map_or(Some(&target.bucket), |layer| target.sides.get(layer)) else {
            return Ok(());
        };
        self.wanted = Some((&self.backup.contents.buckets[bucket], target));
        if let Some(writer) = &mut self.writer { writer.begin_bucket(name.clone()).await } else { Ok(()) }
    }

    /// Writes the record that waits, and holds the next one.
    async fn advance(&mut self, next: Option<(Record, bool)>) -> Result<(), CliError> {
        let mut next_begins_key = true;
        if let Some(HeldRecord { record, begins_key, exists }) = self.held.take() {
            if begins_key {
                self.is_written = self.count(&record, exists);
            }
            let more = next.as_ref().map(|(next, _)| next).filter(|next| next.key == record.key);
            next_begins_key = more.is_none();
            if let Some(writer) = self.writer.as_mut().filter(|_| self.is_written) {
                writer.write(&record, begins_key, more).await?;
            }
        }
        self.held = next.map(|(record, exists)| HeldRecord { record, begins_key: next_begins_key, exists });
        Ok(())
    }

    /// Counts the key that begins with this record. Returns true if it is to be written.
    fn count(&mut self, record: &Record, exists: bool) -> bool {
        let (has_expired, summary) = (record.has_expired(), &mut *self.summary);
        let (_, target) = self.wanted.expect("only the records of a wanted bucket are held");
        if let Some(side) = self.layer.map(|layer| &target.sides[layer]) {
            *summary.conflict_buckets.entry(side.as_str().into()).or_default() += u64::from(!has_expired);
            return !has_expired;
        }
        summary.skipped_expired += u64::from(has_expired);
        summary.skipped_leased += u64::from(record.is_leased);
        match &mut summary.skipped_existing {
            _ if has_expired || record.is_leased => false,
            Some(skipped) if exists => {
                *skipped += 1;
                false
            }
            _ => {
                summary.count(&target.bucket, &record.key, exists);
                true
            }
        }
    }
}
