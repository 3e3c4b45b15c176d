//! The row with the node's version.

use super::keys;
use super::sealed::{open_row, put_row};
use crate::base::codec::Encode;
use crate::base::version::Version;
use crate::store::storage::{Batch, Read, Space, StorageError};

const ROW: [u8; 1] = [keys::META_VERSION];

pub(crate) fn put_version(batch: &mut Batch, version: Version) {
    put_row(batch, Space::Meta, ROW.to_vec(), version.to_bytes());
}

pub(crate) fn get_version(disk: &dyn Read) -> Result<Option<Version>, StorageError> {
    let value = disk.get(Space::Meta, &ROW)?;
    value.map(|value| open_row(Space::Meta, &ROW, &value, Version::decode)).transpose()
}
