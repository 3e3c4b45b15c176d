//! The streams of core's messages: one for each [`Lane`] and direction.
//!
//! Between regions a stream is compressed, and its reports are shortened.

use super::topics;
use crate::node::outbox::{Lane, Queues};
use crate::peers::quic::compression::{Compressor, Decompressor};
use crate::peers::quic::frame::{self, FRAME_BYTES_MAX, MESSAGE_BYTES_MAX};
use crate::peers::table::hello::{CloseReason, PROTOCOL_PREVIOUS, protocol_min};
use crate::peers::table::state::PeersState;
use anyhow::{Context as _, bail, ensure};
use meridian_core::base::codec::{DecodeError, Encode as _};
use meridian_core::base::id::NodeId;
use meridian_core::message::Message;
use meridian_core::message::report_stream::ReportStream;
use meridian_core::node::Input;
use quinn::{Connection, RecvStream, SendStream};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, BufReader};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::task::JoinSet;

/// The first byte of a stream of messages.
pub(in crate::peers) const PLAIN: u8 = 1;
/// The first byte of a compressed stream of messages.
pub(in crate::peers) const COMPRESSED: u8 = 3;
/// Maximum bytes of messages that the driver has not decided about. At the limit nothing more is
/// read from peers.
pub(in crate::peers) const RECEIVED_BYTES_MAX: usize = 32 << 20;
/// Approximate bytes of frames that are written together.
const WRITE_BYTES: usize = 64 << 10;
/// Bytes of the buffer for frames that stay allocated after a long message.
const FRAMES_BYTES_KEPT: usize = 1 << 20;
/// Time for which new deltas share the link with the answers to pulls, after some were dropped.
/// Otherwise they could fill a slow link, and keep out the deltas that they depend on.
const SHARING: Duration = Duration::from_secs(30);
/// Maximum number of messages of a stream whose rows are fetched at the same time. At the limit the
/// stream is not read.
const WARMING_MAX: usize = 64;

/// A message that has arrived, with its memory and with the tasks that fetch its rows.
type Arrived = (Message, OwnedSemaphorePermit, Option<JoinSet<()>>);

/// The terms on which messages are sent to a peer.
#[derive(Clone, Copy)]
pub(in crate::peers) struct SendTerms {
    /// The version of the connection.
    pub(in crate::peers) protocol: u16,
    /// True if the peer is in another region, and this node compresses.
    pub(in crate::peers) compresses: bool,
}

/// The sending end of a stream.
struct MessageWriter {
    stream: SendStream,
    compression: Option<(Compressor, ReportStream)>,
    /// Frames that are not written yet.
    frames: Vec<u8>,
}

/// Sends the messages of a lane until the connection ends.
pub(in crate::peers) async fn write(
    shared: Arc<PeersState>,
    connection: Connection,
    terms: SendTerms,
    queues: Arc<Queues>,
    lane: Lane,
) -> anyhow::Result<()> {
    let queue = queues.of(lane);
    let mut messages = queue.take().await;
    let compresses = terms.compresses && !matches!(lane, Lane::Coordinator | Lane::Rounds);
    let mut writer = MessageWriter::open(&connection, lane, compresses).await?;
    let mut dropped: Option<Instant> = None;
    loop {
        // The version changes before a message with new encodings is queued.
        if terms.protocol < protocol_min(shared.node.membership().version()) {
            let reason = CloseReason::NoCommonVersion;
            connection.close(reason.code(), reason.text().as_bytes());
            bail!(reason.text());
        }
        while let Some(mut message) = messages.pop_front() {
            if let Message::Version(notice) = &mut message
                && terms.protocol == PROTOCOL_PREVIOUS
            {
                *notice = notice.for_previous_release().expect("the switch ends the connection");
            }
            writer.add(&shared, message)?;
            if writer.frames.len() < WRITE_BYTES && !messages.is_empty() {
                continue;
            }
            if matches!(lane, Lane::Queues | Lane::Fresh) {
                dropped = queue.take_has_dropped().then(Instant::now).or(dropped);
                let shares = dropped.is_some_and(|dropped| dropped.elapsed() < SHARING);
                writer.stream.set_priority(priority(if shares { Lane::Bulk } else { lane }))?;
            }
            writer.flush(&shared).await?;
        }
        messages = queue.take().await;
    }
}

/// Returns QUIC's priority of a lane. Forwarded calls have 0.
fn priority(lane: Lane) -> i32 {
    match lane {
        Lane::Coordinator => 2,
        Lane::Rounds | Lane::Polls => 1,
        Lane::Queues | Lane::Fresh => 0,
        Lane::Bulk => -1,
    }
}

impl MessageWriter {
    async fn open(connection: &Connection, lane: Lane, compresses: bool) -> anyhow::Result<MessageWriter> {
        let mut stream = connection.open_uni().await?;
        stream.set_priority(priority(lane))?;
        stream.write_all(&[if compresses { COMPRESSED } else { PLAIN }]).await?;
        let compressor = compresses.then(Compressor::new).transpose()?;
        let compression = compressor.map(|compressor| (compressor, ReportStream::default()));
        Ok(MessageWriter { stream, compression, frames: Vec::new() })
    }

    /// Adds the frame of a message. Drops one that is too long, unless later ones depend on it.
    fn add(&mut self, shared: &PeersState, message: Message) -> anyhow::Result<()> {
        let is_needed = self.compression.is_some() && matches!(message, Message::Report(_));
        let is_repair = message.is_repair();
        let bytes = match &mut self.compression {
            Some((_, reports)) => reports.encode(message),
            None => message.to_bytes(),
        };
        if is_repair {
            shared.metrics.repair_bytes_sent.increment(bytes.len() as u64);
        }
        let is_switched = || shared.node.membership().version().has_format(11);
        if bytes.len() <= FRAME_BYTES_MAX || bytes.len() <= MESSAGE_BYTES_MAX && is_switched() {
            frame::put(&mut self.frames, &bytes);
        } else {
            ensure!(!is_needed, "report too long: {} bytes", bytes.len());
            shared.metrics.peer_messages_dropped.increment(1);
        }
        Ok(())
    }

    async fn flush(&mut self, shared: &PeersState) -> anyhow::Result<()> {
        match &mut self.compression {
            Some((compressor, _)) => self.stream.write_all(&compressor.compress(&self.frames)?).await?,
            None => self.stream.write_all(&self.frames).await?,
        }
        shared.metrics.peer_bytes_sent.increment(self.frames.len() as u64);
        self.frames.clear();
        self.frames.shrink_to(FRAMES_BYTES_KEPT);
        Ok(())
    }
}

/// Reads a stream of messages after its first byte, and passes them to the driver.
pub(in crate::peers) async fn read(
    shared: &PeersState,
    peer: NodeId,
    kind: u8,
    stream: RecvStream,
) -> anyhow::Result<()> {
    let (arrived, waiting) = mpsc::channel(WARMING_MAX);
    let read = async {
        let ended = if kind == COMPRESSED {
            let mut reports = ReportStream::default();
            read_frames(shared, arrived, &mut Decompressor::new(stream)?, &mut |bytes| reports.decode(bytes))
                .await
        } else {
            read_frames(shared, arrived, &mut BufReader::new(stream), &mut Message::from_bytes).await
        };
        // The messages before an error are still passed on.
        Ok(ended)
    };
    tokio::try_join!(biased; read, pass_on(shared, peer, waiting))?.0
}

/// Waits while the messages of all peers take too much memory.
async fn read_frames(
    shared: &PeersState,
    arrived: mpsc::Sender<Arrived>,
    mut stream: &mut (dyn AsyncRead + Send + Unpin),
    decode: &mut (dyn FnMut(&[u8]) -> Result<Message, DecodeError> + Send),
) -> anyhow::Result<()> {
    while let Some(length) = frame::read_length(&mut stream, MESSAGE_BYTES_MAX).await? {
        let permits =
            u32::try_from(length.clamp(1, RECEIVED_BYTES_MAX)).expect("a frame's length has four bytes");
        let memory = shared.memory.clone().acquire_many_owned(permits).await;
        let memory = memory.expect("the semaphore is never closed");
        let bytes = frame::read_body(&mut stream, length).await?;
        shared.metrics.peer_bytes_received.increment(length as u64);
        let message = decode(&bytes).context("invalid message")?;
        // An empty node of the previous release may take format 9 from another peer.
        if matches!(message, Message::Version(notice) if notice.version.is_too_old()) {
            bail!(CloseReason::NoCommonVersion.text());
        }
        if message.is_repair() {
            shared.metrics.repair_bytes_received.increment(length as u64);
        }
        let warming = shared.cold.warm_message(&message);
        ensure!(arrived.send((message, memory, warming)).await.is_ok(), "no message is passed on any more");
    }
    Ok(())
}

/// Passes messages to the driver in their order, each when its rows are in memory.
async fn pass_on(
    shared: &PeersState,
    peer: NodeId,
    mut waiting: mpsc::Receiver<Arrived>,
) -> anyhow::Result<()> {
    while let Some((message, memory, warming)) = waiting.recv().await {
        if let Some(warming) = warming {
            warming.join_all().await;
        }
        // The peer may have switched with another cluster since the handshake.
        let own = || shared.node.membership().version_notice();
        let is_refused = matches!(message, Message::Version(notice) if own().refuses(notice));
        let numbers = topics::numbers(&message);
        shared.node.send(Input::Message { from: peer, message }, Some(memory)).await;
        if let Some((id, previous)) = numbers {
            shared.node.channels().record_arrival(peer, id, previous);
        }
        ensure!(!is_refused, CloseReason::OtherVersion.text());
    }
    Ok(())
}
