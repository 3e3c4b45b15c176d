//! The generated pages of the reference. `make docs` writes them.

mod http;
mod limits;
mod merges;

use std::fs;
use std::path::Path;

/// Reads a file, whose path begins at the top of the repository.
fn read(path: impl AsRef<Path>) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
