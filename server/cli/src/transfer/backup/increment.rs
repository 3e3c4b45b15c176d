//! The file of an increment: its name, and the parser of its lines.
//!
//! ```text
//! {"meridian_backup":3,…}     the head, which names the file before this one
//! {"part":"shard-007"}        for each part that has changed, and then its lines
//! {"summary":{…}}             the chain up to here
//! {"sha256":"…"}              the checksum of all lines before
//! ```

use super::files::{FileReader, damaged};
use super::manifest::{EXTENDED_FORMAT, Manifest};
use super::moment;
use super::part::{LineSplitter, PartItem, PartLines, checksum, hexadecimal};
use super::place::BackupPlace;
use super::summary::BackupSummary;
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::ops::Not;

const NAME_START: &str = "increment-";

/// An increment, as its name describes it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct IncrementName {
    /// The place in the chain, from 1. Two schedules in one folder may both write a number.
    pub(super) number: u64,
    pub(super) began: String,
    pub(super) file: String,
}

/// The first line.
#[derive(Serialize, Deserialize)]
pub(super) struct IncrementHead {
    pub(super) meridian_backup: u64,
    /// The file's own name, by which restores choose it.
    pub(super) file: String,
    pub(super) consistency: String,
    pub(super) previous: ChainLink,
}

/// An increment, or the checksums of the full backup.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ChainLink {
    pub(super) file: String,
    pub(super) sha256: String,
}

/// A later line that does not belong to a part.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct FrameLine {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) part: Option<String>,
    /// True if the part has all its keys, and so replaces the earlier ones.
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) whole: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) summary: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) sha256: Option<String>,
}

/// The content of a line.
#[expect(clippy::large_enum_variant, reason = "nearly all lines are items")]
pub(super) enum IncrementItem {
    /// The beginning of a part, and true if it is whole.
    Part(String, bool),
    /// A line of that part, and its bytes.
    Item(PartItem, usize),
}

/// The state of reading an increment.
pub(super) struct IncrementParser {
    lines: LineSplitter,
    digest: Context,
    head: Option<IncrementHead>,
    part: Option<PartLines>,
    /// True if the lines of the present part go only into the checksum.
    is_skipping: bool,
    summary: Option<Box<RawValue>>,
    sha256: Option<String>,
}

/// An increment that has been read to its end, and is undamaged.
pub(super) struct CheckedIncrement {
    pub(super) head: IncrementHead,
    pub(super) link: ChainLink,
    summary: Box<RawValue>,
}

impl IncrementName {
    /// Names the increment that a chain gets at the time of `next`.
    pub(super) fn new(number: u64, next: &Manifest) -> IncrementName {
        // A second schedule must not replace a file that a later one already follows.
        let random = &checksum(next.id.as_bytes())[..6];
        let file = next.file_of(&format!("{NAME_START}{number:06}-{}-{random}", next.folder()));
        IncrementName { number, began: next.began.clone(), file }
    }

    /// Returns the increments among the files of a folder, oldest first.
    pub(super) fn among(files: &BTreeMap<String, u64>) -> Vec<IncrementName> {
        let parse = |file: &String| {
            let (number, rest) = file.strip_prefix(NAME_START)?.split_once('-')?;
            let (stem, ending) = rest.split_once('.')?;
            let (time, _random) = stem.rsplit_once('-')?;
            let (number, began) = (number.parse().ok()?, moment::format(moment::parse_date(time)?));
            let is_known = ["jsonl", "jsonl.zst", "jsonl.age", "jsonl.zst.age"].contains(&ending);
            is_known.then(|| IncrementName { number, began, file: file.clone() })
        };
        let mut names = Vec::from_iter(files.keys().filter_map(parse));
        names.sort();
        names
    }

    /// Returns the first number that is missing among some increments, if a later one is there.
    pub(super) fn first_gap(names: &[IncrementName]) -> Option<u64> {
        let before = [0].into_iter().chain(names.iter().map(|name| name.number));
        before
            .zip(names)
            .find(|(before, name)| name.number.saturating_sub(*before) > 1)
            .map(|(before, _)| before + 1)
    }
}

impl IncrementParser {
    pub(super) fn new() -> IncrementParser {
        let (lines, digest) = (LineSplitter::default(), Context::new(&SHA256));
        IncrementParser {
            lines,
            digest,
            head: None,
            part: None,
            is_skipping: false,
            summary: None,
            sha256: None,
        }
    }

    /// Takes the next bytes.
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.lines.push(bytes);
    }

    /// Passes over the rest of the present part.
    pub(super) fn skip_part(&mut self) {
        self.is_skipping = true;
    }

    /// Returns the next item; `None` if it needs more bytes.
    pub(super) fn next_item(&mut self) -> Result<Option<IncrementItem>, String> {
        while let Some((number, line)) = self.lines.next_line()? {
            if let Some(part) = &mut self.part {
                self.digest.update(line);
                let mut item = None;
                if self.is_skipping {
                    part.skip(line);
                } else {
                    item = part.parse(number, line)?;
                }
                self.part.take_if(|part| part.is_complete());
                let Some(item) = item else { continue };
                return Ok(Some(IncrementItem::Item(item, line.len())));
            }
            let before = self.digest.clone();
            self.digest.update(line);
            let invalid = || format!("line {number}: not a line of an increment");
            if self.head.is_none() {
                let head = serde_json::from_slice::<IncrementHead>(line).ok();
                self.head =
                    Some(head.filter(|it| it.meridian_backup == EXTENDED_FORMAT).ok_or_else(invalid)?);
                continue;
            }
            match serde_json::from_slice(line).map_err(|_| invalid())? {
                _ if self.sha256.is_some() => return Err(format!("line {number}: it follows the last line")),
                FrameLine { part: Some(name), whole, .. } => {
                    (self.part, self.is_skipping) = (Some(PartLines::default()), false);
                    return Ok(Some(IncrementItem::Part(name, whole)));
                }
                FrameLine { summary: Some(summary), .. } => self.summary = Some(summary),
                FrameLine { sha256: Some(saved), .. } if saved == hexadecimal(before) => {
                    self.sha256 = Some(saved);
                }
                FrameLine { .. } => return Err("its checksum is not the one in its last line".into()),
            }
        }
        Ok(None)
    }

    /// Checks that the file has ended with its last line, and has its own name.
    pub(super) fn finish(self, file: &str) -> Result<CheckedIncrement, String> {
        self.lines.finish(self.sha256.is_some())?;
        match (self.head, self.summary, self.sha256) {
            (Some(head), ..) if head.file != file => Err(format!("it was written as {}", head.file)),
            (Some(head), Some(summary), Some(sha256)) => {
                Ok(CheckedIncrement { head, summary, link: ChainLink { file: file.into(), sha256 } })
            }
            _ => Err("it has no summary".into()),
        }
    }
}

impl CheckedIncrement {
    /// Reads an increment, and checks its checksum. Its keys are not parsed.
    pub(super) async fn read(place: &BackupPlace, file: &str) -> Result<CheckedIncrement, String> {
        let (mut reader, mut parser) = (FileReader::open(place, file).await?, IncrementParser::new());
        while let Some(piece) = reader.next().await? {
            parser.push(&piece);
            while parser.next_item().map_err(|cause| damaged(file, &cause))?.is_some() {
                parser.skip_part();
            }
        }
        parser.finish(file).map_err(|cause| damaged(file, &cause))
    }

    /// Returns the summary of the chain up to this increment.
    pub(super) fn summary(&self) -> Result<BackupSummary, String> {
        let summary = serde_json::from_str(self.summary.get());
        summary.map_err(|error| format!("the summary in {} is invalid: {error}", self.link.file))
    }
}
