//! The messages that clients publish on channels.

use alloc::sync::Arc;

/// A client's message to the subscribers of a channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publication {
    /// The name of the channel.
    pub channel: Arc<[u8]>,
    /// The content.
    pub payload: Arc<[u8]>,
}

impl Publication {
    /// Returns the approximate memory, in bytes.
    pub fn footprint(&self) -> usize {
        size_of::<Publication>() + self.channel.len() + self.payload.len()
    }
}
