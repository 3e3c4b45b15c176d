//! Three nodes, compared with three members of etcd.

use super::clients::{EtcdGrpc, EtcdJson, Quorum, Strong};
use super::clusters::Clusters;
use crate::options::{CeilingOptions, RunOptions};
use crate::race::summary::Standing;
use crate::race::{self, Entrant};
use crate::workload::Workload;
use std::path::Path;

/// Maximum number of keys. It keeps the time to write and check them short.
const KEYS_MAX: u64 = 10_000;

/// Measures writes at `quorum`, and writes and reads of strong keys.
pub(super) fn run(options: &CeilingOptions, etcd: Option<&Path>) -> anyhow::Result<Vec<Standing>> {
    let clusters = Clusters::start(options, etcd)?;
    let keys = options.keys.min(KEYS_MAX);
    let on_meridian =
        |workload| RunOptions { endpoints: clusters.meridian(), keys, ..options.run("", workload) };
    let on_etcd = |workload| RunOptions { endpoints: clusters.etcd(), ..on_meridian(workload) };
    race::fill::<Strong>(&on_meridian(Workload::Put))?;
    race::fill::<EtcdGrpc>(&on_etcd(Workload::Put))?;
    let against_etcd = |work, meridian, workload| {
        let grpc = Entrant::server::<EtcdGrpc>("etcd, gRPC", on_etcd(workload));
        let json = Entrant::server::<EtcdJson>("etcd, JSON", on_etcd(workload));
        race::run(work, options.rounds, &[meridian, grpc, json])
    };
    let quorum = Entrant::server::<Quorum>("Meridian", on_meridian(Workload::Put));
    let strong = |workload| Entrant::server::<Strong>("Meridian", on_meridian(workload));
    let standings = vec![
        against_etcd("`quorum` PUT, three nodes", quorum, Workload::Put)?,
        against_etcd("strong PUT, three nodes", strong(Workload::Put), Workload::Put)?,
        against_etcd("strong GET, three nodes", strong(Workload::Get), Workload::Get)?,
    ];
    clusters.stop()?;
    Ok(standings)
}
