//! The cluster map as a pure state machine: a map and a command give the next map.
//!
//! Maps with the same lineage and epoch have equal bytes. A map never has intermediate states.

use super::error::ClusterError;
use super::holders::{Copies, NamedPlacements, Placement};
use super::member::{ClusterMember, MEMBERS_MAX, Role, VoterId};
use super::order::{LAST_PLACE, LEADERS_MAX, LeaderEntry};
use super::queues::{QueueAliases, QueueRegion, QueueRules};
use crate::base::id::{NodeId, OriginId, ShardId};
use crate::base::name::ShardCount;
use crate::base::placement_name::PlacementName;
use crate::base::planted::{Bug, Planted};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

/// Maximum number of removed nodes in a map. Beyond it the node that was removed first is
/// forgotten, and could join again by itself.
pub(super) const REMOVED_MAX: usize = 1_024;
/// Maximum number of replaced stores in a map. Beyond it the oldest is forgotten, and a node that
/// returns with it is a rival again.
pub(super) const REPLACED_MAX: usize = 128;
/// Maximum length of the name of a region or zone, in bytes.
pub(super) const SITE_BYTES_MAX: usize = 255;

/// The name of a sequence of maps. Each founding of a cluster begins one, and so does each recovery
/// after the majority of the voters was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lineage {
    /// The time at which the cluster was founded, in milliseconds since 1970.
    pub founded_ms: u64,
    /// The run that founded the cluster.
    pub founder: OriginId,
    /// Number of recoveries. One that involves a strong store raises it to its time in
    /// microseconds, so that the later of two stays.
    pub recoveries: u64,
    /// The run that made the last recovery. It tells recoveries on two sides of a partition apart.
    pub recoverer: OriginId,
}

impl Lineage {
    /// Names the maps of a new cluster.
    pub(super) fn founded(founded_ms: u64, founder: OriginId) -> Lineage {
        Lineage { founded_ms, founder, recoveries: 0, recoverer: founder }
    }

    /// Names the cluster, whatever recoveries it had.
    pub(super) fn cluster(self) -> (u64, OriginId) {
        (self.founded_ms, self.founder)
    }
}

/// The members of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterMap {
    /// The sequence of maps to which this one belongs.
    pub lineage: Lineage,
    /// The number of the map. Each change increases it.
    pub epoch: u64,
    /// The rank among clusters that meet. It is 0 until an operator removes a node, places shards,
    /// enables strong keys or recovers the cluster, and then 1. A recovery beside another cluster
    /// ranks this one above it.
    pub rank: u64,
    /// The members.
    pub members: BTreeMap<NodeId, ClusterMember>,
    /// The removed nodes, each with the epoch of its removal. They do not join by themselves.
    pub removed: BTreeMap<NodeId, u64>,
    /// The time at which a data node was last removed, in milliseconds since 1970; 0 if none was
    /// since format 10.
    pub removed_ms: u64,
    /// The data nodes that were removed since format 10, and have not joined again. Unlike
    /// `removed`, it still has those that an operator has allowed back.
    pub departed: BTreeSet<NodeId>,
    /// The epoch since which the same data nodes are members.
    pub members_since: u64,
    /// The holders of the ordinary shards; `None` while every data node holds all of them.
    pub placement: Option<Placement>,
    /// The placements that buckets can name.
    pub placements: NamedPlacements,
    /// The names of the deleted placements. None is used again: former holders may still have keys.
    pub deleted: BTreeSet<PlacementName>,
    /// The id of the strong store: the lineage in which an operator enabled it.
    pub store: Option<Lineage>,
    /// The stores of other clusters that recoveries have given up.
    pub replaces: BTreeSet<Lineage>,
    /// The order of leaders; empty if the voters choose by themselves.
    pub leaders: Vec<LeaderEntry>,
    /// The region and the majority of the queue databases.
    pub queues: QueueRules,
}

/// A change of the cluster map. Repeating a command changes nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterCommand {
    /// Adds a node, or updates its entry. Each node asks for this by itself.
    Admit {
        /// The node.
        node: NodeId,
        /// Its entry. `is_voter` and `joined` are ignored: the leader sets them.
        member: ClusterMember,
    },
    /// Removes a node.
    Remove {
        /// The node.
        node: NodeId,
        /// The epoch of the map in which it was seen. If it has joined since then, it stays.
        if_epoch: u64,
    },
    /// Removes several nodes, so that no shard moves from one of them to another. Each repetition
    /// removes at most one voter. It needs format 11.
    RemoveAll {
        /// The nodes.
        nodes: BTreeSet<NodeId>,
        /// True if the placements that only these nodes hold are deleted.
        accepts_loss: bool,
        /// The epoch of the map in which they were seen. If one has joined since then, all stay.
        if_epoch: u64,
    },
    /// Takes a gateway out of the map. It may join again by itself.
    Leave {
        /// The gateway.
        node: NodeId,
    },
    /// Lets a removed node join again.
    Allow {
        /// The node.
        node: NodeId,
        /// The epoch of the map in which it was seen. If it was removed since then, it stays so.
        if_epoch: u64,
    },
    /// Places the shards anew, on the data nodes that are members now.
    Place {
        /// The copies of each shard.
        copies: Copies,
        /// Number of shards of the cluster.
        shards: ShardCount,
        /// The epoch of the map for which the plan was made. If the data nodes or the holders have
        /// changed since then, nothing moves.
        if_epoch: u64,
    },
    /// Stops moving shards. What has moved completely stays.
    Cancel,
    /// Creates a named placement, or moves its shards.
    PlaceNamed {
        /// The name.
        name: PlacementName,
        /// The copies of each shard, by region.
        copies: Copies,
        /// The epoch of the map for which the plan was made.
        if_epoch: u64,
    },
    /// Stops moving the shards of a named placement.
    CancelNamed(PlacementName),
    /// Deletes a named placement, whatever keys it has. It needs format 11.
    DeleteNamed(PlacementName),
    /// Creates the strong store. There is no way back.
    EnableStrong,
    /// Sets the order of leaders.
    Leaders(Vec<LeaderEntry>),
    /// Sets the region of the queue databases.
    Queues {
        /// The region; `None` for any.
        wanted: Option<QueueRegion>,
        /// True if the writes that only the present majority has are given up.
        is_forced: bool,
    },
    /// Sets the numbers that stand for queue databases. It needs format 11.
    QueueAliases(QueueAliases),
    /// Says that homes have copied their queue databases to both majorities. Homes send this.
    QueuesCopied {
        /// The shards of these databases.
        copied: BTreeSet<ShardId>,
        /// Number of shards of the cluster.
        shards: ShardCount,
        /// The epoch at which the change began.
        since: u64,
    },
    /// Says that a node has some shards completely. Each next holder sends this by itself.
    Filled {
        /// The node.
        node: NodeId,
        /// The shards.
        shards: BTreeSet<ShardId>,
        /// The epoch of the map for which this was found out.
        epoch: u64,
    },
}

impl ClusterCommand {
    /// Returns the node that the command is about.
    pub fn node(&self) -> Option<NodeId> {
        match self {
            ClusterCommand::Admit { node, .. }
            | ClusterCommand::Remove { node, .. }
            | ClusterCommand::Leave { node }
            | ClusterCommand::Allow { node, .. }
            | ClusterCommand::Filled { node, .. } => Some(*node),
            ClusterCommand::Place { .. }
            | ClusterCommand::Cancel
            | ClusterCommand::PlaceNamed { .. }
            | ClusterCommand::CancelNamed(_)
            | ClusterCommand::DeleteNamed(_)
            | ClusterCommand::RemoveAll { .. }
            | ClusterCommand::EnableStrong
            | ClusterCommand::Queues { .. }
            | ClusterCommand::QueueAliases(_)
            | ClusterCommand::QueuesCopied { .. }
            | ClusterCommand::Leaders(_) => None,
        }
    }
}

impl ClusterMap {
    /// Returns the map of a new cluster with one member.
    pub(crate) fn founded(lineage: Lineage, node: NodeId, member: ClusterMember) -> ClusterMap {
        let members = BTreeMap::from([(node, ClusterMember { is_voter: true, joined: 1, ..member })]);
        ClusterMap {
            lineage,
            epoch: 1,
            rank: 0,
            members,
            removed: BTreeMap::new(),
            removed_ms: 0,
            departed: BTreeSet::new(),
            members_since: 1,
            placement: None,
            placements: NamedPlacements::new(),
            deleted: BTreeSet::new(),
            store: None,
            replaces: BTreeSet::new(),
            leaders: Vec::new(),
            queues: QueueRules::default(),
        }
    }

    /// Returns the map after a command, or `None` if the command changes nothing.
    ///
    /// # Errors
    /// The reason why the command is refused.
    pub fn after(&self, command: &ClusterCommand) -> Result<Option<ClusterMap>, ClusterError> {
        self.after_without(command, &BTreeSet::new(), Planted::default())
    }

    /// Like [`ClusterMap::after`]. Lost copies are made again on `absent` nodes only if no other
    /// node can take them.
    pub(super) fn after_without(
        &self,
        command: &ClusterCommand,
        absent: &BTreeSet<NodeId>,
        planted: Planted,
    ) -> Result<Option<ClusterMap>, ClusterError> {
        let mut next = self.clone();
        next.epoch += 1;
        let has_changed = match command {
            ClusterCommand::Admit { node, member } => next.admit(*node, member, absent, planted)?,
            ClusterCommand::Remove { node, if_epoch } => match self.members.get(node) {
                None if self.removed.contains_key(node) => false,
                Some(member) if member.joined > *if_epoch => return Err(ClusterError::EpochPassed),
                // A node that has not joined yet is kept out.
                _ => {
                    next.remove(*node);
                    next.data_nodes().next().ok_or(ClusterError::OnlyHolder)?;
                    next.unplace_all(*node, absent).map(|()| true)?
                }
            },
            ClusterCommand::RemoveAll { nodes, accepts_loss, if_epoch } => {
                next.remove_all(nodes, *accepts_loss, *if_epoch, absent)?
            }
            ClusterCommand::Leave { node } => {
                // The system shard has one holder less.
                next.members_since = next.epoch;
                next.members.remove(node).is_some_and(|member| !member.is_eligible())
            }
            ClusterCommand::Allow { node, if_epoch } => match next.removed.remove(node) {
                Some(epoch) if epoch > *if_epoch => return Err(ClusterError::EpochPassed),
                removed => removed.is_some(),
            },
            ClusterCommand::Place { copies, shards, if_epoch } => {
                if !copies.is_valid() {
                    return Err(ClusterError::Copies);
                }
                if !next.place(copies, *shards) {
                    return Ok(None);
                }
                // Every member holds the system shard, so this notices new members too.
                if shards.shards().any(|shard| self.holders_since(shard) > *if_epoch) {
                    return Err(ClusterError::PlanPassed);
                }
                next.rank = next.rank.max(1);
                next.check_queue_holders().map(|()| true)?
            }
            ClusterCommand::PlaceNamed { name, copies, if_epoch } => {
                next.place_named(*name, copies, *if_epoch, planted)?
            }
            ClusterCommand::Cancel => next.stop_moving(None),
            ClusterCommand::CancelNamed(name) => next.stop_moving(Some(*name)),
            ClusterCommand::DeleteNamed(name) => next.delete_named(*name)?,
            ClusterCommand::EnableStrong if self.store.is_some() => false,
            ClusterCommand::EnableStrong => next.enable_store().map(|()| true)?,
            ClusterCommand::Leaders(entries) if *entries == self.leaders => false,
            ClusterCommand::Leaders(entries) => next.name_leaders(entries).map(|()| true)?,
            ClusterCommand::Queues { .. }
            | ClusterCommand::QueueAliases(_)
            | ClusterCommand::QueuesCopied { .. } => {
                return self.after_queues(command);
            }
            ClusterCommand::Filled { node, shards, epoch } => next.fill(*node, shards, *epoch),
        };
        has_changed.then(|| next.checked()).transpose()
    }

    /// Returns the entry that the admission of a node makes, unless the map has it already.
    pub(super) fn changed_entry(&self, node: NodeId, member: &ClusterMember) -> Option<ClusterMember> {
        let known = self.members.get(&node);
        let is_voter = known.is_some_and(|known| known.is_voter && known.voter_id == member.voter_id);
        let joined = known.map_or(self.epoch, |known| known.joined);
        Some(ClusterMember { is_voter, joined, ..member.clone() }).filter(|entry| known != Some(entry))
    }

    /// Returns the map after a change of its members or holders, if it is possible.
    fn checked(mut self) -> Result<ClusterMap, ClusterError> {
        self.keep_queues_held();
        self.keep_leaders_known();
        if self.members.len() > MEMBERS_MAX {
            Err(ClusterError::Full)
        } else if self.voters().next().is_none() {
            Err(ClusterError::OnlyVoter)
        } else {
            Ok(self)
        }
    }

    /// Adds a node, or updates its entry. Returns false if that changes nothing.
    fn admit(
        &mut self,
        node: NodeId,
        member: &ClusterMember,
        absent: &BTreeSet<NodeId>,
        planted: Planted,
    ) -> Result<bool, ClusterError> {
        if self.removed.contains_key(&node) {
            return Err(ClusterError::Removed);
        }
        let Some(member) = self.changed_entry(node, member) else { return Ok(false) };
        let known = self.members.get(&node);
        if known.map(|known| known.role) != Some(member.role) {
            self.members_since = self.epoch;
        }
        let has_moved = known.is_some_and(|known| known.site.region != member.site.region);
        let holds_no_more = member.role == Role::Gateway;
        if known.is_some_and(|known| known.voter_id != member.voter_id) {
            // Another disk lacks what had moved to the node.
            let placements = self.placement.iter_mut().chain(self.placements.values_mut());
            for next in placements.flat_map(|it| &mut it.shards).filter_map(|it| it.next.as_mut()) {
                next.filled.remove(&node);
            }
        }
        self.members.insert(node, member);
        self.departed.remove(&node);
        if holds_no_more {
            self.unplace_all(node, absent)?;
        } else if has_moved && !planted.has(Bug::RegionChangeKeepsShards) {
            self.unplace_named(node, absent)?;
        }
        Ok(true)
    }

    fn enable_store(&mut self) -> Result<(), ClusterError> {
        if self.members.values().any(|member| member.is_voter && !member.is_eligible()) {
            return Err(ClusterError::GatewayVotes);
        }
        self.store = Some(self.lineage);
        self.rank = self.rank.max(1);
        Ok(())
    }

    /// Returns the place of a node in the order of leaders. Lower ones go first, and unnamed data
    /// nodes share one.
    pub fn preference(&self, node: NodeId) -> usize {
        let Some(member) = self.members.get(&node).filter(|member| member.role == Role::Data) else {
            return LAST_PLACE;
        };
        self.leaders.iter().position(|entry| entry.names(node, member)).unwrap_or(LEADERS_MAX)
    }

    /// Sets the order of leaders.
    fn name_leaders(&mut self, entries: &[LeaderEntry]) -> Result<(), ClusterError> {
        let is_known =
            |entry: &LeaderEntry| self.members.iter().any(|(node, member)| entry.names(*node, member));
        if entries.len() > LEADERS_MAX || !entries.iter().all(is_known) {
            return Err(ClusterError::NoLeaders);
        }
        self.leaders = entries.into();
        Ok(())
    }

    /// Takes note of the data nodes of the previous map that this one has removed.
    pub(super) fn note_departures(&mut self, previous: &ClusterMap, now_ms: u64) {
        for (node, member) in &previous.members {
            if member.role == Role::Data && self.removed.contains_key(node) {
                if self.departed.len() == REMOVED_MAX {
                    self.departed.pop_first();
                }
                self.departed.insert(*node);
                self.removed_ms = now_ms.max(1);
            }
        }
    }

    /// Returns the next map, in which a member is a voter or is not.
    pub(super) fn with_voter(&self, node: NodeId, is_voter: bool) -> ClusterMap {
        let mut next = self.clone();
        next.epoch += 1;
        next.members.get_mut(&node).expect("voters are members").is_voter = is_voter;
        next
    }

    /// Returns the first map after a recovery. `node` is its only voter.
    pub(super) fn recovered(
        &self,
        recoverer: OriginId,
        node: NodeId,
        member: ClusterMember,
        rank: u64,
    ) -> ClusterMap {
        let mut next = self.clone();
        next.epoch += 1;
        next.rank = self.rank.max(rank);
        next.lineage.recoveries += 1;
        next.lineage.recoverer = recoverer;
        next.members.values_mut().for_each(|member| member.is_voter = false);
        let joined = self.members.get(&node).map_or(next.epoch, |known| known.joined);
        // A holder keeps its region until an admission takes it out of its placements.
        let site = self.placements_on(node).next().map_or(&member, |_| &self.members[&node]).site.clone();
        next.members.insert(node, ClusterMember { is_voter: true, joined, site, ..member });
        next.removed.remove(&node);
        next.departed.remove(&node);
        // The lost voters may have decided about other holders. So each copy must prove again that
        // it is complete.
        next.members_since = next.epoch;
        let placed = next
            .placement
            .iter_mut()
            .chain(next.placements.values_mut())
            .flat_map(|placement| &mut placement.shards);
        placed.for_each(|holders| holders.since = next.epoch);
        next
    }

    /// Returns the voters.
    pub fn voters(&self) -> impl Iterator<Item = (NodeId, VoterId)> {
        let voters = self.members.iter().filter(|(_, member)| member.is_voter);
        voters.map(|(node, member)| (*node, member.voter_id))
    }

    /// True if `agrees` holds for a majority of the voters.
    pub(super) fn has_majority(&self, agrees: impl Fn(NodeId, VoterId) -> bool) -> bool {
        let count = self.voters().filter(|(node, voter)| agrees(*node, *voter)).count();
        count * 2 > self.voters().count()
    }

    /// True if a node with the other map must take this one.
    ///
    /// Within a cluster the later map counts. Of two clusters that meet, the one with the higher
    /// rank stays, or the older one if both have rank 0. Two clusters with another equal rank both
    /// stay, because an operator has decided about the members of each.
    ///
    /// A map with a strong store yields only to one that has this store, or replaces it. And no
    /// map brings back a store that a later recovery has given up: its tokens would fall.
    ///
    /// Two clusters that dispute a placement both stay.
    pub fn supersedes(&self, other: &ClusterMap) -> bool {
        let keeps = |store| self.store == Some(store) || self.replaces.contains(&store);
        let is_given_up = self.store.is_some_and(|store| other.replaces.contains(&store))
            && self.lineage.recoveries < other.lineage.recoveries;
        other.store.is_none_or(keeps)
            && !is_given_up
            && self.outranks(other)
            && self.disputed_with(other).is_none()
    }

    /// Like [`ClusterMap::supersedes`], whatever stores the maps have.
    pub(super) fn outranks(&self, other: &ClusterMap) -> bool {
        if self.lineage.cluster() == other.lineage.cluster() {
            return (self.lineage, self.epoch) > (other.lineage, other.epoch);
        }
        self.rank > other.rank || (self.rank, other.rank) == (0, 0) && self.lineage < other.lineage
    }
}
