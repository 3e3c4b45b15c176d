//! Bootstrap: the decision when a node that lacks data may answer clients.
//!
//! The shell asks peers for the states of their replicas, and passes the answers to
//! [`Bootstrap::step`] until the node may serve. The node itself does the copying. Each shard that
//! it holds needs one of three proofs:
//!
//! - **Copied**: the replica has included everything of another holder's replica in service. A node
//!   in bootstrap reports its replicas as out of service, so empty nodes prove nothing.
//! - **New cluster**: every address to join and every member has answered, and no map knows an
//!   earlier disk of this node.
//! - **Consent**: an operator has accepted the loss of what only other disks have.
//!
//! Time is no proof: a node that does not answer may have the only copy.

use crate::base::id::{NodeId, ShardId};
use crate::base::name::ShardCount;
use crate::base::planted::{Bug, Planted};
use crate::base::shard_table::ShardTable;
use crate::causal::version_vector::VersionVector;
use crate::cluster::coordinator::{ClusterMap, Lineage, Role};
use crate::replica::Replica;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

/// Time in which all running members connect to a node that has started, in milliseconds.
const MEETING_MS: u64 = 1_000;
/// Time until a loss is reported, in milliseconds. The newest map may be on its way, and a holder
/// that starts is out of service for a moment.
const DOUBT_MS: u64 = 2_000;

/// The state of a replica, as nodes compare it. It is equal on all nodes that agree.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct ReplicaSummary {
    /// Version vector of the applied deltas.
    pub vector: VersionVector,
    /// Root of the Merkle tree; `None` until it has been computed.
    pub root: Option<u128>,
    /// False if a row is known to be damaged, or while the replica is rebuilt.
    pub in_service: bool,
}

impl ReplicaSummary {
    /// Returns the state of a replica.
    pub fn of(replica: &Replica) -> ReplicaSummary {
        ReplicaSummary {
            vector: replica.vector().clone(),
            root: replica.tree().map(|tree| tree.root()),
            // A copy that moves away is deleted, and nobody asks for it.
            in_service: !replica.is_out_of_service() || replica.is_leaving(),
        }
    }
}

/// The facts that do not change during a bootstrap.
#[derive(Clone, Copy, Debug)]
pub struct BootstrapConfig {
    /// This node.
    pub node: NodeId,
    /// Number of shards of the cluster.
    pub shards: ShardCount,
    /// True if a damaged database was set aside, and can be put back.
    pub is_damaged: bool,
    /// Time for which only the nodes to join are asked, and for which a node with a damaged
    /// database looks for a peer, in milliseconds.
    pub timeout_ms: u64,
    /// The planted bug, if any.
    pub planted: Planted,
}

/// The knowledge of a node at one moment.
#[derive(Clone, Debug)]
pub struct Evidence<'a> {
    /// The node's map.
    pub map: &'a ClusterMap,
    /// The region in which the node runs.
    pub region: &'a str,
    /// The node's replicas.
    pub own: ShardTable<&'a ReplicaSummary>,
    /// The replicas of each connected data node; none if it was not asked, or has not answered.
    pub peers: &'a BTreeMap<NodeId, ShardTable<ReplicaSummary>>,
    /// True if every address to join was connected before the peers were asked.
    pub has_joined_all: bool,
    /// True if the cluster has known this node with another disk.
    pub has_lost_disk: bool,
    /// True while a peer refuses this node, because another process has its name.
    pub is_refused: bool,
}

/// The result of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BootstrapStep {
    /// The node may answer clients.
    Serve,
    /// The node refuses clients, and asks its peers again.
    Wait(Hindrance),
    /// The node is still empty and has found no peer. It puts its damaged database back, and stops.
    GiveUp,
}

/// The reason why a node does not answer clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hindrance {
    /// Other nodes have the data, and this node copies it.
    Copying,
    /// No node that answers has a complete copy. Another one may have it.
    Unanswered,
    /// An earlier disk of this node held shards of which no holder has a complete copy.
    Lost {
        /// Number of these shards.
        shards: usize,
    },
    /// Another process has the name of this node.
    Refused,
}

impl Hindrance {
    /// True if the consent of an operator ends the wait.
    pub fn needs_consent(self) -> bool {
        matches!(self, Hindrance::Unanswered | Hindrance::Lost { .. })
    }
}

/// The state of one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CopyState {
    Complete,
    Copying,
    Unanswered,
    Lost,
}

/// The progress under one lineage of maps. Another one may name other holders.
#[derive(Clone, Debug, Default)]
struct Proofs {
    lineage: Option<Lineage>,
    /// The copied shards. Clients may write all the time, so not all are current at one moment.
    copied: BTreeSet<ShardId>,
    /// The shards that only the lost disk held. They stay lost if the empty copy moves on.
    orphaned: BTreeSet<ShardId>,
    /// The shards for which the last step has asked for consent.
    missing: BTreeSet<ShardId>,
    /// The shards whose loss an operator has accepted.
    accepted: BTreeSet<ShardId>,
    /// The time since which some shard seems lost, in milliseconds.
    lost_since_ms: Option<u64>,
}

/// The state of a node that does not answer clients yet.
#[derive(Clone, Debug)]
pub struct Bootstrap {
    config: BootstrapConfig,
    began_ms: u64,
    /// The last time at which a peer had a replica in service, in milliseconds.
    helped_ms: u64,
    asks_all: bool,
    proofs: Proofs,
}

impl Bootstrap {
    /// Begins a bootstrap.
    pub fn new(config: BootstrapConfig, now_ms: u64) -> Bootstrap {
        let asks_all = config.is_damaged;
        Bootstrap { config, began_ms: now_ms, helped_ms: now_ms, asks_all, proofs: Proofs::default() }
    }

    /// True if the shell must ask all connected data nodes, and not only those that it was told to
    /// join.
    pub fn asks_all(&self) -> bool {
        self.asks_all
    }

    /// Takes the consent of an operator for the hindrance of the last step. Returns the number of
    /// shards that it covers. They are still copied if a holder in service answers.
    pub fn accept_loss(&mut self) -> usize {
        let Proofs { missing, accepted, .. } = &mut self.proofs;
        let count = missing.len();
        accepted.append(missing);
        self.asks_all = true;
        count
    }

    /// Decides whether the node may serve.
    pub fn step(&mut self, now_ms: u64, evidence: &Evidence<'_>) -> BootstrapStep {
        let BootstrapConfig { is_damaged, timeout_ms, .. } = self.config;
        let lineage = Some(evidence.map.lineage);
        if self.proofs.lineage != lineage {
            self.proofs = Proofs { lineage, ..Proofs::default() };
        }
        if evidence.peers.values().flat_map(ShardTable::values).any(|theirs| theirs.in_service) {
            self.helped_ms = now_ms;
        }
        let is_new = self.is_new_cluster(now_ms, evidence);
        let states: Vec<CopyState> =
            evidence.own.ids().map(|shard| self.judge(shard, evidence, is_new)).collect();
        let Some(hindrance) = self.hindrance(now_ms, &states, evidence) else { return BootstrapStep::Serve };
        let has_tried = evidence.has_joined_all || now_ms - self.began_ms >= timeout_ms;
        self.asks_all |=
            evidence.map.all_placements().next().is_some() || has_tried && self.helped_ms < now_ms;
        // The nodes to join may be in service, and no members.
        self.asks_all |= has_tried && hindrance.needs_consent() && now_ms - self.began_ms >= MEETING_MS;
        let is_empty = evidence.own.values().all(|own| own.vector.is_empty());
        if is_damaged && is_empty && now_ms - self.helped_ms >= timeout_ms {
            return BootstrapStep::GiveUp;
        }
        BootstrapStep::Wait(hindrance)
    }

    /// True if all nodes have answered, and none knows of data that this node has lost.
    fn is_new_cluster(&self, now_ms: u64, evidence: &Evidence<'_>) -> bool {
        let Evidence { map, peers, .. } = evidence;
        let has_answered = |node: &NodeId| peers.get(node).is_some_and(|theirs| !theirs.is_empty());
        let mut members = map.members.iter().filter(|(node, _)| **node != self.config.node);
        // The map of a peer that the own one does not list may not have arrived yet.
        let is_listed = |node: &NodeId| map.members.contains_key(node) || map.removed.contains_key(node);
        let has_heard_all = evidence.has_joined_all
            && !peers.is_empty()
            && peers.keys().all(|peer| has_answered(peer) && is_listed(peer))
            && members.all(|(node, member)| member.role != Role::Data || has_answered(node));
        (has_heard_all || self.config.planted.has(Bug::ServesTooEarly))
            && now_ms - self.began_ms >= MEETING_MS
            && !evidence.has_lost_disk
            && !self.config.is_damaged
    }

    fn judge(&mut self, shard: ShardId, evidence: &Evidence<'_>, is_new_cluster: bool) -> CopyState {
        let BootstrapConfig { node, shards, .. } = self.config;
        let Proofs { copied, orphaned, accepted, .. } = &mut self.proofs;
        let Evidence { map, peers, has_lost_disk, .. } = evidence;
        let own = evidence.own[shard];
        let is_held = map.assigns(node, evidence.region, shard);
        let holders = map.members.iter().filter(|(other, member)| {
            **other != node && member.role == Role::Data && map.serves(**other, shard, shards)
        });
        let answers: Vec<Option<&ReplicaSummary>> =
            holders.map(|(other, _)| peers.get(other)?.get(shard)).collect();
        let answered = || answers.iter().flatten();
        if !is_held || !own.in_service {
            copied.remove(&shard);
        } else if answered().any(|theirs| theirs.in_service && own.vector.includes(&theirs.vector)) {
            copied.insert(shard);
        }
        // Without a placement, a data node that is not admitted yet has a copy too.
        let is_only_holder = is_held && answers.is_empty() && map.holders(shard).is_some();
        if is_only_holder && *has_lost_disk && !copied.contains(&shard) {
            orphaned.insert(shard);
        }
        // A node whose damaged database was set aside has no roots.
        let has_no_more =
            |theirs: &&ReplicaSummary| theirs.root.is_some() && own.vector.includes(&theirs.vector);
        if orphaned.contains(&shard) && !accepted.contains(&shard) {
            CopyState::Lost
        } else if !is_held || copied.contains(&shard) {
            CopyState::Complete
        } else if !own.in_service || answered().any(|theirs| theirs.in_service) {
            CopyState::Copying
        } else if accepted.contains(&shard) || is_new_cluster && answered().all(has_no_more) {
            CopyState::Complete
        } else if *has_lost_disk && answers.iter().all(Option::is_some) {
            CopyState::Lost
        } else {
            CopyState::Unanswered
        }
    }

    /// Returns the gravest hindrance, and remembers the shards that a consent would cover.
    fn hindrance(&mut self, now_ms: u64, states: &[CopyState], evidence: &Evidence<'_>) -> Option<Hindrance> {
        let with = |wanted: CopyState| -> BTreeSet<ShardId> {
            evidence
                .own
                .ids()
                .zip(states)
                .filter(|(_, state)| **state == wanted)
                .map(|(shard, _)| shard)
                .collect()
        };
        self.proofs.missing.clear();
        let since_ms = self.proofs.lost_since_ms.unwrap_or(now_ms);
        self.proofs.lost_since_ms = states.contains(&CopyState::Lost).then_some(since_ms);
        if evidence.is_refused {
            Some(Hindrance::Refused)
        } else if states.contains(&CopyState::Lost) && now_ms - since_ms >= DOUBT_MS {
            self.proofs.missing = with(CopyState::Lost);
            Some(Hindrance::Lost { shards: self.proofs.missing.len() })
        } else if states.contains(&CopyState::Unanswered) {
            self.proofs.missing = with(CopyState::Unanswered);
            Some(Hindrance::Unanswered)
        } else {
            states.iter().any(|state| *state != CopyState::Complete).then_some(Hindrance::Copying)
        }
    }
}

/// Returns true if a node that starts must begin a bootstrap: it is empty, and has nodes to join.
/// A disk with a map that an operator has changed is not new, and may hold only empty shards.
pub fn begins(is_empty: bool, has_join: bool, map: &ClusterMap) -> bool {
    is_empty && has_join && map.rank == 0
}
