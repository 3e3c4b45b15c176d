//! The reference model of a replica, written as simply as possible.
//!
//! The state of a replica is a function of the events that it has applied. The model computes this
//! function with maps and sets, without rows or bytes. Each key, and each field of a map,
//! has a [`PathState`]: the dots and values of the head, the dots of each member, and the
//! increments that no reset has seen. The engine must reach the same state.
//!
//! The model uses the engine's API types ([`Write`], [`Written`], [`Refusal`]) and none of its
//! logic. [`path_state`] computes the effect of a write on one path. This is one file because reads
//! and writes of a map share the walk over its paths.

mod lives;
pub mod path_state;

use meridian_core::base::expiry::{ClusterTime, Generation};
use meridian_core::base::id::{Dot, OriginId, Seq};
use meridian_core::base::name::{Key, Member};
use meridian_core::base::path::{Path, ROOT};
use meridian_core::causal::cell::{Head, Type};
use meridian_core::causal::context::Context;
use meridian_core::replica::read::{Part, ReadRequest};
use meridian_core::replica::write::{Write, WriteRequest, Written};
use meridian_core::types::map::FieldWrite;
use meridian_core::types::{Refusal, Value};
use path_state::{PathState, in_order};
use std::collections::{BTreeMap, BTreeSet};

/// The highest contiguous sequence number of each origin.
pub type Vector = BTreeMap<OriginId, Seq>;

/// The last seen increment of each slot of a counter.
pub type SeenSlots = BTreeMap<Dot, Seq>;

/// Returns the increments that a context has seen.
pub fn seen_slots(context: &Context) -> SeenSlots {
    context.slots.iter().map(|slot| (slot.id.first_dot(), slot.last.seq)).collect()
}

/// Returns the number of events of `origin` that a vector covers.
pub fn at(vector: &Vector, origin: OriginId) -> Seq {
    vector.get(&origin).copied().unwrap_or(0)
}

/// Returns true if a vector covers a dot.
pub fn covers(vector: &Vector, dot: Dot) -> bool {
    at(vector, dot.origin) >= dot.seq
}

/// Returns true if `vector` covers all that `other` covers.
pub fn includes(vector: &Vector, other: &Vector) -> bool {
    other.iter().all(|(origin, seq)| at(vector, *origin) >= *seq)
}

/// A set of seen events: all that a vector covers, and single ones beyond it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SeenEvents {
    /// The version vector.
    pub vector: Vector,
    /// The single events beyond it.
    pub singles: BTreeSet<Dot>,
}

impl SeenEvents {
    /// Returns the events that a vector covers.
    pub fn all_of(vector: &Vector) -> SeenEvents {
        SeenEvents { vector: vector.clone(), singles: BTreeSet::new() }
    }

    /// Returns the events of a context, limited to those that its replica has applied.
    pub fn of(context: &Context, past: &Vector) -> SeenEvents {
        let seen = &context.seen;
        let named = seen.vector().iter().map(|dot| (dot.origin, dot.seq.min(at(past, dot.origin))));
        let singles = seen.dots().iter().copied().filter(|dot| covers(past, *dot)).collect();
        SeenEvents { vector: named.filter(|(_, seq)| *seq > 0).collect(), singles }
    }

    /// Returns true if an event was seen.
    pub fn covers(&self, dot: Dot) -> bool {
        covers(&self.vector, dot) || self.singles.contains(&dot)
    }

    /// Adds one event.
    #[must_use]
    pub fn and(mut self, dot: Dot) -> SeenEvents {
        if !self.covers(dot) {
            self.singles.insert(dot);
        }
        while let Some(next) =
            self.singles.iter().copied().find(|dot| at(&self.vector, dot.origin) + 1 == dot.seq)
        {
            self.singles.remove(&next);
            self.vector.insert(next.origin, next.seq);
        }
        self
    }
}

/// The effect of one write on one path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PathChange {
    /// The head's siblings that it removes.
    pub head_kills: BTreeSet<Dot>,
    /// The new sibling. A register's timestamp is filled in when the engine has chosen it.
    pub head_put: Option<Head>,
    /// The expiry time of the new sibling.
    pub expiry: Option<ClusterTime>,
    /// True if there is a new sibling even without `head_put`.
    pub puts_time: bool,
    /// The siblings that lose their time.
    pub taken: BTreeSet<Dot>,
    /// The enables that become disables.
    pub disabled: BTreeSet<Dot>,
    /// A clear: removes every dot of every member that this covers.
    pub cleared: Option<SeenEvents>,
    /// For each member the removed dots, and true if the write adds its own.
    pub members: BTreeMap<Member, (BTreeSet<Dot>, bool)>,
    /// The removed increments.
    pub reset: BTreeSet<Dot>,
    /// The new increment.
    pub amount: Option<i128>,
    /// The slot of the increment, unless it begins one.
    pub continued: Option<Dot>,
    /// The slots that are deleted.
    pub dropped: BTreeSet<Dot>,
}

impl PathChange {
    /// Returns true if nothing changes.
    pub fn is_empty(&self) -> bool {
        *self == PathChange::default()
    }
}

/// One write: exactly which dots it removes and which values it adds.
#[derive(Clone, Debug)]
pub struct WriteEvent {
    /// The dot that names it.
    pub dot: Dot,
    /// The events that its author had applied, earlier ones of its own origin included.
    pub past: Vector,
    /// The key.
    pub key: Key,
    /// The generation of what it adds.
    pub generation: Generation,
    /// The changes of the key and of its fields.
    pub changes: BTreeMap<Path, PathChange>,
    /// Removed subtrees: at each path and below it, heads and members that the events cover are
    /// removed. The root stands for all fields of the key.
    pub removed: BTreeMap<Path, SeenEvents>,
    /// Events with the same dot for other keys. Only a deletion of expired keys has some.
    pub others: Vec<WriteEvent>,
}

impl WriteEvent {
    fn new(dot: Dot, past: &Vector, key: &Key) -> WriteEvent {
        let (changes, removed) = (BTreeMap::new(), BTreeMap::new());
        WriteEvent {
            dot,
            past: past.clone(),
            key: key.clone(),
            generation: Generation::FIRST,
            changes,
            removed,
            others: Vec::new(),
        }
    }

    /// Iterates over the events for all keys.
    fn parts(&self) -> impl Iterator<Item = &WriteEvent> {
        std::iter::once(self).chain(&self.others)
    }

    fn changes_nothing(&self) -> bool {
        self.removed.is_empty() && self.changes.values().all(PathChange::is_empty)
    }

    /// Returns true if this removes a dot at a path.
    fn removes(&self, path: &Path, dot: Dot) -> bool {
        let mut ranges = self.removed.iter().filter(|(range, _)| range.leads_to(path) && !path.is_root());
        ranges.any(|(_, seen)| seen.covers(dot))
    }
}

/// The state of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyState {
    /// The states of the key (at the root) and of its fields. Some may be empty.
    pub paths: BTreeMap<Path, PathState>,
    /// The generation of each event.
    pub generations: BTreeMap<Dot, Generation>,
}

/// The state of one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Model {
    /// The applied events.
    pub vector: Vector,
    /// The keys. Some may be empty.
    pub keys: BTreeMap<Key, KeyState>,
}

impl Model {
    /// Returns the state after these events, independent of their order: first everything is added,
    /// then everything is removed. The schedules check that every causal order gives the same
    /// state.
    pub fn of<'a>(events: impl Iterator<Item = &'a WriteEvent> + Clone) -> Model {
        let mut model = Model::default();
        for event in events.clone().flat_map(WriteEvent::parts) {
            let entry = model.keys.entry(event.key.clone()).or_default();
            entry.put(event);
            let seq = model.vector.entry(event.dot.origin).or_default();
            *seq = (*seq).max(event.dot.seq);
        }
        for event in events.flat_map(WriteEvent::parts) {
            let entry = model.keys.entry(event.key.clone()).or_default();
            entry.take(event);
        }
        model
    }

    /// Applies the next event of its origin.
    pub fn apply(&mut self, event: &WriteEvent) {
        assert_eq!(event.dot.seq, at(&self.vector, event.dot.origin) + 1, "the model applies in order");
        for event in event.parts() {
            let entry = self.keys.entry(event.key.clone()).or_default();
            entry.take(event);
            entry.put(event);
        }
        self.vector.insert(event.dot.origin, event.dot.seq);
    }

    /// Returns the state of a key.
    pub fn entry(&self, key: &Key) -> KeyState {
        self.keys.get(key).cloned().unwrap_or_default()
    }

    /// Returns this state without what has expired. Every read must answer from it.
    #[must_use]
    pub fn at(&self, now: ClusterTime) -> Model {
        let keys = self.keys.iter().map(|(key, entry)| (key.clone(), entry.shown(now)));
        Model { vector: self.vector.clone(), keys: keys.collect() }
    }

    /// Returns true if a key exists.
    pub fn exists(&self, key: &Key) -> bool {
        self.keys.get(key).is_some_and(|entry| !entry.types().is_empty())
    }

    /// Returns the context of a client that is shown this key: all applied events, and for a
    /// counter the last increment of each slot that is not spent.
    pub fn seen(&self, key: &Key, counts: bool) -> (SeenEvents, SeenSlots) {
        let slots = if counts { self.entry(key).own().last_alive() } else { SeenSlots::new() };
        (SeenEvents::all_of(&self.vector), slots)
    }

    /// Returns true if a key is a counter, whatever other types it has.
    pub fn counts(&self, key: &Key) -> bool {
        self.entry(key).types().contains(&Type::Counter)
    }

    /// Returns the answer to a read: the value, and the other types at the same path.
    pub fn read(&self, key: &Key, request: &ReadRequest) -> Result<(Option<Value>, Vec<Type>), Refusal> {
        let entry = self.entry(key);
        let nothing = (None, Vec::new());
        if request.path.is_root() {
            let Some(chosen) = entry.choose(request.named)? else { return Ok(nothing) };
            return Ok((Some(entry.part(&ROOT, chosen, &request.part)?), Vec::new()));
        }
        match entry.types().first() {
            None => return Ok(nothing),
            Some(_) if entry.types().contains(&Type::Map) => {}
            Some(is) => return Err(Refusal::WrongType { is: *is }),
        }
        let types = entry.field_types(&request.path);
        let Some(first) = types.first().copied() else { return Ok(nothing) };
        let chosen = request.named.unwrap_or(first);
        if !types.contains(&chosen) {
            return Err(Refusal::WrongType { is: first });
        }
        let hidden = types.into_iter().filter(|other| *other != chosen).collect();
        Ok((Some(entry.part(&request.path, chosen, &request.part)?), hidden))
    }

    /// Returns the event that a write by `origin` makes, and the answer.
    pub fn mint(
        &self,
        origin: OriginId,
        key: &Key,
        request: &WriteRequest,
        now: ClusterTime,
    ) -> Result<(Option<WriteEvent>, Written), Refusal> {
        let WriteRequest { write, named, context, overwrites, .. } = request;
        let stored = self.entry(key);
        let entry = stored.shown(now);
        let dot = Dot::new(origin, at(&self.vector, origin) + 1);
        let mut event = WriteEvent::new(dot, &self.vector, key);
        let author = Author::of(context.as_ref(), &self.vector, *overwrites);
        if let Some(named) = named.filter(|named| !write.fits(*named)) {
            return Err(Refusal::TypeMisfit { named });
        }
        let written = match write {
            Write::Delete => {
                entry.delete(&mut event, &author, *named)?;
                Written::Done
            }
            Write::Touch => {
                let key_type = entry.choose(*named)?.ok_or(Refusal::KeyMissing)?;
                entry.own().present(key_type)
            }
            Write::Map(ops) => {
                entry.type_for(*named, write)?;
                Written::Map(entry.write_fields(&mut event, &author, ops)?)
            }
            write => {
                let key_type = entry.type_for(*named, write)?;
                let (change, written) = entry.own().write(&author, key_type, write, false)?;
                event.changes.insert(Path::default(), change);
                written
            }
        };
        event.changes.retain(|_, change| !change.is_empty());
        stored.add_life(&mut event, request, &author, now);
        entry.choose_slots(&mut event);
        Ok(((!event.changes_nothing()).then_some(event), written))
    }
}

/// The limits of what a write can remove: the events in its context that its replica has applied.
pub struct Author {
    /// The seen events.
    pub seen: SeenEvents,
    /// The last seen increment of each slot; `None` without a context, when all were seen.
    pub increments: Option<SeenSlots>,
    /// True if the client sent a context.
    pub has_context: bool,
    /// True if the client asked to overwrite values that it has not seen.
    pub overwrites: bool,
}

impl Author {
    fn of(context: Option<&Context>, past: &Vector, overwrites: bool) -> Author {
        let Some(context) = context else {
            return Author {
                seen: SeenEvents::all_of(past),
                increments: None,
                has_context: false,
                overwrites,
            };
        };
        Author {
            seen: SeenEvents::of(context, past),
            increments: Some(seen_slots(context)),
            has_context: true,
            overwrites,
        }
    }
}

impl KeyState {
    fn put(&mut self, event: &WriteEvent) {
        self.generations.insert(event.dot, event.generation);
        for (path, change) in &event.changes {
            self.paths.entry(path.clone()).or_default().put(event.dot, change);
        }
    }

    fn take(&mut self, event: &WriteEvent) {
        for (path, state) in &mut self.paths {
            if let Some(change) = event.changes.get(path) {
                state.take(change);
            }
            state.head.retain(|dot, _| !event.removes(path, *dot));
            state.times.retain(|dot, _| !event.removes(path, *dot));
            state.members.values_mut().for_each(|dots| dots.retain(|dot| !event.removes(path, *dot)));
            state.members.retain(|_, dots| !dots.is_empty());
        }
    }

    /// Returns the state of the key itself.
    pub fn own(&self) -> PathState {
        self.state(&ROOT)
    }

    fn state(&self, path: &Path) -> PathState {
        self.paths.get(path).cloned().unwrap_or_default()
    }

    /// Returns true if a field below this path has a value.
    fn has_fields(&self, path: &Path) -> bool {
        let below = |other: &Path| path.leads_to(other) && other != path;
        self.paths.iter().any(|(other, state)| below(other) && state.is_alive())
    }

    /// Returns the types of the key, ascending.
    fn types(&self) -> Vec<Type> {
        let own = self.own();
        let mut types: BTreeSet<Type> = own.head_types();
        if types.is_empty() {
            types.extend(own.content_types());
            types.extend(self.has_fields(&ROOT).then_some(Type::Map));
        }
        types.into_iter().collect()
    }

    /// Returns the types of a field. A read without a type returns the first one.
    fn field_types(&self, path: &Path) -> Vec<Type> {
        let state = self.state(path);
        let mut types: BTreeSet<Type> = state.head_types();
        types.extend(state.content_types());
        types.extend(self.has_fields(path).then_some(Type::Map));
        in_order(&types)
    }

    fn choose(&self, named: Option<Type>) -> Result<Option<Type>, Refusal> {
        let types = self.types();
        match named {
            _ if types.is_empty() => Ok(None),
            Some(named) if types.contains(&named) => Ok(Some(named)),
            Some(_) => Err(Refusal::WrongType { is: types[0] }),
            None if types.len() == 1 => Ok(Some(types[0])),
            None => Err(Refusal::TypeConflict { types }),
        }
    }

    fn type_for(&self, named: Option<Type>, write: &Write) -> Result<Type, Refusal> {
        match self.choose(named)? {
            Some(is) if write.fits(is) => Ok(is),
            Some(is) => Err(Refusal::WrongType { is }),
            None => Ok(named.or(write.default_type()).expect("it is no removal")),
        }
    }

    /// Returns the requested part of a value.
    fn part(&self, path: &Path, key_type: Type, part: &Part) -> Result<Value, Refusal> {
        let whole = || self.value(path, key_type);
        Ok(match (part, key_type, whole()) {
            (Part::Whole, _, whole) => whole,
            (Part::Member(member), Type::Set, Value::Set(members)) => {
                Value::Set(members.into_iter().filter(|other| other == member).collect())
            }
            (Part::Page { prefix, after, limit }, Type::Set, Value::Set(members)) => {
                let wanted = |name: &[u8]| is_wanted(name, prefix, after.as_deref());
                Value::Set(
                    members.into_iter().filter(|member| wanted(member.as_bytes())).take(*limit).collect(),
                )
            }
            (Part::Page { prefix, after, limit }, Type::Map, Value::Map(fields)) => {
                let wanted = |name: &[u8]| is_wanted(name, prefix, after.as_deref());
                Value::Map(
                    fields.into_iter().filter(|(field, _)| wanted(field.as_bytes())).take(*limit).collect(),
                )
            }
            _ => return Err(Refusal::WrongType { is: key_type }),
        })
    }

    fn value(&self, path: &Path, key_type: Type) -> Value {
        if key_type != Type::Map {
            return self.state(path).value(key_type);
        }
        let depth = path.fields().len();
        let below = self.paths.keys().filter(|other| path.leads_to(other) && other.fields().len() > depth);
        let names: BTreeSet<_> = below.map(|other| other.fields()[depth].clone()).collect();
        let fields = names.into_iter().filter_map(|name| {
            let mut fields = path.fields().to_vec();
            fields.push(name.clone());
            let path = Path::new(fields).expect("a path that something is at");
            let first = self.field_types(&path).first().copied()?;
            Some((name, self.value(&path, first)))
        });
        Value::Map(fields.collect())
    }

    fn delete(&self, event: &mut WriteEvent, author: &Author, named: Option<Type>) -> Result<(), Refusal> {
        if named.is_some() {
            self.choose(named)?;
        }
        let (own, takes) = (self.own(), |key_type: Type| named.is_none_or(|named| named == key_type));
        let mut change =
            PathChange { head_kills: own.seen_heads(&author.seen, takes), ..PathChange::default() };
        if takes(Type::Set) {
            change.cleared = own.cleared(&author.seen);
        }
        if takes(Type::Counter) {
            change.reset = own.seen_increments(author, false);
        }
        event.changes.insert(Path::default(), change);
        if takes(Type::Map) {
            self.remove(event, author, &ROOT);
        }
        Ok(())
    }

    /// Removes the seen values of a field and of all fields below it. Returns true if there were
    /// any.
    fn remove(&self, event: &mut WriteEvent, author: &Author, path: &Path) -> bool {
        let (mut any, mut resets) = (false, false);
        for (at, state) in self.paths.iter().filter(|(at, _)| path.leads_to(at) && !at.is_root()) {
            any |= state.dots().any(|dot| author.seen.covers(dot));
            let reset = state.seen_increments(author, true);
            resets |= !reset.is_empty();
            event.changes.entry(at.clone()).or_default().reset.extend(reset);
        }
        if any {
            event.removed.insert(path.clone(), author.seen.clone());
        }
        any || resets
    }

    /// Applies several operations on fields, in their order. Returns the number of changed fields.
    fn write_fields(
        &self,
        event: &mut WriteEvent,
        author: &Author,
        ops: &[FieldWrite],
    ) -> Result<u64, Refusal> {
        let mut removed: BTreeSet<Path> = BTreeSet::new();
        let mut written: BTreeMap<Path, (Option<Type>, Vec<Write>)> = BTreeMap::new();
        for FieldWrite { path, named, write } in ops {
            if *write == Write::Delete {
                written.retain(|other, _| !path.leads_to(other));
                if !removed.iter().any(|other| other.leads_to(path)) {
                    removed.retain(|other| !path.leads_to(other));
                    removed.insert(path.clone());
                }
                continue;
            }
            check_field_write(&written, path, *named, write)?;
            let (name, writes) = written.entry(path.clone()).or_default();
            *name = name.or(*named);
            writes.push(write.clone());
        }
        let mut changed = removed.iter().filter(|path| self.remove(event, author, path)).count() as u64;
        for (path, (named, writes)) in &written {
            let gone = |path: &Path| removed.iter().any(|removed| removed.leads_to(path));
            changed += u64::from(self.write_field(event, author, path, *named, writes, &gone)?);
        }
        if event.changes.values().any(|change| !change.is_empty()) || !event.removed.is_empty() {
            let own = event.changes.entry(Path::default()).or_default();
            own.head_put = self.own().head_if_missing(Head::Map);
        }
        Ok(changed)
    }

    /// Applies the operations on one field. Returns true if they change it.
    fn write_field(
        &self,
        event: &mut WriteEvent,
        author: &Author,
        path: &Path,
        named: Option<Type>,
        writes: &[Write],
        gone: &dyn Fn(&Path) -> bool,
    ) -> Result<bool, Refusal> {
        let write = path_state::together(writes);
        if gone(path) && write.only_removes() {
            return Ok(false);
        }
        let types = if gone(path) { Vec::new() } else { self.field_types(path) };
        let key_type = match (named, types.first()) {
            (Some(named), Some(_)) if types.contains(&named) => named,
            (None, Some(is)) if write.fits(*is) => *is,
            (_, Some(is)) => return Err(Refusal::WrongType { is: *is }),
            (named, None) => named.or(write.default_type()).expect("it is no removal"),
        };
        let mut missing = Vec::new();
        for map in path.ancestors() {
            let state = if gone(&map) { PathState::default() } else { self.state(&map) };
            if state.head.values().any(|head| *head == Head::Map) {
                continue;
            }
            let types = if gone(&map) { Vec::new() } else { self.field_types(&map) };
            if !types.is_empty() && !types.contains(&Type::Map) {
                return Err(Refusal::WrongType { is: types[0] });
            }
            missing.push(map);
        }
        let mut state = self.state(path);
        if gone(path) {
            state.head.clear();
        }
        let reset_first = gone(path);
        let (mut change, _) = state.write_field(author, key_type, &write, reset_first)?;
        if change.is_empty() {
            return Ok(false);
        }
        let before = event.changes.remove(path).unwrap_or_default();
        change.reset.extend(before.reset);
        change.head_put = change.head_put.or(before.head_put);
        event.changes.insert(path.clone(), change);
        for map in missing {
            event.changes.entry(map).or_default().head_put = Some(Head::Map);
        }
        Ok(true)
    }
}

/// Refuses an operation that contradicts an earlier one of the same request.
fn check_field_write(
    written: &BTreeMap<Path, (Option<Type>, Vec<Write>)>,
    path: &Path,
    named: Option<Type>,
    write: &Write,
) -> Result<(), Refusal> {
    if let Write::Map(_) = write {
        return Err(Refusal::TypeMisfit { named: Type::Map });
    }
    if path.is_root() {
        return Err(Refusal::WrongType { is: Type::Map });
    }
    if let Some(named) = named.filter(|named| !write.fits(*named)) {
        return Err(Refusal::TypeMisfit { named });
    }
    let crosses = |other: &&Path| *other != path && (other.leads_to(path) || path.leads_to(other));
    if let Some(other) = written.keys().find(crosses) {
        let first = written[other].1[0].default_type().expect("it is no removal");
        return Err(Refusal::WrongType { is: if path.leads_to(other) { Type::Map } else { first } });
    }
    let Some((before, writes)) = written.get(path) else { return Ok(()) };
    if writes[0].default_type() != write.default_type() {
        return Err(Refusal::WrongType { is: writes[0].default_type().expect("it is no removal") });
    }
    match (before, named) {
        (Some(before), Some(named)) if *before != named => Err(Refusal::WrongType { is: *before }),
        _ => Ok(()),
    }
}

fn is_wanted(name: &[u8], prefix: &str, after: Option<&[u8]>) -> bool {
    name.starts_with(prefix.as_bytes()) && after.is_none_or(|after| name > after)
}
