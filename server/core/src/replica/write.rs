//! Preparing a write: a client's operation and the present state of the key are turned into a
//! delta. Nothing is changed here.

use super::Replica;
use crate::cell::{SlotSeen, Type};
use crate::context::Context;
use crate::delta::{self, Change, Delta, Effect};
use crate::expiry::{ClusterTime, Lifetime, Ttl};
use crate::hlc::Clock;
use crate::id::OriginId;
use crate::idempotency::{KeyedRequest, ReceiptChange};
use crate::path::Path;
use crate::planted::{Bug, Planted};
use crate::range_tombstones::RANGE_TOMBSTONES_MAX;
use crate::rows::{self, Parts};
use crate::storage::StorageError;
use crate::types::counter::{CounterOp, Slots};
use crate::types::map::ResetLimit;
use crate::types::{
    Failure, Refusal, Stamp, Target, View, choose, expiry, extremum, map, present, removed_heads, set, update,
};
use alloc::vec::Vec;

pub use crate::types::{Write, Written};

/// Maximum number of operations, including the members in them, of one write. A larger write is
/// refused.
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
        }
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
}

/// A function that returns the default type of the bucket's policy for a key that a write creates.
pub type DefaultType<'a> = &'a dyn Fn(&Write) -> Result<Option<Type>, Failure>;

/// The time to live that the bucket's policy gives to its keys, or the refusal of a write that
/// needs it.
pub type DefaultTtl = Result<Option<Ttl>, Refusal>;

/// Turns a write into a delta. `policy` is called if the write creates a key and names no type.
///
/// Returns `None` if the key has expired. It must be deleted first.
///
/// # Errors
/// Returns a [`Refusal`], and errors of the storage.
pub fn prepare(
    replica: &Replica,
    view: View<'_>,
    author: Author<'_>,
    policy: DefaultType<'_>,
    default_ttl: DefaultTtl,
    request: &WriteRequest,
) -> Result<Option<PreparedWrite>, Failure> {
    let WriteRequest { write, named, overwrites, .. } = request;
    let mut context = request.context.clone();
    if context.as_mut().is_some_and(|context| !replica.look_up_context(context)) {
        return Err(Refusal::ContextAhead.into());
    }
    if write.size() > OPERATIONS_MAX {
        return Err(Refusal::TooManyOperations.into());
    }
    if let Some(named) = named.filter(|named| !write.fits(*named)) {
        return Err(Refusal::TypeMisfit { named }.into());
    }
    if replica.range_tombstones().len() >= RANGE_TOMBSTONES_MAX && write.removes_ranges() {
        return Err(Refusal::Purging.into());
    }
    let key = Existing::open(view, *named, context.as_ref(), *overwrites)?;
    if key.target.head.is_expired(view.now) {
        return Ok(None);
    }
    let key_type = key.type_for(write, policy)?;
    let stamp = Stamp { dot: replica.next_dot(), hlc: author.clock.stamp(author.wall_ms) };
    let mut slots = key.slots(key_type, write)?;
    let (mut effects, written) = key.effects(write, key_type, &mut slots, stamp)?;
    let slots = slots.seen();
    let now = view.now.unwrap_or(ClusterTime(author.wall_ms));
    let expiry = key_type.map_or(Ok(None), |_| key.expiry_after(request, now, default_ttl))?;
    if let Some(key_type) = key_type.filter(|_| key.sets_expiry(request, &effects, replica.config.planted)) {
        expiry::set(&mut effects, &key.target.head, key_type, expiry)?;
        if *write == Write::Touch && replica.config.planted.has(Bug::TouchWithNewStamp) {
            expiry::restamp(&mut effects, stamp.hlc);
        }
    }
    // A request with a key leaves a receipt also if it changes nothing. Otherwise it could change
    // something when it comes again.
    if effects.is_empty() && request.keyed.is_none() {
        return Ok(Some(PreparedWrite { delta: None, written, slots, expiry }));
    }
    if !replica.has_room_for(author.origin) {
        return Err(Refusal::OriginsFull.into());
    }
    let changes = if effects.is_empty() {
        Vec::new()
    } else {
        alloc::vec![Change { bucket: view.key_ref.bucket.clone(), key: view.key_ref.key.clone(), effects }]
    };
    let deps = replica.vector().without(author.origin);
    let receipts = request.keyed.map(ReceiptChange::Add);
    let delta = Delta { dot: stamp.dot, deps, hlc: stamp.hlc, receipts, changes };
    assert!(delta.is_valid(), "invalid delta: {delta:?}");
    Ok(Some(PreparedWrite { delta: Some(delta), written, slots, expiry }))
}

/// Returns the answer to a write that was applied before: the present state of the key, as after a
/// write that changes nothing.
///
/// # Errors
/// Returns errors of the storage.
pub fn repeated(view: View<'_>, request: &WriteRequest) -> Result<PreparedWrite, Failure> {
    let head = view.head()?;
    let found = head.heads().map(|(_, head)| head.key_type()).find(|is| request.write.fits(*is));
    let key_type = found.or(request.write.default_type());
    let slots = if key_type == Some(Type::Counter) { Slots::read(view)? } else { Slots::default() };
    let written = match (&request.write, key_type) {
        (Write::Observe(numbers), Some(key_type)) => {
            Written::Extremum(key_type, extremum::update(&head, key_type, numbers).1)
        }
        (Write::Delete, _) | (_, None) => Written::Done,
        (_, Some(key_type)) => present(&head, key_type, &slots),
    };
    Ok(PreparedWrite { delta: None, written, slots: slots.seen(), expiry: head.expiry() })
}

/// The present state of the key that is written.
pub(super) struct Existing<'a> {
    target: Target<'a>,
    types: Vec<Type>,
    named: Option<Type>,
}

impl<'a> Existing<'a> {
    /// Reads the state of a key, also of an expired one.
    pub(super) fn open(
        view: View<'a>,
        named: Option<Type>,
        context: Option<&'a Context>,
        overwrites: bool,
    ) -> Result<Self, Failure> {
        let target = Target { view, head: view.stored_head()?, context, overwrites };
        Ok(Existing { types: view.types(&target.head)?, target, named })
    }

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
    fn sets_expiry(&self, request: &WriteRequest, effects: &[(Path, Effect)], planted: Planted) -> bool {
        let is_new = self.types.is_empty();
        match request.lifetime {
            Lifetime::Usual | Lifetime::Keep(_) => {
                !effects.is_empty() && (is_new || !planted.has(Bug::ExpiryNotRenewed))
            }
            Lifetime::Ttl(_) | Lifetime::Unlimited => !effects.is_empty() || !is_new,
        }
    }

    /// Returns the time at which the key expires after a write.
    fn expiry_after(
        &self,
        request: &WriteRequest,
        now: ClusterTime,
        default_ttl: DefaultTtl,
    ) -> Result<Option<ClusterTime>, Refusal> {
        let begins_anew = self.types.is_empty() || matches!(request.write, Write::Put { .. });
        Ok(match request.lifetime {
            Lifetime::Ttl(ttl) => Some(now.after(ttl)),
            Lifetime::Unlimited => None,
            Lifetime::Usual if begins_anew => default_ttl?.map(|ttl| now.after(ttl)),
            Lifetime::Keep(Some(ttl)) if self.types.is_empty() => Some(now.after(ttl)),
            Lifetime::Keep(None) if self.types.is_empty() => default_ttl?.map(|ttl| now.after(ttl)),
            Lifetime::Usual | Lifetime::Keep(_) => self.target.head.expiry(),
        })
    }

    /// Returns the type of the key that is written or created, or `None` for a DELETE. Refuses a
    /// write that the type does not support.
    fn type_for(&self, write: &Write, policy: DefaultType<'_>) -> Result<Option<Type>, Failure> {
        if *write == Write::Touch {
            return Ok(Some(choose(&self.types, self.named)?.ok_or(Refusal::KeyMissing)?));
        }
        let Some(default) = write.default_type() else { return Ok(None) };
        match choose(&self.types, self.named)? {
            Some(is) if write.fits(is) => Ok(Some(is)),
            Some(is) => Err(Refusal::WrongType { is }.into()),
            None if self.named.is_some() => Ok(self.named),
            None => Ok(policy(write)?.filter(|chosen| write.fits(*chosen)).or(Some(default))),
        }
    }

    /// Returns the effects of a write, and its result. `slots` is updated to the state after the
    /// write.
    fn effects(
        &self,
        write: &Write,
        key_type: Option<Type>,
        slots: &mut Slots,
        stamp: Stamp,
    ) -> Result<(Vec<(Path, Effect)>, Written), Failure> {
        match (write, key_type) {
            (Write::Map(ops), _) => {
                let (effects, changed) = map::write(&self.target, ops, stamp)?;
                Ok((effects, Written::Map(changed)))
            }
            (write, Some(key_type)) => {
                let (effects, written) = update(&self.target, key_type, write, slots, stamp)?;
                Ok((effects.into_iter().map(|effect| (Path::default(), effect)).collect(), written))
            }
            (_, None) => Ok((self.delete(slots)?, Written::Done)),
        }
    }

    /// Returns the effects that delete everything that the replica has of the key.
    pub(super) fn delete_all(&self) -> Result<Vec<(Path, Effect)>, Failure> {
        self.delete(&mut self.slots(None, &Write::Delete)?)
    }

    /// Returns the effects that delete the key, or the part of it that the context has seen. If a
    /// type is named, only that type is deleted.
    fn delete(&self, slots: &mut Slots) -> Result<Vec<(Path, Effect)>, Failure> {
        if self.named.is_some() {
            choose(&self.types, self.named)?;
        }
        let Target { view, head, context, .. } = &self.target;
        let takes = |key_type: Type| self.named.is_none_or(|named| named == key_type);
        let mut effects = Vec::new();
        let kills = removed_heads(head, *context, takes);
        if !kills.is_empty() {
            effects.push((Path::default(), Effect::Head { kills, put: None }));
        }
        // Without a head and without a placeholder, the key has no content.
        let parts = if head.is_empty() && self.types.is_empty() {
            Parts::default()
        } else {
            rows::parts(view.disk, view.key_ref)?
        };
        if takes(Type::Set) && parts.members {
            effects.extend(set::clear(*view, *context)?.map(|clear| (Path::default(), clear)));
        }
        if takes(Type::Counter) && parts.slots {
            let reset = if self.types.contains(&Type::Counter) {
                slots.reset(*context)
            } else {
                Slots::read(*view)?.reset(*context)
            };
            effects.extend(reset.map(|reset| (Path::default(), reset)));
        }
        if takes(Type::Map) && parts.fields {
            effects.append(&mut map::removal(*view, *context, &mut ResetLimit::default())?);
        }
        delta::sort(&mut effects);
        Ok(effects)
    }
}
