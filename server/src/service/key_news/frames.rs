//! The encoding of the news of keys between nodes.

use crate::service::forward::wire::{Wire, WireInput, wire, wire_structs};
use crate::service::reply::NewsBatch;
use meridian_core::base::codec::{DecodeError, put_bytes};
use meridian_core::base::name::DATABASES_ALL;
use meridian_core::query::key_news::{KeyFact, KeyNews};

wire_structs! {
    NewsBatch { news, current };
    KeyNews { shard, fact };
}

wire! {
    KeyFact: |fact, out| put_fact(fact, out), |input| take_fact(input)?;
}

/// Appends a tag, a database, and the fields.
fn put_fact(fact: &KeyFact, out: &mut Vec<u8>) {
    match fact {
        KeyFact::Changed { database, key, dot } => {
            out.extend([1, *database]);
            key.put(out);
            dot.put(out);
        }
        KeyFact::Event { database, key, name } => {
            out.extend([2, *database]);
            key.put(out);
            put_bytes(out, name.as_bytes());
        }
        KeyFact::Flushed(database) => out.extend([3, *database]),
        KeyFact::Missed => out.extend([4, 0]),
    }
}

fn take_fact(input: &mut WireInput<'_>) -> Result<Option<KeyFact>, DecodeError> {
    Ok(Some(match input.bytes.array()? {
        [_, database] if database >= DATABASES_ALL => return Ok(None),
        [1, database] => KeyFact::Changed { database, key: Wire::take(input)?, dot: Wire::take(input)? },
        [2, database] => {
            KeyFact::Event { database, key: Wire::take(input)?, name: String::take(input)?.into() }
        }
        [3, database] => KeyFact::Flushed(database),
        [4, 0] => KeyFact::Missed,
        _ => return Ok(None),
    }))
}
