//! Waits for a state of a node, which need not listen yet.

use super::{NodeProcess, members};
use crate::wait::{eventually, wait_until};
use anyhow::{Result, ensure};
use serde_json::Value as Json;

impl NodeProcess {
    /// Waits until the node says that the cluster is healthy.
    ///
    /// # Errors
    /// After [`PATIENCE`](crate::PATIENCE), with the last status.
    pub fn wait_healthy(&self) -> Result<()> {
        self.wait_status(|status| status["healthy"] == true).map(drop)
    }

    /// Waits until the node is connected to exactly this number of others.
    ///
    /// # Errors
    /// After [`PATIENCE`](crate::PATIENCE), with the last status.
    pub fn wait_connected(&self, count: usize) -> Result<()> {
        self.wait_status(|status| members(status).filter(|it| it["state"] == "connected").count() == count)
            .map(drop)
    }

    /// Waits until the status fulfills a condition, and returns it.
    ///
    /// # Errors
    /// After [`PATIENCE`](crate::PATIENCE), with the last status.
    pub fn wait_status(&self, mut is_so: impl FnMut(&Json) -> bool) -> Result<Json> {
        eventually(|| {
            let status = self.status()?;
            ensure!(is_so(&status), "the status of {} is {status}", self.name);
            Ok(status)
        })
    }

    /// Waits until the answer to a GET contains a text.
    ///
    /// # Panics
    /// After [`PATIENCE`](crate::PATIENCE).
    #[track_caller]
    pub fn wait_for(&self, target: &str, text: &str) {
        let seen = || self.monitor(target).map(|answer| answer.text());
        let failure = || format!("no {text} in {target} at {}: {:?}\n{}", self.name, seen(), self.log());
        wait_until(|| seen().is_ok_and(|seen| seen.contains(text)), failure);
    }

    /// Waits until the log contains a text.
    ///
    /// # Panics
    /// After [`PATIENCE`](crate::PATIENCE).
    #[track_caller]
    pub fn wait_for_log(&self, text: &str) {
        wait_until(|| self.log().contains(text), || format!("no {text:?} in {}", self.log()));
    }

    /// Waits until the value of a metric fulfills a condition.
    ///
    /// # Panics
    /// After [`PATIENCE`](crate::PATIENCE).
    #[track_caller]
    pub fn wait_for_metric(&self, name: &str, is_so: impl Fn(u64) -> bool) {
        let failure = || format!("{name} at {} is {:?}\n{}", self.name, self.metric(name), self.log());
        wait_until(|| self.metric(name).is_ok_and(&is_so), failure);
    }
}
