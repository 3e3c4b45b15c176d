//! The development authority: one for each user on a machine. With it, nodes that are started by
//! hand form a cluster without any setup. It is used only while a node listens for peers on
//! loopback.

use super::authority::{Authority, NODE_DAYS};
use super::bundle::Bundle;
use super::error::IdentityError;
use super::files::{AUTHORITY_FILE, AUTHORITY_KEY_FILE, CLUSTER_FILE};
use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

/// Returns the directory of this user's development authority, by the XDG rules. `variable` reads
/// an environment variable.
///
/// # Errors
/// [`IdentityError::NoHome`].
pub fn directory(variable: impl Fn(&str) -> Option<OsString>) -> Result<PathBuf, IdentityError> {
    let set = |name| variable(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let data = set("XDG_DATA_HOME").filter(|path| path.is_absolute());
    let data = data.or_else(|| Some(set("HOME")?.join(".local/share"))).ok_or(IdentityError::NoHome)?;
    Ok(data.join("meridian/development"))
}

/// Returns a new bundle for the node `name`. Creates the authority in `directory` if there is none.
/// Any number of processes may call this at the same time.
///
/// # Errors
/// [`IdentityError`].
pub fn bundle(directory: &Path, name: &str, hosts: &[String]) -> Result<Bundle, IdentityError> {
    let at = |error| IdentityError::Io { path: directory.to_owned(), error };
    fs::create_dir_all(directory).map_err(at)?;
    let lock = OpenOptions::new().create(true).append(true).open(directory.join("LOCK")).map_err(at)?;
    lock.lock().map_err(at)?;
    if !is_finished(directory).map_err(at)? {
        remove_unfinished(directory).map_err(at)?;
        Authority::init(directory)?;
    }
    drop(lock);
    Authority::read(directory)?.issue(name, hosts, NODE_DAYS)
}

/// Returns true if the last file of the authority was written. A killed process may leave it empty.
fn is_finished(directory: &Path) -> io::Result<bool> {
    let path = directory.join(CLUSTER_FILE);
    Ok(path.try_exists()? && path.metadata()?.len() > 0)
}

/// Removes the files of a process that was killed while it created the authority.
fn remove_unfinished(directory: &Path) -> io::Result<()> {
    for file in [AUTHORITY_KEY_FILE, AUTHORITY_FILE, CLUSTER_FILE] {
        match fs::remove_file(directory.join(file)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
