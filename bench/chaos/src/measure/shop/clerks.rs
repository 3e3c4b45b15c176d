//! The clients of the shop: one for each promise in each region.

use crate::measure::requests::NodeConnections;
use crate::sites::REGIONS;
use anyhow::{Result, ensure};
use meridian_harness::{NodeProcess, PATIENCE, pause_until};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::json;
use std::ops::Range;
use std::time::{Duration, Instant, UNIX_EPOCH};

pub(super) const STOCK: &str = "/v1/kv/shop/stock?type=bounded";
pub(super) const DOCUMENT: &str = "/v1/kv/shop/catalog";
/// Time to live of the lock. It is longer than a fail-over.
pub(super) const LOCK_TTL: Duration = Duration::from_secs(4);
/// Time between the requests of a client that does not sell, and before it repeats a sale.
const INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Errand {
    /// Enqueues a job, and takes the oldest one.
    Job,
    Lock,
    Sale,
    /// Adds a field to an object that all regions share.
    Edit,
}

impl Errand {
    pub(super) const ALL: [Errand; 4] = [Errand::Job, Errand::Lock, Errand::Sale, Errand::Edit];
}

/// The schedule of a client.
pub(super) struct Errands {
    hours: Range<Instant>,
    count: u32,
}

impl Errands {
    /// Spreads requests evenly. The stock runs out after five sixths of the customers, so they take
    /// a little longer than the faults: then it does that in the last fault.
    pub(super) fn spread(errand: Errand, hours: Range<Instant>, customers: u32) -> Errands {
        let length = hours.end - hours.start;
        match errand {
            Errand::Sale => Errands { hours: hours.start..hours.end + length / 8, count: customers },
            _ => Errands { hours, count: length.div_duration_f64(INTERVAL) as u32 },
        }
    }
}

/// A request that got an answer.
#[derive(Clone)]
pub(super) struct Served {
    pub(super) region: usize,
    /// From the first attempt until the answer.
    pub(super) time: Range<Instant>,
    /// The name of the job or the field.
    pub(super) name: String,
    /// The job that was taken, or anything for a granted lock or a sold item.
    pub(super) gain: Option<String>,
}

impl Served {
    pub(super) fn taken(&self) -> Duration {
        self.time.end - self.time.start
    }
}

pub(super) struct Clerk {
    errand: Errand,
    region: usize,
    connections: NodeConnections,
}

impl Clerk {
    pub(super) fn new(errand: Errand, region: usize, node: &NodeProcess) -> Clerk {
        Clerk { errand, region, connections: NodeConnections::new(node) }
    }

    /// Sends all requests. A customer waits for an item or a refusal; others are not repeated.
    pub(super) fn work(mut self, Errands { hours, count }: &Errands) -> Result<Vec<Served>> {
        let (mut served, is_sale) = (Vec::new(), self.errand == Errand::Sale);
        let mut rng = ChaCha8Rng::seed_from_u64((self.errand as u64) << 8 | self.region as u64);
        for number in (0..*count).take_while(|_| is_sale || Instant::now() < hours.end) {
            pause_until(hours.start + (hours.end - hours.start) * number / *count);
            let name = format!("{}-{number}", REGIONS[self.region]);
            let now_ms = UNIX_EPOCH.elapsed()?.as_millis() as u64;
            let key =
                uuid::Builder::from_unix_timestamp_millis(now_ms, &rng.random()).into_uuid().to_string();
            let began = Instant::now();
            let mut gain = self.attempt(&name, &key);
            while let (true, Err(error)) = (is_sale, &gain) {
                ensure!(began.elapsed() < 2 * PATIENCE, "a customer gets no answer: {error:#}");
                pause_until(Instant::now() + INTERVAL);
                gain = self.attempt(&name, &key);
            }
            served.extend(gain.map(|gain| Served {
                region: self.region,
                time: began..Instant::now(),
                name,
                gain,
            }));
        }
        Ok(served)
    }

    fn attempt(&mut self, name: &str, key: &str) -> Result<Option<String>> {
        match self.errand {
            Errand::Job => self.command(&[&format!("RPUSH jobs {name}"), "LMOVE jobs taken LEFT RIGHT"]),
            Errand::Lock => self.command(&[&format!("SET lock {name} NX PX {}", LOCK_TTL.as_millis())]),
            Errand::Sale => self.request("POST", STOCK, key, r#"{"op":"increment","by":-1}"#),
            Errand::Edit => self.request("PATCH", DOCUMENT, key, &json!({"goods": {name: 1}}).to_string()),
        }
    }

    /// Returns the last reply, unless it is nil.
    fn command(&mut self, lines: &[&str]) -> Result<Option<String>> {
        let reply = self.connections.command(16, lines)?.to_string();
        Ok((reply != "nil").then_some(reply))
    }

    /// Returns the answer, unless the stock is sold out.
    fn request(&mut self, method: &str, target: &str, key: &str, body: &str) -> Result<Option<String>> {
        let answer = self.connections.request(method, target, &[("Idempotency-Key", key)], body)?;
        ensure!(answer.status == 200 || answer.field("code") == "insufficient", "{}", answer.text());
        Ok((answer.status == 200).then(|| answer.text()))
    }
}
