//! The commands that describe the server: INFO, CONFIG, COMMAND and CLUSTER.

use super::server::RedisServer;
use crate::service::Service;
use meridian_core::name::DATABASES;
use meridian_redis::codec::REQUEST_BYTES_MAX;
use meridian_redis::error::{Error, quoted};
use meridian_redis::glob;
use meridian_redis::reply::Reply;
use meridian_redis::table::{self, Action, Keys, Spec};

/// The version of Redis whose replies Meridian gives.
pub(super) const VERSION: &str = "7.2.0";

/// Returns the name of a subcommand in lower case, and its arguments.
pub(super) fn subcommand(words: &[Vec<u8>]) -> (String, &[Vec<u8>]) {
    (quoted(&words[1]).to_ascii_lowercase(), &words[2..])
}

/// Returns the error for a subcommand that is not in `supported`, or has wrong arguments.
pub(super) fn bad_subcommand(words: &[Vec<u8>], supported: &[&str]) -> Error {
    let command = quoted(&words[0]).to_ascii_lowercase();
    let (name, _) = subcommand(words);
    if supported.contains(&name.as_str()) {
        return Error::arity(&format!("{command}|{name}"));
    }
    let supported = format!("{command} {}", supported.join(", ")).to_ascii_uppercase();
    format!("ERR unknown subcommand '{}': it is not supported, Meridian has {supported}", quoted(&words[1]))
        .into()
}

pub(super) fn info(server: &RedisServer, service: &Service, sections: &[Vec<u8>]) -> Reply {
    let server_lines = format!(
        "redis_version:{VERSION}\r\nredis_mode:standalone\r\nserver_name:meridian\r\nmeridian_version:{}\r\n\
         meridian_node:{}\r\nmeridian_home:{}\r\nprocess_id:{}\r\ntcp_port:{}\r\nuptime_in_seconds:{}",
        env!("CARGO_PKG_VERSION"),
        service.state.served_by,
        service.home_name(),
        std::process::id(),
        server.port,
        server.started.elapsed().as_secs()
    );
    let all = [
        ("Server", server_lines),
        (
            "Clients",
            format!("connected_clients:{}\r\nmaxclients:{}", server.connected(), server.connections_max),
        ),
        ("Memory", "maxmemory:0\r\nmaxmemory_policy:noeviction".into()),
        ("Persistence", format!("loading:{}\r\naof_enabled:1", u8::from(server.check_open().is_err()))),
        ("Replication", "role:master".into()),
        ("Cluster", "cluster_enabled:0".into()),
    ];
    let is_named = |name: &str| sections.iter().any(|section| section.eq_ignore_ascii_case(name.as_bytes()));
    let wants_all = sections.is_empty() || ["all", "default", "everything"].into_iter().any(is_named);
    let wanted = all.iter().filter(|(name, _)| wants_all || is_named(name));
    Reply::Text(
        wanted.map(|(name, lines)| format!("# {name}\r\n{lines}\r\n")).collect::<Vec<_>>().join("\r\n"),
    )
}

pub(super) fn config(server: &RedisServer, words: &[Vec<u8>]) -> Result<Reply, Error> {
    let (name, patterns) = subcommand(words);
    if name == "set" {
        return Err(Error::of(
            "ERR CONFIG SET is not supported: a node takes its options at the start, and has no keyspace notifications",
        ));
    } else if name != "get" || patterns.is_empty() {
        return Err(bad_subcommand(words, &["get"]));
    }
    let settings = [
        ("appendfsync", "always".into()),
        ("appendonly", "yes".into()),
        ("cluster-enabled", "no".into()),
        ("databases", DATABASES.to_string()),
        ("maxclients", server.connections_max.to_string()),
        ("maxmemory", "0".into()),
        ("maxmemory-policy", "noeviction".into()),
        ("notify-keyspace-events", String::new()),
        ("port", server.port.to_string()),
        ("proto-max-bulk-len", REQUEST_BYTES_MAX.to_string()),
        ("save", String::new()),
        ("timeout", "0".into()),
    ];
    let is_wanted =
        |name: &str| patterns.iter().any(|it| glob::matches(&it.to_ascii_lowercase(), name.as_bytes()));
    let wanted = settings.into_iter().filter(|(name, _)| is_wanted(name));
    Ok(Reply::Map(wanted.map(|(name, value)| (Reply::bulk(name), Reply::bulk(value))).collect()))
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
        Keys::None | Keys::Counted | Keys::Database | Keys::Cursor => [0, 0, 0],
        Keys::One => [1, 1, 1],
        Keys::Two => [1, 2, 1],
        Keys::All => [1, -1, 1],
        Keys::Pairs => [1, -1, 2],
    };
    let flags = Reply::Set(flags.iter().map(|flag| Reply::status(flag)).collect());
    let head = [Reply::bulk(spec.name), Reply::Integer(spec.arity.into()), flags];
    let lists = std::iter::repeat_n(Reply::Set(Vec::new()), 4);
    Reply::Array(head.into_iter().chain(positions.map(Reply::Integer)).chain(lists).collect())
}
