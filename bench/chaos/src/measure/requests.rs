//! Requests that several measurements send.

use anyhow::{Result, ensure};
use meridian_harness::NodeProcess;
use meridian_harness::http::Client;

/// Writes a value.
pub(super) fn put(client: &mut Client, target: &str, value: &[u8]) -> Result<()> {
    let answer = client.request("PUT", target, &[], value)?;
    ensure!(answer.status == 204, "cannot write {target}: {}", answer.text());
    Ok(())
}

/// Returns true if a node has a key.
pub(super) fn has_key(client: &mut Client, target: &str) -> Result<bool> {
    let status = client.request("HEAD", target, &[], b"")?.status;
    ensure!(matches!(status, 200 | 404), "cannot read {target}: status {status}");
    Ok(status == 200)
}

/// Returns true if a node listens and is ready.
pub(super) fn is_ready(node: &NodeProcess) -> bool {
    node.get("/readyz").is_ok_and(|answer| answer.status == 200)
}
