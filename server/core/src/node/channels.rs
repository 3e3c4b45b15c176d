//! Publications of clients.

use super::{Node, Now, Output};
use crate::id::NodeId;
use crate::publication::Publication;
use alloc::vec::Vec;

impl Node {
    /// Publishes a message to the subscribers at this node. It leaves with the turn's outputs.
    pub fn publish(&mut self, _now: Now, channel: Vec<u8>, payload: Vec<u8>, _to: Vec<NodeId>) {
        let publication = Publication { channel: channel.into(), payload: payload.into() };
        self.turn.outputs.push(Output::Published(publication));
    }
}
