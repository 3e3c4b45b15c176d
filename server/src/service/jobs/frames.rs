//! The encoding of jobs and their replies between nodes.

use crate::service::forward::wire::{Wire, WireInput, wire, wire_enums, wire_structs};
use crate::service::reply::JobReply;
use meridian_core::base::codec::{DecodeError, Encode, put_bytes};
use meridian_core::base::name::DATABASES_ALL;
use meridian_core::query::plain_key::KeyMark;
use meridian_redis::command::Command;
use meridian_redis::job::{Job, Run, Unit, Watched};
use meridian_redis::reply::Reply;
use meridian_redis::terms::Terms;
use std::collections::VecDeque;
use std::sync::Arc;

/// Maximum depth of a reply, above that of a script's reply in a MULTI. A deeper one is refused.
const DEPTH_MAX: usize = 160;

wire_structs! {
    Job { units, terms, shards };
    Terms { reads, writes, prefix, value_bytes_max };
}

wire_enums! {
    Unit { 1 Command(command), 2 Multi(commands, watched) }
}

wire! {
    u32: |value, out| u64::from(*value).put(out), |input| u64::take(input)?.try_into().ok();
    Arc<Terms>: |terms, out| Terms::put(terms, out), |input| Some(Arc::new(Wire::take(input)?));
    VecDeque<Unit>:
        |units, out| {
            units.len().put(out);
            units.iter().for_each(|unit| unit.put(out));
        },
        |input| Some(Vec::take(input)?.into());
    Command:
        |command, out| {
            out.push(command.database());
            command.words().len().put(out);
            command.words().iter().for_each(|word| word.put(out));
        },
        |input| Command::of_node(input.bytes.u8()?, Wire::take(input)?).ok();
    Watched:
        |watched, out| {
            out.push(watched.database);
            watched.key.put(out);
            watched.mark.encode(out);
        },
        |input| {
            let database = input.bytes.u8()?;
            let watched = Watched { database, key: Wire::take(input)?, mark: KeyMark::decode(&mut input.bytes)? };
            (database < DATABASES_ALL).then_some(watched)
        };
    JobReply:
        |ran, out| {
            // A buffer that grew step by step would leave copies of large replies behind.
            out.reserve(ran.replies.iter().map(Reply::footprint).sum());
            ran.replies.put(out);
            ran.written.put(out);
        },
        |input| Some(JobReply { replies: Wire::take(input)?, written: Wire::take(input)? });
    Reply: |reply, out| put_reply(reply, out), |input| Some(take_reply(input, 0)?);
}

/// Returns the replies of a run as a [`JobReply`] is encoded.
pub(super) fn encode_replies(run: &Run) -> Vec<u8> {
    let mut out = Vec::new();
    run.replies.put(&mut out);
    run.written.put(&mut out);
    out
}

/// Appends a reply. Its tag is the marker of its type in RESP3, where that has one.
fn put_reply(reply: &Reply, out: &mut Vec<u8>) {
    let mut put_text = |tag, bytes: &[u8]| {
        out.push(tag);
        put_bytes(out, bytes);
    };
    match reply {
        Reply::Status(text) => put_text(b'+', text.as_bytes()),
        Reply::Error(text) => put_text(b'-', text.as_bytes()),
        Reply::Text(text) => put_text(b'=', text.as_bytes()),
        Reply::Double(text) => put_text(b',', text.as_bytes()),
        Reply::Bulk(bytes) => put_text(b'$', bytes),
        Reply::Integer(number) => put_tagged(b':', number, out),
        Reply::Null => out.push(b'_'),
        Reply::NullArray => out.push(b'N'),
        Reply::Array(items) => put_tagged(b'*', items, out),
        Reply::Set(items) => put_tagged(b'~', items, out),
        Reply::Push(items) => put_tagged(b'>', items, out),
        Reply::Map(pairs) => put_tagged(b'%', pairs, out),
        Reply::Pairs(pairs) => put_tagged(b'P', pairs, out),
        Reply::Keyed(pairs) => put_tagged(b'K', pairs, out),
        Reply::ByProtocol(both) => {
            put_tagged(b'B', &both[0], out);
            both[1].put(out);
        }
    }
}

fn put_tagged(tag: u8, value: &impl Wire, out: &mut Vec<u8>) {
    out.push(tag);
    value.put(out);
}

fn take_reply(input: &mut WireInput<'_>, depth: usize) -> Result<Reply, DecodeError> {
    if depth == DEPTH_MAX {
        return Err(DecodeError::Invalid("reply: too deep"));
    }
    let items = |input: &mut WireInput<'_>| {
        (0..input.bytes.count(1)?).map(|_| take_reply(input, depth + 1)).collect::<Result<Vec<_>, _>>()
    };
    Ok(match input.bytes.u8()? {
        b'+' => Reply::Status(String::take(input)?.into()),
        b'-' => Reply::Error(Wire::take(input)?),
        b'=' => Reply::Text(Wire::take(input)?),
        b',' => Reply::Double(Wire::take(input)?),
        b'$' => Reply::Bulk(Wire::take(input)?),
        b':' => Reply::Integer(Wire::take(input)?),
        b'_' => Reply::Null,
        b'N' => Reply::NullArray,
        b'*' => Reply::Array(items(input)?),
        b'~' => Reply::Set(items(input)?),
        b'>' => Reply::Push(items(input)?),
        b'B' => Reply::ByProtocol([take_reply(input, depth + 1)?, take_reply(input, depth + 1)?].into()),
        tag @ (b'%' | b'P' | b'K') => {
            let count = input.bytes.count(2)?;
            let pair = |_| Ok((take_reply(input, depth + 1)?, take_reply(input, depth + 1)?));
            let pairs = (0..count).map(pair).collect::<Result<_, _>>()?;
            match tag {
                b'%' => Reply::Map(pairs),
                b'P' => Reply::Pairs(pairs),
                _ => Reply::Keyed(pairs),
            }
        }
        tag => return Err(DecodeError::Tag { what: "reply", tag }),
    })
}
