//! Reading small files, and writing them durably.

use super::error::{DataDirError, at, unreadable};
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, BufWriter, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

pub(super) fn make_directory(path: &Path) -> Result<(), DataDirError> {
    if exists(path)? {
        return Ok(());
    }
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(at(path))?;
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => sync_directory(parent),
        _ => sync_directory(Path::new(".")),
    }
}

pub(super) fn exists(path: &Path) -> Result<bool, DataDirError> {
    path.try_exists().map_err(at(path))
}

pub(super) fn read(directory: &Path, name: &str) -> Result<Option<Vec<u8>>, DataDirError> {
    let path = directory.join(name);
    match fs::read(&path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(at(&path)(error)),
    }
}

/// Reads a file that every data directory has, and trims white space.
pub(super) fn read_text(directory: &Path, name: &'static str) -> Result<String, DataDirError> {
    let bytes = read(directory, name)?.ok_or_else(|| unreadable(directory, name, "the file is missing"))?;
    let text = String::from_utf8(bytes).map_err(|_| unreadable(directory, name, "not UTF-8 text"))?;
    Ok(text.trim().to_owned())
}

/// Writes a file atomically: after a power failure it is complete or unchanged.
pub(super) fn write_new(directory: &Path, name: &str, bytes: &[u8], mode: u32) -> Result<(), DataDirError> {
    write_with(directory, name, mode, |file| file.write_all(bytes))
}

/// Like [`write_new`], for content that a function writes.
pub(super) fn write_with(
    directory: &Path,
    name: &str,
    mode: u32,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> Result<(), DataDirError> {
    let path = directory.join(name);
    let new = directory.join(format!("{name}.new"));
    let mut options = OpenOptions::new();
    let file = options.create(true).write(true).truncate(true).mode(mode).open(&new).map_err(at(&new))?;
    let mut buffered = BufWriter::new(&file);
    write(&mut buffered).and_then(|()| buffered.flush()).and_then(|()| file.sync_all()).map_err(at(&new))?;
    fs::rename(&new, &path).map_err(at(&path))?;
    sync_directory(directory)
}

pub(super) fn sync_directory(path: &Path) -> Result<(), DataDirError> {
    File::open(path).and_then(|directory| directory.sync_all()).map_err(at(path))
}
