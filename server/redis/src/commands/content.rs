//! The whole value of a key, for commands that store it anew.

use super::arguments::until;
use super::{elements, values};
use crate::call::{Budget, Call, Name};
use crate::error::Error;
use meridian_core::cell::Type;
use meridian_core::expiry::{ClusterTime, Lifetime};
use meridian_core::item_id::End;
use meridian_core::name::Member;
use meridian_core::path::Field;
use meridian_core::plain_key::{PlainKey, PlainType};
use meridian_core::replica::write::Write;
use meridian_core::sketch::Sketch;
use meridian_core::stream_entry::StreamState;
use meridian_core::types::list::{Item, ListOp};
use meridian_core::types::set::SetOp;
use meridian_core::types::sorted::Scored;
use meridian_core::types::stream::{StreamEntry, StreamOp};
use std::ops::Range;

/// Maximum number of elements that a trim removes one by one, if it could store the rest instead.
const TRIMMED_SINGLY_MAX: u64 = 20_000;
/// Maximum bytes of the rest that a trim stores anew. Its deltas must be one unit.
const REWRITTEN_BYTES_MAX: usize = 10 << 20;

pub(super) enum Content {
    String(Vec<u8>),
    Hash(Vec<(Field, Vec<u8>)>),
    Set(Vec<Member>),
    Sorted(Vec<Scored>),
    List(Vec<Item>),
    Stream(Vec<StreamEntry>, StreamState),
    Distinct(Sketch),
}

impl Content {
    /// Reads a key that exists. Of a list or stream, only the elements with these ranks are kept.
    pub(super) fn read(key: &PlainKey<'_>, ranks: Range<u64>, budget: &mut Budget) -> Result<Content, Error> {
        match key.plain_type() {
            Some(PlainType::Hash) => values::fields(key, budget).map(Content::Hash),
            Some(PlainType::Set) => values::members(key, budget).map(Content::Set),
            Some(PlainType::Sorted) => values::scored(key, budget).map(Content::Sorted),
            Some(PlainType::List) => {
                elements::range(&key.list()?, ranks, End::Front, budget, elements::item).map(Content::List)
            }
            Some(PlainType::Stream) => {
                let stream = key.stream()?;
                let (entries, state) =
                    (elements::range(&stream, ranks, End::Front, budget, elements::entry)?, stream.state()?);
                let removed = state.removed.saturating_add(stream.count() - entries.len() as u64);
                Ok(Content::Stream(entries, StreamState { removed, ..state }))
            }
            Some(PlainType::Distinct) => Ok(Content::Distinct(key.sketch()?)),
            _ => values::string(key, budget)?.map(Content::String).ok_or(Error::WRONG_TYPE),
        }
    }

    /// Replaces a key of any type. Elements keep their ids, so two nodes that store the same
    /// content do not double it.
    pub(super) fn store(
        self,
        call: &mut Call<'_>,
        name: &Name,
        expiry: Option<ClusterTime>,
    ) -> Result<(), Error> {
        let lifetime =
            expiry.and_then(|time| until(time.0.cast_signed(), call.now())).unwrap_or(Lifetime::Unlimited);
        if !matches!(self, Content::String(_) | Content::Sorted(_)) {
            values::delete(call, name)?;
        }
        match self {
            Content::String(value) => values::set(call, name, &value, lifetime),
            Content::Hash(fields) => values::set_fields(call, name, &fields, lifetime),
            Content::Set(members) => {
                values::change_members(call, name, &members, SetOp::Add, lifetime).map(drop)
            }
            Content::Sorted(members) => values::set_sorted(call, name, members, lifetime).map(drop),
            Content::List(items) => {
                let ops = items.into_iter().map(|Item { id, blob }| ListOp::Restore(id, blob));
                elements::change_list(call, name, ops, lifetime).map(drop)
            }
            Content::Stream(entries, state) => {
                let ops = entries.into_iter().map(|StreamEntry { id, fields }| StreamOp::Restore(id, fields));
                elements::change_stream(call, name, ops.chain([StreamOp::SetState(state)]), lifetime)
                    .map(drop)
            }
            Content::Distinct(added) => call
                .write(name, Write::Distinct { added, estimates: false }, Some(Type::Distinct), lifetime)
                .map(drop),
        }
    }
}

/// Keeps only the elements with these ranks of a list or stream that has `count`. If very many
/// must go and fewer stay, the key is deleted, and the rest is stored anew.
pub(super) fn keep_only(
    call: &mut Call<'_>,
    name: &Name,
    of: Type,
    count: u64,
    kept: Range<u64>,
) -> Result<(), Error> {
    let length = kept.end - kept.start;
    let removed = count - length;
    let is_shorter = removed > TRIMMED_SINGLY_MAX.min(call.budget.rows as u64) && length <= removed;
    if is_shorter && length < call.budget.rows as u64 || length == 0 && of == Type::List {
        let (rest, expiry) = call.read(name, |key, budget| {
            let mut limited = Budget::new(budget.rows, budget.bytes.min(REWRITTEN_BYTES_MAX));
            let before = limited;
            match Content::read(key, kept.clone(), &mut limited) {
                Err(_) if limited.is_exceeded => Ok((None, None)),
                rest => {
                    budget.spend(before.rows - limited.rows, before.bytes - limited.bytes)?;
                    Ok((Some(rest?), key.expiry()))
                }
            }
        })?;
        if let Some(rest) = rest {
            return rest.store(call, name, expiry);
        }
    }
    if removed > call.budget.rows as u64 {
        return Err(Error::limit(
            "ERR too many rows: a trim may remove 100000 elements, or keep as many with 10 MiB: trim in steps",
        ));
    }
    call.budget.spend(removed as usize, 0)?;
    elements::trim(call, name, of, End::Back, count, kept.end)?;
    elements::trim(call, name, of, End::Front, kept.end, length)
}
