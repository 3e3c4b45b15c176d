//! The forms of ids in arguments, and of entries in replies.

use crate::error::Error;
use crate::reply::Reply;
use meridian_core::types::stream::StreamEntry;
use meridian_core::value::score::Place;
use meridian_core::value::stream_entry::EntryId;

pub(super) const INVALID_ID: Error = Error::of("ERR Invalid stream ID specified as stream command argument");

/// Parses an id. Milliseconds alone get the sequence `seq`.
pub(super) fn id(word: &[u8], seq: u64) -> Result<EntryId, Error> {
    str::from_utf8(word).ok().and_then(|text| EntryId::parse(text, seq)).ok_or(INVALID_ID)
}

/// Like [`id`], but takes `-` and `+` too.
pub(super) fn id_or_end(word: &[u8], seq: u64) -> Result<EntryId, Error> {
    match word {
        b"-" => Ok(EntryId::ZERO),
        b"+" => Ok(EntryId::MAX),
        _ => id(word, seq),
    }
}

/// Parses the start of a range.
pub(super) fn first_id(word: &[u8]) -> Result<EntryId, Error> {
    let [b'(', excluded @ ..] = word else { return id_or_end(word, 0) };
    id(excluded, 0)?.shifted(1).ok_or(Error::of("ERR invalid start ID for the interval"))
}

/// Parses the end of a range.
pub(super) fn last_id(word: &[u8]) -> Result<EntryId, Error> {
    let [b'(', excluded @ ..] = word else { return id_or_end(word, u64::MAX) };
    id(excluded, u64::MAX)?.shifted(-1).ok_or(Error::of("ERR invalid end ID for the interval"))
}

pub(super) fn number(number: u64) -> Reply {
    Reply::Integer(number.try_into().unwrap_or(i64::MAX))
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
