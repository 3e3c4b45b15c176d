//! The commands without keys that scripts can call too.

use super::arguments::is;
use super::scans::pattern;
use crate::call::{Call, Name, Outcome};
use crate::channels::{self, CHANNELS};
use crate::error::{Error, quoted};
use crate::glob;
use crate::reply::Reply;

pub(crate) fn ping(_: &mut Call<'_>, _: &[Name], words: &[Vec<u8>]) -> Outcome {
    match words {
        [_] => Ok(Reply::status("PONG")),
        [_, text] => Ok(Reply::bulk(text.clone())),
        _ => Err(Error::arity("ping")),
    }
}

pub(crate) fn time(call: &mut Call<'_>, _: &[Name], _: &[Vec<u8>]) -> Outcome {
    let now_ms = call.now().0;
    Ok(Reply::Array(
        [now_ms / 1_000, now_ms % 1_000 * 1_000].map(|part| Reply::bulk(part.to_string())).into(),
    ))
}

/// Runs PUBLISH and SPUBLISH.
pub(crate) fn publish(call: &mut Call<'_>, _: &[Name], words: &[Vec<u8>]) -> Outcome {
    let [command, name, payload] = words else { unreachable!("PUBLISH has two arguments") };
    let channel = channels::inner_name(name, is(command, "spublish"))?;
    call.terms.check(CHANNELS, name, true)?;
    call.terms.check_value(payload.len())?;
    call.budget.spend(1, payload.len())?;
    call.has_written = true;
    let receivers = call.audience.receivers(&channel);
    call.messages.push((channel, payload.clone()));
    Ok(Reply::count(receivers))
}

pub(crate) fn pubsub(call: &mut Call<'_>, _: &[Name], words: &[Vec<u8>]) -> Outcome {
    call.terms.check(CHANNELS, &call.terms.prefix, false)?;
    match (&words[1], &words[2..]) {
        (name, asked) if is(name, "numsub") || is(name, "shardnumsub") => {
            let mut counts = Vec::new();
            for channel in asked {
                call.terms.check(CHANNELS, channel, false)?;
                // Nobody can subscribe to an invalid name.
                let inner = channels::inner_name(channel, is(name, "shardnumsub"));
                let count = inner.map_or(0, |inner| call.audience.subscribers(&inner));
                counts.extend([Reply::bulk(channel.clone()), Reply::count(count)]);
            }
            Ok(Reply::Array(counts))
        }
        (name, rest @ ([] | [_])) if is(name, "channels") || is(name, "shardchannels") => {
            let pattern = pattern(rest.first().map_or(b"*", Vec::as_slice))?;
            let all = call.audience.names();
            let mut names: Vec<_> = all.iter().map(|inner| channels::outer_name(inner)).collect();
            names.retain(|(_, is_shard)| *is_shard == is(name, "shardchannels"));
            names.retain(|(name, _)| name.starts_with(&call.terms.prefix));
            names.retain(|(name, _)| rest.is_empty() || glob::matches(pattern, name));
            Ok(Reply::Array(names.into_iter().map(|(name, _)| Reply::bulk(name)).collect()))
        }
        (name, []) if is(name, "numpat") => Ok(Reply::count(call.audience.patterns())),
        (name, _) => Err(format!(
            "ERR unknown subcommand or wrong number of arguments for '{}'. Try PUBSUB HELP.",
            quoted(name)
        )
        .into()),
    }
}
