//! Finds repeated names among more names than fit into memory.
//!
//! The 128-bit hashes of the names go to temporary files by their first bits. Then one file at a
//! time is sorted.

use super::source::temporary_file;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, Write as _};
use xxhash_rust::xxh3::xxh3_128;

/// Number of files. Ten million names give files of 2 MB.
const FILES: usize = 128;
/// Number of entries in memory for each file. Then they are appended to it.
const BUFFERED_MAX: usize = 1_024;

/// A hash and the number of its record, both with the highest byte first.
type HashedName = [u8; 24];

/// The names so far.
pub(super) struct Repeats {
    files: Vec<(Vec<HashedName>, Option<File>)>,
    /// True if all repeats are wanted, and not only the first.
    finds_all: bool,
    /// True if the first repeat is certain, so that later names do not matter.
    has_repeat: bool,
}

impl Repeats {
    pub(super) fn new(finds_all: bool) -> Repeats {
        Repeats { files: (0..FILES).map(|_| (Vec::new(), None)).collect(), finds_all, has_repeat: false }
    }

    /// Adds the name of the record with this number.
    pub(super) fn add(&mut self, name: &[u8], number: u64) -> io::Result<()> {
        if self.has_repeat {
            return Ok(());
        }
        let mut entry = [0; 24];
        entry[..16].copy_from_slice(&xxh3_128(name).to_be_bytes());
        entry[16..].copy_from_slice(&number.to_be_bytes());
        let (buffer, file) = &mut self.files[usize::from(entry[0]) % FILES];
        buffer.push(entry);
        if buffer.len() == BUFFERED_MAX {
            buffer.sort_unstable();
            // A name that occurs millions of times must not make one file large.
            self.has_repeat = !self.finds_all && buffer.windows(2).any(|pair| pair[0][..16] == pair[1][..16]);
            let opened = file.take().map_or_else(temporary_file, Ok)?;
            file.insert(opened).write_all(buffer.as_flattened())?;
            buffer.clear();
        }
        Ok(())
    }

    /// Returns the numbers of an earlier record and of one that repeats its name, ordered by the
    /// second.
    pub(super) fn find(self) -> io::Result<Vec<(u64, u64)>> {
        let number = |entry: &HashedName| u64::from_be_bytes(*entry.last_chunk().expect("it has 8 bytes"));
        let mut found = Vec::new();
        for (buffer, file) in self.files {
            let mut bytes = buffer.into_flattened();
            if let Some(mut file) = file {
                file.rewind()?;
                file.read_to_end(&mut bytes)?;
            }
            let (entries, _) = bytes.as_chunks_mut::<24>();
            entries.sort_unstable();
            let pairs = entries.windows(2).filter(|pair| pair[0][..16] == pair[1][..16]);
            let pairs = pairs.map(|pair| (number(&pair[0]), number(&pair[1])));
            found.extend(pairs);
            found.sort_by_key(|(_, later)| *later);
            found.truncate(if self.finds_all { usize::MAX } else { 1 });
        }
        Ok(found)
    }
}
