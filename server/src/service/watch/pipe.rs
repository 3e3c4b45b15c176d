//! Feeds that pass from one node or task to another. The events wait in the backlog, so a client
//! that stops reading holds up nothing that others share, like the window of a peer's connection.
//!
//! The receiver of a stream reads all frames at once. It confirms their bytes as its client takes
//! them, with numbers of four bytes.

use crate::net::backlog::{Backlog, Unsent};
use crate::peers::CallStream;
use crate::peers::quic::frame;
use crate::service::error::ServiceError;
use crate::service::forward::wire;
use crate::service::reply::{Feed, FeedEvent};
use futures_util::{StreamExt as _, stream};
use meridian_api::error::Code;
use std::io;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// Number of unconfirmed bytes at which the sender waits.
const WINDOW_BYTES: usize = 1 << 20;
/// Number of bytes that the receiver confirms together.
const CONFIRMED_BYTES_MIN: usize = WINDOW_BYTES / 4;
/// Maximum bytes of a frame, well above the values of one event. A longer one ends the feed.
const FRAME_BYTES_MAX: usize = 256 << 20;

/// Sends a feed to a peer.
pub(in crate::service) async fn send(
    backlog: &Backlog,
    mut feed: Feed,
    stream: &mut CallStream,
) -> io::Result<()> {
    let mut unconfirmed = 0;
    while let Some(frame) = feed.next().await.map(|event| wire::encode(&event)) {
        let length = frame.len().try_into().map_err(io::Error::other)?;
        unconfirmed += frame.len();
        let mut unsent = Some(backlog.keep(frame));
        stream.write_u32(length).await?;
        while let Some((piece, rest)) = unsent.map(Unsent::split).transpose().map_err(io::Error::other)? {
            stream.write_all(&piece).await?;
            unsent = rest;
        }
        while unconfirmed >= WINDOW_BYTES {
            unconfirmed = unconfirmed.saturating_sub(stream.read_u32().await? as usize);
        }
    }
    Ok(())
}

/// Receives the feed of a peer. It lacks its last event if the stream fails.
pub(in crate::service) fn receive(backlog: Backlog, stream: CallStream) -> Feed {
    let (mut reader, writer) = stream.into_inner();
    // The window limits the channel.
    let (sender, frames) = mpsc::unbounded_channel();
    let task = JoinSet::from_iter([async move {
        while let Ok(frame) = frame::read(&mut reader, FRAME_BYTES_MAX).await {
            let _ended = sender.send((frame.len(), backlog.keep(frame)));
        }
    }]);
    let feed =
        stream::unfold((task, frames, writer, 0), |(task, mut frames, mut writer, mut taken)| async move {
            if taken >= CONFIRMED_BYTES_MIN {
                // If the stream has ended, its last frames are still to be taken.
                let _ended = writer.write_u32(taken as u32).await;
                taken = 0;
            }
            let (bytes, frame) = frames.recv().await?;
            Some((event(frame), (task, frames, writer, taken + bytes)))
        });
    feed.boxed()
}

/// Runs a feed of this node in a task of its own. Among others it may be left halfway through an
/// event, with a permit that other watchers need.
pub(super) fn detach(backlog: Backlog, mut feed: Feed) -> Feed {
    let (sender, frames) = mpsc::channel(1);
    let task = JoinSet::from_iter([async move {
        while let Ok(room) = sender.reserve().await
            && let Some(event) = feed.next().await
        {
            room.send(backlog.keep(wire::encode(&event)));
        }
    }]);
    stream::unfold((task, frames), |(task, mut frames)| async move {
        Some((event(frames.recv().await?), (task, frames)))
    })
    .boxed()
}

fn event(frame: Unsent) -> FeedEvent {
    let end = |code, detail: String| FeedEvent::End(ServiceError::new(code, detail));
    match frame.take().map(|frame| wire::decode(&frame)) {
        Ok(Ok(event)) => event,
        Ok(Err(error)) => end(Code::Internal, format!("cannot decode an event of another node: {error}")),
        Err(evicted) => end(Code::Overloaded, evicted.to_string()),
    }
}
