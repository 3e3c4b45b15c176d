//! The command INFO. The keys are those of the homes, and all other figures are of this node.

use super::keyspace::DatabaseFigures;
use super::server::RedisServer;
use super::stats::{CommandCounts, Counts};
use crate::auth::{Caller, Right};
use crate::metrics::process_bytes;
use crate::node::clock;
use crate::service::Service;
use meridian_core::base::name::{Bucket, DATABASES_ALL};
use meridian_redis::reply::Reply;
use std::fs;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The version of Redis whose replies Meridian gives.
pub(super) const VERSION: &str = "7.2.0";
/// Units of processor time in a second, in `/proc`.
const TICKS_PER_SECOND: f64 = 100.0;

/// The name of a section, and the function that returns its lines.
type Section = (&'static str, fn(&Sources<'_>) -> Vec<String>);

const SECTIONS: [Section; 11] = [
    ("Server", server),
    ("Clients", clients),
    ("Memory", |_| memory()),
    ("Persistence", persistence),
    ("Stats", stats),
    ("Replication", |_| lines("role:master connected_slaves:0 master_repl_offset:0")),
    ("CPU", |_| processor().unwrap_or_default()),
    ("Commandstats", commands),
    ("Errorstats", errors),
    ("Cluster", |_| lines("cluster_enabled:0")),
    ("Keyspace", keyspace),
];

/// The sources of the figures.
pub(super) struct Sources<'a> {
    pub(super) server: &'a RedisServer,
    pub(super) service: &'a Service,
    pub(super) caller: &'a Caller,
}

/// Returns the sections that the arguments of INFO ask for.
pub(super) fn reply(sources: &Sources<'_>, arguments: &[Vec<u8>]) -> Reply {
    let section = |(name, lines): &Section| {
        lines(sources).iter().fold(format!("# {name}\r\n"), |text, line| text + line + "\r\n")
    };
    let wanted = SECTIONS.iter().filter(|(name, _)| wants(arguments, name));
    Reply::Text(wanted.map(section).collect::<Vec<_>>().join("\r\n"))
}

/// True if the arguments of INFO ask for a section.
pub(super) fn wants(arguments: &[Vec<u8>], section: &str) -> bool {
    let is_default = section != "Commandstats" && (arguments.is_empty() || names(arguments, "default"));
    is_default || [section, "all", "everything"].iter().any(|name| names(arguments, name))
}

/// True if one of the arguments is this name.
pub(super) fn names(arguments: &[Vec<u8>], name: &str) -> bool {
    arguments.iter().any(|argument| argument.eq_ignore_ascii_case(name.as_bytes()))
}

fn lines(fields: &str) -> Vec<String> {
    fields.split(' ').map(String::from).collect()
}

fn server(Sources { server, service, .. }: &Sources<'_>) -> Vec<String> {
    let uptime_s = server.started.elapsed().as_secs();
    vec![
        format!("redis_version:{VERSION}"),
        "redis_mode:standalone".into(),
        "server_name:meridian".into(),
        format!("meridian_version:{}", env!("CARGO_PKG_VERSION")),
        format!("meridian_node:{}", service.state.served_by),
        format!("meridian_home:{}", service.home_name()),
        format!("os:{} {}", std::env::consts::OS, std::env::consts::ARCH),
        format!("arch_bits:{}", usize::BITS),
        format!("process_id:{}", std::process::id()),
        format!("run_id:{:032x}{:08x}", service.peers.own().0, server.started_ms as u32),
        format!("tcp_port:{}", server.port),
        format!("server_time_usec:{}", clock::wall_ms() * 1_000),
        format!("uptime_in_seconds:{uptime_s}"),
        format!("uptime_in_days:{}", uptime_s / 86_400),
    ]
}

fn clients(Sources { server, .. }: &Sources<'_>) -> Vec<String> {
    vec![
        format!("connected_clients:{}", server.clients.counts().0),
        format!("maxclients:{}", server.connections_max),
        format!("blocked_clients:{}", Arc::strong_count(&server.waiting) - 1),
        format!("tracking_clients:{}", server.news.tracked.count()),
        format!("tracking_total_items:{}", server.news.tracked.entries()),
    ]
}

/// Returns the resident memory of the process, if the system tells it.
fn memory() -> Vec<String> {
    let mut all = Vec::new();
    for (name, field) in
        [("used_memory", "VmRSS:"), ("used_memory_rss", "VmRSS:"), ("used_memory_peak", "VmHWM:")]
    {
        let Some(bytes) = process_bytes(field) else { continue };
        let (unit, letter) = if bytes < 1 << 30 { (1 << 20, 'M') } else { (1 << 30, 'G') };
        all.push(format!("{name}:{bytes}"));
        all.push(format!("{name}_human:{:.2}{letter}", bytes as f64 / f64::from(unit)));
    }
    [all, lines("maxmemory:0 maxmemory_human:0B maxmemory_policy:noeviction")].concat()
}

fn persistence(Sources { server, service, .. }: &Sources<'_>) -> Vec<String> {
    lines(&format!(
        "loading:{} async_loading:0 rdb_changes_since_last_save:0 rdb_bgsave_in_progress:0 aof_enabled:1 \
         aof_rewrite_in_progress:0 aof_last_write_status:{}",
        u8::from(server.check_open().is_err()),
        if service.node.has_room() { "ok" } else { "err" }
    ))
}

fn stats(Sources { server, .. }: &Sources<'_>) -> Vec<String> {
    let Counts { requests, hits, misses, bytes_received, bytes_sent, errors, .. } = server.stats.all();
    vec![
        format!("total_connections_received:{}", server.clients.counts().1),
        format!("total_commands_processed:{requests}"),
        format!("instantaneous_ops_per_sec:{}", server.stats.measure_rate()),
        format!("total_net_input_bytes:{bytes_received}"),
        format!("total_net_output_bytes:{bytes_sent}"),
        format!("rejected_connections:{}", server.refused.load(Ordering::Relaxed)),
        "evicted_keys:0".into(),
        format!("keyspace_hits:{hits}"),
        format!("keyspace_misses:{misses}"),
        format!("total_error_replies:{}", errors.values().sum::<u64>()),
    ]
}

/// Returns the processor time of the process, if the system tells it.
fn processor() -> Option<Vec<String>> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // The name of the program may have spaces. The times are the 12th and 13th field after it.
    let mut times = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let mut seconds = || Some(times.next()?.parse::<f64>().ok()? / TICKS_PER_SECOND);
    let (user, system) = (seconds()?, seconds()?);
    Some(vec![format!("used_cpu_sys:{system:.6}"), format!("used_cpu_user:{user:.6}")])
}

fn commands(Sources { server, .. }: &Sources<'_>) -> Vec<String> {
    let line = |(name, CommandCounts { calls, micros, rejected, failed })| {
        let mean = micros as f64 / u64::max(calls, 1) as f64;
        format!(
            "cmdstat_{name}:calls={calls},usec={micros},usec_per_call={mean:.2},rejected_calls={rejected},\
             failed_calls={failed}"
        )
    };
    server.stats.all().commands.into_iter().map(line).collect()
}

fn errors(Sources { server, .. }: &Sources<'_>) -> Vec<String> {
    server.stats.all().errors.iter().map(|(code, count)| format!("errorstat_{code}:count={count}")).collect()
}

/// Returns the databases with keys: all for a monitor, otherwise those that the caller reads whole.
fn keyspace(Sources { server, service, caller, .. }: &Sources<'_>) -> Vec<String> {
    let (figures, aliases) =
        (server.keyspace.databases().unwrap_or_default(), service.node.membership().aliases());
    let line = |number| {
        let DatabaseFigures { keys, expiring, mean_ttl_ms } =
            *figures.get(usize::from(aliases.resolve(number)))?;
        let bucket = Bucket::of_database(aliases.resolve(number));
        let may_see =
            || caller.may(Right::Monitor).or_else(|_| caller.may(Right::Read(&bucket, b""))).is_ok();
        (keys > 0 && may_see())
            .then(|| format!("db{number}:keys={keys},expires={expiring},avg_ttl={mean_ttl_ms}"))
    };
    (0..DATABASES_ALL).filter_map(line).collect()
}
