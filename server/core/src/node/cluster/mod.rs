//! The node's side of the coordinator: the map names the members.

pub(super) mod members;
pub(super) mod membership;
pub(super) mod region;
pub(super) mod residence;
pub(super) mod strong;
pub(super) mod moves;
pub(super) mod standing;
pub(super) mod readiness;
pub(super) mod cluster_time;
pub(super) mod version;

use super::{Members, Node, Output, Step};
use crate::base::id::NodeId;
use crate::cluster::coordinator::{ClusterMap, Coordinator, Obstacle};
use crate::message::Message;
use crate::store::storage::StorageError;
use alloc::boxed::Box;
use alloc::vec::Vec;

impl Node {
    /// Returns the newest cluster map; `None` if the shell names the members.
    pub fn map(&self) -> Option<&ClusterMap> {
        self.membership.map()
    }

    /// Returns the leader of the coordinator, if this node is a voter and has heard it.
    pub fn leader(&self) -> Option<NodeId> {
        self.membership.coordinator().and_then(Coordinator::leader)
    }

    /// Returns the connected peers in other clusters that do not become one with this cluster,
    /// because operators have changed the members of both. A recovery on one side decides.
    pub fn rivals(&self) -> impl Iterator<Item = NodeId> {
        self.membership.coordinator().into_iter().flat_map(Coordinator::rivals)
    }

    /// True once this run has come to a cluster that lists this data node with another disk. The
    /// shell must record that before it writes the turn's batch, and refuse clients until a
    /// [bootstrap](crate::cluster::bootstrap) has ended.
    pub fn has_lost_disk(&self) -> bool {
        self.membership.coordinator().is_some_and(Coordinator::has_lost_disk)
    }

    /// Returns the term in which this node leads the coordinator, if it does.
    pub fn leads(&self) -> Option<u64> {
        self.membership.coordinator().and_then(Coordinator::leads)
    }

    /// Returns for each entry in the order of leaders that comes before this node why it does not
    /// lead; `None` if it is about to. Empty unless this node leads.
    pub fn obstacles(&self) -> Vec<Option<Obstacle>> {
        self.membership
            .coordinator()
            .map(|coordinator| coordinator.obstacles(self.stepped_ms))
            .unwrap_or_default()
    }

    /// False if this node was removed from its cluster. It then keeps its data and hands it over,
    /// but its shell must refuse clients. A node that waits for its admission counts as a member,
    /// because no request waits for the coordinator.
    pub fn is_member(&self) -> bool {
        self.membership.is_member()
    }

    /// True if this node is or was removed, or comes from another cluster, and lacks something that
    /// the cluster has acknowledged meanwhile. Its shell should pass requests of clients on.
    pub fn is_returning(&self) -> bool {
        self.membership.coordinator().is_some_and(Coordinator::is_returning)
    }

    /// Runs an action of the coordinator, if the node has one. A new map counts at once: a later
    /// input of this turn may ask who holds a shard.
    pub(crate) fn coordinate(&mut self, act: impl FnOnce(&mut Coordinator)) {
        let before = self.membership.map_version();
        let Some(coordinator) = self.membership.coordinator_mut() else { return };
        act(coordinator);
        if self.membership.map_version() != before {
            self.use_map();
        }
    }

    /// Tells all parts that a peer has connected.
    pub(super) fn connect(&mut self, step: Step<'_>, peer: NodeId) -> Result<(), StorageError> {
        self.end_repairs_with(step, peer)?;
        self.coordinate(|coordinator| coordinator.peer_up(peer));
        self.tell_strong(step, |strong, step| strong.set_connected(step, peer, true))?;
        self.versions.peer_up(peer);
        self.homes.peer_up();
        self.end_purges_with(peer);
        self.channels.forget(peer);
        self.peer_up(step.now, peer);
        Ok(())
    }

    /// Tells all parts that a peer has disconnected.
    pub(super) fn disconnect(&mut self, step: Step<'_>, peer: NodeId) -> Result<(), StorageError> {
        self.coordinate(|coordinator| coordinator.peer_down(peer));
        self.tell_strong(step, |strong, step| strong.set_connected(step, peer, false))?;
        self.membership.set_connected(peer, false, self.cluster_time(step.now));
        self.pulls.down(peer);
        self.channels.forget(peer);
        self.versions.peer_down(peer);
        self.end_repairs_with(step, peer)
    }

    /// Takes the other members from the map.
    pub(crate) fn use_map(&mut self) {
        let Some((map, own)) = self.map().zip(self.config.coordinator.as_ref()) else { return };
        let members = Members::of(map, own.node, &own.site.region);
        self.set_members(members);
        if self.has_lost_disk() && self.readiness.lose_disk() {
            // The bootstrap fills these copies like the ordinary ones, without all data nodes.
            let placed = self.shards.ids().filter(|shard| shard.placement().is_some());
            self.coordinate(|coordinator| placed.for_each(|shard| coordinator.end_new_copy(shard)));
        }
    }

    /// Adds what the coordinator has decided to the turn.
    pub(crate) fn end_coordination(&mut self) {
        let Some(coordinator) = self.membership.coordinator_mut() else { return };
        let effects = coordinator.end_turn(&mut self.turn.batch);
        let outputs = &mut self.turn.outputs;
        if effects.has_new_map {
            outputs.push(Output::Map(coordinator.map().clone().into()));
        }
        let answers = effects.answers.into_iter().map(|(id, answer)| Output::Commanded { id, answer });
        outputs.extend(answers);
        let send = |(to, message)| Output::Send { to, message: Message::Coordinator(Box::new(message)) };
        outputs.extend(effects.messages.into_iter().map(send));
    }
}
