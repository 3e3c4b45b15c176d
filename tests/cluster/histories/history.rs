//! The history of one key: its writes, and the answer that each node must give.

use super::writes::{self, Request};
use meridian_api::name::to_text;
use meridian_core::base::expiry::ClusterTime;
use meridian_core::base::hlc::Hlc;
use meridian_core::base::id::{Dot, OriginId};
use meridian_core::base::name::Key;
use meridian_core::base::path::{Field, Path};
use meridian_core::causal::cell::{Head, Type};
use meridian_core::causal::context::{Context, Seen};
use meridian_core::causal::version_vector::VersionVector;
use meridian_core::replica::read::ReadRequest;
use meridian_core::types::{Refusal, Value};
use meridian_harness::NodeProcess;
use meridian_harness::http::Answer;
use meridian_tests::MODELLED_TYPES;
use meridian_tests::model::{self, Model, Vector, WriteEvent};
use rand::seq::IndexedRandom;
use rand::{Rng, RngExt};
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::fmt;

/// Returns the bucket of an episode.
pub(super) fn bucket(seed: u64) -> String {
    format!("h{seed}")
}

/// A key with its writes so far.
pub(super) struct History {
    bucket: String,
    name: String,
    /// The usual type of the key; `None` if it has any type.
    home: Option<Type>,
    /// The expected state of each node. Keys are independent, so a model per key is enough.
    nodes: Vec<Model>,
    events: BTreeMap<Dot, WriteEvent>,
    /// Tokens that clients have read, with the contexts they stand for.
    contexts: Vec<(String, Context)>,
    values: u64,
    /// The writes and their answers, for error messages.
    log: Vec<String>,
}

/// A refused request.
pub(super) enum Refused {
    /// The model refuses the request for the same reason.
    AsExpected,
    /// The model expects another answer.
    Unexpected(String),
}

impl History {
    /// Creates the history of a key that does not exist yet.
    pub(super) fn new(seed: u64, number: usize, nodes: usize, rng: &mut impl Rng) -> History {
        let home = *MODELLED_TYPES.choose(rng).expect("some");
        History {
            bucket: bucket(seed),
            name: format!("k/{number:02}"),
            home: (!number.is_multiple_of(4)).then_some(home),
            nodes: vec![Model::default(); nodes],
            events: BTreeMap::new(),
            contexts: Vec::new(),
            values: 0,
            log: Vec::new(),
        }
    }

    fn key(&self) -> Key {
        Key::new(self.name.as_bytes()).expect("a key")
    }

    fn path(&self) -> String {
        format!("/v1/kv/{}/{}", self.bucket, self.name)
    }

    /// Draws the next write at a node. A third of the time a client reads the key first and keeps
    /// the context.
    pub(super) fn next(&mut self, node: usize, process: &NodeProcess, rng: &mut impl Rng) -> Option<Request> {
        if rng.random_ratio(1, 3) {
            let answer = process.get(&self.path()).expect("the node answers");
            if let Some(token) = answer.header("meridian-context").filter(|_| answer.status == 200) {
                self.contexts.push((token.to_owned(), self.context(node)));
            }
        }
        let creates = !self.nodes[node].exists(&self.key());
        let seen = self.contexts.choose(rng).filter(|_| rng.random_ratio(1, 2)).cloned();
        self.values += 1;
        let home = self.home.filter(|_| !rng.random_ratio(1, 12));
        Some(writes::random(&self.path(), home, creates, self.values, seen, rng))
    }

    /// Returns the context of a read at a node.
    fn context(&self, node: usize) -> Context {
        let dots = self.nodes[node].vector.iter().map(|(origin, seq)| Dot::new(*origin, *seq));
        let vector: VersionVector = dots.collect();
        // Contexts of counters contain slots, which only the engine knows. So counters get no
        // context.
        Context { seen: Seen::all_of(&vector), slots: Vec::new() }
    }

    /// Applies a write to the model, and compares the node's answer with it.
    pub(super) fn wrote(&mut self, node: usize, request: &Request, answer: &Answer) -> Result<(), Refused> {
        self.log.push(format!(
            "n{}: {} {} {} {:?} -> {} {}",
            node + 1,
            request.method,
            request.target,
            request.body,
            request.write.context.as_ref().map(|context| &context.seen),
            answer.status,
            answer.text()
        ));
        let origin = OriginId(node as u64 + 1);
        let minted = self.nodes[node].mint(origin, &self.key(), &request.write, ClusterTime(0));
        match minted {
            Ok((event, _)) if (200..300).contains(&answer.status) => {
                if let Some(mut event) = event {
                    stamp(&mut event, self.values);
                    self.nodes[node].apply(&event);
                    self.events.insert(event.dot, event);
                }
                Ok(())
            }
            Err(refusal) if answer.field("code") == code(&refusal) => Err(Refused::AsExpected),
            expected => Err(Refused::Unexpected(format!(
                "{} {}, but the model expects {expected:?}",
                answer.status,
                answer.text()
            ))),
        }
    }

    /// Exchanges all events among the nodes of a partition.
    pub(super) fn share(&mut self, partition: &[usize]) {
        let mut all = Vector::new();
        for node in partition {
            for (origin, seq) in &self.nodes[*node].vector {
                let known = all.entry(*origin).or_default();
                *known = (*known).max(*seq);
            }
        }
        for node in partition {
            catch_up(&mut self.nodes[*node], &all, &self.events);
        }
    }

    /// Reads the key at a node and compares the answer with the model. Returns the answer.
    pub(super) fn check(&self, node: usize, process: &NodeProcess) -> Result<Vec<u8>, String> {
        let answer = process.get(&self.path()).map_err(|error| error.to_string())?;
        let expected = self.nodes[node].read(&self.key(), &ReadRequest::default());
        let fits = match &expected {
            Ok((None, _)) => answer.status == 404,
            Ok((Some(value), _)) => answer.status == 200 && is_value(&answer, value),
            Err(refusal) => answer.field("code") == code(refusal),
        };
        if fits {
            Ok(answer.body)
        } else {
            Err(format!(
                "{} reads {} {}, but the model expects {expected:?}",
                self.name,
                answer.status,
                answer.text()
            ))
        }
    }

    /// Returns the key's expected entry in a listing; `None` if the key does not exist at the node.
    pub(super) fn listed(&self, node: usize) -> Option<(String, Json)> {
        let types = match self.nodes[node].read(&self.key(), &ReadRequest::default()) {
            Ok((None, _)) => return None,
            Ok((Some(value), _)) => vec![value.key_type()],
            Err(Refusal::TypeConflict { types }) => types,
            Err(other) => panic!("{other:?}"),
        };
        Some((self.name.clone(), Json::from(types.iter().map(|t| t.as_str()).collect::<Vec<_>>())))
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.log.iter().try_for_each(|line| writeln!(f, "  {line}"))
    }
}

/// Sets the timestamps of registers, so that later writes have later ones.
fn stamp(event: &mut WriteEvent, at: u64) {
    for change in event.changes.values_mut() {
        if let Some(Head::Register(register)) = &mut change.head_put {
            register.hlc = Hlc(at);
        }
    }
}

/// Returns the error code of a refusal.
fn code(refusal: &Refusal) -> &'static str {
    match refusal {
        Refusal::WrongType { .. } | Refusal::TypeMisfit { .. } => "wrong_type",
        Refusal::TypeConflict { .. } => "type_conflict",
        Refusal::ContextRequired => "context_required",
        other => panic!("unexpected refusal: {other:?}"),
    }
}

/// Compares an answer with a value.
fn is_value(answer: &Answer, value: &Value) -> bool {
    let one = |bytes: &[u8]| answer.body == bytes;
    match value {
        Value::Register { bytes, .. } => one(bytes),
        Value::Multi(blobs) if blobs.len() == 1 => one(&blobs[0].value),
        value => serde_json::from_slice(&answer.body).is_ok_and(|found| is(&found, value)),
    }
}

/// Compares JSON with a value. The siblings of a `multi` can have any order.
fn is(found: &Json, value: &Value) -> bool {
    match (value, found) {
        (Value::Multi(blobs), Json::Array(found)) if blobs.len() > 1 => {
            let Json::Array(all) = json(value) else { return false };
            found.len() == all.len() && all.iter().all(|one| found.contains(one))
        }
        (Value::Map(fields), Json::Object(found)) => {
            let has_field = |(name, value): &(Field, Value)| {
                found.get(&*to_text(name.as_bytes())).is_some_and(|found| is(found, value))
            };
            found.len() == fields.len() && fields.iter().all(has_field)
        }
        (value, found) => *found == json(value),
    }
}

/// Converts a value to JSON.
fn json(value: &Value) -> Json {
    let embedded = |content_type: &str, bytes: &[u8]| match content_type {
        "application/json" => serde_json::from_slice(bytes).expect("JSON"),
        _ => Json::from(String::from_utf8_lossy(bytes)),
    };
    match value {
        Value::Sorted(_)
        | Value::List(_)
        | Value::Stream(_)
        | Value::Distinct(_)
        | Value::Bounded(_)
        | Value::Json(_) => {
            unreachable!("histories have no sorted sets")
        }
        Value::Register { content_type, bytes } => embedded(content_type.as_str(), bytes),
        Value::Multi(blobs) => {
            let mut all: Vec<Json> =
                blobs.iter().map(|blob| embedded(blob.content_type.as_str(), &blob.value)).collect();
            if all.len() == 1 { all.remove(0) } else { Json::from(all) }
        }
        Value::Counter(sum) => Json::from(i64::try_from(*sum).expect("a small sum")),
        Value::Set(members) => {
            Json::from(members.iter().map(|member| to_text(member.as_bytes())).collect::<Vec<_>>())
        }
        Value::Flag(enabled) => Json::from(*enabled),
        Value::Max(number) | Value::Min(number) => Json::from(*number),
        Value::Map(fields) => Json::Object(
            fields.iter().map(|(name, value)| (to_text(name.as_bytes()).into_owned(), json(value))).collect(),
        ),
    }
}

/// Applies the missing events to a node, each after the events that its author had seen.
fn catch_up(node: &mut Model, target: &Vector, events: &BTreeMap<Dot, WriteEvent>) {
    while node.vector != *target {
        let next = |(origin, last): (&OriginId, &u64)| {
            let seq = model::at(&node.vector, *origin) + 1;
            let event = events.get(&Dot::new(*origin, seq)).filter(|_| seq <= *last)?;
            model::includes(&node.vector, &event.past).then_some(event)
        };
        let event = target.iter().find_map(next).expect("an event can be applied");
        node.apply(event);
    }
}

/// Returns the field names of a path.
pub(super) fn names(path: &Path) -> Vec<&str> {
    path.fields().iter().map(|field| str::from_utf8(field.as_bytes()).expect("text")).collect()
}
