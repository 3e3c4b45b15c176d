//! The whole value of a key, for commands that store it anew.

use super::arguments::until;
use super::values::{self, ALL_RANKS};
use super::{bounded, elements, json};
use crate::call::{Budget, Call, Name};
use crate::error::Error;
use meridian_core::base::expiry::{ClusterTime, Lifetime};
use meridian_core::base::name::Member;
use meridian_core::base::path::Field;
use meridian_core::causal::cell::Type;
use meridian_core::query::plain_key::{PlainKey, PlainType};
use meridian_core::replica::write::Write;
use meridian_core::types::document::{JsonAction, JsonOp};
use meridian_core::types::list::{Item, ListOp};
use meridian_core::types::set::SetOp;
use meridian_core::types::sorted::Scored;
use meridian_core::types::stream::{StreamEntry, StreamOp};
use meridian_core::value::group_record::GroupRecord;
use meridian_core::value::item_id::End;
use meridian_core::value::json::Json;
use meridian_core::value::sketch::Sketch;
use meridian_core::value::stream_entry::StreamState;

/// Number of rows that reading a whole sketch counts.
pub(super) const SKETCH_ROWS: usize = 128;

pub(super) enum Content {
    String(Vec<u8>),
    Hash(Vec<(Field, Vec<u8>)>),
    Set(Vec<Member>),
    Sorted(Vec<Scored>),
    List(Vec<Item>),
    Stream(Vec<StreamEntry>, StreamState, Vec<GroupRecord>),
    Distinct(Sketch),
    Bounded(i64),
    Json(Json),
}

impl Content {
    /// Reads a key that exists.
    pub(super) fn read(key: &PlainKey<'_>, budget: &mut Budget) -> Result<Content, Error> {
        match key.plain_type() {
            Some(PlainType::Hash) => values::fields(key, budget).map(Content::Hash),
            Some(PlainType::Set) => values::members(key, budget).map(Content::Set),
            Some(PlainType::Sorted) => values::scored(key, budget).map(Content::Sorted),
            Some(PlainType::List) => {
                elements::range(&key.list()?, ALL_RANKS, End::Front, budget, elements::item)
                    .map(Content::List)
            }
            Some(PlainType::Stream) => {
                let stream = key.stream()?;
                let entries = elements::range(&stream, ALL_RANKS, End::Front, budget, elements::entry)?;
                let groups = key.groups()?;
                budget.spend(groups.all()?.count(), 0)?;
                Ok(Content::Stream(entries, stream.state()?, groups.records(groups.all()?)?))
            }
            Some(PlainType::Distinct) => {
                budget.spend(SKETCH_ROWS, 0)?;
                Ok(Content::Distinct(key.sketch()?))
            }
            Some(PlainType::Bounded) => {
                key.bounded()?.max(0).try_into().map(Content::Bounded).or(Err(Error::NOT_INTEGER))
            }
            Some(PlainType::Json) => json::access::whole(key, budget).map(Content::Json),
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
            Content::Stream(entries, state, records) => {
                let ops = entries.into_iter().map(|StreamEntry { id, fields }| StreamOp::Restore(id, fields));
                let ops = ops.chain(records.into_iter().map(StreamOp::Record));
                elements::change_stream(call, name, ops.chain([StreamOp::SetState(state)]), lifetime)
                    .map(drop)
            }
            Content::Bounded(value) => bounded::add(call, name, value).map(drop),
            Content::Json(value) => json::access::write(
                call,
                name,
                JsonOp { path: Vec::new(), action: JsonAction::Set(value) },
                lifetime,
            ),
            Content::Distinct(added) => call
                .write(name, Write::Distinct { added, estimates: false }, Some(Type::Distinct), lifetime)
                .map(drop),
        }
    }
}
