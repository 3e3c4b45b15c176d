//! Clients of a queue database, in runs with the option `queues`. Every node wants a home, and the
//! clients of a home are answered as the server does it. The promises, within an
//! [era](super::eras):
//!
//! - The database is [one Redis](super::chain), also for reads at `quorum` and for kept replies.
//! - A task whose push was answered stays until a client takes it, and no two clients take it.
//! - No lock is given to two clients, and a key that a write has made permanent stays.
//! - No dot has two contents, and no push that is sent again runs twice.
//! - No replica shows half a script: each task is in two lists.
//! - A consumer group delivers an entry once, and keeps it pending until it is acknowledged.
//! - All that holds while an operator changes the region and the level, and while clocks differ
//!   by less than a second.
//! - When the faults have ended, clients are answered again.
//!
//! Before the version switch, a write without an answer may merge late, and a task may be taken
//! twice.
//!
//! Locks are excused only in runs whose clocks jump. Half a script is excused after any unreadable
//! row of the shard's logs.

use super::super::plan::{FaultKind, SECOND};
use super::chain::{HomeName, Sight};
use super::era_keys::{EraKeys, RequestResult};
use super::eras::{Era, EraEnds};
use super::long_rounds::LongRound;
use super::{Simulation, node_id};
use crate::faults::Fault;
use meridian_core::base::id::{Dot, OriginId, RequestId, ShardId};
use meridian_core::base::name::Bucket;
use meridian_core::cluster::coordinator::{ClusterCommand, Lineage, QueueMajority, QueueRegion};
use meridian_core::message::queue_round::KeptReply;
use meridian_core::node::{
    Condition, HomeState, Input, Level, Now, Output, QueueDraft, RoundStart, RoundTicket, Tenure, Wait,
    Waited,
};
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};

pub(super) const DATABASE: u8 = 16;
/// Maximum time until a client of a healthy cluster is answered.
const ANSWER_US: u64 = 10 * SECOND;

/// The requests of the clients, and the answers that they have.
#[derive(Default)]
pub(super) struct QueueClients {
    /// The published tenure of each node and run.
    tenures: BTreeMap<(usize, u32), Tenure>,
    /// The cluster in which each tenure began. An empty node is one until it meets the others.
    lineages: BTreeMap<HomeName, Lineage>,
    /// The time at which a home without rounds was first seen after its switch.
    switched_us: BTreeMap<HomeName, u64>,
    /// True once a row of a log was unreadable. A rebuild then applies the deltas before it.
    pub(super) has_damaged_log: bool,
    pub(super) era_ends: EraEnds,
    eras: BTreeMap<Era, EraKeys>,
    open: Vec<OpenRequest>,
    /// Number of tasks and of locks that clients have asked for.
    pub(super) asked: u64,
    /// The writes whose replies their rounds carry, by the id of the reply, and their times.
    kept: BTreeMap<u64, (Era, Sight, u64)>,
    /// The reads at `quorum`, each with the last delta that was answered before it.
    reads: BTreeMap<RequestId, (Era, u64, Dot)>,
    /// The last delta that was proposed under each origin.
    proposed: BTreeMap<OriginId, Dot>,
    last_home: Option<HomeName>,
    /// The home that begins a long round after the present turn.
    pub(super) wants_long_round: Option<HomeName>,
    pub(super) long_rounds: BTreeMap<(usize, u32), LongRound>,
    /// The nodes at which a read has waited for a long round. It runs before the next write.
    pub(super) waiting_readers: BTreeSet<usize>,
    /// The time of the commands, while a long round ends.
    pub(super) round_time: Option<Now>,
    /// True while clients try the cluster at the end.
    is_trying: bool,
    /// True if the reply to the last unit must wait for a majority, at a home without rounds.
    pub(super) is_reply_held: bool,
}

/// A request that has run, and has no answer yet.
struct OpenRequest {
    home: HomeName,
    era: Era,
    awaits: Awaited,
    result: RequestResult,
}

#[derive(Clone, Copy)]
enum Awaited {
    /// A majority has this many deltas, at a home without rounds.
    Copies(u64),
    Verdict(RoundTicket),
    /// This many turns are synced. The delta is the last one of the request's round.
    Sync(usize, Option<Dot>),
}

/// A node that is the home, in the present turn.
#[derive(Clone, Copy)]
pub(super) struct Client {
    pub(super) at: usize,
    pub(super) home: HomeName,
    pub(super) era: Era,
}

impl QueueClients {
    pub(super) fn keys(&mut self, era: Era) -> &mut EraKeys {
        let number = self.eras.len();
        self.eras.entry(era).or_insert_with(|| EraKeys { number, ..EraKeys::default() })
    }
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

    /// Adds the requests of clients to some turns, and lets the replies to earlier ones leave.
    pub(in super::super) fn use_queue_database(&mut self, at: usize, has_tick: bool) -> Result<(), String> {
        let machine = &self.machines[at];
        let has_no_vote = || machine.vote(self.queue_shard()).is_none_or(|vote| vote.copied_at.is_none());
        self.redis.homes.era_ends.had_no_vote = (self.options.queues && has_no_vote()).then(|| node_id(at));
        self.redis.homes.open.retain_mut(|open| match open.awaits {
            _ if open.home.0 != at => true,
            _ if open.home.1 != machine.run => false,
            Awaited::Verdict(ticket) if let Some(is_committed) = ticket.verdict(&machine.node) => {
                open.awaits = Awaited::Sync(machine.unsynced.len() + 1, ticket.last());
                is_committed
            }
            _ => true,
        });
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
        if !self.is_ending && self.rng.redis.random_ratio(1, 4) {
            self.read_queue_at_quorum(at);
        }
        let machine = &mut self.machines[at];
        let now = machine.clock.now(self.now_us);
        let tenure = self.redis.homes.tenures.get(&(at, machine.run)).copied().unwrap_or_default();
        let home = (at, machine.run, tenure.id);
        let is_home = tenure.admits(now.mono_ms) && self.redis.homes.lineages[&home] == machine.map().lineage;
        // The promise begins with the switch, whatever the home says of itself.
        if is_home && !tenure.has_rounds && machine.node.versions().own().has_format(11) {
            let since_us = *self.redis.homes.switched_us.entry(home).or_insert(self.now_us);
            if self.now_us > since_us + SECOND && machine.unsynced.is_empty() {
                return Err(format!("n{} serves without rounds after the switch", at + 1));
            }
        }
        if is_home && tenure.has_rounds && !self.is_ending && self.rng.redis.random_ratio(1, 200) {
            self.redis.homes.wants_long_round = Some(home);
            return Ok(());
        } else if !is_home || machine.node.begin_round(now, shard) != RoundStart::Begun {
            if self.rng.redis.random_ratio(1, 3) {
                // A node that was never the home has no tenure that would know of the switch.
                let has_rounds = self.machines[at].node.versions().own().has_format(11);
                self.read_tasks(Client { at, home, era: self.era(at, has_rounds) })?;
            }
            return Ok(());
        }
        self.run_round(Client { at, home, era: self.era(at, tenure.has_rounds) })?;
        self.confirm_queue_clients(at, tenure)
    }

    /// Runs one or two requests in the round that has begun, and ends it.
    pub(super) fn run_round(&mut self, client: Client) -> Result<(), String> {
        let (Client { at, home, era }, shard) = (client, self.queue_shard());
        let (mut held, mut kept) = (Vec::new(), Vec::new());
        let at_once = Awaited::Sync(self.machines[at].unsynced.len() + 1, None);
        // The judges of the other requests assume that they began just now. A long script that
        // writes nothing leaves no open round, so only the lease guards the reads after it.
        let is_long = self.redis.homes.round_time.is_some();
        for _ in 0..self.rng.redis.random_range(if is_long { 0..=1 } else { 1..=2 }) {
            let result = if is_long { self.push_task(client)? } else { self.run_request(client)? };
            let Some(result) = result else { continue };
            if let RequestResult::Read(sight, _) = result
                && held.is_empty()
            {
                self.check_repeats(client, sight)?;
            }
            let (machine, clients) = (&self.machines[at], &mut self.redis.homes);
            if machine.node.round_draft().is_some_and(QueueDraft::has_writes) {
                if let RequestResult::Pushed(task, _, sight) = result {
                    clients.kept.insert(task, (era, sight, self.now_us));
                    let keys = clients.keys(era);
                    keys.unkept.extend(sight.last());
                    kept.push(KeptReply { id: task, bytes: Vec::new() });
                }
                held.push(result);
            } else if era.has_rounds {
                clients.open.push(OpenRequest { home, era, awaits: at_once, result });
            } else if clients.is_reply_held {
                let awaits = Awaited::Copies(machine.replica(shard).vector().deltas());
                clients.open.push(OpenRequest { home, era, awaits, result });
            }
        }
        let now = self.machines[at].clock.now(self.now_us);
        let ticket = self.machines[at].node.end_round(now, kept);
        if let Some(last) = ticket.and_then(|ticket| ticket.last())
            && let Some(earlier) = self.redis.homes.proposed.insert(last.origin, last)
            && !self.machines[at].replica(shard).vector().covers(earlier)
        {
            return Err(format!("n{} proposes other writes for the dots up to {earlier:?}", at + 1));
        }
        let awaits = ticket.map_or(at_once, Awaited::Verdict);
        self.redis.homes.open.extend(held.into_iter().map(|result| OpenRequest {
            home,
            era,
            awaits,
            result,
        }));
        Ok(())
    }

    /// Asks a home if it would run the last pushes again. It must not if it shows them.
    fn check_repeats(&mut self, Client { at, era, .. }: Client, sight: Sight) -> Result<(), String> {
        let (shard, machine, clients) = (self.queue_shard(), &self.machines[at], &self.redis.homes);
        let now_ms = machine.clock.now(self.now_us).mono_ms;
        for (task, (_, push, at_us)) in clients.kept.iter().rev().take(20).filter(|(_, it)| it.0 == era) {
            // Like the server, this allows for the transit and for the drift of clocks.
            let sent_ms = now_ms.saturating_sub((self.now_us - at_us) / 1_000 + 3_000);
            if machine.node.is_new_job(shard, *task, Some(sent_ms)) {
                self.figures.queue_repeats += 1;
                if clients.eras[&era].chain.shows(sight, *push) && self.is_present(at, era) {
                    return Err(format!("n{} would push the task {task} a second time", at + 1));
                }
            }
        }
        Ok(())
    }

    /// Takes note of an output in the turn that has made it.
    pub(in super::super) fn follow_queue_database(&mut self, at: usize, output: &Output) {
        let (shard, machine) = (self.queue_shard(), &self.machines[at]);
        match output {
            Output::Home { shard: of, state } if *of == shard => {
                let home = (at, machine.run, state.tenure.id);
                let lineage = self.redis.homes.lineages.entry(home).or_insert(machine.map().lineage);
                // A home with rounds takes office anew in another cluster, within the same tenure.
                if state.tenure.has_rounds {
                    *lineage = machine.map().lineage;
                }
            }
            Output::Unread { shard: of, .. } if *of == shard => self.redis.homes.has_damaged_log = true,
            Output::KeptReply(KeptReply { id, .. }) => {
                let (era, sight, _) = self.redis.homes.kept[id];
                self.redis.homes.keys(era).unkept.remove(&sight.last().expect("the reply is of a write"));
            }
            _ => {}
        }
    }

    /// Takes the state that a node publishes.
    pub(in super::super) fn hear_of_home(&mut self, at: usize, state: HomeState) -> Result<(), String> {
        self.redis.homes.tenures.insert((at, self.machines[at].run), state.tenure);
        self.confirm_queue_clients(at, state.tenure)
    }

    /// Judges a reply that a holder would hand out.
    pub(in super::super) fn hear_kept_reply(&mut self, at: usize, reply: &KeptReply) -> Result<(), String> {
        let (era, sight, _) = self.redis.homes.kept[&reply.id];
        if self.is_present(at, era) {
            let judged = self.redis.homes.keys(era).chain.answer(sight, None);
            judged.map_err(|error| format!("a reply that n{} keeps {error}", at + 1))?;
        }
        Ok(())
    }

    /// Answers the requests whose turns are durable.
    pub(in super::super) fn answer_queue_clients(&mut self, at: usize, synced: usize) -> Result<(), String> {
        let run = self.machines[at].run;
        let is_due = |open: &mut OpenRequest| match &mut open.awaits {
            Awaited::Sync(turns, _) if (open.home.0, open.home.1) == (at, run) => {
                *turns = turns.saturating_sub(synced);
                *turns == 0
            }
            _ => false,
        };
        let due: Vec<_> = self.redis.homes.open.extract_if(.., is_due).collect();
        due.iter().try_for_each(|open| self.judge_answer(open))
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

    /// Begins a read over HTTP. A region that counts alone may keep its rounds from a majority.
    fn read_queue_at_quorum(&mut self, at: usize) {
        let (era, machine) = (self.era(at, true), &self.machines[at]);
        let (rules, deadline_ms) = (&machine.map().queues, machine.clock.now(self.now_us).mono_ms + 5_000);
        let answered = self.redis.homes.eras.get(&era).and_then(|keys| keys.answered);
        let is_switched = machine.node.versions().own().has_format(11);
        let Some(dot) = answered.filter(|_| rules.majority == QueueMajority::All && is_switched) else {
            return;
        };
        let (since, id) = (rules.since, self.next_id());
        self.redis.homes.reads.insert(id, (era, since, dot));
        let wait =
            Wait { shard: self.queue_shard(), until: Condition::Committed(Level::Quorum), deadline_ms };
        self.enqueue(at, Input::Wait { id, wait });
    }

    /// Checks that a read at `quorum` has the answered rounds.
    pub(in super::super) fn check_queue_read(
        &mut self,
        at: usize,
        id: RequestId,
        waited: Waited,
    ) -> Result<(), String> {
        let Some((era, since, dot)) = self.redis.homes.reads.remove(&id) else { return Ok(()) };
        let (shard, machine) = (self.queue_shard(), &self.machines[at]);
        let has_same_rule =
            self.decisions.maps_since(machine.map().lineage, since).all(|map| map.queues.since <= since);
        if waited.copies >= waited.wanted
            && has_same_rule
            && machine.can_show(shard)
            && self.is_present(at, era)
        {
            self.figures.queue_reads += 1;
            if !machine.has(shard, dot) {
                return Err(format!(
                    "n{} reads the queue database at quorum without the answered {dot:?}",
                    at + 1
                ));
            }
        }
        Ok(())
    }

    /// Answers the requests that a tenure without rounds confirms, and forgets those that it never
    /// will.
    fn confirm_queue_clients(&mut self, at: usize, tenure: Tenure) -> Result<(), String> {
        let run = self.machines[at].run;
        let verdict = |open: &OpenRequest| match open.awaits {
            Awaited::Copies(deltas) if (open.home.0, open.home.1) == (at, run) => {
                tenure.confirms(open.home.2, deltas)
            }
            _ => None,
        };
        let decided: Vec<_> = self.redis.homes.open.extract_if(.., |open| verdict(open).is_some()).collect();
        decided.iter().filter(|open| verdict(open) == Some(true)).try_for_each(|open| self.judge_answer(open))
    }

    fn judge_answer(
        &mut self,
        OpenRequest { home, era, awaits, result }: &OpenRequest,
    ) -> Result<(), String> {
        let is_present = self.is_present(home.0, *era);
        self.figures.queue_answers += 1;
        self.figures.queue_answers_excused += u64::from(!is_present);
        self.figures.queue_answers_in_rounds += u64::from(matches!(awaits, Awaited::Sync(_, Some(_))));
        self.figures.queue_answers_in_region +=
            u64::from(self.machines[home.0].map().queues.majority.region().is_some());
        self.figures.queue_homes += u64::from(self.redis.homes.last_home.replace(*home) != Some(*home));
        if !is_present {
            return Ok(());
        }
        let has_sound_clocks = !self.has_clock_jumped;
        if let RequestResult::Locked(..) = result {
            self.figures.queue_locks += 1;
            self.figures.queue_locks_excused += u64::from(!has_sound_clocks);
        }
        let keys = self.redis.homes.keys(*era);
        if let Awaited::Sync(_, Some(last)) = awaits {
            keys.answered = Some(*last);
        }
        keys.judge(*home, era.has_rounds, has_sound_clocks, result)
            .map_err(|error| format!("n{} {error}", home.0 + 1))
    }

    pub(in super::super) fn queue_shard(&self) -> ShardId {
        self.plan.config.shards.shard_of_queue(&Bucket::of_database(DATABASE))
    }
}
