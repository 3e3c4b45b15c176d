//! The origins of a node's runs.

use meridian_core::base::id::{NodeId, OriginId};
use ring::rand::{SecureRandom, SystemRandom};

/// Draws an origin for this run of the node: 16 bits of the node's id, so that others can tell who
/// has made a delta, and 48 random bits.
///
/// # Errors
/// The operating system has no random bytes.
pub fn draw_origin(node: NodeId) -> anyhow::Result<OriginId> {
    let mut bytes = [0; 8];
    SystemRandom::new()
        .fill(&mut bytes[2..])
        .map_err(|_| anyhow::anyhow!("cannot get random bytes from the system"))?;
    bytes[..2].copy_from_slice(&node.0.to_be_bytes()[..2]);
    Ok(OriginId(u64::from_be_bytes(bytes)))
}

/// True if an origin may be a run of this node. One in 65,536 other nodes matches too.
pub fn may_be_run_of(origin: OriginId, node: NodeId) -> bool {
    origin.0 >> 48 == (node.0 >> 112) as u64
}
