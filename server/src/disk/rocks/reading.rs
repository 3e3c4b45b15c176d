//! Reads and scans of rows, from the caches or from RocksDB.

use super::options::Db;
use super::row_cache::{ROW_BYTES_MAX, RowName};
use super::slot_lists::{self, slot_row};
use super::waiting;
use super::{Inner, Snapshot, View};
use meridian_core::store::storage::{Look, Space, StorageError, Visit, prefix_end, scan_end};
use rocksdb::{DBPinnableSlice, DBRawIteratorWithThreadMode, ReadOptions, SnapshotWithThreadMode};
use std::ops::ControlFlow;

type RawRows<'a> = DBRawIteratorWithThreadMode<'a, Db>;

/// A function that is called before RocksDB is asked for rows with a prefix.
pub(super) type BeforeRead<'a> = &'a (dyn Fn(Space, &[u8]) -> Result<(), StorageError> + Sync);

/// The way to the rows of one version.
#[derive(Clone, Copy)]
pub(super) struct Reading<'a> {
    pub(super) version: u64,
    /// `None` for the latest rows.
    pub(super) snapshot: Option<&'a SnapshotWithThreadMode<'a, Db>>,
    /// Options for single reads, made once.
    pub(super) options: &'a ReadOptions,
    pub(super) before: BeforeRead<'a>,
}

impl Reading<'_> {
    /// Returns new options, to which a scan adds its bounds.
    fn new_options(self) -> ReadOptions {
        let mut options = ReadOptions::default();
        self.snapshot.into_iter().for_each(|snapshot| options.set_snapshot(snapshot));
        waiting::limited(options)
    }
}

impl Snapshot {
    /// Returns the way to the rows of this view.
    pub(super) fn reading(&self) -> Reading<'_> {
        let View { snapshot, version, options } = self.0.borrow_dependent();
        Reading { snapshot: Some(snapshot), options, ..self.0.borrow_owner().reading(*version) }
    }
}

impl Inner {
    /// Returns the way to the latest rows, which have this version.
    pub(super) fn reading(&self, version: u64) -> Reading<'_> {
        Reading { version, snapshot: None, options: &self.latest, before: &|_, _| Ok(()) }
    }

    /// Reads a row.
    pub(super) fn look_cached(
        &self,
        space: Space,
        key: &[u8],
        reading: Reading<'_>,
        look: Look<'_>,
    ) -> Result<(), StorageError> {
        self.pace.count_lookup();
        let mut show = |value: Option<&[u8]>| value.into_iter().for_each(&mut *look);
        let read = || {
            (reading.before)(space, key)?;
            let limited = waiting::is_cache_only().then(|| reading.new_options());
            self.get(space, key, limited.as_ref().unwrap_or(reading.options))
        };
        if let Some((prefix, suffix)) = slot_row(space, key) {
            let find = |list: &[u8]| show(slot_lists::find(list, suffix));
            if self.slot_list(prefix, reading, find)?.is_some() {
                return Ok(());
            }
        } else if let Some(name) = RowName::of(space, key) {
            return self.rows.look(name, reading.version, read, show);
        }
        show(read()?.as_deref());
        Ok(())
    }

    /// Scans rows.
    pub(super) fn scan_cached(
        &self,
        space: Space,
        prefix: &[u8],
        from: &[u8],
        reading: Reading<'_>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        if let Some((_, [])) = slot_row(space, prefix).filter(|_| from <= prefix)
            && let Some(list) = self.slot_list(prefix, reading, <[u8]>::to_vec)?
        {
            for (suffix, value) in slot_lists::rows(&list) {
                if visit(&[prefix, suffix].concat(), value)?.is_break() {
                    break;
                }
            }
            return Ok(());
        }
        self.scan(space, prefix, from, reading, visit)
    }

    /// Shows the slots with a prefix to `look`. Returns `None` if they are too many for the cache.
    fn slot_list<T>(
        &self,
        prefix: &[u8],
        reading: Reading<'_>,
        look: impl FnOnce(&[u8]) -> T,
    ) -> Result<Option<T>, StorageError> {
        let read = || {
            let mut list = Vec::new();
            self.scan(Space::Cell, prefix, &[], reading, &mut |key, value| {
                slot_lists::push(&mut list, (&key[prefix.len()..], value));
                Ok(if list.len() > ROW_BYTES_MAX {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                })
            })?;
            Ok((list.len() <= ROW_BYTES_MAX).then_some(list))
        };
        self.rows.look(RowName::of_slots(prefix), reading.version, read, |list| list.map(look))
    }

    pub(super) fn get(
        &self,
        space: Space,
        key: &[u8],
        options: &ReadOptions,
    ) -> Result<Option<DBPinnableSlice<'_>>, StorageError> {
        self.pace
            .time(|| self.db.get_pinned_cf_opt(self.family(space), key, options))
            .map_err(|error| self.read_error(space, key, &error))
    }

    pub(super) fn scan(
        &self,
        space: Space,
        prefix: &[u8],
        from: &[u8],
        reading: Reading<'_>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        (reading.before)(space, prefix)?;
        let mut options = reading.new_options();
        if let Some(end) = prefix_end(prefix) {
            options.set_iterate_upper_bound(end);
        }
        let first = prefix.max(from);
        let mut rows = self.db.raw_iterator_cf_opt(self.family(space), options);
        self.pace.time(|| rows.seek(first));
        // A prefix of only 0xff bytes has no upper bound: `walk` stops at the first other key.
        self.walk(rows, RawRows::next, space, prefix, first, visit)
    }

    pub(super) fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        reading: Reading<'_>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        (reading.before)(space, prefix)?;
        let mut options = reading.new_options();
        let end = scan_end(prefix, before);
        if end.as_deref().is_some_and(|end| end <= prefix) {
            return Ok(());
        }
        options.set_iterate_lower_bound(prefix);
        if let Some(end) = end {
            options.set_iterate_upper_bound(end);
        }
        let mut rows = self.db.raw_iterator_cf_opt(self.family(space), options);
        self.pace.time(|| rows.seek_to_last());
        self.walk(rows, RawRows::prev, space, prefix, prefix, visit)
    }

    /// Visits the rows with a prefix, beginning at the iterator's position. If not even the first
    /// row can be read, the error names `first`.
    fn walk<'a>(
        &'a self,
        mut rows: RawRows<'a>,
        step: fn(&mut RawRows<'a>),
        space: Space,
        prefix: &[u8],
        first: &[u8],
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        let mut last: Option<Vec<u8>> = None;
        while let Some((key, value)) = rows.item() {
            if !key.starts_with(prefix) || visit(key, value)?.is_break() {
                return Ok(());
            }
            let seen = last.get_or_insert_default();
            seen.clear();
            seen.extend_from_slice(key);
            self.pace.time(|| step(&mut rows));
        }
        // An iterator also ends at an error.
        rows.status().map_err(|error| self.read_error(space, last.as_deref().unwrap_or(first), &error))
    }
}
