//! Identifiers: a newtype for every number that names something.

use core::fmt;

/// A member of the cluster, derived from the cluster's id and the node's name. It stays the same
/// after a restart.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u128);

/// One run of one node: 16 bits of the node's id, and 48 random bits that are new at every start.
///
/// Therefore no dot is issued twice, even after a lost log tail, a wiped disk, a restored backup or
/// a cloned image.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OriginId(pub u64);

/// A fixed slice of the hashed key space: the unit of placement, causality and repair.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShardId(pub u16);

/// The number that pairs a request with its reply. The shell chooses it and core returns it
/// unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// The number of a delta among those of one origin in one shard. It starts at 1 and has no gaps.
pub type Seq = u64;

/// Maximum sequence that is decoded. So sums over all origins of a version vector cannot overflow.
/// No node makes as many deltas: at a million a second it takes 285 years.
pub const SEQ_MAX: Seq = 1 << 53;

/// The unique name of one delta: the `seq`-th delta that `origin` made in a shard.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Dot {
    /// The run that made the delta.
    pub origin: OriginId,
    /// The number of the delta within that run and shard, starting at 1.
    pub seq: Seq,
}

impl Dot {
    /// Names the `seq`-th delta of `origin`.
    pub fn new(origin: OriginId, seq: Seq) -> Self {
        Dot { origin, seq }
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n:{:x}", self.0)
    }
}

impl fmt::Debug for OriginId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

impl fmt::Display for OriginId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "shard {}", self.0)
    }
}

impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Debug for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}.{}", self.origin, self.seq)
    }
}
