//! The parser of a part of a backup, as it comes from a node or from a file.

use crate::line::ExportLine;
use crate::transfer::format::{RECORD_BYTES_MAX, Record, RecordValue, in_batch};
use meridian_core::base::name::Bucket;
use meridian_core::causal::cell::Type;
use ring::digest::{Context, SHA256};
use serde_json::value::RawValue;
use std::ops::Range;

/// The content of a line.
pub(super) enum PartItem {
    /// The bucket of the records that follow.
    Bucket(Bucket),
    Record(Record),
    Unwritable(Box<UnwritableValue>),
    Policy(Bucket, Box<RawValue>),
    Token(Box<RawValue>),
    /// The mark of a cluster that serves Redis.
    Redis,
    /// The revision of the strong keys that follow.
    Revision(u64),
}

/// A value that no write can create under its key.
pub(super) struct UnwritableValue {
    /// A record that keeps the value under another key.
    pub(super) record: Record,
    /// The type that the value had.
    pub(super) kind: Option<Type>,
    pub(super) cause: String,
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
}

impl PartParser {
    pub(super) fn new() -> PartParser {
        PartParser {
            bytes: Vec::new(),
            begin: 0,
            searched: 0,
            lines: 0,
            has_bucket: false,
            is_complete: false,
        }
    }

    /// Takes the next bytes.
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.bytes.drain(..self.begin);
        (self.begin, self.searched) = (0, self.searched - self.begin);
        self.bytes.extend_from_slice(bytes);
    }

    /// Returns the next item; `None` if it needs more bytes.
    pub(super) fn next_item(&mut self) -> Result<Option<PartItem>, String> {
        while let Some(length) = self.bytes[self.searched..].iter().position(|byte| *byte == b'\n') {
            let end = self.searched + length;
            let text = self.begin..end;
            let parsed = serde_json::from_slice(&self.bytes[text.clone()]);
            (self.begin, self.searched, self.lines) = (end + 1, end + 1, self.lines + 1);
            let item = match parsed {
                Ok(ExportLine { error: Some(cause), .. }) => return Err(cause),
                Ok(line) => self.item(line, text),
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

    /// Checks that the part has ended with its last line.
    pub(super) fn finish(self) -> Result<(), String> {
        if !self.is_complete || self.begin < self.bytes.len() {
            return Err(format!("it breaks off after line {}", self.lines));
        }
        Ok(())
    }

    fn item(&mut self, line: ExportLine, text: Range<usize>) -> Result<Option<PartItem>, String> {
        let bucket = |name: &str| Bucket::new(name).map_err(|error| error.to_string());
        Ok(Some(match line {
            _ if self.is_complete => return Err("it follows the last line".into()),
            ExportLine { complete: Some(count), .. } if count == self.lines - 1 => {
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
            line => key_item(line, &self.bytes[text], self.lines)?,
        }))
    }
}

fn key_item(line: ExportLine, text: &[u8], number: u64) -> Result<PartItem, String> {
    let kind = line.kind.as_deref().and_then(Type::named);
    let unwritable = |record, cause: &str| {
        PartItem::Unwritable(Box::new(UnwritableValue { record, kind, cause: cause.into() }))
    };
    let is_too_large =
        |sum: &RawValue| sum.get().parse::<i128>().is_ok_and(|sum| i64::try_from(sum).is_err());
    if kind == Some(Type::Counter) && line.value.as_deref().is_some_and(is_too_large) {
        let digits = Record::of_line(ExportLine { kind: Some("register".into()), ..line }, number)?;
        return Ok(unwritable(digits, "a counter beyond 64 bits"));
    }
    Ok(match Record::of_line(line, number) {
        Ok(record @ Record { is_conflict: true, .. }) => {
            unwritable(record, "a further type of a key or field that has several")
        }
        Ok(record) if is_too_deep(&record) => {
            unwritable(Record { attempts: None, ..record }, "the item is nested too deeply")
        }
        Ok(record) => PartItem::Record(record),
        // Any other value is kept as the text of its line.
        Err(cause) => {
            let ExportLine { key, key64, path, expires_at_ms, .. } =
                serde_json::from_slice(text).expect("it has been parsed");
            let line = ExportLine {
                key,
                key64,
                path,
                expires_at_ms,
                kind: Some("register".into()),
                ..Default::default()
            };
            let record = Record::of_line(line.with_bytes("text/plain", text), number);
            unwritable(record.map_err(|_| cause.clone())?, &cause)
        }
    })
}

/// True for an item of a queue that no batch can carry.
fn is_too_deep(record: &Record) -> bool {
    matches!(record, Record { attempts: Some(_), content: RecordValue::Bytes { content_type, bytes }, .. }
        if in_batch(content_type, bytes).is_none())
}

/// Returns the SHA-256 of some bytes in hexadecimal.
pub(super) fn checksum(bytes: &[u8]) -> String {
    let mut digest = Context::new(&SHA256);
    digest.update(bytes);
    hexadecimal(digest)
}

/// Ends a checksum, and returns it in hexadecimal.
pub(super) fn hexadecimal(digest: Context) -> String {
    digest.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}
