//! The options of a run.

use crate::faults::ChaosFault;
use crate::sites::Profile;
use std::path::PathBuf;
use std::time::Duration;

/// Time without a fault after each fault.
pub(super) const RECOVERY: Duration = Duration::from_secs(1);

/// The options of a run.
#[derive(Clone, Debug)]
pub struct ChaosOptions {
    /// The seed. It decides the order of the faults, and the regions that they hit.
    pub seed: u64,
    /// The faults.
    pub faults: Vec<ChaosFault>,
    /// Duration of each fault.
    pub hold: Duration,
    /// The command that repeats the run.
    pub command: String,
    /// The size of the cluster and of its load.
    pub profile: Profile,
    /// The program of the nodes.
    pub binary: PathBuf,
    /// The program of etcd, if it takes part.
    pub etcd: Option<PathBuf>,
}

impl ChaosOptions {
    /// Returns the expected duration of the run in seconds.
    pub fn expected_s(&self) -> u64 {
        (self.faults.len() as u64 + 1) * (self.hold + RECOVERY).as_secs() + 15
    }
}
