//! Events that wait for their clients. They have a limit of their own, so they never take the
//! memory of requests. At the limit, those are dropped whose clients have not read for the longest.

use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Maximum bytes that are handed to a connection at once. They cannot be taken back.
pub(crate) const PIECE_BYTES: usize = 16 << 10;

/// The waiting events of all watches.
#[derive(Clone)]
pub(crate) struct Backlog(Arc<Mutex<WaitingEvents>>);

struct WaitingEvents {
    /// The events, in the order in which they were last read from.
    by_turn: BTreeMap<u64, Vec<u8>>,
    last_turn: u64,
    bytes: usize,
    bytes_max: usize,
}

/// Some events in the backlog. Dropping this frees them.
pub(crate) struct Unsent {
    backlog: Backlog,
    turn: u64,
    sent: usize,
}

/// The events were dropped to make room. Their watch must end.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("the client reads too slowly: resume the stream")]
pub(crate) struct Evicted;

impl Backlog {
    /// Creates a backlog of `bytes_max` bytes. A single larger event is still kept.
    pub(crate) fn new(bytes_max: usize) -> Self {
        Backlog(Arc::new(Mutex::new(WaitingEvents {
            by_turn: BTreeMap::new(),
            last_turn: 0,
            bytes: 0,
            bytes_max,
        })))
    }

    /// Keeps events until their client takes them.
    pub(crate) fn keep(&self, mut events: Vec<u8>) -> Unsent {
        events.shrink_to_fit();
        let mut waiting = self.lock();
        while waiting.bytes + events.len() > waiting.bytes_max
            && let Some((_, oldest)) = waiting.by_turn.pop_first()
        {
            waiting.bytes -= oldest.len();
        }
        Unsent { backlog: self.clone(), turn: waiting.insert(events), sent: 0 }
    }

    fn lock(&self) -> MutexGuard<'_, WaitingEvents> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl WaitingEvents {
    fn insert(&mut self, events: Vec<u8>) -> u64 {
        self.last_turn += 1;
        self.bytes += events.len();
        self.by_turn.insert(self.last_turn, events);
        self.last_turn
    }

    fn remove(&mut self, turn: u64) -> Result<Vec<u8>, Evicted> {
        self.by_turn.remove(&turn).inspect(|events| self.bytes -= events.len()).ok_or(Evicted)
    }
}

impl Unsent {
    /// Returns a copy of the next piece, and the rest if there is one.
    pub(crate) fn split(mut self) -> Result<(Bytes, Option<Unsent>), Evicted> {
        let mut waiting = self.backlog.lock();
        let events = waiting.remove(self.turn)?;
        let piece = Bytes::copy_from_slice(&events[self.sent..events.len().min(self.sent + PIECE_BYTES)]);
        self.sent += piece.len();
        if self.sent == events.len() {
            return Ok((piece, None));
        }
        self.turn = waiting.insert(events);
        drop(waiting);
        Ok((piece, Some(self)))
    }

    /// Takes all of the events.
    pub(crate) fn take(self) -> Result<Vec<u8>, Evicted> {
        self.backlog.lock().remove(self.turn)
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        let _taken_or_evicted = self.backlog.lock().remove(self.turn);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_events_of_a_client_that_reads_outlast_younger_ones_of_a_client_that_does_not() {
        let backlog = Backlog::new(3 * PIECE_BYTES);
        let reads = backlog.keep([vec![1; PIECE_BYTES], vec![2]].concat());
        let stalls = backlog.keep(vec![3; PIECE_BYTES]);
        let (first, reads) = reads.split().unwrap();
        drop(backlog.keep(vec![4; PIECE_BYTES]));
        assert_eq!(stalls.take(), Err(Evicted));
        let (last, rest) = reads.unwrap().split().unwrap();
        assert!(first == vec![1; PIECE_BYTES] && last == vec![2] && rest.is_none());
        assert_eq!(backlog.lock().bytes, 0);
    }
}
