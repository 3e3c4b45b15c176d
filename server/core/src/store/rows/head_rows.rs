//! Reads the row of a head, whole or only as far as its types.

use super::cells::decode_count;
use super::keys::KeyRef;
use super::origins::Origins;
use super::sealed::get_row;
use crate::base::codec::{DecodeError, Reader};
use crate::causal::cell::{Cell, Sibling, Type};
use crate::store::storage::{Read, StorageError};

/// Reads the head of a key or field. It is empty if there is none.
pub(crate) fn get_head(
    disk: &dyn Read,
    origins: &Origins,
    key_ref: KeyRef<'_>,
) -> Result<Cell<Sibling>, StorageError> {
    get_stored_head(disk, origins, key_ref).map(Option::unwrap_or_default)
}

/// Like [`get_head`], but returns `None` if there is no row. A placeholder is an empty head.
pub(crate) fn get_stored_head(
    disk: &dyn Read,
    origins: &Origins,
    key_ref: KeyRef<'_>,
) -> Result<Option<Cell<Sibling>>, StorageError> {
    get_head_row(disk, key_ref, |input| Cell::decode_row(origins, input))
}

fn get_head_row<T>(
    disk: &dyn Read,
    key_ref: KeyRef<'_>,
    decode: impl Fn(&mut Reader<'_>) -> Result<T, DecodeError>,
) -> Result<Option<T>, StorageError> {
    key_ref.with_head(|space, row| get_row(disk, space, row, decode))
}

/// Checks whether the row of a key's head exists and holds a head. No value is decoded.
pub(crate) fn head_row(
    disk: &dyn Read,
    origins: &Origins,
    key_ref: KeyRef<'_>,
) -> Result<HeadRow, StorageError> {
    let found = get_head_row(disk, key_ref, |input| {
        let (count, _) = decode_count(input)?;
        for _ in 0..count {
            origins.dot(input)?;
            if let (Some(_), _) = Sibling::decode_type(input)? {
                input.take(input.left())?;
                return Ok(HeadRow::with(count, true));
            }
        }
        Ok(HeadRow::with(count, false))
    })?;
    Ok(found.unwrap_or(HeadRow::None))
}

/// Checks whether a key's head has a type that is no set or map. No value is decoded. Returns
/// `None` if there is no row.
pub(crate) fn head_has_value(
    disk: &dyn Read,
    origins: &Origins,
    key_ref: KeyRef<'_>,
) -> Result<Option<bool>, StorageError> {
    get_head_row(disk, key_ref, |input| {
        for _ in 0..decode_count(input)?.0 {
            origins.dot(input)?;
            if Sibling::decode_type(input)?.0.is_some_and(Type::is_value) {
                input.take(input.left())?;
                return Ok(true);
            }
        }
        Ok(false)
    })
}

/// The state of the row of a key's head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeadRow {
    /// There is no row.
    None,
    /// The row is the placeholder of a key that has content but no head.
    Placeholder,
    /// The row has expiry times, and no type.
    Times,
    /// The row has a head.
    Head,
}

impl HeadRow {
    /// Returns the state of a row that [`get_stored_head`] has read.
    pub(crate) fn of(stored: Option<&Cell<Sibling>>) -> HeadRow {
        stored.map_or(HeadRow::None, |head| HeadRow::with(head.siblings().len(), head.has_type()))
    }

    fn with(siblings: usize, has_type: bool) -> HeadRow {
        match (siblings, has_type) {
            (_, true) => HeadRow::Head,
            (0, false) => HeadRow::Placeholder,
            (_, false) => HeadRow::Times,
        }
    }
}
