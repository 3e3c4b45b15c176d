//! The request between peers for what a replica stores for a key.
//!
//! The request is a frame with the bucket and the key. The answer is a frame with the
//! [`Inspection`]. It is read from the database on another thread, so that it does not block the
//! connections.

use crate::peers::quic::frame::{self, FrameError};
use crate::peers::table::state::PeersState;
use anyhow::Context as _;
use meridian_core::base::codec::{DecodeError, Encode as _, Reader, put_bytes};
use meridian_core::base::name::{BUCKET_BYTES_MAX, Bucket, KEY_BYTES_MAX, Key};
use meridian_core::query::inspect::{INSPECTION_BYTES_MAX, Inspection};
use quinn::{Connection, RecvStream, SendStream};
use std::sync::Arc;
use tokio::task::spawn_blocking;

/// First byte of a stream with this request.
pub(in crate::peers) const REQUEST: u8 = 2;
/// Maximum bytes of a request: the longest bucket and key, each with its length. A longer one ends
/// the connection.
const REQUEST_BYTES_MAX: usize = BUCKET_BYTES_MAX + KEY_BYTES_MAX + 2 * 2;

/// Answers a request, whose first byte has been read.
pub(in crate::peers) async fn answer(
    shared: Arc<PeersState>,
    mut send: SendStream,
    mut receive: RecvStream,
) -> anyhow::Result<()> {
    let bytes = match frame::read(&mut receive, REQUEST_BYTES_MAX).await {
        // The peer may have cancelled the request, as the caller explains.
        Err(FrameError::Ended(_)) => return Ok(()),
        bytes => bytes?,
    };
    let (bucket, key) = decode(&bytes).context("invalid inspect request")?;
    let inspected = spawn_blocking(move || shared.node.inspect(&bucket, &key).to_bytes());
    let bytes = inspected.await?;
    if frame::write(&mut send, &bytes).await.is_ok() {
        let _given_up = send.finish();
    }
    Ok(())
}

/// Asks a peer for what its replica stores for a key.
pub(in crate::peers) async fn ask(
    connection: &Connection,
    bucket: &Bucket,
    key: &Key,
) -> anyhow::Result<Inspection> {
    let (mut send, mut receive) = connection.open_bi().await?;
    let mut request = vec![REQUEST];
    frame::put(&mut request, &encode(bucket, key));
    send.write_all(&request).await?;
    let bytes = frame::read(&mut receive, INSPECTION_BYTES_MAX).await?;
    Inspection::from_bytes(&bytes).context("invalid inspection")
}

pub(in crate::peers) fn encode(bucket: &Bucket, key: &Key) -> Vec<u8> {
    let mut out = Vec::new();
    put_bytes(&mut out, bucket.as_str().as_bytes());
    put_bytes(&mut out, key.as_bytes());
    out
}

pub(in crate::peers) fn decode(bytes: &[u8]) -> Result<(Bucket, Key), DecodeError> {
    let mut input = Reader::new(bytes);
    let bucket = Bucket::new(input.text()?).map_err(|_| DecodeError::Invalid("bucket"))?;
    let key = Key::new(input.bytes()?).map_err(|_| DecodeError::Invalid("key"))?;
    input.finish()?;
    Ok((bucket, key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_or_invalid_request_is_refused() {
        let longest = |length, letter: &str| letter.repeat(length);
        for (bucket, key) in
            [("b", "k".into()), (&longest(BUCKET_BYTES_MAX, "b")[..], longest(KEY_BYTES_MAX, "k"))]
        {
            let (bucket, key) = (Bucket::new(bucket).unwrap(), Key::new(key.as_bytes()).unwrap());
            let bytes = encode(&bucket, &key);
            assert!(bytes.len() <= REQUEST_BYTES_MAX);
            assert_eq!(decode(&bytes), Ok((bucket, key)));
            for end in 0..bytes.len() {
                assert!(decode(&bytes[..end]).is_err(), "{end} of {} bytes", bytes.len());
            }
            assert_eq!(decode(&[&bytes[..], b"x"].concat()), Err(DecodeError::Trailing));
        }
        for bad in [&b"\x01B\x01k"[..], b"\x01b\x00", b"\x00\x01k", b"\x01\xff\x01k", b"\xff\xff\xff\x7f"] {
            assert!(decode(bad).is_err(), "{bad:?}");
        }
    }
}
