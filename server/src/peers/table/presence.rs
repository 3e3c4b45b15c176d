//! The state that a data node tells its peers so that all choose the same homes for Redis commands.

use meridian_core::base::codec::{self, DecodeError, Encode, Reader};
use meridian_core::base::id::NodeId;
use meridian_core::cluster::homes::{Fitness, ReachedNode};
use tokio::sync::{Notify, watch};

/// The announcement of a data node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::peers) struct Presence {
    pub(in crate::peers) fitness: Fitness,
    /// True while the node has started and is not ready. It may answer with old data.
    pub(in crate::peers) is_catching_up: bool,
    /// The connected data nodes, with the fitness that each has announced.
    pub(in crate::peers) neighbours: Vec<(NodeId, Fitness)>,
}

/// The knowledge on which a node acts, once it runs no job that it began with older knowledge.
#[derive(Clone, Debug)]
pub struct Settlement {
    /// The fitness of this node.
    pub fitness: Fitness,
    /// The other data nodes.
    pub reached: Vec<ReachedNode>,
    /// True if the jobs that it sent to other nodes with older knowledge have ended too.
    pub has_no_old_calls: bool,
}

/// The signals between the peers' thread and the choice of homes.
#[derive(Default)]
pub(in crate::peers) struct HomeSignals {
    pub(in crate::peers) own: watch::Sender<Presence>,
    /// The settlement; `None` while older jobs run.
    pub(in crate::peers) settlement: watch::Sender<Option<Settlement>>,
    /// Notified when the choice of homes may be outdated.
    pub(in crate::peers) news: Notify,
}

impl Settlement {
    /// True if the node acts on this fitness of another one. A node that is off also waits for the
    /// jobs that are on their way to it.
    pub(in crate::peers) fn knows(&self, node: NodeId, fitness: Fitness) -> bool {
        self.reached.iter().any(|reached| reached.id == node && reached.fitness == fitness)
            && (fitness != Fitness::Off || self.has_no_old_calls)
    }
}

impl Encode for Presence {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend([self.fitness as u8, self.is_catching_up.into()]);
        codec::put_varint(out, self.neighbours.len() as u64);
        for (node, fitness) in &self.neighbours {
            out.extend(node.0.to_be_bytes());
            out.push(*fitness as u8);
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (fitness, is_catching_up) = (Fitness::from_byte(input.u8()?)?, input.flag()?);
        let mut presence = Presence { fitness, is_catching_up, neighbours: Vec::new() };
        for _ in 0..input.count(size_of::<NodeId>() + 1)? {
            let node = NodeId(u128::from_be_bytes(input.array()?));
            presence.neighbours.push((node, Fitness::from_byte(input.u8()?)?));
        }
        Ok(presence)
    }
}
