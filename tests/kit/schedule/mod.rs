//! Random schedules: real nodes and the reference model run side by side, and are compared after
//! every step.
//!
//! Each seed is one schedule. It has two to four nodes with one shard, keys of all types, and
//! clients that write, read and carry contexts from node to node. The network delays, duplicates,
//! loses and reorders messages. Disks lose unsynced writes in a crash, are replaced by an empty
//! disk or an old copy, or have damaged rows. On some seeds the holders of the shard change at
//! random, and nodes learn of it in any order. Limits and frequencies are drawn from the seed.
//!
//! After **every** step of a node:
//! - its content is that of the model for the same version vector, and byte for byte that of every
//!   node with an equal version vector;
//! - its version vector is causally closed and has no gap;
//! - every answer is that of the model;
//! - its clock is at most the configured skew ahead of its wall time;
//! - it is out of service only if a row was damaged, or while a repair is installed.
//!
//! After every crash, all acknowledged writes are there. At the end the faults stop. All nodes must
//! reach the same version vector and the content that the set of all events gives, and no event may
//! be missing that is still on some disk. On half of the seeds the nodes do not reconnect for this:
//! polls must suffice.

mod check;
mod disk;
mod end;
mod many;
mod requests;
mod shell;
mod steps;

pub use disk::Disk;
pub use many::{run_many, run_many_on};

use crate::MODELLED_TYPES;
use crate::faults::Fault;
use crate::model::{Model, Vector, WriteEvent};
use meridian_core::base::id::{Dot, NodeId, OriginId, RequestId};
use meridian_core::base::name::{Bucket, Key, Member, ShardCount};
use meridian_core::causal::cell::Type;
use meridian_core::causal::context::Context;
use meridian_core::cluster::coordinator::Holders;
use meridian_core::node::{Config, Node};
use meridian_core::store::merkle::Seed;
use meridian_core::store::storage::MemStorage;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::any::Any;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::hash::{DefaultHasher, Hasher};
use std::panic::{self, AssertUnwindSafe};

/// Number of steps in a schedule.
pub const STEPS: usize = 150;

/// Counts of what happened in schedules, to see that the faults occur.
#[derive(Clone, Copy, Debug, Default)]
pub struct ScheduleFigures {
    /// Schedules that were run.
    pub schedules: u64,
    /// Events.
    pub events: u64,
    /// Messages that were delivered.
    pub messages: u64,
    /// Crashes.
    pub crashes: u64,
    /// Disks that were replaced by an empty disk or an old copy.
    pub rollbacks: u64,
    /// Replicas that found a damaged row.
    pub quarantines: u64,
    /// Replicas that were rebuilt.
    pub rebuilds: u64,
    /// Completed repairs.
    pub repairs: u64,
    /// Aborted repairs.
    pub aborts: u64,
    /// Steps during the installation of a repair.
    pub installing: u64,
    /// Expired keys that nodes deleted in the background.
    pub expired: u64,
    /// Deltas that were truncated from logs.
    pub cut: u64,
    /// Rows that a cut had left, and that the disk dropped with their epoch.
    pub left: u64,
    /// Writes that carried a context.
    pub contexts: u64,
    /// Copies that were deleted because other nodes hold the shard.
    pub moved: u64,
    /// Refused requests.
    pub refusals: u64,
    /// A hash of every batch and every output, in order. The same seed gives the same hash.
    pub trace: u64,
}

impl ScheduleFigures {
    /// Adds other counts to these.
    pub fn add(&mut self, other: ScheduleFigures) {
        self.schedules += other.schedules;
        self.events += other.events;
        self.messages += other.messages;
        self.crashes += other.crashes;
        self.rollbacks += other.rollbacks;
        self.quarantines += other.quarantines;
        self.rebuilds += other.rebuilds;
        self.repairs += other.repairs;
        self.aborts += other.aborts;
        self.installing += other.installing;
        self.expired += other.expired;
        self.cut += other.cut;
        self.left += other.left;
        self.contexts += other.contexts;
        self.moved += other.moved;
        self.refusals += other.refusals;
        self.trace ^= other.trace;
    }
}

impl fmt::Display for ScheduleFigures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} schedules: {} events, {} messages, {} crashes, {} disks rolled back or wiped, {} quarantined, \
             {} rebuilt, {} repairs, {} given up, {} steps with a half-installed one, {} expired keys deleted, {} deltas cut off, {} dropped with their epoch, {} writes with a context, {} copies moved away, {} refusals",
            self.schedules,
            self.events,
            self.messages,
            self.crashes,
            self.rollbacks,
            self.quarantines,
            self.rebuilds,
            self.repairs,
            self.aborts,
            self.installing,
            self.expired,
            self.cut,
            self.left,
            self.contexts,
            self.moved,
            self.refusals
        )
    }
}

/// A failed schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedSchedule {
    /// The seed.
    pub seed: u64,
    /// The step at which the failure was noticed.
    pub step: usize,
    /// The failure.
    pub what: String,
    /// The planted bug.
    pub fault: Option<Fault>,
}

impl fmt::Display for FailedSchedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FailedSchedule { seed, step, what, fault } = self;
        let planted = fault.map_or(String::new(), |fault| format!(" --bug {fault}"));
        writeln!(f, "seed {seed}, step {step}: {what}")?;
        write!(
            f,
            "replay: cargo run --release -p meridian-tests --bin meridian-model -- replay --seed {seed}{planted}"
        )
    }
}

/// Runs one schedule on disks in memory. With a planted bug it should fail; without, it must not.
///
/// # Errors
/// The first difference or violated rule.
pub fn run(seed: u64, fault: Option<Fault>, trace: bool) -> Result<ScheduleFigures, FailedSchedule> {
    run_on::<MemStorage>(seed, fault, trace)
}

/// Like [`run`], on other disks.
///
/// # Errors
/// The first difference or violated rule.
pub fn run_on<D: Disk>(
    seed: u64,
    fault: Option<Fault>,
    trace: bool,
) -> Result<ScheduleFigures, FailedSchedule> {
    let mut world = Schedule::<D>::new(seed, fault, trace);
    let outcome = panic::catch_unwind(AssertUnwindSafe(|| {
        world.begin()?;
        for step in 0..STEPS {
            world.step = step;
            world.random_step()?;
        }
        world.finish()
    }));
    let outcome = outcome.unwrap_or_else(|panic| Err(format!("a panic: {}", words_of(panic.as_ref()))));
    outcome.map_err(|what| FailedSchedule { seed, step: world.step, what, fault })?;
    Ok(ScheduleFigures { trace: world.hasher.finish(), ..world.figures })
}

/// Returns the message of a panic.
fn words_of(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_string());
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_default()
}

/// Frequencies of steps and faults, drawn once per seed.
struct Mix {
    write: u32,
    deliver: u32,
    reconnect: u32,
    part: u32,
    tick: u32,
    work: u32,
    stop: u32,
    sync: u32,
    crash: u32,
    rollback: u32,
    rot: u32,
    place: u32,
    /// One in this many messages is lost; 0 for none.
    loss: u32,
    /// One in this many messages is delivered twice; 0 for none.
    doubling: u32,
    /// One in this many writes has a context; 0 for none.
    context: u32,
    /// One in this many writes names its type; 0 for none.
    named: u32,
    /// One in this many writes changes the expiry time; 0 for none.
    expires: u32,
}

/// A node with its disk, its model and its undelivered outputs.
struct TestMachine<D: Disk> {
    id: NodeId,
    /// The number of the placement that the node knows; 0 if it knows none.
    placement: usize,
    node: Node,
    disk: D,
    model: Model,
    /// Outputs of turns that are written but not synced, oldest first.
    unsynced: VecDeque<Vec<meridian_core::node::Output>>,
    /// Acknowledged writes that this disk has made durable.
    answered: BTreeSet<Dot>,
    /// An old copy of the disk.
    image: Option<D::Image>,
    /// True if a row of the disk is damaged; and true if only another disk repairs it.
    rotten: bool,
    beyond_repair: bool,
    /// True if a damaged row may hold deltas, which are lost then.
    rotten_log: bool,
    /// The version vector when the replica was last in service, since the node started.
    had: Option<Vector>,
    /// Milliseconds that the node's wall clock is ahead of the true time.
    offset_ms: i64,
    /// The highest wall time that the node was given, or has agreed on with its peers.
    wall_ms_highest: u64,
    /// The node's content in canonical bytes, if no row is damaged.
    bytes: Option<Vec<u8>>,
}

/// A message on its way.
struct Flight {
    from: NodeId,
    to: usize,
    bytes: Vec<u8>,
}

/// The state of one schedule.
struct Schedule<D: Disk> {
    rng: ChaCha8Rng,
    mix: Mix,
    fault: Option<Fault>,
    config: Config,
    machines: Vec<TestMachine<D>>,
    flying: Vec<Flight>,
    /// True if the nodes reconnect at the end. Otherwise polls must suffice.
    meets_at_end: bool,
    /// The holders of the shard, one after the other. Nodes learn of them at any time.
    placements: Vec<Holders>,
    /// Pairs of disconnected nodes, the lower index first.
    parted: BTreeSet<(usize, usize)>,
    /// All events.
    events: BTreeMap<Dot, WriteEvent>,
    /// Events that may be lost: their disks were replaced before any other node had applied them.
    lost: BTreeSet<Dot>,
    /// Contexts that clients hold.
    contexts: Vec<(Key, Context)>,
    /// The event of each write request.
    requests: BTreeMap<RequestId, Dot>,
    /// The keys, and the type that each mostly has; `None` for any type.
    keys: Vec<(Key, Option<Type>)>,
    members: Vec<Member>,
    /// True if names may be empty or not UTF-8.
    has_binary_names: bool,
    bucket: Bucket,
    now_ms: u64,
    step: usize,
    values: u64,
    figures: ScheduleFigures,
    hasher: DefaultHasher,
    trace: bool,
}

/// Keys that contain the separators of rows, and prefixes of each other.
const KEYS: [&[u8]; 4] = [b"k", b"k\0", b"k\0\xff", b"\0\x02a"];
const MEMBERS: [&[u8]; 4] = [b"a", b"ab", b"\0", b"z"];
const BINARY_MEMBERS: [&[u8]; 4] = [b"", b"a\xff", b"\0", b"\xff"];

impl<D: Disk> Schedule<D> {
    fn new(seed: u64, fault: Option<Fault>, trace: bool) -> Schedule<D> {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let config = Config {
            shards: ShardCount::new(1).expect("a power of two"),
            parked_bytes_max: *[0, 100, 1_000, 4 << 20].choose(&mut rng).expect("not empty"),
            pull_bytes_max: *[1, 200, 256 << 10].choose(&mut rng).expect("not empty"),
            lacking_ms: *[0, 250].choose(&mut rng).expect("not empty"),
            poll_ms: *[0, 500].choose(&mut rng).expect("not empty"),
            under_way_ms: *[1_000, 1_000_000].choose(&mut rng).expect("not empty"),
            repairs_open_max: *[1, 8].choose(&mut rng).expect("not empty"),
            repair_empty_min: *[1, 5, 1_000].choose(&mut rng).expect("not empty"),
            repair_known_max: *[1, 2, 16_384].choose(&mut rng).expect("not empty"),
            install_rows_max: *[0, 2, 10_000].choose(&mut rng).expect("not empty"),
            removal_rows_max: *[0, 1, 3, 10_000].choose(&mut rng).expect("not empty"),
            portion_rows: *[1, 2, 5, 512].choose(&mut rng).expect("not empty"),
            scrub_interval_ms: *[1_000, 86_400_000].choose(&mut rng).expect("not empty"),
            log_keep_bytes: *[0, 300, 32 << 20].choose(&mut rng).expect("not empty"),
            log_bytes_max: *[0, 500, 2_000, 4 << 30].choose(&mut rng).expect("not empty"),
            log_epoch_bytes_min: 70,
            origins_listed: *[1, 3, 64].choose(&mut rng).expect("not empty"),
            anchor_age_ms: 0,
            expiry_grace_ms: *[0, 86_400_000].choose(&mut rng).expect("not empty"),
            seed: Seed(0x5eed),
            planted: fault.map(Fault::planted).unwrap_or_default(),
            ..Config::default()
        };
        let (mix, meets_at_end) = (Mix::draw(&mut rng), rng.random());
        let has_binary_names = rng.random_ratio(3, 4);
        let names = if has_binary_names { BINARY_MEMBERS } else { MEMBERS };
        let (keys, members) = (draw_keys(&mut rng), rng.random_range(1..=MEMBERS.len()));
        let mut world = Schedule {
            mix,
            fault,
            config,
            machines: Vec::new(),
            flying: Vec::new(),
            meets_at_end,
            placements: Vec::new(),
            parted: BTreeSet::new(),
            events: BTreeMap::new(),
            lost: BTreeSet::new(),
            contexts: Vec::new(),
            requests: BTreeMap::new(),
            keys,
            has_binary_names,
            members: names[..members]
                .iter()
                .map(|name| Member::from_bytes(name).expect("a member"))
                .collect(),
            bucket: Bucket::new("b").expect("a bucket"),
            now_ms: 1_000_000,
            step: 0,
            values: 0,
            figures: ScheduleFigures { schedules: 1, ..ScheduleFigures::default() },
            hasher: DefaultHasher::new(),
            trace,
            rng,
        };
        let machines = world.rng.random_range(2..=4);
        for index in 0..machines {
            let machine = world.new_machine(NodeId(index + 1));
            world.machines.push(machine);
        }
        world
    }

    fn new_machine(&mut self, id: NodeId) -> TestMachine<D> {
        let disk = D::empty();
        let origin = self.draw_origin();
        let node = Node::open(self.config.clone(), &disk, origin).expect("an empty disk opens");
        TestMachine {
            id,
            placement: 0,
            node,
            disk,
            model: Model::default(),
            unsynced: VecDeque::new(),
            answered: BTreeSet::new(),
            image: None,
            rotten: false,
            beyond_repair: false,
            rotten_log: false,
            had: None,
            offset_ms: self.rng.random_range(-500..500),
            wall_ms_highest: 0,
            bytes: None,
        }
    }

    fn draw_origin(&mut self) -> OriginId {
        OriginId(self.rng.random())
    }

    fn one_in(&mut self, chance: u32) -> bool {
        chance > 0 && self.rng.random_ratio(1, chance)
    }

    fn trace(&self, what: impl FnOnce() -> String) {
        if self.trace {
            println!("{:4} {}", self.step, what());
        }
    }
}

/// Returns one to four keys. On most seeds each key has a type, so that most writes fit.
fn draw_keys(rng: &mut ChaCha8Rng) -> Vec<(Key, Option<Type>)> {
    let types: Vec<Option<Type>> =
        MODELLED_TYPES.into_iter().chain([Type::Map, Type::Map]).map(Some).chain([None, None]).collect();
    let settled = rng.random_ratio(3, 4);
    let count = rng.random_range(1..=KEYS.len());
    let mut typed = |key: &&[u8]| {
        let home = *types.choose(rng).expect("some");
        (Key::new(key).expect("a key"), home.filter(|_| settled))
    };
    KEYS[..count].iter().map(&mut typed).collect()
}

impl Mix {
    /// Draws the frequencies. Most seeds lack some kinds of faults.
    fn draw(rng: &mut ChaCha8Rng) -> Mix {
        let mut often = |choices: &[u32]| *choices.choose(rng).expect("not empty");
        Mix {
            write: often(&[20, 40, 60]),
            deliver: often(&[10, 30, 60]),
            reconnect: often(&[0, 2, 8]),
            part: often(&[0, 0, 1, 3]),
            tick: often(&[1, 4]),
            work: often(&[5, 20, 60]),
            stop: often(&[0, 0, 1]),
            sync: often(&[5, 15, 40]),
            crash: often(&[0, 0, 1, 3]),
            rollback: often(&[0, 0, 1]),
            rot: often(&[0, 0, 0, 1]),
            place: often(&[0, 0, 2, 8]),
            loss: often(&[0, 0, 20, 4]),
            doubling: often(&[0, 10, 3]),
            context: often(&[0, 6, 2]),
            named: often(&[0, 0, 8, 2]),
            expires: often(&[0, 0, 8, 2]),
        }
    }
}
