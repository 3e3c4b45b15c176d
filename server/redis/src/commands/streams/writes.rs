//! The commands that add and remove entries.

use super::forms::{self, INVALID_ID, place};
use crate::call::{Call, Name, Outcome};
use crate::commands::arguments::{integer, is};
use crate::commands::elements;
use crate::error::Error;
use crate::reply::Reply;
use meridian_core::base::expiry::Lifetime;
use meridian_core::causal::cell::Type;
use meridian_core::query::plain_key::PlainType;
use meridian_core::replica::write::Written;
use meridian_core::types::Refusal;
use meridian_core::types::stream::{NewId, StreamChange, StreamOp};
use meridian_core::value::item_id::End;
use meridian_core::value::stream_entry::{EntryFields, EntryId, StreamState};

/// Maximum number of entries that a trim with `~` removes, unless it has a LIMIT.
const LIMIT_USUAL: u64 = 10_000;

/// The entries that a trim keeps.
#[derive(Clone, Copy)]
enum Kept {
    Newest(u64),
    From(EntryId),
}

/// The options of XADD and XTRIM.
#[derive(Default)]
struct TrimOptions<'a> {
    kept: Option<Kept>,
    /// True after `~`. The trim is exact all the same, up to its limit.
    is_loose: bool,
    limit: Option<u64>,
    needs_stream: bool,
    /// The id and the fields of XADD.
    entry: Option<(NewId, &'a [Vec<u8>])>,
}

impl<'a> TrimOptions<'a> {
    fn parse(mut words: &'a [Vec<u8>], adds: bool) -> Result<Self, Error> {
        let mut options = TrimOptions::default();
        let count = |word, error| u64::try_from(integer(word)?).or(Err(Error::of(error)));
        while let Some(word) = words.split_off_first() {
            words = match words {
                [first, rest @ ..] if is(word, "maxlen") || is(word, "minid") => {
                    if options.kept.is_some() {
                        return Err(Error::of(
                            "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
                        ));
                    }
                    let (threshold, rest) = rest
                        .split_first()
                        .filter(|_| is(first, "~") || is(first, "="))
                        .unwrap_or((first, rest));
                    options.is_loose = is(first, "~");
                    options.kept = Some(if is(word, "maxlen") {
                        Kept::Newest(count(threshold, "ERR The MAXLEN argument must be >= 0.")?)
                    } else {
                        Kept::From(forms::id(threshold, 0)?)
                    });
                    rest
                }
                [limit, rest @ ..] if is(word, "limit") => {
                    options.limit = Some(count(limit, "ERR The LIMIT argument must be >= 0.")?);
                    rest
                }
                _ if !adds => return Err(Error::SYNTAX),
                _ if is(word, "nomkstream") => {
                    options.needs_stream = true;
                    words
                }
                fields => {
                    options.entry = Some((new_id(word)?, fields));
                    &[]
                }
            };
        }
        Err(Error::of(match (options.kept, options.limit) {
            (None, Some(1..)) => {
                "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy"
            }
            (None, _) if !adds => "ERR syntax error, XTRIM must be called with a trimming strategy",
            (_, Some(_)) if !options.is_loose => {
                "ERR syntax error, LIMIT cannot be used without the special ~ option"
            }
            _ => return Ok(options),
        }))
    }

    /// Trims a stream. Returns the number of removed entries.
    fn trim(&self, call: &mut Call<'_>, name: &Name) -> Result<u64, Error> {
        let Some(kept) = self.kept else { return Ok(0) };
        let found = call.prepare(name, PlainType::Stream, |key, _| {
            let stream = key.stream()?;
            Ok(match kept {
                Kept::Newest(length) => (stream.count(), stream.count().saturating_sub(length)),
                Kept::From(id) => (stream.count(), stream.rank(&place(id))?),
            })
        })?;
        let (count, surplus) = found.unwrap_or_default();
        let limit = self.limit.or(self.is_loose.then_some(LIMIT_USUAL)).filter(|limit| *limit > 0);
        let removed = surplus.min(limit.unwrap_or(u64::MAX));
        elements::keep_only(call, name, Type::Stream, count, removed..count)?;
        if removed > 0 {
            call.notify(name, "xtrim");
        }
        Ok(removed)
    }
}

fn new_id(word: &[u8]) -> Result<NewId, Error> {
    match word.strip_suffix(b"-*") {
        _ if word == b"*" => Ok(NewId::Chosen),
        Some(ms) if ms.contains(&b'-') => Err(INVALID_ID),
        Some(ms) => Ok(NewId::Within(forms::id(ms, 0)?.ms)),
        None => forms::id(word, 0).map(NewId::Given),
    }
}

pub(crate) fn xadd(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let (name, options) = (&keys[0], TrimOptions::parse(&words[2..], true)?);
    let entry = options.entry.and_then(|(id, words)| Some((id, EntryFields::new(words)?)));
    let (id, fields) = entry.ok_or_else(|| Error::arity("xadd"))?;
    if id == NewId::Given(EntryId::ZERO) {
        return Err(Error::of("ERR The ID specified in XADD must be greater than 0-0"));
    }
    let id = match id {
        NewId::Within(ms) if call.queue.is_none() && call.writer().has_other_regions() => {
            NewId::OwnWithin(ms)
        }
        id => id,
    };
    call.terms.check_value(fields.as_bytes().len())?;
    call.budget.spend(1, fields.as_bytes().len())?;
    if call.prepare(name, PlainType::Stream, |_, _| Ok(()))?.is_none() && options.needs_stream {
        return Ok(Reply::Null);
    }
    let written = elements::change_stream(call, name, [StreamOp::Append(id, fields)], Lifetime::Usual);
    if written == Err(Refusal::EntryIdTooLow.into())
        && call.read(name, |key, _| Ok(key.stream()?.state()?.last))? == EntryId::MAX
    {
        return Err(Error::of("ERR The stream has exhausted the last possible ID, unable to add more items"));
    }
    let [Written::Stream(StreamChange::Appended(Some(id)))] = written?[..] else {
        unreachable!("an append has an id")
    };
    call.notify(name, "xadd");
    options.trim(call, name)?;
    Ok(forms::id_reply(id))
}

pub(crate) fn xtrim(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    TrimOptions::parse(&words[2..], false)?.trim(call, &keys[0]).map(|removed| Reply::count(removed as usize))
}

pub(crate) fn xdel(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let removals = call.prepare(&keys[0], PlainType::Stream, |_, budget| {
        budget.spend(words.len() - 2, 0)?;
        words[2..].iter().map(|word| forms::id(word, 0).map(StreamOp::Remove)).collect::<Result<Vec<_>, _>>()
    })?;
    let written = elements::change_stream(call, &keys[0], removals.into_iter().flatten(), Lifetime::Usual)?;
    let removed =
        |part: &Written| if let Written::Stream(StreamChange::Removed(it)) = part { it.removed } else { 0 };
    let removed = written.iter().map(removed).sum::<u64>() as usize;
    if removed > 0 {
        call.notify(&keys[0], "xdel");
    }
    Ok(Reply::count(removed))
}

pub(crate) fn xsetid(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let too_low = |than: &str| Error::from(format!("ERR The ID specified in XSETID is smaller than {than}"));
    let (last, mut added, mut deleted) = (forms::id(&words[2], 0)?, None, EntryId::ZERO);
    for option in words[3..].chunks(2) {
        match option {
            [name, word] if is(name, "entriesadded") => {
                added = Some(
                    u64::try_from(integer(word)?).or(Err(Error::of("ERR entries_added must be positive")))?,
                );
            }
            [name, word] if is(name, "maxdeletedid") => {
                deleted = Some(forms::id(word, 0)?)
                    .filter(|id| *id <= last)
                    .ok_or_else(|| too_low("the provided max_deleted_entry_id"))?;
            }
            _ => return Err(Error::SYNTAX),
        }
    }
    let state = call.prepare(&keys[0], PlainType::Stream, |key, _| {
        let stream = key.stream()?;
        let old = stream.state()?;
        if last < old.deleted {
            return Err(too_low("current max_deleted_entry_id"));
        } else if Some(last) < stream.outer_id(End::Back)? {
            return Err(too_low("the target stream top item"));
        }
        let removed = added.map_or(Some(old.removed), |added| added.checked_sub(stream.count()));
        let removed = removed.ok_or(Error::of(
            "ERR The entries_added specified in XSETID is smaller than the target stream length",
        ))?;
        Ok(StreamState {
            last,
            deleted: if deleted == EntryId::ZERO { old.deleted } else { deleted },
            removed,
        })
    })?;
    elements::change_stream(
        call,
        &keys[0],
        [StreamOp::SetState(state.ok_or(Error::NO_KEY)?)],
        Lifetime::Usual,
    )?;
    call.notify(&keys[0], "xsetid");
    Ok(Reply::OK)
}
