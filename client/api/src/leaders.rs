//! The answer of `/v1/cluster/leaders`.

use serde::{Deserialize, Serialize};

/// The path that shows and sets the order of leaders.
pub const LEADERS: &str = "/v1/cluster/leaders";
/// The order in which the cluster chooses its leader by itself.
pub const AUTO: &str = "auto";
/// The beginning of an entry that stands for the data nodes of a region.
pub const REGION: &str = "region=";

/// The order of leaders, and the voters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Leaders {
    /// The entries, like `n1` or `region=us`. Empty if the cluster chooses by itself.
    pub order: Vec<String>,
    /// The name of the leader, if one answers.
    pub leader: Option<String>,
    /// For each entry before the leader, a sentence that says why it does not lead.
    pub passed_over: Vec<String>,
    /// The names of the voters.
    pub voters: Vec<String>,
    /// The names of the witnesses.
    pub witnesses: Vec<String>,
    /// The regions of which any one may fail: the others have a majority of the voters.
    pub regions_that_may_fail: Vec<String>,
}
