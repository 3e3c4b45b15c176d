//! SORT and SORT_RO. Text is compared by its bytes.

use super::arguments::{integer, is};
use super::elements;
use super::values::{self, ALL_RANKS};
use crate::call::{Call, Name, Outcome};
use crate::error::Error;
use crate::lua;
use crate::reply::Reply;
use meridian_core::base::expiry::Lifetime;
use meridian_core::base::name::Key;
use meridian_core::base::path::Field;
use meridian_core::query::plain_key::PlainType;
use meridian_core::value::item_id::End;

const NO_NUMBER: Error = Error::of("ERR One or more scores can't be converted into double");

/// The options after the key.
#[derive(Default)]
struct SortOptions<'a> {
    by: Option<&'a [u8]>,
    /// True after a BY without `*`.
    keeps_order: bool,
    is_descending: bool,
    is_text: bool,
    gets: Vec<&'a [u8]>,
    offset: usize,
    count: Option<usize>,
    target: Option<&'a Vec<u8>>,
}

impl<'a> SortOptions<'a> {
    fn parse(words: &'a [Vec<u8>]) -> Result<Self, Error> {
        let (mut options, mut rest) = (SortOptions::default(), &words[2..]);
        while let Some(word) = rest.split_off_first() {
            match rest {
                _ if is(word, "asc") || is(word, "desc") => options.is_descending = is(word, "desc"),
                _ if is(word, "alpha") => options.is_text = true,
                [offset, count, later @ ..] if is(word, "limit") => {
                    options.offset = integer(offset)?.try_into().unwrap_or(0);
                    (options.count, rest) = (integer(count)?.try_into().ok(), later);
                }
                [target, later @ ..] if is(word, "store") && is(&words[0], "sort") => {
                    (options.target, rest) = (Some(target), later);
                }
                [pattern, later @ ..] if is(word, "by") => {
                    options.keeps_order |= !pattern.contains(&b'*');
                    (options.by, rest) = (Some(&pattern[..]), later);
                }
                [pattern, later @ ..] if is(word, "get") => {
                    options.gets.push(pattern);
                    rest = later;
                }
                _ => return Err(Error::SYNTAX),
            }
        }
        Ok(options)
    }
}

/// Returns the key after STORE, if the words are valid and have one.
pub(crate) fn target(words: &[Vec<u8>]) -> Option<&Vec<u8>> {
    SortOptions::parse(words).ok()?.target
}

/// Runs both commands. The target of STORE is the first of the keys.
pub(crate) fn sort(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let (options, source) = (SortOptions::parse(words)?, &keys[keys.len() - 1]);
    call.may_read(source)?;
    let (mut items, is_set) = read_items(call, source)?;
    if !options.keeps_order {
        items = sorted(call, source, items, &options)?;
    }
    // A set has no order that could be reversed. For STORE and scripts, Redis sorts it as text.
    let has_order = !options.keeps_order || !is_set || options.target.is_some() || lua::is_running();
    if options.is_descending && has_order {
        items.reverse();
    }
    let mut found = Vec::new();
    for item in items.into_iter().skip(options.offset).take(options.count.unwrap_or(usize::MAX)) {
        for pattern in &options.gets {
            found.push(look_up(call, source, pattern, &item)?);
        }
        if options.gets.is_empty() {
            found.push(Some(item));
        }
    }
    let [target, _] = keys else { return Ok(Reply::Array(found.into_iter().map(Reply::from).collect())) };
    values::store(call, target, (found.len(), "sortstore"), |call| {
        values::delete(call, target)?;
        let blobs = found.iter().map(|value| values::blob(value.as_deref().unwrap_or_default()));
        elements::push(call, target, End::Back, blobs, Lifetime::Usual)
    })
}

/// Returns the elements of a list, a set or a sorted set in their order, and true for a set.
fn read_items(call: &mut Call<'_>, source: &Name) -> Result<(Vec<Vec<u8>>, bool), Error> {
    call.read(source, |key, budget| {
        let items = match key.plain_type() {
            None => Vec::new(),
            Some(PlainType::List) => {
                let items = elements::range(&key.list()?, ALL_RANKS, End::Front, budget, elements::item)?;
                items.into_iter().map(|item| item.blob.value).collect()
            }
            Some(PlainType::Set) => {
                values::members(key, budget)?.iter().map(|it| it.as_bytes().to_vec()).collect()
            }
            Some(PlainType::Sorted) => values::scored(key, budget)?.into_iter().map(|it| it.member).collect(),
            Some(_) => return Err(Error::WRONG_TYPE),
        };
        Ok((items, key.plain_type() == Some(PlainType::Set)))
    })
}

/// Sorts items by their weights, ascending. Those of equal weight go by their bytes.
fn sorted(
    call: &mut Call<'_>,
    source: &Name,
    items: Vec<Vec<u8>>,
    options: &SortOptions<'_>,
) -> Result<Vec<Vec<u8>>, Error> {
    let mut weighed = Vec::with_capacity(items.len());
    for item in items {
        let text = options.by.map(|pattern| look_up(call, source, pattern, &item)).transpose()?.flatten();
        if options.is_text {
            weighed.push((0.0, text, item));
        } else {
            let weight = if options.by.is_some() { text.as_ref() } else { Some(&item) };
            weighed.push((weight.map_or(Ok(0.0), |weight| number(weight))?, None, item));
        }
    }
    weighed.sort_unstable_by(|one, other| one.partial_cmp(other).expect("no weight is NaN"));
    Ok(weighed.into_iter().map(|(_, _, item)| item).collect())
}

/// Parses a weight. As in Redis, it ends at a zero byte, and an empty one is 0.
fn number(text: &[u8]) -> Result<f64, Error> {
    match text.split(|byte| *byte == 0).next().unwrap_or_default() {
        [] => Ok(0.0),
        text => crate::float::parse(text.trim_ascii_start()).ok_or(NO_NUMBER),
    }
}

/// Returns the string or the field that a pattern names for an item.
fn look_up(
    call: &mut Call<'_>,
    source: &Name,
    pattern: &[u8],
    item: &[u8],
) -> Result<Option<Vec<u8>>, Error> {
    if pattern == b"#" {
        return values::keep(item, &mut call.budget).map(Some);
    }
    call.budget.spend(0, values::ITEM_BYTES)?;
    let Some(star) = pattern.iter().position(|byte| *byte == b'*') else { return Ok(None) };
    let (start, rest) = (&pattern[..star], &pattern[star + 1..]);
    let arrow = rest.windows(2).position(|pair| pair == b"->").filter(|at| at + 2 < rest.len());
    let name = [start, item, &rest[..arrow.unwrap_or(rest.len())]].concat();
    call.terms.check(call.database, &name, false)?;
    // No key or field has an invalid name.
    let (Ok(key), Ok(field)) =
        (Key::new(&name), arrow.map(|at| Field::from_bytes(&rest[at + 2..])).transpose())
    else {
        return Ok(None);
    };
    let name = Name { shard: call.store.shards().shard_of(call.bucket(), &key), key };
    if call.shards.is_some() && name.shard != source.shard {
        return Err(Error::CROSS_SLOT);
    }
    call.read(&name, |key, budget| match &field {
        Some(field) if key.plain_type() == Some(PlainType::Hash) => values::field(key, field, budget),
        Some(_) => Ok(None),
        None => values::string(key, budget),
    })
}
