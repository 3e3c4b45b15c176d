//! The parser of a part of a backup, as it comes from a node or from a file.

use crate::line::ExportLine;
use crate::transfer::format::{RECORD_BYTES_MAX, Record, RecordValue, in_batch};
use meridian_core::base::name::{Bucket, Key};
use meridian_core::causal::cell::Type;
use ring::digest::{Context, SHA256};
use serde_json::value::RawValue;

/// The content of a line.
pub(super) enum PartItem {
    /// The bucket of the records that follow.
    Bucket(Bucket),
    Record(Record),
    Unwritable(Box<UnwritableValue>),
    /// A key that has been deleted since the earlier increment.
    Deleted(Key),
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

/// The state of reading a file with one part.
#[derive(Default)]
pub(super) struct PartParser {
    lines: LineSplitter,
    part: PartLines,
}

/// The bytes that have arrived, and are not yet taken as lines.
#[derive(Default)]
pub(super) struct LineSplitter {
    bytes: Vec<u8>,
    /// The beginning of the next line, and the position up to which it has no end.
    begin: usize,
    searched: usize,
    count: u64,
}

/// The lines of a part so far.
#[derive(Default)]
pub(super) struct PartLines {
    count: u64,
    has_bucket: bool,
    is_complete: bool,
}

impl PartItem {
    /// Returns the record of an item that has a value of a key.
    pub(super) fn record(&self) -> Option<&Record> {
        match self {
            PartItem::Record(record) => Some(record),
            PartItem::Unwritable(value) => Some(&value.record),
            _ => None,
        }
    }
}

impl PartParser {
    /// Takes the next bytes.
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.lines.push(bytes);
    }

    /// Returns the next item, and the bytes of its line; `None` if it needs more bytes.
    pub(super) fn next_item(&mut self) -> Result<Option<(PartItem, usize)>, String> {
        while let Some((number, line)) = self.lines.next_line()? {
            if let Some(item) = self.part.parse(number, line)? {
                return Ok(Some((item, line.len())));
            }
        }
        Ok(None)
    }

    /// Checks that the part has ended with its last line.
    pub(super) fn finish(&self) -> Result<(), String> {
        self.lines.finish(self.part.is_complete)
    }
}

impl LineSplitter {
    /// Takes the next bytes.
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.bytes.drain(..self.begin);
        (self.begin, self.searched) = (0, self.searched - self.begin);
        self.bytes.extend_from_slice(bytes);
    }

    /// Returns the number and the bytes of the next line, with its end; `None` if it needs more.
    pub(super) fn next_line(&mut self) -> Result<Option<(u64, &[u8])>, String> {
        let Some(length) = memchr::memchr(b'\n', &self.bytes[self.searched..]) else {
            self.searched = self.bytes.len();
            let is_long = self.searched - self.begin > RECORD_BYTES_MAX;
            return if is_long { Err(format!("line {} is too long", self.count + 1)) } else { Ok(None) };
        };
        let line = self.begin..self.searched + length + 1;
        (self.begin, self.searched, self.count) = (line.end, line.end, self.count + 1);
        Ok(Some((self.count, &self.bytes[line])))
    }

    /// Checks that the last line has been seen, and that nothing follows it.
    pub(super) fn finish(&self, has_last: bool) -> Result<(), String> {
        if !has_last || self.begin < self.bytes.len() {
            return Err(format!("it breaks off after line {}", self.count));
        }
        Ok(())
    }
}

impl PartLines {
    /// Parses the next line, which has that number in its file. The last line has no item.
    pub(super) fn parse(&mut self, number: u64, text: &[u8]) -> Result<Option<PartItem>, String> {
        let text = &text[..text.len() - 1];
        let item = match serde_json::from_slice(text) {
            Ok(ExportLine { error: Some(cause), .. }) => return Err(cause),
            Ok(line) => self.item(line, text, number),
            Err(_) => Err("not a line of a backup".into()),
        };
        self.count += 1;
        item.map_err(|cause| format!("line {number}: {cause}"))
    }

    /// Passes over the next line.
    pub(super) fn skip(&mut self, text: &[u8]) {
        self.is_complete = text.starts_with(br#"{"complete":"#);
    }

    /// True after the last line.
    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }

    fn item(&mut self, line: ExportLine, text: &[u8], number: u64) -> Result<Option<PartItem>, String> {
        let bucket = |name: &str| Bucket::new(name).map_err(|error| error.to_string());
        Ok(Some(match line {
            _ if self.is_complete => return Err("it follows the last line".into()),
            ExportLine { complete: Some(count), .. } if count == self.count => {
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
            ExportLine { deleted: true, .. } => {
                PartItem::Deleted(Key::new(&line.key_bytes()?).map_err(|error| error.to_string())?)
            }
            line => key_item(line, text, number)?,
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
