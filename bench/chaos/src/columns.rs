//! The columns of the table: the consistency levels, and etcd for comparison.

use serde::{Deserialize, Serialize};

/// A consistency level, or etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Column {
    /// The level `local`.
    Local,
    /// The level `local` with a session token.
    Session,
    /// The level `region_quorum`.
    RegionQuorum,
    /// The level `quorum`.
    Quorum,
    /// The level `all`.
    All,
    /// Strong keys.
    Strong,
    /// etcd, with linearizable reads.
    Etcd,
}

impl Column {
    /// All columns, from the weakest promise to the strongest.
    pub const ALL: [Column; 7] = [
        Column::Local,
        Column::Session,
        Column::RegionQuorum,
        Column::Quorum,
        Column::All,
        Column::Strong,
        Column::Etcd,
    ];

    /// Returns the name, as in `results.json`.
    pub fn name(self) -> &'static str {
        match self {
            Column::Local => "local",
            Column::Session => "session",
            Column::RegionQuorum => "region_quorum",
            Column::Quorum => "quorum",
            Column::All => "all",
            Column::Strong => "strong",
            Column::Etcd => "etcd",
        }
    }

    /// Returns true if a request needs no other region.
    pub fn stays_in_region(self) -> bool {
        matches!(self, Column::Local | Column::Session | Column::RegionQuorum)
    }

    /// Returns true if an acknowledged write may be on one disk only.
    pub fn needs_one_disk(self, nodes_per_region: usize) -> bool {
        self.stays_in_region() && (self != Column::RegionQuorum || nodes_per_region == 1)
    }
}
