//! Three nodes, compared with three members of etcd.

use crate::options::CeilingOptions;
use crate::race::clients::{EtcdGrpc, EtcdJson, Quorum, Strong};
use crate::race::summary::Standing;
use crate::race::{self, Entrant, ageing, servers};
use crate::workload::Workload;
use anyhow::Context as _;
use meridian_harness::etcd::Etcd;
use meridian_harness::strong;
use std::path::Path;

/// Measures writes at `quorum`, and writes and reads of strong keys. Both clusters have their
/// default settings.
pub(super) fn run(
    options: &CeilingOptions,
    directory: &Path,
    etcd: Option<&Path>,
) -> anyhow::Result<Vec<Standing>> {
    let etcd =
        etcd.map(|binary| Etcd::start(binary, directory, None)).transpose().context("cannot start etcd")?;
    let members = etcd.as_ref().map(Etcd::addresses).unwrap_or_default();
    let cluster = servers::cluster(&options.bin, directory)?;
    strong::enable(&cluster)?;
    ageing::fill_log(&cluster.nodes[0], options)?;
    cluster.wait_converged()?;
    let on_meridian = |workload| options.run_on_cluster(&servers::addresses(&cluster), workload);
    let on_etcd = |workload| options.run_on_cluster(&members, workload);
    race::fill::<Strong>(&on_meridian(Workload::Put))?;
    race::fill::<EtcdGrpc>(&on_etcd(Workload::Put))?;
    let processes = || etcd.iter().flat_map(|etcd| &etcd.members).map(|member| &member.process);
    let against_etcd = |work, meridian, workload| {
        let meridian = Entrant::served_by(meridian, servers::processes(&cluster));
        let grpc = Entrant::server::<EtcdGrpc>("etcd, gRPC", on_etcd(workload)).served_by(processes());
        let json = Entrant::server::<EtcdJson>("etcd, JSON", on_etcd(workload)).served_by(processes());
        race::run(work, options.rounds, &[meridian, grpc, json])
    };
    let quorum = Entrant::server::<Quorum>("Meridian", on_meridian(Workload::Put));
    let strong = |workload| Entrant::server::<Strong>("Meridian", on_meridian(workload));
    Ok(vec![
        against_etcd("`quorum` PUT, three nodes", quorum, Workload::Put)?,
        against_etcd("strong PUT, three nodes", strong(Workload::Put), Workload::Put)?,
        against_etcd("strong GET, three nodes", strong(Workload::Get), Workload::Get)?,
    ])
}
