//! The line with which a node tells which writes a part of a backup has. It stands before the
//! other lines, and is neither counted among them nor saved with them.

use meridian_core::causal::version_vector::VersionVector;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Not;

/// The header of a request that asks for the line. Earlier releases ignore it, but refuse
/// unknown parameters and unknown headers that begin with `Meridian-`.
pub const PREFER: &str = "prefer";
/// The value of [`PREFER`].
pub const PREFER_VECTOR: &str = "vector";

/// The state of the snapshot from which a part was read.
#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "BackupVector"))]
pub struct PartVector {
    /// The last sequence of each origin.
    // It needs no anchors, which only a replica could look up.
    vector: BTreeMap<u64, u64>,
    /// The value of `since` that asks for the changes after this snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<String>,
    /// True if the part has only the keys that have changed.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub changes: bool,
}

impl PartVector {
    /// Returns the state of a whole part without a position.
    pub fn of(vector: &VersionVector) -> PartVector {
        PartVector {
            vector: vector.iter().map(|dot| (dot.origin.0, dot.seq)).collect(),
            ..PartVector::default()
        }
    }

    /// Returns the line.
    pub fn line(&self) -> Vec<u8> {
        (serde_json::to_string(self).expect("it is plain data") + "\n").into()
    }

    /// Takes the position of a later snapshot, and adds its writes.
    pub fn follow(&mut self, later: PartVector) {
        for (origin, seq) in later.vector {
            let own = self.vector.entry(origin).or_default();
            *own = seq.max(*own);
        }
        self.position = later.position;
    }

    /// True if some lines begin with a vector.
    pub fn begins(lines: &[u8]) -> bool {
        lines.starts_with(br#"{"vector":"#)
    }

    /// True if this part has every write that the other one has.
    pub fn includes(&self, other: &PartVector) -> bool {
        other.vector.iter().all(|(origin, seq)| self.vector.get(origin).is_some_and(|own| own >= seq))
    }
}
