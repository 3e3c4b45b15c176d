//! The member list: all nodes of the cluster and their addresses. Peers exchange their lists, and
//! each node stores its list in its data directory.
//!
//! Only a member itself changes its entry, and raises the entry's version with each change. The
//! higher version wins. So two nodes that have received the same entries have the same list. The
//! list says where nodes are, also removed ones: they hand over what only they have. Which nodes
//! are members is decided by the coordinator.

use crate::identity::Cluster;
use crdts::{CvRDT as _, LWWReg};
use meridian_api::cluster::Role;
use meridian_core::base::id::NodeId;
use meridian_core::node;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use uuid::Uuid;

/// Maximum number of members. At the limit a further one replaces a departed gateway or a removed
/// node, or is ignored.
pub(super) const MEMBERS_MAX: usize = 128;
/// Maximum bytes of a name, region or address. A member with a longer one is ignored.
const TEXT_BYTES_MAX: usize = 255;

/// A member's entry, which the member makes itself.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Member {
    /// Name of the node.
    pub name: String,
    /// Id of the node: UUIDv5 of the cluster's id and the node's name.
    pub id: Uuid,
    /// Region of the node.
    pub region: String,
    /// Role of the node.
    pub role: Role,
    /// Address for peers: host and port.
    pub address: String,
    /// Version of the entry. The higher one wins.
    pub version: u64,
}

impl Member {
    /// Returns the node's id.
    pub fn node(&self) -> NodeId {
        NodeId(self.id.as_u128())
    }

    /// Returns the role for core.
    pub fn core_role(&self) -> node::Role {
        core_role(self.role)
    }

    /// Merges another entry of the same member. `is_own` is true if that member is this node.
    fn merge(&mut self, received: &Member, is_own: bool) {
        let mut register = self.register();
        let is_conflict = register.validate_merge(&received.register()).is_err();
        if is_conflict {
            tracing::warn!(known = ?self, ?received, "a member has two entries with one version: check that no two nodes have its name");
        }
        register.merge(received.register());
        if !is_own {
            *self = register.val.clone();
        } else if is_conflict || register.marker > self.version {
            // The peer has an entry from before this node's disk was wiped. The current one must
            // win.
            self.version = register.marker.saturating_add(1);
        }
    }

    /// Returns the entry as a last-writer-wins register.
    fn register(&self) -> LWWReg<&Member, u64> {
        LWWReg { val: self, marker: self.version }
    }

    /// Returns true if the id matches the name, and the other fields are valid.
    pub(super) fn is_valid(&self, cluster: &Cluster) -> bool {
        let texts = [&self.name, &self.region, &self.address];
        texts.iter().all(|text| (1..=TEXT_BYTES_MAX).contains(&text.len()))
            && self.address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok())
            && cluster.node_id(&self.name) == self.node()
    }
}

/// Converts a role for core.
pub fn core_role(role: Role) -> node::Role {
    match role {
        Role::Data => node::Role::Data,
        Role::Gateway => node::Role::Gateway,
    }
}

/// All known members, including this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Members {
    own: NodeId,
    /// Members, sorted by name.
    all: Vec<Member>,
}

impl Members {
    /// Creates the list from the stored one and this node's current entry.
    pub(super) fn new(stored: Vec<Member>, own: Member) -> Members {
        let mut members = Members { own: own.node(), all: stored };
        match members.all.iter_mut().find(|member| member.id == own.id) {
            Some(found) if *found == (Member { version: found.version, ..own.clone() }) => {}
            Some(found) => {
                *found = Member { version: own.version.max(found.version.saturating_add(1)), ..own }
            }
            None => members.all.push(own),
        }
        members.sort();
        members
    }

    /// Merges the entries that a peer sent. `is_removed` is true for nodes that were removed from
    /// the cluster. Returns true if the list has changed.
    pub(super) fn merge(
        &mut self,
        received: &[Member],
        cluster: &Cluster,
        is_removed: impl Fn(NodeId) -> bool,
    ) -> bool {
        let before = self.all.clone();
        let own = self.own().id;
        for member in received.iter().filter(|member| member.is_valid(cluster)) {
            let has_room = self.all.len() < MEMBERS_MAX;
            match self.all.iter_mut().find(|known| known.id == member.id) {
                Some(known) => known.merge(member, member.id == own),
                None if has_room => self.all.push(member.clone()),
                None if is_removed(member.node()) => {}
                None => {
                    let is_free = |known: &&mut Member| known.id != own && is_removed(known.node());
                    self.all.iter_mut().find(is_free).into_iter().for_each(|known| *known = member.clone());
                }
            }
        }
        self.sort();
        self.all != before
    }

    /// Forgets as many departed gateways as the received entries need room, the oldest first.
    pub(super) fn make_room(&mut self, received: &[Member], departed: &BTreeSet<NodeId>) {
        let new = received.iter().filter(|member| self.get(member.node()).is_none()).count();
        let is_free = |known: &&Member| {
            departed.contains(&known.node()) && received.iter().all(|member| member.id != known.id)
        };
        let mut free: Vec<(u64, Uuid)> =
            self.others().filter(is_free).map(|known| (known.version, known.id)).collect();
        free.sort_unstable();
        free.truncate((self.all.len() + new).saturating_sub(MEMBERS_MAX));
        self.all.retain(|known| !free.contains(&(known.version, known.id)));
    }

    fn sort(&mut self) {
        self.all.sort_by(|a, b| a.name.cmp(&b.name));
    }

    pub(super) fn all(&self) -> &[Member] {
        &self.all
    }

    pub(super) fn own(&self) -> &Member {
        self.get(self.own).expect("a node is among its members")
    }

    pub(super) fn get(&self, node: NodeId) -> Option<&Member> {
        self.all.iter().find(|member| member.node() == node)
    }

    pub(super) fn others(&self) -> impl Iterator<Item = &Member> {
        self.all.iter().filter(|member| member.node() != self.own)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster() -> Cluster {
        Cluster { id: Uuid::from_u128(5), secret: [1; 32] }
    }

    fn member(name: &str, address: &str, version: u64) -> Member {
        let id = Uuid::from_u128(cluster().node_id(name).0);
        let region = "eu".into();
        Member { name: name.into(), id, region, role: Role::Data, address: address.into(), version }
    }

    #[test]
    fn the_higher_version_wins_in_any_order() {
        let entries = [member("n2", "a:1", 3), member("n2", "b:1", 4), member("n3", "c:1", 1)];
        let merge = |order: [usize; 3]| {
            let mut members = Members::new(Vec::new(), member("n1", "x:1", 1));
            for index in order {
                members.merge(&entries[index..=index], &cluster(), |_| false);
            }
            members
        };
        assert_eq!(merge([0, 1, 2]), merge([2, 1, 0]));
        assert_eq!(merge([1, 0, 2]).get(entries[0].node()).unwrap().address, "b:1");
    }

    #[test]
    fn a_nodes_own_entry_wins_over_an_older_one_that_peers_have() {
        let mut wiped = Members::new(Vec::new(), member("n1", "new:1", 2));
        assert!(wiped.merge(&[member("n1", "old:1", 9)], &cluster(), |_| false));
        assert_eq!((wiped.own().address.as_str(), wiped.own().version), ("new:1", 10));
        let moved = Members::new(wiped.all().to_vec(), member("n1", "third:1", 3));
        assert_eq!((moved.own().address.as_str(), moved.own().version), ("third:1", 11));
        let stayed = Members::new(wiped.all().to_vec(), member("n1", "new:1", 99));
        assert_eq!(stayed.own().version, 10);
    }

    #[test]
    fn a_node_can_change_its_entry_at_the_highest_version() {
        let mut members = Members::new(Vec::new(), member("n1", "old:1", 1));
        members.merge(&[member("n1", "old:1", u64::MAX)], &cluster(), |_| false);
        let moved = Members::new(members.all().to_vec(), member("n1", "new:1", 2));
        assert_eq!((moved.own().address.as_str(), moved.own().version), ("new:1", u64::MAX));
    }

    #[test]
    fn a_member_settles_two_entries_with_one_version() {
        let mut wiped = Members::new(Vec::new(), member("n1", "new:1", 5));
        let mut peer = Members::new(vec![member("n1", "old:1", 5)], member("n2", "x:1", 1));
        assert!(!peer.merge(wiped.all(), &cluster(), |_| false));
        assert!(wiped.merge(peer.all(), &cluster(), |_| false));
        assert!(peer.merge(wiped.all(), &cluster(), |_| false));
        assert_eq!(peer.all()[0], member("n1", "new:1", 6));
        assert!(!wiped.merge(peer.all(), &cluster(), |_| false));
    }

    #[test]
    fn the_oldest_departed_gateways_make_room() {
        let mut members = Members::new(vec![member("n2", "a:1", 0)], member("n1", "x:1", 0));
        let mut departed = BTreeSet::new();
        for number in 1..=200 {
            let new = [member(&format!("g{number}"), "a:1", number)];
            members.make_room(&new, &departed);
            assert!(members.merge(&new, &cluster(), |_| false));
            departed.insert(new[0].node());
        }
        let is_known = |name| members.get(cluster().node_id(name)).is_some();
        assert_eq!(["n1", "n2", "g74", "g75", "g200"].map(is_known), [true, true, false, true, true]);
    }

    #[test]
    fn invalid_members_are_ignored() {
        let mut members = Members::new(Vec::new(), member("n1", "x:1", 1));
        let mut forged = member("n2", "a:1", 1);
        forged.name = "n3".into();
        let no_port = member("n2", "a", 1);
        let long = member(&"n".repeat(TEXT_BYTES_MAX + 1), "a:1", 1);
        assert!(!members.merge(&[forged, no_port, long], &cluster(), |_| false));
        let many: Vec<Member> = (2..500).map(|n| member(&format!("n{n}"), "a:1", 1)).collect();
        assert!(members.merge(&many, &cluster(), |_| false));
        assert_eq!(members.all().len(), MEMBERS_MAX);
        let new = [member("new", "a:1", 1)];
        assert!(!members.merge(&new, &cluster(), |_| false), "no member gives way");
        let is_removed = |node| node == many[0].node();
        assert!(members.merge(&new, &cluster(), is_removed), "a removed node does");
        assert!(members.get(new[0].node()).is_some() && !members.merge(&many, &cluster(), is_removed));
    }
}
