//! The disk number, by which the coordinator tells a data directory from a copy of it.
//!
//! A copy of a file has another *fingerprint*: its inode and creation time. In format 8, the number
//! is the fingerprint of `NODE`. But a backup that is copied over the directory leaves that
//! unchanged. So each start:
//!
//! 1. draws a number, and creates the file `DISK-<number>` that holds its own fingerprint;
//! 2. stores the number in the database;
//! 3. deletes the files of earlier numbers, and creates `NODE` anew.
//!
//! After a crash, the database has the number of one of the files. A backup brings a deleted file
//! back, with a wrong fingerprint. Then no earlier number counts.

use super::error::{DataDirError, at, unreadable};
use super::files::{read, read_text, sync_directory, write_new};
use ring::rand::{SecureRandom as _, SystemRandom};
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

const PREFIX: &str = "DISK-";

/// The numbers of a data directory at a start.
#[derive(Debug)]
pub struct DiskNumber {
    /// The number for this run.
    pub current: u64,
    /// The numbers that the database may have from the last run; none if the directory is a copy.
    pub earlier: Vec<u64>,
    directory: PathBuf,
    /// The numbers of the files that were found.
    found: Vec<u64>,
}

impl DiskNumber {
    pub(super) fn read(directory: &Path, is_format_8: bool) -> Result<DiskNumber, DataDirError> {
        let found = list(directory)?;
        // Only a backup brings format 8 back.
        let mut is_copy = is_format_8 && !found.is_empty();
        for name in found.iter().copied().map(file_name) {
            let expected = fingerprint(&directory.join(&name))?.to_string();
            is_copy |= read(directory, &name)?.is_none_or(|text| text.trim_ascii() != expected.as_bytes());
        }
        if is_copy {
            tracing::warn!(
                "the data directory was restored or copied: the node votes again when the coordinator has admitted it. \
                 If most voters were restored, run `meridian cluster recover` on one node, with \
                 --accept-strong-loss if strong keys are enabled"
            );
        }
        if is_copy && is_format_8 {
            renew_node(directory)?;
        }
        let of_node = fingerprint(&directory.join("NODE"))?;
        let earlier = found.iter().copied().chain([of_node]).filter(|_| !is_copy).collect();
        let current = draw(directory)?;
        Ok(DiskNumber { current, earlier, directory: directory.to_owned(), found })
    }

    /// Makes the current number valid. Must be called before the database stores it.
    ///
    /// # Errors
    /// The disk failed.
    pub fn begin(&self) -> Result<(), DataDirError> {
        create(&self.directory, self.current)
    }

    /// Makes the earlier numbers invalid. Must be called when the current one is durable in the
    /// database, and before the node meets a peer.
    ///
    /// # Errors
    /// The disk failed.
    pub fn retire_earlier(self) -> Result<(), DataDirError> {
        for number in self.found {
            let path = self.directory.join(file_name(number));
            fs::remove_file(&path).map_err(at(&path))?;
        }
        renew_node(&self.directory)
    }
}

fn list(directory: &Path) -> Result<Vec<u64>, DataDirError> {
    let mut numbers = Vec::new();
    for entry in fs::read_dir(directory).map_err(at(directory))? {
        let name = entry.map_err(at(directory))?.file_name();
        let number = name.to_str().and_then(|name| u64::from_str_radix(name.strip_prefix(PREFIX)?, 16).ok());
        numbers.extend(number.filter(|number| name == *file_name(*number)));
    }
    Ok(numbers)
}

fn file_name(number: u64) -> String {
    format!("{PREFIX}{number:016x}")
}

fn draw(directory: &Path) -> Result<u64, DataDirError> {
    let mut bytes = [0; 8];
    let drawn = SystemRandom::new().fill(&mut bytes);
    drawn.map_err(|_| unreadable(directory, "DISK.new", "the system has no random bytes"))?;
    Ok(u64::from_be_bytes(bytes))
}

fn create(directory: &Path, number: u64) -> Result<(), DataDirError> {
    let new = directory.join("DISK.new");
    let mut file = File::create(&new).map_err(at(&new))?;
    let text = fingerprint(&new)?.to_string();
    file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).map_err(at(&new))?;
    fs::rename(&new, directory.join(file_name(number))).map_err(at(&new))?;
    sync_directory(directory)
}

fn renew_node(directory: &Path) -> Result<(), DataDirError> {
    write_new(directory, "NODE", read_text(directory, "NODE")?.as_bytes(), 0o644)
}

fn fingerprint(path: &Path) -> Result<u64, DataDirError> {
    let metadata = fs::metadata(path).map_err(at(path))?;
    // Some file systems do not know the creation time.
    let created = metadata.created().ok().and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
    Ok(metadata.ino() ^ created.unwrap_or_default().as_nanos() as u64)
}
