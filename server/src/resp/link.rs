//! The bytes of a connection. It reads while replies wait to be sent, because clients send a whole
//! pipeline before they read.

use super::holdings::Holdings;
use crate::net::Socket;
use crate::net::pool::Reservation;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Fuse};
use meridian_redis::codec::{Parser, ProtocolError, REQUEST_BYTES_MAX, Words};
use meridian_redis::output::Output;
use meridian_redis::reply::{Protocol, Reply};
use std::future::poll_fn;
use std::io;
use std::mem;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWrite as _};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};

/// Bytes that a read may bring at least. Larger buffers are freed when they are empty.
const BUFFER_BYTES: usize = 16 << 10;
/// Size of a connection's unsent replies at which no further command of it runs, in bytes.
const UNSENT_BYTES_MAX: usize = 64 << 20;
/// Maximum time for which a client with that many unsent replies may read nothing. Then its
/// connection is closed.
const STALL_TIME_MAX: Duration = Duration::from_secs(30);
/// Maximum time for the last replies of a connection.
const CLOSING_TIME_MAX: Duration = Duration::from_secs(2);

/// The socket of a client, with its buffers.
pub(super) struct ClientLink<'a> {
    socket: Socket,
    parser: Parser,
    input: Vec<u8>,
    /// Number of bytes of `input` that are parsed.
    parsed: usize,
    /// True once the client has sent everything.
    has_ended: bool,
    output: Output,
    holdings: Holdings<'a>,
    /// Bytes of the requests that are taken and still in memory.
    taken_bytes: usize,
    /// A push that is added and sent as soon as its future ends, even during a job.
    pub(super) due_push: Option<Fuse<BoxFuture<'static, Reply>>>,
    /// Number of bytes that were received and sent, and are not counted yet.
    pub(super) traffic: [usize; 2],
}

impl<'a> ClientLink<'a> {
    pub(super) fn new(socket: Socket, holdings: Holdings<'a>) -> Self {
        ClientLink {
            socket,
            parser: Parser::default(),
            input: Vec::new(),
            parsed: 0,
            has_ended: false,
            output: Output::default(),
            holdings,
            taken_bytes: 0,
            due_push: None,
            traffic: [0; 2],
        }
    }

    /// Returns the next request that has arrived whole.
    pub(super) fn request(&mut self, bytes_max: usize) -> Result<Option<Words>, ProtocolError> {
        let mut rest = &self.input[self.parsed..];
        let request = self.parser.parse(&mut rest, bytes_max);
        self.parsed = self.input.len() - rest.len();
        request
    }

    /// Adds a reply to those that wait to be sent.
    pub(super) fn reply(&mut self, reply: Reply, protocol: Protocol) {
        self.output.push(reply, protocol);
    }

    /// Like [`ClientLink::reply`], on another thread.
    pub(super) async fn long_reply(&mut self, reply: Reply, protocol: Protocol) -> io::Result<()> {
        let mut output = mem::take(&mut self.output);
        let encoded = spawn_blocking(move || {
            output.push(reply, protocol);
            output
        });
        self.output = encoded.await?;
        Ok(())
    }

    /// Returns the number of bytes that wait to be sent.
    pub(super) fn unsent(&self) -> usize {
        self.output.unsent()
    }

    /// Returns the number of bytes of requests that have arrived, and are not taken yet.
    pub(super) fn untaken(&self) -> usize {
        self.input.len() - self.parsed + self.parser.held()
    }

    /// True once the client has sent everything.
    pub(super) fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Counts the memory of the requests, of which the pipeline has `taken_bytes`.
    pub(super) fn count_requests(&mut self, taken_bytes: usize) {
        self.taken_bytes = taken_bytes;
        self.holdings.stop_reading();
        self.holdings.count_requests(self.untaken() + taken_bytes);
    }

    /// Counts the unsent replies, in place of the `memory` of the job that has added some.
    pub(super) fn count_replies(&mut self, memory: Reservation) -> io::Result<()> {
        if self.holdings.adopt(memory, self.unsent()) { Ok(()) } else { Err(overrun()) }
    }

    /// Runs a job. It may wait for the memory of earlier replies, so those are sent meanwhile.
    pub(super) async fn send_during<T>(
        &mut self,
        mut job: Pin<&mut impl Future<Output = T>>,
    ) -> io::Result<T> {
        self.holdings.stop_reading();
        poll_fn(|cx| {
            if let Poll::Ready(ran) = job.as_mut().poll(cx) {
                return Poll::Ready(Ok(ran));
            } else if !self.holdings.has_replies() && self.due_push.is_none() {
                return Poll::Pending;
            } else if let Poll::Ready(Err(error)) = self.poll_send(cx) {
                return Poll::Ready(Err(error));
            }
            self.holdings.poll_too_slow(cx, false).map(Err)
        })
        .await
    }

    /// Sends and receives until bytes have arrived, the client has ended, or `is_enough` accepts
    /// the number of unsent bytes. Nothing is lost if the future is dropped.
    pub(super) async fn exchange(&mut self, is_enough: impl Fn(usize) -> bool) -> io::Result<()> {
        poll_fn(|cx| {
            if let Poll::Ready(Err(error)) = self.poll_send(cx) {
                return Poll::Ready(Err(error));
            }
            if is_enough(self.unsent()) {
                return Poll::Ready(Ok(()));
            }
            match self.poll_receive(cx) {
                Poll::Pending => self.holdings.poll_too_slow(cx, true).map(Err),
                received @ Poll::Ready(_) => received,
            }
        })
        .await
    }

    /// Waits for bytes of the client, and sends nothing.
    pub(super) async fn receive(&mut self) -> io::Result<()> {
        poll_fn(|cx| self.poll_receive(cx)).await
    }

    /// Sends what the socket takes now, and waits while too many replies are unsent.
    pub(super) async fn relieve(&mut self) -> io::Result<()> {
        self.exchange(|_| true).await?;
        self.send_until(UNSENT_BYTES_MAX).await
    }

    /// Waits until at most `bytes_max` bytes are unsent.
    pub(super) async fn send_until(&mut self, bytes_max: usize) -> io::Result<()> {
        while let before = self.unsent()
            && before > bytes_max
        {
            timeout(STALL_TIME_MAX, self.exchange(|unsent| unsent < before)).await??;
        }
        Ok(())
    }

    /// Sends the last replies, and closes the connection.
    pub(super) async fn close(mut self) {
        let began = Instant::now();
        if let Ok(Ok(())) = timeout(CLOSING_TIME_MAX, self.send_until(0)).await {
            self.socket.close(&[], CLOSING_TIME_MAX.saturating_sub(began.elapsed())).await;
        }
    }

    /// Closes the connection without waiting for the client.
    pub(super) async fn close_idle(mut self) {
        if timeout(CLOSING_TIME_MAX, self.send_until(0)).await.is_ok() {
            self.socket.close_idle();
        }
    }

    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(Poll::Ready(push)) = self.due_push.as_mut().map(|due| due.poll_unpin(cx)) {
            self.reply(push, Protocol::Resp3);
        }
        let sent = self.poll_write(cx);
        if self.holdings.count_replies(self.unsent()) { sent } else { Poll::Ready(Err(overrun())) }
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.unsent() > 0 {
            match ready!(Pin::new(&mut self.socket).poll_write(cx, self.output.front()))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                bytes => {
                    self.output.advance(bytes);
                    self.traffic[1] += bytes;
                    self.holdings.note_traffic(bytes);
                }
            }
        }
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    /// Reads, unless the client has ended, a request of the largest size waits, or memory is short.
    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.has_ended || self.input.len() - self.parsed >= REQUEST_BYTES_MAX {
            return Poll::Pending;
        }
        self.holdings.count_requests(self.untaken() + self.taken_bytes);
        ready!(self.holdings.poll_room(cx));
        if self.parsed >= self.input.len() - self.parsed {
            self.input.drain(..self.parsed);
            self.input.shrink_to(4 * BUFFER_BYTES);
            self.parsed = 0;
        }
        self.input.reserve(BUFFER_BYTES);
        let bytes = ready!(pin!(self.socket.read_buf(&mut self.input)).poll(cx))?;
        self.has_ended = bytes == 0;
        self.traffic[0] += bytes;
        self.holdings.note_traffic(bytes);
        Poll::Ready(Ok(()))
    }
}

/// Returns the error that closes a connection whose replies exceed all limits.
fn overrun() -> io::Error {
    tracing::warn!("closing a Redis client, because unsent replies take too much memory: raise memory-bytes");
    io::ErrorKind::OutOfMemory.into()
}
