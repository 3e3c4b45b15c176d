//! The state of repairs that are under way: of replicas of this node, and of peers' replicas.

use super::{Figures, Output};
use crate::id::{NodeId, ShardId};
use crate::message::{Message, RepairRequestId};
use crate::repair::{Receiver, RepairRequest, Source};

/// A repair of a replica of this node.
#[derive(Clone, Debug)]
pub(super) struct Repair {
    pub(super) from: NodeId,
    pub(super) request: RepairRequestId,
    pub(super) ask: RepairRequest,
    /// When the request was sent, or is to be sent.
    pub(super) asked_ms: u64,
    pub(super) is_sent: bool,
    /// When the source last answered an earlier request of another repair. The answer to this one
    /// waits behind those.
    pub(super) queued_ms: u64,
    pub(super) tries: u32,
    pub(super) receiver: Receiver,
    pub(super) figures: Figures,
}

impl Repair {
    /// Returns the message that ends the repair at its source.
    pub(super) fn close(&self, shard: ShardId) -> Output {
        let id = RepairRequestId { number: self.request.number + 1, ..self.request };
        Output::Send { to: self.from, message: Message::Ask { shard, id, ask: RepairRequest::Close } }
    }

    /// Counts a further try, and returns the message with the request.
    pub(super) fn send(&mut self, now_ms: u64, shard: ShardId) -> Output {
        self.asked_ms = now_ms;
        self.is_sent = true;
        self.tries += 1;
        Output::Send {
            to: self.from,
            message: Message::Ask { shard, id: self.request, ask: self.ask.clone() },
        }
    }
}

/// A repair of a peer's replica that reads from this node.
#[derive(Clone, Debug)]
pub(super) struct RepairSource {
    /// The last request.
    pub(super) request: RepairRequestId,
    pub(super) source: Source,
    pub(super) asked_ms: u64,
    /// Maximum size of the answer to the last request, in bytes.
    pub(super) bytes_max: usize,
}

impl RepairSource {
    /// True while rows are read for an answer.
    pub(super) fn is_reading(&self) -> bool {
        self.source.is_reading()
    }
}
