//! The open requests of an HTTP/2 connection, and the progress of their answers.
//!
//! hyper does not tell when it has sent an answer. So it gets the answer in pieces, which record
//! when it drops them. A request is open until the last piece is dropped.

use crate::http::answer::{Answer, Body, patience};
use crate::net::{Slot, Slots};
use bytes::{Buf, Bytes};
use hyper::Response;
use hyper::body::{Frame, SizeHint};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// Maximum bytes of a piece: the usual size of a frame.
const PIECE_BYTES_MAX: usize = 16 << 10;

/// The open requests of a connection.
pub(super) struct OpenRequests {
    open: Mutex<Vec<Weak<OpenRequest>>>,
    begun: Notify,
    /// One permit, for the use of the connection's slot.
    shared_slot: Arc<Semaphore>,
}

/// A request and its answer.
pub(super) struct OpenRequest {
    shared_slot: Option<OwnedSemaphorePermit>,
    own_slot: OnceLock<Slot>,
    unsent: Mutex<UnsentPieces>,
}

struct UnsentPieces {
    count: usize,
    /// Time since which pieces have waited while none was sent.
    since: Instant,
    /// Time for which they may wait without counting as stalled.
    patience: Duration,
}

/// The body of an answer, in pieces.
pub(super) struct TrackedBody {
    body: Body,
    /// Bytes that were taken from `body`, and are in no piece yet.
    rest: Bytes,
    request: Arc<OpenRequest>,
}

/// A part of an answer that waits to be sent.
pub(super) struct Piece {
    bytes: Bytes,
    request: Arc<OpenRequest>,
}

impl OpenRequests {
    pub(super) fn new() -> OpenRequests {
        OpenRequests {
            open: Mutex::default(),
            begun: Notify::new(),
            shared_slot: Arc::new(Semaphore::new(1)),
        }
    }

    /// Records a new request.
    pub(super) fn begin(&self) -> Arc<OpenRequest> {
        let request = Arc::new(OpenRequest {
            shared_slot: self.shared_slot.clone().try_acquire_owned().ok(),
            own_slot: OnceLock::new(),
            unsent: Mutex::new(UnsentPieces { count: 0, since: Instant::now(), patience: Duration::ZERO }),
        });
        let mut open = lock(&self.open);
        open.retain(|other| other.strong_count() > 0);
        open.push(Arc::downgrade(&request));
        self.begun.notify_one();
        request
    }

    /// Waits until a request has begun since the last call.
    pub(super) async fn begun(&self) {
        self.begun.notified().await;
    }

    /// Returns the longest time for which an answer has waited for the client; `None` if no request
    /// is open.
    pub(super) fn longest_stall(&self) -> Option<Duration> {
        let stall = |request: Arc<OpenRequest>| {
            let unsent = lock(&request.unsent);
            let waited = unsent.since.elapsed();
            if unsent.count > 0 && waited > unsent.patience { waited } else { Duration::ZERO }
        };
        lock(&self.open).iter().filter_map(Weak::upgrade).map(stall).max()
    }
}

impl OpenRequest {
    /// Takes a slot, unless the request uses that of the connection. Returns false if none is free.
    pub(super) async fn take_slot(&self, slots: &Slots) -> bool {
        self.shared_slot.is_some() || slots.take().await.is_some_and(|slot| self.own_slot.set(slot).is_ok())
    }

    /// Keeps the request open until its answer has been sent.
    pub(super) fn track(self: Arc<Self>, answer: Answer) -> Response<TrackedBody> {
        lock(&self.unsent).patience = patience(&answer);
        answer.map(|body| TrackedBody { body, rest: Bytes::new(), request: self })
    }
}

impl hyper::body::Body for TrackedBody {
    type Data = Piece;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Piece>>>> {
        while self.rest.is_empty() {
            let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(cx)?) else {
                return Poll::Ready(None);
            };
            // Answers have no trailers.
            self.rest = frame.into_data().unwrap_or_default();
        }
        let length = self.rest.len().min(PIECE_BYTES_MAX);
        let piece = Piece { bytes: self.rest.split_to(length), request: self.request.clone() };
        let mut unsent = lock(&self.request.unsent);
        if unsent.count == 0 {
            unsent.since = Instant::now();
        }
        unsent.count += 1;
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let length = self.body.size_hint().exact();
        length.map(|length| SizeHint::with_exact(length + self.rest.len() as u64)).unwrap_or_default()
    }
}

impl Buf for Piece {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, bytes: usize) {
        self.bytes.advance(bytes);
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        let mut unsent = lock(&self.request.unsent);
        *unsent = UnsentPieces { count: unsent.count - 1, since: Instant::now(), ..*unsent };
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
