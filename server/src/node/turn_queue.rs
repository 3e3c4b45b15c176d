//! The queue of turns from the driver to the committer, with a limit on their memory.
//!
//! The limit is in bytes and not in turns. During a slow sync many small turns come, and each
//! request would otherwise wait for a further sync before the driver takes it.

use std::sync::mpsc::{Receiver, Sender, channel};

/// Maximum bytes of the turns that are not released. At the limit the driver waits.
const BYTES_MAX: usize = 128 << 20;
/// Bytes that each turn counts beside its content. They limit the number of turns to 2,048.
const TURN_BYTES: usize = 64 << 10;

/// The driver's end of the queue.
pub struct TurnQueue<T> {
    turns: Sender<(T, QueueShare)>,
    freed: (Sender<usize>, Receiver<usize>),
    bytes: usize,
}

/// A turn's part of the limit. It is free again when it is dropped.
pub struct QueueShare {
    bytes: usize,
    freed: Sender<usize>,
}

impl<T> TurnQueue<T> {
    /// Returns both ends of an empty queue.
    pub fn new() -> (Self, Receiver<(T, QueueShare)>) {
        let (turns, receiver) = channel();
        (TurnQueue { turns, freed: channel(), bytes: 0 }, receiver)
    }

    /// Queues a turn with so many bytes of content, and waits while the queue is full. Returns
    /// false if the other end is gone.
    pub fn send(&mut self, turn: T, bytes: usize) -> bool {
        let share = QueueShare { bytes: TURN_BYTES + bytes, freed: self.freed.0.clone() };
        self.bytes += share.bytes;
        if self.turns.send((turn, share)).is_err() {
            return false;
        }
        self.bytes -= self.freed.1.try_iter().sum::<usize>();
        while self.bytes > BYTES_MAX {
            // An end that goes drops its turns, and so frees their shares.
            self.bytes -= self.freed.1.recv().expect("this end has a sender too");
        }
        true
    }
}

impl Drop for QueueShare {
    fn drop(&mut self) {
        // If the driver has ended, nobody counts any more.
        self.freed.send(self.bytes).ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::thread;

    #[test]
    fn small_turns_do_not_wait_for_a_sync_and_large_ones_do() {
        let (mut queue, turns) = TurnQueue::new();
        assert!((0..2_000).all(|turn| queue.send(turn, 100)));
        thread::scope(|scope| {
            let driver = scope.spawn(|| queue.send(2_000, BYTES_MAX / 2));
            let taken: Vec<_> = turns.iter().take(2_001).collect();
            assert!(!driver.is_finished(), "turns count until they are released");
            drop(taken);
            assert!(driver.join().unwrap());
        });
        assert!(queue.bytes <= BYTES_MAX);
    }

    #[test]
    fn a_committer_that_ends_does_not_leave_the_driver_waiting() {
        let (mut queue, turns) = TurnQueue::new();
        let driver = thread::spawn(move || while queue.send((), BYTES_MAX) {});
        drop((turns.recv().unwrap(), turns));
        driver.join().unwrap();
    }
}
