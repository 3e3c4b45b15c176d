//! Clients of a queue database, in runs with the option `queues`. Every node wants a home, and the
//! clients of a home are answered as the server does it. The promises:
//!
//! - A task whose push was answered stays until a client takes it.
//! - No number is given to two clients, and no lock.
//! - No replica shows half a script: each task is in two lists.
//! - A consumer group delivers an entry once, and keeps it pending until it is acknowledged.
//! - All that holds while an operator changes the region and the level, and while clocks differ
//!   by less than a second.
//! - When the faults have ended, clients are answered again.

use super::super::plan::{FaultKind, SECOND};
use super::{Simulation, command_in, node_id};
use crate::faults::Fault;
use meridian_core::base::id::{Dot, ShardId};
use meridian_core::base::name::Bucket;
use meridian_core::cluster::coordinator::{ClusterCommand, Lineage, QueueRegion};
use meridian_core::node::{HomeState, Input, Output, Tenure};
use meridian_redis::job::Unit;
use meridian_redis::reply::Reply;
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};

const DATABASE: u8 = 16;
/// Number of tasks from which clients only take them.
const TASKS_MAX: usize = 12;
/// Time to live of a lock, and the part of it that a home loses by rounding and by its clock.
const LOCK_US: u64 = 6 * SECOND;
const SKEW_US: u64 = SECOND / 100;
/// Maximum time until a client of a healthy cluster is answered.
const ANSWER_US: u64 = 10 * SECOND;

/// The requests of the clients, and the answers that they have.
#[derive(Default)]
pub(super) struct QueueClients {
    /// The published tenure of each node and run.
    tenures: BTreeMap<(usize, u32), Tenure>,
    /// The cluster in which each tenure began. An empty node is one until it meets the others.
    lineages: BTreeMap<(usize, u32, u64), Lineage>,
    /// True once a row of a log was unreadable. A rebuild then applies the deltas before it.
    has_damaged_log: bool,
    open: Vec<OpenRequest>,
    /// Number of tasks and of locks that clients have asked for.
    asked: u64,
    /// The tasks whose push was answered, and those that were taken.
    owed: BTreeMap<u64, (Era, Dot)>,
    taken: BTreeSet<u64>,
    /// The entries that the group has delivered, and those that were acknowledged.
    delivered: BTreeMap<Vec<u8>, Era>,
    acknowledged: BTreeSet<Vec<u8>>,
    /// The numbers that clients have got.
    numbers: BTreeMap<i64, Era>,
    /// The holder of the lock, and the time of its request.
    lock: Option<(u64, u64, Era)>,
    /// The node, run and tenure of the last answer.
    last_home: Option<(usize, u32, u64)>,
    /// True while clients try the cluster at the end.
    is_trying: bool,
    /// True if the reply to the last unit must wait for a majority.
    pub(super) is_reply_held: bool,
}

/// A time in which no disk has lost writes, no node was removed, and the cluster has stayed one.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Era {
    lineage: Lineage,
    losses: u64,
    removed_ms: u64,
}

/// A request that has run, and waits for a majority.
struct OpenRequest {
    /// The node, its run, and the id of the tenure.
    home: (usize, u32, u64),
    /// Number of deltas that the replica had afterwards.
    deltas: u64,
    era: Era,
    result: RequestResult,
}

enum RequestResult {
    /// The task, its number, and its last delta.
    Pushed(u64, i64, Dot),
    /// The holder, and the time of the request.
    Locked(u64, u64),
    /// The task, and the promise that holds until a worker has the reply.
    Taken(u64, (Era, Dot)),
    /// A task that the read lacks.
    Read(Option<u64>),
    /// The id of the entry that the group has delivered, and a delivered one that is not pending.
    Delivered(Vec<u8>, Option<Vec<u8>>),
}

impl Simulation {
    /// Sets the clocks up to 900 ms apart on even seeds, unless they are wrong anyway.
    pub(in super::super) fn skew_clocks(&mut self, seed: u64) {
        if self.options.queues && seed.is_multiple_of(2) && !self.plan.has(FaultKind::Clock) {
            let step_ms = if self.options.bug == Some(Fault::ClocksApart) { 4_000 } else { 450 };
            for (machine, number) in self.machines.iter_mut().zip(seed / 2..) {
                machine.clock.ahead_ms = step_ms * (number % 3) as i64;
            }
        }
    }

    /// Adds the request of a client to some turns.
    pub(in super::super) fn use_queue_database(&mut self, at: usize, has_tick: bool) -> Result<(), String> {
        // A server in bootstrap answers LOADING. It would otherwise be the home of its empty disk.
        let is_active = (!self.is_ending || self.redis.homes.is_trying) && !self.startups[at].is_running();
        if !self.options.queues || !has_tick || !is_active || at >= self.plan.data_nodes() {
            return Ok(());
        }
        let shard = self.queue_shard();
        if self.rng.redis.random_ratio(1, 10) {
            self.enqueue(at, Input::WantHome(shard));
        }
        if !self.is_ending && self.rng.redis.random_ratio(1, 400) {
            self.place_queues(at);
        }
        let machine = &self.machines[at];
        let tenure = self.redis.homes.tenures.get(&(at, machine.run)).copied().unwrap_or_default();
        let admits = tenure.admits(machine.clock.now(self.now_us).mono_ms);
        if !admits && !self.rng.redis.random_ratio(1, 3) {
            return Ok(());
        }
        let Some(tasks) = self.read_tasks(at)?.filter(|_| admits) else { return Ok(()) };
        let home = (at, self.machines[at].run, tenure.id);
        let era = Era { lineage: self.redis.homes.lineages[&home], ..self.era(at) };
        let result = match self.rng.redis.random_range(0..10) {
            0..3 if tasks.len() < TASKS_MAX => self.push_task(at)?,
            0..5 => self.take_task(at, tasks.first().copied())?,
            5 => self.use_lock(at)?,
            6..8 => self.use_group(at, era)?,
            _ => Some(RequestResult::Read(self.lacking_task(at, era, &tasks))),
        };
        let machine = &self.machines[at];
        let deltas = machine.replica(shard).vector().deltas();
        self.redis.homes.open.extend(result.map(|result| OpenRequest { home, deltas, era, result }));
        self.answer_queue_clients(at, tenure)
    }

    /// Takes note of an output in the turn that has made it.
    pub(in super::super) fn follow_queue_database(&mut self, at: usize, output: &Output) {
        let (shard, machine) = (self.queue_shard(), &self.machines[at]);
        match output {
            Output::Home { shard: of, state } if *of == shard => {
                let home = (at, machine.run, state.tenure.id);
                self.redis.homes.lineages.entry(home).or_insert(machine.map().lineage);
            }
            Output::Unread { shard: of, .. } if *of == shard => self.redis.homes.has_damaged_log = true,
            _ => {}
        }
    }

    /// Takes the state that a node publishes.
    pub(in super::super) fn hear_of_home(&mut self, at: usize, state: HomeState) -> Result<(), String> {
        self.redis.homes.tenures.insert((at, self.machines[at].run), state.tenure);
        self.answer_queue_clients(at, state.tenure)
    }

    /// Checks at the end that a client is answered.
    pub(in super::super) fn check_queue_database(&mut self) -> Result<(), String> {
        let (answers, end_us) = (self.figures.queue_answers, self.now_us + ANSWER_US);
        self.redis.homes.is_trying = true;
        while self.options.queues && self.figures.queue_answers == answers {
            if self.now_us > end_us {
                return Err("the queue database of a healthy cluster answers no client".into());
            }
            self.run_until(self.now_us + SECOND / 10)?;
        }
        self.redis.homes.is_trying = false;
        Ok(())
    }

    /// Asks for homes in the region of a node, or anywhere.
    fn place_queues(&mut self, at: usize) {
        let member = self.machines[at].map().members.get(&node_id(at));
        let choice = self.rng.redis.random_range(0..6);
        let wanted = member
            .filter(|_| choice > 0)
            .map(|it| QueueRegion { name: it.site.region.clone(), counts_alone: choice > 1 });
        let id = self.next_id();
        self.enqueue(at, Input::Command { id, command: ClusterCommand::Queues { wanted, is_forced: false } });
    }

    /// Adds an entry and has one delivered. Then claims or acknowledges the oldest pending ones.
    fn use_group(&mut self, at: usize, era: Era) -> Result<Option<RequestResult>, String> {
        let read = format!("XREADGROUP GROUP g c{at} COUNT 1 STREAMS events >");
        let lines =
            ["XGROUP CREATE events g 0 MKSTREAM", "XADD events * f v", &read, "XPENDING events g - + 1000"];
        let Some([_, _, Reply::Keyed(read), pending]) = self.run_in_queue(at, lines.map(String::from))?
        else {
            return Ok(None);
        };
        let (pending, clients) = (entry_ids(&pending), &mut self.redis.homes);
        let is_lost = |(id, then): &(&Vec<u8>, &Era)| {
            **then == era && !pending.contains(id) && !clients.acknowledged.contains(*id)
        };
        let lost = clients.delivered.iter().find(is_lost).map(|(id, _)| id.clone());
        let oldest = &pending[..pending.len() / 2];
        let ids = String::from_utf8_lossy(&oldest.join(&b' ')).into_owned();
        if pending.len() > TASKS_MAX {
            clients.acknowledged.extend(oldest.iter().cloned());
            let first = String::from_utf8_lossy(&pending[oldest.len()]);
            self.run_in_queue(at, [format!("XACK events g {ids}"), format!("XTRIM events MINID {first}")])?;
        } else if !oldest.is_empty() && self.rng.redis.random_ratio(1, 4) {
            self.run_in_queue(at, [format!("XCLAIM events g c{at} 0 {ids}")])?;
        }
        // An empty node that joins nobody is a cluster with its own cursor, which may win later.
        let has_rival = self.machines.iter().any(|machine| machine.map().lineage != era.lineage);
        Ok((lost.is_some() || !has_rival)
            .then(|| RequestResult::Delivered(entry_ids(&read[0].1).remove(0), lost)))
    }

    fn push_task(&mut self, at: usize) -> Result<Option<RequestResult>, String> {
        self.redis.homes.asked += 1;
        let (task, shard) = (self.redis.homes.asked, self.queue_shard());
        let lines = [format!("RPUSH tasks {task}"), "INCR number".into(), format!("RPUSH copies {task}")];
        let Some([_, Reply::Integer(number), _]) = self.run_in_queue(at, lines)? else { return Ok(None) };
        let author = self.author(at, shard);
        Ok(Some(RequestResult::Pushed(task, number, Dot::new(author, self.made(at, shard, author)))))
    }

    /// Removes a task. A worker has it only with the reply, so that must not wait.
    fn take_task(&mut self, at: usize, task: Option<u64>) -> Result<Option<RequestResult>, String> {
        let Some(task) = task else { return Ok(None) };
        if self.run_in_queue(at, [format!("LREM tasks 0 {task}"), format!("LREM copies 0 {task}")])?.is_some()
        {
            self.redis.homes.taken.insert(task);
            let push = self.redis.homes.owed.remove(&task).filter(|_| self.redis.homes.is_reply_held);
            return Ok(push.map(|push| RequestResult::Taken(task, push)));
        }
        Ok(None)
    }

    /// Tries to take the lock. Now and then its holder releases it instead.
    fn use_lock(&mut self, at: usize) -> Result<Option<RequestResult>, String> {
        if let Some((holder, ..)) = self.redis.homes.lock.take_if(|_| self.rng.redis.random_ratio(1, 4)) {
            if self.run_in_queue(at, ["GET lock".into()])? == Some([Reply::bulk(holder.to_string())]) {
                self.run_in_queue(at, ["DEL lock".into()])?;
            }
            return Ok(None);
        }
        self.redis.homes.asked += 1;
        let holder = self.redis.homes.asked;
        let reply = self.run_in_queue(at, [format!("SET lock {holder} NX PX {}", LOCK_US / 1_000)])?;
        Ok((reply == Some([Reply::OK])).then_some(RequestResult::Locked(holder, self.now_us)))
    }

    /// Returns the tasks that a node shows, if it shows the database.
    fn read_tasks(&mut self, at: usize) -> Result<Option<Vec<u64>>, String> {
        let lines = ["LRANGE tasks 0 -1".into(), "LRANGE copies 0 -1".into()];
        let Some([Reply::Array(tasks), Reply::Array(copies)]) = self.run_in_queue(at, lines)? else {
            return Ok(None);
        };
        let number = |reply: Reply| match reply {
            Reply::Bulk(bytes) => String::from_utf8_lossy(&bytes).parse().expect("a task is a number"),
            other => panic!("a task is no string: {other:?}"),
        };
        let [tasks, copies] =
            [tasks, copies].map(|list| list.into_iter().map(number).collect::<BTreeSet<u64>>());
        if tasks != copies && !self.redis.homes.has_damaged_log {
            return Err(format!(
                "n{} shows half a script: the tasks {tasks:?}, and the copies {copies:?}",
                at + 1
            ));
        }
        Ok(Some(tasks.into_iter().collect()))
    }

    /// Returns a task that a home must show, and does not.
    fn lacking_task(&self, at: usize, era: Era, shown: &[u64]) -> Option<u64> {
        let (shard, machine) = (self.queue_shard(), &self.machines[at]);
        let is_owed = |(then, dot): &(Era, Dot)| {
            let has = machine.node.replica(shard).is_some_and(|replica| replica.vector().covers(*dot));
            has || *then == era && era == self.era(at)
                || then.lineage == era.lineage && self.is_promised(at, shard, *dot)
        };
        self.redis
            .homes
            .owed
            .iter()
            .find(|(task, push)| !shown.contains(task) && is_owed(push))
            .map(|(task, _)| *task)
    }

    /// Answers the requests that a node's tenure confirms, and forgets those that it never will.
    fn answer_queue_clients(&mut self, at: usize, tenure: Tenure) -> Result<(), String> {
        let run = self.machines[at].run;
        let verdict = |open: &OpenRequest| {
            if open.home.1 == run { tenure.confirms(open.home.2, open.deltas) } else { Some(false) }
        };
        let decided: Vec<_> = self
            .redis
            .homes
            .open
            .extract_if(.., |open| open.home.0 == at && verdict(open).is_some())
            .collect();
        for open in decided {
            if verdict(&open) == Some(true) {
                self.judge_answer(&open)?;
            } else if let RequestResult::Taken(task, push) = open.result {
                self.redis.homes.owed.insert(task, push);
            }
        }
        Ok(())
    }

    fn judge_answer(&mut self, OpenRequest { home, era, result, .. }: &OpenRequest) -> Result<(), String> {
        let (node, is_unbroken) = (home.0 + 1, self.era(home.0) == *era);
        let is_regional = self.machines[home.0].map().queues.majority.region().is_some();
        let clients = &mut self.redis.homes;
        self.figures.queue_answers += 1;
        self.figures.queue_answers_in_region += u64::from(is_regional);
        self.figures.queue_homes += u64::from(clients.last_home.replace(*home) != Some(*home));
        match *result {
            RequestResult::Read(Some(task)) => Err(format!("n{node} has lost the task {task}")),
            RequestResult::Read(None) | RequestResult::Taken(..) => Ok(()),
            // Ids and cursors of an earlier home that merge late are ordered by the clocks.
            RequestResult::Delivered(..) if !is_unbroken || self.plan.has(FaultKind::Clock) => Ok(()),
            RequestResult::Delivered(_, Some(ref id)) => {
                Err(format!("n{node} has lost the pending entry {}", id.escape_ascii()))
            }
            RequestResult::Delivered(ref id, None)
                if clients.delivered.insert(id.clone(), *era) == Some(*era) =>
            {
                Err(format!("n{node} delivers the entry {} twice", id.escape_ascii()))
            }
            RequestResult::Delivered(..) => Ok(()),
            RequestResult::Pushed(task, number, dot) => {
                if clients.numbers.insert(number, *era) == Some(*era) && is_unbroken {
                    return Err(format!("n{node} gives the number {number} to a second task"));
                }
                clients.owed.extend((!clients.taken.contains(&task)).then_some((task, (*era, dot))));
                if is_unbroken && !is_regional {
                    self.note_copied(self.queue_shard(), era.lineage, dot);
                }
                Ok(())
            }
            RequestResult::Locked(holder, at_us) => {
                let former = clients.lock.filter(|(_, _, then)| then == era);
                // Answers may arrive in another order than their grants.
                let later = former.filter(|(_, since_us, _)| *since_us > at_us);
                clients.lock = later.or(Some((holder, at_us, *era)));
                match former {
                    Some((other, since_us, _))
                        if is_unbroken
                            && at_us.abs_diff(since_us) + SKEW_US < LOCK_US
                            && !self.plan.has(FaultKind::Clock) =>
                    {
                        Err(format!(
                            "n{node} gives the lock to {holder}, which {other} has held since {since_us} us"
                        ))
                    }
                    _ => Ok(()),
                }
            }
        }
    }

    /// Runs commands as a MULTI. Returns `None` if the node refuses it.
    fn run_in_queue<const COUNT: usize>(
        &mut self,
        at: usize,
        lines: [String; COUNT],
    ) -> Result<Option<[Reply; COUNT]>, String> {
        let is_divided = self.options.bug == Some(Fault::QueueInTwoShards);
        let database = |line: &String| if is_divided && line.contains("copies") { 0 } else { DATABASE };
        let mut all = Vec::new();
        for lines in lines.chunk_by(|one, next| database(one) == database(next)) {
            let commands = lines.iter().map(|line| command_in(database(line), line.split(' ')));
            match self.run_unit(at, Unit::Multi(commands.collect(), Vec::new()), &format!("{lines:?}"))? {
                Reply::Array(replies) => all.extend(replies),
                Reply::Error(error) if error.starts_with("TRYAGAIN") || error.starts_with("OOM") => {
                    return Ok(None);
                }
                other => return Err(format!("n{} answers {lines:?} with {other:?}", at + 1)),
            }
        }
        Ok(all.try_into().ok())
    }

    fn era(&self, at: usize) -> Era {
        let map = self.machines[at].map();
        Era { lineage: map.lineage, losses: self.promises.losses, removed_ms: map.removed_ms }
    }

    pub(in super::super) fn queue_shard(&self) -> ShardId {
        self.plan.config.shards.shard_of_queue(&Bucket::of_database(DATABASE))
    }
}

/// Returns the first word of each line of a reply.
fn entry_ids(reply: &Reply) -> Vec<Vec<u8>> {
    let Reply::Array(lines) = reply else { panic!("{reply:?} is no list") };
    let id = |line: &Reply| match line {
        Reply::Array(words) if let Reply::Bulk(id) = &words[0] => id.clone(),
        other => panic!("{other:?} has no id"),
    };
    lines.iter().map(id).collect()
}
