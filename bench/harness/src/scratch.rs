//! The temporary directory of a test, which is also its claim on the machine.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Condvar, Mutex};

/// The directories of this process. An `RwLock` would block a test that makes its second directory
/// while another test waits to be alone.
struct Claims {
    made: u64,
    held: usize,
    is_exclusive: bool,
}

static CLAIMS: Mutex<Claims> = Mutex::new(Claims { made: 0, held: 0, is_exclusive: false });
static RELEASED: Condvar = Condvar::new();
const UNPOISONED: &str = "no thread panics while it holds the claims";

/// A temporary directory. It is deleted on drop.
pub struct Scratch(PathBuf);

impl Scratch {
    /// Creates an empty directory, named after the test. Waits while another test is alone.
    ///
    /// # Panics
    /// If the directory cannot be created.
    pub fn new(name: &str) -> Scratch {
        Scratch::claim(name, false)
    }

    /// Like [`Scratch::new`], for a test that measures short times or free disk space. No other
    /// directory of this process exists at the same time, so the test must not make a second one.
    ///
    /// # Panics
    /// If the directory cannot be created.
    pub fn alone(name: &str) -> Scratch {
        Scratch::claim(name, true)
    }

    fn claim(name: &str, is_exclusive: bool) -> Scratch {
        let is_taken = |claims: &mut Claims| claims.held > 0 && (is_exclusive || claims.is_exclusive);
        let mut claims = RELEASED.wait_while(CLAIMS.lock().expect(UNPOISONED), is_taken).expect(UNPOISONED);
        *claims = Claims { made: claims.made + 1, held: claims.held + 1, is_exclusive };
        let name = format!("meridian-{name}-{}-{}", std::process::id(), claims.made);
        drop(claims);
        let scratch = Scratch(std::env::temp_dir().join(name));
        if scratch.0.exists() {
            fs::remove_dir_all(&scratch.0).expect("the old directory can be deleted");
        }
        fs::create_dir_all(&scratch.0).expect("the directory can be created");
        scratch
    }

    /// Returns the path.
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            eprintln!("cannot delete {}: {error}", self.0.display());
        }
        CLAIMS.lock().expect(UNPOISONED).held -= 1;
        RELEASED.notify_all();
    }
}
