//! The promises about keys that expire. Each read is judged by the writes that its node has.
//!
//! - `kept`: an item shows until the time that an answer promised, unless a client has removed it
//!   or has shortened its life.
//! - `gone`: an item shows only while a life runs that had begun when it was written.
//! - `deleted`: a removed item never shows, and `expire` does not make a deleted key exist.
//! - `time`: a write sets the time that it names, or leaves the time as it is.
//!
//! The exceptions are those at the head of `server/core/src/types/expiry.rs`.
//!
//! `kept` is not judged after a write that came too [late](super::late) for a purge. While a node
//! has no agreed time, a key may go once a majority of the clocks has passed its expiry.

use super::items::{Bits, Intent, bits, numbers};
use super::ledger::{KeyLedger, LedgerEntry, Moment, NEVER, Showing, listed};
use meridian_core::causal::cell::Type;
use std::fmt;

/// The number of times that each promise was at stake.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Judged {
    /// Reads that had to show an item after the time that it was written with.
    pub kept: u64,
    /// Reads of a key that existed, which had to hide an item of an earlier life.
    pub gone: u64,
    /// Reads that had to find a key deleted, although an `expire` was concurrent with the DELETE.
    pub deleted: u64,
    /// Expired or deleted keys that had to leave no row.
    pub purged: u64,
    /// All reads.
    pub reads: u64,
    /// Reads for which an exception suspended `kept` altogether.
    pub excused: u64,
}

impl Judged {
    /// Adds other numbers.
    pub fn add(&mut self, other: Judged) {
        self.kept += other.kept;
        self.gone += other.gone;
        self.deleted += other.deleted;
        self.purged += other.purged;
        self.reads += other.reads;
        self.excused += other.excused;
    }
}

impl fmt::Display for Judged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Judged { kept, gone, deleted, purged, reads, excused } = self;
        write!(f, "{reads} reads of expiring keys ({kept} prolonged, {gone} in a later life, ")?;
        write!(f, "{deleted} deleted against an expire, {excused} excused), {purged} keys without rows")
    }
}

impl KeyLedger {
    /// Judges a read. `None` is the answer that the key does not exist.
    pub(super) fn judge_read(&self, moment: &Moment, read: Option<Showing>) -> Result<Judged, String> {
        let applied = self.applied(&moment.vector);
        let mut judged = Judged { reads: 1, excused: 1, ..Judged::default() };
        judged.deleted = self.judge_deleted(applied, read)?.into();
        if self.has_unknown_time(applied) {
            return Ok(judged);
        }
        judged.gone = self.judge_gone(applied, moment.time_ms, read)?.into();
        if !self.each(applied).any(|entry| entry.is_late) {
            judged.excused = 0;
            judged.kept = self.judge_kept(applied, moment, read.map_or(0, |read| read.items))?.into();
        }
        Ok(judged)
    }

    /// Judges the read that followed the last write.
    pub(super) fn judge_last_write(&self) -> Result<(), String> {
        let LedgerEntry { write, past, promise, creates, .. } = self.entries.last().expect("a write");
        let Some([_, after]) = write.reads else { return Ok(()) };
        if promise.items == 0 || self.has_unknown_time(*past) {
            return Ok(());
        }
        if *creates && after.is_some_and(|after| after.items & !write.item() != 0) {
            return Err("gone: the last write has created the key, and it shows older items".into());
        }
        // A PUT leaves the values that its context does not cover, and the longest time wins.
        let is_right =
            |end_ms| end_ms == promise.end_ms || end_ms > promise.end_ms && write.context.is_some();
        if !after.is_some_and(|after| is_right(after.end_ms)) {
            return Err(format!("time: the last write must leave {promise:?}"));
        }
        Ok(())
    }

    /// True if nothing is promised about the time of the key: a write that knew of no time to live
    /// has met a deletion.
    fn has_unknown_time(&self, applied: Bits) -> bool {
        numbers(applied).any(|index| {
            let entry = &self.entries[index];
            let meets_deletion = || {
                let others = self.concurrent(index);
                entry.is_late || self.deletions(others) != 0 || self.each(others).any(|other| other.evicts)
            };
            // A DELETE leaves the increments whose totals its context lacks, like concurrent ones.
            let leaves_it = |other: &LedgerEntry| {
                let is_deletion = other.write.intent == Intent::Delete && other.write.dots.is_some();
                let is_left = other.write.after().is_some_and(|after| after.items & entry.write.item() != 0);
                is_deletion && is_left && (other.past & !other.removes) >> index & 1 == 1
            };
            let is_timeless = entry.write.item() != 0 && !entry.sets_time && entry.promise.end_ms == NEVER;
            entry.is_blind || is_timeless && (meets_deletion() || self.each(applied).any(leaves_it))
        })
    }

    /// Returns true if the key had to be absent although an `expire` did not know of its deletion.
    fn judge_deleted(&self, applied: Bits, read: Option<Showing>) -> Result<bool, String> {
        let left = self.each(applied).fold(applied, |left, entry| left & !entry.removes);
        let shown = read.map_or(0, |read| read.items);
        if let Some(item) = numbers(shown).find(|item| self.adding(left, 1 << item) == 0) {
            return Err(format!("deleted: item {item} shows after its removal"));
        }
        let is_delete = |entry: &&LedgerEntry| {
            let is_whole = entry.write.context.is_none() && !entry.write.is_refused;
            entry.write.intent == Intent::Delete && is_whole
        };
        let left = self.each(applied).filter(is_delete).fold(applied, |left, entry| left & !entry.past);
        let left =
            self.select(left, |entry| entry.write.dots.is_some() && entry.write.intent != Intent::Delete);
        let is_deleted = self.each(left).all(|entry| entry.write.intent == Intent::Expire);
        if is_deleted && read.is_some() {
            return Err("deleted: the key exists after its deletion".into());
        }
        Ok(is_deleted && left != 0)
    }

    /// Returns true if the key exists, and had to hide an item that no client has removed.
    fn judge_gone(&self, applied: Bits, now_ms: u64, read: Option<Showing>) -> Result<bool, String> {
        let Some(read) = read else { return Ok(false) };
        let running = self.running(applied, now_ms);
        let oldest = running.first().ok_or("gone: the key exists after all its lives have ended")?;
        let current = self.select(applied, |entry| entry.latest_ms >= oldest.began_ms);
        if let Some(item) = numbers(read.items).find(|item| self.adding(current, 1 << item) == 0) {
            return Err(format!("gone: item {item} of an expired life shows"));
        }
        // A PUT removes its past in any case.
        let left = self.each(applied).fold(applied, |left, entry| left & !entry.removes);
        Ok(self.adding(left & !current, Bits::MAX) != 0)
    }

    /// Returns true if an item had to show only because its life was prolonged.
    fn judge_kept(&self, applied: Bits, moment: &Moment, shown: Bits) -> Result<bool, String> {
        let now_ms = moment.time_ms.max(moment.purged_ms);
        // A write may remove something with the first of two deltas.
        let has_begun =
            |entry: &LedgerEntry| entry.write.dots.is_some_and(|dots| moment.vector.covers(dots.0));
        let begun = self.select(self.all(), has_begun);
        let mut owed = 0;
        for index in numbers(applied).filter(|index| self.entries[*index].promise.end_ms > now_ms) {
            let items = self.owed_by(index, begun, now_ms);
            let lost = bits(numbers(items).filter(|item| shown & self.witnesses(*item) == 0));
            if lost != 0 {
                return Err(format!("kept: items {} are lost, which write {index} promised", listed(lost)));
            }
            owed |= items;
        }
        Ok(self.each(self.adding(applied, owed)).any(|entry| entry.promise.end_ms <= now_ms))
    }

    /// Returns the items that a write has promised, and that no other write has released it from.
    fn owed_by(&self, index: usize, applied: Bits, now_ms: u64) -> Bits {
        let entry = &self.entries[index];
        let unseen = applied & !entry.past;
        let ended = self.select(applied, |other| other.sets_time && other.promise.end_ms <= now_ms);
        // The longest concurrent time wins, but only for a write that names a time.
        let is_shortened =
            self.each(ended & unseen).any(|other| !entry.sets_time || other.past >> index & 1 == 1);
        // A key that was created twice has two times, and a deletion may take the longer one. If
        // an `expire` has outlasted the deletion, its time goes when the key is created again.
        let concurrent = applied & self.concurrent(index);
        let recreates = |other: &LedgerEntry| other.creates && self.deletions(other.past) != 0;
        let has_lost_time = !entry.sets_time
            && entry.due_ms <= now_ms
            && (self.deletions(concurrent) != 0 || self.each(concurrent).any(recreates));
        if is_shortened || has_lost_time || self.each(unseen & !(1 << index)).any(|other| other.evicts) {
            return 0;
        }
        let removed_by = |writes| self.each(writes).fold(0, |all, other| all | other.may_remove);
        let removed = removed_by(unseen);
        let is_owed = |item: &usize| {
            let copies = self.adding(applied, 1 << item);
            if self.items.all[*item].kind == Type::Counter && copies.count_ones() > 1 {
                // An increment that several nodes took goes with the first of its copies.
                return ended == 0 && copies & removed_by(applied) == 0;
            }
            let sources = if copies >> index & 1 == 1 { 1 << index } else { copies & entry.past };
            sources & removed == 0
        };
        bits(numbers(entry.promise.items).filter(is_owed))
    }

    /// Returns the items of which a read must show one while it has this item.
    fn witnesses(&self, item: usize) -> Bits {
        let rivals = self.items.below(self.items.all[item].path);
        match self.items.all[item].kind {
            Type::Max | Type::Min => rivals & Bits::MAX << item,
            // Any value may win but the one that was overwritten.
            Type::Register => {
                let before = self.each(self.adding(self.all(), 1 << item)).find_map(|put| put.write.before());
                rivals & !before.map_or(0, |before| before.items)
            }
            _ => 1 << item,
        }
    }
}
