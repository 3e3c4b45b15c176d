//! Preparing a write: a client's operation and the present state of the key are turned into a
//! delta. Nothing is changed here.

mod bounded;
mod deletion;
mod repetition;

use super::{Replica, ReplicaConfig};
use crate::base::expiry::{ClusterTime, Generation, Lifetime, Ttl};
use crate::base::hlc::Clock;
use crate::base::id::OriginId;
use crate::base::idempotency::{KeyedRequest, ReceiptChange};
use crate::base::name::Bucket;
use crate::base::path::{Path, ROOT};
use crate::base::pin::Pinning;
use crate::base::planted::{Bug, Planted};
use crate::causal::cell::{SlotSeen, Type};
use crate::causal::context::Context;
use crate::causal::delta::{self, Change, Delta, Effect, SlotEnd};
use crate::store::range_tombstones::RANGE_TOMBSTONES_MAX;
use crate::store::storage::StorageError;
use crate::types::bounded::{Owners, Rights};
use crate::types::counter::{CounterOp, Slots};
use crate::types::document::{self, EditedDocument, JsonAction};
use crate::types::expiry::Life;
use crate::types::list::{self, ListChange};
use crate::types::map::ResetLimit;
use crate::types::shown::ShownKey;
use crate::types::sorted::{self, SortedOp};
use crate::types::{
    Failure, Refusal, Stamp, Target, View, choose, distinct, expiry, map, plain, removed_heads, single,
    stream, trim, update,
};
use alloc::vec::Vec;

pub use crate::types::{Write, Written};
pub use repetition::repeated;

/// Maximum number of operations in one write or batch, including the members in them. More is 413
/// `too_many_operations`.
pub const OPERATIONS_MAX: usize = 1_000;

/// A request to write a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteRequest {
    /// The operation.
    pub write: Write,
    /// The type that the client names.
    pub named: Option<Type>,
    /// The state of the key that the client has seen. The write removes only that. Without a
    /// context it removes everything that this replica has.
    pub context: Option<Context>,
    /// True if a PUT overwrites values that the client has not seen.
    pub overwrites: bool,
    /// The expiry time that the write gives to the key.
    pub lifetime: Lifetime,
    /// The name of the request, if the client may send it several times.
    pub keyed: Option<KeyedRequest>,
    /// The nodes that may apply the write if it cannot be merged.
    pub pinning: Pinning,
}

impl WriteRequest {
    /// Creates a request without options.
    pub fn of(write: Write) -> Self {
        WriteRequest {
            write,
            named: None,
            context: None,
            overwrites: false,
            lifetime: Lifetime::Usual,
            keyed: None,
            pinning: Pinning::Absent,
        }
    }

    /// True if only one node may apply the attempts of the request, as far as that is known without
    /// the key. A queue database has only one writer anyway.
    pub fn may_need_pin(&self, bucket: &Bucket) -> bool {
        self.write.needs_pin(self.named) && !bucket.is_queue()
    }
}

/// The author of a write: the origin and the clock of this node.
pub struct Author<'a> {
    /// The origin of this run of the node.
    pub origin: OriginId,
    /// The clock of the node.
    pub clock: &'a mut Clock,
    /// The wall time in milliseconds since 1970.
    pub wall_ms: u64,
    /// True if the pin of the request lets this node apply a write that cannot be merged.
    pub is_pinned: bool,
    /// True if the node may write what came with data format 11.
    pub is_switched: bool,
}

/// The result of preparing a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreparedWrite {
    /// The delta to apply, or `None` if the write changes nothing.
    pub delta: Option<Delta>,
    /// The result for the client.
    pub written: Written,
    /// The slots of the counter after the write, for the client's context. Empty if the key is not
    /// a counter.
    pub slots: Vec<SlotSeen>,
    /// The time at which the key expires after the write, if it does.
    pub expiry: Option<ClusterTime>,
    /// Number of a document's arrays that an edit has stored as one value.
    pub folds: u64,
}

/// A function that returns the default type of the bucket's policy for a key that a write creates.
pub type DefaultType<'a> = &'a dyn Fn(&Write) -> Result<Option<Type>, Failure>;

/// A function that returns the owners of a bounded counter.
pub type FindOwners<'a> = &'a dyn Fn(&Rights) -> Owners;

/// The time to live that the bucket's policy gives to its keys, or the refusal of a write that
/// needs it.
pub type DefaultTtl = Result<Option<Ttl>, Refusal>;

/// Turns a write into a delta. `policy` is called if the write creates a key and names no type.
///
/// Returns `None` if deltas of their own must first delete what the key hides: for a PUT or DELETE
/// of a map with very many counters.
///
/// # Errors
/// Returns a [`Refusal`], and errors of the storage.
pub fn prepare(
    replica: &Replica,
    view: View<'_>,
    author: Author<'_>,
    policy: DefaultType<'_>,
    default_ttl: DefaultTtl,
    owners: FindOwners<'_>,
    request: &WriteRequest,
) -> Result<Option<PreparedWrite>, Failure> {
    let WriteRequest { write, named, overwrites, .. } = request;
    let mut context = request.context.clone();
    if context.as_mut().is_some_and(|context| !replica.look_up_context(context)) {
        return Err(Refusal::ContextAhead.into());
    }
    check(request)?;
    let is_purging = replica.counted_tombstones() >= RANGE_TOMBSTONES_MAX;
    let ReplicaConfig { planted, removal_rows_max: rows_max, .. } = replica.config;
    let (shown, head) = ShownKey::open(view)?;
    if shown.is_expired() && planted.has(Bug::WriteDeletesExpired) && *write != Write::Touch {
        return Ok(None);
    }
    let target = Target { view: shown.view(), head, context: context.as_ref(), overwrites: *overwrites };
    let types = types(&target, *named)?;
    let key = Existing { shown: &shown, target, types, named: *named, planted, rows_max, owners };
    let converted = planted.has(Bug::RegisterConverted).then(|| key.converted(write)).flatten();
    let write = converted.as_ref().unwrap_or(write);
    let key_type = key.type_for(write, policy)?;
    let retyped = retyped(write, key_type)?;
    let write = retyped.as_ref().unwrap_or(write);
    if !author.is_pinned && write.needs_pin(key_type) {
        return Err(Refusal::PinRequired.into());
    }
    if is_purging && write.removes_ranges() {
        return Err(Refusal::Purging.into());
    }
    let life = key.life(request, key.allowed_ttl(request, key_type, default_ttl)?)?;
    let (generation, hlc) = (life.generation, author.clock.stamp(author.wall_ms));
    let stamp = Stamp { dot: replica.next_dot(), hlc, generation };
    let mut slots = key.slots(key_type, write)?;
    let (mut effects, written, folds) = if let Write::Json(ops) = write {
        let EditedDocument { effects, changed, folds } =
            document::update(&key.target, shown.stored.view(), ops, (stamp, author.is_switched), planted)?;
        (effects, Written::Json(changed), folds)
    } else {
        let (effects, written) = key.effects(write, key_type, &mut slots, stamp)?;
        (effects, written, 0)
    };
    let written = if let (Write::Put { .. }, Some(is)) = (&request.write, key_type) {
        Written::Put(is)
    } else {
        written
    };
    let slots = slots.seen();
    let expiry = key_type.and(life.expiry);
    if key.stays_headless(request) {
        effects.retain(|(path, effect)| !path.is_root() || !matches!(effect, Effect::Head { .. }));
    } else if let Some(key_type) = key_type.filter(|_| key.sets_expiry(request, &effects)) {
        key.put_expiry(&mut effects, write, key_type, life, stamp);
    }
    if view.is_plain && key.is_emptied(write, &written)? {
        let kills = key.target.head.dots().collect();
        delta::merge(&mut effects, [(Path::default(), Effect::Head { kills, put: None })]);
    }
    if !shown.hidden.is_empty() {
        let Some(removals) = key.hidden_removals(write, !effects.is_empty())? else { return Ok(None) };
        if is_purging && removals.iter().any(|(_, effect)| effect.removes_range()) {
            return Err(Refusal::Purging.into());
        }
        delta::merge(&mut effects, removals);
    }
    // A request with a key leaves a receipt also if it changes nothing. Otherwise it could change
    // something when it comes again.
    if effects.is_empty() && request.keyed.is_none() {
        return Ok(Some(PreparedWrite { delta: None, written, slots, expiry, folds }));
    }
    if !replica.has_room_for(author.origin) {
        return Err(Refusal::OriginsFull.into());
    }
    let changes = if effects.is_empty() {
        Vec::new()
    } else {
        let change = Change::new(view.key_ref.bucket.clone(), view.key_ref.key.clone(), effects);
        alloc::vec![change.in_generation(life.generation)]
    };
    let deps = replica.vector().without(author.origin);
    let receipts = request.keyed.map(ReceiptChange::Add);
    let delta = Delta { receipts, ..Delta::new(stamp.dot, deps, stamp.hlc, changes) };
    assert!(delta.is_valid(), "invalid delta: {delta:?}");
    Ok(Some(PreparedWrite { delta: Some(delta), written, slots, expiry, folds }))
}

/// Refuses a write that no key takes.
fn check(request: &WriteRequest) -> Result<(), Refusal> {
    let write = &request.write;
    match request.named {
        _ if write.size() > OPERATIONS_MAX => Err(Refusal::TooManyOperations),
        Some(named) if !write.fits(named) => Err(Refusal::TypeMisfit { named }),
        _ if request.keyed.is_some() && write.pops() => Err(Refusal::PopKeyed),
        _ => Ok(()),
    }
}

/// Returns the types of a key. A plain number is a counter to those who name it so, also without a
/// counter's head.
fn types(Target { view, head, .. }: &Target<'_>, named: Option<Type>) -> Result<Vec<Type>, StorageError> {
    let mut types = view.types(head)?;
    if view.is_plain && named == Some(Type::Counter) && types == [Type::Register] {
        types.extend(plain::base(head).map(|_| Type::Counter));
    }
    Ok(types)
}

/// Returns a write in the operations of its key's type, if these are others.
fn retyped(write: &Write, key_type: Option<Type>) -> Result<Option<Write>, Refusal> {
    let (Write::Put { .. } | Write::Map(_), Some(Type::Json)) = (write, key_type) else {
        return Ok(key_type.and_then(|key_type| write.as_type(key_type)));
    };
    let write = Write::Json(write.on_document(&ROOT)?);
    if write.size() > OPERATIONS_MAX { Err(Refusal::TooManyFields) } else { Ok(Some(write)) }
}

/// The present state of the key that is written.
struct Existing<'a> {
    shown: &'a ShownKey<'a>,
    /// The part of the key that is not hidden.
    target: Target<'a>,
    types: Vec<Type>,
    named: Option<Type>,
    planted: Planted,
    /// Number of rows beyond which the key is wiped.
    rows_max: usize,
    owners: FindOwners<'a>,
}

impl Existing<'_> {
    /// Reads the slots of a counter, also of one that a write creates.
    fn slots(&self, key_type: Option<Type>, write: &Write) -> Result<Slots, StorageError> {
        let counts = key_type == Some(Type::Counter) || self.types.contains(&Type::Counter);
        match write {
            _ if !counts => Ok(Slots::default()),
            Write::Counter(ops) if ops.contains(&CounterOp::Reset) => Slots::read_for_reset(self.target.view),
            _ => Slots::read(self.target.view),
        }
    }

    /// True if a write with these effects sets the expiry time: if it changes something, or names a
    /// time for a key that exists.
    fn sets_expiry(&self, request: &WriteRequest, effects: &[(Path, Effect)]) -> bool {
        let is_new = self.types.is_empty();
        match request.lifetime {
            Lifetime::Usual | Lifetime::Keep(_) => {
                !effects.is_empty() && (is_new || !self.planted.has(Bug::ExpiryNotRenewed))
            }
            Lifetime::Ttl(_) | Lifetime::Unlimited => !effects.is_empty() || !is_new,
        }
    }

    /// True for a write that adds to a plain key whose content has outlived its head. A new head
    /// would have no time, and so undo a concurrent time to live.
    fn stays_headless(&self, request: &WriteRequest) -> bool {
        let Target { view, head, .. } = &self.target;
        let is_headless = head.is_empty() && self.shown.hidden.is_empty() && !self.types.is_empty();
        let only_adds = matches!(request.write, Write::Counter(_) | Write::Set(_) | Write::Map(_))
            || request.write.is_flat();
        view.is_plain
            && is_headless
            && only_adds
            && matches!(request.lifetime, Lifetime::Usual | Lifetime::Keep(None))
    }

    /// Returns the life in which a write takes part.
    fn life(&self, request: &WriteRequest, default_ttl: DefaultTtl) -> Result<Life, Refusal> {
        let Target { head, view: View { now, is_plain, .. }, .. } = &self.target;
        // Content that has outlived its head has no time that a write could keep.
        let begins = self.types.is_empty() || head.is_empty();
        let replaces = matches!(request.write, Write::Put { .. } | Write::Delete);
        let expiry = match request.lifetime {
            Lifetime::Ttl(ttl) => Some(now.after(ttl)),
            Lifetime::Unlimited => None,
            Lifetime::Keep(Some(ttl)) if begins => Some(now.after(ttl)),
            Lifetime::Keep(None) if begins => default_ttl?.map(|ttl| now.after(ttl)),
            Lifetime::Usual if begins || replaces => default_ttl?.map(|ttl| now.after(ttl)),
            Lifetime::Usual | Lifetime::Keep(_) => head.expiry(),
        };
        let sets_time =
            begins || replaces || matches!(request.lifetime, Lifetime::Ttl(_) | Lifetime::Unlimited);
        let live = head.live_generations(*now).filter(|_| !begins);
        let present = if sets_time { live.min() } else { live.max() };
        let present = self.stays_headless(request).then_some(Generation::FIRST).or(present);
        Ok(Life {
            generation: present.unwrap_or_else(|| self.next_generation()),
            sets_time,
            expiry,
            is_plain: *is_plain,
        })
    }

    /// Returns the generation that a write begins.
    fn next_generation(&self) -> Generation {
        let Target { head, view, .. } = &self.target;
        let hidden = &self.shown.hidden;
        match hidden.payloads().last() {
            Some(expired) if self.planted.has(Bug::GenerationReused) => expired.generation,
            _ => head.next_generation(view.now).max(hidden.next_generation(view.now)),
        }
    }

    /// Adds the expiry time to the effects of a write.
    fn put_expiry(
        &self,
        effects: &mut Vec<(Path, Effect)>,
        write: &Write,
        key_type: Type,
        life: Life,
        stamp: Stamp,
    ) {
        let has_bug = |bug| *write == Write::Touch && self.planted.has(bug);
        if has_bug(Bug::TouchWithNewStamp) {
            expiry::put_with_value(effects, &self.target.head, key_type, life.expiry);
            expiry::restamp(effects, stamp.hlc);
        } else if has_bug(Bug::ExpireKeepsValue) {
            expiry::put_with_value(effects, &self.target.head, key_type, life.expiry);
        } else {
            life.put(effects, &self.target.head, key_type);
        }
    }

    /// Returns what a write removes from the hidden rows; `None` if that does not fit into its
    /// delta. `changes` is true if the write changes what the key shows.
    fn hidden_removals(&self, write: &Write, changes: bool) -> Result<Option<Vec<(Path, Effect)>>, Failure> {
        if matches!(write, Write::Put { .. } | Write::Delete) {
            let deletion = self.shown.delete_from(Generation::FIRST, SlotEnd::Reset, self.rows_max)?;
            return Ok(deletion.is_complete.then_some(deletion.effects));
        }
        let mut effects = self.shown.reach(&ROOT, write, self.target.context, &mut ResetLimit::default())?;
        if changes
            && self.types.is_empty()
            && let Some(first) = self.shown.first_surplus()
        {
            effects.append(&mut self.shown.delete_from(first, SlotEnd::Drop, self.rows_max)?.effects);
        }
        Ok(Some(effects))
    }

    /// Returns the type of the key that is written or created, or `None` for a DELETE. Refuses a
    /// write that the type does not support.
    fn type_for(&self, write: &Write, policy: DefaultType<'_>) -> Result<Option<Type>, Failure> {
        let Target { view, head, .. } = &self.target;
        if let Some(chosen) =
            view.is_plain.then(|| plain::type_for(write, self.named, head, &self.types)).flatten()
        {
            return Ok(Some(chosen));
        }
        if *write == Write::Touch {
            return Ok(Some(choose(&self.types, self.named)?.ok_or(Refusal::KeyMissing)?));
        }
        // A mistaken fraction for a map must not create a document.
        if let Write::Json(ops) = write
            && self.named.is_none()
            && !self.types.contains(&Type::Json)
            && !ops.iter().any(|op| matches!(op.action, JsonAction::Merge(_)))
            && !write.adds_element()
            && ops.iter().any(|op| matches!(op.action, JsonAction::Increment(by) if by.whole().is_none()))
            && (!self.types.is_empty() || policy(write)? != Some(Type::Json))
        {
            return Err(Refusal::FractionInMap.into());
        }
        let Some(default) = write.default_type() else { return Ok(None) };
        let shown = view.is_plain.then(|| single::key_types(*view, head, self.types.clone(), self.named));
        match choose(shown.transpose()?.as_ref().unwrap_or(&self.types), self.named)? {
            // DECR must not seem to work: at a node that lacks the key it would create a string.
            Some(is @ Type::Bounded) if view.is_plain && self.named.is_none() => {
                Err(Refusal::WrongType { is }.into())
            }
            Some(is) if write.fits(is) => Ok(Some(is)),
            Some(is) => Err(Refusal::WrongType { is }.into()),
            None if self.named.is_some() => Ok(self.named),
            None => Ok(policy(write)?.filter(|chosen| write.fits(*chosen)).or(Some(default))),
        }
    }

    /// Returns the effects of a write to anything but a document, and its result. `slots` is
    /// updated to the state after the write.
    fn effects(
        &self,
        write: &Write,
        key_type: Option<Type>,
        slots: &mut Slots,
        stamp: Stamp,
    ) -> Result<(Vec<(Path, Effect)>, Written), Failure> {
        if let Some(trimmed) = trim::by_wipe(&self.target, write, self.rows_max, stamp)? {
            return Ok(trimmed);
        }
        match (write, key_type) {
            (Write::Map(ops), _) => {
                let (effects, changed) = map::write(&self.target, ops, stamp)?;
                Ok((effects, Written::Map(changed)))
            }
            (Write::Sorted(ops), _) => {
                let (mut effects, change) = sorted::update(&self.target, ops, stamp, self.planted)?;
                if ops.contains(&SortedOp::Clear) {
                    delta::merge(&mut effects, self.delete_content(slots, &|taken| taken == Type::Sorted)?);
                }
                Ok((effects, Written::Sorted(change)))
            }
            (Write::List(ops), _) => {
                let (effects, change) =
                    list::update(&self.target, self.shown.stored.view(), ops, stamp, self.planted)?;
                Ok((effects, Written::List(change.into())))
            }
            (Write::Set(_), Some(Type::List)) => {
                let mut effects = self.delete_content(slots, &|taken| taken == Type::List)?;
                delta::sort(&mut effects);
                Ok((effects, Written::List(ListChange::Removed(list::cleared(&self.target)?).into())))
            }
            (Write::Stream(ops), _) => {
                let (effects, change) = stream::update(&self.target, self.shown.stored.view(), ops, stamp)?;
                Ok((effects, Written::Stream(change)))
            }
            (Write::Distinct { added, estimates }, _) => {
                let (effects, change) = distinct::update(&self.target, added, *estimates, stamp)?;
                Ok((effects, Written::Distinct(change)))
            }
            (Write::Counter(ops), Some(Type::Bounded)) => self.change_bounded(ops, stamp),
            (write, Some(key_type)) => {
                let (effects, written) = update(&self.target, key_type, write, slots, stamp)?;
                let mut effects = effects.into_iter().map(|effect| (Path::default(), effect)).collect();
                if let Write::Put { value, .. } = write
                    && self.target.view.is_plain
                    && key_type == Type::Register
                {
                    delta::merge(&mut effects, self.replaced(value, slots)?);
                }
                Ok((effects, written))
            }
            (_, None) => Ok((self.delete(slots)?, Written::Done)),
        }
    }

    /// Returns an increment as [`Bug::RegisterConverted`] makes it.
    fn converted(&self, write: &Write) -> Option<Write> {
        let Write::Counter(ops) = write else { return None };
        let base = plain::base(&self.target.head).filter(|_| self.types == [Type::Register])?;
        let ops = [&[CounterOp::Reset, CounterOp::Increment(base)], &ops[..]].concat();
        self.target.view.is_plain.then_some(Write::Counter(ops))
    }

    /// Returns what the PUT of a plain key removes besides registers.
    fn replaced(&self, value: &[u8], slots: &mut Slots) -> Result<Vec<(Path, Effect)>, Failure> {
        let Target { view, head, context, .. } = &self.target;
        let at_root = |effect| (Path::default(), effect);
        match self.types[..] {
            [] => Ok(Vec::new()),
            // Slots without a head count only beside a number.
            [Type::Register] if !plain::adds_slots(head) && !plain::is_number(value) => Ok(Vec::new()),
            [Type::Register] => Ok(Slots::read(*view)?.reset(*context).map(at_root).into_iter().collect()),
            _ => {
                let kills = removed_heads(head, *context, |other| other != Type::Register);
                let mut effects = self.delete_content(slots, &|_| true)?;
                effects.push(at_root(Effect::Head { kills, put: None }));
                Ok(effects)
            }
        }
    }
}
