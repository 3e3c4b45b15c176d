//! The commands that describe the server: CONFIG, COMMAND and LATENCY.

use super::server::{KEEPALIVE_TIME, RedisServer};
use super::slowlog;
use super::subcommands::{bad_subcommand, subcommand};
use crate::service::Service;
use meridian_core::base::name::DATABASES_ALL;
use meridian_redis::codec::REQUEST_BYTES_MAX;
use meridian_redis::error::Error;
use meridian_redis::glob;
use meridian_redis::reply::Reply;
use meridian_redis::table::{self, Action, Keys, Spec};

pub(super) fn config(server: &RedisServer, service: &Service, words: &[Vec<u8>]) -> Result<Reply, Error> {
    let (name, patterns) = subcommand(words);
    if name == "set" {
        return Err(Error::of(
            "ERR CONFIG SET is supported only for notify-keyspace-events alone, outside a MULTI: a node takes its options at the start",
        ));
    } else if name != "get" || patterns.is_empty() {
        return Err(bad_subcommand(words, &["get", "set"]));
    }
    let script_ms = service.limits.script_time_max.as_millis();
    let settings = [
        ("appendfsync", "always".into()),
        ("appendonly", "yes".into()),
        ("busy-reply-threshold", script_ms.to_string()),
        ("cluster-enabled", "no".into()),
        ("databases", DATABASES_ALL.to_string()),
        ("latency-monitor-threshold", "0".into()),
        ("latency-tracking", "no".into()),
        ("lua-time-limit", script_ms.to_string()),
        ("maxclients", server.connections_max.to_string()),
        ("maxmemory", "0".into()),
        ("maxmemory-policy", "noeviction".into()),
        ("notify-keyspace-events", server.news.classes().to_string()),
        ("port", server.port.to_string()),
        ("proto-max-bulk-len", REQUEST_BYTES_MAX.to_string()),
        ("save", String::new()),
        ("slowlog-log-slower-than", slowlog::SLOW.as_micros().to_string()),
        ("slowlog-max-len", slowlog::ENTRIES_MAX.to_string()),
        ("tcp-keepalive", KEEPALIVE_TIME.as_secs().to_string()),
        ("timeout", "0".into()),
    ];
    let is_wanted =
        |name: &str| patterns.iter().any(|it| glob::matches(&it.to_ascii_lowercase(), name.as_bytes()));
    let wanted = settings.into_iter().filter(|(name, _)| is_wanted(name));
    Ok(Reply::Map(wanted.map(|(name, value)| (Reply::bulk(name), Reply::bulk(value))).collect()))
}

/// Answers as a Redis does whose latency monitor is off. The metrics have the times.
pub(super) fn latency(words: &[Vec<u8>]) -> Result<Reply, Error> {
    let (name, arguments) = subcommand(words);
    match (name.as_str(), arguments) {
        ("latest", []) | ("history", [_]) => Ok(Reply::Array(Vec::new())),
        ("histogram", _) => Ok(Reply::Map(Vec::new())),
        ("reset", _) => Ok(Reply::Integer(0)),
        _ => Err(bad_subcommand(words, &["histogram", "history", "latest", "reset"])),
    }
}

pub(super) fn command(words: &[Vec<u8>]) -> Result<Reply, Error> {
    let all = || Reply::Array(table::all().map(describe).collect());
    if words.len() == 1 {
        return Ok(all());
    }
    let (name, arguments) = subcommand(words);
    Ok(match (name.as_str(), arguments) {
        ("count", []) => Reply::count(table::all().count()),
        ("list", []) => Reply::Array(table::all().map(|spec| Reply::bulk(spec.name)).collect()),
        ("info", []) => all(),
        ("info", names) if names.len() <= table::all().count() => {
            Reply::Array(names.iter().map(|name| table::find(name).map_or(Reply::Null, describe)).collect())
        }
        ("docs", _) => Reply::Map(Vec::new()),
        _ => return Err(bad_subcommand(words, &["count", "docs", "info", "list"])),
    })
}

/// Returns the name, arity, flags, first key, last key and step of a command. The lists of
/// categories, tips, key specifications and subcommands are empty.
fn describe(spec: &Spec) -> Reply {
    let flags: &[&str] = match (spec.action, spec.keys) {
        (_, Keys::Counted) => &["noscript", "movablekeys"],
        (Action::Write(_), _) => &["write", "denyoom"],
        (Action::Remove(_), _) => &["write"],
        (Action::Publish(_), _) => &["pubsub"],
        (Action::Read(_), _) => &["readonly"],
        (Action::Script | Action::Connection, _) => &["noscript"],
    };
    let positions = match spec.keys {
        Keys::None
        | Keys::Counted
        | Keys::Numbered
        | Keys::Timed
        | Keys::Streams
        | Keys::Database
        | Keys::Cursor => [0, 0, 0],
        Keys::One | Keys::Stored | Keys::Sorted => [1, 1, 1],
        Keys::Second => [2, 2, 1],
        Keys::Two => [1, 2, 1],
        Keys::All => [1, -1, 1],
        Keys::AllButFirst => [2, -1, 1],
        Keys::AllButLast => [1, -2, 1],
        Keys::Pairs => [1, -1, 2],
    };
    let movable =
        matches!(spec.keys, Keys::Numbered | Keys::Stored | Keys::Sorted | Keys::Timed | Keys::Streams)
            .then_some(&"movablekeys");
    let flags = Reply::Set(flags.iter().chain(movable).map(|flag| Reply::status(flag)).collect());
    let head = [Reply::bulk(spec.name), Reply::Integer(spec.arity.into()), flags];
    let lists = std::iter::repeat_n(Reply::Set(Vec::new()), 4);
    Reply::Array(head.into_iter().chain(positions.map(Reply::Integer)).chain(lists).collect())
}
