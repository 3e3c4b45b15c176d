//! A minimal gRPC client: unary calls without compression, on one HTTP/2 connection.

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use h2::client::SendRequest;
use http::{HeaderMap, Request, Uri};
use std::net::SocketAddr;
use tokio::net::TcpStream;

/// Bytes before a message: a flag for compression, and the length.
const PREFIX_BYTES: usize = 5;

/// A connection. It is opened by the first call.
pub(super) struct Channel {
    address: SocketAddr,
    sender: Option<SendRequest<Bytes>>,
}

impl Channel {
    /// Creates a channel without connecting yet.
    pub(super) fn new(address: SocketAddr) -> Self {
        Channel { address, sender: None }
    }

    /// Calls a method, and returns the message of the answer.
    ///
    /// # Errors
    /// The connection fails, or the status is not OK.
    pub(super) async fn call(&mut self, method: &Uri, message: &[u8]) -> anyhow::Result<Vec<u8>> {
        let sender = match self.sender.take() {
            Some(sender) => sender,
            None => connect(self.address).await?,
        };
        let sender = self.sender.insert(sender.ready().await?);
        let head = Request::post(method).header("content-type", "application/grpc").header("te", "trailers");
        let (response, mut stream) = sender.send_request(head.body(())?, false)?;
        stream.send_data([&prefix(message), message].concat().into(), true)?;
        let (head, mut body) = response.await?.into_parts();
        ensure!(head.status == 200, "HTTP status {}", head.status);
        let mut received = Vec::new();
        while let Some(chunk) = body.data().await.transpose()? {
            body.flow_control().release_capacity(chunk.len())?;
            received.extend_from_slice(&chunk);
        }
        // An answer without a message has its status in the head.
        check_status(&body.trailers().await?.unwrap_or(head.headers))?;
        let (start, answer) = received.split_at_checked(PREFIX_BYTES).context("no message in the answer")?;
        ensure!(start == prefix(answer), "the answer is not one uncompressed message");
        Ok(answer.to_vec())
    }
}

async fn connect(address: SocketAddr) -> anyhow::Result<SendRequest<Bytes>> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let (sender, connection) = h2::client::handshake(stream).await?;
    // An error of the connection also fails its calls, which report it.
    tokio::spawn(connection);
    Ok(sender)
}

fn prefix(message: &[u8]) -> [u8; PREFIX_BYTES] {
    let mut prefix = [0; PREFIX_BYTES];
    prefix[1..].copy_from_slice(&(message.len() as u32).to_be_bytes());
    prefix
}

fn check_status(headers: &HeaderMap) -> anyhow::Result<()> {
    let status = headers.get("grpc-status").context("no gRPC status in the answer")?;
    ensure!(status == "0", "gRPC status {status:?}: {:?}", headers.get("grpc-message"));
    Ok(())
}
