//! The socket of a client, with or without TLS.

use futures_util::FutureExt as _;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf,
};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::server::TlsStream;

/// Maximum number of bytes that a client may send after the last answer. Then the connection is
/// reset.
const LINGER_BYTES_MAX: usize = 256 << 20;

/// An open connection.
pub(crate) enum Socket {
    Plain(TcpStream),
    /// The box keeps plain connections small.
    Tls(Box<TlsStream<TcpStream>>),
}

impl Socket {
    /// Returns the protocol that was agreed in the TLS handshake.
    pub(crate) fn protocol(&self) -> Option<&[u8]> {
        match self {
            Socket::Plain(_) => None,
            Socket::Tls(tls) => tls.get_ref().1.alpn_protocol(),
        }
    }

    /// Waits for bytes or the end of the stream, and consumes nothing.
    pub(crate) async fn readable(&mut self) -> io::Result<()> {
        match self {
            Socket::Plain(tcp) => tcp.readable().await,
            Socket::Tls(tls) => tls.fill_buf().await.map(drop),
        }
    }

    /// Closes an idle connection without waiting.
    pub(crate) fn close_idle(self) {
        if let Socket::Tls(mut tls) = self {
            // Clients report an end without `close_notify` as an error.
            let _client_is_gone = tls.shutdown().now_or_never();
        }
    }

    /// Sends a last answer, which may be empty, and closes the connection. Reads what the client
    /// still sends: if unread bytes were left, the connection would be reset, and the client could
    /// lose the answer.
    pub(crate) async fn close(mut self, answer: &[u8], time_max: Duration) {
        let finish = async {
            self.write_all(answer).await?;
            self.shutdown().await?;
            let mut buffer = vec![0; 16 << 10];
            let mut received = 0;
            while received <= LINGER_BYTES_MAX {
                match self.read(&mut buffer).await? {
                    0 => break,
                    bytes => received += bytes,
                }
            }
            io::Result::Ok(())
        };
        if let Ok(Err(error)) = timeout(time_max, finish).await {
            tracing::debug!(%error, "the client closed the connection first");
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Socket::Plain(tcp) => Pin::new(tcp).poll_read(cx, buf),
            Socket::Tls(tls) => Pin::new(tls).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Socket::Plain(tcp) => Pin::new(tcp).poll_write(cx, buf),
            Socket::Tls(tls) => Pin::new(tls).poll_write(cx, buf),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Socket::Plain(tcp) => Pin::new(tcp).poll_write_vectored(cx, bufs),
            Socket::Tls(tls) => Pin::new(tls).poll_write_vectored(cx, bufs),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Socket::Plain(tcp) => Pin::new(tcp).poll_flush(cx),
            Socket::Tls(tls) => Pin::new(tls).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Socket::Plain(tcp) => Pin::new(tcp).poll_shutdown(cx),
            Socket::Tls(tls) => Pin::new(tls).poll_shutdown(cx),
        }
    }
}
