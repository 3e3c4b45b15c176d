//! The order of leaders that an operator has named, and the place of each member in it.

use super::encoding;
use super::map::{ClusterError, ClusterMap};
use super::member::{ClusterMember, Role};
use crate::codec::{self, DecodeError, Encode, Reader};
use crate::id::NodeId;
use alloc::string::String;
use alloc::vec::Vec;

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

impl ClusterMap {
    /// Returns the place of a node in the order of leaders. Lower ones go first, and unnamed data
    /// nodes share one.
    pub fn preference(&self, node: NodeId) -> usize {
        let Some(member) = self.members.get(&node).filter(|member| member.role == Role::Data) else {
            return LAST_PLACE;
        };
        self.leaders.iter().position(|entry| entry.names(node, member)).unwrap_or(LEADERS_MAX)
    }

    /// Sets the order of leaders.
    pub(super) fn name_leaders(&mut self, entries: &[LeaderEntry]) -> Result<(), ClusterError> {
        let is_known =
            |entry: &LeaderEntry| self.members.iter().any(|(node, member)| entry.names(*node, member));
        if entries.len() > LEADERS_MAX || !entries.iter().all(is_known) {
            return Err(ClusterError::NoLeaders);
        }
        self.leaders = entries.into();
        Ok(())
    }

    /// Takes a node that is no data node any more out of the order.
    pub(super) fn unname(&mut self, node: NodeId) {
        self.leaders.retain(|entry| *entry != LeaderEntry::Node(node));
    }
}

impl Encode for LeaderEntry {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(u8::from(matches!(self, LeaderEntry::Region(_))));
        match self {
            LeaderEntry::Node(node) => encoding::put_node(out, *node),
            LeaderEntry::Region(region) => codec::put_bytes(out, region.as_bytes()),
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        if encoding::flag(input, "leader")? {
            encoding::site_name(input).map(LeaderEntry::Region)
        } else {
            encoding::node(input).map(LeaderEntry::Node)
        }
    }
}

/// Reads an order of leaders.
pub(super) fn entries(input: &mut Reader<'_>) -> Result<Vec<LeaderEntry>, DecodeError> {
    let count = input.count(2)?;
    if count > LEADERS_MAX {
        return Err(DecodeError::Invalid("leaders: too many"));
    }
    (0..count).map(|_| LeaderEntry::decode(input)).collect()
}
