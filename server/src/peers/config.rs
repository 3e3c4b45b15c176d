//! The configuration of the connections to peers.

use super::quic::congestion::CongestionControl;
use super::table::call::CallStream;
use crate::identity::Bundle;
use meridian_api::cluster::Role;
use meridian_core::base::id::OriginId;
use meridian_core::base::name::ShardCount;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};

/// The configuration of this node among its peers.
pub struct PeerConfig {
    /// Identity of the node. Its certificates may change.
    pub bundle: watch::Receiver<Arc<Bundle>>,
    /// Region of the node.
    pub region: String,
    /// Role of the node.
    pub role: Role,
    /// True if the node offers to pass Redis commands on between two data nodes whose link is cut.
    /// Ordinary gateways do not: a home that only they reach should lose its role.
    pub passes_on: bool,
    /// Address for peers: host and port.
    pub advertise: String,
    /// Addresses of nodes to join: host and port.
    pub join: Vec<String>,
    /// Number of shards.
    pub shards: ShardCount,
    /// Origin of this run.
    pub run: OriginId,
    /// True if links can be cut.
    pub faults: bool,
    /// A directory that takes the place of the name servers, in tests.
    pub fault_names: Option<PathBuf>,
    /// Congestion control for sending.
    pub congestion_control: CongestionControl,
    /// True if messages to other regions are compressed.
    pub compresses: bool,
    /// Maximum bytes of a value, which peers can ask for.
    pub value_bytes_max: usize,
    /// True if the node lost data with a damaged database, and has not recovered it yet. Until then
    /// its peers must not copy from it.
    pub is_incomplete: bool,
    /// Receives the calls that peers forward.
    pub calls: mpsc::UnboundedSender<CallStream>,
}
