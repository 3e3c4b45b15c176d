//! The facts that a node reports about itself.

use crate::base::id::NodeId;
use crate::base::placement_name::PlacementName;
use alloc::collections::BTreeMap;

/// The state of a node, as the node itself sees it. The default of a field is no problem, and
/// stands in for a fact that a node does not report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeHealth {
    /// The links to the other data nodes of its cluster map.
    pub links: BTreeMap<NodeId, LinkHealth>,
    /// The nodes for which it has had more data than the network delivers, for some seconds, each
    /// with the bytes that arrive in a second.
    pub full_links: BTreeMap<NodeId, u64>,
    /// Its place in the cluster.
    pub standing: Option<Standing>,
    /// True if it is the coordinator.
    pub is_coordinator: bool,
    /// The coordinator that it hears.
    pub coordinator: Option<NodeId>,
    /// True while it refuses requests for keys.
    pub is_refusing: bool,
    /// True while its disk is nearly full.
    pub is_disk_full: bool,
    /// True if one of its certificates has expired.
    pub is_certificate_expired: bool,
    /// Time for which a write or a sync has waited for the disk, in milliseconds.
    pub disk_wait_ms: u64,
    /// Number of shards that are damaged and out of service.
    pub damaged_shards: usize,
    /// Number of shards whose last copy was on a disk that it does not have any more.
    pub lost_shards: usize,
}

/// The state of a node in relation to a data node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkHealth {
    /// True if the two are connected.
    pub is_connected: bool,
    /// Age of the oldest write of the other node that this one may lack, in milliseconds; `None` if
    /// it is unknown.
    pub behind_ms: Option<u64>,
    /// Lead of the other node's clock, in milliseconds; `None` if the clocks agree.
    pub clock_ahead_ms: Option<i64>,
}

/// The place of a node in its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// The [`map_hash`](super::map_hash) of its cluster map.
    pub map_hash: u64,
    /// True if that map lists the node with its present disk, and a holder of a placement in its
    /// present region.
    pub is_admitted: bool,
    /// Number of shards that the map places on the node, and that its disk never had completely.
    pub incomplete_shards: usize,
    /// True if strong keys are enabled, and the node's copy of them is not current.
    pub lacks_strong_keys: bool,
    /// A placement of which the node has data, and that its map lacks.
    pub lost_placement: Option<PlacementName>,
    /// A placement that has other regions in the cluster of a connected peer.
    pub disputed: Option<PlacementName>,
}
