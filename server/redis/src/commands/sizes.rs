//! The size of a key, and the figures of a database.

use super::arguments::{integer, is};
use super::values::{self, ALL_RANKS};
use super::{elements, json, scans};
use crate::call::{Budget, Call, Name, Outcome};
use crate::error::{Error, quoted};
use crate::reply::Reply;
use meridian_core::query::plain_key::{PlainKey, PlainType};
use meridian_core::types::flat::FieldValue;
use meridian_core::types::list::Item;
use meridian_core::types::stream::StreamEntry;
use meridian_core::value::item_id::End;
use std::ops::ControlFlow;

/// Minimum number of members or fields from which the size of a key is estimated.
const SAMPLES_MIN: usize = 250;
/// Number of keys after which no further shard joins the sample of a database. A shard is read
/// whole, because neighbouring keys tend to have the same TTL.
const SAMPLED_KEYS: u64 = 10_000;
/// Number of rows at which the sample ends within a shard.
const SAMPLED_ROWS_MAX: u64 = 50_000;

/// Runs MEMORY USAGE: the bytes of a key's name and content.
pub(crate) fn memory(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    if !is(&words[1], "usage") {
        let name = quoted(&words[1]);
        return Err(format!(
            "ERR unknown subcommand '{name}': it is not supported, Meridian has MEMORY USAGE"
        )
        .into());
    }
    let [name] = keys else { return Err(Error::arity("memory|usage")) };
    let mut samples = SAMPLES_MIN;
    for option in words[3..].chunks(2) {
        samples = match option {
            [word, count] if is(word, "samples") => match usize::try_from(integer(count)?) {
                Ok(0) => usize::MAX,
                count => count.or(Err(Error::SYNTAX))?.max(SAMPLES_MIN),
            },
            _ => return Err(Error::SYNTAX),
        };
    }
    call.read(name, |key, budget| {
        let bytes = key.plain_type().map(|_| content_bytes(key, samples, budget)).transpose()?;
        Ok(bytes.map_or(Reply::Null, |bytes| Reply::count(name.key.as_bytes().len() + bytes)))
    })
}

/// Returns the bytes of a value. Members and fields beyond `samples` count like the others.
fn content_bytes(key: &PlainKey<'_>, samples: usize, budget: &mut Budget) -> Result<usize, Error> {
    let (mut sampled, mut bytes) = (0, 0);
    let mut sample = |size: usize| {
        (sampled, bytes) = (sampled + 1, bytes + size);
        Ok(sampled < samples)
    };
    let mut sample_element = |item: Item| sample(item.id.as_bytes().len() + item.blob.value.len());
    match key.plain_type() {
        Some(PlainType::Hash | PlainType::Set | PlainType::Sorted) => {
            scans::visit_items(key, Vec::new(), budget, &mut |name, value, _| {
                sample(
                    name.len() + if let Some(FieldValue::String(string)) = value { string.len() } else { 0 },
                )
            })?;
        }
        Some(PlainType::List) => {
            elements::visit(
                &key.list()?,
                ALL_RANKS,
                End::Front,
                budget,
                elements::item,
                &mut sample_element,
            )?;
        }
        Some(PlainType::Stream) => {
            let mut sample_entry =
                |entry: StreamEntry| sample(size_of_val(&entry.id) + entry.fields.as_bytes().len());
            elements::visit(
                &key.stream()?,
                ALL_RANKS,
                End::Front,
                budget,
                elements::entry,
                &mut sample_entry,
            )?;
        }
        Some(PlainType::Json) => return Ok(json::access::whole(key, budget)?.as_str().len()),
        _ => return Ok(values::string(key, budget)?.map_or(0, |string| string.len())),
    }
    let count = if sampled < samples { sampled } else { values::count(key, budget)? };
    Ok((bytes as f64 * count as f64 / sampled.max(1) as f64).round() as usize)
}

/// Returns the number of keys of a database, the number of those that expire, and their mean time
/// to live in milliseconds. In a large database the last two are estimates.
pub(crate) fn keyspace(call: &mut Call<'_>, _: &[Name], _: &[Vec<u8>]) -> Outcome {
    let (bucket, now) = (call.bucket(), call.now());
    let (mut keys, mut rows, mut sampled, mut expiring, mut ttl_ms) = (0, 0, 0, 0, 0);
    for shard in scans::shards(call) {
        let count = scans::count_keys(call, shard, b"")?;
        keys += count;
        if count == 0 || sampled >= SAMPLED_KEYS || rows >= SAMPLED_ROWS_MAX {
            continue;
        }
        call.read_shard(shard, |source, budget| {
            let mut spent = Ok(());
            PlainKey::scan_opened(source, bucket, b"", b"", &mut |_, key| {
                rows += 1;
                if let Some(key) = key.filter(|key| key.plain_type().is_some()) {
                    sampled += 1;
                    expiring += u64::from(key.expiry().is_some());
                    ttl_ms += key.expiry().map_or(0, |time| time.0.saturating_sub(now.0));
                }
                spent = budget.spend(1, 0);
                if spent.is_ok() && rows < SAMPLED_ROWS_MAX {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            })?;
            spent
        })?;
    }
    let figures = [keys as u64, keys as u64 * expiring / sampled.max(1), ttl_ms / expiring.max(1)];
    Ok(Reply::Array(figures.map(|figure| Reply::Integer(figure.cast_signed())).into()))
}
