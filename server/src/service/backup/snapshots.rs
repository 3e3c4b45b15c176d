//! The lines of a shard or of the strong keys in one snapshot: all keys, or only those that have
//! changed since a position.

use super::lines::PartLines;
use crate::planted::planted;
use crate::saved::line::ExportLine;
use crate::saved::position::PartPosition;
use crate::saved::vector::PartVector;
use meridian_core::base::id::{Dot, OriginId};
use meridian_core::base::planted::Bug;
use meridian_core::query::dump::{self, DumpEnd};
use meridian_core::query::feed::FeedSource;
use meridian_core::query::increment::{ChangedNames, changed_names};
use meridian_core::store::storage::StorageError;
use meridian_core::strong::StrongCopy;
use std::ops::ControlFlow;

/// The reader of a part.
pub(super) struct PartReader {
    pub(super) since: Option<PartPosition>,
    /// False if the lines go to a node that may be of an earlier release. It would pass the vector
    /// on to a client that has not asked.
    pub(super) takes_vector: bool,
}

impl PartReader {
    /// Writes the lines of a shard. `has_databases` is true if the cluster serves Redis.
    pub(super) fn shard(
        &self,
        source: FeedSource<'_>,
        has_databases: bool,
        lines: &mut PartLines,
    ) -> Result<(), StorageError> {
        let changed = match self.since.as_ref().map(|since| since.0.as_chunks()) {
            Some((pairs, [])) => {
                let dots =
                    Vec::from_iter(pairs.iter().map(|[origin, seq]| Dot::new(OriginId(*origin), *seq)));
                changed_names(source, &dots)?
            }
            _ => None,
        };
        let position = source.frontier.dots().iter().flat_map(|dot| [dot.origin.0, dot.seq]).collect();
        self.begin(PartVector::of(source.reach.vector), position, changed.is_some(), lines);
        let FeedSource { rows, shard, reach, now, .. } = source;
        let dumped = match changed {
            None => dump::shard(rows, reach.vector, now, shard, has_databases, &mut |it| lines.value(it)),
            Some(changed) => changed.iter().try_for_each(|(bucket, key)| {
                let exists = dump::key(source, has_databases, bucket, key, &mut |it| lines.value(it))?;
                if exists || planted().has(Bug::DeletionOmitted) {
                    return Ok(());
                }
                lines.deleted(bucket, key).continue_value().ok_or(DumpEnd::Stopped)
            }),
        };
        match dumped {
            Ok(()) | Err(DumpEnd::Stopped) => Ok(()),
            Err(DumpEnd::Storage(error)) => Err(error),
        }
    }

    /// Writes the lines of the strong keys.
    pub(super) fn strong(&self, copy: StrongCopy<'_>, lines: &mut PartLines) -> Result<(), StorageError> {
        // After a recovery, a revision may stand for other writes.
        let lineage = copy.lineage();
        let lineage = [lineage.founder.0, lineage.recoveries, lineage.recoverer.0];
        let changed = match self.since.as_ref().and_then(|since| since.0.strip_prefix(&lineage)) {
            Some(&[revision]) if revision <= copy.revision() => changed_entries(copy, revision)?,
            _ => None,
        };
        let position = [&lineage[..], &[copy.revision()]].concat();
        self.begin(PartVector::default(), position, changed.is_some(), lines);
        let _gone = lines.line(&ExportLine { revision: Some(copy.revision()), ..ExportLine::default() });
        let Some(changed) = changed else { return all_entries(copy, lines) };
        for (bucket, key) in changed.iter() {
            let flow = match copy.get(bucket, key)? {
                Some(entry) => lines.entry(bucket, key, &entry),
                None => lines.deleted(bucket, key),
            };
            if flow.is_break() {
                break;
            }
        }
        Ok(())
    }

    fn begin(&self, mut vector: PartVector, position: Vec<u64>, changes: bool, lines: &mut PartLines) {
        if self.takes_vector {
            vector.position = PartPosition::new(position).map(|position| position.to_string());
            vector.changes = changes;
            lines.vector(&vector);
        }
    }
}

/// Returns the strong keys that have changed after a revision; `None` if the history cannot tell,
/// or if they are too many.
fn changed_entries(copy: StrongCopy<'_>, mut after: u64) -> Result<Option<ChangedNames>, StorageError> {
    let mut changed = ChangedNames::default();
    while after < copy.revision() {
        let Some(found) = copy.changes(after)? else { return Ok(None) };
        if found.changes.iter().try_for_each(|it| changed.add(&it.bucket, &it.key)).is_break() {
            return Ok(None);
        }
        after = found.reached;
    }
    Ok(Some(changed))
}

fn all_entries(copy: StrongCopy<'_>, lines: &mut PartLines) -> Result<(), StorageError> {
    let mut read = Ok(());
    copy.export(&mut |exported| match exported {
        Ok((bucket, key, entry)) => lines.entry(&bucket, &key, &entry),
        Err(damage) => {
            read = Err(damage);
            ControlFlow::Break(())
        }
    })?;
    read
}
