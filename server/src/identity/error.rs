//! The error of reading or creating an identity.

use std::path::{Path, PathBuf};

/// Error of reading or creating an identity.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A file cannot be read or written.
    #[error("cannot access {path}: {error}", path = .path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// Error of the operating system.
        error: std::io::Error,
    },
    /// A file has invalid content.
    #[error("cannot use {path}: {reason}", path = .path.display())]
    Unusable {
        /// The file or directory.
        path: PathBuf,
        /// Description of the problem, and a remedy.
        reason: String,
    },
    /// A file exists already.
    #[error("{path} exists already and was not overwritten: choose another directory", path = .path.display())]
    Exists {
        /// The file.
        path: PathBuf,
    },
    /// The home directory is unknown.
    #[error(
        "cannot find a directory for the development authority: set HOME or XDG_DATA_HOME, or use \
         --tls-dir with a bundle from `meridian tls issue`"
    )]
    NoHome,
    /// A certificate cannot be created.
    #[error("cannot create a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    /// The operating system has no random bytes.
    #[error("cannot get random bytes from the system")]
    NoRandomness,
}

/// Creates the error for a file with invalid content.
pub(super) fn unusable(path: &Path, reason: impl ToString) -> IdentityError {
    IdentityError::Unusable { path: path.to_owned(), reason: reason.to_string() }
}
