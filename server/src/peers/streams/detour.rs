//! Requests to a node that is not connected, through a data node or witness that reaches both.
//!
//! The stream begins with the id of the target. The third node confirms with one byte, and then
//! passes all bytes on, so the target sees an ordinary request.

use crate::peers::table::DataNode;
use crate::peers::table::state::PeersState;
use anyhow::Context as _;
use meridian_core::base::id::NodeId;
use quinn::{RecvStream, SendStream};
use std::cmp::Reverse;
use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy};

/// The first byte of the stream.
pub(in crate::peers) const REQUEST: u8 = 20;
/// The round trip that is assumed, because only its first half can be measured.
const ROUND_TRIP: Duration = Duration::from_millis(200);

/// Returns the data nodes that only a third node reaches, the fittest first.
pub(in crate::peers) fn targets(shared: &PeersState) -> Vec<DataNode> {
    let mut nodes = shared.table().reached();
    nodes.retain(|node| node.since_ms.is_none());
    nodes.sort_by_key(|node| Reverse(node.fitness));
    nodes
        .iter()
        .map(|node| DataNode { id: node.id, is_joined: false, is_indirect: true, round_trip: ROUND_TRIP })
        .collect()
}

/// Opens a stream for a request to a node, through a third node if it is not connected.
///
/// # Errors
/// The node cannot be reached. It has got nothing then.
pub(in crate::peers) async fn open(
    shared: &PeersState,
    target: NodeId,
) -> anyhow::Result<(SendStream, RecvStream)> {
    let (next, connection) = shared.table().next_hop(target).context("not connected")?;
    let (mut send, mut receive) = connection.open_bi().await?;
    if next != target {
        send.write_all(&[&[REQUEST][..], &target.0.to_be_bytes()].concat()).await?;
        receive.read_u8().await.context("the third node has lost its connection")?;
    }
    Ok((send, receive))
}

/// Passes a request on, until its answer has ended or it is cancelled.
pub(in crate::peers) async fn pass_on(shared: &PeersState, send: SendStream, receive: RecvStream) {
    let cancelled = send.stopped();
    let passed = tokio::select! {
        passed = connect(shared, send, receive) => passed,
        _ = cancelled => Ok(()),
    };
    if let Err(error) = passed {
        tracing::debug!("cannot pass a request on to a third node: {error:#}");
    }
}

async fn connect(shared: &PeersState, mut send: SendStream, mut receive: RecvStream) -> anyhow::Result<()> {
    let target = NodeId(receive.read_u128().await?);
    // A write that is sent to a dead node has an unknown outcome.
    let connection = shared.table().live_connection(target).context("not connected")?;
    let (mut onward, mut answer) = connection.open_bi().await?;
    send.write_u8(1).await?;
    let request = async {
        // A node that refuses a long request answers before it has read it.
        let _refused = copy(&mut receive, &mut onward).await;
        let _ended = onward.finish();
        pending::<Infallible>().await
    };
    tokio::select! {
        never = request => match never {},
        answered = copy(&mut answer, &mut send) => Ok(answered.map(drop)?),
    }
}
