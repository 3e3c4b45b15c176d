//! The levels at which requests and purges wait for the holders of a shard.

/// The number of holders that a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// More than half of the holders.
    Quorum,
    /// All holders.
    All,
    /// More than half of the holders in the region of the node that waits.
    RegionQuorum,
}

impl Level {
    /// Returns the name of the level in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Level::Quorum => "quorum",
            Level::All => "all",
            Level::RegionQuorum => "region_quorum",
        }
    }

    /// Returns how many of the holders that the level counts are needed.
    pub fn of(self, holders: usize) -> usize {
        match self {
            Level::Quorum | Level::RegionQuorum => holders / 2 + 1,
            Level::All => holders.max(1),
        }
    }
}
