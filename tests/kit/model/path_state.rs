//! The state of a key or of a field, and the effect of each type's writes on it.

use super::{Author, PathChange, SeenEvents, SeenSlots, Vector};
use meridian_core::base::expiry::ClusterTime;
use meridian_core::base::hlc::Hlc;
use meridian_core::base::id::Dot;
use meridian_core::base::name::Member;
use meridian_core::causal::cell::{Blob, Head, Register, Type};
use meridian_core::replica::write::{Write, Written};
use meridian_core::types::counter::CounterOp;
use meridian_core::types::flag::FlagOp;
use meridian_core::types::register::SIBLINGS_MAX;
use meridian_core::types::set::{SetChange, SetOp};
use meridian_core::types::{Refusal, Value};
use std::collections::{BTreeMap, BTreeSet};

/// The values of a key itself, or of one field.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PathState {
    /// The head's siblings that have a type.
    pub head: BTreeMap<Dot, Head>,
    /// All siblings of the head, with their expiry times.
    pub times: BTreeMap<Dot, Option<ClusterTime>>,
    /// The dots of each member. A member without dots does not exist.
    pub members: BTreeMap<Member, BTreeSet<Dot>>,
    /// The increments that no applied reset has seen: their slots and amounts.
    pub increments: BTreeMap<Dot, (Dot, i128)>,
    /// The slots that are not dropped. The first increment names a slot.
    pub slots: BTreeSet<Dot>,
}

/// Sorts types by precedence: a read without a type returns the first one.
pub fn in_order(types: &BTreeSet<Type>) -> Vec<Type> {
    use Type::{Counter, Flag, Map, Max, Min, Multi, Register, Set};
    let order = [Map, Multi, Register, Set, Counter, Max, Min, Flag];
    order.into_iter().filter(|key_type| types.contains(key_type)).collect()
}

/// Combines several writes of one type.
pub fn together(writes: &[Write]) -> Write {
    let mut all = writes[0].clone();
    for write in &writes[1..] {
        match (&mut all, write) {
            (Write::Counter(ops), Write::Counter(more)) => ops.extend(more),
            (Write::Set(ops), Write::Set(more)) => ops.extend(more.iter().cloned()),
            (Write::Flag(ops), Write::Flag(more)) => ops.extend(more),
            (Write::Observe(ops), Write::Observe(more)) => ops.extend(more),
            (all, last) => *all = last.clone(),
        }
    }
    all
}

impl PathState {
    /// Adds the new values of an event.
    pub fn put(&mut self, dot: Dot, change: &PathChange) {
        if let Some(head) = &change.head_put {
            self.head.insert(dot, head.clone());
        }
        if change.head_put.is_some() || change.puts_time {
            self.times.insert(dot, change.expiry);
        }
        for (member, _) in change.members.iter().filter(|(_, (_, put))| *put) {
            self.members.entry(member.clone()).or_default().insert(dot);
        }
        if let Some(amount) = change.amount {
            let slot = change.continued.unwrap_or(dot);
            if slot == dot || self.slots.contains(&slot) {
                self.slots.insert(slot);
                self.increments.insert(dot, (slot, amount));
            }
        }
    }

    /// Removes the values that an event removes.
    pub fn take(&mut self, change: &PathChange) {
        self.head.retain(|dot, _| !change.head_kills.contains(dot));
        self.times.retain(|dot, _| !change.head_kills.contains(dot));
        for dot in &change.taken {
            self.times.entry(*dot).and_modify(|time| *time = Some(ClusterTime::TAKEN));
        }
        for dot in &change.disabled {
            self.head.entry(*dot).and_modify(|head| *head = Head::Flag(false));
        }
        for (member, dots) in &mut self.members {
            if let Some((kills, _)) = change.members.get(member) {
                dots.retain(|dot| !kills.contains(dot));
            }
            if let Some(cleared) = &change.cleared {
                dots.retain(|dot| !cleared.covers(*dot));
            }
        }
        self.members.retain(|_, dots| !dots.is_empty());
        self.increments
            .retain(|dot, (slot, _)| !change.reset.contains(dot) && !change.dropped.contains(slot));
        self.slots.retain(|slot| !change.dropped.contains(slot));
    }

    /// Returns the time at which the key expires: when all siblings have expired.
    pub fn expiry(&self) -> Option<ClusterTime> {
        self.latest(|_| true)
    }

    /// Returns the time at which all selected siblings have expired.
    pub fn latest(&self, selects: impl Fn(&Dot) -> bool) -> Option<ClusterTime> {
        let times: Option<Vec<_>> =
            self.times.iter().filter(|(dot, _)| selects(dot)).map(|(_, time)| *time).collect();
        times?.into_iter().max()
    }

    /// Returns true if there is any value.
    pub fn is_alive(&self) -> bool {
        !self.head.is_empty() || !self.members.is_empty() || !self.increments.is_empty()
    }

    /// Returns the dots of heads and members.
    pub fn dots(&self) -> impl Iterator<Item = Dot> + '_ {
        self.head.keys().chain(self.members.values().flatten()).copied()
    }

    /// Returns the types of the head's siblings.
    pub fn head_types(&self) -> BTreeSet<Type> {
        self.head.values().map(Head::key_type).collect()
    }

    /// Returns the types that follow from members and increments.
    pub fn content_types(&self) -> impl Iterator<Item = Type> {
        let found = [(!self.increments.is_empty(), Type::Counter), (!self.members.is_empty(), Type::Set)];
        found.into_iter().filter(|(there, _)| *there).map(|(_, key_type)| key_type)
    }

    /// Returns the last increment of each slot that is not spent.
    pub fn last_alive(&self) -> SeenSlots {
        self.increments.iter().map(|(dot, (slot, _))| (*slot, dot.seq)).collect()
    }

    /// Returns the value of one type.
    pub fn value(&self, key_type: Type) -> Value {
        let numbers = self.head.values().filter_map(|head| match (head, key_type) {
            (Head::Max(number), Type::Max) | (Head::Min(number), Type::Min) => Some(*number),
            _ => None,
        });
        match key_type {
            Type::Register => {
                let register = self.winner().expect("a register has a sibling");
                Value::Register { content_type: register.content_type, bytes: register.value }
            }
            Type::Multi => Value::Multi(self.multi().map(|(_, blob)| blob.clone()).collect()),
            Type::Counter => Value::Counter(self.sum()),
            Type::Sorted | Type::List | Type::Stream | Type::Distinct | Type::Bounded | Type::Json => {
                unreachable!("not in the model")
            }
            Type::Set => Value::Set(self.members.keys().cloned().collect()),
            Type::Flag => Value::Flag(self.is_on()),
            Type::Max => Value::Max(numbers.max().expect("a maximum has a number")),
            Type::Min => Value::Min(numbers.min().expect("a minimum has a number")),
            Type::Map => unreachable!("a map is its fields"),
        }
    }

    /// Returns the value of a type that keeps it in the head.
    fn head_value(&self, key_type: Type) -> Option<Value> {
        let is_there = self.head_types().contains(&key_type) && key_type != Type::Map;
        is_there.then(|| self.value(key_type))
    }

    /// Returns the register with the highest `(hlc, dot)`.
    fn winner(&self) -> Option<Register> {
        let writes = self.head.iter().filter_map(|(dot, head)| match head {
            Head::Register(register) => Some((register.hlc, *dot, register)),
            _ => None,
        });
        writes.max_by_key(|(hlc, dot, _)| (*hlc, *dot)).map(|(_, _, register)| register.clone())
    }

    fn multi(&self) -> impl Iterator<Item = (Dot, &Blob)> {
        self.head.iter().filter_map(|(dot, head)| match head {
            Head::Multi(blob) => Some((*dot, blob)),
            _ => None,
        })
    }

    fn is_on(&self) -> bool {
        self.head.values().any(|head| *head == Head::Flag(true))
    }

    fn sum(&self) -> i128 {
        self.increments.values().map(|(_, by)| by).sum()
    }

    /// Returns the answer to a change of the expiry time.
    pub fn present(&self, key_type: Type) -> Written {
        match (key_type, self.head_value(key_type)) {
            (Type::Counter, _) => Written::Counter(self.sum()),
            (Type::Set, _) => Written::Set(SetChange::default()),
            (Type::Register | Type::Multi, _) => Written::Put(key_type),
            (_, Some(Value::Flag(enabled))) => Written::Flag(enabled),
            (_, Some(Value::Max(number) | Value::Min(number))) => Written::Extremum(key_type, number),
            _ => Written::Map(0),
        }
    }

    /// Returns `head` if the path has no head of this type yet.
    pub fn head_if_missing(&self, head: Head) -> Option<Head> {
        (!self.head_types().contains(&head.key_type())).then_some(head)
    }

    /// Returns the seen siblings of the wanted types.
    pub fn seen_heads(&self, seen: &SeenEvents, wanted: impl Fn(Type) -> bool) -> BTreeSet<Dot> {
        let wanted = self.head.iter().filter(|(dot, head)| wanted(head.key_type()) && seen.covers(**dot));
        wanted.map(|(dot, _)| *dot).collect()
    }

    /// Returns the seen increments. A context has only the last increment of each slot of a
    /// field, which stands for all of them.
    pub fn seen_increments(&self, author: &Author, of_field: bool) -> BTreeSet<Dot> {
        let last = self.last_alive();
        let seen = |dot: &&Dot| match &author.increments {
            None => true,
            Some(_) if of_field => {
                let last = last.get(&self.increments[dot].0).expect("its last one is alive, where any is");
                super::covers(&author.seen.vector, Dot::new(dot.origin, *last))
            }
            Some(seen) => seen.get(&self.increments[dot].0) >= Some(&dot.seq),
        };
        self.increments.keys().filter(seen).copied().collect()
    }

    /// Returns the events that a clear removes, or `None` if it changes nothing.
    pub fn cleared(&self, seen: &SeenEvents) -> Option<SeenEvents> {
        self.members.values().flatten().any(|dot| seen.covers(*dot)).then(|| seen.clone())
    }

    /// Applies a write to a field. `anew`: the same event removes the old value.
    pub fn write_field(
        &self,
        author: &Author,
        key_type: Type,
        write: &Write,
        anew: bool,
    ) -> Result<(PathChange, Written), Refusal> {
        match write {
            Write::Counter(ops) if anew => {
                let ops = std::iter::once(CounterOp::Reset).chain(ops.iter().copied()).collect();
                self.write(author, key_type, &Write::Counter(ops), true)
            }
            write => self.write(author, key_type, write, true),
        }
    }

    /// Returns the effect of a write and its answer. The type must fit.
    pub fn write(
        &self,
        author: &Author,
        key_type: Type,
        write: &Write,
        of_field: bool,
    ) -> Result<(PathChange, Written), Refusal> {
        let mut change = PathChange::default();
        let written = match write {
            Write::Sorted(_)
            | Write::List(_)
            | Write::Stream(_)
            | Write::Distinct { .. }
            | Write::Json(_) => {
                unreachable!("not in the model")
            }
            Write::Put { content_type, value } => {
                let (content_type, value) = (content_type.clone(), value.clone());
                let insists = author.overwrites || !author.has_context;
                if key_type == Type::Multi
                    && !author.overwrites
                    && !author.has_context
                    && self.multi().next().is_some()
                {
                    return Err(Refusal::ContextRequired);
                }
                let everything = SeenEvents::all_of(&self.everything());
                let seen = if insists { &everything } else { &author.seen };
                change.head_kills = self.seen_heads(seen, |other| other == key_type);
                if self.head.len() - change.head_kills.len() >= SIBLINGS_MAX {
                    return Err(Refusal::TooManySiblings);
                }
                change.head_put = Some(match key_type {
                    Type::Multi => Head::Multi(Blob { content_type, value }),
                    _ => Head::Register(Register { hlc: Hlc(0), content_type, value }),
                });
                Written::Put(key_type)
            }
            Write::Counter(ops) => Written::Counter(self.count(&mut change, author, ops, of_field)?),
            Write::Set(ops) => Written::Set(self.change_set(&mut change, author, ops)),
            Write::Flag(ops) => Written::Flag(self.switch(&mut change, author, ops)),
            Write::Observe(numbers) => {
                Written::Extremum(key_type, self.observe(&mut change, key_type, numbers))
            }
            Write::Delete | Write::Map(_) | Write::Touch => unreachable!("the key handles them"),
        };
        Ok((change, written))
    }

    /// Returns a vector that covers all values here.
    pub fn everything(&self) -> Vector {
        let mut all = Vector::new();
        for dot in self.dots() {
            let seq = all.entry(dot.origin).or_default();
            *seq = dot.seq.max(*seq);
        }
        all
    }

    fn count(
        &self,
        change: &mut PathChange,
        author: &Author,
        ops: &[CounterOp],
        of_field: bool,
    ) -> Result<i128, Refusal> {
        let mut amount = 0;
        for op in ops {
            match op {
                CounterOp::Increment(by) => amount += i128::from(*by),
                CounterOp::Fraction(_) => unreachable!("the model has no fractions"),
                CounterOp::Reset => {
                    amount = 0;
                    change.reset = self.seen_increments(author, of_field);
                }
            }
        }
        let kept: i128 = self
            .increments
            .iter()
            .filter(|(dot, _)| !change.reset.contains(dot))
            .map(|(_, (_, by))| by)
            .sum();
        let (before, after) = (self.sum(), kept + amount);
        if i64::try_from(after).is_err() && after.abs() > before.abs() {
            return Err(Refusal::CounterOverflow);
        }
        let adds = ops.iter().any(|op| matches!(op, CounterOp::Increment(_)));
        if adds && (amount != 0 || self.head.is_empty()) {
            change.amount = Some(amount);
        }
        if !change.is_empty() {
            change.head_put = self.head_if_missing(Head::Counter);
        }
        Ok(after)
    }

    fn change_set(&self, change: &mut PathChange, author: &Author, ops: &[SetOp]) -> SetChange {
        let mut after: BTreeMap<Member, bool> = BTreeMap::new();
        let mut clears = false;
        for op in ops {
            match op {
                SetOp::Add(members) => after.extend(members.iter().map(|member| (member.clone(), true))),
                SetOp::Remove(members) => after.extend(members.iter().map(|member| (member.clone(), false))),
                SetOp::Clear => {
                    after.clear();
                    clears = true;
                }
            }
        }
        let seen = |dots: &BTreeSet<Dot>| -> BTreeSet<Dot> {
            dots.iter().filter(|dot| author.seen.covers(**dot)).copied().collect()
        };
        let mut counts = SetChange::default();
        if clears {
            change.cleared = self.cleared(&author.seen);
            let gone = |(member, dots): &(&Member, &BTreeSet<Dot>)| {
                !after.contains_key(*member) && seen(dots).len() == dots.len()
            };
            counts.removed = self.members.iter().filter(gone).count() as u64;
        }
        for (member, put) in after {
            let dots = self.members.get(&member).cloned().unwrap_or_default();
            let kills = if put { dots.clone() } else { seen(&dots) };
            counts.added += u64::from(put && dots.is_empty());
            counts.removed += u64::from(!put && !dots.is_empty() && kills.len() == dots.len());
            if put || !kills.is_empty() {
                change.members.insert(member, (kills, put));
            }
        }
        if !change.is_empty() {
            change.head_put = self.head_if_missing(Head::Set);
        }
        counts
    }

    /// Sets a flag to the value of the last operation.
    fn switch(&self, change: &mut PathChange, author: &Author, ops: &[FlagOp]) -> bool {
        let is_flag = |key_type| key_type == Type::Flag;
        if *ops.last().expect("an operation") == FlagOp::Enable {
            change.head_kills = self.seen_heads(&SeenEvents::all_of(&self.everything()), is_flag);
            change.head_put = Some(Head::Flag(true));
            return true;
        }
        let seen = self.seen_heads(&author.seen, is_flag);
        let takes = seen.iter().any(|dot| self.head[dot] == Head::Flag(true));
        let creates = !self.head_types().contains(&Type::Flag) && ops.contains(&FlagOp::Enable);
        let stays_on = self.head.iter().any(|(dot, head)| *head == Head::Flag(true) && !seen.contains(dot));
        if !ops.contains(&FlagOp::Enable) {
            change.disabled = seen.into_iter().filter(|dot| self.head[dot] == Head::Flag(true)).collect();
        } else if takes || creates {
            change.head_kills = seen;
            change.head_put = Some(Head::Flag(false));
        }
        stays_on
    }

    fn observe(&self, change: &mut PathChange, key_type: Type, numbers: &[i64]) -> i64 {
        let mut all: Vec<i64> = numbers.to_vec();
        let before = self.head_types().contains(&key_type).then(|| self.value(key_type));
        if let Some(Value::Max(number) | Value::Min(number)) = before {
            all.push(number);
        }
        let best = if key_type == Type::Max { all.iter().max() } else { all.iter().min() };
        let best = *best.expect("an operation");
        let unchanged = matches!(before, Some(Value::Max(number) | Value::Min(number)) if number == best);
        if !unchanged {
            change.head_kills =
                self.seen_heads(&SeenEvents::all_of(&self.everything()), |other| other == key_type);
            change.head_put = Some(if key_type == Type::Max { Head::Max(best) } else { Head::Min(best) });
        }
        best
    }
}
