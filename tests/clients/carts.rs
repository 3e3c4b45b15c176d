//! All clients update carts in three regions, while one region after the other is cut off. No
//! answered change may be missing, unless another client has changed or removed the same place, and
//! every credit must be the sum of its increments.

use crate::driver::{CLIENTS, Driver};
use crate::routes;
use anyhow::{Context as _, Result, bail, ensure};
use meridian_harness::{Cluster, Scratch, raise_file_limit, sized};
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

const REGIONS: [&str; 3] = ["eu", "us", "ap"];
/// The changes of `json-update`, and `credit`, which is an increment.
const VERBS: [&str; 6] = ["add", "remove", "qty", "qty", "note", "credit"];
/// The items with which each cart begins. Their numbers are below those of all calls.
const FIRST_ITEMS: u64 = 3;
/// Number of carts that get a quarter of all calls.
const HOT_CARTS: usize = 10;
/// Number of calls that each client has under way.
const AT_ONCE: usize = 3;
/// Number of calls that each client makes in a phase, also on a slow machine.
const CALLS_MIN: usize = 30;

/// A client of one region's node.
struct Shopper {
    region: usize,
    driver: Driver,
    random: ChaCha8Rng,
}

/// A call that was answered.
struct CartCall {
    cart: usize,
    verb: &'static str,
    /// A number that no other call has. It is the new item's sku, the new value, or the increment.
    number: u64,
    /// The number of the closure's runs, and the item that it has chosen the last time.
    runs: u64,
    item: Option<Json>,
}

/// Everything that the clients were told about one cart.
#[derive(Default)]
struct ExpectedCart {
    added: BTreeSet<u64>,
    removed: BTreeSet<u64>,
    /// The values that were written to each field of an item.
    written: BTreeMap<(u64, &'static str), BTreeSet<u64>>,
    /// The values that a client has seen and replaced.
    replaced: BTreeSet<u64>,
    credit: u64,
}

#[test]
fn no_update_of_a_cart_is_lost_while_regions_are_cut_off() -> Result<()> {
    raise_file_limit()?;
    let (carts, phases, phase_time) = sized((50, 6, Duration::ZERO), (1_000, 24, Duration::from_secs(5)));
    let scratch = Scratch::new("clients-carts");
    let cluster = Cluster::build(scratch.path()).regions(&REGIONS).faults().start()?;
    cluster.wait_healthy()?;
    let items: Vec<Json> = (0..FIRST_ITEMS).map(|sku| json!({"sku": sku})).collect();
    let first = json!({"credit": 0, "items": items}).to_string();
    for cart in 0..carts {
        cluster.request(0, "PUT", &format!("/v1/kv/carts/{cart}?type=json"), &first)?;
    }
    cluster.wait_converged()?;
    let mut shoppers = Vec::new();
    for (region, node) in cluster.nodes.iter().enumerate() {
        for client in CLIENTS {
            let mut driver = Driver::start(client, scratch.path())?;
            driver.send(&format!("connect 60 {}", node.url()))?;
            driver.receive()?;
            shoppers.push(Shopper {
                region,
                driver,
                random: ChaCha8Rng::seed_from_u64(shoppers.len() as u64),
            });
        }
    }

    let numbers = &AtomicU64::new(FIRST_ITEMS);
    let mut calls = Vec::new();
    let mut merges = 0;
    for phase in 0..phases {
        // The calls go on while the regions exchange what they have missed.
        let (alone, is_cut) = (phase / 2 % REGIONS.len(), phase % 2 == 0);
        if is_cut {
            cluster.cut_off(alone)?;
        } else {
            cluster.heal(alone)?;
        }
        let end = Instant::now() + phase_time;
        let mut sides = [BTreeSet::new(), BTreeSet::new()];
        thread::scope(|scope| {
            let shopping: Vec<_> = shoppers
                .iter_mut()
                .map(|it| (it.region, scope.spawn(move || it.shop(carts, numbers, end))))
                .collect();
            for (region, shopping) in shopping {
                let answered = shopping.join().expect("a shopper does not panic")?;
                let changes = answered.iter().filter(|call| call.verb == "add" || call.item.is_some());
                sides[usize::from(region == alone)].extend(changes.map(|call| call.cart));
                calls.extend(answered);
            }
            anyhow::Ok(())
        })?;
        if is_cut {
            merges += sides[0].intersection(&sides[1]).count();
        }
    }
    cluster.wait_converged()?;
    println!("{merges} times both sides of a cut have changed the items of one cart");
    assert!(merges > 0, "nothing was merged");
    judge(&cluster, carts, &calls)
}

/// Prints the numbers of calls, and compares each cart with its ledger.
fn judge(cluster: &Cluster, carts: usize, calls: &[CartCall]) -> Result<()> {
    let mut ledgers: Vec<ExpectedCart> = (0..carts).map(|_| ExpectedCart::default()).collect();
    for call in calls {
        ledgers[call.cart].record(call)?;
    }
    let increments = calls.iter().filter(|call| call.verb == "credit").count();
    let repeated = calls.iter().filter(|call| call.runs > 1).count();
    println!(
        "{} updates, of which {repeated} read again, and {increments} increments",
        calls.len() - increments
    );
    let mut wrong = Vec::new();
    for (cart, ledger) in ledgers.iter().enumerate() {
        let stored = routes::read(cluster, "carts", &cart.to_string(), "")?.json();
        wrong.extend(ledger.check(&stored).err().map(|error| format!("cart {cart}: {error}: {stored}")));
    }
    assert!(wrong.is_empty(), "{} carts are wrong:\n{:.5000}", wrong.len(), wrong.join("\n"));
    Ok(())
}

impl Shopper {
    /// Makes calls until the end of a phase. Each must succeed, because its node runs.
    fn shop(&mut self, carts: usize, numbers: &AtomicU64, end: Instant) -> Result<Vec<CartCall>> {
        let (mut running, mut answered) = (BTreeMap::new(), Vec::new());
        loop {
            while running.len() < AT_ONCE && (answered.len() < CALLS_MIN || Instant::now() < end) {
                let among = if self.random.random_ratio(1, 4) { HOT_CARTS } else { carts };
                let cart = self.random.random_range(0..among);
                let verb = *VERBS.choose(&mut self.random).context("there are verbs")?;
                let number = numbers.fetch_add(1, Ordering::Relaxed);
                let line = match verb {
                    "credit" => format!("json-credit local carts {cart} {number}"),
                    _ => format!("json-update local carts {cart} {verb}:{number}"),
                };
                running
                    .insert(self.driver.send(&line)?, CartCall { cart, verb, number, runs: 1, item: None });
            }
            if running.is_empty() {
                return Ok(answered);
            }
            let (sent, result) = self.driver.receive()?;
            let mut call = running.remove(&sent).context("a call has ended twice")?;
            match result.strip_prefix("ok") {
                Some("") => {}
                Some(json) => (call.runs, call.item) = serde_json::from_str(json)?,
                None => bail!("{} in cart {}: {result}", call.verb, call.cart),
            }
            answered.push(call);
        }
    }
}

impl ExpectedCart {
    fn record(&mut self, call: &CartCall) -> Result<()> {
        match (call.verb, &call.item) {
            ("credit", _) => self.credit += call.number,
            ("add", _) => self.added.extend([call.number]),
            // The cart was empty.
            (_, None) => {}
            ("remove", Some(item)) => self.removed.extend([sku(item)?]),
            (field, Some(item)) => {
                self.written.entry((sku(item)?, field)).or_default().insert(call.number);
                self.replaced.extend(item[field].as_u64());
            }
        }
        Ok(())
    }

    fn check(&self, cart: &Json) -> Result<()> {
        ensure!(cart["credit"] == self.credit, "the credit is not {}", self.credit);
        let items = cart["items"].as_array().context("it has no items")?;
        let mut skus = items.iter().map(sku).collect::<Result<Vec<_>>>()?;
        skus.sort_unstable();
        let all = (0..FIRST_ITEMS).chain(self.added.iter().copied());
        let expected: Vec<u64> = all.filter(|sku| !self.removed.contains(sku)).collect();
        ensure!(skus == expected, "the items are not {expected:?}");
        for item in items {
            for field in ["qty", "note"] {
                // Of concurrent values any may win, but none that a client has replaced.
                let last = self.written.get(&(sku(item)?, field)).map(|written| written - &self.replaced);
                let is_right = match &last {
                    Some(last) => item[field].as_u64().is_some_and(|value| last.contains(&value)),
                    None => item[field].is_null(),
                };
                ensure!(is_right, "the {field} of {item} is not one of {last:?}");
            }
        }
        Ok(())
    }
}

fn sku(item: &Json) -> Result<u64> {
    item["sku"].as_u64().with_context(|| format!("the item {item} has no sku"))
}
