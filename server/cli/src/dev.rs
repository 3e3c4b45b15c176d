//! `meridian dev`: runs a cluster on this machine until Ctrl-C.
//!
//! When all nodes are ready, and a new cluster has strong keys, `endpoints.json` in the data
//! directory lists the nodes, each with the command that starts it again. A node that exits is
//! reported and not restarted. At the end the command stops all nodes, also those that somebody has
//! started again.
//!
//! Each directory is a cluster with an authority of its own (`identity::development`).

pub mod demo;
mod nodes;

use crate::config;
use crate::identity::development;
use crate::signals::until_signal;
use anyhow::Context as _;
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use nodes::{LocalCluster, LocalNode, Ports, name};
use serde::Serialize;
use std::env;
use std::fs;
use std::io::{self, Write};
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::interval;

/// Maximum number of nodes: their HTTP ports end where their peer ports begin.
const NODES_MAX: u16 = PEER_PORT_OFFSET;
/// Distance from a node's HTTP port to its peer port.
const PEER_PORT_OFFSET: u16 = 100;
/// Distance from a node's HTTP port to its Redis port.
const REDIS_PORT_OFFSET: u16 = 200;
/// HTTP port of the first node, unless it is in use.
const HTTP_BASE_DEFAULT: u16 = 7480;
/// Highest port that `--http-base` accepts.
const HTTP_BASE_MAX: u16 = 65_000;
/// Distance between the ports that are tried when the default ones are in use.
const HTTP_BASE_STEP: usize = 10;
/// Time between two checks for nodes that have exited.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const ENDPOINTS_FILE: &str = "endpoints.json";

/// Returns the command-line definition of `meridian dev`.
pub fn command() -> Command {
    Command::new("dev")
        .about("Runs a cluster on this machine until Ctrl-C")
        .arg(
            Arg::new("nodes")
                .long("nodes")
                .value_name("N")
                .default_value("3")
                .value_parser(value_parser!(u16).range(1..=i64::from(NODES_MAX)))
                .help("Number of nodes"),
        )
        .arg(
            Arg::new("data-dir")
                .long("data-dir")
                .value_name("DIR")
                .default_value("./meridian-dev")
                .value_parser(value_parser!(PathBuf))
                .help("Directory for the nodes' data and logs, and for endpoints.json"),
        )
        .arg(
            Arg::new("http-base")
                .long("http-base")
                .value_name("PORT")
                .value_parser(value_parser!(u16).range(1..=i64::from(HTTP_BASE_MAX)))
                .help(
                    "HTTP port of the first node; the others use the next ports. A node's peer port is \
                     100 higher, and its Redis port 200 [default: 7480, or the next free ports]",
                ),
        )
        .arg(
            Arg::new("faults")
                .long("faults")
                .action(ArgAction::SetTrue)
                .help("Let the dashboard and PUT /v1/dev/links cut the links between nodes"),
        )
        .after_help(
            "The nodes take the options of `meridian start` from MERIDIAN_* variables, except their names,\n\
             regions, roles, directories and addresses.\n\n\
             Examples:\n  \
             meridian dev\n  \
             meridian dev --nodes 5 --faults --data-dir ./five",
        )
}

/// Runs the cluster until SIGTERM or SIGINT.
///
/// # Errors
/// The data directory is in use, a node does not become ready, or the system fails.
pub fn run(matches: &ArgMatches) -> anyhow::Result<()> {
    let data_dir = matches.get_one::<PathBuf>("data-dir").expect("it has a default");
    let count = *matches.get_one::<u16>("nodes").expect("it has a default");
    let mut options = inherited_options()?;
    let mut cluster = LocalCluster::new(data_dir, count)?;
    remove_endpoints(cluster.data_dir())?;
    let authority = development::directory(|name| env::var_os(name))?;
    let mut ports = match matches.get_one::<u16>("http-base") {
        Some(base) => ports_from(*base, count),
        None => default_ports(count, &authority)?,
    };
    let peer_ports: Vec<u16> = ports.iter().map(|ports| ports.peer).collect();
    // An earlier run may have had more nodes, and only their data may be left.
    let node_dirs: Vec<PathBuf> =
        (0..NODES_MAX.into()).map(|index| cluster.data_dir().join(name(index))).collect();
    let _claim = development::claim(&authority, &peer_ports, &node_dirs)?;
    ports.iter_mut().for_each(Ports::add_redis);
    if matches.get_flag("faults") {
        let nodes = ports.iter().enumerate().map(|(index, ports)| format!("{}={}", name(index), ports.http));
        options.extend(["--faults".into(), format!("--fault-nodes={}", nodes.collect::<Vec<_>>().join(","))]);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let ran = until_signal(serve(&mut cluster, &ports, &options)).await;
        // A list of nodes that no longer run would mislead its readers.
        let removed = remove_endpoints(cluster.data_dir());
        let stopped = cluster.stop().await;
        ran.map(|_| ()).and(removed).and(stopped)
    })
}

/// Starts the nodes, announces them, and reports those that exit. Returns only on an error.
async fn serve(cluster: &mut LocalCluster, ports: &[Ports], options: &[String]) -> anyhow::Result<()> {
    let enables_strong = cluster.is_new();
    cluster.start(ports, options, None).await?;
    if enables_strong {
        cluster.enable_strong().await?;
    }
    announce(cluster)?;
    let mut checks = interval(CHECK_INTERVAL);
    loop {
        checks.tick().await;
        for (node, status) in cluster.take_exited()? {
            let command = node.command.join(" ");
            let line =
                format!("meridian dev: {} has exited: {status}. To start it again: {command}", node.id);
            // Nobody may read it. The other nodes go on.
            drop(writeln!(io::stderr(), "{line}"));
        }
    }
}

// -- endpoints.json -------------------------------------------------------------------------------

/// Content of `endpoints.json`.
#[derive(Serialize)]
struct Endpoints<'a> {
    nodes: &'a [LocalNode],
}

/// Writes `endpoints.json` and prints the nodes and the address of the dashboard, then `ready`.
fn announce(cluster: &LocalCluster) -> anyhow::Result<()> {
    let nodes = cluster.nodes();
    let file = cluster.data_dir().join(ENDPOINTS_FILE);
    let new = cluster.data_dir().join("endpoints.json.new");
    fs::write(&new, serde_json::to_vec_pretty(&Endpoints { nodes })?)?;
    fs::rename(&new, &file)?;
    let mut out = io::stdout().lock();
    for node in nodes {
        let redis = node.redis.map(|address| format!("  redis://{address}")).unwrap_or_default();
        writeln!(out, "{:4} {:4} {}  peers at {}{redis}", node.id, node.region, node.http, node.peer)?;
    }
    writeln!(out, "{}", file.display())?;
    writeln!(out, "dashboard: {}/", nodes[0].http)?;
    writeln!(out, "ready")?;
    Ok(out.flush()?)
}

fn remove_endpoints(data_dir: &Path) -> anyhow::Result<()> {
    match fs::remove_file(data_dir.join(ENDPOINTS_FILE)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}

// -- options and ports ----------------------------------------------------------------------------

/// Returns the options that `MERIDIAN_*` variables set, for the commands in `endpoints.json` to be
/// complete. Leaves out those that each command sets itself.
fn inherited_options() -> anyhow::Result<Vec<String>> {
    let own = [
        "name",
        "region",
        "data-dir",
        "http",
        "redis",
        "peer",
        "advertise",
        "join",
        "gateway",
        "faults",
        "fault-nodes",
    ];
    let given = config::of_environment(env::vars_os())?;
    let inherited = given.into_iter().filter(|(flag, _)| !own.contains(flag));
    Ok(inherited.map(|(flag, text)| format!("--{flag}={text}")).collect())
}

fn ports_from(base: u16, count: u16) -> Vec<Ports> {
    (base..base + count).map(|http| Ports { http, peer: http + PEER_PORT_OFFSET, redis: None }).collect()
}

/// Returns the default ports, or the next ones that are free.
fn default_ports(count: u16, authority: &Path) -> anyhow::Result<Vec<Ports>> {
    let mut bases = (HTTP_BASE_DEFAULT..=HTTP_BASE_MAX).step_by(HTTP_BASE_STEP);
    // A node of another cluster may be down, and come back.
    let are_free = |ports: &Ports| ports.are_free() && development::claimant(authority, ports.peer).is_none();
    let is_free = |base: &u16| ports_from(*base, count).iter().all(are_free);
    let base = bases.find(is_free).context("no free ports: choose some with --http-base")?;
    if base != HTTP_BASE_DEFAULT {
        eprintln!(
            "meridian dev: default ports are in use: using {base} and up. For the other commands, run:\n  \
             export MERIDIAN_ENDPOINTS=http://127.0.0.1:{base}"
        );
    }
    Ok(ports_from(base, count))
}

impl Ports {
    /// Adds the Redis port, unless it is in use: a cluster for HTTP must start all the same.
    fn add_redis(&mut self) {
        let port = self.http + REDIS_PORT_OFFSET;
        match TcpListener::bind((Ipv4Addr::LOCALHOST, port)) {
            Ok(_) => self.redis = Some(port),
            Err(error) => eprintln!("meridian dev: no Redis clients at port {port}: {error}"),
        }
    }

    fn are_free(&self) -> bool {
        TcpListener::bind((Ipv4Addr::LOCALHOST, self.http)).is_ok()
            && UdpSocket::bind((Ipv4Addr::LOCALHOST, self.peer)).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redis_port_that_is_in_use_is_left_out() {
        let other = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let mut ports = ports_from(other.local_addr().unwrap().port() - REDIS_PORT_OFFSET, 1);
        ports[0].add_redis();
        assert_eq!(ports[0].redis, None);
    }
}
