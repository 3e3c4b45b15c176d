//! The salvage of a database that was found damaged before or during its migration.

use super::values;
use crate::base::codec::Encode as _;
use crate::causal::delta::Delta;
use crate::store::rows;
use crate::store::storage::{Look, Read, Space, StorageError, Visit};
use alloc::vec::Vec;

/// A view of a damaged database that shows deltas and log ranges of format 4 as today's. Each row
/// is judged by itself, because the rows with the format and the position may be unreadable.
pub struct AnyFormat<R>(pub R);

impl<R: Read> Read for AnyFormat<R> {
    fn look(&self, space: Space, key: &[u8], look: Look<'_>) -> Result<(), StorageError> {
        self.0.look(space, key, &mut |value| look(if_old(space, key, value).as_deref().unwrap_or(value)))
    }

    fn scan(&self, space: Space, prefix: &[u8], from: &[u8], visit: Visit<'_>) -> Result<(), StorageError> {
        self.0.scan(space, prefix, from, &mut |row, value| {
            visit(row, if_old(space, row, value).as_deref().unwrap_or(value))
        })
    }

    fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.0.scan_back(space, prefix, before, &mut |row, value| {
            visit(row, if_old(space, row, value).as_deref().unwrap_or(value))
        })
    }
}

/// Returns the new value of a row that is valid in format 4, and is no delta of today.
fn if_old(space: Space, row: &[u8], value: &[u8]) -> Option<Vec<u8>> {
    let rewritten = values::rewritten(space, row, value).ok()??;
    rows::open_row(space, row, value, Delta::decode).is_err().then_some(rewritten)
}
