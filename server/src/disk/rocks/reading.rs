//! Reads and scans of rows, from the caches or from RocksDB.

use super::Inner;
use super::options::Db;
use super::row_cache::ROW_BYTES_MAX;
use super::slot_lists::{self, slot_row};
use super::waiting;
use meridian_core::storage::{Space, StorageError, Visit, prefix_end, scan_end};
use rocksdb::{DBRawIteratorWithThreadMode, ReadOptions};
use std::ops::ControlFlow;

type RawRows<'a> = DBRawIteratorWithThreadMode<'a, Db>;

impl Inner {
    /// Reads a row with options that show `version`, or the latest rows if that is their version.
    pub(super) fn get_cached(
        &self,
        space: Space,
        key: &[u8],
        version: u64,
        options: &ReadOptions,
        scan_options: &dyn Fn() -> ReadOptions,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        self.pace.count_lookup();
        if let Some((prefix, suffix)) = slot_row(space, key)
            && let Some(list) = self.slot_list(prefix, version, scan_options)?
        {
            return Ok(slot_lists::rows(&list)
                .find(|(other, _)| *other == suffix)
                .map(|(_, value)| value.into()));
        }
        let read = || {
            let limited = waiting::is_cache_only().then(|| waiting::limited(scan_options()));
            self.get(space, key, limited.as_ref().unwrap_or(options))
        };
        if space == Space::Head { self.heads.get(key, version, read) } else { read() }
    }

    /// Scans rows, like [`Inner::get_cached`].
    pub(super) fn scan_cached(
        &self,
        space: Space,
        prefix: &[u8],
        from: &[u8],
        version: u64,
        options: &dyn Fn() -> ReadOptions,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        if let Some((_, [])) = slot_row(space, prefix).filter(|_| from <= prefix)
            && let Some(list) = self.slot_list(prefix, version, options)?
        {
            for (suffix, value) in slot_lists::rows(&list) {
                if visit(&[prefix, suffix].concat(), value)?.is_break() {
                    break;
                }
            }
            return Ok(());
        }
        self.scan(space, prefix, from, options(), visit)
    }

    /// Returns the slots with a prefix; `None` if they are too many for the cache.
    fn slot_list(
        &self,
        prefix: &[u8],
        version: u64,
        options: &dyn Fn() -> ReadOptions,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        self.slots.get(prefix, version, || {
            let mut list = Vec::new();
            self.scan(Space::Cell, prefix, &[], options(), &mut |key, value| {
                slot_lists::push(&mut list, (&key[prefix.len()..], value));
                Ok(if list.len() > ROW_BYTES_MAX {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                })
            })?;
            Ok((list.len() <= ROW_BYTES_MAX).then_some(list))
        })
    }

    pub(super) fn get(
        &self,
        space: Space,
        key: &[u8],
        options: &ReadOptions,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        self.pace
            .time(|| self.db.get_cf_opt(self.family(space), key, options))
            .map_err(|error| self.read_error(space, key, &error))
    }

    pub(super) fn scan(
        &self,
        space: Space,
        prefix: &[u8],
        from: &[u8],
        mut options: ReadOptions,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        if let Some(end) = prefix_end(prefix) {
            options.set_iterate_upper_bound(end);
        }
        let first = prefix.max(from);
        let mut rows = self.db.raw_iterator_cf_opt(self.family(space), waiting::limited(options));
        self.pace.time(|| rows.seek(first));
        // A prefix of only 0xff bytes has no upper bound: `walk` stops at the first other key.
        self.walk(rows, RawRows::next, space, prefix, first, visit)
    }

    pub(super) fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        mut options: ReadOptions,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        let end = scan_end(prefix, before);
        if end.as_deref().is_some_and(|end| end <= prefix) {
            return Ok(());
        }
        options.set_iterate_lower_bound(prefix);
        if let Some(end) = end {
            options.set_iterate_upper_bound(end);
        }
        let mut rows = self.db.raw_iterator_cf_opt(self.family(space), waiting::limited(options));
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
