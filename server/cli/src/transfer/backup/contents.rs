//! The contents of a backup, as far as they fit into memory: everything but the keys
//! that writes can create.

use super::part::{PartItem, UnwritableValue};
use crate::terminal::escape_bytes;
use crate::transfer::conflicts::{Conflicts, Layers};
use crate::transfer::format::Record;
use meridian_core::base::name::{Bucket, Key};
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};

/// The sums of one or more parts.
#[derive(Default)]
pub(super) struct BackupContents {
    pub(super) buckets: BTreeMap<Bucket, SavedBucket>,
    pub(super) tokens: Vec<Box<RawValue>>,
    /// The revision of the strong keys, if they were enabled.
    pub(super) revision: Option<u64>,
    /// True if the buckets `redis-N` are databases of Redis.
    pub(super) has_databases: bool,
    pub(super) bytes: u64,
    /// The parts with values that no write can create.
    pub(super) parts_with_conflicts: BTreeSet<String>,
    /// The bucket of the last record, its key, and the layers of that key.
    last: Option<(Bucket, Option<Key>, Layers)>,
}

/// The sums of a bucket.
#[derive(Default)]
pub(super) struct SavedBucket {
    pub(super) keys: u64,
    pub(super) records: u64,
    pub(super) is_strong: bool,
    /// The time up to which a restore would write some key, in milliseconds since 1970.
    pub(super) lasts_until_ms: u64,
    pub(super) policy: Option<Box<RawValue>>,
    /// Number of values that no write can create, and where the first one is.
    pub(super) unwritable: u64,
    pub(super) first_unwritable: Option<String>,
    /// The keys with such values, and the most layers that a key needs.
    pub(super) conflicts: Conflicts,
    pub(super) layers: usize,
    /// The bytes and the key of the longest value.
    pub(super) longest: Option<(usize, Key)>,
    /// The bytes that the records count as strong keys, without the name of the bucket.
    pub(super) strong_bytes: u64,
}

impl SavedBucket {
    fn count(&mut self, record: &Record, last_key: &mut Option<Key>, layers: &mut Layers) {
        self.keys += u64::from(last_key.replace(record.key.clone()).as_ref() != Some(&record.key));
        self.layers = self.layers.max(layers.place(record) + 1);
        if !record.is_leased {
            self.lasts_until_ms = self.lasts_until_ms.max(record.expires_at_ms.unwrap_or(u64::MAX));
        }
        if !record.is_leased && !record.has_expired() {
            self.strong_bytes += record.strong_bytes();
            if self.longest.as_ref().is_none_or(|(bytes, _)| *bytes < record.value_bytes()) {
                self.longest = Some((record.value_bytes(), record.key.clone()));
            }
        }
    }
}

impl BackupContents {
    /// Counts the next item of a part. The sums must be of this part alone.
    pub(super) fn count(&mut self, part: &str, file: &str, item: PartItem) {
        let last = self
            .last
            .as_mut()
            .and_then(|(bucket, key, layers)| Some((self.buckets.get_mut(bucket)?, key, layers)));
        match (item, last) {
            (PartItem::Bucket(bucket), _) => {
                self.buckets.entry(bucket.clone()).or_default().is_strong = self.revision.is_some();
                self.last = Some((bucket, None, Layers::default()));
            }
            (PartItem::Record(record), Some((saved, key, layers))) => {
                saved.records += 1;
                saved.count(&record, key, layers);
            }
            (PartItem::Unwritable(value), Some((saved, key, layers))) => {
                let UnwritableValue { record, kind, cause } = *value;
                saved.unwritable += 1;
                saved.count(&record, key, layers);
                saved.conflicts.add(&record, kind);
                saved.first_unwritable.get_or_insert_with(|| {
                    format!(
                        "{file}: `{}` in line {} ({cause})",
                        escape_bytes(record.key.as_bytes()),
                        record.line
                    )
                });
                self.parts_with_conflicts.insert(part.into());
            }
            (PartItem::Record(_) | PartItem::Unwritable(_), None) => unreachable!("a key follows its bucket"),
            (PartItem::Policy(bucket, policy), _) => {
                self.buckets.entry(bucket).or_default().policy = Some(policy);
            }
            (PartItem::Deleted(_), _) => {}
            (PartItem::Redis, _) => self.has_databases = true,
            (PartItem::Token(token), _) => self.tokens.push(token),
            (PartItem::Revision(revision), _) => self.revision = Some(revision),
        }
    }

    /// Adds the sums of another part.
    pub(super) fn add(&mut self, part: BackupContents) {
        for (bucket, more) in part.buckets {
            let saved = self.buckets.entry(bucket).or_default();
            saved.keys += more.keys;
            saved.records += more.records;
            saved.is_strong |= more.is_strong;
            saved.lasts_until_ms = saved.lasts_until_ms.max(more.lasts_until_ms);
            saved.policy = saved.policy.take().or(more.policy);
            saved.unwritable += more.unwritable;
            saved.first_unwritable = saved.first_unwritable.take().or(more.first_unwritable);
            saved.conflicts.append(more.conflicts);
            saved.layers = saved.layers.max(more.layers);
            saved.longest = saved.longest.take().max(more.longest);
            saved.strong_bytes += more.strong_bytes;
        }
        self.parts_with_conflicts.extend(part.parts_with_conflicts);
        self.tokens.extend(part.tokens);
        self.revision = self.revision.or(part.revision);
        self.has_databases |= part.has_databases;
        self.bytes += part.bytes;
    }
}

/// Describes the values of some buckets that no write can create, if there are any.
pub(super) fn unwritable<'a>(
    buckets: impl Iterator<Item = (&'a Bucket, &'a SavedBucket)> + Clone,
) -> Option<String> {
    let count: u64 = buckets.clone().map(|(_, saved)| saved.unwritable).sum();
    let (bucket, first) =
        buckets.clone().find_map(|(bucket, saved)| Some((bucket, saved.first_unwritable.as_ref()?)))?;
    Some(format!(
        "no write can create {count} of the values, the first in the bucket {}, {first}",
        bucket.as_str()
    ))
}
