//! Clients that watch all keys and change nodes all the time. At the end, each must know exactly
//! the keys that exist, and their values.

use super::Simulation;
use super::machine::Machine;
use super::plan::Plan;
use crate::faults::Fault;
use meridian_core::base::expiry::ClusterTime;
use meridian_core::base::id::Dot;
use meridian_core::base::name::Key;
use meridian_core::query::feed::{FeedPosition, FeedSource, Progress, Resumed, Selection};
use meridian_core::query::listing::{self, Entry, ListedKey, Query, Replicas};
use meridian_core::replica::Replica;
use meridian_core::store::range_tombstones::LiveRows;
use meridian_core::types::{Failure, Refusal};
use rand::RngExt;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// Number of nodes in succession that may lack what a watcher has seen. Then its cursor counts as
/// lost: the only disk with these deltas was destroyed.
const AHEAD_MAX: u32 = 30;

/// A client that watches all keys.
#[derive(Clone, Debug, Default)]
pub(super) struct Watcher {
    /// The keys and their values, as the client was told.
    keys: BTreeMap<Key, ListedKey>,
    /// The frontier of each shard. `None` before the first listing, and after a position was lost.
    cursor: Option<Vec<Vec<Dot>>>,
    /// Number of nodes in succession that lacked what this client has seen.
    ahead: u32,
}

impl Simulation {
    /// Lets some watchers read what has changed, on one node.
    pub(super) fn watch(&mut self, at: usize) -> Result<(), String> {
        for watcher in 0..self.watchers.len() {
            if self.rng.watchers.random_ratio(1, 4) {
                self.read_changes(at, watcher)?;
            }
        }
        Ok(())
    }

    /// Checks that each watcher knows the keys of a node, after all nodes have converged.
    pub(super) fn check_watchers(&mut self) -> Result<(), String> {
        for watcher in 0..self.watchers.len() {
            let at = self.rng.watchers.random_range(0..self.plan.data_nodes());
            // After its cursor is lost, a watcher begins with a listing.
            self.watchers[watcher].ahead = 0;
            for _ in 0..=AHEAD_MAX + 1 {
                self.read_changes(at, watcher)?;
                if self.watchers[watcher].ahead > 0 && self.promises.losses == 0 {
                    return Err(format!(
                        "feed: n{} lacks what a cursor names, though no disk was lost",
                        at + 1
                    ));
                }
            }
            let existing =
                list(&self.machines[at], &self.plan).map_err(|error| format!("feed: {error:?}"))?;
            let known = &self.watchers[watcher].keys;
            if *known != existing {
                let differs = |(key, _): &(&Key, &ListedKey)| known.get(*key) != existing.get(*key);
                let key = existing.iter().chain(known).find(differs).map(|(key, _)| key.clone());
                let key = key.expect("one of the keys differs");
                return Err(format!(
                    "feed: a watcher knows {:?}, and n{} has {:?}",
                    known.get(&key),
                    at + 1,
                    existing.get(&key)
                ));
            }
        }
        Ok(())
    }

    fn read_changes(&mut self, at: usize, watcher: usize) -> Result<(), String> {
        let machine = &self.machines[at];
        let serves =
            machine.is_up && at < self.plan.data_nodes() && machine.node.is_member() && self.serves_all(at);
        // A server publishes only what is durable. At the end, no process crashes any more.
        let is_durable = machine.unsynced.is_empty() || self.is_ending;
        if !serves || !is_durable || machine.paused_until_us > self.now_us {
            return Ok(());
        }
        let skips_repair = self.options.bug == Some(Fault::FeedSkipsRepair);
        match self.watchers[watcher].read(machine, &self.plan, skips_repair) {
            Ok(changes) => self.figures.watched += changes,
            // The stream ends without a new cursor.
            Err(Failure::Refused(_)) => {}
            Err(Failure::Storage(_)) if !machine.damaged_shards().is_empty() => {}
            Err(error) => return Err(format!("n{}: cannot read the changes: {error:?}", at + 1)),
        }
        Ok(())
    }
}

impl Watcher {
    /// Continues on a node. Returns the number of reported changes. After an error the watcher is
    /// as before.
    fn read(&mut self, machine: &Machine, plan: &Plan, skips_repair: bool) -> Result<u64, Failure> {
        let Some(cursor) = &self.cursor else {
            let replicas = replicas(machine, plan)?;
            self.keys = list(machine, plan)?;
            self.cursor = Some(replicas.iter().map(|replica| replica.frontier().dots().to_vec()).collect());
            return Ok(0);
        };
        match follow(machine, plan, cursor, skips_repair)? {
            Next::At(cursor, changes) => {
                (self.ahead, self.cursor) = (0, Some(cursor));
                let count = changes.len() as u64;
                for (key, listed) in changes {
                    match listed {
                        Some(listed) => drop(self.keys.insert(key, listed)),
                        None => drop(self.keys.remove(&key)),
                    }
                }
                return Ok(count);
            }
            Next::Lost => self.cursor = None,
            Next::NotYet => {
                self.ahead += 1;
                self.cursor.take_if(|_| self.ahead > AHEAD_MAX);
            }
        }
        Ok(0)
    }
}

/// The changed keys, and their values if they still exist.
type Changes = Vec<(Key, Option<ListedKey>)>;

/// The answer of a node to a cursor. Like a server, it reports changes only if the node can
/// continue in all shards.
enum Next {
    /// The new cursor, and the changes up to it.
    At(Vec<Vec<Dot>>, Changes),
    /// The log does not reach back to the cursor.
    Lost,
    /// The node lacks something that the client has seen.
    NotYet,
}

/// Reads what has changed since a cursor.
fn follow(machine: &Machine, plan: &Plan, cursor: &[Vec<Dot>], skips_repair: bool) -> Result<Next, Failure> {
    let replicas = replicas(machine, plan)?;
    let selection = Selection { bucket: plan.bucket.clone(), prefix: Vec::new() };
    let mut newer = Vec::new();
    let mut changes = Vec::new();
    for (replica, frontier) in replicas.iter().zip(cursor) {
        let rows = LiveRows {
            disk: &machine.disk,
            origins: machine.node.origins(),
            range_tombstones: replica.range_tombstones(),
        };
        let source = FeedSource {
            rows: &rows,
            shard: replica.shard(),
            reach: replica.reach(),
            frontier: replica.frontier(),
            now: ClusterTime(0),
        };
        let mut position = match FeedPosition::resume(source, frontier)? {
            Resumed::At(position) => position,
            Resumed::Lost if skips_repair => FeedPosition::end(source),
            Resumed::Lost => return Ok(Next::Lost),
            Resumed::NotYet => return Ok(Next::NotYet),
        };
        let mut progress = Progress::More;
        while progress == Progress::More {
            progress = position.advance(source, &selection, &mut |change, view| {
                let listed = listing::entry(view, true)?;
                let exists = !listed.types.is_empty();
                changes.push((change.key.clone(), exists.then_some(listed)));
                Ok(ControlFlow::Continue(()))
            })?;
        }
        if progress == Progress::Lost {
            assert!(
                !machine.damaged_shards().is_empty(),
                "the log reaches back to a position that was found"
            );
            return Ok(Next::Lost);
        }
        newer.push(position.frontier().dots().to_vec());
    }
    Ok(Next::At(newer, changes))
}

/// Returns the replicas of a node, or a refusal if one is out of service.
fn replicas<'a>(machine: &'a Machine, plan: &Plan) -> Result<Vec<&'a Replica>, Failure> {
    let replicas: Vec<&Replica> = plan.listed_shards().map(|shard| machine.replica(shard)).collect();
    if replicas.iter().any(|replica| replica.is_out_of_service()) {
        return Err(Refusal::Quarantined.into());
    }
    Ok(replicas)
}

/// Lists all keys of a node with their values.
fn list(machine: &Machine, plan: &Plan) -> Result<BTreeMap<Key, ListedKey>, Failure> {
    let replicas = replicas(machine, plan)?;
    let vectors: Vec<_> = replicas.iter().map(|replica| replica.vector()).collect();
    let range_tombstones: Vec<_> = replicas.iter().map(|replica| replica.range_tombstones()).collect();
    let replicas = Replicas {
        disk: &machine.disk,
        origins: machine.node.origins(),
        vectors: &vectors,
        range_tombstones: &range_tombstones,
        now: ClusterTime(0),
        shards: None,
        is_plain: false,
    };
    let mut keys = BTreeMap::new();
    let mut query = Query { values: true, limit: 100, ..Query::default() };
    loop {
        query.after = listing::page(replicas, &plan.bucket, &query, &mut |entry| {
            if let Entry::Key(listed) = entry {
                keys.insert(listed.key.clone(), listed);
            }
            ControlFlow::Continue(())
        })?;
        if query.after.is_none() {
            return Ok(keys);
        }
    }
}
