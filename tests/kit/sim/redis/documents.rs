//! Editors of JSON documents, in runs with the option `shop`. A node shows each edit that it has,
//! unless it also has a removal or a replacement whose author had seen the edit.
//!
//! An increment that no disk had for a time may be missing, if an earlier one of its node was
//! removed.

use super::stock::DATABASE;
use super::{Machine, Simulation};
use meridian_core::base::expiry::{Lifetime, Ttl};
use meridian_core::base::id::{Dot, ShardId};
use meridian_core::base::name::{Bucket, Key};
use meridian_core::replica::write::{Write, WriteRequest};
use meridian_core::store::rows::KeyRef;
use meridian_core::types::document::{JsonAction, JsonOp};
use meridian_core::value::decimal::Decimal;
use meridian_core::value::json::Json;
use meridian_redis::reply::Reply;
use rand::RngExt;

/// Number of edits of a document. Each is a bit in a set, and its number is its value.
const EDITS_MAX: usize = 48;
/// The members of the object `in`, which is the only one of a document, and their empty values.
const PLACES: [(&str, &str); 4] = [("object", "{}"), ("array", "[]"), ("sum", "0"), ("last", "null")];
const SUM: usize = 2;
const LAST: usize = 3;

pub(super) struct DocumentEdit {
    node: usize,
    dot: Dot,
    /// The place to which it has added its value.
    adds: Option<usize>,
    /// The edits that it has removed.
    removes: u64,
    /// True if no node had it at some time. An old disk or a message under way can bring it back.
    was_lost: bool,
}

impl Simulation {
    pub(super) fn edit_document(&mut self, at: usize) -> Result<(), String> {
        let Machine { node, .. } = &self.machines[at];
        if !self.rng.redis.random_ratio(1, 4) || !node.is_member() || self.machines[at].is_nearly_full() {
            return Ok(());
        }
        let documents = &mut self.redis.documents;
        documents.extend(documents.last().is_none_or(|edits| edits.len() == EDITS_MAX).then(Vec::new));
        let (number, rng) = (documents.len() - 1, &mut self.rng.redis);
        let (place, choice, id) =
            (rng.random_range(0..PLACES.len()), rng.random_range(0..24), documents[number].len());
        let write = write_of(place, choice, id);
        // The lives of this key overlap. The check of the counts compares its reads.
        if rng.random_ratio(1, 3) {
            let lifetime = Ttl::from_ms(rng.random_range(0..2) * 700).map_or(Lifetime::Usual, Lifetime::Ttl);
            let lifetime = if write == Write::Delete { Lifetime::Usual } else { lifetime };
            return self
                .write_document(at, "brief", &WriteRequest { lifetime, ..WriteRequest::of(write) })
                .map(drop);
        }
        let Some((shown, _)) = self.read_document(at, number)? else { return Ok(()) };
        if let Some(dot) = self.write_document(at, &format!("d{number}"), &WriteRequest::of(write))? {
            let removes = match choice {
                0..2 => shown.iter().sum(),
                _ if choice < 5 || place == LAST => shown[place],
                _ => 0,
            };
            self.redis.documents[number].push(DocumentEdit {
                node: at,
                dot,
                adds: (choice >= 5).then_some(place),
                removes,
                was_lost: false,
            });
            self.figures.document_edits += 1;
        }
        Ok(())
    }

    /// Marks the edits that no node has after the loss of a disk.
    pub(super) fn lose_document_edits(&mut self) {
        for number in 0..self.redis.documents.len() {
            let (shard, ..) = self.document_key(&format!("d{number}"));
            for edit in &mut self.redis.documents[number] {
                let mut replicas = self.machines.iter().filter_map(|machine| machine.node.replica(shard));
                edit.was_lost |= !replicas.any(|replica| replica.vector().covers(edit.dot));
            }
        }
    }

    /// Checks at the end that all nodes show the same, and the right documents.
    pub(super) fn check_documents(&mut self) -> Result<(), String> {
        for number in 0..self.redis.documents.len() {
            let all = (0..self.plan.data_nodes())
                .map(|at| self.read_document(at, number))
                .collect::<Result<Vec<_>, _>>()?;
            if all.iter().any(|one| one.is_none() || *one != all[0]) {
                return Err(format!("the nodes show the document {number} as {all:?}"));
            }
        }
        Ok(())
    }

    /// Reads and judges a document. Returns the edits that each place has, and the document.
    fn read_document(&mut self, at: usize, number: usize) -> Result<Option<([u64; 4], Json)>, String> {
        let document = match self.run_in(at, DATABASE, &format!("JSON.GET d{number}"))? {
            Reply::Bulk(text) => Json::parse(&text).map_err(|error| error.to_string())?,
            Reply::Null => json("{}"),
            _ => return Ok(None),
        };
        let (shard, ..) = self.document_key(&format!("d{number}"));
        let edits = self.redis.documents[number].iter().enumerate();
        let applied: Vec<_> =
            edits.filter(|(_, edit)| self.made(at, shard, edit.dot.origin) >= edit.dot.seq).collect();
        let late = late_increments(&applied, |node| {
            self.redis.given_up.contains(&node) || self.outsiders.is_given_up(node)
        });
        let mut left = [0_u64; 4];
        for (id, edit) in applied {
            left = left.map(|bits| bits & !edit.removes);
            edit.adds.into_iter().for_each(|place| left[place] |= 1 << id);
        }
        for (place, (name, _)) in PLACES.iter().enumerate() {
            let value = document.child("in").and_then(|inner| inner.child(name)).unwrap_or(json("0"));
            let members = value.members().map(|members| members.into_values().collect());
            let items = value
                .item_count()
                .map(|count| (0..count).filter_map(|at| value.child(&at.to_string())).collect());
            let parts = members.or(items).unwrap_or(vec![value]);
            let shown: u64 = parts.iter().map(|part| part.as_str().parse::<u64>().unwrap_or(0)).sum();
            let may_lack = place == LAST && shown > 0;
            if shown & !left[place] != 0 || left[place] & !shown & !late != 0 && !may_lack {
                return Err(format!(
                    "n{} shows {document:?} as d{number}, where `{name}` must add up to {}",
                    at + 1,
                    left[place]
                ));
            }
        }
        Ok(Some((left, document)))
    }

    /// Returns the delta of a write, if it has made one.
    fn write_document(
        &mut self,
        at: usize,
        name: &str,
        request: &WriteRequest,
    ) -> Result<Option<Dot>, String> {
        let (shard, bucket, key) = self.document_key(name);
        self.trace(|_| format!("n{}: {name}: {:?}", at + 1, request.write));
        let Machine { node, disk, clock, .. } = &mut self.machines[at];
        let made = node.transaction(clock.now(self.now_us), disk, |transaction| {
            let before = transaction.last_dot(shard);
            transaction.write(KeyRef::key(shard, &bucket, &key), request).ok()?;
            // A command names its own event.
            if let Some((news, database)) = transaction.news().zip(bucket.database()) {
                news.event(shard, database, &key, "json.set");
            }
            transaction.last_dot(shard).filter(|dot| Some(*dot) != before)
        });
        made.map_err(|error| format!("the node reports an error of a healthy disk: {error}"))
    }

    fn document_key(&self, name: &str) -> (ShardId, Bucket, Key) {
        let (bucket, key) = (Bucket::of_database(DATABASE), Key::new(name.as_bytes()).expect("a valid key"));
        (self.plan.config.shards.shard_of(&bucket, &key), bucket, key)
    }
}

/// Returns the increments that were lost or whose node was given up, and may have returned after
/// the purge of their slot: an earlier increment of their author was removed.
fn late_increments(edits: &[(usize, &DocumentEdit)], is_given_up: impl Fn(usize) -> bool) -> u64 {
    let removed = edits.iter().fold(0, |bits, (_, edit)| bits | edit.removes);
    let increments = || edits.iter().filter(|(_, edit)| edit.adds == Some(SUM));
    let has_spent_slot =
        |dot: Dot| increments().any(|(id, other)| other.dot.origin == dot.origin && removed >> id & 1 == 1);
    increments()
        .filter(|(_, edit)| (edit.was_lost || is_given_up(edit.node)) && has_spent_slot(edit.dot))
        .map(|(id, _)| 1 << id)
        .sum()
}

/// Returns an edit. The first two choices remove all places, the next three one, and the others
/// add.
fn write_of(place: usize, choice: u32, id: usize) -> Write {
    let ((name, empty), value) = (PLACES[place], 1_u64 << id);
    let patch = |value: &str| (0, JsonAction::Merge(json(&format!(r#"{{"in":{{"{name}":{value}}}}}"#))));
    let (depth, action) = match (choice, place) {
        (0, _) => return Write::Delete,
        (1, _) => (1, JsonAction::Remove),
        (2, _) | (3, LAST) => patch("null"),
        (3, _) => (2, JsonAction::Set(json(empty))),
        (4, _) => (2, JsonAction::Remove),
        (_, 0) => patch(&format!(r#"{{"{id}":{value}}}"#)),
        (_, 1) => (2, JsonAction::Push(json(&format!("[{value}]")))),
        (_, SUM) => (2, JsonAction::Increment(Decimal::of_whole(value.into()))),
        _ => patch(&value.to_string()),
    };
    Write::Json(vec![JsonOp {
        path: ["in", name][..depth].iter().map(|step| (*step).into()).collect(),
        action,
    }])
}

fn json(text: &str) -> Json {
    Json::parse(text.as_bytes()).expect("valid JSON")
}
