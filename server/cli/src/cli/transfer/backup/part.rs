//! The parser of a part of a backup, as it comes from a node or from a file.

use crate::cli::terminal::escape_bytes;
use crate::cli::transfer::format::{RECORD_BYTES_MAX, Record, RecordValue, in_batch};
use crate::line::ExportLine;
use meridian_core::name::Bucket;
use ring::digest::{Context, SHA256};
use serde_json::value::RawValue;

/// The content of a line.
pub(super) enum PartItem {
    /// The bucket of the records that follow.
    Bucket(Bucket),
    Record(Record),
    /// A value that no write can create: its key, and the reason.
    Unwritable(String),
    Policy(Bucket, Box<RawValue>),
    Token(Box<RawValue>),
    /// The mark of a cluster that serves Redis.
    Redis,
    /// The revision of the strong keys that follow.
    Revision(u64),
}

/// The state of reading one part.
pub(super) struct PartParser {
    bytes: Vec<u8>,
    /// The beginning of the next line, and the position up to which it has no end.
    begin: usize,
    searched: usize,
    lines: u64,
    has_bucket: bool,
    is_complete: bool,
    digest: Context,
}

impl PartParser {
    pub(super) fn new() -> PartParser {
        let digest = Context::new(&SHA256);
        PartParser {
            bytes: Vec::new(),
            begin: 0,
            searched: 0,
            lines: 0,
            has_bucket: false,
            is_complete: false,
            digest,
        }
    }

    /// Takes the next bytes.
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.digest.update(bytes);
        self.bytes.drain(..self.begin);
        (self.begin, self.searched) = (0, self.searched - self.begin);
        self.bytes.extend_from_slice(bytes);
    }

    /// Returns the next item; `None` if it needs more bytes.
    pub(super) fn next_item(&mut self) -> Result<Option<PartItem>, String> {
        while let Some(length) = self.bytes[self.searched..].iter().position(|byte| *byte == b'\n') {
            let end = self.searched + length;
            let parsed = serde_json::from_slice(&self.bytes[self.begin..end]);
            (self.begin, self.searched, self.lines) = (end + 1, end + 1, self.lines + 1);
            let item = match parsed {
                Ok(ExportLine { error: Some(cause), .. }) => return Err(cause),
                Ok(line) => self.item(line),
                Err(_) => Err("not a line of a backup".into()),
            };
            if let Some(item) = item.map_err(|cause| format!("line {}: {cause}", self.lines))? {
                return Ok(Some(item));
            }
        }
        self.searched = self.bytes.len();
        let is_long = self.searched - self.begin > RECORD_BYTES_MAX;
        if is_long { Err(format!("line {} is too long", self.lines + 1)) } else { Ok(None) }
    }

    /// Checks that the part has ended with its last line. Returns its SHA-256 in hexadecimal.
    pub(super) fn finish(self) -> Result<String, String> {
        if !self.is_complete || self.begin < self.bytes.len() {
            return Err(format!("it breaks off after line {}", self.lines));
        }
        Ok(hexadecimal(self.digest))
    }

    fn item(&mut self, line: ExportLine) -> Result<Option<PartItem>, String> {
        let bucket = |name: &str| Bucket::new(name).map_err(|error| error.to_string());
        Ok(Some(match line {
            _ if self.is_complete => return Err("it follows the last line".into()),
            ExportLine { complete: Some(count), .. } if count + 1 == self.lines => {
                self.is_complete = true;
                return Ok(None);
            }
            ExportLine { complete: Some(count), .. } => {
                return Err(format!("it should follow {count} lines"));
            }
            ExportLine { bucket: Some(name), policy: Some(policy), .. } => {
                PartItem::Policy(bucket(&name)?, policy)
            }
            ExportLine { bucket: Some(name), .. } => {
                self.has_bucket = true;
                PartItem::Bucket(bucket(&name)?)
            }
            ExportLine { redis: true, .. } => PartItem::Redis,
            ExportLine { token: Some(token), .. } => PartItem::Token(token),
            ExportLine { revision: Some(revision), .. } => PartItem::Revision(revision),
            _ if !self.has_bucket => return Err("the key has no bucket".into()),
            line => {
                let key = line.key_bytes()?;
                let unwritable = |cause| format!("`{}` in line {} ({cause})", escape_bytes(&key), self.lines);
                writable(line, self.lines)
                    .map_or_else(|cause| PartItem::Unwritable(unwritable(cause)), PartItem::Record)
            }
        }))
    }
}

fn writable(line: ExportLine, number: u64) -> Result<Record, String> {
    match Record::of_line(line, number)? {
        Record { is_conflict: true, .. } => Err("a further type of a key or field that has several".into()),
        Record { attempts: Some(_), content: RecordValue::Bytes { content_type, bytes }, .. }
            if in_batch(&content_type, &bytes).is_none() =>
        {
            Err("the item is nested too deeply".into())
        }
        record => Ok(record),
    }
}

/// Returns the SHA-256 of some bytes in hexadecimal.
pub(super) fn checksum(bytes: &[u8]) -> String {
    let mut digest = Context::new(&SHA256);
    digest.update(bytes);
    hexadecimal(digest)
}

fn hexadecimal(digest: Context) -> String {
    digest.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}
