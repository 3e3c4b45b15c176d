//! One node, compared with Redis and with the limits of the machine.

use crate::http::Connection;
use crate::options::CeilingOptions;
use crate::race::redis::Redis;
use crate::race::servers::{self, BareHttp, Disk};
use crate::race::summary::{Heat, Standing};
use crate::race::{self, Entrant, ageing};
use crate::workload::Workload::{Get, Put};
use meridian_harness::redis_server::RedisServer;
use std::path::Path;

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
            Entrant::server::<Redis>("Redis", on_redis(workload))
                .served_by(redis.iter().map(RedisServer::process)),
            Entrant::server::<Connection>("bare HTTP", options.run(&[bare.address], workload))
                .served_by([&bare.process]),
        ]
    };
    let disk = |_| Disk::measure(options, directory).map(Heat::from);
    let mut writers = servers(Put);
    writers.push(Entrant::new("bare disk", Some(disk)));
    Ok(vec![
        race::run("durable PUT, one node", options.rounds, &writers)?,
        race::run("GET, one node", options.rounds, &servers(Get))?,
    ])
}
