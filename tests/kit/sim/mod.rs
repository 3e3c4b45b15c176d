//! A simulated cluster: real nodes in one thread, with a simulated network, simulated disks and
//! clocks, and faults that are drawn from the seed.
//!
//! The nodes are those of `meridian_core`, and their messages are encoded. All events are in one
//! queue, ordered by time. Time is simulated, so an hour takes seconds. The parts:
//!
//! - `plan`: the number of nodes, the faults and the limits that a seed draws (swarm testing);
//! - `queue`: the event queue; `event_keys`: checks that no event is scheduled twice;
//! - `network`: the links; `machine`: a node with its disk and clocks, and the server's part
//!   between them;
//! - `requests`: the requests of the [workload](crate::workload) and their results;
//!   `clients`: the clients that send them; `pages`: listings;
//! - `expiring`: keys that expire, and the promises about them;
//! - `strong`: strong keys, leases, locks and queues, and the promises about them;
//! - `redis`: commands and messages of Redis, queue databases, and the promises about them;
//! - `members`: the cluster map, and an operator who changes it;
//! - `promises`: the age of data, and reads and writes with the level `quorum`;
//! - `regions`: reads and writes with the level `region_quorum`;
//! - `residency`: keys in a placement, which no node outside may store;
//! - `health`: the health that nodes report;
//! - `retries`: increments that are sent to several nodes under one idempotency key;
//! - `carts`: documents whose arrays are edited at several nodes;
//! - `receipts`: the deltas behind the answers to writes with a key;
//! - `pins`: pushes, appends and sales that are sent to several nodes with one pin;
//! - `inject`: the faults; `full_disk`: full disks; `damage`: damaged rows, and writes that may be
//!   lost;
//! - `startup`: the bootstrap of a node that lacks data;
//! - `watchers`: clients that watch all keys;
//! - `turns`: the turns of a node, and the checks after each turn;
//! - `end`: ends all faults, waits until the nodes converge, and runs the
//!   [checkers](crate::checker) on the history.
//!
//! The same seed and options give the same run. A hash of the trace proves it.

mod inject;
mod requests;
mod clients;
mod plan;
mod end;
mod figures;
mod excuses;
mod full_disk;
mod health;
mod queue;
mod event_keys;
mod expiring;
mod counts;
mod damage;
mod network;
mod outsiders;
mod pages;
mod pins;
mod backups;
mod carts;
mod members;
mod machine;
mod promises;
mod redis;
mod regions;
mod residency;
mod receipts;
mod retries;
mod floors;
mod sessions;
mod shrink;
mod readiness;
mod startup;
mod strong;
mod turns;
mod watchers;

pub use damage::Cause;
pub use expiring::Judged;
pub use figures::{Failure, Figures};
pub use plan::{FaultKind, Options};
pub use shrink::shrink;
pub use strong::StrongFigures;

use crate::history::History;
use crate::seeds;
use crate::workload::{Drawn, Workload};
use event_keys::{EventKey, EventKeys};
use expiring::ExpiringKeys;
use figures::panic_message;
use health::PastStates;
use inject::FaultEnd;
use machine::Machine;
use members::Decisions;
use meridian_core::base::id::{Dot, OriginId, RequestId, Seq, ShardId};
use meridian_core::causal::context::Context;
use meridian_core::node::Input;
use network::Network;
use plan::{Plan, SECOND};
use promises::Promises;
use queue::EventQueue;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use redis::RedisClients;
use regions::RegionLevel;
use retries::KeyedIncrements;
use sessions::Session;
use startup::Startup;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::DefaultHasher;
use std::ops::{ControlFlow, Range};
use std::panic::{self, AssertUnwindSafe};
use strong::StrongKeys;
use watchers::Watcher;

/// Interval between ticks, as in the server.
const TICK_US: u64 = 100_000;
/// Timeout of a request, and the maximum timeout of an impatient client.
const TIMEOUT_US: u64 = 5 * SECOND;
const SHORT_TIMEOUT_US: u64 = SECOND / 4;
/// Number of clients that watch all keys.
const WATCHERS: usize = 2;
/// Maximum time until a node begins to list a page.
const PAGE_US: u64 = 300;

/// Runs one seed.
///
/// # Errors
/// The first violation.
pub fn run(seed: u64, options: &Options) -> Result<Figures, Box<Failure>> {
    run_with_history(seed, options).0
}

/// Like [`run`]. Also returns the history that clients saw.
pub fn run_with_history(seed: u64, options: &Options) -> (Result<Figures, Box<Failure>>, History) {
    let mut simulation = Simulation::new(seed, options);
    let outcome = panic::catch_unwind(AssertUnwindSafe(|| {
        let us = |seconds: f64| (seconds * SECOND as f64) as u64;
        match options.until_s {
            Some(seconds) => simulation.run_until(us(seconds)),
            None => {
                simulation.run_until(us(options.hours * 3600.0))?;
                simulation.finish()
            }
        }
    }));
    let outcome = outcome.unwrap_or_else(|panic| Err(format!("a panic: {}", panic_message(panic.as_ref()))));
    let outcome = match outcome {
        Ok(()) => Ok(simulation.figures()),
        Err(what) => {
            Err(Box::new(Failure { seed, at_us: simulation.now_us, what, options: options.clone() }))
        }
    };
    (outcome, simulation.history)
}

/// Runs many seeds. Calls `hear` after each run, and stops when it returns [`ControlFlow::Break`].
/// The failures are sorted by seed.
pub fn run_many(
    seeds: Range<u64>,
    jobs: usize,
    options: &Options,
    mut hear: impl FnMut(Option<&Failure>) -> ControlFlow<()> + Send,
) -> (Figures, Vec<Failure>) {
    let mut figures = Figures::default();
    let mut failures = Vec::new();
    seeds::run_all(
        seeds,
        jobs,
        |seed| run(seed, options),
        |result| match result {
            Ok(one) => {
                figures.add(one);
                hear(None)
            }
            Err(failure) => {
                let goes_on = hear(Some(&failure));
                failures.push(*failure);
                goes_on
            }
        },
    );
    failures.sort_by_key(|failure: &Failure| failure.seed);
    (figures, failures)
}

/// An event in the queue.
enum Event {
    /// A node receives a tick.
    Tick { machine: usize, run: u32 },
    /// A node processes its inputs.
    Turn { machine: usize, run: u32 },
    /// A sync of this many turns ends.
    Synced { machine: usize, run: u32, turns: usize },
    /// A message arrives.
    Deliver { from: usize, to: usize, bytes: Vec<u8> },
    /// Two nodes notice whether they are connected.
    CheckLink { one: usize, other: usize },
    /// A client sends its next request.
    ClientRequest { client: usize },
    /// The operator and the clients of the store act.
    StrongStep,
    /// A node lists a page for a client.
    ListPage { machine: usize, run: u32, request: RequestId },
    /// A request times out.
    Timeout { request: RequestId },
    /// A fault begins.
    Fault(FaultKind),
    /// A fault ends.
    FaultEnds(FaultEnd),
    /// A machine starts.
    Start { machine: usize, run: u32 },
}

/// Separate random number generators, so that the draws of one part do not influence another part.
struct RngStreams {
    network: ChaCha8Rng,
    clients: ChaCha8Rng,
    faults: ChaCha8Rng,
    watchers: ChaCha8Rng,
    retries: ChaCha8Rng,
    expiring: ChaCha8Rng,
    redis: ChaCha8Rng,
    pins: ChaCha8Rng,
    carts: ChaCha8Rng,
    rest: ChaCha8Rng,
}

/// A request that is not answered yet.
struct Pending {
    client: usize,
    /// The index of the request in the history.
    op: usize,
    drawn: Drawn<Context>,
    /// True if the request made a delta.
    made: bool,
    /// The deltas that must be durable before the answer: the one that the request made, or, if it
    /// made none, all deltas of the replica.
    depends_on: (ShardId, Vec<Dot>),
}

struct Simulation {
    seed: u64,
    plan: Plan,
    options: Options,
    rng: RngStreams,
    now_us: u64,
    queue: EventQueue<Event>,
    event_keys: EventKeys,
    network: Network,
    machines: Vec<Machine>,
    startups: Vec<Startup>,
    /// Connected pairs of nodes, the lower index first.
    connected: BTreeSet<(usize, usize)>,
    workload: Workload<Context>,
    watchers: Vec<Watcher>,
    backups: backups::BackupChain,
    requests: BTreeMap<RequestId, Pending>,
    request_count: u64,
    history: History,
    expiring: ExpiringKeys,
    strong: StrongKeys,
    redis: RedisClients,
    /// Acknowledged writes by the delta that they depend on. Used to find the writes that a
    /// destroyed disk has lost.
    writes_by_delta: BTreeMap<(ShardId, OriginId), BTreeMap<Seq, Vec<u64>>>,
    receipts: receipts::Receipts,
    /// Lost writes that are not violations, and why.
    excused: BTreeMap<u64, Cause>,
    /// The last delta of each origin that a replaced disk has left to damaged replicas alone.
    left_to_damaged: BTreeMap<(ShardId, OriginId), Seq>,
    /// All deltas that were ever made.
    dots: BTreeSet<(ShardId, Dot)>,
    /// Merkle roots by the hash of the version vector: equal vectors must have equal roots.
    roots: HashMap<(ShardId, u64), u128>,
    /// True after the last request of a client and the last fault.
    is_ending: bool,
    /// True from the first jump of a clock on.
    has_clock_jumped: bool,
    decisions: Decisions,
    promises: Promises,
    region_level: RegionLevel,
    residency: residency::Residency,
    outsiders: outsiders::Outsiders,
    past: PastStates,
    sessions: BTreeMap<ShardId, Session>,
    retries: KeyedIncrements,
    pins: pins::PinnedWrites,
    carts: carts::Carts,
    figures: Figures,
    hasher: DefaultHasher,
}

impl Simulation {
    fn new(seed: u64, options: &Options) -> Simulation {
        let rng = |stream| {
            let mut rng = ChaCha8Rng::seed_from_u64(seed);
            rng.set_stream(stream);
            rng
        };
        let mut rest = rng(0);
        let mut plan = Plan::draw(&mut rest, options);
        let strong = StrongKeys::draw(rng(7), &mut plan, options);
        let machines = (0..plan.nodes)
            .map(|at| Machine::new(&plan.config(at), &plan.ranges, at, OriginId(rest.random())))
            .collect();
        let mut simulation = Simulation {
            seed,
            options: options.clone(),
            rng: RngStreams {
                network: rng(1),
                clients: rng(2),
                faults: rng(3),
                watchers: rng(4),
                retries: rng(5),
                expiring: rng(6),
                redis: rng(8),
                pins: rng(9),
                carts: rng(10),
                rest,
            },
            now_us: 0,
            queue: EventQueue::new(),
            event_keys: EventKeys::default(),
            network: Network::new(plan.nodes),
            machines,
            startups: (0..plan.nodes).map(|_| Startup::default()).collect(),
            connected: BTreeSet::new(),
            workload: Workload::new(plan.clients),
            watchers: vec![Watcher::default(); WATCHERS],
            backups: backups::BackupChain::default(),
            requests: BTreeMap::new(),
            request_count: 0,
            history: History::default(),
            expiring: ExpiringKeys::default(),
            strong,
            redis: RedisClients::default(),
            outsiders: outsiders::Outsiders::default(),
            writes_by_delta: BTreeMap::new(),
            receipts: receipts::Receipts::default(),
            excused: BTreeMap::new(),
            left_to_damaged: BTreeMap::new(),
            dots: BTreeSet::new(),
            roots: HashMap::new(),
            is_ending: false,
            has_clock_jumped: false,
            decisions: Decisions::default(),
            promises: Promises::default(),
            region_level: RegionLevel::default(),
            residency: residency::Residency::default(),
            past: PastStates::default(),
            sessions: BTreeMap::new(),
            retries: KeyedIncrements::default(),
            pins: pins::PinnedWrites::default(),
            carts: carts::Carts::default(),
            figures: Figures { runs: 1, ..Figures::default() },
            hasher: DefaultHasher::new(),
            plan,
        };
        simulation.skew_clocks(seed);
        simulation.schedule_first_events();
        simulation
    }

    fn schedule_first_events(&mut self) {
        self.trace(|simulation| format!("{:?}", simulation.plan));
        for machine in 0..self.plan.nodes {
            if self.plan.has(FaultKind::Clock) {
                self.machines[machine].clock.drift_ppm = self.rng.faults.random_range(-200..200);
            }
            self.schedule(0, Event::Start { machine, run: 0 });
        }
        for client in 0..self.plan.clients {
            self.schedule(SECOND, Event::ClientRequest { client });
        }
        self.schedule(SECOND, Event::StrongStep);
        for kind in self.plan.kinds.clone() {
            if kind.is_timed() {
                self.schedule_fault(kind);
            }
        }
    }

    /// Handles events until a time.
    fn run_until(&mut self, end_us: u64) -> Result<(), String> {
        while self.now_us < end_us {
            let (at_us, event) = self.queue.pop().ok_or("the event queue is empty")?;
            self.now_us = at_us;
            self.event_keys.done(EventKey::of(&event));
            self.handle(event)?;
            self.event_keys.check(self.queue.len())?;
        }
        Ok(())
    }

    fn handle(&mut self, event: Event) -> Result<(), String> {
        match event {
            Event::Tick { machine, run } if self.machines[machine].run == run => {
                self.schedule(TICK_US, Event::Tick { machine, run });
                self.enqueue(machine, Input::Tick);
                self.enqueue(machine, Input::Room(self.machines[machine].room()));
                self.remind_holders(machine);
                self.rebuild(machine);
                self.create_placement(machine);
                self.step_bootstrap(machine)?;
                self.read_with_level(machine);
                self.use_pins(machine);
                self.read_in_session(machine)?;
                self.watch(machine)?;
                self.back_up(machine)?;
                self.check_health()?;
                self.upgrade_if_due(machine)?;
            }
            Event::Turn { machine, run } if self.machines[machine].run == run => return self.turn(machine),
            Event::Synced { machine, run, turns } if self.machines[machine].run == run => {
                self.synced(machine, turns)?;
            }
            Event::Tick { .. } | Event::Turn { .. } | Event::Synced { .. } => {}
            Event::Deliver { from, to, bytes } => self.deliver(from, to, &bytes)?,
            Event::CheckLink { one, other } => self.check_link(one, other),
            Event::ClientRequest { client } => self.next_request(client),
            Event::StrongStep => self.step_strong()?,
            Event::ListPage { machine, run, request } => self.list(machine, run, request)?,
            Event::Timeout { request } => self.time_out(request),
            Event::Fault(kind) => self.inject_fault(kind)?,
            Event::FaultEnds(fault_end) => self.end_fault(fault_end),
            Event::Start { machine, run } if self.machines[machine].run == run => self.start(machine),
            Event::Start { .. } => {}
        }
        Ok(())
    }

    fn schedule(&mut self, us: u64, event: Event) {
        let tie = self.rng.rest.random();
        self.event_keys.add(EventKey::of(&event));
        self.queue.push(self.now_us + us, tie, event);
    }

    fn trace(&self, what: impl FnOnce(&Simulation) -> String) {
        if self.options.trace {
            println!("{:12.6} {}", self.now_us as f64 / SECOND as f64, what(self));
        }
    }
}
