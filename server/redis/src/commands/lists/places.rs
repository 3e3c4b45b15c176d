//! The commands that name items by their indexes.

use crate::call::{Budget, Call, Name, Outcome};
use crate::commands::arguments::{integer, ranks};
use crate::commands::{elements, values};
use crate::error::Error;
use crate::reply::Reply;
use meridian_core::base::expiry::Lifetime;
use meridian_core::causal::cell::Type;
use meridian_core::query::plain_key::{PlainKey, PlainType};
use meridian_core::types::list::{Item, ListOp};
use meridian_core::value::item_id::End;

fn items(key: &PlainKey<'_>, start: i64, stop: i64, budget: &mut Budget) -> Result<Vec<Item>, Error> {
    let list = key.list()?;
    elements::range(&list, ranks(start, stop, list.count()), End::Front, budget, elements::item)
}

fn item_at(key: &PlainKey<'_>, index: &[u8], budget: &mut Budget) -> Result<Option<Item>, Error> {
    let index = integer(index)?;
    Ok(items(key, index, index, budget)?.pop())
}

pub(crate) fn llen(call: &mut Call<'_>, keys: &[Name], _: &[Vec<u8>]) -> Outcome {
    Ok(Reply::count(call.read_as(&keys[0], PlainType::List, values::count)?.unwrap_or(0)))
}

pub(crate) fn lindex(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let found = call.read_as(&keys[0], PlainType::List, |key, budget| item_at(key, &words[2], budget))?;
    Ok(found.flatten().map(|item| item.blob.value).into())
}

pub(crate) fn lrange(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let (start, stop) = (integer(&words[2])?, integer(&words[3])?);
    let found = call.read_as(&keys[0], PlainType::List, |key, budget| items(key, start, stop, budget))?;
    Ok(Reply::Array(found.into_iter().flatten().map(|item| Reply::Bulk(item.blob.value)).collect()))
}

pub(crate) fn lset(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    call.terms.check_value(words[3].len())?;
    call.budget.spend(0, words[3].len())?;
    let found = call.prepare(&keys[0], PlainType::List, |key, budget| item_at(key, &words[2], budget))?;
    let item = found.ok_or(Error::NO_KEY)?.ok_or(Error::of("ERR index out of range"))?;
    elements::change_list(
        call,
        &keys[0],
        [ListOp::Replace(item.id, values::blob(&words[3]))],
        Lifetime::Usual,
    )?;
    call.notify(&keys[0], "lset");
    Ok(Reply::OK)
}

pub(crate) fn ltrim(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let (start, stop) = (integer(&words[2])?, integer(&words[3])?);
    if let Some(count) = call.prepare(&keys[0], PlainType::List, |key, _| Ok(key.list()?.count()))? {
        elements::keep_only(call, &keys[0], Type::List, count, ranks(start, stop, count))?;
        // As in Redis, a trim that removes nothing has its event too.
        call.notify_removal(&keys[0], "ltrim", 1)?;
    }
    Ok(Reply::OK)
}
