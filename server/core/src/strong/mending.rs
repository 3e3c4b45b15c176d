//! The changes that make a copy usable for a recovery.

use super::request::{LEASE_TTL_MS, StrongEntry};
use super::rows::{self, Area, LeaseRow};
use crate::base::codec::Encode;
use crate::cluster::round::RowChange;
use crate::store::storage::StorageError;
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// Returns the changes that delete the damaged rows, and that write again what the intact keys
/// refer to. So each item can be taken, and each key ends with its lease.
pub(super) fn changes(area: Area<'_>) -> Result<Vec<RowChange>, StorageError> {
    let mut deleted = Vec::new();
    let mut written = Vec::new();
    let scanned = area.scan_sealed(&[], &[], &mut |row, sealed| {
        if area.unseal(row, sealed).is_err() {
            deleted.push(RowChange { row: row.to_vec(), value: None });
        } else if row.first() == Some(&rows::KEY) {
            written.extend(rows_of_key(area, row, &area.open(row, sealed)?));
        }
        Ok(ControlFlow::Continue(()))
    });
    match scanned {
        // The disk cannot be read on. The next read of that place finds the damage again.
        Ok(()) | Err(StorageError::Corrupt { .. }) => Ok([deleted, written].concat()),
        Err(error) => Err(error),
    }
}

/// Returns the changes that give each lease its full time again. A lost write may have renewed it
/// after its checkpoint.
pub(super) fn without_checkpoints(area: Area<'_>) -> Result<Vec<RowChange>, StorageError> {
    let mut changes = Vec::new();
    let scanned = area.scan_sealed(&[rows::LEASE], &[rows::LEASE], &mut |row, sealed| {
        // The leader finds a damaged row when it reads the leases.
        if let Ok(lease @ LeaseRow { left_ms: 1.., .. }) = area.open(row, sealed) {
            let value = Some(LeaseRow { left_ms: 0, ..lease }.to_bytes());
            changes.push(RowChange { row: row.to_vec(), value });
        }
        Ok(ControlFlow::Continue(()))
    });
    match scanned {
        Ok(()) | Err(StorageError::Corrupt { .. }) => Ok(changes),
        Err(error) => Err(error),
    }
}

/// Returns the rows that a key needs beside its own.
fn rows_of_key(area: Area<'_>, row: &[u8], entry: &StrongEntry) -> Vec<RowChange> {
    let empty = |row| RowChange { row, value: Some(Vec::new()) };
    let Some(id) = entry.lease else {
        let item = entry.attempts.and(rows::key_of_row(row));
        let prefix = item.map(|(bucket, key)| rows::ready_prefix_of_item(&bucket, &key));
        return Vec::from_iter(
            prefix.map(|prefix| empty([&prefix[..], &entry.created.to_be_bytes()].concat())),
        );
    };
    let mut changes = Vec::from([empty(rows::bound_row(id, row))]);
    if !matches!(area.get::<LeaseRow>(&rows::lease_row(id)), Ok(Some(_))) {
        // The holder may rely on the longest time.
        let lease = LeaseRow { ttl_ms: *LEASE_TTL_MS.end(), owner: None, keys: 0, bytes: 0, left_ms: 0 };
        changes.push(RowChange { row: rows::lease_row(id), value: Some(lease.to_bytes()) });
    }
    changes
}
