//! The writes to one key, as their clients know them: the request, the time, the earlier writes
//! that the node had, and what the node showed just before and after.

use super::SHORT_MS;
use super::items::{Bits, Intent, Items, bits, numbers};
use meridian_core::base::expiry::Lifetime;
use meridian_core::base::id::Dot;
use meridian_core::causal::cell::Type;
use meridian_core::causal::version_vector::VersionVector;
use std::collections::BTreeSet;
use std::fmt;

/// The end of a life without a time to live.
pub(super) const NEVER: u64 = u64::MAX;
/// Number of expired lives of a key that a node keeps for extensions that it has missed.
const LIVES_KEPT: u32 = 8;

/// The answer to a read of a key that exists.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Showing {
    pub(super) items: Bits,
    /// The time at which the key expires.
    pub(super) end_ms: u64,
}

/// The time from the creation of a key until it expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeyLife {
    pub(super) began_ms: u64,
    pub(super) end_ms: u64,
}

/// The state of a node when it took a request.
#[derive(Clone, Debug)]
pub(super) struct Moment {
    pub(super) node: usize,
    pub(super) time_ms: u64,
    pub(super) vector: VersionVector,
    /// The latest expiry time that any node may have acted on by deleting rows.
    pub(super) purged_ms: u64,
}

/// A write that a node has taken.
pub(super) struct TakenWrite {
    pub(super) moment: Moment,
    pub(super) intent: Intent,
    pub(super) lifetime: Lifetime,
    /// The writes that the context of the request covers, and the items that its read showed.
    pub(super) context: Option<(Bits, Bits)>,
    /// The first and the last delta, if the write made any.
    pub(super) dots: Option<(Dot, Dot)>,
    pub(super) is_refused: bool,
    /// The reads before and after the write; `None` if the node refused them.
    pub(super) reads: Option<[Option<Showing>; 2]>,
}

/// A write, and what follows from it. Sets are sets of writes, unless they are named as items.
pub(super) struct LedgerEntry {
    pub(super) write: TakenWrite,
    /// The writes that the node had, and those of them that the context covers.
    pub(super) past: Bits,
    pub(super) seen: Bits,
    /// The writes that must not show after this one, and those that need not.
    pub(super) removes: Bits,
    pub(super) may_remove: Bits,
    /// The latest time that this write or one in its past was made at.
    pub(super) latest_ms: u64,
    pub(super) creates: bool,
    pub(super) sets_time: bool,
    /// The items that the answer promises, and until when.
    pub(super) promise: Showing,
    /// The lives that the write grants or confirms.
    pub(super) lives: BTreeSet<KeyLife>,
    /// The earliest end of the lives that were running at the node.
    pub(super) due_ms: u64,
    /// True if the write may delete expired content without asking: beyond [`LIVES_KEPT`].
    pub(super) evicts: bool,
    /// True if nodes were entitled to purge the key without hearing of this write.
    pub(super) is_late: bool,
    /// True if the client cannot know which time the write has given to the key.
    pub(super) is_blind: bool,
}

/// The writes to a key, in the order in which they were taken.
pub(super) struct KeyLedger {
    pub(super) items: Items,
    pub(super) entries: Vec<LedgerEntry>,
}

impl KeyLedger {
    /// Returns those of some writes that meet a condition.
    pub(super) fn select(&self, among: Bits, is_so: impl Fn(&LedgerEntry) -> bool) -> Bits {
        bits(numbers(among).filter(|index| is_so(&self.entries[*index])))
    }

    /// Iterates over some writes.
    pub(super) fn each(&self, writes: Bits) -> impl Iterator<Item = &LedgerEntry> {
        numbers(writes).map(|index| &self.entries[index])
    }

    pub(super) fn all(&self) -> Bits {
        bits(0..self.entries.len())
    }

    /// Returns the writes that a node has. A removal without a delta holds wherever its past does.
    pub(super) fn applied(&self, vector: &VersionVector) -> Bits {
        self.select(self.all(), |LedgerEntry { write, .. }| match write.dots {
            Some((_, last)) => vector.covers(last),
            None => vector.includes(&write.moment.vector),
        })
    }

    /// Returns those of some writes that add one of these items.
    pub(super) fn adding(&self, among: Bits, items: Bits) -> Bits {
        self.select(among, |entry| entry.write.item() & items != 0)
    }

    /// Returns those of some writes that replace or delete the whole key.
    pub(super) fn deletions(&self, among: Bits) -> Bits {
        self.select(among, |entry| entry.write.dots.is_some() && self.items.replaces_all(entry.write.intent))
    }

    /// Returns the writes that have not seen a write, and that it has not seen.
    pub(super) fn concurrent(&self, index: usize) -> Bits {
        let others = self.all() & !self.entries[index].past & !(1 << index);
        self.select(others, |other| other.seen >> index & 1 == 0)
    }

    /// Returns the lives that are running after some writes: not over, and not replaced.
    pub(super) fn running(&self, applied: Bits, now_ms: u64) -> BTreeSet<KeyLife> {
        let is_replaced = |index: usize, life: &KeyLife| {
            self.each(applied).any(|LedgerEntry { write, seen, sets_time, .. }| {
                // A DELETE whose context covers no content leaves the key its time.
                let leaves_all = write.dots.is_none() && write.after().is_some();
                let deletes = self.items.replaces_all(write.intent) && !write.is_refused && !leaves_all;
                seen >> index & 1 == 1 && (deletes || *sets_time && write.moment.time_ms < life.end_ms)
            })
        };
        let granted = numbers(applied)
            .flat_map(|index| self.entries[index].lives.iter().map(move |life| (index, life)));
        let running = granted.filter(|(index, life)| life.end_ms > now_ms && !is_replaced(*index, life));
        running.map(|(_, life)| *life).collect()
    }

    /// Adds a write.
    pub(super) fn record(&mut self, write: TakenWrite) {
        let Moment { time_ms, purged_ms, .. } = write.moment;
        let past = self.applied(&write.moment.vector);
        let seen = write.context.map_or(past, |(covered, _)| past & covered);
        let before = write.before();
        let creates = before.is_none() && write.item() != 0;
        let set_ms = self.time_set_by(&write, creates);
        let running = self.running(past, time_ms);
        let due_ms = running.iter().map(|life| life.end_ms).min().unwrap_or(NEVER);
        let (removes, may_remove) = self.removed_by(&write, past, seen);
        let mut promise = Showing { items: write.item(), end_ms: before.map_or(0, |before| before.end_ms) };
        let lives = if let Some(end_ms) = set_ms {
            let prolonged = before.filter(|_| !self.items.replaces_all(write.intent));
            promise = Showing { items: write.item() | prolonged.map_or(0, |before| before.items), end_ms };
            let began_ms = running.first().filter(|_| !creates).map_or(time_ms, |life| life.began_ms);
            BTreeSet::from([KeyLife { began_ms, end_ms }])
        } else {
            self.confirmed_by(&write, past, running)
        };
        let is_crowded = creates && self.select(past, |entry| entry.creates).count_ones() > LIVES_KEPT;
        let names_time = !matches!(write.lifetime, Lifetime::Usual | Lifetime::Keep(None));
        self.entries.push(LedgerEntry {
            past,
            seen,
            removes,
            may_remove,
            latest_ms: self.each(past).map(|entry| entry.latest_ms + 1).fold(time_ms, u64::max),
            creates,
            sets_time: set_ms.is_some(),
            promise,
            due_ms,
            evicts: is_crowded,
            is_late: due_ms <= purged_ms && !lives.is_empty(),
            is_blind: write.reads.is_none() && (past != 0 || !names_time),
            lives,
            write,
        });
    }

    /// Returns the expiry time that a write sets; `None` if it leaves the time as it is.
    fn time_set_by(&self, write: &TakenWrite, creates: bool) -> Option<u64> {
        let now_ms = write.moment.time_ms;
        let is_put = write.item() != 0 && self.items.replaces_all(write.intent);
        // The node may not have heard of the bucket's policy.
        let stays = write.after().is_some_and(|after| after.end_ms == NEVER);
        let default_ms = if stays { NEVER } else { now_ms + SHORT_MS };
        let stayed = write.before().is_some_and(|before| before.end_ms == NEVER);
        match write.lifetime {
            _ if write.is_refused => None,
            Lifetime::Ttl(ttl) => Some(now_ms + ttl.ms()),
            Lifetime::Unlimited if stayed && write.item() != 0 && self.items.is_collection() => None,
            Lifetime::Unlimited => Some(NEVER),
            Lifetime::Keep(ttl) if creates => Some(ttl.map_or(default_ms, |ttl| now_ms + ttl.ms())),
            Lifetime::Keep(_) => write.before().filter(|_| is_put).map(|before| before.end_ms),
            Lifetime::Usual => (creates || is_put).then_some(default_ms),
        }
    }

    /// Returns the lives that a write which sets no time may keep going against concurrent writes.
    fn confirmed_by(
        &self,
        write: &TakenWrite,
        past: Bits,
        mut lives: BTreeSet<KeyLife>,
    ) -> BTreeSet<KeyLife> {
        let is_delete = write.intent == Intent::Delete;
        if write.dots.is_none() || write.is_refused || is_delete && write.after().is_none() {
            return BTreeSet::new();
        }
        // The part of a key that a DELETE leaves keeps the time of the whole key.
        if (is_delete || write.lifetime == Lifetime::Unlimited)
            && let Some((oldest, before)) = lives.first().zip(write.before())
        {
            lives.insert(KeyLife { end_ms: before.end_ms, ..*oldest });
        } else if self.items.is_collection() && self.deletions(past) == 0 {
            // A write that has not heard of a time to live expires with the key.
            lives.retain(|life| life.end_ms < NEVER);
        }
        lives
    }

    /// Returns the writes that must not show after a write, and those that need not.
    fn removed_by(&self, write: &TakenWrite, past: Bits, seen: Bits) -> (Bits, Bits) {
        let items = &self.items;
        let shown = write.before().map_or(0, |before| before.items);
        let (surely, possibly) = match write.intent {
            intent if items.replaces_all(intent) => (Bits::MAX, Bits::MAX),
            Intent::Remove(item) => (1 << item, 1 << item),
            Intent::Clear(path) => (items.below(path), items.below(path)),
            Intent::Add(item) => match items.all[item].kind {
                Type::Counter => (0, 0),
                Type::Set => (0, 1 << item),
                _ => (0, items.below(items.all[item].path)),
            },
            Intent::Delete | Intent::Expire => (0, 0),
        };
        // A context has the totals of the counter that was read, and none of the counters in a map.
        let is_named = |item: &usize| match (write.context, items.all[*item].kind) {
            (Some((_, read)), Type::Counter) => items.key_type == Type::Counter && read >> item & 1 == 1,
            _ => !write.is_refused,
        };
        let surely = surely & bits((0..items.all.len()).filter(is_named));
        // A PUT or DELETE also removes what has expired at its node, whatever its context covers.
        let is_ambiguous = |item: &usize| self.adding(past, 1 << item).count_ones() > 1;
        let expired = !shown | bits(numbers(shown).filter(is_ambiguous));
        let expired = if items.replaces_all(write.intent) { self.adding(past, expired) } else { 0 };
        (self.adding(seen, surely), self.adding(seen, possibly) | expired)
    }
}

impl TakenWrite {
    /// Returns the item that the write adds, as a set.
    pub(super) fn item(&self) -> Bits {
        match self.intent {
            Intent::Add(item) if !self.is_refused => 1 << item,
            _ => 0,
        }
    }

    pub(super) fn before(&self) -> Option<Showing> {
        self.reads?[0]
    }

    pub(super) fn after(&self) -> Option<Showing> {
        self.reads?[1]
    }
}

impl fmt::Debug for Showing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "items {} until {}", listed(self.items), seconds(self.end_ms))
    }
}

impl fmt::Display for KeyLedger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, LedgerEntry { write, past, seen, .. }) in self.entries.iter().enumerate() {
            let TakenWrite { moment, intent, lifetime, .. } = write;
            write!(f, "\n  {index}: {} n{} {intent:?} ", seconds(moment.time_ms), moment.node + 1)?;
            numbers(write.item()).try_for_each(|item| f.write_str(self.items.all[item].path))?;
            write!(f, " {lifetime:?}, lacks {}", listed(bits(0..index) & !past))?;
            if write.context.is_some() {
                write!(f, ", its context also {}", listed(past & !seen))?;
            }
            let notes = [(write.is_refused, "refused"), (write.dots.is_none(), "no delta")];
            notes.iter().filter(|(is_so, _)| *is_so).try_for_each(|(_, note)| write!(f, ", {note}"))?;
            write.reads.iter().try_for_each(|[before, after]| write!(f, ": {before:?} -> {after:?}"))?;
        }
        Ok(())
    }
}

/// Formats a set of numbers.
pub(super) fn listed(bits: Bits) -> String {
    format!("{:?}", numbers(bits).collect::<Vec<_>>())
}

/// Formats a time as the seconds since the run began.
pub(super) fn seconds(time_ms: u64) -> String {
    match time_ms {
        NEVER => "never".into(),
        _ => format!("{:.3}", (time_ms as f64 - super::clocks::true_ms(0) as f64) / 1e3),
    }
}
