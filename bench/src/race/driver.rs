//! The processor time of a node's writing thread, which limits the writes of a large machine.

use super::summary::Heat;
use anyhow::{Context as _, Result, bail};
use meridian_harness::Process;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

/// The file that has that time.
pub(crate) struct DriverClock(PathBuf);

impl DriverClock {
    /// Finds the thread. Returns `None` if the system has no such files.
    pub(crate) fn of(node: &Process) -> Result<Option<DriverClock>> {
        let process = PathBuf::from(format!("/proc/{}", node.id()));
        if !process.join("schedstat").exists() {
            return Ok(None);
        }
        for thread in fs::read_dir(process.join("task"))? {
            let thread = thread?.path();
            // A thread may have ended since it was listed.
            if fs::read(thread.join("comm")).is_ok_and(|name| name == b"driver\n") {
                return Ok(Some(DriverClock(thread.join("schedstat"))));
            }
        }
        bail!("the node has no thread `driver`")
    }

    /// Runs work that returns its number of writes. Returns the writes for each second of the
    /// thread's time.
    pub(crate) fn measure(&self, work: impl FnOnce() -> Result<u64>) -> Result<Heat> {
        let before = self.read()?;
        let writes = work()?;
        Ok(Heat::of_rate(writes as f64 / (self.read()? - before).as_secs_f64()))
    }

    fn read(&self) -> Result<Duration> {
        let text = fs::read_to_string(&self.0)?;
        let nanoseconds = text.split(' ').next().and_then(|number| number.parse().ok());
        nanoseconds.map(Duration::from_nanos).with_context(|| format!("cannot parse {}", self.0.display()))
    }
}
