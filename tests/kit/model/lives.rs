//! The generations of a key in the model: what is hidden, and the life in which a write takes part.

use super::{Author, KeyState, Model, PathChange, WriteEvent};
use meridian_core::base::expiry::{ClusterTime, Generation, Lifetime};
use meridian_core::base::id::Dot;
use meridian_core::base::path::{Path, ROOT};
use meridian_core::causal::cell::{Head, Type};
use meridian_core::causal::delta::{Change, Delta, Effect, SlotEnd};
use meridian_core::replica::write::{Write, WriteRequest};
use meridian_core::types::counter::CounterOp;
use meridian_core::types::flag::FlagOp;
use meridian_core::types::hidden::GENERATIONS_KEPT;
use meridian_core::types::set::SetOp;
use std::collections::BTreeSet;
use std::ops::Range;

impl Model {
    /// Returns the event of a purge. The engine chooses when to purge, so the delta tells which
    /// generations and slots go.
    ///
    /// # Errors
    /// The purge changes what a client of its node reads.
    pub fn purge(&self, delta: &Delta, now: ClusterTime) -> Result<WriteEvent, String> {
        let mut parts = Vec::new();
        for Change { key, effects, .. } in &delta.changes {
            let mut entry = self.entry(key);
            let mut event = WriteEvent::new(delta.dot, &self.vector, key);
            for (path, effect) in effects {
                match effect {
                    Effect::Drop { births } => event.at(path).dropped.extend(births),
                    Effect::Wipe { below, end: SlotEnd::Drop, .. } => {
                        let wiped = entry.only(Generation::FIRST..*below).paths;
                        for (field, state) in wiped.iter().filter(|(path, _)| !path.is_root()) {
                            event.at(field).dropped.extend(&state.slots);
                        }
                    }
                    Effect::Head { kills, .. } => {
                        let kept = entry.own().times.into_keys().filter(|dot| !kills.contains(dot));
                        let end = kept.map(|dot| entry.generations[&dot]).min().unwrap_or(Generation::END);
                        entry.only(Generation::FIRST..end).delete_all(&mut event);
                    }
                    _ => {}
                }
            }
            let read = |entry: &KeyState| {
                let shown = entry.shown(now);
                let values =
                    shown.types().into_iter().map(|is| (shown.value(&ROOT, is), shown.own().expiry()));
                values.collect::<Vec<_>>()
            };
            let before = read(&entry);
            entry.take(&event);
            if read(&entry) != before {
                return Err(format!("{delta:?} changes {key:?} from {before:?} to {:?}", read(&entry)));
            }
            parts.push(event);
        }
        let last = parts.pop().ok_or("a purge without a key")?;
        Ok(WriteEvent { others: parts, ..last })
    }
}

impl WriteEvent {
    fn at(&mut self, path: &Path) -> &mut PathChange {
        self.changes.entry(path.clone()).or_default()
    }

    fn adds(&self) -> bool {
        self.changes.values().any(|change| {
            change.head_put.is_some()
                || change.amount.is_some()
                || change.members.values().any(|(_, put)| *put)
        })
    }
}

impl KeyState {
    /// Returns the part that clients see.
    pub(super) fn shown(&self, now: ClusterTime) -> KeyState {
        self.only(self.floor(now)..Generation::END)
    }

    fn floor(&self, now: ClusterTime) -> Generation {
        let oldest = self.live(now).first().copied().unwrap_or(Generation::END);
        let hides = self.generations_where(|_| true).first().is_some_and(|first| *first < oldest);
        if hides { oldest } else { Generation::FIRST }
    }

    fn live(&self, now: ClusterTime) -> BTreeSet<Generation> {
        self.generations_where(|time| time.is_none_or(|time| time > now))
    }

    /// Returns the generations of the siblings with such a time.
    fn generations_where(&self, selects: impl Fn(Option<ClusterTime>) -> bool) -> BTreeSet<Generation> {
        let times = self.paths.get(&ROOT).into_iter().flat_map(|own| &own.times);
        times.filter(|(_, time)| selects(**time)).map(|(dot, _)| self.generations[dot]).collect()
    }

    fn only(&self, range: Range<Generation>) -> KeyState {
        let keeps = |dot: &Dot| range.contains(&self.generations[dot]);
        let mut part = self.clone();
        for state in part.paths.values_mut().filter(|_| range != Generation::ALL) {
            state.head.retain(|dot, _| keeps(dot));
            state.times.retain(|dot, _| keeps(dot));
            state.members.values_mut().for_each(|dots| dots.retain(keeps));
            state.members.retain(|_, dots| !dots.is_empty());
            state.increments.retain(|dot, _| keeps(dot));
            state.slots.retain(keeps);
        }
        part
    }

    /// Lets an event remove every value of this state.
    pub(super) fn delete_all(&self, event: &mut WriteEvent) {
        for (path, state) in &self.paths {
            let change = event.at(path);
            change.head_kills.extend(state.times.keys());
            change.reset.extend(state.increments.keys());
            for (member, dots) in &state.members {
                change.members.entry(member.clone()).or_default().0.extend(dots);
            }
        }
    }

    /// Returns the time at which the key expires after a write.
    pub(super) fn expiry_after(
        &self,
        request: &WriteRequest,
        exists: bool,
        now: ClusterTime,
    ) -> Option<ClusterTime> {
        match request.lifetime {
            Lifetime::Usual if exists && !matches!(request.write, Write::Put { .. }) => self.own().expiry(),
            Lifetime::Keep(_) if exists => self.own().expiry(),
            Lifetime::Ttl(ttl) | Lifetime::Keep(Some(ttl)) => Some(ClusterTime(now.0 + ttl.ms())),
            Lifetime::Usual | Lifetime::Unlimited | Lifetime::Keep(None) => None,
        }
    }

    /// Completes the event of a write to what is shown: its generation, its time, and what it
    /// removes from the hidden part.
    pub(super) fn add_life(
        &self,
        event: &mut WriteEvent,
        request: &WriteRequest,
        author: &Author,
        now: ClusterTime,
    ) {
        let shown = self.shown(now);
        let hidden = self.only(Generation::FIRST..self.floor(now));
        let exists = !shown.types().is_empty();
        let live = if exists { self.live(now) } else { BTreeSet::new() };
        let replaces = matches!(request.write, Write::Put { .. } | Write::Delete);
        let names_time = matches!(request.lifetime, Lifetime::Ttl(_) | Lifetime::Unlimited);
        let sets_time = live.is_empty() || replaces || names_time;
        let highest = self.generations_where(|_| true).last().copied().unwrap_or_default();
        let present = if sets_time { live.first() } else { live.last() };
        event.generation = present.copied().unwrap_or(Generation(now.0.max(highest.0 + 1)));
        if request.write == Write::Delete {
            shown.delete_times(event, author, now);
            if request.named.is_none_or(|named| named == Type::Counter) {
                shown.reset_unnamed_slots(event, author);
            }
        } else if event.adds() || exists && names_time || sets_time && !event.changes_nothing() {
            let time = sets_time.then(|| shown.expiry_after(request, !live.is_empty(), now));
            shown.put_sibling(event, request.write.default_type(), time);
        }
        if replaces {
            return hidden.delete_all(event);
        }
        let expired = hidden.generations_where(|time| time != Some(ClusterTime::TAKEN));
        if let Some(first) = expired.into_iter().nth(GENERATIONS_KEPT).filter(|_| !exists && event.adds()) {
            let surplus = hidden.only(first..Generation::END);
            surplus.delete_all(event);
            surplus.paths.iter().for_each(|(path, state)| event.at(path).dropped.extend(&state.slots));
        }
        hidden.apply_removals(event, author, &ROOT, &request.write);
    }

    /// Resets the slots that a context covers without naming them, if the key has a time: they were
    /// hidden from its read.
    fn reset_unnamed_slots(&self, event: &mut WriteEvent, author: &Author) {
        let own = self.own();
        let Some(named) = &author.increments else { return };
        if self.types().contains(&Type::Counter) && own.times.values().any(Option::is_some) {
            let covered = own.seen_increments(author, true).into_iter();
            event.at(&ROOT).reset.extend(covered.filter(|dot| !named.contains_key(&own.increments[dot].0)));
        }
    }

    /// Deletes the expiry times with the last value. Values that are left stay alive.
    fn delete_times(&self, event: &mut WriteEvent, author: &Author, now: ClusterTime) {
        let own = self.own();
        let change = event.at(&ROOT);
        let left: Vec<&Dot> = own.head.keys().filter(|dot| !change.head_kills.contains(dot)).collect();
        if left.is_empty() {
            change.head_kills.extend(own.times.keys().filter(|dot| author.seen.covers(**dot)));
        } else if !change.head_kills.is_empty()
            && left.iter().any(|dot| own.times[dot].is_some_and(|time| time <= now))
        {
            change.puts_time = true;
            change.expiry = own.expiry();
        }
    }

    /// Puts the sibling of a write. `time` is `None` if the write only renews its generation.
    fn put_sibling(&self, event: &mut WriteEvent, key_type: Option<Type>, time: Option<Option<ClusterTime>>) {
        let own = self.own();
        let adds = event.adds();
        let generation = event.generation;
        let is_own = |dot: &Dot| self.generations[dot] == generation;
        let change = event.at(&ROOT);
        let before = own.latest(|dot| is_own(dot) || change.head_kills.contains(dot));
        let expiry = time.unwrap_or(before);
        if change.head_put.is_none() {
            let same = own
                .head
                .iter()
                .filter(|(dot, head)| adds && is_own(dot) && Some(head.key_type()) == key_type);
            let same: Vec<Dot> = same.map(|(dot, _)| *dot).collect();
            if expiry.or(before).is_none() && !(adds && same.is_empty()) {
                return;
            }
            change.head_kills.extend(same);
            change.head_put = [Head::Counter, Head::Set, Head::Map]
                .into_iter()
                .find(|head| adds && Some(head.key_type()) == key_type);
        }
        change.puts_time = true;
        change.expiry = expiry;
        for (dot, old) in own.times.iter().filter(|(dot, _)| time.is_some() || is_own(dot)) {
            if !own.head.contains_key(dot) {
                change.head_kills.insert(*dot);
            } else if old.or(expiry).is_some() {
                change.taken.insert(*dot);
            }
        }
    }

    /// Applies only the removals of a write.
    fn apply_removals(&self, event: &mut WriteEvent, author: &Author, path: &Path, write: &Write) {
        let state = self.state(path);
        match write {
            Write::Map(ops) => {
                ops.iter().for_each(|op| self.apply_removals(event, author, &op.path, &op.write));
            }
            Write::Delete => _ = self.remove(event, author, path),
            Write::Counter(ops) if ops.contains(&CounterOp::Reset) => {
                event.at(path).reset.extend(state.seen_increments(author, !path.is_root()));
                event.at(path).reset.extend(state.seen_increments(author, true));
            }
            Write::Flag(ops) if ops.contains(&FlagOp::Disable) => {
                let seen = state.seen_heads(&author.seen, |_| true).into_iter();
                event.at(path).head_kills.extend(seen.filter(|dot| state.head[dot] == Head::Flag(true)));
            }
            Write::Set(ops) => {
                for (member, dots) in &state.members {
                    let removes = |op: &SetOp| {
                        *op == SetOp::Clear || matches!(op, SetOp::Remove(some) if some.contains(member))
                    };
                    for dot in dots.iter().filter(|dot| ops.iter().any(removes) && author.seen.covers(**dot))
                    {
                        event.at(path).members.entry(member.clone()).or_default().0.insert(*dot);
                    }
                }
            }
            _ => {}
        }
    }

    /// Chooses the slot of each increment. Spent ones are dropped.
    pub(super) fn choose_slots(&self, event: &mut WriteEvent) {
        for (path, change) in event.changes.iter_mut().filter(|(_, change)| change.amount.is_some()) {
            let mut state = self.state(path);
            state.take(change);
            for slot in state.slots.iter().filter(|slot| slot.origin == event.dot.origin) {
                if !state.last_alive().contains_key(slot) {
                    change.dropped.insert(*slot);
                } else if self.generations[slot] == event.generation {
                    change.continued = Some(*slot);
                }
            }
        }
    }
}
