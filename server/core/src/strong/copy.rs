//! Reads of a node's own copy of the store: keys, pages, and the history for watches.

use super::request::{ListedEntry, Revision, StrongEntry, StrongPage};
use super::rows::{self, Area, Header};
use crate::base::codec::Encode;
use crate::base::name::{Bucket, Key};
use crate::cluster::coordinator::Lineage;
use crate::cluster::round::Round;
use crate::query::listing::{Position, Query};
use crate::store::storage::{Read, StorageError, prefix_end};
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// Bytes of values that a page reads, listed or not, and bytes of history that one call reads.
/// Beyond it the page or the call ends early.
const READ_BYTES_MAX: usize = 1 << 20;

/// A copy of the store on a disk or in a snapshot.
#[derive(Clone, Copy)]
pub struct StrongCopy<'a> {
    area: Area<'a>,
    header: Header,
}

/// A key with its bucket and state, or the damage of its row.
pub type ExportedKey = Result<(Bucket, Key, StrongEntry), StorageError>;

/// A part of the history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryChanges {
    /// The changes of the keys of all buckets, in the order of their revisions.
    pub changes: Vec<EntryChange>,
    /// The revision up to which the changes are complete.
    pub reached: Revision,
    /// True if a restore has raised the revision among them. A cursor from before may be one of the
    /// cluster that the backup is of, whose later changes are not here.
    pub has_restore: bool,
}

/// A change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryChange {
    /// The revision of the change.
    pub revision: Revision,
    /// The bucket.
    pub bucket: Bucket,
    /// The key.
    pub key: Key,
    /// The new state; `None` if the key was deleted.
    pub entry: Option<StrongEntry>,
}

impl<'a> StrongCopy<'a> {
    /// Opens the copy on a disk; `None` if there is none.
    ///
    /// # Errors
    /// Returns errors of the storage, as all reads of a copy do.
    pub fn open(disk: &'a dyn Read) -> Result<Option<StrongCopy<'a>>, StorageError> {
        Ok(rows::get_header(disk)?.map(|header| StrongCopy { area: header.area(disk), header }))
    }

    /// True if the copy counts in the maps of this lineage. Otherwise it waits to be replaced, and
    /// must not answer clients.
    pub fn counts_in(&self, lineage: Lineage) -> bool {
        self.header.counts_in(lineage)
    }

    /// Returns the lineage in which the copy was written.
    pub fn lineage(&self) -> Lineage {
        self.header.lineage
    }

    /// Returns the last revision of the copy.
    pub fn revision(&self) -> Revision {
        self.header.revision
    }

    /// Reads a key.
    pub fn get(&self, bucket: &Bucket, key: &Key) -> Result<Option<StrongEntry>, StorageError> {
        self.area.get(&rows::key_row(bucket, key.as_bytes()))
    }

    /// Lists a page of a bucket's keys.
    pub fn list(&self, bucket: &Bucket, query: &Query) -> Result<StrongPage, StorageError> {
        list(self.area, bucket, query)
    }

    /// Returns the next changes after a revision; `None` if the history does not reach back to it.
    /// A revision that the copy has not reached has no changes yet.
    pub fn changes(&self, after: Revision) -> Result<Option<EntryChanges>, StorageError> {
        if after < self.header.history_from {
            return Ok(None);
        }
        let mut found = EntryChanges { changes: Vec::new(), reached: after, has_restore: false };
        for round in history(self.area, &self.header, after)? {
            found.reached = round.to();
            found.has_restore |= round.skipped > 0;
            let revisions = (round.from + 1..).zip(round.revisions).filter(|(revision, _)| *revision > after);
            for (revision, changes) in revisions {
                for change in changes {
                    let Some((bucket, key)) = rows::key_of_row(&change.row) else { continue };
                    let entry = change.value.map(|value| StrongEntry::from_bytes(&value)).transpose();
                    let entry = entry.map_err(|_| self.area.corrupt(&change.row))?;
                    found.changes.push(EntryChange { revision, bucket, key, entry });
                }
            }
        }
        Ok(Some(found))
    }

    /// Visits the keys of all buckets in order. A damaged row is passed as its error.
    ///
    /// # Errors
    /// Returns [`StorageError::Io`].
    pub fn export(&self, visit: &mut dyn FnMut(ExportedKey) -> ControlFlow<()>) -> Result<(), StorageError> {
        self.area.scan_sealed(&[rows::KEY], &[], &mut |row, sealed| {
            let name = rows::key_of_row(row).ok_or_else(|| self.area.corrupt(row));
            Ok(visit(name.and_then(|(bucket, key)| Ok((bucket, key, self.area.open(row, sealed)?)))))
        })
    }
}

/// Returns the next rounds with revisions after `after`, which must be in the history: at least
/// one, if the copy has such revisions.
pub(super) fn history(area: Area<'_>, header: &Header, after: Revision) -> Result<Vec<Round>, StorageError> {
    let mut rounds: Vec<Round> = Vec::new();
    if after >= header.revision {
        return Ok(rounds);
    }
    let mut bytes = 0;
    let first = rows::history_row(after + 1);
    area.scan_sealed(&[rows::HISTORY], &first, &mut |row, sealed| {
        rounds.push(area.open(row, sealed)?);
        bytes += sealed.len();
        Ok(if bytes < READ_BYTES_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    let begins = rounds.first().is_some_and(|first| first.from <= after);
    if begins && rounds.is_sorted_by(|one, next| one.to() == next.from) {
        Ok(rounds)
    } else {
        Err(area.corrupt(&first))
    }
}

/// Lists a page of a bucket's keys.
pub(super) fn list(area: Area<'_>, bucket: &Bucket, query: &Query) -> Result<StrongPage, StorageError> {
    let (mut first, mut end) = query.range();
    let mut page = StrongPage::default();
    let mut bytes = 0;
    // Each common prefix ends a scan, and the next one begins beyond it.
    loop {
        let mut common = None;
        let (from, before) = (first.clone(), end.clone());
        area.scan_keys(bucket, &from, before.as_deref(), query.reverse, &mut |key, mut entry| {
            if page.keys.len() + page.prefixes.len() >= query.limit || bytes >= READ_BYTES_MAX {
                let rest = if query.reverse { end.clone() } else { Some(first.clone()) };
                page.next = Some(Position(rest.unwrap_or_else(|| successor(&key))));
                return ControlFlow::Break(());
            }
            let value_bytes = entry.value.bytes.len();
            bytes += key.as_bytes().len() + value_bytes;
            common = query.folded(key.as_bytes());
            if common.is_some() {
                return ControlFlow::Break(());
            }
            if query.reverse {
                end = Some(key.as_bytes().to_vec());
            } else {
                first = successor(&key);
            }
            if !query.values {
                entry.value.bytes = Vec::new();
            }
            page.keys.push(ListedEntry { key, entry, value_bytes: value_bytes as u64 });
            ControlFlow::Continue(())
        })?;
        let Some(common) = common else { return Ok(page) };
        page.prefixes.push(common.clone());
        match prefix_end(&common) {
            _ if query.reverse => end = Some(common),
            Some(beyond) => first = beyond,
            None => return Ok(page),
        }
    }
}

/// Returns the first bytes after a key.
fn successor(key: &Key) -> Vec<u8> {
    [key.as_bytes(), &[0]].concat()
}
