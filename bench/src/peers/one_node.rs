//! One node, compared with Redis and with the limits of the machine.

use crate::http::Connection;
use crate::options::{CeilingOptions, RunOptions};
use crate::race::clients::RustClient;
use crate::race::driver::DriverClock;
use crate::race::redis::Redis;
use crate::race::servers::{self, BareHttp, Disk};
use crate::race::summary::{Heat, Standing};
use crate::race::{self, Entrant, ageing, row_with};
use crate::workload::Workload::{Get, Put};
use meridian_harness::redis_server::RedisServer;
use std::path::Path;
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
    let driver = DriverClock::of(process)?;
    let writer = driver.as_ref().map(|driver| |_| writer(on_node(Put), driver));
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

/// Measures the number of writes for each second of the writing thread's processor time.
fn writer(run: RunOptions, driver: &DriverClock) -> anyhow::Result<Heat> {
    driver.measure(|| Ok(row_with::<Connection>(&RunOptions { warmup: Duration::ZERO, ..run })?.count))
}
