//! Pulls and their answers, which wait beside the driver's queue so that clients can overtake them.
//!
//! - A turn begins with one of them. So a request waits for one, however many have arrived.
//! - After a turn with large values it begins with more, or a busy node would never catch up.
//! - Moves are not urgent. While clients write, here or at a peer, a pause follows each message of
//!   a move, unless another one waits behind it.
//! - They keep their order, and their permits, which limit their number and memory.

use crate::node::handle::{InputPermits, QueueItem};
use meridian_core::message::Message;
use meridian_core::node::{Input, Node, Now};
use meridian_core::store::storage::{Disk, StorageError};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Pause after a turn for a move, as a multiple of the turn's time. Moves then take a fifth of the
/// driver's time.
const PAUSE_RATIO: u32 = 4;
/// Maximum pause. A turn may be long for other reasons, and the move must still get on.
const PAUSE_MAX: Duration = Duration::from_millis(25);
/// Time after a write during which clients count as active.
const CLIENTS_ACTIVE: Duration = Duration::from_millis(100);
/// Bytes that a turn may take from here for each byte of other inputs in the turn before.
const BYTES_RATIO: usize = 4;
/// Bytes beyond which a turn takes no further message from here.
const TURN_BYTES_MAX: usize = 4 << 20;

/// The messages that wait.
#[derive(Default)]
pub(super) struct BulkQueue {
    waiting: VecDeque<Deferred>,
    /// Number of them that belong to no move.
    urgent: usize,
    paused_until: Option<Instant>,
    /// Time of the last write of a client, here or at a peer.
    last_write: Option<Instant>,
    /// Bytes of other inputs in the last turn.
    other_bytes: usize,
    /// True if this turn has taken a message of a move.
    has_moved: bool,
}

struct Deferred {
    input: Box<Input>,
    permits: InputPermits,
    /// True if the message belongs to a move.
    moves: bool,
}

impl BulkQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Keeps an item for a later turn, or returns it if it is for this one.
    pub(super) fn defer(&mut self, item: QueueItem, node: &Node) -> Option<QueueItem> {
        let QueueItem::Input(input, permits) = item else {
            if !matches!(item, QueueItem::Wake) {
                self.last_write = Some(Instant::now());
            }
            return Some(item);
        };
        match &*input {
            Input::Message { message: Message::Fresh { .. } | Message::Relay { .. }, .. } => {
                self.last_write = Some(Instant::now());
            }
            Input::Message { message, .. } if is_bulk(message) => {
                let moves = node.is_of_move(message);
                self.urgent += usize::from(!moves);
                self.waiting.push_back(Deferred { input, permits, moves });
                return None;
            }
            _ => {}
        }
        Some(QueueItem::Input(input, permits))
    }

    /// True if a message waits, and no pause holds it back.
    pub(super) fn is_due(&self) -> bool {
        self.urgent > 0 || !self.is_empty() && self.paused_until.is_none_or(|until| until <= Instant::now())
    }

    /// Passes the messages of this turn to the node. Returns true if there were any. A pull counts
    /// with the size of its answer.
    pub(super) fn step_due(
        &mut self,
        node: &mut Node,
        now: Now,
        disk: &dyn Disk,
        pull_bytes_max: usize,
    ) -> Result<bool, StorageError> {
        let bytes_max = TURN_BYTES_MAX.min(BYTES_RATIO * self.other_bytes);
        let mut bytes = 0;
        while bytes <= bytes_max
            && self.is_due()
            && let Some(Deferred { input, permits, moves }) = self.waiting.pop_front()
        {
            self.urgent -= usize::from(!moves);
            self.has_moved |= moves;
            let is_pull = matches!(*input, Input::Message { message: Message::Pull { .. }, .. });
            bytes += if is_pull {
                pull_bytes_max
            } else {
                permits.memory.map_or(1, |memory| memory.num_permits())
            };
            node.step(now, disk, *input)?;
        }
        Ok(bytes > 0)
    }

    /// Takes note of the bytes of a turn's other inputs.
    pub(super) fn count_others(&mut self, bytes: usize) {
        self.other_bytes = bytes;
    }

    /// Begins a pause if the turn has worked for a move while clients are active.
    pub(super) fn end_turn(&mut self, began: Instant) {
        if std::mem::take(&mut self.has_moved)
            && self.last_write.is_some_and(|at| at.elapsed() < CLIENTS_ACTIVE)
        {
            self.paused_until = Some(Instant::now() + PAUSE_MAX.min(PAUSE_RATIO * began.elapsed()));
        }
    }
}

fn is_bulk(message: &Message) -> bool {
    matches!(message, Message::Pull { .. } | Message::Missing { .. } | Message::Answer { .. })
}
