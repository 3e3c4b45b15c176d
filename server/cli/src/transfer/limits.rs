//! The limits of a cluster, which an import or a restore checks before its first write.

use super::clock;
use crate::CliError;
use meridian_api::limits::{LIMITS, WriteLimits};
use meridian_client::{Client, Code, Method, Request};

/// Maximum lead of a node's time that is not a wrong clock, in milliseconds.
const AHEAD_MS_MAX: u64 = 60_000;

/// The limits of the node that gets the writes. A node of an earlier release tells none.
#[derive(Default)]
pub(super) struct NodeLimits(Option<WriteLimits>);

impl NodeLimits {
    /// Asks a node. From then on, the [`clock`] follows the cluster's time.
    pub(super) async fn ask(client: &Client) -> Result<NodeLimits, CliError> {
        let (limits, date) = ask(client).await?;
        clock::follow(limits.as_ref().and_then(|limits| limits.time_ms), date.as_deref());
        Ok(NodeLimits(limits))
    }

    /// Asks a node whose time may be wrong.
    pub(super) async fn ask_aside(client: &Client) -> Result<NodeLimits, CliError> {
        Ok(NodeLimits(ask(client).await?.0))
    }

    /// True if the node's time is far ahead of the [`clock`].
    pub(super) fn is_ahead(&self) -> bool {
        let time_ms = self.0.as_ref().and_then(|limits| limits.time_ms);
        time_ms.is_some_and(|time_ms| time_ms > clock::now_ms() + AHEAD_MS_MAX)
    }

    /// Checks the length of a value.
    pub(super) fn check_value(&self, bytes: usize) -> Result<(), String> {
        match self.0.as_ref().map(|limits| limits.value_bytes_max) {
            Some(max) if bytes as u64 > max => Err(format!(
                "the value has {bytes} bytes, and the limit is {max}: start the nodes with a higher --value-bytes-max"
            )),
            _ => Ok(()),
        }
    }

    /// Checks that the nodes take writes, and strong keys of that size. Full disks would still take
    /// the deletion of the keys that are to be replaced.
    pub(super) fn check_room(&self, strong_bytes: u64) -> Result<(), String> {
        match self.0 {
            Some(WriteLimits { disk_full: true, .. }) => {
                Err("the disk of the node is nearly full: make room, or use another node".into())
            }
            Some(WriteLimits { strong_bytes_max: Some(max), .. }) if strong_bytes > max => Err(format!(
                "the strong keys need about {strong_bytes} bytes, and the limit is {max}: start the nodes with a \
                 higher --strong-bytes-max"
            )),
            _ => Ok(()),
        }
    }
}

/// Returns the limits of a node that has them, and the header `Date` of its answer.
async fn ask(client: &Client) -> Result<(Option<WriteLimits>, Option<String>), CliError> {
    let answer = match client.send(Request::new(Method::GET, LIMITS)).await {
        Err(error) if error.code() == Some(Code::PathNotFound) => return Ok((None, None)),
        answer => answer?,
    };
    let limits = serde_json::from_slice(&answer.body).map_err(|_| CliError::unexpected_response())?;
    Ok((Some(limits), answer.header("date").map(String::from)))
}
