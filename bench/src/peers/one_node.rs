//! One node, compared with Redis and with the limits of the machine.

use crate::http::Connection;
use crate::options::{CeilingOptions, RunOptions};
use crate::race::clients::RustClient;
use crate::race::redis::Redis;
use crate::race::servers::{self, BareHttp, Disk};
use crate::race::summary::{Heat, Standing};
use crate::race::{self, Entrant, ageing, row_with};
use crate::workload::Workload::{Get, Put};
use anyhow::{Context as _, bail};
use meridian_harness::redis_server::RedisServer;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Measures durable writes and reads.
pub(super) fn run(
    options: &CeilingOptions,
    directory: &Path,
    redis: Option<&Path>,
) -> anyhow::Result<Vec<Standing>> {
    let node = servers::node(&options.bin, directory)?;
    let bare = BareHttp::start(options)?;
    let redis = redis.map(|binary| servers::redis(binary, directory)).transpose()?;
    let on_node = |workload| options.run(&[node.address()], workload);
    let on_redis = |workload| options.run(redis.as_ref().map(RedisServer::address).as_slice(), workload);
    ageing::fill_log(&node, options)?;
    race::fill::<Connection>(&on_node(Put))?;
    race::fill::<Redis>(&on_redis(Put))?;
    let process = node.process()?;
    let servers = |workload| {
        vec![
            Entrant::server::<Connection>("Meridian", on_node(workload)).served_by([process]),
            Entrant::server::<RustClient<true>>("Meridian, Rust client", on_node(workload))
                .served_by([process]),
            Entrant::server::<Redis>("Redis", on_redis(workload))
                .served_by(redis.iter().map(RedisServer::process)),
            Entrant::server::<Connection>("bare HTTP", options.run(&[bare.address], workload))
                .served_by([&bare.process]),
        ]
    };
    let disk = |_| Disk::measure(options, directory).map(Heat::from);
    let driver = driver_statistics(process.id())?;
    let writer = driver.as_deref().map(|driver| |_| writer(on_node(Put), driver));
    let mut writers = servers(Put);
    writers.extend([
        Entrant::new("bare disk", Some(disk)),
        Entrant::new("the writing thread", writer).served_by([process]),
    ]);
    Ok(vec![
        race::run("durable PUT, one node", options.rounds, &writers)?,
        race::run("GET, one node", options.rounds, &servers(Get))?,
    ])
}

/// Returns the file with the processor time of a node's writing thread; `None` if the system has no
/// such files.
fn driver_statistics(process: u32) -> anyhow::Result<Option<PathBuf>> {
    let process = PathBuf::from(format!("/proc/{process}"));
    if !process.join("schedstat").exists() {
        return Ok(None);
    }
    for thread in fs::read_dir(process.join("task"))? {
        let thread = thread?.path();
        // A thread may have ended since it was listed.
        if fs::read(thread.join("comm")).is_ok_and(|name| name == b"driver\n") {
            return Ok(Some(thread.join("schedstat")));
        }
    }
    bail!("the node has no thread `driver`")
}

/// Measures the number of writes for each second of the writing thread's processor time.
fn writer(run: RunOptions, statistics: &Path) -> anyhow::Result<Heat> {
    let busy = || -> anyhow::Result<Duration> {
        let text = fs::read_to_string(statistics)?;
        let nanoseconds = text.split(' ').next().and_then(|number| number.parse().ok());
        nanoseconds
            .map(Duration::from_nanos)
            .with_context(|| format!("cannot parse {}", statistics.display()))
    };
    let before = busy()?;
    let writes = row_with::<Connection>(&RunOptions { warmup: Duration::ZERO, ..run })?.count;
    Ok(Heat::of_rate(writes as f64 / (busy()? - before).as_secs_f64()))
}
