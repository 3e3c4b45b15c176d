//! Errors of a refused start. Each says what was found, and what to do.

use std::io;
use std::path::{Path, PathBuf};

/// Maximum number of damaged databases that a node sets aside. At the next one it refuses to start,
/// because the machine probably damages everything it writes.
pub const DAMAGED_DBS_MAX: usize = 3;

/// A data directory that cannot be used. Nothing in it was changed.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// Another process uses the directory.
    #[error(
        "cannot use {path}: another process uses it. Stop that process, or give this node its own \
         data directory",
        path = .path.display()
    )]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// The directory has other files, and no node's data.
    #[error(
        "{path} is not a data directory: it contains {found:?} but no file FORMAT. Nothing was \
         changed. Use an empty directory, or one that does not exist",
        path = .path.display()
    )]
    NotADataDir {
        /// The directory.
        path: PathBuf,
        /// Name of one file in it.
        found: String,
    },
    /// A later version has written the directory.
    #[error(
        "unsupported layout {found} of {path}: this version of Meridian supports layouts up to \
         {known}. Nothing was changed. Start a newer version",
        path = .path.display()
    )]
    TooNew {
        /// The directory.
        path: PathBuf,
        /// Layout of the directory.
        found: u32,
        /// Latest layout that this version reads.
        known: u32,
    },
    /// The directory belongs to another node.
    #[error(
        "{path} belongs to node {found:?}, not to {asked:?}. Nothing was changed. Start it with \
         --name {found}, or give {asked:?} its own data directory",
        path = .path.display()
    )]
    OtherName {
        /// The directory.
        path: PathBuf,
        /// Name of the directory's node.
        found: String,
        /// Name of this node.
        asked: String,
    },
    /// The directory belongs to another cluster.
    #[error(
        "{path} belongs to cluster {found}, but this node's certificate is for cluster {asked}. \
         Nothing was changed. Use the --tls-dir of cluster {found}, or another data directory. If the node \
         ran without --tls-dir, that cluster has the development authority of its user: issue the certificates \
         with `meridian tls issue NAME --dir ~/.local/share/meridian/development --out DIR`, or for \
         `meridian dev` with `--dir ~/.local/share/meridian/dev-clusters/{found}`. Or move the data \
         with `meridian backup` and `meridian restore`",
        path = .path.display()
    )]
    OtherCluster {
        /// The directory.
        path: PathBuf,
        /// Cluster of the directory.
        found: String,
        /// Cluster of the certificate.
        asked: String,
    },
    /// A file has unexpected content.
    #[error(
        "cannot read {path}/{file}: {reason}. Nothing was changed. Restore a backup of the \
         directory, or move it away and start with an empty one{alternative}",
        path = .path.display(),
        alternative = alternative(file)
    )]
    Unreadable {
        /// The directory.
        path: PathBuf,
        /// Name of the file in it.
        file: &'static str,
        /// Description of the problem.
        reason: &'static str,
    },
    /// An earlier run found damaged rows.
    #[error(
        "{path} is damaged, as an earlier run found: {found}. Nothing was changed. Restore a \
         backup of the directory, or move it away and start with an empty one. To use what is \
         still readable, remove the file DAMAGED: replicas with damaged rows then stay out of \
         service",
        path = .path.display()
    )]
    Damaged {
        /// The directory.
        path: PathBuf,
        /// Damage that the earlier run recorded.
        found: String,
    },
    /// RocksDB cannot open the database.
    #[error(
        "cannot open the database in {path}: {message}. No data was changed. If it is damaged, \
         restore a backup of the directory, or move it away and start with an empty one. If only \
         its write-ahead log is damaged, you can remove the file SYNCED to accept the loss of all \
         writes from the damage on",
        path = .path.display()
    )]
    Database {
        /// The directory.
        path: PathBuf,
        /// True for damage, false for a lock or a system error.
        is_damage: bool,
        /// RocksDB's message.
        message: String,
    },
    /// The database opens, but synced writes are missing.
    #[error(
        "the database in {path} has lost acknowledged writes: it ends at version {found}, but was \
         synced up to version {synced}. A part of its write-ahead log is missing. No data was \
         changed. Restore the missing files or a backup of the directory, or move it away and \
         start with an empty one. To accept the loss, remove the file SYNCED",
        path = .path.display()
    )]
    LogVanished {
        /// The directory.
        path: PathBuf,
        /// Last version in the database.
        found: u64,
        /// Last version that was synced.
        synced: u64,
    },
    /// The database is damaged, and too many others were set aside before.
    #[error(
        "the database in {path} is damaged: {found}. It was not set aside, because \
         {DAMAGED_DBS_MAX} damaged databases (db.damaged-*) are there already. Check the disk and \
         the memory of this machine. Then remove each db.damaged-* that contains a file RECOVERED, \
         and start again, or use another disk",
        path = .path.display()
    )]
    DamagedTooOften {
        /// The directory.
        path: PathBuf,
        /// Description of the damage.
        found: String,
    },
    /// The disk failed.
    #[error("cannot access {path}: {error}", path = .path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// Error of the operating system.
        error: io::Error,
    },
}

impl DataDirError {
    /// Returns a description of the damage if setting the database aside can help. Returns `None`
    /// for every other error.
    pub fn damage(&self) -> Option<String> {
        match self {
            DataDirError::Damaged { found, .. } => Some(first_and_count(found)),
            DataDirError::Database { is_damage: true, message, .. } => Some(message.clone()),
            DataDirError::LogVanished { found, synced, .. } => {
                Some(format!("it ends at version {found}, but was synced up to version {synced}"))
            }
            _ => None,
        }
    }
}

/// Returns the first line, and the number of further lines.
fn first_and_count(lines: &str) -> String {
    let first = lines.lines().next().unwrap_or_default();
    match lines.lines().count() {
        0 | 1 => first.to_owned(),
        count => format!("{first}, and {} more", count - 1),
    }
}

/// Returns one more remedy for a file that the node can do without.
fn alternative(file: &str) -> &'static str {
    match file {
        "SYNCED" => {
            ". Or remove the file: the node then cannot detect that synced writes were lost before \
             this start"
        }
        "MEMBERS" => ". Or remove the file and use --join: the node then learns the members from its peers",
        _ => "",
    }
}

/// Adds the path to an I/O error.
pub(super) fn at(path: &Path) -> impl FnOnce(io::Error) -> DataDirError {
    let path = path.to_owned();
    |error| DataDirError::Io { path, error }
}

pub(super) fn unreadable(path: &Path, file: &'static str, reason: &'static str) -> DataDirError {
    DataDirError::Unreadable { path: path.to_owned(), file, reason }
}
