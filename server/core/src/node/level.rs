//! The levels at which requests and purges wait for the holders of a shard.

/// The number of holders that a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// More than half of the holders.
    Quorum,
    /// All holders.
    All,
}

impl Level {
    /// Returns how many of the holders are needed.
    pub fn of(self, holders: usize) -> usize {
        match self {
            Level::Quorum => holders / 2 + 1,
            Level::All => holders,
        }
    }
}
