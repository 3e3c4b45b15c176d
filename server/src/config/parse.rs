//! Parsers for the plain forms of values. They return `None` if the option does not accept one.

use crate::identity::label;
use hyper::http::uri::Authority;
use meridian_api::ttl;
use meridian_core::base::expiry::TTL_MS_MAX;
use meridian_core::base::name::ShardCount;
use meridian_core::cluster::homes::HomeScope;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;
use tracing_subscriber::filter::Targets;

/// Upper limit of the option `value-bytes-max`. That option limits a value, a message, a list item,
/// a member of a sorted set, and all fields of a stream entry. More is 413 `value_too_large`.
pub const VALUE_BYTES_LIMIT: usize = 8 << 20;
/// Maximum of the option `http-connections-max`.
const CONNECTIONS_LIMIT: usize = 1_000_000;
/// The longest time-out, in milliseconds.
const TIMEOUT_MS_LIMIT: u64 = 3_600_000;
/// Upper limit of options in hours: a year.
const HOURS_LIMIT: u64 = 8_760;

pub(super) fn directory(text: &str) -> Option<PathBuf> {
    (!text.is_empty() && !text.contains('\0')).then(|| PathBuf::from(text))
}

pub(super) fn parsed<T: FromStr>(text: &str) -> Option<T> {
    text.parse().ok()
}

/// Parses a host and a port. Neither may be empty.
pub(super) fn host_and_port(text: &str) -> Option<String> {
    let (_, port) = text.rsplit_once(':')?;
    (is_host_and_port(text) && port.parse::<u16>().is_ok_and(|port| port > 0)).then(|| text.to_owned())
}

/// Parses the name of a node and a port, like `n2=7481`.
pub(super) fn name_and_port(text: &str) -> Option<(String, u16)> {
    let (name, port) = text.split_once('=')?;
    Some((label(name)?, port.trim().parse().ok().filter(|port| *port > 0)?))
}

pub(super) fn origin(text: &str) -> Option<String> {
    let (scheme, authority) = text.split_once("://")?;
    let letters = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'+' | b'-' | b'.');
    let is_scheme =
        scheme.starts_with(|first: char| first.is_ascii_lowercase()) && scheme.bytes().all(letters);
    let is_bare =
        !authority.contains(['/', '?', '#', '@', '*']) && authority.to_ascii_lowercase() == authority;
    (is_scheme && is_bare && is_host_and_port(authority)).then(|| text.to_owned())
}

pub(super) fn connections(text: &str) -> Option<usize> {
    text.parse().ok().filter(|count| (1..=CONNECTIONS_LIMIT).contains(count))
}

pub(super) fn bytes_min_1(text: &str) -> Option<u64> {
    parsed(text).filter(|bytes| *bytes >= 1)
}

pub(super) fn strong_bytes(text: &str) -> Option<u64> {
    parsed(text).filter(|bytes| *bytes >= 1 << 20)
}

pub(super) fn hours(text: &str) -> Option<Duration> {
    let hours = text.parse().ok().filter(|hours| (1..=HOURS_LIMIT).contains(hours));
    hours.map(|hours: u64| Duration::from_secs(hours * 60 * 60))
}

/// Parses a number with a unit, in the range of a time to live.
pub(super) fn duration(text: &str) -> Option<Duration> {
    ttl::parse(text).filter(|time| (1..=u128::from(TTL_MS_MAX)).contains(&time.as_millis()))
}

pub(super) fn memory_min_1(text: &str) -> Option<usize> {
    parsed(text).filter(|bytes| *bytes >= 1)
}

pub(super) fn value_bytes(text: &str) -> Option<usize> {
    memory_min_1(text).filter(|bytes| *bytes <= VALUE_BYTES_LIMIT)
}

pub(super) fn milliseconds(text: &str) -> Option<Duration> {
    let ms = text.parse().ok().filter(|ms| (1..=TIMEOUT_MS_LIMIT).contains(ms));
    ms.map(Duration::from_millis)
}

/// Parses the time of a script. The node writes nothing else for that long.
pub(super) fn script_time(text: &str) -> Option<Duration> {
    milliseconds(text).filter(|time| time.as_millis() <= 60_000)
}

pub(super) fn shards(text: &str) -> Option<ShardCount> {
    text.parse().ok().and_then(ShardCount::new)
}

pub(super) fn filter(text: &str) -> Option<Targets> {
    text.parse().ok().filter(|_| !text.trim().is_empty())
}

/// Parses the format of the log.
pub(super) fn is_json(text: &str) -> Option<bool> {
    let is_json = text.eq_ignore_ascii_case("json");
    (is_json || text.eq_ignore_ascii_case("text")).then_some(is_json)
}

fn is_host_and_port(authority: &str) -> bool {
    let Ok(parsed) = authority.parse::<Authority>() else { return false };
    let without_port = parsed.host().len() == authority.len();
    !parsed.host().is_empty() && (without_port || parsed.port_u16().is_some())
}

pub(super) fn home_scope(text: &str) -> Option<HomeScope> {
    let scopes = [("node", HomeScope::Node), ("region", HomeScope::Region), ("cluster", HomeScope::Cluster)];
    scopes.into_iter().find(|(name, _)| text.eq_ignore_ascii_case(name)).map(|(_, scope)| scope)
}
