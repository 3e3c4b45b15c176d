//! Keys of all types that expire, in a bucket of their own. Most lives are shorter than the faults.
//!
//! Clients visit any node, whatever it has missed and whatever its clock says. A visit is a read,
//! or a write between two reads. The parts:
//!
//! - `items`: the requests, and the meaning of values;
//! - `ledger`: the writes to a key; `late`: those that a purge need not wait for;
//! - `oracles`: the promises by which each read is judged;
//! - `clocks`: wrong clocks.
//!
//! At the end, no node may have a row of a key that does not exist, in any bucket.

pub(super) mod clocks;
mod items;
mod late;
mod ledger;
mod oracles;

pub(super) use items::DAY_MS;
pub use oracles::Judged;

use super::Simulation;
use crate::MODELLED_TYPES;
use items::{Bits, ITEMS_MAX, Intent, Items};
use ledger::{KeyLedger, Moment, NEVER, Showing, TakenWrite, listed, seconds};
use meridian_core::base::id::{Dot, RequestId, ShardId};
use meridian_core::base::idempotency::IdempotencyKey;
use meridian_core::base::name::{Bucket, Key};
use meridian_core::causal::cell::Type;
use meridian_core::causal::context::Context;
use meridian_core::node::{Input, Operation, Output, Reply, Request};
use meridian_core::replica::read::ReadRequest;
use meridian_core::store::storage::Space;
use rand::RngExt;
use std::collections::BTreeMap;

/// Time to live that the policy of the bucket gives, in milliseconds.
pub(super) const SHORT_MS: u64 = 2_000;
/// Time after its expiry before which no node purges a key, in milliseconds.
const MARGIN_MS: u64 = 2_000;
/// Number of keys that clients write at a time.
const KEYS: usize = 4;
/// The id of all requests of visits. Their replies are told apart by their order.
const VISIT: RequestId = RequestId(u64::MAX);

/// The keys that expire.
#[derive(Default)]
pub(super) struct ExpiringKeys {
    keys: Vec<ExpiringKey>,
    /// The keys that clients write now.
    written: [Option<usize>; KEYS],
    /// The latest time that a data node has had or could purge by, unless it was wrong by days.
    latest_ms: u64,
    /// A node that writes a key in its next turn, because another node has just written it.
    race: Option<(usize, usize)>,
}

struct ExpiringKey {
    name: Key,
    shard: ShardId,
    ledger: KeyLedger,
    /// Number of writes until clients turn to another key.
    writes_left: u32,
    /// The context of an earlier read, the writes that it covers, and the items that it showed.
    context: Option<(Context, (Bits, Bits))>,
    /// The writes that some holder may still lack.
    spreading: Bits,
    /// True if a node has lost data or has been outside the cluster since the key was first used.
    has_lost_holder: bool,
}

/// The requests for one key that a node has taken in this turn.
pub(super) struct KeyVisit {
    key: usize,
    moment: Moment,
    /// The write, and the moment after it.
    write: Option<(TakenWrite, Moment)>,
}

/// Returns the bucket of these keys.
pub(super) fn bucket() -> Bucket {
    Bucket::new("other").expect("a valid name")
}

fn read(bucket: Bucket, key: Key) -> Input {
    let operation = Operation::Read(ReadRequest::default());
    Input::Request { id: VISIT, request: Request { bucket, key, operation } }
}

impl Simulation {
    /// Ends some of the turns that have a tick with a visit: ten a second in the whole cluster.
    pub(super) fn visit(&mut self, at: usize, has_tick: bool) -> Result<Option<KeyVisit>, String> {
        self.follow_time(at);
        let nodes = self.plan.data_nodes();
        let race = self.expiring.race.take_if(|(node, _)| *node == at).map(|(_, key)| key);
        let race = race.filter(|key| self.expiring.keys[*key].takes_writes());
        let is_due = race.is_some() || has_tick && self.rng.expiring.random_ratio(1, nodes as u32);
        let is_open = is_due && at < nodes && self.machines[at].node.is_member();
        if !is_open || self.options.only_history {
            return Ok(None);
        }
        let machine = &self.machines[at];
        let may_write = !self.is_ending && !machine.is_nearly_full() && !machine.node.is_returning();
        let writes = may_write && (race.is_some() || self.rng.expiring.random());
        let key = match self.expiring.keys.len() {
            _ if writes => race.unwrap_or_else(|| self.draw_written_key()),
            0 => return Ok(None),
            count => self.rng.expiring.random_range(count.saturating_sub(4 * KEYS)..count),
        };
        let read = read(bucket(), self.expiring.keys[key].name.clone());
        self.machines[at].step(self.now_us, read.clone())?;
        let mut visit = KeyVisit { key, moment: self.moment(at, key), write: None };
        if writes {
            let write = self.write_expiring_key(key, visit.moment.clone())?;
            self.machines[at].step(self.now_us, read)?;
            // Half of the keys whose DELETE has met an `expire` stay so, for many reads to judge.
            let written = &mut self.expiring.keys[key];
            let is_deleted =
                written.ledger.entries.last().is_some_and(|it| it.write.intent == Intent::Delete);
            if race.is_some() && is_deleted && write.intent == Intent::Expire && key % 2 == 0 {
                written.writes_left = 0;
            }
            if write.intent == Intent::Delete || self.rng.expiring.random_ratio(1, 5) {
                let other = self.rng.expiring.random_range(0..nodes);
                self.expiring.race = Some((other, key));
                self.enqueue(other, Input::Work);
            }
            visit.write = Some((write, self.moment(at, key)));
        }
        Ok(Some(visit))
    }

    /// Draws a key to write. Some keys are busy, and others expire between most writes.
    fn draw_written_key(&mut self) -> usize {
        let ExpiringKeys { keys, written, .. } = &mut self.expiring;
        let rng = &mut self.rng.expiring;
        let place = &mut written[(rng.random::<u32>().trailing_zeros() as usize).min(KEYS - 1)];
        place.take_if(|key| !keys[*key].takes_writes());
        *place.get_or_insert_with(|| {
            let items = Items::draw(rng);
            let name = format!("{}/{}", items.key_type.as_str(), keys.len());
            let name = Key::new(name.as_bytes()).expect("a valid key");
            keys.push(ExpiringKey {
                shard: self.plan.config.shards.shard_of(&bucket(), &name),
                name,
                ledger: KeyLedger { items, entries: Vec::new() },
                writes_left: rng.random_range(4..40),
                context: None,
                spreading: 0,
                has_lost_holder: false,
            });
            keys.len() - 1
        })
    }

    fn moment(&self, at: usize, key: usize) -> Moment {
        let node = &self.machines[at].node;
        Moment {
            node: at,
            time_ms: self.time_ms(at),
            vector: node
                .replica(self.expiring.keys[key].shard)
                .expect("the shard exists")
                .vector()
                .expanded(),
            purged_ms: self.expiring.latest_ms.saturating_sub(MARGIN_MS),
        }
    }

    fn write_expiring_key(&mut self, key: usize, moment: Moment) -> Result<TakenWrite, String> {
        let at = moment.node;
        let keyed =
            IdempotencyKey { time_ms: clocks::true_ms(self.now_us), name: self.rng.expiring.random() };
        let keyed = (!self.is_apart(at)).then_some(keyed);
        let rng = &mut self.rng.expiring;
        let key = &mut self.expiring.keys[key];
        key.writes_left -= 1;
        let items = &mut key.ledger.items;
        let intent = items.draw_intent(rng, keyed);
        let lifetime = items.draw_lifetime(rng, intent);
        let removes = items.replaces_all(intent) || matches!(intent, Intent::Remove(_) | Intent::Clear(_));
        let (sent, context) = key.context.take_if(|_| removes && rng.random_ratio(1, 4)).unzip();
        let operation = Operation::Write(items.request(intent, lifetime, sent));
        let request = Request { bucket: bucket(), key: key.name.clone(), operation };
        let shard = key.shard;
        let author = self.author(at, shard);
        let before = self.made(at, shard, author);
        self.machines[at].step(self.now_us, Input::Request { id: VISIT, request })?;
        self.note_dot(at, VISIT, shard, author, before)?;
        let made = self.made(at, shard, author);
        let dots = (made > before).then(|| (Dot::new(author, before + 1), Dot::new(author, made)));
        Ok(TakenWrite { moment, intent, lifetime, context, dots, is_refused: false, reads: None })
    }

    /// Judges the replies to a visit. If a crash loses the turn, no node ever has its write.
    pub(super) fn judge_visit(&mut self, visit: KeyVisit, outputs: &[Output]) -> Result<(), String> {
        let mut replies = outputs.iter().filter_map(|output| match output {
            Output::Reply { id: VISIT, reply } => Some(reply),
            _ => None,
        });
        let mut next = || replies.next().ok_or("a request has no reply");
        let key = &mut self.expiring.keys[visit.key];
        let judged = self.figures.judged_of(key.ledger.items.key_type);
        let first = next()?;
        let before = key.judge(&visit.moment, first, judged)?;
        if let Reply::Read(found) = first
            && self.rng.expiring.random_ratio(1, 3)
        {
            let shown = before.flatten().map_or(0, |before| before.items);
            key.context = Some((found.context.clone(), (key.ledger.applied(&visit.moment.vector), shown)));
        }
        let Some((mut write, moment)) = visit.write else { return Ok(()) };
        write.is_refused = !matches!(next()?, Reply::Written { .. });
        let last = next()?;
        write.reads = before.zip(key.showing(&moment, last)?).map(Into::into);
        let is_removal = !matches!(write.intent, Intent::Add(_) | Intent::Expire) && !write.is_refused;
        if write.dots.is_some() || is_removal {
            key.spreading |= 1 << key.ledger.entries.len();
            key.ledger.record(write);
            key.ledger.judge_last_write().map_err(|what| key.describe(&moment, &what))?;
        }
        key.judge(&moment, last, judged)?;
        self.find_late_writes(visit.key);
        Ok(())
    }

    /// Judges all keys at the end, and checks that each row belongs to a key that exists.
    pub(super) fn check_expiring_keys(&mut self) -> Result<(), String> {
        for index in 0..self.expiring.keys.len() {
            let reply = self.ask(0, read(bucket(), self.expiring.keys[index].name.clone()))?;
            let moment = self.moment(0, index);
            let key = &self.expiring.keys[index];
            let judged = self.figures.judged_of(key.ledger.items.key_type);
            let read = key.judge(&moment, &reply, judged)?.ok_or_else(|| format!("a read gets {reply:?}"))?;
            let was_written = key.ledger.adding(key.ledger.applied(&moment.vector), Bits::MAX) != 0;
            judged.purged += u64::from(read.is_none() && was_written);
        }
        let mut owners = BTreeMap::new();
        for (at, machine) in self.machines.iter().enumerate() {
            for (row, _) in machine.disk.rows(Space::Head).chain(machine.disk.rows(Space::Cell)) {
                owners.extend(owner(row).map(|owner| (owner, (at, row.to_vec()))));
            }
        }
        for ((bucket, name), (at, row)) in owners {
            if matches!(self.ask(0, read(bucket, name.clone()))?, Reply::Read(found) if found.value.is_none())
            {
                let key = self.expiring.keys.iter().find(|key| key.name == name);
                let writes = key.map(|key| key.ledger.to_string()).unwrap_or_default();
                let row = row.escape_ascii();
                return Err(format!(
                    "expiry, purged: n{} has the row {row} of an absent key{writes}",
                    at + 1
                ));
            }
        }
        Ok(())
    }
}

/// Returns the key that a row belongs to; `None` for a receipt, which has no bucket.
fn owner(row: &[u8]) -> Option<(Bucket, Key)> {
    let mut names = row[2..].split(|byte| *byte == 0);
    let bucket = Bucket::new(str::from_utf8(names.next()?).ok()?).ok()?;
    Some((bucket, Key::new(names.next()?).expect("clients write keys without a zero byte")))
}

impl ExpiringKey {
    fn takes_writes(&self) -> bool {
        self.writes_left > 0 && self.ledger.items.all.len() < ITEMS_MAX
    }

    /// Judges the reply to a read, and returns its meaning.
    fn judge(
        &self,
        moment: &Moment,
        reply: &Reply,
        judged: &mut Judged,
    ) -> Result<Option<Option<Showing>>, String> {
        let Some(read) = self.showing(moment, reply)? else { return Ok(None) };
        let describe = |what| self.describe(moment, &format!("{what}: it reads {read:?}"));
        judged.add(self.ledger.judge_read(moment, read).map_err(describe)?);
        Ok(Some(read))
    }

    /// Returns the meaning of the reply to a read; `None` if the read was refused.
    fn showing(&self, moment: &Moment, reply: &Reply) -> Result<Option<Option<Showing>>, String> {
        let Reply::Read(found) = reply else { return Ok(None) };
        let Some(value) = &found.value else { return Ok(Some(None)) };
        let items = self.ledger.items.shown("", value);
        let items =
            items.ok_or_else(|| self.describe(moment, &format!("value: no writes give {value:?}")))?;
        Ok(Some(Some(Showing { items, end_ms: found.expires_in_ms.map_or(NEVER, |ms| moment.time_ms + ms) })))
    }

    fn describe(&self, moment: &Moment, what: &str) -> String {
        let ExpiringKey { name, ledger, shard, .. } = self;
        let lacks = listed(ledger.all() & !ledger.applied(&moment.vector));
        let time = seconds(moment.time_ms);
        let node = moment.node + 1;
        format!("expiry, {what}; {name:?} of {shard:?} at {time} on n{node}, which lacks {lacks} of:{ledger}")
    }
}

impl super::Figures {
    fn judged_of(&mut self, key_type: Type) -> &mut Judged {
        &mut self.judged[MODELLED_TYPES.iter().position(|other| *other == key_type).expect("all are listed")]
    }
}
