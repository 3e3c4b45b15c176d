//! Finds out if a link is full: if this node has more to send than the network delivers.
//!
//! A link is full while packets are acknowledged steadily, and further ones wait for the congestion
//! window or in a long queue of the network. Other causes look different. A frozen peer
//! acknowledges nothing. A slow peer, or one with a full disk, stops reading or asking, and then
//! nothing waits for the window.

use quinn::Connection;
use quinn::congestion::{Controller, ControllerFactory};
use quinn_proto::RttEstimator;
use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Time in which the weight of the past falls to 1/e.
const MEMORY: Duration = Duration::from_secs(4);
/// Share of the recent time for which a link must have been full. It takes 5 s to reach that.
const FULL_SHARE_MIN: f64 = 0.7;
/// Time beyond a round trip after which an acknowledgement is not steady, or a queue is long.
const SLACK: Duration = Duration::from_millis(150);
/// Bytes in flight up to which a long round trip is no sign of a queue: the route may have changed.
const QUEUED_BYTES_MIN: u64 = 128 << 10;

/// Returns the bytes per second that a connection delivers, if it has been full for some seconds.
pub(in crate::peers) fn full_bytes_per_s(connection: &Connection) -> Option<u64> {
    let controller = connection.congestion_state().into_any();
    controller.downcast_ref::<Metered>()?.meter.full_bytes_per_s(Instant::now())
}

/// A factory that adds a meter to the controllers of another one.
pub(in crate::peers) struct MeteredFactory(pub(in crate::peers) Arc<dyn ControllerFactory + Send + Sync>);

impl ControllerFactory for MeteredFactory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        Box::new(Metered { inner: self.0.clone().build(now, mtu), meter: Meter::new(now), in_flight: 0 })
    }
}

struct Metered {
    inner: Box<dyn Controller>,
    meter: Meter,
    in_flight: u64,
}

impl Controller for Metered {
    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet: u64) {
        self.inner.on_sent(now, bytes, last_packet);
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        self.inner.on_ack(now, sent, bytes, app_limited, rtt);
        let is_queued = self.in_flight > QUEUED_BYTES_MIN && now - sent > 2 * rtt.min() + SLACK;
        self.meter.on_ack(now, bytes, !app_limited || is_queued, rtt.min());
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, last_acked: Option<u64>) {
        self.inner.on_end_acks(now, in_flight, app_limited, last_acked);
        self.in_flight = in_flight;
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        self.inner.on_congestion_event(now, sent, is_persistent, lost_bytes);
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.inner.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        self.inner.window()
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Metered { inner: self.inner.clone_box(), ..*self })
    }

    fn initial_window(&self) -> u64 {
        self.inner.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

/// The time for which a link was full, and the bytes that it delivered meanwhile. Both fade.
#[derive(Clone, Copy, Debug)]
struct Meter {
    last_ack: Instant,
    full_s: f64,
    bytes: f64,
}

impl Meter {
    fn new(now: Instant) -> Meter {
        Meter { last_ack: now, full_s: 0.0, bytes: 0.0 }
    }

    fn on_ack(&mut self, now: Instant, bytes: u64, has_backlog: bool, round_trip: Duration) {
        let gap = now - self.last_ack;
        if !gap.is_zero() {
            let weight = weight(gap);
            *self = Meter { last_ack: now, full_s: self.full_s * weight, bytes: self.bytes * weight };
        }
        if has_backlog && gap <= round_trip + SLACK {
            self.full_s += gap.as_secs_f64();
            self.bytes += bytes as f64;
        }
    }

    fn full_bytes_per_s(&self, now: Instant) -> Option<u64> {
        let share = self.full_s * weight(now - self.last_ack) / MEMORY.as_secs_f64();
        (share >= FULL_SHARE_MIN).then(|| (self.bytes / self.full_s) as u64)
    }
}

fn weight(age: Duration) -> f64 {
    (-age.div_duration_f64(MEMORY)).exp()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Acknowledges 1,000 bytes at an interval, and returns the verdict after a further silence.
    fn verdict(acks: u64, interval_ms: u64, has_backlog: fn(u64) -> bool, silence_s: u64) -> Option<u64> {
        let began = Instant::now();
        let mut meter = Meter::new(began);
        for ack in 1..=acks {
            let now = began + Duration::from_millis(ack * interval_ms);
            meter.on_ack(now, 1_000, has_backlog(ack), Duration::from_millis(100));
        }
        meter.full_bytes_per_s(meter.last_ack + Duration::from_secs(silence_s))
    }

    #[test]
    fn only_a_lasting_backlog_with_steady_acknowledgements_is_a_full_link() {
        assert!(verdict(600, 10, |_| true, 0).is_some_and(|rate| rate.abs_diff(100_000) < 100));
        assert_eq!(verdict(400, 10, |_| true, 0), None, "a burst of 4 s");
        assert_eq!(verdict(6_000, 10, |ack| ack % 100 < 50, 0), None, "a peer that reads half of the time");
        assert_eq!(verdict(100, 500, |_| true, 0), None, "a peer that stalls again and again");
        assert_eq!(verdict(6_000, 10, |_| true, 2), None, "a peer that has frozen");
    }
}
