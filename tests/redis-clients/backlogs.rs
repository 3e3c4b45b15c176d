//! Backlogs that a library clears with one long script, on nodes with the default options.

use crate::{logs, node, outages, php, run};
use anyhow::{Context as _, Result};
use meridian_harness::Scratch;
use meridian_harness::redis_server::RedisServer;
use std::net::SocketAddr;

/// Checks the workloads themselves.
#[test]
fn real_redis() -> Result<()> {
    let scratch = Scratch::new("clients-backlogs-redis");
    let server = RedisServer::start(&scratch);
    clear_backlogs(server.address(), 0)
}

#[test]
fn database_0() -> Result<()> {
    clear_on_nodes(0)
}

#[test]
fn database_16() -> Result<()> {
    clear_on_nodes(16)
}

fn clear_on_nodes(database: u8) -> Result<()> {
    let scratch = Scratch::new(&format!("clients-backlogs-{database}"));
    let cluster = outages::start(&scratch, 1)?;
    // This node has to forward the scripts of a queue database, and their large replies.
    let address = cluster.nodes[(outages::home(&cluster) + 1) % 3].redis();
    clear_backlogs(address, database).with_context(|| logs(&cluster))?;
    cluster.wait_converged().map(drop)
}

fn clear_backlogs(address: SocketAddr, database: u8) -> Result<()> {
    for program in [php("laravel.php"), node("backlogs.mjs")?] {
        run(program.env("REDIS_URL", format!("redis://{address}/{database}")), [address; 2], 0)?;
    }
    Ok(())
}
