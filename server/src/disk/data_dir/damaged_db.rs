//! Damaged databases that were set aside: moving one out of the way, and back, even if the process
//! is killed meanwhile.
//!
//! ```text
//! db/, SYNCED, DAMAGED --set aside--> db.damaged-1/ (with SYNCED, DAMAGED, FOUND), and a new db/
//! db.damaged-1/        --put back-->  db/, SYNCED, DAMAGED; the new database is removed
//! ```
//!
//! A move takes several renames. A marker file in the data directory (`SETTING_ASIDE` or
//! `PUTTING_BACK`) means that a move has begun. A start that finds one completes the move first.
//! The marker is renamed to or from `FOUND`, so one rename begins or ends a move.
//!
//! | name in `db.damaged-N/` | meaning |
//! |---|---|
//! | `FOUND` | number of the directory, and description of the damage |
//! | `FILLED` | the new database has all data of the peers |
//! | `RECOVERED` | the new database has all that was readable in this one, which can be removed |

use super::error::{DAMAGED_DBS_MAX, DataDirError, at, unreadable};
use super::files::{exists, make_directory, read, sync_directory, write_new};
use std::fs;
use std::path::{Path, PathBuf};

const DATABASE: &str = "db";
const PREFIX: &str = "db.damaged-";
/// Temporary name of the empty database that is replaced by one that is put back.
const EMPTY: &str = "db.empty";
const SETTING_ASIDE: &str = "SETTING_ASIDE";
const PUTTING_BACK: &str = "PUTTING_BACK";
const FOUND: &str = "FOUND";
const FILLED: &str = "FILLED";
const RECOVERED: &str = "RECOVERED";
/// Files in the data directory that belong to the database, and are moved with it.
const DATABASE_FILES: [&str; 2] = ["SYNCED", "DAMAGED"];

/// A damaged database that was set aside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedDb {
    /// Directory of the database.
    pub path: PathBuf,
    /// Number in the directory's name. Later ones have higher numbers.
    number: u32,
}

impl DamagedDb {
    /// Returns a description of the damage.
    ///
    /// # Errors
    /// The disk failed.
    pub fn found(&self) -> Result<String, DataDirError> {
        let bytes = read(&self.path, FOUND)?.unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        Ok(text.split_once('\n').map_or("", |(_, found)| found).trim().to_owned())
    }

    /// Returns true if the new database has got all data of the peers.
    ///
    /// # Errors
    /// The disk failed.
    pub fn is_filled(&self) -> Result<bool, DataDirError> {
        exists(&self.path.join(FILLED))
    }

    /// Records that the new database has all data of the peers.
    ///
    /// # Errors
    /// The disk failed.
    pub fn note_filled(&self) -> Result<(), DataDirError> {
        write_new(&self.path, FILLED, b"", 0o644)
    }

    /// Returns true if everything readable in this database is in the new one.
    ///
    /// # Errors
    /// The disk failed.
    pub fn is_recovered(&self) -> Result<bool, DataDirError> {
        exists(&self.path.join(RECOVERED))
    }

    /// Records that everything readable in this database is in the new one, with a summary.
    ///
    /// # Errors
    /// The disk failed.
    pub fn note_recovered(&self, summary: &str) -> Result<(), DataDirError> {
        write_new(&self.path, RECOVERED, format!("{summary}\n").as_bytes(), 0o644)
    }
}

/// Returns the databases that were set aside, the latest last.
pub(super) fn list(path: &Path) -> Result<Vec<DamagedDb>, DataDirError> {
    let mut found = Vec::new();
    for entry in fs::read_dir(path).map_err(at(path))? {
        let name = entry.map_err(at(path))?.file_name();
        let number = name.to_str().and_then(|name| name.strip_prefix(PREFIX)?.parse().ok());
        found.extend(number.map(|number| DamagedDb { path: path.join(&name), number }));
    }
    found.sort_by_key(|database| database.number);
    Ok(found)
}

/// Sets the database aside, with its files in the data directory. It must be closed.
pub(super) fn set_aside(path: &Path, found: &str) -> Result<DamagedDb, DataDirError> {
    let earlier = list(path)?;
    if earlier.len() >= DAMAGED_DBS_MAX {
        return Err(DataDirError::DamagedTooOften { path: path.to_owned(), found: found.to_owned() });
    }
    let number = earlier.last().map_or(1, |last| last.number + 1);
    write_new(path, SETTING_ASIDE, format!("{number}\n{found}\n").as_bytes(), 0o644)?;
    finish_setting_aside(path)?;
    Ok(DamagedDb { path: damaged_path(path, number), number })
}

/// Moves the latest database that was set aside back, and removes the current one, which must be
/// closed and empty.
pub(super) fn put_back(path: &Path) -> Result<(), DataDirError> {
    let Some(last) = list(path)?.pop() else { return Ok(()) };
    rename(&last.path.join(FOUND), &path.join(PUTTING_BACK))?;
    finish_putting_back(path)
}

/// Completes a move that an earlier run has begun.
pub(super) fn finish_moves(path: &Path) -> Result<(), DataDirError> {
    finish_setting_aside(path)?;
    finish_putting_back(path)
}

fn finish_setting_aside(path: &Path) -> Result<(), DataDirError> {
    let Some(damaged) = read_marker(path, SETTING_ASIDE)? else { return Ok(()) };
    let database = path.join(DATABASE);
    if !exists(&damaged)? {
        // If the database is missing, its remaining files are still set aside: they prove that
        // there was one.
        if exists(&database)? { rename(&database, &damaged)? } else { make_directory(&damaged)? }
    }
    for name in DATABASE_FILES {
        rename_if_exists(&path.join(name), &damaged.join(name))?;
    }
    rename(&path.join(SETTING_ASIDE), &damaged.join(FOUND))
}

fn finish_putting_back(path: &Path) -> Result<(), DataDirError> {
    let Some(damaged) = read_marker(path, PUTTING_BACK)? else { return Ok(()) };
    let database = path.join(DATABASE);
    let empty = path.join(EMPTY);
    if exists(&damaged)? {
        // While the empty database still has its name, the files beside it are its own.
        if exists(&database)? {
            for name in DATABASE_FILES {
                rename_if_exists(&path.join(name), &database.join(name))?;
            }
            rename(&database, &empty)?;
        }
        for name in DATABASE_FILES {
            rename_if_exists(&damaged.join(name), &path.join(name))?;
        }
        rename(&damaged, &database)?;
    }
    if exists(&empty)? {
        fs::remove_dir_all(&empty).map_err(at(&empty))?;
    }
    let marker = path.join(PUTTING_BACK);
    fs::remove_file(&marker).map_err(at(&marker))?;
    sync_directory(path)
}

/// Returns the directory that a marker file names; `None` if there is no such file.
fn read_marker(path: &Path, marker: &'static str) -> Result<Option<PathBuf>, DataDirError> {
    let Some(bytes) = read(path, marker)? else { return Ok(None) };
    let text = String::from_utf8_lossy(&bytes);
    let number = text.lines().next().and_then(|line| line.parse().ok());
    let number = number.ok_or_else(|| unreadable(path, marker, "the first line is not a number"))?;
    Ok(Some(damaged_path(path, number)))
}

fn damaged_path(path: &Path, number: u32) -> PathBuf {
    path.join(format!("{PREFIX}{number}"))
}

fn rename_if_exists(from: &Path, to: &Path) -> Result<(), DataDirError> {
    if exists(from)? { rename(from, to) } else { Ok(()) }
}

/// Renames durably, because the next step relies on it.
fn rename(from: &Path, to: &Path) -> Result<(), DataDirError> {
    fs::rename(from, to).map_err(at(from))?;
    for directory in [to.parent(), from.parent()].into_iter().flatten() {
        sync_directory(directory)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    /// Returns all files below a directory, with their content.
    fn files(path: &Path) -> BTreeMap<PathBuf, String> {
        let mut found = BTreeMap::new();
        for entry in fs::read_dir(path).expect("it can be listed") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                found.extend(files(&path));
            } else {
                drop(found.insert(path.clone(), fs::read_to_string(&path).expect("text")));
            }
        }
        found
    }

    fn damaged() -> tempfile::TempDir {
        let dir = tempfile::tempdir().expect("a directory");
        fs::create_dir(dir.path().join(DATABASE)).expect("a directory");
        for name in ["db/CURRENT", "SYNCED", "DAMAGED", "NODE"] {
            fs::write(dir.path().join(name), format!("old {name}")).expect("it is written");
        }
        dir
    }

    /// Creates files as a start does after the old database was set aside.
    fn make_new(path: &Path) {
        fs::create_dir_all(path.join(DATABASE)).expect("a directory");
        for name in ["db/CURRENT", "SYNCED"] {
            fs::write(path.join(name), format!("new {name}")).expect("it is written");
        }
    }

    fn copy(from: &Path, to: &Path) {
        fs::create_dir_all(to).expect("a directory");
        for entry in fs::read_dir(from).expect("it can be listed") {
            let from = entry.expect("an entry").path();
            let to = to.join(from.file_name().expect("a name"));
            if from.is_dir() {
                copy(&from, &to);
            } else {
                fs::copy(&from, &to).expect("it can be copied");
            }
        }
    }

    fn relative(path: &Path) -> BTreeMap<PathBuf, String> {
        let strip = |(file, text): (PathBuf, String)| {
            (file.strip_prefix(path).expect("it lies below").to_owned(), text)
        };
        files(path).into_iter().map(strip).collect()
    }

    /// Returns the states of the directory `start` after each number of renames, from none to all.
    fn cut_off(start: &Path, renames: &[(&str, &str)]) -> Vec<tempfile::TempDir> {
        let cut = |count: usize| {
            let state = tempfile::tempdir().expect("a directory");
            copy(start, state.path());
            for (from, to) in &renames[..count] {
                fs::rename(state.path().join(from), state.path().join(to)).expect("it can be renamed");
            }
            state
        };
        (0..=renames.len()).map(cut).collect()
    }

    #[test]
    fn an_interrupted_move_is_completed_by_the_next_start() {
        let whole = damaged();
        set_aside(whole.path(), "a flipped bit").expect("it is set aside");
        let begun = damaged();
        write_new(begun.path(), SETTING_ASIDE, b"1\na flipped bit\n", 0o644).expect("it is written");
        let renames = [
            ("db", "db.damaged-1"),
            ("SYNCED", "db.damaged-1/SYNCED"),
            ("DAMAGED", "db.damaged-1/DAMAGED"),
            ("SETTING_ASIDE", "db.damaged-1/FOUND"),
        ];
        for state in cut_off(begun.path(), &renames) {
            finish_moves(state.path()).expect("the move is completed");
            assert_eq!(relative(state.path()), relative(whole.path()));
        }
        let databases = list(whole.path()).expect("it can be listed");
        assert_eq!(databases[0].found().expect("it is read"), "a flipped bit");
        assert_eq!(databases.len(), 1);
        // The same for the way back.
        make_new(whole.path());
        let renames = [
            ("db.damaged-1/FOUND", "PUTTING_BACK"),
            ("SYNCED", "db/SYNCED"),
            ("db", "db.empty"),
            ("db.damaged-1/SYNCED", "SYNCED"),
            ("db.damaged-1/DAMAGED", "DAMAGED"),
            ("db.damaged-1", "db"),
        ];
        for state in cut_off(whole.path(), &renames).into_iter().skip(1) {
            finish_moves(state.path()).expect("the move is completed");
            assert_eq!(relative(state.path()), relative(damaged().path()));
        }
        put_back(whole.path()).expect("it is put back");
        assert_eq!(relative(whole.path()), relative(damaged().path()));
    }

    #[test]
    fn a_missing_database_is_set_aside_as_an_empty_directory() {
        let dir = damaged();
        fs::remove_dir_all(dir.path().join(DATABASE)).expect("it was there");
        let damaged = set_aside(dir.path(), "gone").expect("it is set aside");
        assert!(damaged.path.join("SYNCED").exists() && !dir.path().join("SYNCED").exists());
    }

    #[test]
    fn three_databases_are_set_aside_and_a_fourth_is_refused() {
        let dir = damaged();
        for number in 1..=3 {
            let damaged = set_aside(dir.path(), "again").expect("there are fewer than three");
            assert_eq!(damaged.path, dir.path().join(format!("db.damaged-{number}")));
            make_new(dir.path());
        }
        let before = files(dir.path());
        let error = set_aside(dir.path(), "again").expect_err("that is too often");
        assert!(matches!(error, DataDirError::DamagedTooOften { .. }), "{error}");
        assert_eq!(files(dir.path()), before);
        // After an old one is removed, the latest still gets the highest number.
        fs::remove_dir_all(dir.path().join("db.damaged-1")).expect("it was there");
        let damaged = set_aside(dir.path(), "again").expect("there are fewer than three");
        assert_eq!(damaged.path, dir.path().join("db.damaged-4"));
    }
}
