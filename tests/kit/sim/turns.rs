//! The turns of a node, the delivery of its outputs, and the checks after each turn.

use super::damage::reports_loss;
use super::event_keys::EventKey;
use super::machine::{Machine, index_of, node_id};
use super::plan::SECOND;
use super::{Event, Pending, Simulation, receipts, requests};
use crate::faults::Fault;
use crate::history::Asked;
use crate::trace::hash_turn;
use meridian_core::base::codec::Encode;
use meridian_core::base::hlc::Hlc;
use meridian_core::base::id::{Dot, OriginId, RequestId, ShardId};
use meridian_core::message::Message;
use meridian_core::node::{Input, Output, Reply, Turn};
use rand::RngExt;
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

/// Maximum duration of a turn.
const TURN_US: u64 = 300;
/// Pause before the next portion of background work, as in the server.
pub(super) const PORTION_US: u64 = 2_000;
/// Maximum time until two nodes notice that their link was cut or healed.
const NOTICE_US: u64 = 3 * SECOND;

impl Simulation {
    /// Queues an input for a node, unless its process is down.
    pub(super) fn enqueue(&mut self, at: usize, input: Input) {
        let machine = &mut self.machines[at];
        if machine.is_up {
            machine.inbox.push_back(input);
            self.wake(at, TURN_US);
        }
    }

    fn wake(&mut self, at: usize, within_us: u64) {
        let Machine { is_turn_scheduled, run, paused_until_us, .. } = &mut self.machines[at];
        if *is_turn_scheduled {
            return;
        }
        *is_turn_scheduled = true;
        let run = *run;
        let pause = paused_until_us.saturating_sub(self.now_us);
        let us = pause + self.rng.rest.random_range(1..=within_us);
        self.schedule(us, Event::Turn { machine: at, run });
    }

    /// Processes the queued inputs of a node.
    pub(super) fn turn(&mut self, at: usize) -> Result<(), String> {
        self.machines[at].is_turn_scheduled = false;
        if self.machines[at].paused_until_us > self.now_us {
            self.wake(at, 1);
            return Ok(());
        }
        let now_us = self.now_us;
        let damaged_shards = self.machines[at].damaged_shards();
        let inputs = self.machines[at].next_inputs();
        let has_tick = inputs.iter().any(|input| matches!(input, Input::Tick));
        self.follow_listener(at);
        self.open_cache(at)?;
        self.end_long_round(at)?;
        for input in inputs {
            let asked = match &input {
                Input::Request { id, request } => {
                    Some((*id, self.plan.config.shards.shard_of(&request.bucket, &request.key)))
                }
                Input::Batch { id, batch } => Some((*id, batch.shard())),
                Input::Recover { .. } => {
                    self.step_recovery(at, input)?;
                    continue;
                }
                _ => None,
            };
            let Some((id, shard)) = asked else {
                self.machines[at].step(now_us, input)?;
                continue;
            };
            let author = self.author(at, shard);
            let before = self.made(at, shard, author);
            let key = receipts::key_of(&input);
            self.machines[at].step(now_us, input)?;
            let made = self.made(at, shard, author);
            if let Some(key) = key.filter(|_| made > before) {
                self.receipts.record(key, shard, Dot::new(author, made));
            }
            self.note_dot(at, id, shard, author, before)?;
        }
        if self.machines[at].node.wants_round() {
            self.machines[at].step(now_us, Input::Round)?;
        }
        self.use_redis(at, has_tick)?;
        self.use_queue_database(at, has_tick)?;
        self.use_shop(at, has_tick)?;
        let cart = if has_tick { self.visit_cart(at)? } else { None };
        let visit = self.visit(at, has_tick)?;
        self.follow_startup(at);
        if has_tick {
            self.follow_outsiders(at);
            self.check_readiness(at)?;
            self.check_counts(at)?;
        }
        // A command of this turn may have found damage.
        self.follow_listener(at);
        let cache_reads = has_tick.then(|| self.read_for_cache(at));
        let at_once = self.rng.rest.random();
        let Some(turn) = self.machines[at].end_turn(at_once) else { return self.disk_fails(at) };
        self.hash(at, &turn);
        self.check_outputs(at, &turn, &damaged_shards)?;
        self.check(at, &turn)?;
        self.check_batch(at, &turn.batch)?;
        self.check_cache(at, &turn.outputs, cache_reads)?;
        self.observe_turn(at, &turn)?;
        if let Some(cart) = cart {
            self.judge_cart_visit(cart, &turn.outputs)?;
        }
        if let Some(visit) = visit {
            self.judge_visit(visit, &turn.outputs)?;
        }
        self.release(at, turn.outputs.into_iter().filter(Output::is_early).collect())?;
        self.sync_if_idle(at);
        self.begin_long_round(at);
        let machine = &self.machines[at];
        // Purging is short, and the other background work is long.
        let odds = if machine.is_purging() { 2 } else { 20 };
        if machine.crashes_while_busy && machine.node.has_work() && self.rng.rest.random_ratio(1, odds) {
            return self.crash(at);
        }
        if !machine.inbox.is_empty() {
            self.wake(at, TURN_US);
        } else if machine.node.has_work() {
            self.wake(at, PORTION_US);
        }
        Ok(())
    }

    pub(super) fn author(&self, at: usize, shard: ShardId) -> OriginId {
        self.machines[at].replica(shard).author()
    }

    pub(super) fn made(&self, at: usize, shard: ShardId, author: OriginId) -> u64 {
        self.machines[at].replica(shard).vector().at(author)
    }

    /// Records the delta that a request has made. Checks that it is a new one.
    pub(super) fn note_dot(
        &mut self,
        at: usize,
        id: RequestId,
        shard: ShardId,
        author: OriginId,
        before: u64,
    ) -> Result<(), String> {
        let made = self.made(at, shard, author);
        if made == before {
            let replica = self.machines[at].replica(shard);
            if let Some(pending) =
                self.requests.get_mut(&id).filter(|pending| pending.drawn.asked != Asked::Read)
            {
                pending.depends_on = (shard, replica.vector().iter().collect());
            }
            return Ok(());
        }
        // The first of two deltas deletes the key, because it has expired.
        let made_max = if self.requests.contains_key(&id) { 1 } else { 2 };
        if made > before + made_max {
            return Err(format!("n{} made {} deltas for one request", at + 1, made - before));
        }
        let dot = Dot::new(author, made);
        if !self.dots.insert((shard, dot)) && !self.options.only_history {
            return Err(format!("n{} made {dot:?} of {shard:?} for the second time", at + 1));
        }
        if let Some(pending) = self.requests.get_mut(&id) {
            (pending.made, pending.depends_on) = (true, (shard, vec![dot]));
            // A node that keeps a write for the holders has none of their values, so the write
            // covers none.
            if !self.machines[at].node.serves(shard) {
                self.history.ops[pending.op].context.get_or_insert("kept".into());
            }
        }
        Ok(())
    }

    fn sync_if_idle(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        if machine.syncs || machine.unsynced.is_empty() {
            return;
        }
        machine.syncs = true;
        machine.sync_began_us = self.now_us;
        let run = machine.run;
        let turns = machine.unsynced.len();
        let slowness = machine.slowness;
        let skips = self.options.bug == Some(Fault::SyncSkipped);
        let us = self.plan.sync_us * slowness;
        let us = if skips { 0 } else { self.rng.rest.random_range(us / 2..=us * 2) };
        self.schedule(us, Event::Synced { machine: at, run, turns });
    }

    /// Ends a sync, and sends the outputs that are durable now.
    pub(super) fn synced(&mut self, at: usize, turns: usize) -> Result<(), String> {
        if let Some(left_us) = self.machines[at].paused_until_us.checked_sub(self.now_us).filter(|us| *us > 0)
        {
            let run = self.machines[at].run;
            self.schedule(left_us, Event::Synced { machine: at, run, turns });
            return Ok(());
        }
        let fails = self.machines[at].sync_fails;
        let outputs = match (fails, self.options.bug) {
            (true, Some(Fault::SyncErrorIgnored)) | (false, Some(Fault::SyncSkipped)) => {
                self.machines[at].take_outputs(turns)
            }
            (true, _) => return self.disk_fails(at),
            (false, _) => self.machines[at].synced(turns),
        };
        if outputs.iter().any(reports_loss) {
            self.record_loss(at);
        }
        self.observe_sync(at, turns)?;
        self.release(at, outputs)?;
        if fails {
            return self.disk_fails(at);
        }
        for (id, end) in self.machines[at].durable_pages(turns) {
            self.answer_page(id, end);
        }
        self.answer_queue_clients(at, turns)?;
        self.sync_if_idle(at);
        Ok(())
    }

    /// Checks outputs, and lets them leave their node.
    fn release(&mut self, at: usize, outputs: Vec<Output>) -> Result<(), String> {
        // An answer may depend on a map that comes later in its turn.
        if !self.options.only_history {
            outputs.iter().try_for_each(|output| self.check_decision(at, output))?;
        }
        for output in outputs {
            self.observe_output(at, &output)?;
            match output {
                Output::Reply { id, reply } => self.answer(at, id, &reply)?,
                Output::Send { to, message } => self.send(at, index_of(to), &message),
                Output::Published(publication) => self.check_publication(at, &publication)?,
                // A change of the level gives the shards of the other databases a home too.
                Output::Home { shard, state } if shard == self.queue_shard() => {
                    self.hear_of_home(at, state)?;
                }
                Output::KeptReply(reply) => self.hear_kept_reply(at, &reply)?,
                Output::Waited { id, waited } if !self.options.only_history => {
                    self.check_queue_read(at, id, waited)?;
                    self.check_waited(at, id, waited)?;
                }
                Output::Freshness(freshness) if !self.options.only_history => {
                    self.check_freshness(at, &freshness)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn answer(&mut self, at: usize, id: RequestId, reply: &Reply) -> Result<(), String> {
        let Some(pending) = self.requests.remove(&id) else {
            self.answer_pinned_attempt(at, id, reply);
            return self.answer_keyed_increment(at, id, reply);
        };
        let Pending { client, op, drawn, made, depends_on: (shard, dots) } = pending;
        let (end, context) = requests::end(&drawn, reply);
        self.workload.record(client, &drawn, &end, context);
        self.history.ops[op].ended = Some((self.now_us, end));
        if !matches!(reply, Reply::Written { .. } | Reply::Batch(_)) || drawn.asked == Asked::Read {
            return Ok(());
        }
        let durable = &self.machines[at].durable[shard];
        let early = dots.iter().find(|dot| dot.seq > durable.at(dot.origin));
        if let Some(early) = early.filter(|_| !self.options.only_history) {
            return Err(format!("n{} answered before {early:?} of {shard:?} was durable", at + 1));
        }
        // What a node keeps for the holders is promised to nobody yet.
        if made && self.machines[at].node.serves(shard) {
            dots.iter().for_each(|dot| self.promise(at, shard, *dot));
        }
        for dot in dots {
            let writes_by_delta = self.writes_by_delta.entry((shard, dot.origin)).or_default();
            writes_by_delta.entry(dot.seq).or_default().push(self.history.ops[op].op);
        }
        let always_makes =
            matches!(drawn.asked, Asked::Put(_) | Asked::Add(_) | Asked::Enable | Asked::Increment(_));
        if always_makes && !made && !self.options.only_history {
            Err(format!("{:?} of {} was acknowledged without a delta", drawn.asked, drawn.key))
        } else {
            Ok(())
        }
    }

    pub(super) fn send(&mut self, from: usize, to: usize, message: &Message) {
        let bytes = message.to_bytes();
        let Simulation { network, plan, rng, now_us, .. } = self;
        let mut arrivals =
            network.send(plan, &mut rng.network, *now_us, (from, to), (bytes.len(), message.is_urgent()));
        if let Some(first_us) = arrivals.first().copied() {
            arrivals.extend(self.draw_late_us(message).map(|us| first_us + us));
        }
        for at_us in arrivals {
            self.schedule(at_us - self.now_us, Event::Deliver { from, to, bytes: bytes.clone() });
        }
    }

    pub(super) fn deliver(&mut self, from: usize, to: usize, bytes: &[u8]) -> Result<(), String> {
        if !self.machines[to].is_up {
            return Ok(());
        }
        let message = Message::from_bytes(bytes)
            .map_err(|error| format!("n{} sent an invalid message: {error}", from + 1))?;
        // A server reports a connection before its first delta. An empty node has no other way to
        // learn that the sender exists, and that a purge must wait for it.
        if matches!(message, Message::Fresh { .. } | Message::Missing { .. })
            && !self.is_connected(from, to)
            && !self.machines[to].map().members.contains_key(&node_id(from))
        {
            return Ok(());
        }
        self.enqueue(to, Input::Message { from: node_id(from), message });
        Ok(())
    }

    /// Schedules a check of the link between two nodes.
    pub(super) fn check_link_soon(&mut self, one: usize, other: usize) {
        let us = self.rng.faults.random_range(1..NOTICE_US);
        let (one, other) = (one.min(other), one.max(other));
        // A check is scheduled already.
        if !self.event_keys.has(EventKey::CheckLink { one, other }) {
            self.schedule(us, Event::CheckLink { one, other });
        }
    }

    /// Tells two nodes if they became connected or disconnected.
    pub(super) fn check_link(&mut self, one: usize, other: usize) {
        let reach =
            self.network.is_open(one, other) && self.machines[one].is_up && self.machines[other].is_up;
        let did = self.connected.contains(&(one, other));
        if reach == did {
            return;
        }
        if reach {
            self.connected.insert((one, other));
        } else {
            self.connected.remove(&(one, other));
        }
        self.trace(|_| format!("n{} and n{} are connected: {reach}", one + 1, other + 1));
        for (at, peer) in [(one, other), (other, one)] {
            let peer = node_id(peer);
            self.relink_listener(at);
            self.enqueue(at, if reach { Input::PeerUp(peer) } else { Input::PeerDown(peer) });
        }
    }

    /// Now and then requests the rebuild of replicas that are out of service, as the server does.
    pub(super) fn rebuild(&mut self, at: usize) {
        if !self.machines[at].is_up || !self.rng.rest.random_ratio(1, 20) {
            return;
        }
        for shard in self.plan.ranges.shards() {
            if self.machines[at].is_out_of_service(shard) {
                let origin = OriginId(self.rng.rest.random());
                self.enqueue(at, Input::Rebuild { shard, origin });
            }
        }
    }

    // -- checks ------------------------------------------------------------------------------

    /// Checks the outputs of a turn other than replies and messages.
    fn check_outputs(
        &mut self,
        at: usize,
        turn: &Turn,
        damaged_shards: &BTreeSet<ShardId>,
    ) -> Result<(), String> {
        self.figures.cut += crate::stored_log::deletions(&turn.batch);
        for output in &turn.outputs {
            self.trace(|_| format!("n{}: {output:.300?}", at + 1));
            if self.options.queues {
                self.follow_queue_database(at, output);
            }
            match output {
                Output::Reply { .. }
                | Output::Send { .. }
                | Output::RepairAborted { .. }
                | Output::Map(_)
                | Output::Home { .. }
                | Output::KeptReply(_)
                | Output::KeyNews(_)
                | Output::Published(_)
                | Output::PublicationDropped(_)
                | Output::Freshness(_)
                | Output::Waited { .. }
                | Output::StrongAnswer { .. }
                | Output::StrongDropped
                | Output::StrongDamaged { .. }
                | Output::IncrementsDropped { .. }
                | Output::Commanded { .. } => {}
                Output::Quarantined { shard, .. } if damaged_shards.contains(shard) => {
                    self.figures.quarantines += 1;
                }
                Output::Unread { shard, .. } if damaged_shards.contains(shard) => {
                    self.machines[at].damage.unread.insert(*shard);
                }
                Output::KeyFloorLowered { .. } if !self.options.only_history => {
                    self.check_lowered_floor(at)?;
                }
                Output::Repaired { .. } => self.figures.repairs += 1,
                // No array of the workload reaches a limit.
                Output::ArraysFolded { .. }
                    if !self.machines[at].node.versions().own().has_format(11)
                        || self.options.bug.is_some() => {}
                Output::Rebuilt { lost: 0, .. } => {}
                Output::Rebuilt { shard, .. } if self.machines[at].damage.unread.contains(shard) => {}
                _ if self.options.only_history => {}
                unexpected => return Err(format!("n{}: unexpected output: {unexpected:?}", at + 1)),
            }
        }
        Ok(())
    }

    /// Checks after a turn that replicas with equal version vectors are equal, and that limits are
    /// kept.
    fn check(&mut self, at: usize, turn: &Turn) -> Result<(), String> {
        if self.options.only_history {
            return Ok(());
        }
        let Machine { node, wall_ms_highest, .. } = &self.machines[at];
        // The counter of a timestamp may overflow into the next millisecond.
        let bound = Hlc::from_ms(wall_ms_highest + self.plan.config.clock_skew_ms_max + 1);
        if node.clock().last() > bound {
            return Err(format!("n{}: the clock is at {:?}, beyond {bound:?}", at + 1, node.clock().last()));
        }
        for shard in self.plan.ranges.shards() {
            let parked = node.parked_bytes(shard);
            if parked > self.plan.config.parked_bytes_max {
                return Err(format!("n{} has {parked} parked bytes of {shard:?}", at + 1));
            }
        }
        // The root does not match the rows while a large removal is being purged.
        for shard in &turn.changed {
            let replica = node.replica(*shard).expect("the shard exists");
            self.figures.moved += u64::from(replica.is_leaving());
            if let Some(tree) = replica
                .tree()
                .filter(|_| !replica.is_out_of_service() && replica.range_tombstones().is_empty())
            {
                let root = *self
                    .roots
                    .entry((*shard, hash_of(&replica.vector().expanded().to_bytes())))
                    .or_insert(tree.root());
                if root != tree.root() {
                    let vector = replica.vector();
                    return Err(format!(
                        "n{}: {shard:?} at {vector:?} differs from another replica at the same version vector",
                        at + 1
                    ));
                }
            }
        }
        Ok(())
    }

    fn hash(&mut self, at: usize, turn: &Turn) {
        self.hasher.write_u64(self.now_us);
        self.hasher.write_usize(at);
        hash_turn(turn, &mut self.hasher);
    }
}

fn hash_of(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    hasher.finish()
}
