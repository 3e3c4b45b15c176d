//! The batches of turns on their way to the database. The driver stages them and goes on. The
//! committer writes all that are staged before each sync.
//!
//! The driver finds staged rows in the cache. It writes the batches itself if it needs one that is
//! not cached, or has nothing else to do.

use crate::disk::rocks::Rocks;
use crate::disk::rocks::announced::{AnnouncedBatch, AnnouncedRows};
use crate::node::published::{Published, ReplicaChanges, ReplicaTable};
use crate::node::stalls::Stalls;
use meridian_core::store::storage::{Batch, Space, StorageError};
use std::collections::VecDeque;
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard};

/// Number of unwritten batches, and of their rows, beyond which the driver writes them itself.
/// Each of its reads that misses the cache looks at all of them.
const BATCHES_MAX: usize = 32;
const ROWS_MAX: u64 = 4_096;

/// The part that the driver and the committer share.
pub struct BatchWriter {
    rocks: Rocks,
    stalls: Arc<Stalls>,
    staged: Mutex<Vec<(AnnouncedBatch, ReplicaChanges)>>,
    /// Locked for the time of a write.
    written: Mutex<WrittenState>,
}

struct WrittenState {
    replicas: ReplicaTable,
    /// True if there was a write since [`BatchWriter::take_state`].
    is_new: bool,
    /// The failure of a write. Its batches are lost, so no later one may succeed.
    failure: Option<StorageError>,
}

/// The driver's part.
pub struct StagedBatches {
    writer: Arc<BatchWriter>,
    /// The batches that may be unwritten, each with the version of the database after it.
    batches: VecDeque<(Batch, u64)>,
    /// The version after all of them.
    version: u64,
}

impl BatchWriter {
    /// Creates both parts for a database that nothing else writes, and has these replicas.
    pub fn new(rocks: Rocks, stalls: Arc<Stalls>, replicas: ReplicaTable) -> (Arc<Self>, StagedBatches) {
        let version = rocks.version();
        let written = Mutex::new(WrittenState { replicas, is_new: false, failure: None });
        let writer = Arc::new(BatchWriter { rocks, stalls, staged: Mutex::default(), written });
        (writer.clone(), StagedBatches { writer, batches: VecDeque::new(), version })
    }

    /// Writes the staged batches. Returns the state after them, unless an earlier call has.
    ///
    /// # Errors
    /// The disk has failed, now or in an earlier write.
    pub fn take_state(&self) -> Result<Option<Published>, StorageError> {
        let mut written = self.write()?;
        let is_new = mem::take(&mut written.is_new);
        Ok(is_new.then(|| Published { snapshot: self.rocks.snapshot(), replicas: written.replicas.clone() }))
    }

    fn write(&self) -> Result<MutexGuard<'_, WrittenState>, StorageError> {
        let mut written = self.written.lock().map_err(|_| StorageError::Io("a write has panicked".into()))?;
        let staged = mem::take(&mut *self.staged.lock().expect("nothing panics with this lock"));
        if written.failure.is_none() && !staged.is_empty() {
            let write = |(batch, changes)| {
                written.replicas.update(changes);
                self.rocks.write_announced(batch)
            };
            written.failure = self.stalls.write.time(|| staged.into_iter().try_for_each(write)).err();
            written.is_new = true;
        }
        written.failure.clone().map_or(Ok(written), Err)
    }
}

impl StagedBatches {
    /// Stages the batch of a turn.
    ///
    /// # Errors
    /// As [`StagedBatches::write`].
    pub fn stage(&mut self, batch: Batch, changes: ReplicaChanges) -> Result<(), StorageError> {
        let written = self.forget_written();
        let announced = self.writer.rocks.announce(&batch, self.version);
        self.version += batch.len() as u64;
        self.batches.push_back((batch, self.version));
        self.writer.staged.lock().expect("nothing panics with this lock").push((announced, changes));
        if self.batches.len() > BATCHES_MAX || self.version - written > ROWS_MAX {
            self.write()
        } else {
            Ok(())
        }
    }

    /// Frees the batches that are written. Returns the version of the database.
    pub fn forget_written(&mut self) -> u64 {
        let written = self.writer.rocks.version();
        self.batches.retain(|(_, version)| *version > written);
        written
    }

    /// Writes the staged batches on this thread.
    ///
    /// # Errors
    /// As [`BatchWriter::take_state`].
    pub fn write(&self) -> Result<(), StorageError> {
        let _written = self.writer.write()?;
        assert_eq!(self.writer.rocks.version(), self.version, "something else writes to the database");
        Ok(())
    }

    /// Shows the rows with all staged batches to `read`.
    pub fn read<T>(&self, read: impl FnOnce(AnnouncedRows<'_>) -> T) -> T {
        let rocks = &self.writer.rocks;
        let write_if_changed = &|space: Space, prefix: &[u8]| {
            let written = rocks.version();
            let mut unwritten = self.batches.iter().filter(|(_, version)| *version > written);
            if unwritten.any(|(batch, _)| batch.changes(space, prefix)) { self.write() } else { Ok(()) }
        };
        read(AnnouncedRows { rocks, version: self.version, write_if_changed })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_core::base::id::OriginId;
    use meridian_core::node::{Config, Node};
    use meridian_core::store::storage::{MemStorage, Read, Storage as _};
    use std::ops::ControlFlow;
    use std::path::Path;

    fn open(directory: &Path) -> (Rocks, Node, Arc<BatchWriter>, StagedBatches) {
        let rocks = Rocks::open(directory, 8 << 20).unwrap();
        let node = Node::open(Config::default(), &rocks, OriginId(1)).unwrap();
        let replicas = ReplicaTable::new(&node, Config::default().shards);
        let (writer, staged) = BatchWriter::new(rocks.clone(), Arc::default(), replicas);
        (rocks, node, writer, staged)
    }

    fn rows(disk: &dyn Read, space: Space, prefix: &[u8]) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut rows = Vec::new();
        let mut visit = |key: &[u8], value: &[u8]| {
            rows.push((key.to_vec(), value.to_vec()));
            Ok(ControlFlow::Continue(()))
        };
        disk.scan(space, prefix, &[], &mut visit).unwrap();
        rows
    }

    #[test]
    fn the_driver_reads_what_it_has_staged_and_each_state_keeps_its_rows() {
        let directory = tempfile::tempdir().unwrap();
        let (rocks, node, writer, mut staged) = open(directory.path());
        let mut random = fastrand::Rng::with_seed(1);
        let (mut model, mut state, mut unwritten_reads) = (MemStorage::default(), None, 0);
        // The rows of `Cell` are the slots of four counters. Those of `Log` are never cached.
        let mut row = move || {
            let key = [0, 0, b'b', 0, random.u8(1..5), 0, 1, random.u8(..3)];
            let value =
                (random.u8(..5) > 0).then(|| vec![random.u8(..); [1, 9, 9, 5_000][random.usize(..4)]]);
            ([Space::Head, Space::Head, Space::Cell, Space::Log][random.usize(..4)], key, value)
        };
        for turn in 0..5_000 {
            let (mut batch, (space, key, value)) = (Batch::default(), row());
            match value {
                Some(value) => batch.put(space, key.into(), value),
                None => batch.delete(space, key.into()),
            }
            model.write(&batch).unwrap();
            staged.stage(batch, ReplicaChanges::of(&node, [], 0)).unwrap();
            if turn % 7 == 0 {
                state = Some((writer.take_state().unwrap().unwrap(), model.clone()));
                assert!(writer.take_state().unwrap().is_none());
            }
            let (space, key, value) = row();
            let same = |disk: &dyn Read, model: &MemStorage| match value {
                Some(_) => assert_eq!(disk.get(space, &key), model.get(space, &key), "turn {turn}"),
                None => {
                    assert_eq!(rows(disk, space, &key[..7]), rows(model, space, &key[..7]), "turn {turn}");
                }
            };
            staged.read(|disk| same(&disk, &model));
            unwritten_reads += usize::from(rocks.version() < staged.version);
            state.iter().for_each(|(state, model)| same(&state.snapshot, model));
        }
        assert!(unwritten_reads > 3_000, "most reads need no write: {unwritten_reads}");
    }

    #[test]
    fn a_failure_lasts_although_the_database_would_take_the_next_batch() {
        let directory = tempfile::tempdir().unwrap();
        let (rocks, node, writer, mut staged) = open(directory.path());
        let failure = StorageError::Io("no space left".into());
        writer.written.lock().unwrap().failure = Some(failure.clone());
        let mut batch = Batch::default();
        batch.put(Space::Log, b"later".into(), b"value".into());
        staged.stage(batch, ReplicaChanges::of(&node, [], 0)).unwrap();
        assert_eq!(staged.write(), Err(failure));
        assert_eq!(rocks.version(), 0);
    }

    #[test]
    fn no_batch_is_written_or_published_after_one_has_failed() {
        let directory = tempfile::tempdir().unwrap();
        let (rocks, node, writer, mut staged) = open(directory.path());
        let mut write = || {
            let mut batch = Batch::default();
            batch.put(Space::Log, b"key".into(), vec![1; 1 << 20]);
            staged.stage(batch, ReplicaChanges::of(&node, [], 0)).and_then(|()| staged.write())
        };
        // The database fails when it needs its next write-ahead log.
        directory.close().unwrap();
        let failure = (0..500).find_map(|_| write().err()).unwrap();
        assert_eq!(writer.take_state().err(), Some(failure.clone()), "with nothing left to write");
        let version = rocks.version();
        assert_eq!(write(), Err(failure.clone()));
        assert_eq!(staged.read(|disk| disk.get(Space::Log, b"key")), Err(failure));
        assert_eq!(rocks.version(), version);
    }
}
