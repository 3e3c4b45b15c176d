//! Clients of Redis, in runs with the option `redis`. They run commands at any node, as if each
//! node were a home. `ledger` judges their reads, and `publications` their messages.
//!
//! A `MULTI` or script that reaches a limit must leave nothing. If a node lost its disk or its log
//! when it had sent only a part of a command, the nodes must only agree on that key.

mod boards;
mod caches;
mod chain;
mod eras;
mod era_keys;
mod homes;
mod long_rounds;
mod era_requests;
mod ledger;
mod publications;
mod queues;
mod stock;
mod documents;

use super::Simulation;
use super::machine::{Machine, index_of, node_id};
use ledger::{Edit, RedisEdits, Shape};
use meridian_core::base::id::{Dot, NodeId, ShardId};
use meridian_core::base::name::{Bucket, Key};
use meridian_core::causal::version_vector::VersionVector;
use meridian_redis::command::Command;
use meridian_redis::job::{Job, Next, Run, Unit};
use meridian_redis::reply::Reply;
use meridian_redis::store::Audience;
use meridian_redis::terms::Terms;
use publications::{Announcements, LastWrite};
use rand::RngExt;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Number of keys that clients write at a time.
const KEYS: usize = 3;
/// Maximum number of flushes in a run. Each is a write to many keys in the ledger.
const FLUSHES_MAX: u64 = 30;
/// A script that runs the commands in its arguments, each of which ends with `;`, whatever fails.
const RUN_ALL: &str = "local first = 1 for at, word in ipairs(ARGV) do
    if word == ';' then pcall(redis.call, unpack(ARGV, first, at - 1)) first = at + 1 end end";

/// The keys and the messages of all clients.
#[derive(Default)]
pub(super) struct RedisClients {
    /// The writes to each key. Its name is the index.
    keys: Vec<RedisEdits>,
    /// The keys that clients write now.
    written: [Option<usize>; KEYS],
    announcements: Announcements,
    caches: caches::ClientCaches,
    /// The lists and streams. Clients write the last one.
    queues: Vec<queues::QueueEdits>,
    homes: homes::QueueClients,
    shops: stock::Shops,
    /// The latest time by which a node has written the leaderboard that expires, in milliseconds.
    round_written_ms: u64,
    /// The edits of each document. Clients write the last one.
    documents: Vec<Vec<documents::DocumentEdit>>,
    /// The removed nodes whose grace has ended.
    given_up: BTreeSet<usize>,
}

impl Simulation {
    /// Adds the commands of a client to some turns. Nodes tick together, so their writes are often
    /// concurrent.
    pub(super) fn use_redis(&mut self, at: usize, has_tick: bool) -> Result<(), String> {
        self.follow_listener(at);
        if has_tick {
            self.follow_removals(at);
        }
        let Machine { node, .. } = &self.machines[at];
        let serves = at < self.plan.data_nodes() && node.is_member() && !node.is_returning();
        if !self.options.redis || !has_tick || !serves || self.is_ending || self.rng.redis.random() {
            return Ok(());
        }
        let RedisClients { keys, written, .. } = &mut self.redis;
        let rng = &mut self.rng.redis;
        let place = &mut written[rng.random_range(0..KEYS)];
        place.take_if(|key| !keys[*key].takes_writes());
        let key = *place.get_or_insert_with(|| {
            keys.push(RedisEdits::new(rng));
            keys.len() - 1
        });
        let earlier = rng.random_range(key.saturating_sub(4 * KEYS)..=key);
        self.read_redis_key(at, earlier)?;
        if self.rng.redis.random_ratio(2, 3) && !self.machines[at].is_nearly_full() {
            if self.rng.redis.random_ratio(1, 4) {
                self.reach_limit(at, [key, earlier])?;
            }
            self.write_redis_key(at, key)?;
            self.read_redis_key(at, key)?;
        }
        if self.rng.redis.random() {
            self.announce(at)?;
        }
        if self.rng.redis.random_ratio(1, 8) && !self.machines[at].is_nearly_full() {
            self.write_brief_key(at)?;
        }
        if self.rng.redis.random_ratio(1, 3) && !self.machines[at].is_nearly_full() {
            self.write_board(at)?;
        }
        if self.rng.redis.random() && !self.machines[at].is_nearly_full() {
            self.use_queues(at)?;
        }
        if self.rng.redis.random_ratio(1, 100) && self.figures.redis_flushes < FLUSHES_MAX {
            self.flush(at, self.shard_of_redis_key(key))?;
        }
        Ok(())
    }

    /// Takes note that a disk has lost deltas. Only the first ones of a command may be left.
    pub(super) fn lose_redis_writes(&mut self, at: usize) {
        for key in 0..self.redis.keys.len() {
            let shard = self.shard_of_redis_key(key);
            let kept = self.machines.iter().filter_map(|machine| Some(machine.node.replica(shard)?.vector()));
            self.redis.keys[key].lose_disk(at, &Vec::from_iter(kept));
        }
        self.lose_document_edits();
    }

    /// Checks at the end that all nodes give the same replies.
    pub(super) fn check_redis_keys(&mut self) -> Result<(), String> {
        for key in 0..self.redis.keys.len() {
            let mut first = None;
            for at in 0..self.plan.data_nodes() {
                let replies = self.read_redis_key(at, key)?;
                if self.shown_vector(at, key).is_none_or(|vector| self.redis.keys[key].is_torn(vector)) {
                    return Err(format!("n{} lacks the Redis key {key}, or a part of a write to it", at + 1));
                }
                if *first.get_or_insert_with(|| replies.clone()) != replies {
                    return Err(format!(
                        "n{} reads the Redis key {key} as {replies:?}, n1 as {first:?}",
                        at + 1
                    ));
                }
            }
        }
        self.check_queues()
    }

    /// Tells the ledger of the removed nodes whose grace has ended at a node.
    fn follow_removals(&mut self, at: usize) {
        let machine = &self.machines[at];
        let (map, now) = (machine.map(), machine.node.cluster_time(machine.clock.now(self.now_us)));
        if map.removed.is_empty() || now.0 < map.removed_ms + self.plan.config.expiry_grace_ms {
            return;
        }
        self.redis.given_up.extend(map.removed.keys().map(|removed| index_of(*removed)));
        for key in 0..self.redis.keys.len() {
            let Some(replica) = machine.node.replica(self.shard_of_redis_key(key)) else { continue };
            for removed in map.removed.keys() {
                self.redis.keys[key].give_up(index_of(*removed), replica.vector());
            }
        }
    }

    fn write_redis_key(&mut self, at: usize, key: usize) -> Result<(), String> {
        let shard = self.shard_of_redis_key(key);
        let Some(seen) = self.applied_edits(at, key) else { return Ok(()) };
        let edit = self.redis.keys[key].draw(&mut self.rng.redis);
        let author = self.author(at, shard);
        let before = self.made(at, shard, author);
        let existed = self.run_redis(at, &format!("EXISTS {key}"))? == Reply::Integer(1);
        self.run_together(at, &[edit.command(&key.to_string())])?;
        let made = self.made(at, shard, author);
        if made > before {
            let dot = Dot::new(author, made);
            self.redis.keys[key].record(at, edit, [Dot::new(author, before + 1), dot], seen, existed);
            let run = self.machines[at].run;
            self.note_write(LastWrite { node: at, run, shard, dot, at_us: self.now_us });
        }
        Ok(())
    }

    /// Runs commands as a MULTI or as a script, or a single one also by itself.
    fn run_together(&mut self, at: usize, lines: &[String]) -> Result<Reply, String> {
        let unit = match (lines, self.rng.redis.random_range(0..8)) {
            ([line], 2..) => Unit::Command(command(line.split(' '))),
            (_, 0 | 2..5) => {
                Unit::Multi(lines.iter().map(|line| command(line.split(' '))).collect(), Vec::new())
            }
            _ => {
                let words = lines.iter().flat_map(|line| line.split(' ').chain([";"]));
                Unit::Command(command(["EVAL", RUN_ALL, "0"].into_iter().chain(words)))
            }
        };
        self.run_unit(at, unit, &format!("{lines:?}"))
    }

    /// Adds to a key and gives it a short time to live, as a rate limiter does. The ledger does not
    /// follow these keys, whose lives overlap: the check of the counts does.
    fn write_brief_key(&mut self, at: usize) -> Result<(), String> {
        let rng = &mut self.rng.redis;
        let (item, ttl_ms) = (rng.random_range(0..8), rng.random_range(100..3_000));
        let (key, write) = match rng.random_range(0..7) {
            4 => ("recent", format!("LPUSH recent {item} {item:->200}")),
            5 => ("events", format!("XADD events MAXLEN 5 * n {item}")),
            6 => ("seen", format!("PFADD seen {item}")),
            0 => ("visits", format!("SADD visits {item}")),
            1 => ("hits", "INCR hits".into()),
            2 => ("scores", format!("HSET scores {item} 1")),
            _ => ("scores", format!("HINCRBY scores {item} 1")),
        };
        let ran = self.run_together(at, &[write, format!("PEXPIRE {key} {ttl_ms}")])?;
        match self.run_redis(at, &format!("PTTL {key}"))? {
            Reply::Integer(left_ms) if left_ms != ttl_ms && !matches!(ran, Reply::Error(_)) => {
                // The script hides an `OOM` of a node that has yet to notice free space.
                let Machine { node, disk, clock, .. } = &mut self.machines[at];
                let room = node.transaction(clock.now(self.now_us), disk, |transaction| {
                    transaction.room(&Bucket::of_database(0))
                });
                if left_ms == -2 && room.is_ok_and(|room| !room.takes_write(false)) {
                    return Ok(());
                }
                Err(format!("n{} gives {key} {left_ms} ms to live, after a PEXPIRE of {ttl_ms}", at + 1))
            }
            _ => Ok(()),
        }
    }

    /// Flushes the database in one shard, as FLUSHDB does with a large one.
    fn flush(&mut self, at: usize, shard: ShardId) -> Result<(), String> {
        let keys = (0..self.redis.keys.len()).filter(|key| self.shard_of_redis_key(*key) == shard);
        let seen: Option<Vec<_>> = keys.map(|key| Some((key, self.applied_edits(at, key)?))).collect();
        let Some(seen) = seen.filter(|_| !self.machines[at].is_nearly_full()) else { return Ok(()) };
        let author = self.author(at, shard);
        let before = self.made(at, shard, author);
        let Machine { node, disk, clock, .. } = &mut self.machines[at];
        let flushed = node.transaction(clock.now(self.now_us), disk, |transaction| {
            transaction.flush(shard, &Bucket::of_database(0))
        });
        let flushed =
            flushed.map_err(|error| format!("the node reports an error of a healthy disk: {error}"))?;
        self.trace(|_| format!("n{}: flushes {shard:?}: {flushed:?}", at + 1));
        let made = self.made(at, shard, author);
        if made > before {
            self.figures.redis_flushes += 1;
            for (key, seen) in seen {
                self.redis.keys[key].record(at, Edit::Delete, [Dot::new(author, made); 2], seen, false);
            }
        }
        Ok(())
    }

    /// Runs a MULTI or a script that writes keys, publishes, and then reaches a limit. The ledger
    /// learns nothing of it, so no read may show it.
    fn reach_limit(&mut self, at: usize, keys: [usize; 2]) -> Result<(), String> {
        let edits = keys.map(|key| self.redis.keys[key].draw(&mut self.rng.redis).command(&key.to_string()));
        let last = ["PUBLISH changes undone".into(), "SRANDMEMBER limit -100001".into()];
        match self.run_together(at, &[edits, last].concat())? {
            Reply::Error(_) => keys.into_iter().try_for_each(|key| self.read_redis_key(at, key).map(drop)),
            reply => Err(format!("n{} answers {reply:?} at a limit", at + 1)),
        }
    }

    /// Reads a key as each type, and judges the replies if the node shows whole writes.
    fn read_redis_key(&mut self, at: usize, key: usize) -> Result<Vec<Reply>, String> {
        let commands = Shape::ALL.map(|shape| shape.read(&key.to_string()));
        let replies: Vec<_> =
            commands.iter().map(|line| self.run_redis(at, line)).collect::<Result<_, _>>()?;
        let ttl = self.run_redis(at, &format!("TTL {key}"))?;
        self.figures.redis_reads += 1;
        let Some(applied) = self.applied_edits(at, key) else {
            self.figures.redis_reads_excused += 1;
            return Ok(replies);
        };
        let is_raced = self.redis.keys[key].judge_time(applied, &ttl);
        self.figures.redis_times +=
            u64::from(is_raced.map_err(|why| format!("n{}, Redis key {key}: {why}", at + 1))?);
        let judged = self.redis.keys[key].judge(applied, &replies);
        let is_merged = judged.map_err(|why| format!("n{}, Redis key {key}: {why}", at + 1))?;
        self.figures.redis_merges += u64::from(is_merged);
        Ok(replies)
    }

    /// Returns the writes to a key that a node shows; `None` if it shows none, or a part of one.
    fn applied_edits(&self, at: usize, key: usize) -> Option<u64> {
        self.redis.keys[key].applied(self.shown_vector(at, key)?)
    }

    /// Returns the version vector of a key's replica, if its node shows it.
    fn shown_vector(&self, at: usize, key: usize) -> Option<&VersionVector> {
        let shard = self.shard_of_redis_key(key);
        let machine = &self.machines[at];
        Some(machine.node.replica(shard).filter(|_| machine.can_show(shard))?.vector())
    }

    fn shard_of_redis_key(&self, key: usize) -> ShardId {
        self.shard_in(0, key)
    }

    fn shard_in(&self, database: u8, key: usize) -> ShardId {
        let key = Key::new(key.to_string().as_bytes()).expect("a valid key");
        self.plan.config.shards.shard_of(&Bucket::of_database(database), &key)
    }

    /// Runs a command in the turn of a node.
    fn run_redis(&mut self, at: usize, line: &str) -> Result<Reply, String> {
        self.run_in(at, 0, line)
    }

    fn run_in(&mut self, at: usize, database: u8, line: &str) -> Result<Reply, String> {
        self.run_unit(at, Unit::Command(command_in(database, line.split(' '))), line)
    }

    /// Runs a unit in the turn of a node. `line` describes it.
    fn run_unit(&mut self, at: usize, unit: Unit, line: &str) -> Result<Reply, String> {
        let terms = Arc::new(Terms::unlimited(1 << 20));
        let mut run = Run::new(Job { units: [unit].into(), terms, shards: None });
        let audience =
            Everybody((0..self.machines.len()).filter(|other| *other != at).map(node_id).collect());
        let Machine { node, disk, clock, .. } = &mut self.machines[at];
        let now = self.redis.homes.round_time.unwrap_or_else(|| clock.now(self.now_us));
        let ran = node.transaction(now, disk, |transaction| run.step(transaction, &audience));
        ran.map_err(|error| format!("the node reports an error of a healthy disk: {error}"))?;
        self.trace(|_| format!("n{}: {line}: {:?}", at + 1, run.replies));
        self.redis.homes.is_reply_held = run.needs_copies();
        match run.next() {
            Next::Refused(refusal) => Ok(Reply::error(format!("TRYAGAIN {refusal}"))),
            next => run.replies.pop().ok_or_else(|| format!("{line} has no reply: {next:?}")),
        }
    }
}

fn command<'a>(words: impl Iterator<Item = &'a str>) -> Command {
    command_in(0, words)
}

fn command_in<'a>(database: u8, words: impl Iterator<Item = &'a str>) -> Command {
    Command::new(database, words.map(|word| word.as_bytes().to_vec()).collect()).expect("a valid command")
}

/// One subscriber of every channel at this node, and one at each of these others.
struct Everybody(Vec<NodeId>);

impl Audience for Everybody {
    fn receivers(&self, channel: &[u8]) -> usize {
        self.subscribers(channel)
    }

    fn audience(&self, _: &[u8]) -> Vec<NodeId> {
        self.0.clone()
    }

    fn subscribers(&self, _: &[u8]) -> usize {
        self.0.len() + 1
    }

    fn names(&self) -> Vec<Vec<u8>> {
        Vec::new()
    }

    fn patterns(&self) -> usize {
        0
    }
}
