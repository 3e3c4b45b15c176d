//! The order of leaders that an operator has named.

use super::member::{ClusterMember, Role};
use crate::base::id::NodeId;
use alloc::string::String;

/// Maximum number of entries in an order of leaders.
pub const LEADERS_MAX: usize = 5;
/// The place of witnesses and gateways: after the entries, and after the unnamed data nodes.
pub(super) const LAST_PLACE: usize = LEADERS_MAX + 1;

/// An entry in the order of leaders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaderEntry {
    /// A data node.
    Node(NodeId),
    /// Any data node of a region.
    Region(String),
}

impl LeaderEntry {
    /// True if the entry stands for a member.
    pub fn names(&self, node: NodeId, member: &ClusterMember) -> bool {
        let is_meant = match self {
            LeaderEntry::Node(named) => *named == node,
            LeaderEntry::Region(region) => *region == member.site.region,
        };
        is_meant && member.role == Role::Data
    }
}
