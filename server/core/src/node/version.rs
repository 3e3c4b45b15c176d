//! The version switch: the moment from which a cluster may write what the previous release cannot
//! read.
//!
//! - Each node tells its peers its version: when they connect, after a change, and every second.
//! - The coordinator's leader switches when every member is connected to it and agrees. Every node
//!   that hears of the switch follows. No node ever goes back, so no vote is needed.
//! - Nodes without data need no leader: they found a cluster that is switched from the start.
//! - A node that joins decides nothing before it has met its cluster.

use super::{Config, Node, Now, OpenError, Output, Role};
use crate::id::NodeId;
use crate::message::Message;
use crate::rows::{self, FORMAT, FORMAT_PREVIOUS};
use crate::storage::{Batch, Read};
use crate::version::{Switch, Version, VersionNotice};
use alloc::collections::{BTreeMap, BTreeSet};

/// Interval between notices to a peer, in milliseconds.
const NOTICE_MS: u64 = 1_000;
/// Time for clocks that differ, and for the switch to reach all nodes, in milliseconds.
const TOLERANCE_MS: u64 = 60_000;

/// The versions of this node and of its peers.
#[derive(Clone, Debug)]
pub(super) struct Versions {
    own: Version,
    /// True until the node has met the cluster that it joins.
    is_joining: bool,
    /// The last notice of each peer that is connected or has switched.
    peers: BTreeMap<NodeId, VersionNotice>,
    /// Time of the last notice to all peers, in milliseconds.
    told_ms: u64,
}

impl Versions {
    /// Checks that this build can read the disk, and writes the format of an empty one.
    pub(super) fn open(disk: &dyn Read, config: &Config, batch: &mut Batch) -> Result<Versions, OpenError> {
        let own = match rows::get_format(disk)? {
            None if !rows::is_empty(disk)? => return Err(OpenError::FormatMissing),
            None => {
                store(batch, config, Version::Open);
                Version::Open
            }
            Some((found, _)) if !(FORMAT_PREVIOUS..=FORMAT).contains(&found) => {
                return Err(OpenError::FormatUnknown { found, known: FORMAT });
            }
            Some((_, found)) if found != u64::from(config.shards.get()) => {
                return Err(OpenError::ShardCount { found, told: config.shards.get() });
            }
            Some((FORMAT, _)) => rows::get_version(disk)?.unwrap_or(Version::Switched(Switch::FROM_START)),
            Some(_) => rows::get_version(disk)?.unwrap_or(Version::Previous),
        };
        Ok(Versions { own, is_joining: config.joins, peers: BTreeMap::new(), told_ms: 0 })
    }

    /// Forgets the agreement of a peer that has disconnected: it may return with the old binary.
    pub(super) fn peer_down(&mut self, peer: NodeId) {
        self.peers.retain(|node, notice| *node != peer || notice.version.is_switched());
    }
}

impl Node {
    /// True if this node may write and send the new encodings. The shell must mark its data
    /// directory before it writes the first batch after this has become true.
    pub fn is_switched(&self) -> bool {
        self.versions.own.is_switched()
    }

    /// True if this node knows that it and all other data members have switched.
    pub fn is_switched_everywhere(&self) -> bool {
        let has_switched =
            |node| self.versions.peers.get(node).is_some_and(|notice| notice.version.is_switched());
        let mut others = self.members.iter().flat_map(|members| &members.others);
        self.is_switched()
            && (self.coordinator.is_none()
                || others.all(|(node, role)| *role == Role::Gateway || has_switched(node)))
    }

    /// Returns what this node tells its peers about its version.
    pub fn version_notice(&self) -> VersionNotice {
        VersionNotice {
            version: self.versions.own,
            holds: self.config.holds_version && !self.is_switched(),
            founder: self.map().map_or(self.origin, |map| map.lineage.founder),
        }
    }

    /// True if the node was opened with [`Config::joins`], until it gets [`super::Input::Joined`].
    pub fn is_joining(&self) -> bool {
        self.versions.is_joining
    }

    /// Returns the nodes that have not agreed to the switch, as far as this node knows.
    pub fn switch_waits_for(&self) -> BTreeSet<NodeId> {
        let own = self.members.as_ref().map(|members| members.own).filter(|_| self.version_notice().holds);
        let holds = |node: &NodeId| self.versions.peers.get(node).is_none_or(|notice| notice.holds);
        self.concerned_by_switch().filter(holds).chain(own).collect()
    }

    /// Switches this node for good, because data of the new version has reached it. Keeps the
    /// batch.
    pub(super) fn switch(&mut self) {
        self.adopt(Switch::UNHEARD);
    }

    /// Switches a node that has just opened, if it need not ask anybody.
    pub(super) fn begin_version(&mut self) {
        if self.coordinator.is_none() && !self.config.holds_version {
            self.switch();
        }
        self.settle_open_version();
    }

    /// Takes note that the node has met its cluster.
    pub(super) fn joined(&mut self) {
        self.versions.is_joining = false;
        self.settle_open_version();
    }

    /// Sends the notice to a peer that has connected. The peer may run on a restored backup now.
    pub(super) fn greet(&mut self, peer: NodeId) {
        self.versions.peers.remove(&peer);
        self.notify([peer].into());
    }

    /// Takes the notice of a peer.
    pub(super) fn hear_version(&mut self, peer: NodeId, notice: VersionNotice) {
        if notice.version.is_switched() || self.pulls.peers().any(|connected| connected == peer) {
            self.versions.peers.insert(peer, notice);
        }
        match notice.version {
            Version::Switched(switch) if !self.version_notice().refuses(notice) => self.adopt(switch),
            Version::Previous if self.versions.own == Version::Open => self.set_version(Version::Previous),
            _ => {}
        }
    }

    /// Decides about the switch, and repeats the notices, because an earlier one may be lost.
    pub(super) fn switch_due(&mut self, now: Now) {
        self.settle_open_version();
        let is_undecided =
            matches!(self.versions.own, Version::Previous | Version::Switched(Switch::UNHEARD));
        if is_undecided && self.leads().is_some() && self.may_decide() {
            // Nodes have accepted keys up to this time under their old names.
            self.decide(self.latest_key_ms(now) + TOLERANCE_MS);
        }
        if now.mono_ms >= self.versions.told_ms + NOTICE_MS {
            self.versions.told_ms = now.mono_ms;
            self.notify(self.pulls.peers().collect());
        }
    }

    /// Settles an open version: a node with data has the previous one, and a cluster without any is
    /// switched from the start.
    fn settle_open_version(&mut self) {
        if self.versions.own != Version::Open {
            return;
        }
        if self.applied > 0 {
            self.set_version(Version::Previous);
        } else if self.may_decide() {
            self.decide(0);
        }
    }

    /// True if all nodes agree to the switch. A gateway does not decide: it cannot tell whether it
    /// has met the nodes with the data.
    fn may_decide(&self) -> bool {
        self.config.role == Role::Data && !self.versions.is_joining && self.switch_waits_for().is_empty()
    }

    /// Returns the other members, and the connected peers that are going to be members.
    fn concerned_by_switch(&self) -> impl Iterator<Item = NodeId> {
        let members = self.members.iter().flat_map(|members| members.others.keys().copied());
        members.chain(self.pulls.peers().filter(|peer| !self.is_removed(*peer)))
    }

    fn decide(&mut self, hashed_from_ms: u64) {
        let Some(map) = self.map() else { return };
        assert!(!self.version_notice().holds, "a node that holds the version decides on no switch");
        self.adopt(Switch { founded_ms: map.lineage.founded_ms, hashed_from_ms });
    }

    fn adopt(&mut self, switch: Switch) {
        if !matches!(self.versions.own, Version::Switched(known) if known <= switch) {
            self.set_version(Version::Switched(switch));
        }
    }

    fn set_version(&mut self, version: Version) {
        assert!(version.is_switched() || !self.is_switched(), "a switch is never taken back");
        self.versions.own = version;
        store(&mut self.turn.batch, &self.config, version);
        self.turn.batch.keep();
        self.notify(self.pulls.peers().collect());
    }

    fn notify(&mut self, peers: BTreeSet<NodeId>) {
        if self.coordinator.is_some() {
            let notice = self.version_notice();
            let send = |to| Output::Send { to, message: Message::Version(notice) };
            self.turn.outputs.extend(peers.into_iter().map(send));
        }
    }
}

fn store(batch: &mut Batch, config: &Config, version: Version) {
    let format = if version.is_switched() { FORMAT } else { FORMAT_PREVIOUS };
    rows::put_format(batch, format, config.shards);
    rows::put_version(batch, version);
}
