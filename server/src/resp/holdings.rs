//! The memory that a connection holds for its requests and its unsent replies.
//!
//! While the memory for requests is full, only the connection with the overdraft reads more of a
//! large request. So requests that have arrived in part never wait for each other in a circle.

use crate::net::pool::{MemoryPool, Overdraft, Reservation, UNCOUNTED_BYTES};
use futures_util::future::BoxFuture;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Sleep, sleep};

/// Minimum that a client with reserved memory must send or read in each period, in bytes. Otherwise
/// its connection is closed if others wait for that memory.
const PACE_BYTES: usize = 256 << 10;
/// Length of that period.
const PACE_TIME: Duration = Duration::from_secs(10);
/// Maximum counted bytes that are left when a large request has run: the beginning of the next one.
const LEFT_BYTES_MAX: usize = 256 << 10;

/// The reservations of a connection.
pub(super) struct Holdings<'a> {
    request_pool: &'a Arc<MemoryPool>,
    reply_pool: &'a Arc<MemoryPool>,
    requests: Reservation,
    replies: Reservation,
    overdraft: Option<Overdraft>,
    awaited_overdraft: Option<BoxFuture<'a, Overdraft>>,
    /// The end of the present [`PACE_TIME`], and the bytes that were moved in it.
    pace: Option<(Pin<Box<Sleep>>, usize)>,
}

impl<'a> Holdings<'a> {
    pub(super) fn new(request_pool: &'a Arc<MemoryPool>, reply_pool: &'a Arc<MemoryPool>) -> Self {
        let (requests, replies) = Default::default();
        Holdings {
            request_pool,
            reply_pool,
            requests,
            replies,
            overdraft: None,
            awaited_overdraft: None,
            pace: None,
        }
    }

    /// Sets the bytes of the requests.
    pub(super) fn count_requests(&mut self, bytes: usize) {
        let counted = bytes.saturating_sub(UNCOUNTED_BYTES);
        if counted < self.requests.bytes() && counted <= LEFT_BYTES_MAX {
            self.overdraft = None;
        }
        self.request_pool.count(&mut self.requests, counted);
    }

    /// Sets the bytes of the unsent replies. Returns false if they have grown far beyond the limit,
    /// which only those can do that were not reserved.
    pub(super) fn count_replies(&mut self, bytes: usize) -> bool {
        let counted = bytes.saturating_sub(UNCOUNTED_BYTES);
        let has_grown = counted > self.replies.bytes();
        self.reply_pool.count(&mut self.replies, counted);
        !(has_grown && self.replies.pool().is_some_and(MemoryPool::is_overrun))
    }

    /// Takes over the reservation of a job, after its replies have joined the `unsent` bytes.
    pub(super) fn adopt(&mut self, memory: Reservation, unsent: usize) -> bool {
        if memory.bytes() > 0 {
            self.replies = memory;
        }
        // The time of the job was not the client's.
        self.pace.take_if(|_| self.replies.bytes() == 0);
        self.count_replies(unsent)
    }

    /// True if others may wait for the unsent replies.
    pub(super) fn has_replies(&self) -> bool {
        self.replies.bytes() > 0
    }

    /// Notes bytes that the client has sent or read.
    pub(super) fn note_traffic(&mut self, bytes: usize) {
        if let Some((_, moved)) = &mut self.pace {
            *moved += bytes;
        }
    }

    /// Gives up the place in the line for the overdraft. A connection that is not reading would
    /// hold up those behind it.
    pub(super) fn stop_reading(&mut self) {
        self.awaited_overdraft = None;
    }

    /// Waits until the connection may read more.
    pub(super) fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let pool = self.request_pool;
        if self.requests.bytes() == 0 || pool.has_room() {
            // The next in the line wakes up, and finds the room too.
            (self.overdraft, self.awaited_overdraft) = (None, None);
        } else if self.overdraft.is_none() {
            let awaited = self.awaited_overdraft.get_or_insert_with(|| Box::pin(pool.overdraft()));
            self.overdraft = Some(ready!(awaited.as_mut().poll(cx)));
            self.awaited_overdraft = None;
        }
        Poll::Ready(())
    }

    /// Returns an error when the client is too slow for the memory that it holds. Its requests
    /// count only if the connection `is_reading`.
    pub(super) fn poll_too_slow(&mut self, cx: &mut Context<'_>, is_reading: bool) -> Poll<io::Error> {
        let requests = self.requests.pool().filter(|_| is_reading && self.awaited_overdraft.is_none());
        let pools = [requests, self.replies.pool()];
        if pools.iter().all(Option::is_none) {
            self.pace = None;
            return Poll::Pending;
        }
        loop {
            let (end, moved) = self.pace.get_or_insert_with(|| (Box::pin(sleep(PACE_TIME)), 0));
            ready!(end.as_mut().poll(cx));
            if *moved < PACE_BYTES && pools.into_iter().flatten().any(MemoryPool::is_wanted) {
                let bytes = self.requests.bytes() + self.replies.bytes();
                tracing::warn!(bytes, "closing a slow Redis client, because others wait for its memory");
                return Poll::Ready(io::ErrorKind::TimedOut.into());
            }
            self.pace = None;
        }
    }
}
