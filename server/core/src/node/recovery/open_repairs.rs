//! The state of repairs that are under way: of replicas of this node, and of peers' replicas.

use crate::base::id::{NodeId, ShardId};
use crate::message::{Message, RepairRequestId};
use crate::node::{Figures, Output};
use crate::repair::{Receiver, RepairRequest, Source};

/// A repair of a replica of this node.
#[derive(Clone, Debug)]
pub(crate) struct Repair {
    pub(crate) from: NodeId,
    pub(crate) request: RepairRequestId,
    pub(crate) ask: RepairRequest,
    /// When the request was sent, or is to be sent.
    pub(crate) asked_ms: u64,
    pub(crate) is_sent: bool,
    /// When the source last answered an earlier request of another repair. The answer to this one
    /// waits behind those.
    pub(crate) queued_ms: u64,
    pub(crate) tries: u32,
    pub(crate) receiver: Receiver,
    pub(crate) figures: Figures,
}

impl Repair {
    /// Returns the message that ends the repair at its source.
    pub(crate) fn close(&self, shard: ShardId) -> Output {
        let id = RepairRequestId { number: self.request.number + 1, ..self.request };
        Output::Send { to: self.from, message: Message::Ask { shard, id, ask: RepairRequest::Close } }
    }

    /// Counts a further try, and returns the message with the request.
    pub(crate) fn send(&mut self, now_ms: u64, shard: ShardId) -> Output {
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
pub(crate) struct RepairSource {
    /// The last request.
    pub(crate) request: RepairRequestId,
    pub(crate) source: Source,
    pub(crate) asked_ms: u64,
    /// Maximum size of the answer to the last request, in bytes.
    pub(crate) bytes_max: usize,
}

impl RepairSource {
    /// True while rows are read for an answer.
    pub(crate) fn is_reading(&self) -> bool {
        self.source.is_reading()
    }
}
