//! Random schedules on RocksDB. A crash truncates the real log, and RocksDB's own recovery reads
//! it.
//!
//! A schedule must run exactly as on disks in memory, with identical messages. So the results of
//! the longer runs in memory are valid for RocksDB too.

use meridian_core::store::storage::{
    self, Batch, DiskSnapshot, Look, Read, Space, Storage, StorageError, Visit,
};
use meridian_server::disk::rocks::{Rocks, Sizes};
use meridian_tests::faults::Fault;
use meridian_tests::schedule::{self, Disk, ScheduleFigures, run_many, run_many_on};
use meridian_tests::storage_suite::scan;
use std::fs::{self, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use tempfile::TempDir;

/// Number of schedules within which a reply before the sync must be detected.
const SCHEDULES_PER_BUG: u64 = 50;
const SIZES: Sizes = Sizes { cache_bytes: 1 << 20, memtables_bytes: 2 << 20, renews_manifest: false };

#[test]
fn schedules_on_rocksdb_run_exactly_as_in_memory() {
    let (schedules, jobs) = (meridian_harness::sized(160, 300), meridian_tests::seeds::cores());
    let (tally, failures) = run_many_on::<RocksDisk>(0..schedules, jobs, None, &|| ());
    println!("{tally}");
    if let Some(first) = failures.first() {
        panic!("{} of {schedules} schedules fail on RocksDB. The first:\n{first}", failures.len());
    }
    let (in_memory, _) = run_many(0..schedules, jobs, None, &|| ());
    if tally.trace != in_memory.trace {
        let trace =
            |run: Result<ScheduleFigures, schedule::FailedSchedule>| run.expect("it ran before").trace;
        let differs = (0..schedules).find(|seed| {
            trace(schedule::run_on::<RocksDisk>(*seed, None, false))
                != trace(schedule::run(*seed, None, false))
        });
        panic!("seed {differs:?} does not run as in memory");
    }
    assert!(
        tally.crashes > schedules && tally.rollbacks > schedules / 3 && tally.quarantines > schedules / 15,
        "{tally}"
    );
}

#[test]
fn a_reply_before_the_sync_is_detected() {
    let fault = Some(Fault::SyncSkipped);
    let caught =
        (0..SCHEDULES_PER_BUG).find_map(|seed| schedule::run_on::<RocksDisk>(seed, fault, false).err());
    let failure = caught.expect("a schedule must detect replies before the sync");
    assert!(failure.what.contains("was answered and a crash lost it"), "{failure}");
    println!("caught by seed {}, step {}", failure.seed, failure.step);
}

// -- the disk -------------------------------------------------------------------------------------

/// A RocksDB database in its own directory.
struct RocksDisk {
    dir: TempDir,
    /// Open database; `None` only during a crash.
    rocks: Option<Rocks>,
    /// Current log file.
    log: PathBuf,
    /// Length of the log after the last sync, and after each later batch.
    lengths: Vec<u64>,
    /// Image that the disk was copied from, for crashes that also lose some of its batches.
    older: Option<Rc<Image>>,
    /// Rows that were damaged since the last sync.
    damaged: Vec<Damage>,
}

/// A copy of the files of an open database.
struct Image {
    dir: TempDir,
    lengths: Vec<u64>,
    older: Option<Rc<Image>>,
}

struct Damage {
    /// Number of unsynced batches before the damage.
    after: usize,
    space: Space,
    key: Vec<u8>,
    before: Vec<u8>,
    value: Vec<u8>,
}

impl Image {
    fn unsynced(&self) -> usize {
        older_batches(self.older.as_ref()) + self.lengths.len() - 1
    }

    /// Returns the disk after a crash that keeps only the first batches.
    fn crashed(&self, kept: usize) -> RocksDisk {
        let below = older_batches(self.older.as_ref());
        match &self.older {
            Some(older) if kept < below => older.crashed(kept),
            _ => {
                let dir = directory();
                copy(self.dir.path(), dir.path()).expect("an image does not change");
                truncate(&newest_log(dir.path()), &self.lengths, kept - below);
                RocksDisk::open(dir, None)
            }
        }
    }
}

impl RocksDisk {
    fn open(dir: TempDir, older: Option<Rc<Image>>) -> RocksDisk {
        let rocks = Rocks::open_sized(dir.path(), SIZES).expect("RocksDB opens after a crash");
        let log = newest_log(dir.path());
        let mut disk =
            RocksDisk { dir, rocks: Some(rocks), log, lengths: Vec::new(), older, damaged: Vec::new() };
        disk.lengths.push(disk.length());
        disk
    }

    fn rocks(&self) -> &Rocks {
        self.rocks.as_ref().expect("it is open")
    }

    fn length(&self) -> u64 {
        fs::metadata(&self.log).expect("the log is there").len()
    }

    /// Writes a row as part of the last batch, so that a crash loses both or neither.
    fn put(&mut self, space: Space, key: &[u8], value: &[u8]) {
        let mut batch = Batch::default();
        batch.put(space, key.to_vec(), value.to_vec());
        self.rocks().write_batch(&batch).expect("it is written");
        self.rocks().flush_wal().expect("it is written");
        *self.lengths.last_mut().expect("never empty") = self.length();
    }
}

impl Disk for RocksDisk {
    type Image = Rc<Image>;

    fn empty() -> RocksDisk {
        RocksDisk::open(directory(), None)
    }

    fn unsynced(&self) -> usize {
        older_batches(self.older.as_ref()) + self.lengths.len() - 1
    }

    fn crash(&mut self, kept: usize) {
        let damaged = std::mem::take(&mut self.damaged);
        let below = older_batches(self.older.as_ref());
        match self.older.take() {
            Some(older) if kept < below => *self = older.crashed(kept),
            _ => {
                self.rocks = None;
                let end = fs::metadata(&self.log).expect("the log is there").len();
                assert_eq!(Some(&end), self.lengths.last(), "closing writes nothing");
                truncate(&self.log, &self.lengths, kept - below);
                let dir = std::mem::replace(&mut self.dir, directory());
                *self = RocksDisk::open(dir, None);
            }
        }
        for Damage { after, space, key, before, value } in damaged {
            let found = self.get(space, &key).expect("a healthy disk");
            if after > kept && found.as_ref() == Some(&before) {
                self.put(space, &key, &value);
            }
        }
    }

    fn image(&self) -> Rc<Image> {
        assert!(self.damaged.is_empty(), "images are taken of healthy disks");
        // RocksDB may write in the background. A copy is valid only if no file has changed
        // meanwhile.
        let copied = (0..1_000).find_map(|_| {
            let dir = directory();
            let before = files(self.dir.path()).ok()?;
            copy(self.dir.path(), dir.path()).ok()?;
            (files(self.dir.path()).ok()? == before).then_some(dir)
        });
        let dir = copied.expect("RocksDB is idle at some time");
        Rc::new(Image { dir, lengths: self.lengths.clone(), older: self.older.clone() })
    }

    fn from_image(image: &Rc<Image>) -> RocksDisk {
        let dir = directory();
        copy(image.dir.path(), dir.path()).expect("an image does not change");
        RocksDisk::open(dir, Some(Rc::clone(image)))
    }

    fn damage(&mut self, space: Space, key: &[u8], damage: impl FnOnce(&mut Vec<u8>)) {
        let Some(before) = self.get(space, key).expect("a healthy disk") else { return };
        let mut value = before.clone();
        damage(&mut value);
        self.put(space, key, &value);
        self.damaged.push(Damage { after: self.unsynced(), space, key: key.to_vec(), before, value });
    }

    fn rows(&self, space: Space) -> Vec<(Vec<u8>, Vec<u8>)> {
        scan(self, space, b"", b"", usize::MAX).expect("a healthy disk")
    }
}

impl Read for RocksDisk {
    fn look(&self, space: Space, key: &[u8], look: Look<'_>) -> Result<(), StorageError> {
        self.rocks().look(space, key, look)
    }

    fn scan(&self, space: Space, prefix: &[u8], from: &[u8], visit: Visit<'_>) -> Result<(), StorageError> {
        self.rocks().scan(space, prefix, from, visit)
    }

    fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.rocks().scan_back(space, prefix, before, visit)
    }
}

impl storage::Disk for RocksDisk {
    fn snapshot(&self) -> DiskSnapshot {
        storage::Disk::snapshot(self.rocks())
    }
}

impl Storage for RocksDisk {
    fn write(&mut self, batch: &Batch) -> Result<(), StorageError> {
        self.rocks().write_batch(batch)?;
        self.rocks().flush_wal()?;
        self.lengths.push(self.length());
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        self.rocks().sync_wal()?;
        self.lengths = vec![self.length()];
        self.older = None;
        self.damaged.clear();
        Ok(())
    }
}

fn older_batches(older: Option<&Rc<Image>>) -> usize {
    older.map_or(0, |older| older.unsynced())
}

/// Truncates a log after a batch. Usually keeps some bytes of the next one, which is then torn.
fn truncate(log: &Path, lengths: &[u64], kept: usize) {
    let next = lengths.get(kept + 1).unwrap_or(&lengths[kept]);
    let torn = (lengths[kept] * 7_919) % (next - lengths[kept]).max(1);
    let file = OpenOptions::new().write(true).open(log).expect("the log is there");
    file.set_len(lengths[kept] + torn).expect("it can be truncated");
}

/// Returns a directory in memory if the system has one.
fn directory() -> TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).expect("a directory for a test")
}

/// Returns the log with the highest number. Only names are read, because RocksDB may be removing
/// older logs.
fn newest_log(dir: &Path) -> PathBuf {
    let entries = fs::read_dir(dir).expect("it can be listed");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    paths.filter(|path| path.extension().is_some_and(|end| end == "log")).max().expect("a log")
}

/// Returns the names and lengths of the files with data.
fn files(dir: &Path) -> io::Result<Vec<(String, u64)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if !["LOG", "LOCK", "OPTIONS"].iter().any(|start| name.starts_with(start)) {
            files.push((name, entry.metadata()?.len()));
        }
    }
    files.sort();
    Ok(files)
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    for (name, _) in files(from)? {
        fs::copy(from.join(&name), to.join(&name))?;
    }
    Ok(())
}
