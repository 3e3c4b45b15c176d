//! The forms of ids in arguments, and of entries in replies.

use crate::error::Error;
use crate::reply::Reply;
use meridian_core::score::Place;
use meridian_core::stream_entry::EntryId;
use meridian_core::types::stream::StreamEntry;

pub(super) const INVALID_ID: Error = Error::of("ERR Invalid stream ID specified as stream command argument");

/// Parses an id. Milliseconds alone get the sequence `seq`.
pub(super) fn id(word: &[u8], seq: u64) -> Result<EntryId, Error> {
    str::from_utf8(word).ok().and_then(|text| EntryId::parse(text, seq)).ok_or(INVALID_ID)
}

pub(super) fn place(id: EntryId) -> Place {
    Place::from_bytes(&id.to_bytes())
}

pub(super) fn id_reply(id: EntryId) -> Reply {
    Reply::bulk(id.to_string())
}

pub(super) fn entry(StreamEntry { id, fields }: StreamEntry) -> Reply {
    let words = fields.pairs().flat_map(|(name, value)| [name, value]).map(Reply::bulk);
    Reply::Array(vec![id_reply(id), Reply::Array(words.collect())])
}

pub(super) fn entries(entries: Vec<StreamEntry>) -> Reply {
    Reply::Array(entries.into_iter().map(entry).collect())
}
