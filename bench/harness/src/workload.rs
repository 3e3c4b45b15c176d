//! Random requests of clients, for simulated and for real nodes.
//!
//! They use all types, contexts and listings. A client keeps the contexts of its answers and the
//! cursor of its last page. When a key has many members, clients write to a new key instead, so
//! that keys stay small and the number of keys grows.

pub mod http;

use crate::history::{Asked, End, Kind, Level, Listing, Op, Ret};
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet};

/// The types, with the prefix of their keys.
const KINDS: [(Kind, &str); 7] = [
    (Kind::Register, "register"),
    (Kind::Multi, "multi"),
    (Kind::Counter, "counter"),
    (Kind::Set, "set"),
    (Kind::Flag, "flag"),
    (Kind::Max, "max"),
    (Kind::Min, "min"),
];
/// The types and paths of map fields. They have neither a multi-value register nor a minimum,
/// because only a write that names these types creates them.
const FIELDS: [(Kind, &str); 5] =
    [(Kind::Register, "r"), (Kind::Counter, "n/c"), (Kind::Set, "n/s"), (Kind::Flag, "f"), (Kind::Max, "m")];
/// Prefixes that clients list.
const PREFIXES: [&str; 8] = ["", "", "", "m", "map/", "set/0", "register/1.", "none"];

/// The number of the keys that are never emptied, one for each type. Everything that was added to
/// them must be there at the end.
const KEPT: usize = 0;
/// A client removes one of this many members that were added last.
const RECENT: usize = 10;
/// Number of members after which clients write to a new key.
const MEMBERS_MAX: usize = 150;

/// The requests of all clients. `C` is the type of a context.
pub struct Workload<C> {
    clients: Vec<ClientState<C>>,
    /// The last number used for a value or a member.
    values: u64,
    /// The members that were added to each key or field.
    members: BTreeMap<(String, Option<&'static str>), Vec<String>>,
    /// The number of the current key of each stem.
    successors: BTreeMap<String, u32>,
    /// All keys that clients have used.
    keys: BTreeSet<(String, Kind)>,
}

struct ClientState<C> {
    /// The contexts of the keys that it has used.
    contexts: BTreeMap<String, C>,
    /// The request for the next page of its listing.
    next: Option<Drawn<C>>,
}

/// A request.
#[derive(Clone, Debug)]
pub struct Drawn<C> {
    /// The key; empty for a listing.
    pub key: String,
    /// The path of a map field.
    pub path: Option<&'static str>,
    /// The type of the key or field; `None` for a listing.
    pub kind: Option<Kind>,
    /// The operation.
    pub asked: Asked,
    /// The context of a write.
    pub context: Option<C>,
    /// True if the request deletes the key or field. Otherwise [`Asked::TakeAll`] empties it.
    pub deletes: bool,
    /// True if a put to a multi-value register replaces all values without a context.
    pub overwrites: bool,
    /// The other key of an atomic batch. The batch does the same to both keys.
    pub twin: Option<String>,
}

impl<C> Drawn<C> {
    /// Creates a request without a context.
    pub fn new(key: String, kind: Option<Kind>, asked: Asked) -> Drawn<C> {
        Drawn { key, path: None, kind, asked, context: None, deletes: false, overwrites: false, twin: None }
    }

    fn list(listing: Listing) -> Drawn<C> {
        Drawn::new(String::new(), None, Asked::List(listing))
    }

    /// Returns the request for the page after an answered one, if there is one.
    pub fn next_page(&self, end: &End) -> Option<Drawn<C>> {
        match (&self.asked, end) {
            (Asked::List(listing), End::Ok { ret: Ret::Page { next: Some(cursor), .. }, .. }) => {
                Some(Drawn::list(Listing { cursor: Some(cursor.clone()), ..listing.clone() }))
            }
            _ => None,
        }
    }

    /// Returns the request for the history. The number, the client, the node and the times are
    /// still missing.
    pub fn op(&self, context: Option<String>) -> Op {
        Op {
            op: 0,
            client: 0,
            session: None,
            node: 0,
            level: Level::Local,
            key: self.key.clone(),
            path: self.path.map(String::from),
            kind: self.kind,
            asked: self.asked.clone(),
            context,
            twin: self.twin.clone(),
            began: 0,
            ended: None,
        }
    }
}

impl<C: Clone> Workload<C> {
    /// Creates the requests of this many clients.
    pub fn new(clients: usize) -> Workload<C> {
        let client = |_| ClientState { contexts: BTreeMap::new(), next: None };
        Workload {
            clients: (0..clients).map(client).collect(),
            values: 0,
            members: BTreeMap::new(),
            successors: BTreeMap::new(),
            keys: BTreeSet::new(),
        }
    }

    /// Draws the next request of a client. `keys` is the number of keys of each type.
    pub fn draw(&mut self, rng: &mut ChaCha8Rng, keys: usize, client: usize) -> Drawn<C> {
        let number = rng.random_range(0..keys);
        let drawn = match rng.random_range(0..32) {
            0..3 => return self.draw_page(rng, client),
            3..11 => self.draw_map(rng, client, number),
            11..13 => self.draw_pair(rng, number),
            _ => self.draw_key(rng, client, number),
        };
        let kind = if drawn.path.is_some() { Some(Kind::Map) } else { drawn.kind };
        let kind = kind.expect("a listing returns above");
        self.keys.extend(
            [Some(&drawn.key), drawn.twin.as_ref()].into_iter().flatten().map(|key| (key.clone(), kind)),
        );
        drawn
    }

    /// Records the answer to a request.
    pub fn record(&mut self, client: usize, drawn: &Drawn<C>, end: &End, context: Option<C>) {
        let client = &mut self.clients[client];
        if let End::Ok { ret: Ret::Page { .. }, .. } = end {
            client.next = drawn.next_page(end);
        }
        client.contexts.extend(context.map(|context| (drawn.key.clone(), context)));
    }

    /// Makes clients write to a new key instead of this one.
    pub fn leave(&mut self, key: &str) {
        let (stem, _) = key.rsplit_once('.').expect("a key ends in a number");
        if self.key(stem) == key {
            *self.successors.entry(stem.into()).or_default() += 1;
        }
    }

    /// Returns the requests to send to each node at the end: a read of every key, and the first
    /// pages of complete listings.
    pub fn last_requests(&self) -> impl Iterator<Item = Drawn<C>> {
        let reads = self.keys.iter().map(|(key, kind)| Drawn::new(key.clone(), Some(*kind), Asked::Read));
        let listings = [(false, 7, None), (true, 100, None), (false, 3, Some("/"))];
        reads.chain(listings.into_iter().map(|(reverse, limit, delimiter)| {
            let delimiter = delimiter.map(String::from);
            Drawn::list(Listing { reverse, limit, delimiter, ..Listing::default() })
        }))
    }

    /// Returns the current key of a stem.
    fn key(&self, stem: &str) -> String {
        format!("{stem}.{}", self.successors.get(stem).copied().unwrap_or(0))
    }

    /// Returns the client's context of a key, or `None` if `carries` is false.
    fn context(&self, client: usize, key: &str, carries: bool) -> Option<C> {
        self.clients[client].contexts.get(key).filter(|_| carries).cloned()
    }

    fn draw_key(&mut self, rng: &mut ChaCha8Rng, client: usize, number: usize) -> Drawn<C> {
        let (kind, name) = *KINDS.choose(rng).expect("not empty");
        let key = self.key(&format!("{name}/{number}"));
        if rng.random_ratio(1, 4) {
            return Drawn::new(key, Some(kind), Asked::Read);
        }
        let keeps = number == KEPT;
        let deletes = !keeps && rng.random_ratio(1, 25);
        let asked = if deletes { Asked::TakeAll } else { self.update(rng, (&key, None, kind), keeps) };
        // A context limits the effect of a removal. A put to a multi-value register needs a
        // context.
        let carries = kind == Kind::Multi || rng.random_ratio(1, 5);
        let context = self.context(client, &key, carries);
        let overwrites = kind == Kind::Multi && context.is_none() && rng.random_ratio(1, 10);
        Drawn { context, deletes, overwrites, ..Drawn::new(key, Some(kind), asked) }
    }

    /// Draws an atomic batch for two sets: a new member for both, or a read of both. The sets get
    /// nothing else, so they are always equal.
    fn draw_pair(&mut self, rng: &mut ChaCha8Rng, number: usize) -> Drawn<C> {
        let stem = self.key(&format!("{{pair/{number}}}"));
        let asked = if rng.random() { Asked::Read } else { self.add_new(&stem, None) };
        let twin = Some(format!("{stem}/b"));
        Drawn { twin, ..Drawn::new(format!("{stem}/a"), Some(Kind::Set), asked) }
    }

    fn draw_map(&mut self, rng: &mut ChaCha8Rng, client: usize, number: usize) -> Drawn<C> {
        let key = self.key(&format!("map/{number}"));
        let keeps = number == KEPT;
        let carries = rng.random_ratio(1, 5);
        let context = self.context(client, &key, carries);
        let (path, kind, asked) = match rng.random_range(0..24) {
            0 if !keeps => (None, Kind::Map, Asked::TakeAll),
            1 if !keeps => (Some("n"), Kind::Map, Asked::TakeAll),
            2..=7 => return Drawn::new(key, Some(Kind::Map), Asked::Read),
            _ => {
                let (kind, path) = *FIELDS.choose(rng).expect("not empty");
                (Some(path), kind, self.update(rng, (&key, Some(path), kind), keeps))
            }
        };
        Drawn { path, context, deletes: kind == Kind::Map, ..Drawn::new(key, Some(kind), asked) }
    }

    /// Requests the next page, or the first page of a new listing.
    fn draw_page(&mut self, rng: &mut ChaCha8Rng, client: usize) -> Drawn<C> {
        let next = self.clients[client].next.take().filter(|_| rng.random_ratio(4, 5));
        next.unwrap_or_else(|| self.draw_first_page(rng))
    }

    fn draw_first_page(&self, rng: &mut ChaCha8Rng) -> Drawn<C> {
        let bound = |rng: &mut ChaCha8Rng| {
            let place = rng.random_range(0..self.keys.len().max(1));
            self.keys.iter().nth(place).map(|(key, _)| key.clone()).filter(|_| rng.random_ratio(1, 5))
        };
        let start = bound(rng);
        let end = bound(rng);
        Drawn::list(Listing {
            prefix: (*PREFIXES.choose(rng).expect("not empty")).into(),
            start,
            end,
            delimiter: rng
                .random_ratio(1, 4)
                .then(|| (*["/", ".", "e"].choose(rng).expect("not empty")).into()),
            reverse: rng.random(),
            limit: *[1, 2, 5, 20, 1_000].choose(rng).expect("not empty"),
            values: rng.random_ratio(1, 4),
            cursor: None,
        })
    }

    /// Draws a write that fits the type. If `keeps` is true, it removes nothing except members that
    /// were added before.
    fn update(
        &mut self,
        rng: &mut ChaCha8Rng,
        (key, path, kind): (&str, Option<&'static str>, Kind),
        keeps: bool,
    ) -> Asked {
        self.values += 1;
        let takes = !keeps && rng.random_ratio(1, 12);
        match kind {
            Kind::Register | Kind::Multi => Asked::Put(format!("v{} of {key}", self.values)),
            Kind::Counter if takes => Asked::TakeAll,
            Kind::Counter => {
                Asked::Increment(rng.random_range(1..20) * if rng.random_ratio(1, 8) { -1 } else { 1 })
            }
            Kind::Set if takes && rng.random() => Asked::TakeAll,
            Kind::Set => self.update_set(rng, key, path),
            Kind::Flag if !keeps && rng.random_ratio(1, 3) => Asked::TakeAll,
            Kind::Flag => Asked::Enable,
            Kind::Max | Kind::Min => Asked::Observe(rng.random_range(-1_000_000..1_000_000)),
            Kind::Map => unreachable!("clients write the fields of a map"),
        }
    }

    fn update_set(&mut self, rng: &mut ChaCha8Rng, key: &str, path: Option<&'static str>) -> Asked {
        let members = self.members.entry((key.to_string(), path)).or_default();
        let recent = &members[members.len().saturating_sub(RECENT)..];
        if let Some(member) = recent.choose(rng).filter(|_| rng.random_ratio(1, 3)) {
            return Asked::Remove([member.clone()].into());
        }
        self.add_new(key, path)
    }

    /// Adds a member that was never used before.
    fn add_new(&mut self, key: &str, path: Option<&'static str>) -> Asked {
        self.values += 1;
        let member = format!("m{} of {key}", self.values);
        let members = self.members.entry((key.to_string(), path)).or_default();
        members.push(member.clone());
        if members.len() == MEMBERS_MAX {
            self.leave(key);
        }
        Asked::Add([member].into())
    }
}
