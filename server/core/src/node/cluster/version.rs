//! The version switch: the moment from which a cluster may write what the previous release cannot
//! read.
//!
//! - Each node tells its peers its version: when they connect, after a change, and every second.
//! - The coordinator's leader switches when every member is connected to it and agrees. Every node
//!   that hears of the switch follows. No node ever goes back, so no vote is needed.
//! - Nodes without data need no leader: they begin with the newest format to which all agree.
//! - A node that joins decides nothing before it has met its cluster.
//! - Data of formats 8 and 9 has the previous format as soon as it is opened. The idempotency keys
//!   of format 8 keep their names until the leader reaches every member, and chooses a time for all
//!   of them.
//!
//! The time for the keys of format 8 is an hour later, because keys may be that far ahead, and a
//! minute more for clocks and messages. Of two such rules, that of the older cluster wins, and then
//! the earlier one. A cluster that has yet to choose also wins over a younger one.

use crate::base::id::{NodeId, OriginId};
use crate::base::name::ShardCount;
use crate::base::version::{FORMAT, FORMAT_OLDEST, FORMAT_PREVIOUS, KeyRule, Version, VersionNotice};
use crate::cluster::coordinator::ClusterMap;
use crate::node::{Config, OpenError, Role};
use crate::store::rows;
use crate::store::storage::{Batch, Read};
use alloc::collections::{BTreeMap, BTreeSet};
use core::mem;

/// Interval between notices to a peer, in milliseconds.
const NOTICE_MS: u64 = 1_000;
/// Time for clocks that differ, and for a rule for keys to reach all nodes, in milliseconds.
const TOLERANCE_MS: u64 = 60_000;

/// The versions of this node and of its peers.
///
/// The methods take the newest cluster map. A node without a coordinator has none, and no use for
/// notices: it decides alone when it opens.
#[derive(Clone, Debug)]
pub struct Versions {
    own: Version,
    /// This node, if it has a coordinator.
    node: Option<NodeId>,
    role: Role,
    shards: ShardCount,
    /// The newest format to which the configuration agrees.
    format_max: u64,
    /// True until the node has met the cluster that it joins.
    is_joining: bool,
    connected: BTreeSet<NodeId>,
    /// The last notice of each peer that is connected or has switched.
    notices: BTreeMap<NodeId, VersionNotice>,
    /// Time of the last notice to all peers, in milliseconds.
    told_ms: u64,
    /// The peers that get a notice at the end of this turn.
    untold: BTreeSet<NodeId>,
    /// True if the disk lacks `own`.
    is_unwritten: bool,
}

impl Versions {
    /// Checks that this build can read the disk. [`Versions::begin`] must follow.
    pub(crate) fn open(disk: &dyn Read, config: &Config) -> Result<Versions, OpenError> {
        let stored = rows::get_format(disk)?;
        let own = match stored {
            None if !rows::is_empty(disk)? => return Err(OpenError::FormatMissing),
            None => Version::OPEN,
            Some((found, _)) if !(FORMAT_OLDEST..=FORMAT).contains(&found) => {
                return Err(OpenError::FormatUnknown { found, known: FORMAT });
            }
            Some((_, found)) if found != u64::from(config.shards.get()) => {
                return Err(OpenError::ShardCount { found, told: config.shards.get() });
            }
            Some((format, _)) => match rows::get_version(disk)? {
                // A release that ignores the row may have added the data.
                Some(Version::OPEN) if rows::get_applied(disk)? > 0 => Version::of(format),
                Some(version) => version,
                None if format == FORMAT_OLDEST => Version::of(format),
                // The data was migrated from format 4, which had no idempotency keys.
                None => Version { format, keys: KeyRule::FROM_START },
            },
        };
        Ok(Versions {
            own,
            node: config.coordinator.as_ref().map(|own| own.node),
            role: config.role,
            shards: config.shards,
            format_max: if config.holds_version { FORMAT_PREVIOUS } else { FORMAT },
            is_joining: config.joins,
            connected: BTreeSet::new(),
            notices: BTreeMap::new(),
            told_ms: 0,
            untold: BTreeSet::new(),
            is_unwritten: stored.is_none_or(|(format, _)| format != own.format_written()),
        })
    }

    /// Returns the version of this node. The shell must mark its data directory before it writes
    /// the first batch after the format has risen.
    pub fn own(&self) -> Version {
        self.own
    }

    /// True if the node was opened with [`Config::joins`], until it gets
    /// [`crate::node::Input::Joined`].
    pub fn is_joining(&self) -> bool {
        self.is_joining
    }

    /// Returns what this node tells its peers about its version.
    pub fn notice(&self, map: Option<&ClusterMap>) -> VersionNotice {
        let founder = map.map_or(OriginId(0), |map| map.lineage.founder);
        VersionNotice { version: self.own, format_max: self.format_max.max(self.own.format), founder }
    }

    /// Returns the nodes for which the switch waits, as far as this node knows; none after it.
    pub fn waits_for(&self, map: Option<&ClusterMap>) -> BTreeSet<NodeId> {
        let map = map.filter(|_| !self.own.has_format(FORMAT)).into_iter();
        map.flat_map(|map| self.concerned(map)).filter(|node| self.agreed_by(*node) < FORMAT).collect()
    }

    /// True if this node and a peer are of two clusters, and only one has switched. The shell must
    /// keep the peer's maps from this node: the clusters would become one, and the other would
    /// switch although a member holds it back. It refuses such a connection, but a node may switch
    /// while it is connected.
    pub fn is_apart(&self, map: Option<&ClusterMap>, peer: NodeId) -> bool {
        let own = self.notice(map);
        self.notices.get(&peer).is_some_and(|theirs| own.refuses(*theirs) || theirs.refuses(own))
    }

    /// Decides what a node that has just opened can decide alone.
    pub(crate) fn begin(&mut self, map: Option<&ClusterMap>) {
        match map {
            None => self.adopt(Version::of(self.format_max)),
            // The rule must win over that of an empty node, which hashes all keys.
            Some(map) if self.own.format == FORMAT_OLDEST => {
                let keys = KeyRule::undecided(map.lineage.founded_ms);
                self.adopt(Version { format: FORMAT_PREVIOUS, keys });
            }
            // No peer of an older format is accepted, so the node waits for nobody.
            Some(_) if self.own.is_too_old() => self.adopt(Version::of(FORMAT_PREVIOUS)),
            Some(map) => self.settle_open(map),
        }
        assert!(!self.own.is_too_old(), "no node runs with {:?}", self.own);
    }

    /// Takes note that the node has met its cluster.
    pub(crate) fn joined(&mut self, map: Option<&ClusterMap>) {
        self.is_joining = false;
        map.into_iter().for_each(|map| self.settle_open(map));
    }

    /// Greets a peer that has connected. The peer may run on a restored backup now.
    pub(crate) fn peer_up(&mut self, peer: NodeId) {
        self.notices.remove(&peer);
        self.connected.insert(peer);
        self.untold.insert(peer);
    }

    /// Forgets the agreement of a peer that has disconnected: it may return with the old binary.
    pub(crate) fn peer_down(&mut self, peer: NodeId) {
        self.connected.remove(&peer);
        self.untold.remove(&peer);
        self.notices.retain(|node, notice| *node != peer || notice.version.has_format(FORMAT));
    }

    /// Takes the notice of a peer.
    pub(crate) fn hear(&mut self, map: Option<&ClusterMap>, peer: NodeId, notice: VersionNotice) {
        if notice.version.has_format(FORMAT) || self.connected.contains(&peer) {
            self.notices.insert(peer, notice);
        }
        if notice.version.format >= FORMAT_PREVIOUS && !self.notice(map).refuses(notice) {
            self.adopt(notice.version);
        }
    }

    /// Repeats the notices, because an earlier one may be lost. A node without data may decide.
    pub(crate) fn tick(&mut self, map: Option<&ClusterMap>, now_ms: u64) {
        map.into_iter().for_each(|map| self.settle_open(map));
        if now_ms >= self.told_ms + NOTICE_MS {
            self.told_ms = now_ms;
            self.untold.clone_from(&self.connected);
        }
    }

    /// Decides as the coordinator's leader. Nodes have accepted idempotency keys up to
    /// `latest_key_ms` under their old names.
    pub(crate) fn lead(&mut self, map: &ClusterMap, latest_key_ms: u64) {
        if !self.own.has_format(FORMAT) || !self.own.keys.is_decided() {
            self.decide(map, latest_key_ms + TOLERANCE_MS);
        }
    }

    /// Writes a new version into the batch, and returns the peers that must get the notice.
    pub(crate) fn end_turn(&mut self, has_data: bool, batch: &mut Batch) -> BTreeSet<NodeId> {
        if has_data && self.own == Version::OPEN {
            self.adopt(Version::of(FORMAT_PREVIOUS));
        }
        if mem::take(&mut self.is_unwritten) {
            rows::put_format(batch, self.own.format_written(), self.shards);
            rows::put_version(batch, self.own);
            batch.keep();
        }
        let untold = mem::take(&mut self.untold);
        if self.node.is_some() { untold } else { BTreeSet::new() }
    }

    /// Gives a cluster without data its first version. It has used no idempotency key.
    fn settle_open(&mut self, map: &ClusterMap) {
        if self.own == Version::OPEN {
            self.decide(map, 0);
        }
    }

    /// Takes the newest format to which all nodes agree, and a rule for keys if there is none. Does
    /// nothing until all have told their version. A gateway does not decide: it cannot tell whether
    /// it has met the nodes with the data.
    fn decide(&mut self, map: &ClusterMap, hashed_from_ms: u64) {
        let format = self.concerned(map).map(|node| self.agreed_by(node)).fold(FORMAT, u64::min);
        if self.role != Role::Data || self.is_joining || format < FORMAT_PREVIOUS {
            return;
        }
        assert!(format <= self.format_max.max(self.own.format), "a node that holds the version has switched");
        let mut keys = self.own.keys;
        if !keys.is_decided() {
            keys = KeyRule { founded_ms: keys.founded_ms.min(map.lineage.founded_ms), hashed_from_ms };
        }
        self.adopt(Version { format, keys });
        assert!(self.own.keys.is_decided(), "the decision about keys has lost against none");
    }

    /// Iterates over this node, the members, and the connected peers that are going to be members.
    fn concerned<'a>(&'a self, map: &'a ClusterMap) -> impl Iterator<Item = NodeId> {
        let connected = self.connected.iter().filter(|peer| !map.removed.contains_key(peer));
        map.members.keys().chain(connected).copied().chain(self.node)
    }

    /// Returns the newest format to which a node agrees; 0 if it has not told.
    fn agreed_by(&self, node: NodeId) -> u64 {
        if Some(node) == self.node {
            return self.format_max.max(self.own.format);
        }
        self.notices.get(&node).map_or(0, |notice| notice.format_max)
    }

    /// Takes the newer format, and the smaller rule for keys. So no decision is taken back.
    fn adopt(&mut self, other: Version) {
        assert!((FORMAT_PREVIOUS..=FORMAT).contains(&other.format), "this build cannot write {other:?}");
        let merged =
            Version { format: self.own.format.max(other.format), keys: self.own.keys.min(other.keys) };
        if merged != self.own {
            self.own = merged;
            self.is_unwritten = true;
            self.untold.clone_from(&self.connected);
        }
    }
}
