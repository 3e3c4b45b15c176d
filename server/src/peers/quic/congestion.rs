//! Congestion control: the number of bytes that a connection may have in flight.
//!
//! quinn's BBR keeps its speed when packets are lost at random. But it also does so on a link that
//! is full, and then loses half of its packets. So its window has a [`Ceiling`] here. Its estimate
//! of the bandwidth is erratic, so the window also has a floor: twice the [`PathEstimate`].
//! `docs/decisions/congestion-control.md` gives the reasons.
//!
//! - A ceiling. BBR's estimate of the bandwidth never falls, and on a full narrow link it would
//!   lose over half of its packets. So a round trip that loses more than 5 % of its bytes, and more
//!   than 12 kB, lowers the ceiling to nine tenths of what arrived, but not below half of what was
//!   sent. Each other round trip raises the ceiling, by more than the one before.
//! - A floor. When a load begins, BBR's window can fall to four packets, and replication lags. On a
//!   long, lossy link the window also stays far below what the link can carry. So the floor is
//!   twice the bytes that recent round trips have delivered, and at least the initial 240 kB.
//! - Short queues. A router with a large buffer loses nothing, and polls would wait in it behind
//!   data. When two round trips in a row take 150 ms longer than usual, and twice as long, the
//!   window is cut to what arrives with half of that delay (`path.rs`). If that does not
//!   help, the route has changed, and its round trip becomes the usual one.

use super::path::PathEstimate;
use super::saturation::MeteredFactory;
use quinn::congestion::{BbrConfig, Controller, ControllerFactory, CubicConfig};
use quinn_proto::RttEstimator;
use std::any::Any;
use std::sync::Arc;
use std::time::Instant;

/// Maximum bytes of all streams that were received but not read, or sent but not acknowledged. At
/// the limit the sender waits.
pub(super) const CONNECTION_WINDOW: u32 = 42 << 20;
/// Percentage of a round trip's bytes that may be lost. Beyond it the link counts as full.
const LOST_PERCENT_MAX: u64 = 5;
/// Bytes that any round trip may lose: about eight packets. Fewer may be chance.
const LOST_BYTES_TOLERATED: u64 = 12_000;

/// An algorithm for congestion control. It governs only what this node sends, so peers may differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CongestionControl {
    /// BBR, which follows the rate at which data arrives.
    Bbr,
    /// CUBIC, which takes each lost packet for congestion.
    Cubic,
}

impl CongestionControl {
    /// Parses the value of `--congestion-control`.
    pub fn of_name(name: &str) -> Option<Self> {
        match name {
            "bbr" => Some(Self::Bbr),
            "cubic" => Some(Self::Cubic),
            _ => None,
        }
    }

    pub(super) fn factory(self) -> Arc<dyn ControllerFactory + Send + Sync> {
        Arc::new(MeteredFactory(match self {
            Self::Bbr => Arc::new(CappedBbrFactory),
            Self::Cubic => Arc::new(CubicConfig::default()),
        }))
    }
}

struct CappedBbrFactory;

impl ControllerFactory for CappedBbrFactory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let bbr = Arc::new(BbrConfig::default()).build(now, mtu);
        Box::new(CappedBbr { bbr, ceiling: Ceiling::new(now), path: PathEstimate::default() })
    }
}

/// BBR with a floor and a ceiling for its window.
struct CappedBbr {
    bbr: Box<dyn Controller>,
    ceiling: Ceiling,
    path: PathEstimate,
}

impl Controller for CappedBbr {
    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet: u64) {
        self.bbr.on_sent(now, bytes, last_packet);
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        self.bbr.on_ack(now, sent, bytes, app_limited, rtt);
        if sent > self.ceiling.round_began {
            self.path.end_round(self.ceiling.delivered, now - self.ceiling.round_began);
        }
        self.path.on_ack(now - sent);
        self.ceiling.on_ack(now, sent, bytes);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, last_acked: Option<u64>) {
        self.bbr.on_end_acks(now, in_flight, app_limited, last_acked);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        self.bbr.on_congestion_event(now, sent, is_persistent, lost_bytes);
        self.ceiling.lost += lost_bytes;
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.bbr.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        // BBR lowers its window to probe the round trip. At the start of a load it knows no
        // bandwidth yet, and would stall the link with a window of four packets.
        let floor = self.bbr.initial_window().max(2 * self.path.bytes());
        self.bbr.window().max(floor).min(self.ceiling.bytes).min(self.path.window_max())
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(CappedBbr { bbr: self.bbr.clone_box(), ..*self })
    }

    fn initial_window(&self) -> u64 {
        self.bbr.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

/// An upper limit for the window. A round trip with heavy loss lowers it to a little less than the
/// link has delivered. Each other one raises it, by more than the one before.
#[derive(Clone, Copy, Debug)]
struct Ceiling {
    bytes: u64,
    /// Start of this round. It ends when a packet that was sent later is acknowledged.
    round_began: Instant,
    /// Bytes that were acknowledged in this round.
    delivered: u64,
    /// Bytes that were found lost in this round.
    lost: u64,
    /// Number of rounds since the last heavy loss.
    calm_rounds: u64,
}

impl Ceiling {
    fn new(now: Instant) -> Ceiling {
        Ceiling { bytes: CONNECTION_WINDOW.into(), round_began: now, delivered: 0, lost: 0, calm_rounds: 0 }
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64) {
        if sent > self.round_began {
            self.end_round(now);
        }
        self.delivered += bytes;
    }

    fn end_round(&mut self, now: Instant) {
        let sent = self.delivered + self.lost;
        if self.lost > LOST_BYTES_TOLERATED.max(sent * LOST_PERCENT_MAX / 100) {
            // A short outage delivers nothing, and says nothing about the bandwidth.
            self.bytes = self.bytes.min((self.delivered / 10 * 9).max(sent / 2));
            self.calm_rounds = 0;
        } else {
            self.calm_rounds += 1;
            let step = (self.bytes / 256).saturating_mul(self.calm_rounds);
            self.bytes = self.bytes.saturating_add(step).min(CONNECTION_WINDOW.into());
        }
        assert!(self.bytes >= LOST_BYTES_TOLERATED / 2, "the window has room for some packets");
        *self = Ceiling { round_began: now, delivered: 0, lost: 0, ..*self };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    /// Bytes that the sender wants to have in flight.
    const WANTED: u64 = 2_000_000;

    /// Sends over a link that `delivers` a part of each round. Returns the bytes that were sent and
    /// delivered in an average round.
    fn send(ceiling: &mut Ceiling, rounds: u64, delivers: impl Fn(u64) -> u64) -> (u64, u64) {
        let mut total = (0, 0);
        for _ in 0..rounds {
            let sent = ceiling.bytes.min(WANTED);
            let at = ceiling.round_began + Duration::from_millis(1);
            ceiling.on_ack(at + Duration::from_millis(140), at, delivers(sent));
            ceiling.lost += sent - delivers(sent);
            total = (total.0 + sent, total.1 + delivers(sent));
        }
        (total.0 / rounds, total.1 / rounds)
    }

    #[test]
    fn random_loss_does_not_slow_the_sender() {
        let mut ceiling = Ceiling::new(Instant::now());
        assert_eq!(send(&mut ceiling, 100, |sent| sent / 100 * 97).0, WANTED);
    }

    #[test]
    fn a_full_link_is_used_and_not_flooded() {
        let mut ceiling = Ceiling::new(Instant::now());
        send(&mut ceiling, 10, |sent| sent.min(200_000));
        let (sent, delivered) = send(&mut ceiling, 1_000, |sent| sent.min(200_000));
        assert!(delivered > 180_000 && sent - delivered < sent / 20, "{delivered} of {sent}");
    }

    #[test]
    fn the_full_speed_returns_after_an_outage() {
        let mut ceiling = Ceiling::new(Instant::now());
        send(&mut ceiling, 100, |_| 0);
        assert!(ceiling.bytes < 20_000, "{ceiling:?}");
        send(&mut ceiling, 60, |sent| sent);
        assert!(ceiling.bytes >= WANTED, "{ceiling:?}");
    }
}
