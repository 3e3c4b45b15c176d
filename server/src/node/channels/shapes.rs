//! A record of how the names of channels look, which tells the keys that may be named like one.
//!
//! Celery does not wait for the confirmation of its `SUBSCRIBE`, and reads a key of the same name
//! on another connection. The `SUBSCRIBE` may still be in its socket, so the read first lets all
//! connections take what has arrived. That is too expensive for every read. It is done if the key
//! has the length and the first 8 bytes of a channel that has had a subscriber at any node since
//! this node started.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Number of slots. A new shape replaces the one in its slot.
const SLOTS: u64 = 1_024;
/// Number of bytes at the beginning of a name that belong to its shape.
const PREFIX_BYTES: usize = 8;

/// The shapes of the channels that have had subscribers at any node. Two names have the same shape
/// if they are equally long and begin alike.
#[derive(Default)]
pub(super) struct ChannelShapes(OnceLock<Box<[AtomicU64]>>);

impl ChannelShapes {
    pub(super) fn add(&self, channel: &[u8]) {
        let slots = self.0.get_or_init(|| (0..SLOTS).map(|_| AtomicU64::default()).collect());
        let shape = shape(channel);
        slots[(shape % SLOTS) as usize].store(shape, Ordering::Relaxed);
    }

    /// True if one of these names has the shape of a channel.
    pub(super) fn has_any<'a>(&self, names: impl Iterator<Item = &'a Vec<u8>>) -> bool {
        let Some(slots) = self.0.get() else { return false };
        let mut shapes = names.map(|name| shape(name));
        shapes.any(|shape| slots[(shape % SLOTS) as usize].load(Ordering::Relaxed) == shape)
    }
}

fn shape(name: &[u8]) -> u64 {
    xxh3_64_with_seed(&name[..name.len().min(PREFIX_BYTES)], name.len() as u64)
}
