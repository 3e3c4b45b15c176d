//! The request between peers for the history of a node's load.
//!
//! The request has the time after which samples are wanted, as 8 bytes. The answer is a frame with
//! the samples as JSON.

use crate::load::Sample;
use crate::peers::quic::frame;
use crate::peers::table::state::PeersState;
use anyhow::Context as _;
use quinn::{Connection, RecvStream, SendStream};
use tokio::io::AsyncReadExt as _;

/// First byte of a stream with this request.
pub(in crate::peers) const REQUEST: u8 = 23;
/// Maximum bytes of an answer: an hour with the longest keys. A longer one is an error.
const ANSWER_BYTES_MAX: usize = 2 << 20;

/// Answers a request, whose first byte has been read.
pub(in crate::peers) async fn answer(shared: &PeersState, mut send: SendStream, mut receive: RecvStream) {
    // The peer may have cancelled the request.
    let Ok(since_ms) = receive.read_u64().await else { return };
    let samples = shared.metrics.load.samples(since_ms);
    let bytes = serde_json::to_vec(&samples).expect("strings and numbers are serializable");
    if frame::write(&mut send, &bytes).await.is_ok() {
        let _cancelled = send.finish();
    }
}

/// Asks a peer for its samples that end after a time.
pub(in crate::peers) async fn ask(connection: &Connection, since_ms: u64) -> anyhow::Result<Vec<Sample>> {
    let (mut send, mut receive) = connection.open_bi().await?;
    send.write_all(&[&[REQUEST][..], &since_ms.to_be_bytes()].concat()).await?;
    let bytes = frame::read(&mut receive, ANSWER_BYTES_MAX).await?;
    serde_json::from_slice(&bytes).context("invalid samples")
}
