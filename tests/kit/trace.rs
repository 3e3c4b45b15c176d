//! The hash of a node's turns. The same seed must give the same hash.

use meridian_core::base::codec::Encode;
use meridian_core::node::{Output, Turn};
use std::hash::{Hash, Hasher};
use std::mem;

/// Adds the batch and the outputs of a turn, in order.
pub fn hash_turn(turn: &Turn, hasher: &mut impl Hasher) {
    for (space, key, value) in turn.batch.iter() {
        (space as u8, key, value).hash(hasher);
    }
    for output in &turn.outputs {
        match output {
            Output::Send { to, message } => (to, message.to_bytes()).hash(hasher),
            // Everything else follows from the rows and the messages.
            other => mem::discriminant(other).hash(hasher),
        }
    }
}
