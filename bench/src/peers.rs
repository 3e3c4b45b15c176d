//! A comparison with Redis, with etcd and with the limits of the machine, under the same load.
//!
//! ```text
//!   one node:    PUT and GET of Meridian, Redis and the ceilings
//!   Rust client: the client and the load generator, with many calls at a time and with one
//!   three nodes: `quorum` and strong keys of Meridian, and etcd
//!   many keys:   GET and PUT of a large node and of a small one
//!   Redis port:  Meridian, Redis, Valkey and Kvrocks, with `redis-benchmark`
//!   region:      the Redis port of a home, and that of another node
//! ```
//!
//! Each of these parts starts and ends its own processes, of which one at a time has load.

mod one_node;
mod rust_client;
mod three_nodes;
mod many_keys;
mod redis_port;

use crate::options::{Part, PeerOptions};
use crate::race::report::RaceReport;
use crate::race::servers::version;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

const PROMISES: &str = "\
Meridian answers a PUT when its own disk has synced it, and at `quorum` when two of three have.
Concurrent writes of such keys merge. Strong keys are linearizable.
Redis answers a SET when its own disk has synced it (`appendfsync always`). All data is in memory.
So it is with Valkey. Kvrocks syncs each write too, and keeps its data in RocksDB.
etcd answers a write when two of three disks have synced it. All its keys are linearizable.
Bare HTTP stores nothing, and the bare disk has no network.
";

/// An installed program.
struct Program {
    path: PathBuf,
    /// The first line that it prints for `--version`.
    version: String,
}

/// Runs all parts and reports the results.
///
/// # Errors
/// A process does not start, an operation fails, or an answer is wrong.
pub(crate) fn run(peers: &PeerOptions) -> anyhow::Result<()> {
    let options = &peers.common;
    let mut report = RaceReport::begin(options)?;
    let redis = Program::find(peers.redis.as_deref(), "redis-server")?;
    let etcd = Program::find(peers.etcd.as_deref(), "etcd")?;
    let [redis_path, etcd_path] = [&redis, &etcd].map(|program| program.as_ref().map(|found| &*found.path));
    for part in &peers.parts {
        report.race(|directory| match part {
            Part::OneNode => one_node::run(options, directory, redis_path),
            Part::RustClient => rust_client::run(options, directory),
            Part::ThreeNodes => three_nodes::run(options, directory, etcd_path),
            Part::ManyKeys => {
                many_keys::run(options, directory, peers.many_keys, peers.many_keys_cache.as_deref())
            }
            Part::RedisPort => redis_port::one_node(peers, directory, redis_path),
            Part::RedisRegion => redis_port::region(options, directory, redis_path),
            Part::RedisTypes => redis_port::types(peers, directory, redis_path),
            Part::FullLog => redis_port::full_log(options, directory, redis_path),
        })?;
    }
    let [redis, etcd] = [&redis, &etcd].map(|program| program.as_ref().map(|found| &*found.version));
    report.detail("redis_version", redis);
    report.detail("etcd_version", etcd);
    let mut others = String::new();
    for (field, program) in [("valkey_version", &peers.valkey), ("kvrocks_version", &peers.kvrocks)] {
        let version = program.as_deref().map(version).transpose()?;
        others.extend(version.iter().flat_map(|version| [version, "\n"]));
        report.detail(field, version);
    }
    let redis = redis.unwrap_or("Redis was not found: name it with --redis");
    let etcd = etcd.unwrap_or("etcd was not found: name it with --etcd");
    report.finish(&format!("{redis}\n{etcd}\n{others}\n{PROMISES}"))
}

impl Program {
    /// Returns the named program, or else the usual one if the search path has it.
    fn find(named: Option<&Path>, usual: &str) -> anyhow::Result<Option<Program>> {
        let is_missing = |error: &anyhow::Error| {
            error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == ErrorKind::NotFound)
        };
        let path = named.unwrap_or(Path::new(usual));
        match version(path) {
            Err(error) if named.is_none() && is_missing(&error) => Ok(None),
            version => Ok(Some(Program { path: path.into(), version: version? })),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_peer_is_an_error_only_if_it_was_named() {
        let missing = "meridian-no-such-program";
        assert!(Program::find(None, missing).unwrap().is_none());
        assert!(Program::find(Some(Path::new(missing)), "etcd").is_err());
    }
}
