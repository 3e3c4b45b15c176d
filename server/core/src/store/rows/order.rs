//! Rows of the [order](crate::store::order) of collections. They lie among the counts of their
//! shard, and go with them. `key` is the prefix of a key's rows.

use super::counts::{PAGE, PLACED, row};
use super::sealed::{get_row, put_row};
use crate::base::codec::{self, Encode};
use crate::base::path::PathKind;
use crate::store::order::{Page, PageId, Placed};
use crate::store::storage::{Batch, Read, Space, StorageError};
use alloc::vec::Vec;

fn page_row(key: &[u8], id: PageId) -> Vec<u8> {
    let mut row = row(PAGE, key);
    row.extend_from_slice(&id.0.to_be_bytes());
    row
}

/// Returns the row of an element. Its kind keeps its name apart from the rest of a key.
fn placed_row(key: &[u8], (kind, name): (PathKind, &[u8])) -> Vec<u8> {
    [&row(PLACED, key)[..], &[kind as u8], name].concat()
}

pub(crate) fn get_page(disk: &dyn Read, key: &[u8], id: PageId) -> Result<Option<Page>, StorageError> {
    get_row(disk, Space::Meta, &page_row(key, id), Page::decode)
}

/// Writes a page, or deletes an empty one.
pub(crate) fn put_page(batch: &mut Batch, key: &[u8], id: PageId, page: &Page) {
    if page.len() == 0 {
        batch.delete(Space::Meta, page_row(key, id));
    } else {
        put_row(batch, Space::Meta, page_row(key, id), page.to_bytes());
    }
}

/// Reads the trees that have a member, with its score in each.
pub(crate) fn get_placed(
    disk: &dyn Read,
    key: &[u8],
    name: (PathKind, &[u8]),
) -> Result<Vec<Placed>, StorageError> {
    let found = get_row(disk, Space::Meta, &placed_row(key, name), |input| input.list(Placed::BYTES_MIN))?;
    Ok(found.unwrap_or_default())
}

pub(crate) fn put_placed(batch: &mut Batch, key: &[u8], name: (PathKind, &[u8]), placed: &[Placed]) {
    if placed.is_empty() {
        return batch.delete(Space::Meta, placed_row(key, name));
    }
    let mut body = Vec::new();
    codec::put_list(&mut body, placed);
    put_row(batch, Space::Meta, placed_row(key, name), body);
}
