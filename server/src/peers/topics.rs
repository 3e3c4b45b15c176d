//! The streams on which nodes tell each other their subscriptions to channels.
//!
//! A node opens the stream with its first subscription. It sends a frame with [`TopicChanges`]
//! after each change, and the peer confirms the version in 8 bytes.

use super::PeersState;
use super::frame::{self, FRAME_BYTES_MAX};
use crate::node::channels::TopicChanges;
use anyhow::Context as _;
use meridian_core::codec::Encode as _;
use meridian_core::id::NodeId;
use quinn::{Connection, RecvStream, SendStream};
use std::sync::Arc;
use tokio::io::AsyncReadExt as _;

/// The first byte of the stream.
pub(super) const REQUEST: u8 = 17;
/// QUIC's priority of the stream: that of polls, because clients wait for it.
const PRIORITY: i32 = 1;

/// Tells a peer the subscriptions of this node until the connection ends.
pub(super) async fn tell(shared: Arc<PeersState>, connection: Connection) -> anyhow::Result<()> {
    let sender = shared.node.channels().sender();
    let mut changes = sender.next().await;
    let (mut send, mut receive) = connection.open_bi().await?;
    send.set_priority(PRIORITY)?;
    send.write_all(&[REQUEST]).await?;
    let write = async {
        loop {
            frame::write(&mut send, &changes.to_bytes()).await?;
            changes = sender.next().await;
        }
    };
    let read = async {
        loop {
            sender.confirm(receive.read_u64().await?);
        }
    };
    tokio::select! {
        failed = write => failed,
        failed = read => failed,
    }
}

/// Counts the subscriptions of a peer until the stream ends.
pub(super) async fn hear(
    shared: &PeersState,
    peer: NodeId,
    mut send: SendStream,
    mut receive: RecvStream,
) -> anyhow::Result<()> {
    let receiver = shared.node.channels().receiver(peer);
    send.set_priority(PRIORITY)?;
    while let Some(length) = frame::read_length(&mut receive, FRAME_BYTES_MAX).await? {
        let bytes = frame::read_body(&mut receive, length).await?;
        let changes = TopicChanges::from_bytes(&bytes).context("invalid subscriptions")?;
        receiver.apply(&changes).context("invalid subscriptions")?;
        send.write_all(&changes.version.to_be_bytes()).await?;
    }
    Ok(())
}
