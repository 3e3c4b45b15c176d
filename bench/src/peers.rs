//! A comparison with Redis, with etcd and with the limits of the machine, under the same load.
//!
//! ```text
//!   one node:    PUT and GET of Meridian, Redis and the ceilings
//!   three nodes: `quorum` and strong keys of Meridian, and etcd
//!   many keys:   GET of a large node and of a small one
//!   Redis port:  SET, INCR and GET of Meridian and Redis, from `redis-benchmark`
//! ```
//!
//! Each of these parts starts and ends its own processes, of which one at a time has load. As in
//! `ceilings`, only the ratios within a round count.

mod protobuf;
mod grpc;
mod clients;
mod redis;
mod clusters;
mod one_node;
mod three_nodes;
mod many_keys;
mod redis_port;

use crate::machine::Machine;
use crate::options::{CeilingOptions, Part, PeerOptions};
use crate::race::summary::{self, Standing};
use anyhow::{Context as _, ensure};
use serde::Serialize;
use std::fs;
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

/// Version of the JSON. It increases when a field is removed or changes its meaning.
const SCHEMA: u32 = 2;

const PROMISES: &str = "\
Meridian answers a PUT when its own disk has synced it, and at `quorum` when two of three have.
Concurrent writes of such keys merge. Strong keys are linearizable.
Redis answers a SET when its own disk has synced it (`appendfsync always`). All data is in memory.
etcd answers a write when two of three disks have synced it. All its keys are linearizable.
Bare HTTP stores nothing, and the bare disk has no network. The writing thread is the rate at which
the node's one writing thread would be busy all the time.
";

/// The results as JSON.
#[derive(Serialize)]
struct PeerReport {
    schema: u32,
    label: Option<String>,
    started_unix_ms: u64,
    machine: Machine,
    version: String,
    redis_version: Option<String>,
    etcd_version: Option<String>,
    options: CeilingOptions,
    standings: Vec<Standing>,
}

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
pub(crate) fn run(peers: PeerOptions) -> anyhow::Result<()> {
    let PeerOptions { redis, etcd, many_keys, parts, common: options } = peers;
    let started = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64);
    let version = Program::at(&options.bin)?.version;
    let redis = Program::find(redis, "redis-server")?;
    let etcd = Program::find(etcd, "etcd")?;
    let mut standings = Vec::new();
    for part in parts {
        standings.extend(match part {
            Part::OneNode => one_node::run(&options, redis.as_ref().map(|redis| &*redis.path))?,
            Part::ThreeNodes => three_nodes::run(&options, etcd.as_ref().map(|etcd| &*etcd.path))?,
            Part::ManyKeys => many_keys::run(&options, many_keys)?,
            Part::RedisPort => redis_port::run(&options, redis.as_ref().map(|redis| &*redis.path))?,
        });
    }
    let report = PeerReport {
        schema: SCHEMA,
        label: options.label.clone(),
        started_unix_ms: started,
        machine: Machine::here(),
        version,
        redis_version: redis.map(|redis| redis.version),
        etcd_version: etcd.map(|etcd| etcd.version),
        options,
        standings,
    };
    let redis = report.redis_version.as_deref().unwrap_or("Redis was not found: name it with --redis");
    let etcd = report.etcd_version.as_deref().unwrap_or("etcd was not found: name it with --etcd");
    let table = summary::table(&report.standings);
    write!(io::stdout(), "{}\n{redis}\n{etcd}\n\n{table}\n{PROMISES}", report.version)?;
    let Some(path) = &report.options.json else { return Ok(()) };
    let text = serde_json::to_string_pretty(&report)? + "\n";
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

impl Program {
    /// Returns the named program, or else the usual one if the search path has it.
    fn find(named: Option<PathBuf>, usual: &str) -> anyhow::Result<Option<Program>> {
        let is_missing = |error: &anyhow::Error| {
            error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == ErrorKind::NotFound)
        };
        match Program::at(named.as_deref().unwrap_or(Path::new(usual))) {
            Err(error) if named.is_none() && is_missing(&error) => Ok(None),
            found => found.map(Some),
        }
    }

    fn at(path: &Path) -> anyhow::Result<Program> {
        let output = Command::new(path).arg("--version").output();
        let output = output.with_context(|| format!("cannot run {}", path.display()))?;
        let reason = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{} --version failed: {}", path.display(), reason.trim());
        let version = String::from_utf8(output.stdout)?.lines().next().unwrap_or_default().to_owned();
        Ok(Program { path: path.into(), version })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_peer_is_an_error_only_if_it_was_named() {
        let missing = "meridian-no-such-program";
        assert!(Program::find(None, missing).unwrap().is_none());
        assert!(Program::find(Some(missing.into()), "etcd").is_err());
    }
}
