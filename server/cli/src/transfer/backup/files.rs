//! The files with lines. Their bytes may be compressed, and after that encrypted.

use super::compression::{Packer, Unpacker};
use super::key::Sealer;
use super::part::hexadecimal;
use super::place::{BackupPlace, NewFile, reason};
use bytes::Bytes;
use futures_util::stream::{self, LocalBoxStream};
use futures_util::{AsyncReadExt as _, StreamExt as _, TryStreamExt as _};
use ring::digest::{Context, SHA256};
use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::rc::Rc;

/// The endings of the names of compressed and of encrypted files.
pub(super) const COMPRESSED: &str = ".zst";
pub(super) const ENCRYPTED: &str = ".age";
/// Number of bytes that are decrypted at once.
const OPENED_BYTES: usize = 64 << 10;

/// The checksum and the size of a file as it is stored.
pub(super) struct StoredFile {
    pub(super) checksum: String,
    pub(super) bytes: u64,
}

/// The bytes of a file that have been stored or read so far.
#[derive(Clone)]
struct StoredBytes {
    digest: Context,
    count: u64,
}

/// A file that is being written.
pub(super) struct FileWriter<'a> {
    output: NewFile<'a>,
    packer: Option<Packer>,
    sealer: Option<Sealer>,
    stored: StoredBytes,
}

/// A file that is being read.
pub(super) struct FileReader<'a> {
    name: &'a str,
    /// The pieces of the file after decryption, and the rest of the last one.
    pieces: LocalBoxStream<'a, io::Result<Bytes>>,
    unread: Bytes,
    unpacker: Option<Unpacker>,
    stored: Rc<RefCell<StoredBytes>>,
}

impl StoredBytes {
    fn new() -> StoredBytes {
        StoredBytes { digest: Context::new(&SHA256), count: 0 }
    }

    fn add(&mut self, bytes: &[u8]) {
        self.digest.update(bytes);
        self.count += bytes.len() as u64;
    }

    fn finish(self) -> StoredFile {
        StoredFile { checksum: hexadecimal(self.digest), bytes: self.count }
    }
}

fn is_compressed(name: &str) -> bool {
    name.trim_end_matches(ENCRYPTED).ends_with(COMPRESSED)
}

impl<'a> FileWriter<'a> {
    /// Begins a file in the form that its name tells.
    pub(super) fn new(place: &BackupPlace, name: &str, output: NewFile<'a>) -> io::Result<FileWriter<'a>> {
        let key =
            name.ends_with(ENCRYPTED).then(|| place.key.as_ref().expect("--key-file has made the name"));
        let (packer, sealer) = (is_compressed(name).then(Packer::default), key.map(|key| key.sealer()));
        Ok(FileWriter { output, packer, sealer: sealer.transpose()?, stored: StoredBytes::new() })
    }

    pub(super) async fn write(&mut self, bytes: Bytes) -> io::Result<()> {
        let packed = match &mut self.packer {
            Some(packer) => packer.pack(&bytes)?.into(),
            None => bytes,
        };
        let sealed = match &mut self.sealer {
            Some(sealer) => sealer.seal(&packed)?.into(),
            None => packed,
        };
        self.stored.add(&sealed);
        self.output.write(sealed).await
    }

    /// Writes the rest, and makes the file durable.
    pub(super) async fn finish(mut self) -> io::Result<StoredFile> {
        if let Some(packer) = self.packer.take() {
            self.write(packer.finish()?.into()).await?;
        }
        if let Some(sealer) = self.sealer.take() {
            self.write(sealer.finish()?.into()).await?;
        }
        self.output.finish().await.map(|()| self.stored.finish())
    }

    /// Frees the pieces of an upload that will not be finished.
    pub(super) async fn abandon(self) -> io::Result<()> {
        self.output.abandon().await
    }
}

impl<'a> FileReader<'a> {
    /// Fetches the first piece of a file, whose name tells its form.
    pub(super) async fn open(place: &'a BackupPlace, name: &'a str) -> Result<FileReader<'a>, String> {
        let stored = Rc::new(RefCell::new(StoredBytes::new()));
        let read = async move |(stored, has_more): (Rc<RefCell<StoredBytes>>, bool)| {
            if !has_more {
                return Ok(None);
            }
            let offset = stored.borrow().count;
            let (bytes, has_more) = place.read(name, offset).await?;
            stored.borrow_mut().add(&bytes);
            Ok(Some((bytes, (stored, has_more))))
        };
        let mut pieces = stream::try_unfold((stored.clone(), true), read).boxed_local();
        if name.ends_with(ENCRYPTED) {
            let key = place.key.as_ref().ok_or("it is encrypted: give --key-file")?;
            let opened =
                key.open(pieces.into_async_read()).await.map_err(|error| unreadable(name, &error))?;
            let read = async |mut opened: Box<dyn futures_util::AsyncRead + Unpin + 'a>| {
                let mut piece = vec![0; OPENED_BYTES];
                let length = opened.read(&mut piece).await?;
                Ok((length > 0).then(|| (Bytes::from(piece).slice(..length), opened)))
            };
            pieces = stream::try_unfold(Box::new(Box::pin(opened)) as Box<_>, read).boxed_local();
        }
        let unread = pieces.try_next().await.map_err(|error| unreadable(name, &error))?.unwrap_or_default();
        Ok(FileReader { name, pieces, unread, unpacker: is_compressed(name).then(Unpacker::default), stored })
    }

    /// Returns the next bytes of the content; `None` at its end.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, String> {
        loop {
            if let Some(unpacker) = &mut self.unpacker {
                let mut rest = &self.unread[..];
                let piece = unpacker.next_piece(&mut rest).map_err(|cause| damaged(self.name, &cause))?;
                self.unread = self.unread.slice_ref(rest);
                if let Some(piece) = piece {
                    return Ok(Some(piece.into()));
                }
            } else if !self.unread.is_empty() {
                return Ok(Some(self.unread.split_off(0)));
            }
            match self.pieces.try_next().await.map_err(|error| unreadable(self.name, &error))? {
                Some(piece) => self.unread = piece,
                None => return Ok(None),
            }
        }
    }

    /// Describes the file, which must have been read to its end.
    pub(super) fn finish(self) -> StoredFile {
        self.stored.borrow().clone().finish()
    }
}

/// Returns the error for a file whose content is wrong.
pub(super) fn damaged(file: &str, cause: &str) -> String {
    format!("{file} is damaged: {cause}")
}

fn unreadable(file: &str, error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::NotFound => format!("{file} is missing"),
        ErrorKind::InvalidData | ErrorKind::UnexpectedEof => damaged(file, &error.to_string()),
        _ => format!("cannot read {file}: {}", reason(error)),
    }
}
