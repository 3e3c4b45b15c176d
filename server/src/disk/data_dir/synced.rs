//! The file `SYNCED`: the last version of the database that was synced. It is kept outside the
//! database, so that a lost end of the write-ahead log is detected.
//!
//! The file has two copies in different disk blocks, which are written in turn. If a write is torn,
//! the other copy still has the previous version. A copy is the version (8 bytes) and its checksum
//! (8 bytes), big-endian.
//!
//! A write without a sync is enough to survive a killed process. The file is synced at most once a
//! second. It may be older than the database, but never newer.

use super::error::{DataDirError, at, unreadable};
use super::files::{exists, read, write_new};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};
use xxhash_rust::xxh3::xxh3_64_with_seed;

const NAME: &str = "SYNCED";
const COPY_BYTES: usize = 16;
/// Offsets of the copies. They are in different blocks of any disk.
const OFFSETS: [usize; 2] = [0, 4096];
const SEED: u64 = u64::from_be_bytes(*b"SYNCED\0\x01");
/// Time between syncs of the file: the most that a power failure can take from it.
const SYNC_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Synced {
    /// Version in the file at the start.
    found: u64,
    file: OnceLock<File>,
    notes: Mutex<Notes>,
}

#[derive(Debug, Default)]
struct Notes {
    version: u64,
    /// Index of the copy to write next, which is not the one with `version`.
    next: usize,
    synced_at: Option<Instant>,
}

impl Synced {
    /// Reads the file. Without a file the version is 0.
    pub(super) fn open(directory: &Path) -> Result<Synced, DataDirError> {
        let mut notes = Notes::default();
        let file = OnceLock::new();
        if let Some(bytes) = read(directory, NAME)? {
            let Some((version, newest)) = newest(&bytes) else {
                return Err(unreadable(directory, NAME, "the checksums of both copies are wrong"));
            };
            notes = Notes { version, next: 1 - newest, synced_at: None };
            file.set(open_file(directory)?).expect("it was empty");
        }
        Ok(Synced { found: notes.version, file, notes: Mutex::new(notes) })
    }

    /// Returns the version that the file had at the start.
    pub(super) fn version(&self) -> u64 {
        self.found
    }

    /// True if there is no file.
    pub(super) fn is_missing(&self) -> bool {
        self.file.get().is_none()
    }

    /// Creates the file if there is none.
    pub(super) fn create(&self, directory: &Path) -> Result<(), DataDirError> {
        if self.file.get().is_some() {
            return Ok(());
        }
        if !exists(&directory.join(NAME))? {
            let mut bytes = vec![0; OFFSETS[1] + COPY_BYTES];
            for offset in OFFSETS {
                bytes[offset..offset + COPY_BYTES].copy_from_slice(&copy(0));
            }
            write_new(directory, NAME, &bytes, 0o644)?;
        }
        let file = open_file(directory)?;
        // Another thread may have opened the same file first.
        self.file.get_or_init(|| file);
        Ok(())
    }

    /// Records that the database is durable up to `version`. Ignores a version that is not higher
    /// than the last.
    pub(super) fn note(&self, version: u64) -> io::Result<()> {
        let file = self.file.get().ok_or_else(|| io::Error::other("the database is not open yet"))?;
        let mut notes = self.notes.lock().unwrap_or_else(PoisonError::into_inner);
        if version <= notes.version {
            return Ok(());
        }
        file.write_all_at(&copy(version), OFFSETS[notes.next] as u64)?;
        notes.version = version;
        notes.next = 1 - notes.next;
        if notes.synced_at.is_none_or(|at| at.elapsed() >= SYNC_EVERY) {
            file.sync_data()?;
            notes.synced_at = Some(Instant::now());
        }
        Ok(())
    }
}

fn open_file(directory: &Path) -> Result<File, DataDirError> {
    let path = directory.join(NAME);
    OpenOptions::new().write(true).open(&path).map_err(at(&path))
}

fn copy(version: u64) -> [u8; COPY_BYTES] {
    let version = version.to_be_bytes();
    let mut copy = [0; COPY_BYTES];
    copy[..8].copy_from_slice(&version);
    copy[8..].copy_from_slice(&xxh3_64_with_seed(&version, SEED).to_be_bytes());
    copy
}

/// Returns the highest version and the index of its copy; `None` if neither copy is valid.
fn newest(bytes: &[u8]) -> Option<(u64, usize)> {
    let copies = OFFSETS.map(|offset| copy_at(bytes, offset));
    let newest = (0..copies.len()).max_by_key(|copy| copies[*copy]).expect("there are two copies");
    copies[newest].map(|version| (version, newest))
}

/// Returns the version in the copy at `offset`, if its checksum is right.
fn copy_at(bytes: &[u8], offset: usize) -> Option<u64> {
    let found = bytes.get(offset..offset + COPY_BYTES)?;
    let version = u64::from_be_bytes(*found.first_chunk()?);
    (copy(version) == found).then_some(version)
}

#[cfg(any(test, fuzzing))]
pub(crate) use decoders::DECODERS;

/// The decoder of the file, for tests and fuzzers.
#[cfg(any(test, fuzzing))]
mod decoders {
    use super::*;
    use crate::decoder::Decoder;

    pub(crate) const DECODERS: [Decoder; 1] = [Decoder { name: "synced", check, seeds, memory_per_byte: 1 }];

    /// Checks that the version comes from a valid copy, and that no valid copy has a higher one.
    fn check(bytes: &[u8]) -> bool {
        let Some((version, index)) = newest(bytes) else { return false };
        assert_eq!(bytes[OFFSETS[index]..][..COPY_BYTES], copy(version));
        assert!(OFFSETS.iter().all(|offset| copy_at(bytes, *offset) <= Some(version)));
        true
    }

    fn seeds() -> Vec<Vec<u8>> {
        let file = |versions: [u64; 2]| {
            let mut bytes = vec![0; OFFSETS[1] + COPY_BYTES];
            for (offset, version) in OFFSETS.into_iter().zip(versions) {
                bytes[offset..offset + COPY_BYTES].copy_from_slice(&copy(version));
            }
            bytes
        };
        vec![copy(7).to_vec(), file([0, 0]), file([300, 299]), file([1, u64::MAX])]
    }
}
