//! Keeps the member list in step with the peers and with the cluster map.
//!
//! A gateway that is neither in the map nor connected has *departed*. It is not shown, dialled or
//! passed on. Its entry stays until another member needs the room, so commands still know its name.

use super::link;
use crate::peers::members::Member;
use crate::peers::table::PeerTable;
use crate::peers::table::state::PeersState;
use meridian_api::cluster::Role;
use meridian_core::base::id::NodeId;
use std::collections::BTreeSet;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

impl PeersState {
    /// Returns the gateways that have departed.
    pub(in crate::peers) fn departed(&self, table: &PeerTable) -> BTreeSet<NodeId> {
        let membership = self.node.membership();
        let Some(map) = membership.map() else {
            return BTreeSet::new();
        };
        let is_in_map = |node: &NodeId| map.members.contains_key(node) || map.removed.contains_key(node);
        let gateways = table.members.others().filter(|member| member.role == Role::Gateway).map(Member::node);
        gateways.filter(|node| !is_in_map(node) && table.connection(*node).is_none()).collect()
    }

    /// Returns the entries that peers get.
    pub(super) fn shared_members(&self, table: &PeerTable) -> Vec<Member> {
        let departed = self.departed(table);
        table.members.all().iter().filter(|member| !departed.contains(&member.node())).cloned().collect()
    }

    /// Merges members that a peer sent into the member list. If the list changes, has it stored,
    /// and sends it to all peers.
    pub(super) fn merge_members(&self, table: &mut PeerTable, received: &[Member]) {
        let (departed, before) = (self.departed(table), self.shared_members(table));
        let is_removed = |node| self.node.membership().is_removed(node);
        table.members.make_room(received, &departed);
        if !table.members.merge(received, &self.handshake.cluster, is_removed) {
            return;
        }
        self.has_new_members.notify_one();
        let members = self.shared_members(table);
        if members != before {
            tracing::info!(members = members.len(), "the member list has changed");
            for connection in table.connections() {
                tokio::spawn(link::send_members(connection, members.clone()));
            }
        }
    }

    /// Stores the member list after each change, until the node has `stopped` and the last change
    /// is stored.
    pub(in crate::peers) async fn store_members(&self, mut stopped: watch::Receiver<bool>) {
        loop {
            tokio::select! {
                biased;
                () = self.has_new_members.notified() => {}
                _ = stopped.wait_for(|stop| *stop) => return,
            }
            let (data_dir, members) = (self.data_dir.clone(), self.table().members.all().to_vec());
            // If this thread waited for the disk, peers would take its silence for a failure.
            let stored = spawn_blocking(move || data_dir.keep_members(&members)).await;
            if let Err(error) = stored.expect("writing a file does not panic") {
                tracing::error!(%error, "cannot write the member list");
            }
        }
    }
}
