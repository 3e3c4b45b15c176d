//! The bytes of answers that may be on their way between two nodes.
//!
//! A long link is full only while a round trip's bytes are under way. But more would only wait, at
//! the link or at a busy node. So the window doubles in each round of prompt answers, and halves in
//! each round of late ones.

/// Number of round trips within which an answer is prompt. On a lossy link each answer takes two or
/// three, because it waits for packets that are sent again.
const PROMPT_ROUND_TRIPS: u64 = 4;

/// The window for the answers of one node to another. It is closed at first: a few answers are
/// allowed without it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Window {
    bytes: usize,
}

/// An answer that has arrived.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival {
    pub(crate) bytes: usize,
    /// Bytes of all answers that were under way, with this one.
    pub(crate) open_bytes: usize,
    /// Time since its request, in milliseconds.
    pub(crate) took_ms: u64,
    /// The shortest round trip of the connection, in milliseconds.
    pub(crate) round_trip_ms: u64,
}

impl Window {
    pub(crate) fn bytes(self) -> usize {
        self.bytes
    }

    /// Widens or narrows the window. It grows only as far as it is used.
    pub(crate) fn adapt(&mut self, arrival: Arrival) {
        let Arrival { bytes, open_bytes, took_ms, round_trip_ms } = arrival;
        self.bytes = if took_ms < round_trip_ms.saturating_mul(PROMPT_ROUND_TRIPS) {
            self.bytes.max(open_bytes.saturating_add(bytes))
        } else {
            self.bytes.min(open_bytes).saturating_sub(bytes.div_ceil(2))
        };
    }
}
