//! The temporary directory of a test, which is also its claim on the machine.

use crate::program::Program;
use anyhow::Result;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::{env, thread};

/// The beginning of the name of each test that needs the machine for itself.
const QUIET: &str = "timed_quiet_";

/// A temporary directory. It is deleted on drop.
///
/// Each one locks the same file, so the claim holds across programs. A request for the exclusive
/// lock holds up no request for a shared one, so a test may make several directories.
pub struct Scratch {
    path: PathBuf,
    _claim: File,
}

impl Scratch {
    /// Creates an empty directory, named after the test. Waits while another test is alone.
    ///
    /// # Panics
    /// If the directory cannot be created, or the name of the test begins with `timed_quiet_`.
    #[track_caller]
    pub fn new(name: &str) -> Scratch {
        assert!(!is_quiet(), "a test whose name begins with `{QUIET}` must use `Scratch::alone`");
        Scratch::claim(name, File::lock_shared)
    }

    /// Like [`Scratch::new`], for a test that needs the processor or the disk for itself. No other
    /// directory exists at the same time, so the test must not make a second one.
    ///
    /// # Panics
    /// If the directory cannot be created, or the name of the test does not begin with
    /// `timed_quiet_`.
    #[track_caller]
    pub fn alone(name: &str) -> Scratch {
        assert!(is_quiet(), "the name of a test that is alone must begin with `{QUIET}`");
        Scratch::claim(name, File::lock)
    }

    /// Returns the path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    fn claim(name: &str, lock: fn(&File) -> std::io::Result<()>) -> Scratch {
        static MADE: AtomicU64 = AtomicU64::new(0);
        let user = rustix::process::geteuid().as_raw();
        let claim = File::options()
            .append(true)
            .create(true)
            .open(env::temp_dir().join(format!("meridian-{user}.lock")));
        let claim = claim.and_then(|file| lock(&file).map(|()| file)).expect("the file can be locked");
        let name = format!("meridian-{name}-{}-{}", std::process::id(), MADE.fetch_add(1, Ordering::Relaxed));
        let path = env::temp_dir().join(name);
        if path.exists() {
            fs::remove_dir_all(&path).expect("the old directory can be deleted");
        }
        fs::create_dir_all(&path).expect("the directory can be created");
        Scratch { path, _claim: claim }
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.path) {
            eprintln!("cannot delete {}: {error}", self.path.display());
        }
    }
}

/// Copies the content of a directory into another one, which may exist, as `cp -a` does.
///
/// # Errors
/// If a file cannot be read or written.
pub fn copy_directory(from: &Path, to: &Path) -> Result<()> {
    Program::new("cp").arg("-a").arg(from.join(".")).arg(to).run().map(drop)
}

/// The thread of a test has the test's name, with its modules.
fn is_quiet() -> bool {
    thread::current()
        .name()
        .and_then(|name| name.rsplit("::").next())
        .is_some_and(|name| name.starts_with(QUIET))
}
