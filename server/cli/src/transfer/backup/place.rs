//! The folder of a backup: a directory, or a prefix in an S3 bucket.

use super::key::BackupKey;
use super::s3;
use super::s3_folder::{S3File, S3Folder};
use crate::CliError;
use crate::args::{flag, one};
use crate::terminal::escape_line;
use bytes::Bytes;
use clap::{Arg, ArgAction, ArgMatches, value_parser};
use object_store::path::Path as ObjectPath;
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::PathBuf;
use std::rc::Rc;
use tempfile::NamedTempFile;

/// Number of bytes that are read at once.
const READ_BYTES: u64 = 4 << 20;

/// The beginning of the name of a file in a directory that has not appeared yet.
pub(super) const HIDDEN: &str = ".tmp";

const NOT_A_FOLDER: &str = "this is a file, and a backup is a folder";

/// The folder of a backup.
pub(super) struct BackupPlace {
    /// The folder as the user has named it.
    pub(super) name: String,
    /// The key of `--key-file`.
    pub(super) key: Option<Rc<BackupKey>>,
    folder: Folder,
}

enum Folder {
    Directory(PathBuf),
    S3(S3Folder),
}

/// A file that is being written.
pub(super) enum NewFile<'a> {
    Local(File),
    /// A file in a directory that gets its path when it is finished.
    Hidden(NamedTempFile, PathBuf),
    S3(S3File<'a>),
}

/// Returns the arguments that name a place. `folder` has the id `PLACE`.
pub(super) fn arguments(folder: Arg) -> [Arg; 2] {
    let instance = Arg::new("instance-credentials").long("instance-credentials").action(ArgAction::SetTrue);
    [
        folder.value_name("DIR|s3://BUCKET/FOLDER").required(true).value_parser(value_parser!(PathBuf)),
        instance.help("Without AWS_ACCESS_KEY_ID, fetch credentials for S3 from the machine or pod"),
    ]
}

/// Describes an error. Of an answer of S3 it keeps the code and the message.
pub(super) fn reason(error: &io::Error) -> String {
    let text = error.to_string();
    let element = |name| Some(text.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    match (element("Code"), element("Message")) {
        (Some(code), message) => format!("S3 answers {code}: {}", message.unwrap_or("no message")),
        _ => text,
    }
}

/// True if a file is missing, and not its S3 bucket.
pub(super) fn is_missing(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound && !reason(error).contains("NoSuchBucket")
}

impl BackupPlace {
    /// Returns the place that the [`arguments`] name.
    pub(super) fn of(matches: &ArgMatches) -> Result<BackupPlace, CliError> {
        let path = one::<PathBuf>(matches, "PLACE").expect("it is required");
        let name = path.to_string_lossy().into_owned();
        let usage = |cause: String| CliError::Usage(escape_line(&format!("cannot use {name}: {cause}")));
        let kms_key = one::<String>(matches, "s3-kms-key");
        let folder = match name.split_once(":/") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("s3") => {
                let rest = rest.strip_prefix('/').unwrap_or_default();
                let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
                let prefix = ObjectPath::parse(prefix).map_err(|error| usage(error.to_string()))?;
                let store =
                    s3::connect(bucket, flag(matches, "instance-credentials"), kms_key).map_err(usage)?;
                Folder::S3(S3Folder::new(store, prefix))
            }
            Some((scheme, rest)) if !scheme.contains('/') && rest.starts_with('/') => {
                return Err(usage("expected a directory or s3://BUCKET/FOLDER".into()));
            }
            _ if name == "-" => {
                return Err(usage("a backup is a folder, and cannot go through a pipe".into()));
            }
            _ if kms_key.is_some() => {
                return Err(usage(
                    "--s3-kms-key is for S3: encrypt a directory's files with --key-file".into(),
                ));
            }
            _ => Folder::Directory(path),
        };
        let read = |file: PathBuf| {
            let unusable = |cause| format!("cannot use the key file {}: {cause}", file.display());
            BackupKey::read(&file)
                .map(Rc::new)
                .map_err(|cause| CliError::Usage(escape_line(&unusable(cause))))
        };
        Ok(BackupPlace { name, key: one(matches, "key-file").map(read).transpose()?, folder })
    }

    /// Returns a folder in this one.
    pub(super) fn inner(&self, name: &str) -> BackupPlace {
        let folder = match &self.folder {
            Folder::Directory(path) => Folder::Directory(path.join(name)),
            Folder::S3(folder) => Folder::S3(folder.inner(name)),
        };
        BackupPlace {
            name: format!("{}/{name}", self.name.trim_end_matches('/')),
            key: self.key.clone(),
            folder,
        }
    }

    /// Returns the same folder once more.
    pub(super) fn reopened(&self) -> BackupPlace {
        let folder = match &self.folder {
            Folder::Directory(path) => Folder::Directory(path.clone()),
            Folder::S3(folder) => Folder::S3(folder.reopened()),
        };
        BackupPlace { name: self.name.clone(), key: self.key.clone(), folder }
    }

    /// Returns the sorted names of the folders in this one, and the bytes of each file. A folder
    /// that does not exist is empty. Links are left out.
    pub(super) async fn list(&self) -> io::Result<(Vec<String>, BTreeMap<String, u64>)> {
        let (mut folders, mut files) = (Vec::new(), BTreeMap::new());
        match &self.folder {
            Folder::Directory(path) if !path.try_exists()? => {}
            Folder::Directory(path) => {
                for entry in fs::read_dir(path)? {
                    let entry = entry?;
                    if entry.file_type()?.is_dir() {
                        folders
                            .extend(entry.file_name().into_string().ok().filter(|name| name != "lost+found"));
                    } else if entry.file_type()?.is_file() {
                        match entry.metadata() {
                            // A schedule may just be renaming or deleting it.
                            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                            found => {
                                files.insert(entry.file_name().to_string_lossy().into(), found?.len());
                            }
                        }
                    }
                }
            }
            Folder::S3(folder) => (folders, files) = folder.list().await?,
        }
        folders.sort();
        Ok((folders, files))
    }

    /// Deletes a directory, unless it has files or is gone.
    pub(super) fn delete_if_empty(&self) -> io::Result<()> {
        let Folder::Directory(path) = &self.folder else { return Ok(()) };
        match fs::remove_dir(path) {
            Err(error)
                if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::DirectoryNotEmpty) =>
            {
                Ok(())
            }
            deleted => deleted,
        }
    }

    /// Creates the folder, or checks that it is empty.
    pub(super) async fn prepare(&self) -> io::Result<()> {
        let is_empty = match &self.folder {
            Folder::Directory(path) => {
                if path.is_file() {
                    return Err(io::Error::other(NOT_A_FOLDER));
                }
                DirBuilder::new().recursive(true).mode(0o700).create(path)?;
                fs::read_dir(path)?.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found"))
            }
            Folder::S3(folder) => folder.is_empty().await?,
        };
        let advice = "the folder is not empty, and a backup replaces nothing: name a new one. \
                      `meridian backup verify` tells if it holds a complete backup";
        if is_empty { Ok(()) } else { Err(io::Error::other(advice)) }
    }

    /// Checks that a directory exists. A prefix in S3 always does.
    pub(super) fn check(&self) -> Result<(), String> {
        let Folder::Directory(path) = &self.folder else { return Ok(()) };
        match fs::metadata(path) {
            Ok(found) if found.is_dir() => Ok(()),
            Ok(_) => Err(NOT_A_FOLDER.into()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err("the folder does not exist".into()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Writes the first file, unless another backup has been faster. Returns false if the place
    /// cannot promise that.
    ///
    /// # Errors
    /// `AlreadyExists`, also if an earlier attempt of the same request has created the file.
    pub(super) async fn put_new(&self, name: &str, bytes: Bytes) -> io::Result<bool> {
        match &self.folder {
            Folder::Directory(path) => {
                let path = path.join(name);
                let mut file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
                match file.write_all(&bytes).and_then(|()| file.sync_all()) {
                    Ok(()) => Ok(true),
                    Err(error) => fs::remove_file(path).and(Err(error)),
                }
            }
            Folder::S3(folder) => folder.put_new(name, bytes).await,
        }
    }

    /// Begins a file, which replaces an earlier attempt.
    pub(super) fn create(&self, name: &str) -> io::Result<NewFile<'_>> {
        Ok(match &self.folder {
            Folder::Directory(path) => NewFile::Local(
                File::options().write(true).create(true).truncate(true).mode(0o600).open(path.join(name))?,
            ),
            Folder::S3(folder) => NewFile::S3(folder.create(name)),
        })
    }

    /// Begins a file that appears whole or not at all, as every file in S3 does.
    pub(super) fn create_whole(&self, name: &str) -> io::Result<NewFile<'_>> {
        let Folder::Directory(path) = &self.folder else { return self.create(name) };
        Ok(NewFile::Hidden(NamedTempFile::with_prefix_in(HIDDEN, path)?, path.join(name)))
    }

    /// Writes a small file. It appears whole or not at all, and after all earlier files.
    pub(super) async fn put(&self, name: &str, bytes: Vec<u8>) -> io::Result<()> {
        match &self.folder {
            Folder::Directory(path) => {
                let mut file = NamedTempFile::new_in(path)?;
                file.write_all(&bytes)?;
                file.as_file().sync_all()?;
                File::open(path)?.sync_all()?;
                file.persist(path.join(name))?;
                File::open(path)?.sync_all()?;
                File::open(path.join(".."))?.sync_all()
            }
            Folder::S3(folder) => folder.put(name, bytes.into()).await,
        }
    }

    /// Reads a piece of a file. The second result is true if more follows.
    pub(super) async fn read(&self, name: &str, offset: u64) -> io::Result<(Bytes, bool)> {
        match &self.folder {
            Folder::Directory(path) => {
                // Opening a pipe would wait for ever.
                if !fs::metadata(path.join(name))?.is_file() {
                    return Err(io::Error::other("not a regular file"));
                }
                let mut file = File::open(path.join(name))?;
                file.seek(SeekFrom::Start(offset))?;
                let mut bytes = Vec::new();
                let is_full = file.take(READ_BYTES).read_to_end(&mut bytes)? as u64 == READ_BYTES;
                Ok((bytes.into(), is_full))
            }
            Folder::S3(folder) => folder.read(name, offset..offset + READ_BYTES).await,
        }
    }

    /// Waits for the writes that are under way, and frees the pieces of unfinished files.
    pub(super) async fn end_writes(&self) -> io::Result<()> {
        if let Folder::S3(folder) = &self.folder { folder.end_writes().await } else { Ok(()) }
    }

    /// Deletes a file, if it exists.
    pub(super) async fn delete(&self, name: &str) -> io::Result<()> {
        let deleted = match &self.folder {
            Folder::Directory(path) => fs::remove_file(path.join(name)),
            Folder::S3(folder) => folder.delete(name).await,
        };
        deleted.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
    }
}

impl NewFile<'_> {
    pub(super) async fn write(&mut self, bytes: Bytes) -> io::Result<()> {
        match self {
            NewFile::Local(file) => file.write_all(&bytes),
            NewFile::Hidden(file, _) => file.write_all(&bytes),
            NewFile::S3(file) => file.write(&bytes).await,
        }
    }

    /// Makes the file durable.
    pub(super) async fn finish(self) -> io::Result<()> {
        match self {
            NewFile::Local(file) => tokio::task::spawn_blocking(move || file.sync_all()).await?,
            NewFile::Hidden(file, path) => {
                file.as_file().sync_all()?;
                file.persist(&path)?;
                File::open(path.parent().expect("a file is in a folder"))?.sync_all()
            }
            NewFile::S3(file) => file.finish().await,
        }
    }

    /// Frees the pieces of an upload that will not be finished.
    pub(super) async fn abandon(self) -> io::Result<()> {
        match self {
            NewFile::Local(_) | NewFile::Hidden(..) => Ok(()),
            NewFile::S3(file) => file.abandon().await,
        }
    }
}
