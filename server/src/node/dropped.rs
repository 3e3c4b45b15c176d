//! The file with the strong keys that a node gives up, because its cluster goes on with others.

use crate::disk::data_dir::DataDir;
use anyhow::Context as _;
use meridian_api::listing::KeyEntry;
use meridian_api::value::Embedded;
use meridian_core::base::name::Key;
use meridian_core::store::storage::Read;
use meridian_core::strong::{StrongCopy, StrongEntry, StrongValue};
use serde::Serialize;
use std::io::{self, Write};
use std::ops::ControlFlow;

/// A line of the file.
#[derive(Serialize)]
#[serde(untagged)]
enum DroppedLine<'a> {
    Key {
        bucket: &'a str,
        #[serde(flatten)]
        entry: Box<KeyEntry<'a, Embedded<'a>>>,
    },
    Damaged {
        damaged: String,
    },
}

/// Writes the copy on a disk to a new file in the data directory, one key a line.
///
/// # Errors
/// The disk failed. The copy must then stay.
pub(super) fn export(disk: &dyn Read, data_dir: &DataDir) -> anyhow::Result<()> {
    let copy = match StrongCopy::open(disk) {
        Ok(Some(copy)) => copy,
        Ok(None) => return Ok(()),
        Err(error @ meridian_core::store::storage::StorageError::Corrupt { .. }) => {
            tracing::error!(%error, "cannot save the strong keys that this node gives up");
            return Ok(());
        }
        Err(error) => return Err(error.into()),
    };
    let mut lines = 0_u64;
    let write = |file: &mut dyn Write| {
        let mut written = Ok(());
        let exported = copy.export(&mut |row| {
            let line = match &row {
                Ok((bucket, key, entry)) => {
                    DroppedLine::Key { bucket: bucket.as_str(), entry: Box::new(shown(key, entry)) }
                }
                Err(error) => DroppedLine::Damaged { damaged: error.to_string() },
            };
            lines += 1;
            written = write_line(file, &line);
            if written.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        exported.map_err(io::Error::other).and(written)
    };
    let path = data_dir.keep_dropped(write).context("cannot save the strong keys that this node gives up")?;
    tracing::warn!(
        keys = lines,
        revision = copy.revision(),
        file = %path.display(),
        "the cluster goes on with other strong keys: this node has saved its own to a file"
    );
    Ok(())
}

/// Returns a strong key with its value, as listings and watches show it.
pub(crate) fn shown<'a>(key: &'a Key, entry: &'a StrongEntry) -> KeyEntry<'a, Embedded<'a>> {
    let StrongValue { content_type, bytes } = &entry.value;
    let mut shown = KeyEntry::new(key.as_bytes(), ["register"].into_iter());
    shown.value = Some(Embedded::of(Some(content_type.as_str()), bytes));
    shown.content_type = Some(content_type.as_str().into());
    shown.bytes = Some(bytes.len() as u64);
    shown.revision = Some(entry.revision);
    shown.created = Some(entry.created);
    shown.lease = entry.lease.map(|lease| lease.0);
    shown.attempts = entry.attempts;
    shown
}

fn write_line(file: &mut dyn Write, line: &DroppedLine<'_>) -> io::Result<()> {
    // Embedded JSON may have line breaks between its tokens.
    writeln!(file, "{}", serde_json::to_string(line)?.replace(['\r', '\n'], " "))
}
