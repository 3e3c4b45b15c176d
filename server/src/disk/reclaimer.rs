//! The thread that gives the space of deleted rows back.
//!
//! RocksDB compacts when enough bytes were written, and a deletion has hardly any. So this thread
//! compacts a space when a good part of it is deleted, which costs a constant amount for each
//! deleted byte. It is more patient while much is written, and less on a nearly full disk.
//!
//! It drops the epochs of the log that are not needed any more. With `erase-after`, it also
//! rewrites all tables at regular times.

use super::data_dir::DataDir;
use super::rocks::old_epochs::NeededEpoch;
use super::rocks::{Rocks, SpaceUsage};
use crate::planted::planted;
use meridian_core::base::planted::Bug;
use meridian_core::store::storage::{Space, StorageError};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender, TryRecvError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use std::{fs, io, mem, panic};

/// Time between two looks at the database.
const INTERVAL: Duration = Duration::from_secs(2);
/// Bytes put between two looks from which the database counts as busy.
const BUSY_BYTES: u64 = 1 << 20;
/// Length of the pause after a compaction of a busy database, as a multiple of its duration.
const PAUSE_RATIO: u32 = 9;
/// Number of deletions from which a memtable is flushed, so that scans need not step over them.
const MEMTABLE_DELETIONS: u64 = 2_000;
/// Bytes of memtables beyond which they are flushed on a nearly full disk.
const FULL_MEMTABLE_BYTES: u64 = 8 << 20;
/// Free bytes that a flush needs beside its tables: RocksDB allocates the next write-ahead log.
const NEXT_WAL_BYTES: u64 = 36 << 20;
/// Free bytes for write-ahead logs, and for the writes between two checks of the disk.
const BESIDE_COMPACTION_BYTES: u64 = 128 << 20;
/// The spaces, beginning with those that are quick to compact.
const SPACES: [Space; 5] = [Space::Stage, Space::Log, Space::Meta, Space::Head, Space::Cell];

/// The spaces in the order of an erasure. RocksDB's manifest names rows of the tables that were
/// deleted last, so the spaces with members in their keys come first.
const ERASED_SPACES: [Space; 5] = [Space::Stage, Space::Cell, Space::Head, Space::Log, Space::Meta];
/// Time after which an erasure that has failed is tried again.
const ERASE_RETRY_TIME: Duration = Duration::from_secs(60);

/// A handle of the thread.
pub struct Reclaimer {
    /// The thread ends when this is dropped.
    running: Sender<()>,
    thread: JoinHandle<()>,
    reserve_bytes: Arc<AtomicU64>,
}

impl Reclaimer {
    /// Starts the thread. `reserve_bytes` is the configured reserve of the disk. `erase_step` is
    /// the time between two rewrites of all tables.
    ///
    /// # Errors
    /// Fails if the system starts no thread, or cannot list the tables.
    pub fn start(
        rocks: Rocks,
        data_dir: Arc<DataDir>,
        reserve_bytes: u64,
        erase_step: Option<Duration>,
    ) -> io::Result<Reclaimer> {
        let erasure = match erase_step {
            Some(step) => Some((step, Instant::now() + step.saturating_sub(oldest_table_age(&data_dir)?))),
            None => None,
        };
        let (running, stopped) = mpsc::channel();
        let reserve_bytes = Arc::new(AtomicU64::new(reserve_bytes));
        let state = Reclaiming {
            rocks,
            data_dir,
            reserve_bytes: reserve_bytes.clone(),
            last: Default::default(),
            was_full: false,
            needed_epoch: None,
            asked_at: None,
            erasure,
            paused_until: Instant::now(),
        };
        let thread = thread::Builder::new().name("reclaimer".into()).spawn(move || state.run(&stopped))?;
        Ok(Reclaimer { running, thread, reserve_bytes })
    }

    /// Returns the configured reserve of the disk.
    pub fn reserve_bytes(&self) -> u64 {
        self.reserve_bytes.load(Ordering::Relaxed)
    }

    /// Changes the configured reserve of the disk.
    pub fn set_reserve_bytes(&self, bytes: u64) {
        self.reserve_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Closes the database, which interrupts a compaction, and waits for the thread.
    ///
    /// # Errors
    /// As [`Rocks::close`].
    pub fn close(self, rocks: Rocks, flush_time: Duration) -> Result<(), StorageError> {
        drop(self.running);
        let closed = rocks.close(flush_time);
        self.thread.join().unwrap_or_else(|panicked| panic::resume_unwind(panicked));
        closed
    }
}

/// Returns the free bytes below which the disk is nearly full: the configured reserve, or more if
/// the next compaction would not fit into it.
///
/// # Errors
/// [`StorageError::Io`].
pub fn needed_reserve(rocks: &Rocks, configured_bytes: u64) -> Result<u64, StorageError> {
    let mut compaction_bytes = 0;
    let mut memtable_bytes = 0;
    for space in SPACES {
        let usage = rocks.usage(space)?;
        compaction_bytes = compaction_bytes.max(usage.compaction_bytes);
        memtable_bytes += usage.memtable_bytes;
    }
    // Memtables become tables, which the compaction may rewrite too.
    let bytes = compaction_bytes + 2 * memtable_bytes + BESIDE_COMPACTION_BYTES.min(configured_bytes);
    Ok(bytes.max(configured_bytes))
}

struct Reclaiming {
    rocks: Rocks,
    data_dir: Arc<DataDir>,
    reserve_bytes: Arc<AtomicU64>,
    /// The sizes of [`SPACES`] at the last look.
    last: [SpaceUsage; 5],
    was_full: bool,
    /// The oldest epoch of the log that is needed, until the older ones are dropped.
    needed_epoch: Option<NeededEpoch>,
    /// The version of the database when that was last asked.
    asked_at: Option<u64>,
    /// The time until which a busy database is not compacted.
    paused_until: Instant,
    /// The time between two rewrites of all tables, and the time of the next.
    erasure: Option<(Duration, Instant)>,
}

impl Reclaiming {
    fn run(mut self, stopped: &Receiver<()>) {
        while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let dropped = self.drop_old_epochs();
            if let Err(error) = self.erase_if_due().and_then(|()| self.look()).and(dropped)
                && stopped.try_recv() == Err(TryRecvError::Empty)
            {
                tracing::error!("cannot free the space of deleted data: {error:#}");
            }
        }
    }

    /// Drops the old epochs of the log, as soon as the readers of older snapshots have ended.
    fn drop_old_epochs(&mut self) -> anyhow::Result<()> {
        let version = Some(self.rocks.version());
        if self.needed_epoch.is_none() && mem::replace(&mut self.asked_at, version) != version {
            self.needed_epoch = Some(self.rocks.needed_epoch()?);
        }
        if let Some(needed) = self.needed_epoch
            && self.rocks.drop_epochs_before(needed)?
        {
            self.needed_epoch = None;
        }
        Ok(())
    }

    /// Rewrites all tables if that is due, so that no file has a row that was deleted before.
    fn erase_if_due(&mut self) -> anyhow::Result<()> {
        let began = Instant::now();
        let Some((step, _)) = self.erasure.filter(|(_, due)| *due <= began) else { return Ok(()) };
        self.erasure = Some((step, began + step.min(ERASE_RETRY_TIME)));
        let needed_bytes = needed_reserve(&self.rocks, 0)? + NEXT_WAL_BYTES;
        anyhow::ensure!(
            self.data_dir.free_bytes()? >= needed_bytes,
            "erase-after needs {needed_bytes} free bytes"
        );
        self.rocks.flush()?;
        if !planted().has(Bug::TablesNotRewritten) {
            ERASED_SPACES.into_iter().for_each(|space| self.rocks.compact(space));
        }
        self.erasure = Some((step, began + step));
        if began.elapsed() > step {
            let time = began.elapsed();
            tracing::warn!(
                "erase-after is too short: rewriting all tables took {time:.0?}, more than a quarter of it"
            );
        }
        Ok(())
    }

    fn look(&mut self) -> anyhow::Result<()> {
        let before = self.last;
        for (space, usage) in SPACES.into_iter().zip(&mut self.last) {
            *usage = self.rocks.usage(space)?;
        }
        let free_bytes = self.data_dir.free_bytes()?;
        let memtable_bytes: u64 = self.last.iter().map(|usage| usage.memtable_bytes).sum();
        // A flush that fails for lack of space would stop the node.
        if free_bytes < NEXT_WAL_BYTES + memtable_bytes {
            return Ok(());
        }
        let is_full = free_bytes < needed_reserve(&self.rocks, self.reserve_bytes.load(Ordering::Relaxed))?;
        let was_full = mem::replace(&mut self.was_full, is_full);
        if is_full && (!was_full || memtable_bytes > FULL_MEMTABLE_BYTES) {
            // This frees the write-ahead log.
            self.rocks.flush()?;
        }
        let put_bytes = |spaces: &[SpaceUsage]| spaces.iter().map(|usage| usage.put_bytes).sum::<u64>();
        let is_busy = !is_full && put_bytes(&self.last) - put_bytes(&before) >= BUSY_BYTES;
        if is_busy && Instant::now() < self.paused_until {
            return Ok(());
        }
        let began = Instant::now();
        for ((space, usage), before) in SPACES.into_iter().zip(self.last).zip(before) {
            if usage.deleted_bytes >= deleted_bytes_min(usage.row_bytes, is_full, is_busy) {
                self.compact(space, usage)?;
            } else if space != Space::Log && have_deletions_settled(before, usage) {
                // RocksDB then compacts the table if its deletions are adjacent.
                self.rocks.flush_space(space)?;
            }
        }
        self.paused_until = Instant::now() + PAUSE_RATIO * began.elapsed();
        Ok(())
    }

    /// Compacts a space, unless the disk is too full for the new tables of one step.
    fn compact(&self, space: Space, usage: SpaceUsage) -> anyhow::Result<()> {
        // The write-ahead log has the deleted values too, until all spaces are flushed.
        self.rocks.flush()?;
        let live = 1.0 - usage.deleted_bytes as f64 / usage.row_bytes as f64;
        let step_bytes = self.rocks.usage(space)?.compaction_bytes;
        if self.data_dir.free_bytes()? as f64 >= step_bytes as f64 * live {
            tracing::debug!(?space, ?usage, "compacting");
            self.rocks.compact(space);
        }
        Ok(())
    }
}

/// Returns the age of the oldest table. The last erasure began at most that long ago.
fn oldest_table_age(data_dir: &DataDir) -> io::Result<Duration> {
    let mut oldest = Duration::ZERO;
    for file in fs::read_dir(data_dir.path().join("db"))? {
        let file = file?;
        // RocksDB may have deleted the table meanwhile.
        if let Some(Ok(found)) = file.path().extension().filter(|end| *end == "sst").map(|_| file.metadata())
        {
            oldest = oldest.max(found.modified()?.elapsed().unwrap_or_default());
        }
    }
    Ok(oldest)
}

/// Returns the deleted bytes from which a space of this size is compacted.
fn deleted_bytes_min(row_bytes: u64, is_full: bool, is_busy: bool) -> u64 {
    if is_full {
        (row_bytes / 100).clamp(1 << 20, 64 << 20)
    } else if is_busy {
        (row_bytes / 2).max(32 << 20)
    } else {
        (row_bytes / 4).max(1 << 20)
    }
}

/// True if a memtable has many deletions, and few of them are new. With a steady rate of deletions
/// that is once in 30 looks.
fn have_deletions_settled(before: SpaceUsage, now: SpaceUsage) -> bool {
    let deletions = now.memtable_deletions;
    deletions >= MEMTABLE_DELETIONS && deletions.abs_diff(before.memtable_deletions) <= deletions / 30
}
