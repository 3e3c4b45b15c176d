//! The writes to one key, and the replies that users are promised after some of them.
//!
//! - A write replaces only writes that its node had applied. So adds and increments win over
//!   concurrent removals.
//! - SET and DEL replace everything. Any write replaces those of other types.
//! - A number is one of the concurrent values that were set, plus all remaining increments.
//! - If all of these values are scores that were set with GT, it is the highest.
//! - A key with several types shows the first of string, hash, set and sorted set.
//! - FLUSHDB is a DEL of each key.
//! - A time to live survives concurrent writes that add to the key, and goes with a SET or DEL that
//!   has seen it.
//! - One exception: a node that was removed for longer than the expiry grace may lose increments of
//!   a counter that it had incremented before, and that was deleted or reset meanwhile.

use meridian_core::base::id::Dot;
use meridian_core::causal::version_vector::VersionVector;
use meridian_redis::reply::Reply;
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeSet;

/// Number of writes to a key, after which clients turn to another one.
const WRITES_MAX: usize = 24;

/// A time to live that outlasts each run, in seconds.
const TTL_S: u64 = 1_000_000;

/// The types, in the order in which a key shows them. A hash has one field, and a sorted set one
/// member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Shape {
    String,
    Hash,
    Set,
    Sorted,
}

/// A command that writes. Numbers are in quarters, whose sums are exact as floats too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Edit {
    /// SET, HSET or ZADD.
    Put(Shape, i64),
    /// ZADD with GT.
    Raise(i64),
    /// INCRBY or HINCRBY, their forms for fractions, or ZINCRBY.
    Increment(Shape, i64),
    /// HDEL or ZREM.
    DeleteField(Shape),
    /// SADD.
    Add(u8),
    /// SREM.
    Remove(u8),
    /// DEL or FLUSHDB.
    Delete,
    /// EXPIRE.
    Expire,
}

/// A command that has made deltas.
#[derive(Debug)]
struct Applied {
    edit: Edit,
    /// The first and the last delta.
    dots: [Dot; 2],
    /// The earlier writes that its node had applied, one bit for each.
    seen: u64,
    /// True if the key existed at that node.
    existed: bool,
    /// The node that ran it.
    node: usize,
    /// The removed nodes for which the grace has ended since, one bit for each.
    given_up: u64,
    /// True if its node has lost its disk since.
    is_orphan: bool,
    /// True if no node had it at some time. Only an old copy of a disk can bring it back.
    was_lost: bool,
}

/// The writes to a key.
#[derive(Debug)]
pub(super) struct RedisEdits {
    /// The type that clients write; `None` if they write all.
    shape: Option<Shape>,
    writes: Vec<Applied>,
}

impl Shape {
    pub(super) const ALL: [Shape; 4] = [Shape::String, Shape::Hash, Shape::Set, Shape::Sorted];

    /// Returns the command that reads a key of this type.
    pub(super) fn read(self, key: &str) -> String {
        match self {
            Shape::String => format!("GET {key}"),
            Shape::Hash => format!("HGET {key} field"),
            Shape::Set => format!("SMEMBERS {key}"),
            Shape::Sorted => format!("ZSCORE {key} member"),
        }
    }
}

impl Edit {
    pub(super) fn command(self, key: &str) -> String {
        let float = |amount: i64| if amount % 4 == 0 { "" } else { "FLOAT" };
        match self {
            Edit::Put(Shape::String, value) => format!("SET {key} {}", number(value)),
            Edit::Put(Shape::Sorted, value) => format!("ZADD {key} {} member", number(value)),
            Edit::Put(_, value) => format!("HSET {key} field {}", number(value)),
            Edit::Raise(value) => format!("ZADD {key} GT {} member", number(value)),
            Edit::Increment(Shape::String, by) => format!("INCRBY{} {key} {}", float(by), number(by)),
            Edit::Increment(Shape::Sorted, by) => format!("ZINCRBY {key} {} member", number(by)),
            Edit::Increment(_, by) => format!("HINCRBY{} {key} field {}", float(by), number(by)),
            Edit::DeleteField(Shape::Sorted) => format!("ZREM {key} member"),
            Edit::DeleteField(_) => format!("HDEL {key} field"),
            Edit::Add(member) => format!("SADD {key} {member}"),
            Edit::Remove(member) => format!("SREM {key} {member}"),
            Edit::Delete => format!("DEL {key}"),
            Edit::Expire => format!("EXPIRE {key} {TTL_S}"),
        }
    }

    fn shape(self) -> Option<Shape> {
        match self {
            Edit::Put(shape, _) | Edit::Increment(shape, _) | Edit::DeleteField(shape) => Some(shape),
            Edit::Raise(_) => Some(Shape::Sorted),
            Edit::Add(_) | Edit::Remove(_) => Some(Shape::Set),
            Edit::Delete | Edit::Expire => None,
        }
    }

    /// True if both increment the same counter in the same unit.
    fn is_like(self, other: Edit) -> bool {
        let slot = |edit| match edit {
            Edit::Increment(shape, by) => Some((shape, shape != Shape::Sorted && by % 4 == 0)),
            _ => None,
        };
        slot(self).is_some() && slot(self) == slot(other)
    }

    fn replaces(self, earlier: Edit) -> bool {
        self != Edit::Expire && self.shape() != earlier.shape()
            || match self {
                Edit::Put(..) | Edit::Raise(_) | Edit::DeleteField(_) | Edit::Delete => true,
                Edit::Remove(member) => earlier == Edit::Add(member),
                Edit::Increment(..) | Edit::Add(_) | Edit::Expire => false,
            }
    }
}

impl RedisEdits {
    pub(super) fn new(rng: &mut ChaCha8Rng) -> RedisEdits {
        RedisEdits { shape: Shape::ALL.get(rng.random_range(0..6)).copied(), writes: Vec::new() }
    }

    pub(super) fn takes_writes(&self) -> bool {
        self.writes.len() < WRITES_MAX
    }

    pub(super) fn draw(&self, rng: &mut ChaCha8Rng) -> Edit {
        let shape = self.shape.unwrap_or(*Shape::ALL.choose(rng).expect("not empty"));
        match (shape, rng.random_range(0..11)) {
            (_, 0) => Edit::Delete,
            (_, 10) => Edit::Expire,
            (Shape::Set, 1..=4) => Edit::Remove(rng.random_range(0..3)),
            (Shape::Set, _) => Edit::Add(rng.random_range(0..3)),
            (Shape::Hash | Shape::Sorted, 1) => Edit::DeleteField(shape),
            // The scores rise slowly, so that many of them are written.
            (Shape::Sorted, 3..=6) => {
                Edit::Raise(rng.random_range(1..9) * 1_000_000 + (self.writes.len() as i64) * 2_000_000)
            }
            (Shape::Sorted, 2) => Edit::Put(shape, rng.random_range(1..1_000_000)),
            (_, 1..=4) => Edit::Put(shape, rng.random_range(1..1_000) * 1_000_000),
            (_, 9) => Edit::Increment(shape, rng.random_range(1..10_000)),
            _ => Edit::Increment(shape, rng.random_range(1..10_000) * 4),
        }
    }

    /// Adds a write whose node had applied the writes `seen`.
    pub(super) fn record(&mut self, node: usize, edit: Edit, dots: [Dot; 2], seen: u64, existed: bool) {
        self.writes.push(Applied {
            edit,
            dots,
            seen,
            existed,
            node,
            given_up: 0,
            is_orphan: false,
            was_lost: false,
        });
    }

    /// Takes note that a node has lost its disk. `kept` has the vectors of all replicas after that.
    pub(super) fn lose_disk(&mut self, node: usize, kept: &[&VersionVector]) {
        for write in &mut self.writes {
            write.is_orphan |= write.node == node;
            write.was_lost |= !kept.iter().any(|vector| vector.covers(write.dots[1]));
        }
    }

    /// True if a replica has a part of a write whose node has kept its disk.
    pub(super) fn is_torn(&self, vector: &VersionVector) -> bool {
        let has_part = |write: &Applied| vector.covers(write.dots[0]) != vector.covers(write.dots[1]);
        self.writes.iter().any(|write| has_part(write) && !write.is_orphan)
    }

    /// Takes note that a replica no longer waits for a removed node.
    pub(super) fn give_up(&mut self, removed: usize, vector: &VersionVector) {
        let applied = self.writes.iter_mut().filter(|write| vector.covers(write.dots[1]));
        applied.for_each(|write| write.given_up |= 1 << removed);
    }

    /// True if a write is an increment that came too late for the purge of its slot.
    fn is_late(&self, write: &Applied) -> bool {
        let is_in_slot =
            |other: &Applied| other.dots[0].origin == write.dots[0].origin && other.edit.is_like(write.edit);
        let has_spent_slot = |(index, removal): (usize, &Applied)| {
            let mut seen = self.writes.iter().enumerate().filter(|(at, _)| removal.seen >> at & 1 == 1);
            (write.was_lost || removal.given_up >> write.node & 1 == 1)
                && write.seen >> index & 1 == 0
                && removal.edit.replaces(write.edit)
                && seen.any(|(_, other)| is_in_slot(other))
        };
        self.writes.iter().enumerate().any(has_spent_slot)
    }

    /// Returns the writes that a replica has applied; `None` if it has a part of one.
    pub(super) fn applied(&self, vector: &VersionVector) -> Option<u64> {
        self.writes.iter().enumerate().try_fold(0, |applied, (index, write)| {
            let [has_first, has_last] = write.dots.map(|dot| vector.covers(dot));
            (has_first == has_last).then_some(applied | u64::from(has_last) << index)
        })
    }

    /// Checks the replies to the reads of all types at a node that has applied some writes. Returns
    /// true if the result depends on concurrent writes.
    pub(super) fn judge(&self, applied: u64, replies: &[Reply]) -> Result<bool, String> {
        let writes = || self.writes.iter().enumerate().filter(|(index, _)| applied >> index & 1 == 1);
        let is_replaced = |index: usize, edit| {
            writes().any(|(_, later)| later.seen >> index & 1 == 1 && later.edit.replaces(edit))
        };
        let remaining = writes().filter(|(index, write)| !is_replaced(*index, write.edit));
        let remaining: Vec<_> = remaining
            .filter(|(_, write)| {
                matches!(write.edit, Edit::Put(..) | Edit::Raise(_) | Edit::Increment(..) | Edit::Add(_))
            })
            .collect();
        let (late, kept): (Vec<&Applied>, _) =
            remaining.iter().map(|(_, write)| *write).partition(|write| self.is_late(write));
        let with_late = |choice: u32| -> Vec<Edit> {
            let chosen = late.iter().enumerate().filter(|(at, _)| choice >> at & 1 == 0);
            kept.iter().chain(chosen.map(|(_, write)| write)).map(|write| write.edit).collect()
        };
        if !(0..1 << late.len()).any(|choice| are_right(replies, &with_late(choice))) {
            let history: Vec<_> = writes().map(|(index, write)| (index, write.edit, write.seen)).collect();
            return Err(format!("the replies are {replies:?}, but {:?} remain of {history:?}", with_late(0)));
        }
        let is_concurrent = |(index, write): &(usize, &Applied)| {
            writes().any(|(other, of)| other != *index && (write.seen >> other | of.seen >> index) & 1 == 0)
        };
        Ok(remaining.iter().any(is_concurrent))
    }

    /// Checks the reply to TTL at a node that has applied some writes. Returns true if the key had
    /// to keep its time against a concurrent write.
    pub(super) fn judge_time(&self, applied: u64, reply: &Reply) -> Result<bool, String> {
        let writes = || self.writes.iter().enumerate().filter(|(index, _)| applied >> index & 1 == 1);
        let keeps_time = |write: &Applied| {
            let adds = matches!(
                write.edit,
                Edit::Increment(..)
                    | Edit::Add(_)
                    | Edit::Raise(_)
                    | Edit::Put(Shape::Hash | Shape::Sorted, _)
            );
            write.edit == Edit::Expire || adds && write.existed && self.shape.is_some()
        };
        let unseen_by = |expire: &Applied| {
            let seen = expire.seen;
            writes().filter(move |(index, _)| seen >> index & 1 == 0)
        };
        let mut expires = writes().filter(|(_, write)| write.edit == Edit::Expire);
        let is_replaced = |(index, _): (usize, _)| {
            let removes_all =
                |write: &Applied| matches!(write.edit, Edit::Delete | Edit::Put(Shape::String, _));
            let has_seen_all = |(at, write): (usize, &Applied)| {
                unseen_by(write).all(|(other, later)| other == at || later.seen >> at & 1 == 1)
            };
            writes().any(|(at, it)| removes_all(it) && it.seen >> index & 1 == 1 && has_seen_all((at, it)))
        };
        let has_none = expires.clone().all(is_replaced);
        let kept = expires.find(|(_, expire)| unseen_by(expire).all(|(_, other)| keeps_time(other)));
        let has_time = matches!(reply, Reply::Integer(1..));
        if has_none && has_time || kept.is_some() && *reply == Reply::Integer(-1) {
            return Err(format!("TTL answers {reply:?} after {:?}", writes().collect::<Vec<_>>()));
        }
        let is_raced = |(index, expire): (usize, &Applied)| {
            unseen_by(expire).any(|(_, other)| other.edit != Edit::Expire && other.seen >> index & 1 == 0)
        };
        Ok(kept.is_some_and(is_raced))
    }
}

fn number(quarters: i64) -> f64 {
    quarters as f64 / 4.0
}

/// True if these are replies to the reads of all types after the remaining writes.
fn are_right(replies: &[Reply], edits: &[Edit]) -> bool {
    let shown = edits.iter().filter_map(|edit| edit.shape()).min();
    Shape::ALL.into_iter().zip(replies).all(|(shape, reply)| match reply {
        Reply::Error(error) => error.starts_with("WRONGTYPE") && shown.is_some_and(|is| is != shape),
        reply => shown.is_none_or(|is| is == shape) && allowed(shape, edits).contains(reply),
    })
}

/// Returns the replies that the read of a type may give after the remaining writes.
fn allowed(shape: Shape, edits: &[Edit]) -> Vec<Reply> {
    let mut values = Vec::new();
    let mut raised = Vec::new();
    let mut sum = None;
    let mut members = BTreeSet::new();
    for edit in edits.iter().filter(|edit| edit.shape() == Some(shape)) {
        match edit {
            Edit::Put(_, value) => values.push(*value),
            Edit::Raise(value) => raised.push(*value),
            Edit::Increment(_, amount) => *sum.get_or_insert(0) += amount,
            Edit::Add(member) => drop(members.insert(*member)),
            Edit::DeleteField(_) | Edit::Remove(_) | Edit::Delete | Edit::Expire => {}
        }
    }
    values.extend(if values.is_empty() { raised.into_iter().max().into_iter().collect() } else { raised });
    let text = |quarters: i64| match shape {
        Shape::Sorted => Reply::double(number(quarters)),
        _ => Reply::bulk(number(quarters).to_string()),
    };
    if shape == Shape::Set {
        vec![Reply::Set(members.iter().map(u8::to_string).map(Reply::bulk).collect())]
    } else if values.is_empty() {
        vec![sum.map_or(Reply::Null, text)]
    } else {
        values.into_iter().map(|value| text(value + sum.unwrap_or(0))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_core::base::id::OriginId;

    #[test]
    fn only_a_removed_node_may_lose_an_increment_and_only_after_the_grace() {
        let dot = |node, seq| Dot::new(OriginId(node), seq);
        let wrong_type = || Reply::error("WRONGTYPE");
        let (kept, lost) = (
            [Reply::bulk("3"), wrong_type(), wrong_type(), wrong_type()],
            [Reply::Null, Reply::Null, Reply::Set(Vec::new()), Reply::Null],
        );
        // The node that is given up, and whether the second increment has seen the deletion.
        for (removed, has_deletion, may_lose) in
            [(None, 0, false), (Some(2), 0, false), (Some(0), 1, false), (Some(0), 0, true)]
        {
            let mut key = RedisEdits { shape: None, writes: Vec::new() };
            key.record(0, Edit::Increment(Shape::String, 20), [dot(0, 1); 2], 0, false);
            key.record(1, Edit::Delete, [dot(1, 1); 2], 1, true);
            key.record(0, Edit::Increment(Shape::String, 12), [dot(0, 2); 2], 1 | has_deletion << 1, true);
            removed.into_iter().for_each(|node| key.give_up(node, &[dot(1, 1)].into_iter().collect()));
            assert!(key.judge(0b111, &kept).is_ok());
            assert_eq!(key.judge(0b111, &lost).is_ok(), may_lose, "{removed:?}, {has_deletion}");
        }
    }
}
