//! Three members of etcd on loopback, to compare Meridian with.

mod proxy;

pub use proxy::Carried;

use crate::http::Client;
use crate::links::Links;
use crate::ports;
use crate::process::Process;
use crate::program::Program;
use crate::strong::NODES;
use crate::wait::eventually;
use anyhow::{Context as _, Result, bail, ensure};
use proxy::PeerProxy;
use serde_json::{Value as Json, json};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

/// Options for round trips of up to 180 ms, as etcd's guide to tuning advises: a heartbeat of about
/// one round trip, and an election timeout of ten. With pre-votes, a member that was cut off does
/// not depose the leader when it returns.
const TUNING: &str = "--heartbeat-interval=200 --election-timeout=2000 --pre-vote";

/// A running cluster. Its processes are killed on drop.
pub struct Etcd {
    /// The members.
    pub members: Vec<EtcdMember>,
    proxy: Option<PeerProxy>,
}

/// A member of etcd.
pub struct EtcdMember {
    /// The process of its last start.
    pub process: Process,
    address: SocketAddr,
    program: Program,
}

impl Etcd {
    /// Starts the members, and waits until all are healthy. With `links`, they have the delays and
    /// cuts of the first three nodes, and are tuned for them. Without, they have default settings.
    ///
    /// # Errors
    /// If a member does not become healthy. The error contains its log.
    pub fn start(binary: &Path, directory: &Path, links: Option<Arc<Links>>) -> Result<Etcd> {
        let peers = (0..NODES).map(|_| ports::unused()).collect::<Result<Vec<_>>>()?;
        let proxy = links.map(|links| PeerProxy::start(&peers, links)).transpose()?;
        let (advertised, tuning) = proxy.as_ref().map_or((&peers, ""), |proxy| (&proxy.addresses, TUNING));
        let all: Vec<String> = (0..NODES).map(|at| format!("etcd{at}=http://{}", advertised[at])).collect();
        let mut members = Vec::new();
        for at in 0..NODES {
            let address = ports::unused()?;
            // etcd also takes options from the environment.
            let program = Program::new(binary)
                .env_clear()
                .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
                .words(&format!("--name=etcd{at} --initial-cluster={} {tuning}", all.join(",")))
                .arg(format!("--listen-client-urls=http://{address}"))
                .arg(format!("--advertise-client-urls=http://{address}"))
                .arg(format!("--listen-peer-urls=http://{}", peers[at]))
                .arg(format!("--initial-advertise-peer-urls=http://{}", advertised[at]))
                .arg("--data-dir")
                .arg(directory.join(format!("etcd{at}")))
                .log(directory.join(format!("etcd{at}.log")));
            members.push(EtcdMember { process: program.start()?, address, program });
        }
        for EtcdMember { process, address, .. } in &mut members {
            process.wait_ready(|| call(*address, "GET", "/health", "").is_ok())?;
        }
        Ok(Etcd { members, proxy })
    }

    /// Returns the addresses for clients. Each serves both gRPC and JSON.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.members.iter().map(|member| member.address).collect()
    }

    /// Returns what the links have carried since the last call; nothing without links.
    pub fn take_carried(&self) -> Carried {
        self.proxy.as_ref().map(PeerProxy::take_carried).unwrap_or_default()
    }

    /// Makes a member the leader.
    ///
    /// # Errors
    /// If the members do not agree on it in time.
    pub fn lead_from(&self, member: usize) -> Result<()> {
        eventually(|| self.hand_over(member)).with_context(|| {
            let log = self.members[member].process.log();
            format!("etcd{member} does not lead: {:?}", log.lines().rev().take(5).collect::<Vec<_>>())
        })
    }

    fn hand_over(&self, member: usize) -> Result<()> {
        let status = |member: &EtcdMember| call(member.address, "POST", "/v3/maintenance/status", "{}");
        let statuses = self.members.iter().map(status).collect::<Result<Vec<_>>>()?;
        let wanted = &statuses[member]["header"]["member_id"];
        if statuses.iter().all(|status| status["leader"] == *wanted) {
            return Ok(());
        }
        let leads = |status: &Json| status["leader"] == status["header"]["member_id"];
        let leader = statuses.iter().position(leads).context("no member leads")?;
        ensure!(leader != member, "not all members know the leader");
        let target = json!({ "targetID": wanted }).to_string();
        call(self.members[leader].address, "POST", "/v3/maintenance/transfer-leadership", &target)?;
        bail!("the leader is changing")
    }
}

impl EtcdMember {
    /// Starts the stopped member without waiting.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub fn spawn(&mut self) -> Result<()> {
        self.process = self.program.start()?;
        Ok(())
    }
}

/// Sends a request that must succeed.
fn call(member: SocketAddr, method: &str, path: &str, body: &str) -> Result<Json> {
    let answer = Client::connect(member)?.request(method, path, &[], body.as_bytes())?;
    ensure!(answer.status == 200, "{path}: {}", answer.text());
    Ok(serde_json::from_slice(&answer.body)?)
}
