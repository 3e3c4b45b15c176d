//! Frames: messages on a stream. A frame is its length (4 bytes, big-endian) and its bytes.

use quinn::SendStream;
use tokio::io::{AsyncRead, AsyncReadExt as _};

/// Maximum bytes of a frame, which may hold a turn's deltas of one shard. A longer one ends the
/// connection.
pub(in crate::peers) const FRAME_BYTES_MAX: usize = 32 << 20;
/// The same limit for messages after the switch to format 11. It has room for a full round with the
/// largest unit and its replies.
pub(in crate::peers) const MESSAGE_BYTES_MAX: usize = 96 << 20;
/// Bytes of memory that are allocated at a time while a frame begins to arrive. So a false length
/// allocates little.
const CHUNK_BYTES: usize = 64 << 10;
/// The memory for a whole frame is allocated once this part of it has arrived. A buffer that grew
/// step by step would leave long copies behind.
const ARRIVED_PART: usize = 8;

/// Error of reading or writing a frame. The stream cannot be used afterwards.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("frame too long: {0} bytes")]
    TooLong(usize),
    #[error("stream ended: {0}")]
    Ended(String),
}

/// Reads the length of a frame; `None` at the end of the stream.
pub(in crate::peers) async fn read_length(
    stream: &mut (impl AsyncRead + Unpin),
    bytes_max: usize,
) -> Result<Option<usize>, FrameError> {
    let mut length = [0; 4];
    let begun = stream.read(&mut length).await.map_err(|error| FrameError::Ended(error.to_string()))?;
    if begun == 0 {
        return Ok(None);
    }
    stream.read_exact(&mut length[begun..]).await.map_err(|error| FrameError::Ended(error.to_string()))?;
    let length = u32::from_be_bytes(length) as usize;
    if length > bytes_max { Err(FrameError::TooLong(length)) } else { Ok(Some(length)) }
}

/// Reads the bytes after a frame's length.
pub(crate) async fn read_body(
    stream: &mut (impl AsyncRead + Unpin),
    length: usize,
) -> Result<Vec<u8>, FrameError> {
    let mut bytes = Vec::new();
    while bytes.len() < length {
        let begin = bytes.len();
        reserve_rest(&mut bytes, length - begin);
        bytes.resize(length.min(begin + CHUNK_BYTES), 0);
        let read = stream.read_exact(&mut bytes[begin..]).await;
        read.map_err(|error| FrameError::Ended(error.to_string()))?;
    }
    Ok(bytes)
}

/// Makes room for the `rest` of a frame, if enough of it has arrived.
pub(crate) fn reserve_rest(arrived: &mut Vec<u8>, rest: usize) {
    if arrived.len() * ARRIVED_PART >= arrived.len() + rest {
        arrived.reserve_exact(rest);
    }
}

/// Reads a frame.
pub(crate) async fn read(
    stream: &mut (impl AsyncRead + Unpin),
    bytes_max: usize,
) -> Result<Vec<u8>, FrameError> {
    match read_length(stream, bytes_max).await? {
        Some(length) => read_body(stream, length).await,
        None => Err(FrameError::Ended("expected a frame".into())),
    }
}

/// Writes a frame.
pub(in crate::peers) async fn write(stream: &mut SendStream, bytes: &[u8]) -> Result<(), FrameError> {
    let mut frame = Vec::with_capacity(4 + bytes.len());
    put(&mut frame, bytes);
    stream.write_all(&frame).await.map_err(|error| FrameError::Ended(error.to_string()))
}

/// Appends a frame to a buffer.
///
/// # Panics
/// If the frame is longer than [`MESSAGE_BYTES_MAX`]. The caller must respect the limit.
pub(crate) fn put(out: &mut Vec<u8>, bytes: &[u8]) {
    assert!(bytes.len() <= MESSAGE_BYTES_MAX, "frame too long: {} bytes", bytes.len());
    out.extend_from_slice(&(bytes.len() as u32).to_be_bytes());
    out.extend_from_slice(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_long_frame_takes_no_more_memory_than_its_length() {
        let sent = vec![7; 5 * CHUNK_BYTES + 1];
        let read = read_body(&mut &sent[..], sent.len()).await.unwrap();
        assert!(read == sent && read.capacity() == sent.len());
    }
}
