//! The disks that schedules run on.

use meridian_core::store::storage::{self, MemStorage, Space, Storage};

/// A disk with faults. The same seed must give the same trace on every implementation.
pub trait Disk: Storage + storage::Disk + Sized {
    /// A copy of a disk, to be restored later.
    type Image: Clone;

    /// Returns an empty disk.
    fn empty() -> Self;

    /// Returns the number of batches that a crash can lose.
    fn unsynced(&self) -> usize;

    /// Simulates a power failure: keeps the first `kept` of the batches that were not synced.
    fn crash(&mut self, kept: usize);

    /// Copies the disk, batches that were not synced included.
    fn image(&self) -> Self::Image;

    /// Restores a copy.
    fn from_image(image: &Self::Image) -> Self;

    /// Changes the value of a row, as bit rot does: a crash does not undo it. Does nothing if the
    /// row does not exist.
    fn damage(&mut self, space: Space, key: &[u8], damage: impl FnOnce(&mut Vec<u8>));

    /// Returns all rows of a space, ascending.
    fn rows(&self, space: Space) -> Vec<(Vec<u8>, Vec<u8>)>;
}

impl Disk for MemStorage {
    type Image = MemStorage;

    fn empty() -> MemStorage {
        MemStorage::default()
    }

    fn unsynced(&self) -> usize {
        MemStorage::unsynced(self)
    }

    fn crash(&mut self, kept: usize) {
        MemStorage::crash(self, kept);
    }

    fn image(&self) -> MemStorage {
        self.clone()
    }

    fn from_image(image: &MemStorage) -> MemStorage {
        image.clone()
    }

    fn damage(&mut self, space: Space, key: &[u8], damage: impl FnOnce(&mut Vec<u8>)) {
        MemStorage::damage(self, space, key, damage);
    }

    fn rows(&self, space: Space) -> Vec<(Vec<u8>, Vec<u8>)> {
        MemStorage::rows(self, space).map(|(key, value)| (key.to_vec(), value.to_vec())).collect()
    }
}
