//! The numbers of what a restore has written and left out, or would.

use crate::terminal::escape_bytes;
use meridian_core::base::name::{Bucket, Key};
use serde::Serialize;
use std::collections::BTreeMap;

/// Number of keys that a dry run names of each kind in a bucket.
const EXAMPLES_MAX: usize = 3;

/// The numbers of what was restored and left out.
#[derive(Default, Serialize)]
pub(super) struct RestoreSummary {
    /// The time of the backup, if the command has chosen it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) backup: Option<String>,
    pub(super) restored: u64,
    pub(super) policies: u64,
    pub(super) tokens: u64,
    /// The revision after which the strong keys go on.
    pub(super) revision: Option<u64>,
    pub(super) skipped_expired: u64,
    pub(super) skipped_leased: u64,
    pub(super) skipped_conflicts: u64,
    pub(super) skipped_tokens: u64,
    /// The number of keys that `--only-missing` has left alone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) skipped_existing: Option<u64>,
    pub(super) kept_live: u64,
    /// The number of keys in each side bucket.
    pub(super) conflict_buckets: BTreeMap<String, u64>,
    /// The keys that a dry run would write, by bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) dry_run: Option<BTreeMap<String, PlannedKeys>>,
}

/// The keys that a restore would write to a bucket.
#[derive(Default, Serialize)]
pub(super) struct PlannedKeys {
    create: CountedKeys,
    replace: CountedKeys,
}

#[derive(Default, Serialize)]
struct CountedKeys {
    keys: u64,
    examples: Vec<String>,
}

impl RestoreSummary {
    /// Counts a key that is restored. `exists` is true if the cluster has it.
    pub(super) fn count(&mut self, bucket: &Bucket, key: &Key, exists: bool) {
        self.restored += 1;
        let Some(buckets) = &mut self.dry_run else { return };
        let planned = buckets.entry(bucket.as_str().into()).or_default();
        let counted = if exists { &mut planned.replace } else { &mut planned.create };
        counted.keys += 1;
        if counted.examples.len() < EXAMPLES_MAX {
            counted.examples.push(escape_bytes(key.as_bytes()).to_string());
        }
    }

    pub(super) fn text(&self) -> String {
        let RestoreSummary { restored, policies, tokens, .. } = self;
        let mut lines = Vec::new();
        for (bucket, PlannedKeys { create, replace }) in self.dry_run.iter().flatten() {
            for (verb, CountedKeys { keys, examples }) in [("create", create), ("replace", replace)] {
                let more = if *keys > examples.len() as u64 { ", …" } else { "" };
                if *keys > 0 {
                    lines.push(format!(
                        "would {verb} keys in {bucket}: {keys} ({}{more})",
                        examples.join(", ")
                    ));
                }
            }
        }
        let verb = if self.dry_run.is_some() { "nothing was written; would restore" } else { "restored" };
        lines.push(format!("{verb} keys: {restored}, policies: {policies}, tokens: {tokens}"));
        let skipped = [
            (self.skipped_existing.unwrap_or(0), "keys that exist"),
            (self.skipped_expired, "keys that have expired since"),
            (self.skipped_leased, "keys with a lease, such as locks"),
            (self.skipped_conflicts, "values that no write can create"),
            (self.kept_live, "keys that still have values which no write can create"),
            (self.skipped_tokens, "access tokens (see --with-tokens)"),
        ];
        let skipped = skipped.iter().filter(|(count, _)| *count > 0);
        lines.extend(skipped.map(|(count, what)| format!("skipped {what}: {count}")));
        lines.extend(
            self.conflict_buckets.iter().map(|(name, keys)| format!("keys with conflicts in {name}: {keys}")),
        );
        lines.extend(self.revision.map(|revision| format!("fencing tokens go on above {revision}")));
        lines.join("\n")
    }
}
