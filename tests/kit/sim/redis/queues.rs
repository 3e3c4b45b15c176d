//! Lists and streams. Each element has a number of its own, by which reads are judged:
//!
//! - At its node, a command does what it does in Redis.
//! - A node shows an element once, unless removals have seen all writes to it.
//! - Two elements have the same order everywhere, and at all times.

use super::Simulation;
use meridian_core::base::id::Dot;
use meridian_core::causal::version_vector::VersionVector;
use meridian_redis::reply::Reply;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeSet;

/// The database of the keys, which is never flushed.
const DATABASE: u8 = 1;
/// Number of writes to a key, after which clients turn to another one.
const WRITES_MAX: usize = 40;

/// The writes to a list or stream.
#[derive(Default)]
pub(super) struct QueueEdits {
    is_stream: bool,
    writes: Vec<QueueEdit>,
    /// The pairs of elements that a node has shown in this order.
    order: BTreeSet<(usize, usize)>,
}

/// A command that has made deltas.
#[derive(Debug)]
struct QueueEdit {
    /// The first and the last delta.
    dots: [Dot; 2],
    /// The deltas that its node had applied.
    past: VersionVector,
    /// The elements that it has added or replaced.
    stored: Vec<usize>,
    removed: Vec<usize>,
}

/// An element as a read shows it.
struct ShownElement {
    number: usize,
    /// The value in a list, or the id in a stream.
    name: String,
}

/// A command, the elements that it leaves, and the one that it replaces.
type DrawnEdit = (String, Vec<usize>, Option<usize>);

impl QueueEdits {
    fn draw(&self, rng: &mut ChaCha8Rng, key: usize, shown: &[ShownElement]) -> DrawnEdit {
        let mut left: Vec<usize> = shown.iter().map(|element| element.number).collect();
        let (new, at) = (2 * self.writes.len(), rng.random_range(0..shown.len().max(1)));
        let (kind, next) = (rng.random_range(0..if shown.is_empty() { 8 } else { 17 }), new + 1);
        let (line, gone, added) = match (self.is_stream, kind) {
            (_, 16) => (format!("DEL {key}"), 0..left.len(), vec![]),
            (true, ..13) => (format!("XADD {key} * n {new}"), left.len()..left.len(), vec![new]),
            (true, 13) => (format!("XTRIM {key} MAXLEN {}", left.len() - at), 0..at, vec![]),
            (true, _) => (format!("XDEL {key} {}", shown[at].name), at..at + 1, vec![]),
            (_, ..4) => (format!("RPUSH {key} {new} {next}"), left.len()..left.len(), vec![new, next]),
            (_, ..8) => (format!("LPUSH {key} {new} {next}"), 0..0, vec![next, new]),
            (_, 8 | 9) => (format!("LINSERT {key} BEFORE {} {new}", shown[at].name), at..at, vec![new]),
            (_, 10) => (format!("LPOP {key}"), 0..1, vec![]),
            (_, 11) => (format!("RPOP {key}"), left.len() - 1..left.len(), vec![]),
            (_, 12) => (format!("LREM {key} 1 {}", shown[at].name), at..at + 1, vec![]),
            (_, 13) => {
                let first = if rng.random() { 0 } else { rng.random_range(0..=at) };
                return (format!("LTRIM {key} {first} {at}"), left[first..=at].to_vec(), None);
            }
            _ => return (format!("LSET {key} {at} {}.{new}", left[at]), left, Some(shown[at].number)),
        };
        left.splice(gone, added);
        (line, left, None)
    }

    /// Judges the elements that a replica shows.
    fn judge(&mut self, vector: &VersionVector, shown: &[usize]) -> Result<(), String> {
        let applied: Vec<_> = self.writes.iter().filter(|write| vector.covers(write.dots[0])).collect();
        if applied.iter().any(|write| !vector.covers(write.dots[1])) {
            return Ok(());
        }
        let mut alive = BTreeSet::<usize>::new();
        for write in &applied {
            let later = || applied.iter().filter(|other| other.past.covers(write.dots[1]));
            alive.extend(write.stored.iter().filter(|it| later().all(|other| !other.removed.contains(it))));
        }
        if shown.len() != alive.len() || !shown.iter().all(|element| alive.contains(element)) {
            return Err(format!("it shows {shown:?}, not the elements {alive:?}"));
        }
        for (at, first) in shown.iter().enumerate() {
            for second in &shown[at + 1..] {
                if self.order.contains(&(*second, *first)) {
                    return Err(format!("{first} and {second} have changed their order in {shown:?}"));
                }
                self.order.insert((*first, *second));
            }
        }
        Ok(())
    }
}

impl Simulation {
    /// Reads the newest list or stream, changes it, and reads it again.
    pub(super) fn use_queues(&mut self, at: usize) -> Result<(), String> {
        if self.redis.queues.last().is_none_or(|queue| queue.writes.len() >= WRITES_MAX) {
            let is_stream = self.rng.redis.random_ratio(1, 3);
            self.redis.queues.push(QueueEdits { is_stream, ..QueueEdits::default() });
        }
        let key = self.redis.queues.len() - 1;
        let Some((shown, past)) = self.read_queue(at, key)? else { return Ok(()) };
        let (line, left, replaced) = self.redis.queues[key].draw(&mut self.rng.redis, key, &shown);
        let shard = self.shard_in(DATABASE, key);
        let author = self.author(at, shard);
        let before = self.made(at, shard, author);
        if matches!(self.run_in(at, DATABASE, &line)?, Reply::Error(_)) {
            return Ok(());
        }
        let made = self.made(at, shard, author);
        if made > before {
            let had: Vec<usize> = shown.iter().map(|element| element.number).collect();
            let stored = left.iter().copied().filter(|it| !had.contains(it)).chain(replaced).collect();
            let removed = had.into_iter().filter(|it| !left.contains(it)).collect();
            let dots = [Dot::new(author, before + 1), Dot::new(author, made)];
            self.redis.queues[key].writes.push(QueueEdit { dots, past, stored, removed });
        }
        let after = self.read_queue(at, key)?.map(|(shown, _)| numbers(&shown));
        match after.filter(|after| *after != left) {
            Some(after) => Err(format!("after {line}, n{} shows {after:?}, not {left:?}", at + 1)),
            None => Ok(()),
        }
    }

    /// Checks at the end that all nodes show the same lists and streams.
    pub(super) fn check_queues(&mut self) -> Result<(), String> {
        for key in 0..self.redis.queues.len() {
            let mut all = BTreeSet::new();
            for at in 0..self.plan.data_nodes() {
                let (shown, _) = self.read_queue(at, key)?.ok_or(format!("n{} lacks a queue", at + 1))?;
                all.insert(shown.into_iter().map(|element| element.name).collect::<Vec<_>>());
            }
            if all.len() > 1 {
                return Err(format!("the nodes read the queue {key} as {all:?}"));
            }
        }
        Ok(())
    }

    /// Reads and judges a key. Returns its replica's vector too; `None` if the node shows none.
    fn read_queue(
        &mut self,
        at: usize,
        key: usize,
    ) -> Result<Option<(Vec<ShownElement>, VersionVector)>, String> {
        let shard = self.shard_in(DATABASE, key);
        let machine = &self.machines[at];
        let Some(replica) = machine.node.replica(shard).filter(|_| machine.can_show(shard)) else {
            return Ok(None);
        };
        let vector = replica.vector().clone();
        let is_stream = self.redis.queues[key].is_stream;
        let line = if is_stream { format!("XRANGE {key} - +") } else { format!("LRANGE {key} 0 -1") };
        let shown: Option<Vec<_>> = match self.run_in(at, DATABASE, &line)? {
            Reply::Array(items) => items.iter().map(shown_element).collect(),
            Reply::Error(error) if !error.starts_with("WRONGTYPE") => return Ok(None),
            _ => None,
        };
        let judged = shown.ok_or_else(|| "the reply is malformed".into()).and_then(|shown| {
            self.redis.queues[key].judge(&vector, &numbers(&shown)).map(|()| Some((shown, vector)))
        });
        judged.map_err(|why| format!("n{}, queue {key}: {why}", at + 1))
    }
}

fn numbers(shown: &[ShownElement]) -> Vec<usize> {
    shown.iter().map(|element| element.number).collect()
}

/// Reads an item of a list, or an entry with one field.
fn shown_element(reply: &Reply) -> Option<ShownElement> {
    let text = |reply: &Reply| match reply {
        Reply::Bulk(bytes) => String::from_utf8(bytes.clone()).ok(),
        _ => None,
    };
    let (name, value) = match reply {
        Reply::Array(entry) => match &entry[..] {
            [id, Reply::Array(fields)] => (text(id)?, text(fields.last()?)?),
            _ => return None,
        },
        item => (text(item)?, text(item)?),
    };
    Some(ShownElement { number: value.split('.').next()?.parse().ok()?, name })
}
