//! The streams on which nodes tell each other their subscriptions to channels.
//!
//! A node opens the stream with its first subscription. It sends a frame with [`TopicChanges`]
//! after each change, and the peer confirms the version in 8 bytes.
//!
//! Each change and each confirmation is followed by a flag. After a change, 1 and a
//! [`LastArrival`] ask what the node may have missed. After its confirmation, 1 and a frame with
//! [`LaterChannels`] answer that.

use crate::node::channels::exchange::TopicSender;
use crate::node::channels::{LastArrival, LaterChannels, TopicChanges};
use crate::peers::quic::frame::{self, FRAME_BYTES_MAX};
use crate::peers::table::state::PeersState;
use anyhow::Context as _;
use meridian_core::base::codec::Encode as _;
use meridian_core::base::id::{Dot, NodeId, OriginId};
use meridian_core::message::Message;
use meridian_core::message::publication::ChannelMessage;
use quinn::{Connection, RecvStream, SendStream};
use std::sync::Arc;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// The first byte of the stream.
pub(in crate::peers) const REQUEST: u8 = 18;
/// QUIC's priority of the stream: that of polls, because clients wait for it.
const PRIORITY: i32 = 1;

/// Tells a peer the subscriptions of this node until the connection ends.
pub(in crate::peers) async fn tell(
    shared: Arc<PeersState>,
    peer: NodeId,
    connection: Connection,
) -> anyhow::Result<()> {
    let sender = shared.node.channels().sender(peer);
    let first = sender.next().await;
    let (mut send, receive) = connection.open_bi().await?;
    send.set_priority(PRIORITY)?;
    send.write_u8(REQUEST).await?;
    tell_on((send, receive), &sender, first).await
}

/// Tells the changes that were taken first, and all later ones, until the stream fails.
pub(super) async fn tell_on(
    (mut send, mut receive): (SendStream, RecvStream),
    sender: &TopicSender<'_>,
    mut next: (TopicChanges, Option<LastArrival>),
) -> anyhow::Result<()> {
    let write = async {
        loop {
            let (changes, question) = &next;
            frame::write(&mut send, &changes.to_bytes()).await?;
            send.write_u8(question.is_some().into()).await?;
            if let Some(LastArrival { run, number }) = question {
                send.write_all([run.0, *number].map(u64::to_be_bytes).as_flattened()).await?;
            }
            next = sender.next().await;
        }
    };
    let read = async {
        loop {
            let version = receive.read_u64().await?;
            if receive.read_u8().await? == 1 {
                let bytes = frame::read(&mut receive, FRAME_BYTES_MAX).await?;
                sender.close_missed(LaterChannels::from_bytes(&bytes).context("invalid channels")?).await;
            }
            sender.confirm(version);
        }
    };
    tokio::select! {
        failed = write => failed,
        failed = read => failed,
    }
}

/// Counts the subscriptions of a peer until the stream ends.
pub(in crate::peers) async fn hear(
    shared: &PeersState,
    peer: NodeId,
    mut send: SendStream,
    mut receive: RecvStream,
) -> anyhow::Result<()> {
    let receiver = shared.node.channels().receiver(peer);
    send.set_priority(PRIORITY)?;
    let mut awaited = 0;
    while let Some(length) = frame::read_length(&mut receive, FRAME_BYTES_MAX).await? {
        let bytes = frame::read_body(&mut receive, length).await?;
        let changes = TopicChanges::from_bytes(&bytes).context("invalid subscriptions")?;
        let mut after = None;
        if receive.read_u8().await? == 1 {
            let (run, number) = (OriginId(receive.read_u64().await?), receive.read_u64().await?);
            after = Some(if run == shared.handshake.run { number } else { 0 });
        }
        let later = receiver.apply(&changes, after).context("invalid subscriptions")?;
        // A new subscriber misses the earlier messages, so it must be able to read their writes.
        let publications = shared.node.channels().publications();
        if publications != awaited && changes.counts.iter().any(|(_, count)| *count > 0) {
            shared.node.await_steps().await;
            awaited = publications;
        }
        send.write_u64(changes.version).await?;
        send.write_u8(later.is_some().into()).await?;
        if let Some(later) = later {
            frame::write(&mut send, &later.to_bytes()).await?;
        }
    }
    Ok(())
}

/// Returns the id of a publication and the number of the one before it; `None` for other messages.
pub(in crate::peers) fn numbers(message: &Message) -> Option<(Dot, u64)> {
    let Message::Channel(message) = message else { return None };
    let ChannelMessage::Publish { id, previous, .. } = **message else { return None };
    Some((id, previous))
}
