//! The keys of a restore: passes the records of a verified backup to the writer of imports.

use super::part::PartItem;
use super::verify::VerifiedBackup;
use crate::cli::CliError;
use crate::cli::transfer::background::progress;
use crate::cli::transfer::format::Record;
use crate::cli::transfer::writer::KeyWriter;
use indicatif::ProgressBar;
use meridian_client::Client;
use meridian_core::name::Bucket;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// The buckets to restore, each with its new name.
pub(super) type Targets = BTreeMap<Bucket, Bucket>;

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
}

/// The state between two items of a file.
struct Filling<'a> {
    targets: &'a Targets,
    writer: KeyWriter,
    bar: ProgressBar,
    summary: RestoreSummary,
    /// True if the present bucket is restored.
    is_wanted: bool,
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
) -> Result<RestoreSummary, CliError> {
    let Some(first) = targets.values().next() else { return Ok(RestoreSummary::default()) };
    let mut filling = Filling {
        targets,
        writer: KeyWriter::open(client, first.clone(), timeout, true).await?,
        bar: progress(
            "restored",
            Some(targets.keys().map(|bucket| backup.contents.buckets[bucket].records).sum()),
        ),
        summary: RestoreSummary::default(),
        is_wanted: false,
        held: None,
        is_written: false,
    };
    for file in backup.files() {
        filling.writer.begin_file(&file).await?;
        let take = async |item| filling.take(item).await.map_err(|error| error.to_string());
        backup.read_file(&file, take).await.map_err(CliError::Failed)?;
        filling.advance(None).await?;
    }
    filling.writer.finish().await.map(|()| filling.summary)
}

impl Filling<'_> {
    async fn take(&mut self, item: PartItem) -> Result<(), CliError> {
        match item {
            PartItem::Bucket(bucket) => {
                self.advance(None).await?;
                self.is_wanted = self.targets.contains_key(&bucket);
                if let Some(target) = self.targets.get(&bucket) {
                    self.writer.begin_bucket(target.clone()).await?;
                }
            }
            PartItem::Record(record) if self.is_wanted => self.advance(Some(record)).await?,
            PartItem::Unwritable(_) if self.is_wanted => self.summary.skipped_conflicts += 1,
            _ => {}
        }
        Ok(())
    }

    /// Writes the record that waits, and holds the next one.
    async fn advance(&mut self, next: Option<Record>) -> Result<(), CliError> {
        let mut next_begins_key = true;
        if let Some((record, begins_key)) = self.held.take() {
            if begins_key {
                self.is_written = self.summary.count(&record);
            }
            let more = next.as_ref().filter(|next| next.key == record.key);
            next_begins_key = more.is_none();
            if self.is_written {
                self.writer.write(&record, begins_key, more).await?;
            }
            self.bar.inc(1);
        }
        self.held = next.map(|next| (next, next_begins_key));
        Ok(())
    }
}

impl RestoreSummary {
    /// Counts the key that begins with this record. Returns true if it is to be written.
    fn count(&mut self, record: &Record) -> bool {
        let has_expired = record.has_expired();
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
            (self.skipped_conflicts, "values of conflicting types"),
            (self.skipped_tokens, "access tokens (see --with-tokens)"),
        ];
        let skipped = skipped.iter().filter(|(count, _)| *count > 0);
        let mut lines: String = skipped.map(|(count, what)| format!("\nskipped {what}: {count}")).collect();
        lines.extend(self.revision.map(|revision| format!("\nfencing tokens go on above {revision}")));
        format!("restored keys: {restored}, policies: {policies}, tokens: {tokens}{lines}")
    }
}
