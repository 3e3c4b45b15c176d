//! HyperLogLogs.

use super::handle::handle;
use super::set::strings;
use crate::call::{Call, json};
use serde_json::json;

handle! {
    /// An estimate of the number of distinct members, with a standard error of 0.81 %. It keeps no
    /// member, and counts those of all nodes.
    Distinct: "distinct", u64, json
}

impl Distinct {
    /// Adds up to 1,000 members, and returns the new estimate.
    pub fn add<M: Into<String>>(&self, members: impl IntoIterator<Item = M>) -> Call<u64> {
        self.0.post(&json!({"op": "add", "members": strings(members)}), true)
    }
}
