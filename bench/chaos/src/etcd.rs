//! Three members of etcd, one in each region, under the same faults as the nodes.

mod proxy;

pub(crate) use proxy::Carried;

use crate::probes::connect;
use crate::sites::REGIONS;
use anyhow::{Context as _, Result, ensure};
use meridian_client::{Method, Request};
use meridian_harness::links::Links;
use meridian_harness::process::bind_unused;
use proxy::PeerProxy;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value as Json, json};
use std::fs::{self, File};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

/// Options for round trips of up to 180 ms, as etcd's guide to tuning advises: a heartbeat of about
/// one round trip, and an election timeout of ten. With pre-votes, a member that was cut off does
/// not depose the leader when it returns.
const TUNING: [&str; 3] = ["--heartbeat-interval=200", "--election-timeout=2000", "--pre-vote"];
/// Maximum time until the leader is in the wanted region.
const LEADER_TIME_MAX: Duration = Duration::from_secs(40);

/// A running cluster. Its processes are killed on drop.
pub(crate) struct Etcd {
    /// The members by region.
    pub(crate) members: Vec<Member>,
    proxy: PeerProxy,
}

/// A process of etcd.
pub(crate) struct Member {
    /// The address for clients.
    pub(crate) address: SocketAddr,
    command: Command,
    child: Option<Child>,
    log: PathBuf,
}

impl Etcd {
    /// Starts the members. Their links follow those between the first nodes of their regions.
    pub(crate) fn start(binary: &Path, directory: &Path, links: Arc<Links>) -> Result<Etcd> {
        let free = || bind_unused(TcpListener::bind)?.local_addr();
        let peers = REGIONS.iter().map(|_| free()).collect::<Result<Vec<_>, _>>()?;
        let proxy = PeerProxy::start(&peers, links)?;
        let all = REGIONS.iter().zip(&proxy.addresses).map(|(name, peer)| format!("{name}=http://{peer}"));
        let all = all.collect::<Vec<_>>().join(",");
        let mut members = Vec::new();
        for (region, name) in REGIONS.into_iter().enumerate() {
            let address = free()?;
            let mut command = Command::new(binary);
            // etcd also takes options from the environment.
            command.env_clear().args(["--name", name, "--initial-cluster", &all]).args(TUNING);
            command.arg(format!("--listen-client-urls=http://{address}"));
            command.arg(format!("--advertise-client-urls=http://{address}"));
            command.arg(format!("--listen-peer-urls=http://{}", peers[region]));
            command.arg(format!("--initial-advertise-peer-urls=http://{}", proxy.addresses[region]));
            command.arg("--data-dir").arg(directory.join(format!("etcd-{name}")));
            let log = directory.join(format!("etcd-{name}.log"));
            let mut member = Member { address, command, child: None, log };
            member.spawn().with_context(|| format!("cannot start {}", binary.display()))?;
            members.push(member);
        }
        Ok(Etcd { members, proxy })
    }

    /// Returns what the proxy has carried since the last call.
    pub(crate) fn take_carried(&self) -> Carried {
        self.proxy.take_carried()
    }

    /// Makes the member of a region the leader.
    pub(crate) fn lead_from(&self, region: usize) -> Result<()> {
        let began = Instant::now();
        while let Err(error) = self.hand_over(region) {
            if began.elapsed() > LEADER_TIME_MAX {
                let log = fs::read_to_string(&self.members[region].log)?;
                let last: Vec<&str> = log.lines().rev().take(5).collect();
                return Err(error.context(format!("etcd has no leader in {}: {last:?}", REGIONS[region])));
            }
            thread::park_timeout(Duration::from_millis(100));
        }
        Ok(())
    }

    fn hand_over(&self, region: usize) -> Result<()> {
        let status = |member: &Member| member.maintain("status", &json!({}));
        let statuses = self.members.iter().map(status).collect::<Result<Vec<_>>>()?;
        let wanted = &statuses[region]["header"]["member_id"];
        if statuses.iter().all(|status| status["leader"] == *wanted) {
            return Ok(());
        }
        let leads = |status: &Json| status["leader"] == status["header"]["member_id"];
        let leader = statuses.iter().position(leads).context("no member leads")?;
        ensure!(leader != region, "not all members know the leader");
        self.members[leader].maintain("transfer-leadership", &json!({ "targetID": wanted }))?;
        Err(anyhow::anyhow!("the leader is changing"))
    }
}

impl Member {
    /// Starts the stopped member without waiting.
    pub(crate) fn spawn(&mut self) -> Result<()> {
        let log = File::create(&self.log)?;
        self.child = Some(self.command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn()?);
        Ok(())
    }

    /// Kills the process, and returns its exit status.
    pub(crate) fn kill(&mut self) -> Result<ExitStatus> {
        let mut child = self.child.take().context("etcd is not running")?;
        child.kill()?;
        Ok(child.wait()?)
    }

    /// Sends a signal to the process.
    pub(crate) fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process(Pid::from_child(self.child.as_ref().context("etcd is not running")?), signal)?)
    }

    /// Returns true if the process is suspended.
    pub(crate) fn is_frozen(&self) -> Result<bool> {
        meridian_harness::process::is_suspended(self.child.as_ref().context("etcd is not running")?)
    }

    fn maintain(&self, call: &str, body: &Json) -> Result<Json> {
        let request = Request::new(Method::POST, format!("/v3/maintenance/{call}")).body(body.to_string());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let client = connect(&self.address)?;
        Ok(serde_json::from_slice(&runtime.block_on(client.send(request))?.body)?)
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        if self.child.is_some()
            && let Err(error) = self.kill()
        {
            eprintln!("cannot kill etcd: {error:#}");
        }
    }
}
