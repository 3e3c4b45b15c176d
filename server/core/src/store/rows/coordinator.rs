//! The rows of the coordinator. The module `coordinator` defines their content.

use super::keys;
use super::sealed::{open_row, put_row};
use crate::base::codec::{DecodeError, Reader};
use crate::store::storage::{Batch, Read, Space, StorageError};
use alloc::vec::Vec;

const ROW: [u8; 1] = [keys::META_COORDINATOR];
const ROUND_ROW: [u8; 1] = [keys::META_ROUND];

pub(crate) fn put_coordinator(batch: &mut Batch, body: Vec<u8>) {
    put_row(batch, Space::Meta, ROW.to_vec(), body);
}

pub(crate) fn get_coordinator<T>(
    disk: &dyn Read,
    decode: impl FnOnce(&mut Reader<'_>) -> Result<T, DecodeError>,
) -> Result<Option<T>, StorageError> {
    let value = disk.get(Space::Meta, &ROW)?;
    value.map(|value| open_row(Space::Meta, &ROW, &value, decode)).transpose()
}

pub(crate) fn put_round(batch: &mut Batch, body: Vec<u8>) {
    put_row(batch, Space::Meta, ROUND_ROW.to_vec(), body);
}

pub(crate) fn get_round<T>(
    disk: &dyn Read,
    decode: impl FnOnce(&mut Reader<'_>) -> Result<T, DecodeError>,
) -> Result<Option<T>, StorageError> {
    let value = disk.get(Space::Meta, &ROUND_ROW)?;
    value.map(|value| open_row(Space::Meta, &ROUND_ROW, &value, decode)).transpose()
}
