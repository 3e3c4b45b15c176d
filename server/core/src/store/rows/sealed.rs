//! Checksums of rows. They cover key and value, so that a flipped bit, or a value that belongs to
//! another key, is detected.

use crate::base::codec::{DecodeError, Reader};
use crate::store::storage::{Batch, Read, Space, StorageError};
use alloc::vec::Vec;
use xxhash_rust::xxh3;

pub(crate) const CHECKSUM_BYTES: usize = 4;

fn checksum(space: Space, key: &[u8], body: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let seed = xxh3::xxh3_64_with_seed(key, space as u64);
    (xxh3::xxh3_64_with_seed(body, seed) as u32).to_be_bytes()
}

/// Appends the checksum to a value.
pub(crate) fn seal(space: Space, key: &[u8], mut body: Vec<u8>) -> Vec<u8> {
    let sum = checksum(space, key, &body);
    body.extend_from_slice(&sum);
    body
}

/// Writes a row with its checksum.
pub(super) fn put_row(batch: &mut Batch, space: Space, key: Vec<u8>, body: Vec<u8>) {
    let sealed = seal(space, &key, body);
    batch.put(space, key, sealed);
}

/// Returns the error for a damaged row.
pub(super) fn corrupt(space: Space, key: &[u8], why: &'static str) -> StorageError {
    StorageError::Corrupt { space, key: key.to_vec(), why }
}

/// Verifies and removes the checksum.
fn checked<'a>(space: Space, key: &[u8], value: &'a [u8]) -> Result<&'a [u8], StorageError> {
    match value.split_last_chunk() {
        Some((body, sum)) if *sum == checksum(space, key, body) => Ok(body),
        _ => Err(corrupt(space, key, "wrong checksum")),
    }
}

/// True if the checksum of a row is valid. The value is not decoded.
pub(crate) fn is_whole(space: Space, key: &[u8], value: &[u8]) -> bool {
    checked(space, key, value).is_ok()
}

/// Verifies the checksum and decodes the value with `decode`, which must use all of it.
pub(crate) fn open_row<T>(
    space: Space,
    key: &[u8],
    value: &[u8],
    decode: impl FnOnce(&mut Reader<'_>) -> Result<T, DecodeError>,
) -> Result<T, StorageError> {
    let mut input = Reader::new(checked(space, key, value)?);
    let decoded = decode(&mut input).and_then(|decoded| input.finish().map(|()| decoded));
    decoded.map_err(|_| corrupt(space, key, "invalid value"))
}

/// Reads a row and opens it, without a copy. Returns `None` if there is no such row.
pub(super) fn get_row<T>(
    disk: &dyn Read,
    space: Space,
    key: &[u8],
    decode: impl Fn(&mut Reader<'_>) -> Result<T, DecodeError>,
) -> Result<Option<T>, StorageError> {
    let mut opened = None;
    disk.look(space, key, &mut |value| opened = Some(open_row(space, key, value, &decode)))?;
    opened.transpose()
}
