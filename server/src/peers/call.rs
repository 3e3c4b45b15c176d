//! The streams on which peers forward calls.

use quinn::{RecvStream, SendStream};
use tokio::io::Join;

/// A stream for one call and its answer. Dropping it cancels the call.
pub type CallStream = Join<RecvStream, SendStream>;

/// A call that a peer forwards.
pub type ForwardedCall = (Forwarding, CallStream);

/// The form in which a call travels to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forwarding {
    /// Typed frames.
    Frames,
    /// The client's HTTP request, as protocol 2 has it.
    Http,
}
