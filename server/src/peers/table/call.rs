//! The streams on which peers forward calls.

use quinn::{RecvStream, SendStream};
use tokio::io::Join;

/// A stream for one call and its answer. Dropping it cancels the call.
pub type CallStream = Join<RecvStream, SendStream>;
