//! The commands that push and pop. A blocking one answers nothing here if it finds nothing.

use crate::call::{Call, Name, Outcome};
use crate::commands::arguments::{self, blocks, count, is, multi_pop, timeout};
use crate::commands::{elements, values};
use crate::error::Error;
use crate::reply::Reply;
use meridian_core::base::expiry::Lifetime;
use meridian_core::causal::cell::{Blob, Type};
use meridian_core::query::plain_key::PlainType;
use meridian_core::types::list::{ListChange, ListOp};
use meridian_core::value::item_id::End;

/// Returns the end that the name of a command begins with, after a `b`.
fn end_of(words: &[Vec<u8>]) -> End {
    if words[0][usize::from(blocks(words))].eq_ignore_ascii_case(&b'l') { End::Front } else { End::Back }
}

fn push_event(end: End) -> &'static str {
    if end == End::Front { "lpush" } else { "rpush" }
}

fn pop_event(end: End) -> &'static str {
    if end == End::Front { "lpop" } else { "rpop" }
}

fn parse_end(word: &[u8]) -> Result<End, Error> {
    [("left", End::Front), ("right", End::Back)]
        .into_iter()
        .find(|(name, _)| is(word, name))
        .map(|(_, end)| end)
        .ok_or(Error::SYNTAX)
}

/// Runs LPUSH, RPUSH, LPUSHX and RPUSHX.
pub(crate) fn lpush(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    words[2..].iter().try_for_each(|value| call.terms.check_value(value.len()))?;
    call.budget.spend(words.len() - 2, words.iter().map(Vec::len).sum())?;
    let exists = call.prepare(&keys[0], PlainType::List, |_, _| Ok(()))?.is_some();
    let blobs = words[2..]
        .iter()
        .filter(|_| exists || words[0].len() == "lpush".len())
        .map(|value| values::blob(value));
    let count = elements::push(call, &keys[0], end_of(words), blobs, Lifetime::Usual)?;
    if count > 0 {
        call.notify(&keys[0], push_event(end_of(words)));
    }
    Ok(Reply::count(count as usize))
}

/// Runs LPOP and RPOP.
pub(crate) fn lpop(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    match &words[2..] {
        [] => Ok(pop_one(call, &keys[0], end_of(words))?.map(|blob| blob.value).into()),
        [word] => {
            let wanted = count(word, 0, "ERR value is out of range, must be positive")?;
            Ok(pop(call, &keys[0], end_of(words), wanted)?.unwrap_or(Reply::NullArray))
        }
        _ => Err(Error::arity(&arguments::name(words))),
    }
}

/// Runs BLPOP and BRPOP.
pub(crate) fn blpop(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    timeout(&words[words.len() - 1])?;
    for name in keys {
        if let Some(blob) = pop_one(call, name, end_of(words))? {
            return Ok(Reply::Array(vec![Reply::bulk(name.key.as_bytes()), Reply::Bulk(blob.value)]));
        }
    }
    Ok(Reply::NullArray)
}

/// Runs LMPOP and BLMPOP.
pub(crate) fn lmpop(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let (end, wanted) = multi_pop(words, keys.len(), ["left", "right"])?;
    for name in keys {
        if let Some(popped) = pop(call, name, [End::Front, End::Back][end], wanted)? {
            return Ok(Reply::Array(vec![Reply::bulk(name.key.as_bytes()), popped]));
        }
    }
    Ok(Reply::NullArray)
}

/// Runs LMOVE, RPOPLPUSH and their blocking forms. It pushes first, so a peer that shows half of
/// the move has the item twice, and does not lack it. A nearly full disk takes it: workers must be
/// able to drain their queue.
pub(crate) fn lmove(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let [source, target] = keys else { unreachable!("LMOVE has two keys") };
    let (from, to) = match &words[3..] {
        [from, to, ..] => (parse_end(from)?, parse_end(to)?),
        _ => (End::Back, End::Front),
    };
    words.last().filter(|_| blocks(words)).map(|word| timeout(word)).transpose()?;
    call.may_read(source)?;
    let found = call.prepare(source, PlainType::List, |key, budget| {
        let list = key.list()?;
        let rank = if from == End::Front { 0 } else { list.count() - 1 };
        elements::range(&list, rank..rank + 1, from, budget, elements::item)
    })?;
    let Some(item) = found.and_then(|mut items| items.pop()) else { return Ok(Reply::Null) };
    call.prepare(target, PlainType::List, |_, budget| budget.spend(1, item.blob.value.len()))?;
    elements::push(call, target, to, [item.blob.clone()], Lifetime::Usual)?;
    elements::change_list(call, source, [ListOp::Remove(item.id)], Lifetime::Usual)?;
    call.notify(target, push_event(to));
    call.notify_removal(source, pop_event(from), 1)?;
    Ok(Reply::Bulk(item.blob.value))
}

fn pop_one(call: &mut Call<'_>, name: &Name, end: End) -> Result<Option<Blob>, Error> {
    call.may_read(name)?;
    let pop = call.prepare(name, PlainType::List, |_, _| Ok(ListOp::Pop(end)))?;
    let Some(ListChange::Popped(Some(item))) = elements::change_list(call, name, pop, Lifetime::Usual)?
    else {
        return Ok(None);
    };
    call.notify_removal(name, pop_event(end), 1)?;
    call.budget.spend(1, item.blob.value.len()).map(|()| Some(item.blob))
}

/// Removes at most `wanted` items at an end, and returns them; `None` if the list is absent.
fn pop(call: &mut Call<'_>, name: &Name, end: End, wanted: u64) -> Result<Option<Reply>, Error> {
    call.may_read(name)?;
    let found = call.prepare(name, PlainType::List, |key, budget| {
        let list = key.list()?;
        let ranks =
            if end == End::Front { 0..wanted } else { list.count().saturating_sub(wanted)..list.count() };
        Ok((list.count(), elements::range(&list, ranks, end, budget, elements::item)?))
    })?;
    let Some((count, items)) = found else { return Ok(None) };
    elements::trim(call, name, Type::List, end, count, count - items.len() as u64)?;
    call.notify_removal(name, pop_event(end), items.len())?;
    Ok(Some(Reply::Array(items.into_iter().map(|item| Reply::Bulk(item.blob.value)).collect())))
}
