//! Nodes that serve the Redis protocol.

use meridian_harness::NodeProcess;
use meridian_harness::resp::Connection;

/// Calls [`NodeProcess::redis_client`].
pub fn connect(node: &NodeProcess) -> Connection {
    node.redis_client()
}
