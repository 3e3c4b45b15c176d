//! The ends of RocksDB's logs after a power failure.
//!
//! A file system may store the new length of a file before its data, and its pages in any order. So
//! what was not synced can come back with zeros at its end or in its middle. RocksDB stops at a
//! record with a wrong checksum, but it takes zeros in place of a header for padding, and reads on
//! behind them. And it refuses a manifest with a damaged last record.
//!
//! The write-ahead log and the manifest have the same [format]: blocks of 32 KiB, filled with
//! fragments that have a checksum, a length and a type.
//!
//! [format]: https://github.com/facebook/rocksdb/wiki/Write-Ahead-Log-File-Format

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::fs::symlink;
use std::path::{self, Path, PathBuf};

const BLOCK_BYTES: usize = 32 << 10;
const HEADER_BYTES: usize = 7;
/// The types of the fragments that continue a record.
const CONTINUATIONS: [u8; 2] = [3, 4];

/// Files of a database, each with the length up to which it is sound.
#[derive(Clone, Debug, Default)]
pub struct Cuts(Vec<(PathBuf, u64)>);

impl Cuts {
    /// Finds the first hole in each file of the write-ahead log.
    ///
    /// # Errors
    /// The disk failed.
    pub fn at_holes(database: &Path) -> io::Result<Cuts> {
        let mut cuts = Vec::new();
        for entry in fs::read_dir(database)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "log") {
                cuts.extend(walk(&path)?.hole.map(|hole| (path, hole)));
            }
        }
        Ok(Cuts(cuts))
    }

    /// Returns these cuts, and one before the last record of the manifest.
    ///
    /// # Errors
    /// The disk failed, or the manifest is missing.
    pub fn with_manifest(&self, database: &Path) -> io::Result<Cuts> {
        let current = fs::read_to_string(database.join("CURRENT"))?;
        let number = current.trim_end().strip_prefix("MANIFEST-");
        if number.is_none_or(|number| number.parse::<u64>().is_err()) {
            return Err(ErrorKind::InvalidData.into());
        }
        let manifest = database.join(current.trim_end());
        let length = walk(&manifest)?.last_record;
        Ok(Cuts(self.0.iter().cloned().chain([(manifest, length)]).collect()))
    }

    /// True if no file is cut.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Lets `read` look at a copy of a database that has these cuts.
    pub(super) fn try_on_copy<T>(&self, database: &Path, read: impl FnOnce(&Path) -> T) -> io::Result<T> {
        let trial = database.with_extension("trial");
        match fs::remove_dir_all(&trial) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => fs::create_dir(&trial)?,
        }
        for entry in fs::read_dir(database)? {
            let entry = entry?;
            let copy = trial.join(entry.file_name());
            if let Some((path, length)) = self.0.iter().find(|(path, _)| *path == entry.path()) {
                io::copy(&mut File::open(path)?.take(*length), &mut File::create(copy)?)?;
            } else {
                symlink(path::absolute(entry.path())?, copy)?;
            }
        }
        let found = read(&trial);
        fs::remove_dir_all(&trial)?;
        Ok(found)
    }

    /// Shortens the files.
    ///
    /// # Errors
    /// The disk failed.
    pub fn apply(&self) -> io::Result<()> {
        for (path, length) in &self.0 {
            let file = OpenOptions::new().write(true).open(path)?;
            file.set_len(*length)?;
            file.sync_all()?;
        }
        Ok(())
    }
}

/// The offsets in a file of records.
struct Offsets {
    /// The beginning of the last record before the hole.
    last_record: u64,
    /// The first header that is all zeros.
    hole: Option<u64>,
}

/// Follows the headers of a file up to its first hole.
fn walk(path: &Path) -> io::Result<Offsets> {
    let mut file = File::open(path)?;
    let mut block = Vec::with_capacity(BLOCK_BYTES);
    let mut start = 0;
    let mut last_record = 0;
    while file.by_ref().take(BLOCK_BYTES as u64).read_to_end(&mut block)? > 0 {
        let mut at = 0;
        // The rest of a block is padding if no header fits into it.
        while let Some(header) = block.get(at..at + HEADER_BYTES) {
            if header.iter().all(|byte| *byte == 0) {
                return Ok(Offsets { last_record, hole: Some(start + at as u64) });
            }
            if !CONTINUATIONS.contains(&header[6]) {
                last_record = start + at as u64;
            }
            at += HEADER_BYTES + usize::from(u16::from_le_bytes([header[4], header[5]]));
        }
        start += block.len() as u64;
        block.clear();
    }
    Ok(Offsets { last_record, hole: None })
}
