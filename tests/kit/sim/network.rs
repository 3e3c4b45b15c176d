//! The simulated network: the arrival times of messages, and the links that are cut.

use super::plan::{FaultKind, Plan};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

/// Directed links between all nodes.
pub(super) struct Network {
    nodes: usize,
    /// For each link, the number of partitions that cut it.
    cuts: Vec<u32>,
    /// For each link, the arrival times of its last ordinary and its last urgent message. Without
    /// reordering, the next one of that kind arrives later.
    last_us: Vec<[u64; 2]>,
    /// For each link, the time when it has sent its queued messages.
    busy_until_us: Vec<u64>,
    /// True after the last fault.
    is_reliable: bool,
    pub(super) sent: u64,
    pub(super) dropped: u64,
}

impl Network {
    pub(super) fn new(nodes: usize) -> Network {
        let links = nodes * nodes;
        Network {
            nodes,
            cuts: vec![0; links],
            last_us: vec![[0; 2]; links],
            busy_until_us: vec![0; links],
            is_reliable: false,
            sent: 0,
            dropped: 0,
        }
    }

    /// Sends a message. Returns its arrival times: none if it is lost, two if it is duplicated.
    /// An urgent message overtakes those that wait for the link.
    pub(super) fn send(
        &mut self,
        plan: &Plan,
        rng: &mut ChaCha8Rng,
        now_us: u64,
        link: (usize, usize),
        (bytes, is_urgent): (usize, bool),
    ) -> Vec<u64> {
        let at = self.at(link);
        self.sent += 1;
        let is_lost = plan.has(FaultKind::Loss) && !self.is_reliable && rng.random_ratio(1, plan.loss);
        if self.cuts[at] > 0 || is_lost {
            self.dropped += 1;
            return Vec::new();
        }
        let sending_us = bytes as u64 * 1_000_000 / plan.bytes_per_second;
        self.busy_until_us[at] = self.busy_until_us[at].max(now_us) + sending_us;
        let sent_us = if is_urgent { now_us + sending_us } else { self.busy_until_us[at] };
        let mut arrives = sent_us + plan.delay_us + rng.random_range(0..=plan.jitter_us);
        if self.is_reliable || !plan.has(FaultKind::Reordering) {
            let last_us = &mut self.last_us[at][usize::from(is_urgent)];
            arrives = arrives.max(*last_us + 1);
            *last_us = arrives;
        }
        let twice =
            plan.has(FaultKind::Duplication) && !self.is_reliable && rng.random_ratio(1, plan.duplication);
        if twice {
            vec![arrives, arrives + plan.delay_us + rng.random_range(0..=plan.jitter_us)]
        } else {
            vec![arrives]
        }
    }

    /// Cuts a link. Several partitions may cut the same link.
    pub(super) fn cut(&mut self, link: (usize, usize)) {
        let at = self.at(link);
        self.cuts[at] += 1;
    }

    /// Ends the effect of one [`Network::cut`].
    pub(super) fn heal(&mut self, link: (usize, usize)) {
        let at = self.at(link);
        self.cuts[at] = self.cuts[at].saturating_sub(1);
    }

    /// Returns the time that the links need for messages already queued.
    pub(super) fn backlog_us(&self, now_us: u64) -> u64 {
        self.busy_until_us.iter().max().map_or(0, |until_us| until_us.saturating_sub(now_us))
    }

    /// Heals all links, and loses no more messages.
    pub(super) fn make_reliable(&mut self) {
        self.cuts.fill(0);
        self.is_reliable = true;
    }

    /// Returns true if the link works in both directions.
    pub(super) fn is_open(&self, one: usize, other: usize) -> bool {
        self.cuts[self.at((one, other))] == 0 && self.cuts[self.at((other, one))] == 0
    }

    fn at(&self, (from, to): (usize, usize)) -> usize {
        from * self.nodes + to
    }
}
