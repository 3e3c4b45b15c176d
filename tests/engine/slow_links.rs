//! Slow links: deltas that a node pulls over one arrive once, about as fast as the link allows.
//!
//! The link is a queue with a rate, from n1 to n2; the way back takes no time. Sizes and rates are
//! those of a real link divided by one factor, so that the times are real.

use meridian_core::base::codec::Encode;
use meridian_core::base::id::ShardId;
use meridian_core::base::name::ShardCount;
use meridian_core::message::Message;
use meridian_core::node::Config;
use meridian_tests::lab::{Lab, bucket, config, key, put};
use std::collections::VecDeque;

const N1: usize = 0;
const N2: usize = 1;
/// Factor by which sizes and rates are smaller than those of a real link.
const SMALLER: usize = 16;
/// Maximum number of bytes that wait for the link. More are dropped.
const WAITING_BYTES_MAX: usize = (32 << 20) / SMALLER;
/// Time between two steps of the link, in milliseconds.
const STEP_MS: usize = 10;

/// A link from n1 to n2.
struct Link {
    /// Bytes that the link carries in a second.
    rate_bytes: usize,
    /// Messages that wait, in order.
    queue: VecDeque<Vec<u8>>,
    /// Bytes of the first message that were carried.
    carried: usize,
    /// Bytes that were carried in total.
    sent: usize,
    dropped: usize,
    /// Maximum number of answers that waited at a time.
    open_most: usize,
}

impl Link {
    fn new(rate_bytes: usize) -> Link {
        Link { rate_bytes, queue: VecDeque::new(), carried: 0, sent: 0, dropped: 0, open_most: 0 }
    }

    /// Moves the messages of the nodes to the link.
    fn take(&mut self, lab: &mut Lab) {
        lab.carry(N2, N1);
        for (_, bytes) in lab.take_messages(N2) {
            let waiting: usize = self.queue.iter().map(Vec::len).sum();
            if !self.queue.is_empty() && waiting + bytes.len() > WAITING_BYTES_MAX {
                self.dropped += bytes.len();
            } else {
                self.queue.push_back(bytes);
            }
        }
        let is_answer = |bytes: &&Vec<u8>| matches!(Message::from_bytes(bytes), Ok(Message::Missing { .. }));
        self.open_most = self.open_most.max(self.queue.iter().filter(is_answer).count());
    }

    /// Advances the time by one step, and delivers the messages that arrive.
    fn pass(&mut self, lab: &mut Lab) {
        self.take(lab);
        let mut budget = self.rate_bytes * STEP_MS / 1000;
        while let Some(first) = self.queue.front() {
            let part = budget.min(first.len() - self.carried);
            (self.carried, self.sent, budget) = (self.carried + part, self.sent + part, budget - part);
            if self.carried < first.len() {
                break;
            }
            self.carried = 0;
            lab.deliver(N2, self.queue.pop_front().map(|bytes| (N1, bytes)).into_iter().collect());
            self.take(lab);
        }
        lab.now_ms += STEP_MS as u64;
    }
}

/// Writes values on n1, evenly over the shards; n2 knows nothing of them. Returns the number of
/// bytes too.
fn written(shards: u16, values: usize, value_bytes: usize, config: Config) -> (Lab, usize) {
    let shards = ShardCount::new(shards).expect("a power of two");
    let pull_bytes_max = config.pull_bytes_max / SMALLER;
    let window_bytes_max = config.window_bytes_max / SMALLER;
    let mut lab = Lab::with(2, Config { shards, pull_bytes_max, window_bytes_max, ..config });
    lab.step_ms = 0;
    for at in 0..values {
        let shard = shards.shards().nth(at % usize::from(shards.get())).expect("there are as many");
        let mut names = (0..).map(|n| format!("k{at}-{n}"));
        let name = names.find(|name| shards.shard_of(&bucket(), &key(name)) == shard);
        lab.write(N1, &name.expect("a key in each shard"), put(&"v".repeat(value_bytes)));
        lab.take_messages(N2);
    }
    (lab, values * value_bytes)
}

fn is_done(lab: &Lab) -> bool {
    let vector = |at: usize, shard| Some(lab.members[at].node.replica(ShardId(shard))?.vector());
    (0..).map_while(|shard| Some((vector(N1, shard)?, vector(N2, shard)?))).all(|(one, other)| one == other)
}

/// Lets n2 catch up over a link. Returns the sent bytes and the time, both in percent of the
/// minimum.
fn catches_up(mbits: f64, shards: u16, values: usize, value_bytes: usize, config: Config) -> (usize, usize) {
    let (mut lab, needed) = written(shards, values, value_bytes / SMALLER, config);
    let mut link = Link::new((mbits * 125_000.0) as usize / SMALLER);
    let (begun_ms, ideal_ms) = (lab.now_ms, needed * 1000 / link.rate_bytes);
    lab.reconnect(N1, N2);
    while !is_done(&lab) {
        for _ in 0..10 {
            link.pass(&mut lab);
        }
        lab.tick_all(0);
        assert!(lab.now_ms - begun_ms < 10 * ideal_ms as u64, "it takes ten times as long as it must");
    }
    let took_ms = (lab.now_ms - begun_ms) as usize;
    let sent = link.sent + link.queue.iter().map(Vec::len).sum::<usize>() + link.dropped;
    println!(
        "{mbits} Mbit/s, {shards} shards, {values} values of {value_bytes} bytes: {sent} bytes for {needed} (dropped \
         {}), {took_ms} ms for {ideal_ms}, {} answers under way at most",
        link.dropped, link.open_most
    );
    (sent * 100 / needed, took_ms * 100 / ideal_ms)
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_what_a_slow_link_carries_it_carries_once() {
    for (mbits, shards, values, value_bytes) in [
        (2.0, 64, 512, 64 << 10),
        (3.5, 64, 512, 64 << 10),
        (20.0, 64, 64, 2 << 20),
        (100.0, 64, 32, 8_300_000),
        (2.0, 8, 128, 64 << 10),
        (2.0, 1, 64, 64 << 10),
        (20.0, 1, 8, 8 << 20),
    ] {
        let (sent, took) = catches_up(mbits, shards, values, value_bytes, config());
        assert!(sent <= 130 && took <= 130, "{sent} % of what must be sent, {took} % of the time");
    }
}

#[test]
fn what_a_repair_sends_over_a_slow_link_it_sends_about_once() {
    let (sent, took) = catches_up(4.0, 16, 512, 64 << 10, Config { repair_empty_min: 1, ..config() });
    assert!(sent <= 130 && took <= 130, "{sent} % of what must be sent, {took} % of the time");
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_pulls_and_repairs_fill_a_long_link_within_their_window() {
    for repair_empty_min in [u64::MAX, 1] {
        let shards = if repair_empty_min == 1 { 8 } else { 128 };
        let (mut lab, needed) = written(shards, 2_048, 4_000, Config { repair_empty_min, ..config() });
        let (mut crossings, mut bytes_most) = (0, 0);
        lab.reconnect(N1, N2);
        while !is_done(&lab) {
            let [requests, answers] = [N1, N2].map(|to| lab.take_messages(to));
            bytes_most = answers.iter().map(|(_, bytes)| bytes.len()).sum::<usize>().max(bytes_most);
            lab.tick_all(75);
            lab.deliver(N1, requests);
            lab.deliver(N2, answers);
            crossings += 1;
            assert!(crossings < 2 * 25, "8 answers of the usual size at a time would take 60 round trips");
        }
        let window = lab.config.window_bytes_max;
        assert!(needed > 7 * window && bytes_most <= window * 5 / 4, "{bytes_most} bytes were under way");
    }
}
