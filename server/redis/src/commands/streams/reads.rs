//! The commands that read entries.

use super::forms::{self, place};
use crate::call::{Call, Name, Outcome};
use crate::commands::arguments::{integer, is, timeout_ms};
use crate::commands::{elements, values};
use crate::error::Error;
use crate::reply::Reply;
use meridian_core::query::plain_key::PlainType;
use meridian_core::value::item_id::End;
use meridian_core::value::stream_entry::EntryId;
use std::time::Duration;

pub(crate) fn xlen(call: &mut Call<'_>, keys: &[Name], _: &[Vec<u8>]) -> Outcome {
    Ok(Reply::count(call.read_as(&keys[0], PlainType::Stream, values::count)?.unwrap_or(0)))
}

/// Runs XRANGE and XREVRANGE.
pub(crate) fn xrange(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let from = if is(&words[0], "xrange") { End::Front } else { End::Back };
    let (low, high) = if from == End::Front { (&words[2], &words[3]) } else { (&words[3], &words[2]) };
    let (low, high) = (forms::first_id(low)?, forms::last_id(high)?);
    let mut wanted = u64::MAX;
    for option in words[4..].chunks(2) {
        wanted = match option {
            [name, word] if is(name, "count") => integer(word)?.max(0).cast_unsigned(),
            _ => return Err(Error::SYNTAX),
        };
    }
    let found = call.read_as(&keys[0], PlainType::Stream, |key, budget| {
        let stream = key.stream()?;
        let (first, end) = (stream.rank(&place(low))?, stream.rank(&place(high).next())?);
        let ranks = if from == End::Front {
            first..end.min(first.saturating_add(wanted))
        } else {
            first.max(end.saturating_sub(wanted))..end
        };
        elements::range(&stream, ranks, from, budget, elements::entry)
    })?;
    Ok(if found.is_some() && wanted == 0 {
        Reply::NullArray
    } else {
        forms::entries(found.unwrap_or_default())
    })
}

/// The arguments of XREAD and XREADGROUP.
pub(crate) struct ReadOptions<'a> {
    /// Maximum number of entries of each stream.
    pub(super) wanted: u64,
    /// The timeout, if there is a BLOCK. It is `None` for a wait without an end.
    pub(crate) block: Option<Option<Duration>>,
    /// The group and the consumer.
    pub(crate) member: Option<[&'a [u8]; 2]>,
    /// False after NOACK.
    pub(super) needs_ack: bool,
    keys: &'a [Vec<u8>],
    pub(crate) ids: &'a [Vec<u8>],
}

impl<'a> ReadOptions<'a> {
    pub(crate) fn parse(words: &'a [Vec<u8>]) -> Result<Self, Error> {
        let (mut wanted, mut block, mut rest) = (u64::MAX, None, &words[1..]);
        let (is_of_group, mut member, mut needs_ack) = (is(&words[0], "xreadgroup"), None, true);
        let check_group = |option| {
            let error = || {
                format!("ERR The {option} option is only supported by XREADGROUP. You called XREAD instead.")
            };
            is_of_group.then_some(()).ok_or_else(error)
        };
        loop {
            match rest {
                [name, group, consumer, later @ ..] if is(name, "group") => {
                    check_group("GROUP")?;
                    (member, rest) = (Some([&group[..], consumer]), later);
                    continue;
                }
                [name, later @ ..] if is(name, "noack") => {
                    check_group("NOACK")?;
                    (needs_ack, rest) = (false, later);
                    continue;
                }
                [name, word, ..] if is(name, "count") => {
                    wanted = integer(word)?.try_into().ok().filter(|count| *count > 0).unwrap_or(u64::MAX);
                }
                [name, word, ..] if is(name, "block") => {
                    let ms = timeout_ms(word)?;
                    block = Some((ms > 0).then(|| Duration::from_millis(ms)));
                }
                [name, lists @ ..] if is(name, "streams") && !lists.is_empty() => {
                    let (keys, ids) = lists.split_at(lists.len() / 2);
                    let error = if is_of_group {
                        "ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' must be specified."
                    } else {
                        "ERR Unbalanced 'xread' list of streams: for each stream key an ID or '$' must be specified."
                    };
                    return (keys.len() == ids.len())
                        .then_some(ReadOptions { wanted, block, member, needs_ack, keys, ids })
                        .ok_or(Error::of(error));
                }
                _ => return Err(Error::SYNTAX),
            }
            rest = &rest[2..];
        }
    }
}

/// The place from which XREAD reads a stream.
pub(crate) enum Since {
    After(EntryId),
    /// The end of the stream.
    Now,
}

impl Since {
    pub(crate) fn parse(word: &[u8]) -> Result<Since, Error> {
        match word {
            b"$" => Ok(Since::Now),
            b">" => Err(Error::of(
                "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
            )),
            _ => forms::id(word, 0).map(Since::After),
        }
    }
}

/// Returns the keys of an XREAD; none if its arguments are invalid.
pub(crate) fn keys(words: &[Vec<u8>]) -> &[Vec<u8>] {
    ReadOptions::parse(words).map_or(&[], |options| options.keys)
}

pub(crate) fn xread(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let ReadOptions { wanted, ids, .. } = ReadOptions::parse(words)?;
    let mut found = Vec::new();
    for (name, id) in keys.iter().zip(ids) {
        let since = Since::parse(id);
        let entries = call.read_as(name, PlainType::Stream, |key, budget| {
            let Ok(Since::After(id)) = since else { return Ok(Vec::new()) };
            let stream = key.stream()?;
            let first = stream.rank(&place(id).next())?;
            elements::range(&stream, first..first.saturating_add(wanted), End::Front, budget, elements::entry)
        })?;
        since?;
        found.extend(
            entries
                .filter(|it| !it.is_empty())
                .map(|it| (Reply::bulk(name.key.as_bytes()), forms::entries(it))),
        );
    }
    Ok(if found.is_empty() { Reply::NullArray } else { Reply::Keyed(found) })
}

/// Returns the last id of each stream.
pub(crate) fn last_ids(call: &mut Call<'_>, keys: &[Name], _: &[Vec<u8>]) -> Outcome {
    let ids = keys
        .iter()
        .map(|name| call.read_as(name, PlainType::Stream, |key, _| Ok(key.stream()?.state()?.last)));
    ids.map(|id| Ok(forms::id_reply(id?.unwrap_or_default()))).collect::<Result<_, _>>().map(Reply::Array)
}
