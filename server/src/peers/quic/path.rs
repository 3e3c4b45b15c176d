//! An estimate of a connection's path: its round trip without queues, and the bytes that fill it.
//!
//! Polls overtake data only while the data is still in this node. A router with a large buffer
//! loses nothing, and would hold them up for seconds. So while round trips are much longer than
//! usual, the window is limited to what the path delivers in little more than the usual time.

use std::time::Duration;

/// Time in the network's queues beyond which they count as long, unless the round trip is longer.
const QUEUE_TIME_MAX: Duration = Duration::from_millis(150);
/// Number of rounds in a row with long queues that limit the window. Fewer may be a stall of the
/// peer.
const LONG_ROUNDS_MIN: u8 = 2;
/// The lowest limit of the window: about eight packets.
const WINDOW_MIN: u64 = 12_000;

/// The estimate. A round ends when a packet that was sent after its start is acknowledged.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::peers) struct PathEstimate {
    /// The round trip without queues.
    round_trip: Option<Duration>,
    /// The shortest round trip in this round.
    shortest: Option<Duration>,
    /// The most bytes that recent rounds have delivered within `round_trip`.
    bytes: u64,
    long_rounds: u8,
    window_max: Option<u64>,
}

impl PathEstimate {
    /// Returns the bytes in flight that fill the path: the bandwidth times the round trip.
    pub(in crate::peers) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the window that keeps the network's queues short.
    pub(super) fn window_max(&self) -> u64 {
        self.window_max.unwrap_or(u64::MAX)
    }

    pub(super) fn on_ack(&mut self, round_trip: Duration) {
        self.shortest = Some(round_trip.min(self.shortest.unwrap_or(Duration::MAX)));
    }

    pub(super) fn end_round(&mut self, delivered: u64, took: Duration) {
        let Some(shortest) = self.shortest.take() else { return };
        let usual = *self.round_trip.insert(shortest.min(self.round_trip.unwrap_or(Duration::MAX)));
        let within = |time: Duration| (delivered as f64 * time.div_duration_f64(took.max(shortest))) as u64;
        self.bytes = within(usual).max(self.bytes / 8 * 7);
        let allowed = usual.max(QUEUE_TIME_MAX);
        let is_long = shortest > usual + allowed;
        self.long_rounds = if is_long { self.long_rounds.saturating_add(1) } else { 0 };
        if self.long_rounds < LONG_ROUNDS_MIN {
            // The bandwidth may have grown.
            self.window_max = self.window_max.map(|bytes| bytes.saturating_add(bytes / 8));
        } else if delivered > 2 * WINDOW_MIN {
            self.window_max = Some(within(usual + allowed / 2).max(WINDOW_MIN));
        } else {
            // So few bytes make no long queue: the route has changed.
            *self = PathEstimate { round_trip: Some(shortest), ..PathEstimate::default() };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends up to 4 MB at a time over a path with an endless queue. Returns the bytes per second
    /// of the last round, and the longest round trip of the last half of the rounds.
    fn send(path: &mut PathEstimate, bytes_per_s: u64, round_trip_ms: u64) -> (u64, u64) {
        let (mut rate, mut longest_ms) = (0, 0);
        for round in 0..40 {
            let window = path.window_max().min(4_000_000);
            let took_ms = round_trip_ms.max(window * 1_000 / bytes_per_s);
            path.on_ack(Duration::from_millis(took_ms));
            path.end_round(window, Duration::from_millis(took_ms));
            rate = window * 1_000 / took_ms;
            longest_ms = if round < 20 { 0 } else { longest_ms.max(took_ms) };
        }
        (rate, longest_ms)
    }

    #[test]
    fn a_long_queue_is_kept_short_and_a_longer_route_is_no_queue() {
        let mut path = PathEstimate::default();
        assert_eq!(send(&mut path, 1 << 30, 40), (100_000_000, 40));
        assert_eq!(path.bytes(), 4_000_000);
        let (rate, longest_ms) = send(&mut path, 1_000_000, 40);
        assert!(rate >= 1_000_000 && longest_ms < 250, "{rate} bytes/s, {longest_ms} ms");
        assert_eq!(send(&mut path, 1 << 30, 400), (10_000_000, 400));
    }
}
