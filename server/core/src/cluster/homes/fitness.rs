//! The facts that data nodes announce to each other.

use crate::base::codec::DecodeError;
use crate::base::id::NodeId;

/// The fitness of a data node to be a home. The fittest node of a region is its home.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fitness {
    /// The node runs no commands: it is not ready, or it stops.
    #[default]
    Off,
    /// The node lacks writes of another one, and its disk is too full to take them.
    Stuck,
    /// The node has not caught up with the home.
    Behind,
    /// The node has lost most nodes of its region, and has not caught up with them since.
    Minority,
    /// The node is current, but its disk is slow.
    Slow,
    /// The node has caught up, and reaches most nodes of its region.
    Current,
}

/// A data node that is connected to this node, or to a connected data node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReachedNode {
    /// Id of the node.
    pub id: NodeId,
    /// The fitness that it has announced.
    pub fitness: Fitness,
    /// Time of the monotonic clock at which it connected, in milliseconds; `None` if it is not
    /// connected.
    pub since_ms: Option<u64>,
}

impl Fitness {
    /// Returns the fitness that the node would have with a fast disk: how complete its data is.
    pub fn of_data(self) -> Fitness {
        if self == Fitness::Slow { Fitness::Current } else { self }
    }

    /// Decodes a fitness.
    ///
    /// # Errors
    /// The byte stands for none.
    pub fn from_byte(byte: u8) -> Result<Fitness, DecodeError> {
        let all = [
            Fitness::Off,
            Fitness::Stuck,
            Fitness::Behind,
            Fitness::Minority,
            Fitness::Slow,
            Fitness::Current,
        ];
        all.get(usize::from(byte)).copied().ok_or(DecodeError::Tag { what: "fitness", tag: byte })
    }
}
