//! Clients' requests: read a key, or make a delta and apply it. Peers get the delta at the end of
//! the turn.

use super::operation::{Operation, Reply, Request};
use crate::base::expiry::{ClusterTime, Generation, Lifetime, Ttl};
use crate::base::id::{Dot, ShardId};
use crate::base::idempotency::KeyedRequest;
use crate::base::name::Bucket;
use crate::base::planted::Bug;
use crate::causal::cell::Type;
use crate::causal::context::{Context, Seen};
use crate::causal::delta::{Delta, SlotEnd};
use crate::causal::version_vector::VersionVector;
use crate::node::cluster::membership::Membership;
use crate::node::shard::{Job, Shard};
use crate::node::{Config, Node, Output, Step};
use crate::replica::Replica;
use crate::replica::expire::PurgeList;
use crate::replica::read::{self, ReadResult};
use crate::replica::write::{self, Author, DefaultTtl, PreparedWrite, Write, WriteRequest, Written};
use crate::store::rows::{self, KeyRef, Origins};
use crate::store::storage::{Overlay, Read, StorageError};
use crate::types::bounded::Rights;
use crate::types::counter::CounterOp;
use crate::types::databases;
use crate::types::flag::FlagOp;
use crate::types::list::ListOp;
use crate::types::policy;
use crate::types::set::SetOp;
use crate::types::sorted::SortedOp;
use crate::types::stream::{NewId, StreamOp};
use crate::types::{Failure, Refusal, View};
use crate::value::score::NAMED_BYTES_MAX;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::cell::Cell;

/// A delta that clients' writes have made, after it was applied.
pub(crate) struct AppliedWrite {
    dot: Dot,
    /// The version vector of the replica before it.
    before: VersionVector,
}

impl Node {
    /// Answers a request.
    pub(crate) fn request(&mut self, step: Step<'_>, request: &Request) -> Result<Reply, StorageError> {
        let Request { bucket, key, operation } = request;
        let shard = self.config.shards.shard_of(bucket, key);
        let key = KeyRef::key(shard, bucket, key);
        let is_served = self.serves(shard);
        if !is_served && !keeps(&self.membership, &self.config, self.shards.get(shard), shard, operation) {
            return Ok(Reply::Refused(Refusal::Moved));
        }
        if self.shards[shard].replica.is_out_of_service() {
            return Ok(Reply::Refused(Refusal::Quarantined));
        }
        let answer = match operation {
            Operation::Read(read) => {
                self.with_view(step, key, |view| read::read(view, read)).map(Reply::Read)
            }
            Operation::Write(write) => self.write(step, key, write),
        };
        match answer {
            // This node does not know what the key holds.
            Ok(Reply::Written { context, expires_in_ms, is_repeated, .. }) if !is_served => {
                Ok(Reply::Written { written: Written::Done, context, expires_in_ms, is_repeated })
            }
            Ok(reply) => Ok(reply),
            Err(Failure::Storage(_))
                if matches!(operation, Operation::Read(_))
                    && self.config.planted.has(Bug::AbsenceAnswered) =>
            {
                let seen = Seen::all_of(self.shards[shard].replica.vector());
                let context = Context { seen, slots: Vec::new() };
                Ok(Reply::Read(ReadResult {
                    value: None,
                    next: None,
                    hidden: Vec::new(),
                    shown: Vec::new(),
                    expires_in_ms: None,
                    context,
                }))
            }
            Err(Failure::Refused(refusal)) => Ok(Reply::Refused(refusal)),
            Err(Failure::Storage(error)) => Ok(Reply::Refused(self.refuse_damaged(shard, error)?)),
        }
    }

    /// Takes the replica with a damaged row out of service. Returns the refusal for a request in
    /// `shard` that has met the row.
    pub(crate) fn refuse_damaged(
        &mut self,
        shard: ShardId,
        error: StorageError,
    ) -> Result<Refusal, StorageError> {
        // The end of a round must not take the quarantine back.
        if let Some(before) = self.homes.draft.as_mut().and_then(|draft| draft.before.take()) {
            before.end(self, false);
        }
        // The policy of the bucket lies in another shard.
        let damaged = rows::shard_of(&error).filter(|damaged| self.shards.get(*damaged).is_some());
        let damaged = damaged.unwrap_or(shard);
        self.quarantine(damaged, error)?;
        Ok(if damaged == shard { Refusal::Quarantined } else { Refusal::PolicyUnread })
    }

    fn write(&mut self, step: Step<'_>, key: KeyRef<'_>, request: &WriteRequest) -> Result<Reply, Failure> {
        if let Some(copy) = self.receipt(step, key.shard, request.keyed)? {
            return self.repeated(step, key, request, copy);
        }
        let is_plain = self.is_plain(step, key.bucket)?;
        let (made, applied) = self.apply_write(step, key, request, is_plain)?;
        Ok(self.written(step, key.shard, request, made, applied.as_ref()))
    }

    /// True if a bucket is a database of Redis, whose keys are plain.
    pub(crate) fn is_plain(&self, step: Step<'_>, bucket: &Bucket) -> Result<bool, Failure> {
        if bucket.database().is_none() || bucket.is_queue() {
            return Ok(bucket.is_queue());
        }
        let system = self.config.shards.system();
        let rows = Overlay { disk: step.disk, batch: &self.turn.batch };
        databases::is_marked(&rows, system, !self.shards[system].replica.is_out_of_service())
    }

    /// Makes the delta of a write, and applies it.
    pub(crate) fn apply_write(
        &mut self,
        step: Step<'_>,
        key: KeyRef<'_>,
        request: &WriteRequest,
        is_plain: bool,
    ) -> Result<(PreparedWrite, Option<AppliedWrite>), Failure> {
        let mut made = match self.prepare(step, key, request, is_plain)? {
            Some(made) => made,
            None => {
                let mut hidden = PurgeList::default();
                hidden.add(key, Generation::END);
                self.delete_listed(step, key.shard, SlotEnd::Reset, &mut hidden)?;
                // A large map is deleted in parts.
                self.prepare(step, key, request, is_plain)?.ok_or(Refusal::Purging)?
            }
        };
        let delta = made.delta.take();
        let applied = delta.map(|delta| self.apply_new(step, key.shard, delta)).transpose()?;
        Ok((made, applied))
    }

    /// Returns the delta of a request that was applied before, if the request has a key.
    ///
    /// # Errors
    /// Refuses a key that is too old or too new, or that names another request.
    pub(crate) fn receipt(
        &self,
        step: Step<'_>,
        shard: ShardId,
        keyed: Option<KeyedRequest>,
    ) -> Result<Option<Dot>, Failure> {
        let Some(KeyedRequest { key, body }) = keyed else { return Ok(None) };
        self.key_window.check(self.cluster_time(step.now), key)?;
        let rows = Overlay { disk: step.disk, batch: &self.turn.batch };
        let receipts = rows::get_receipts(&rows, &self.origins, shard, key)?;
        let copy = receipts.siblings().iter().find(|(_, receipt)| receipt.body == body);
        match copy {
            _ if receipts.is_empty() || self.config.planted.has(Bug::RetryApplied) => Ok(None),
            Some((dot, _)) => Ok(Some(*dot)),
            None => Err(Refusal::KeyReused.into()),
        }
    }

    /// Answers a write that was applied before, as the delta `copy`.
    pub(crate) fn repeated(
        &self,
        step: Step<'_>,
        key: KeyRef<'_>,
        request: &WriteRequest,
        copy: Dot,
    ) -> Result<Reply, Failure> {
        let made = self.with_view(step, key, |view| write::repeated(view, request, copy))?;
        let applied = AppliedWrite { dot: copy, before: self.shards[key.shard].replica.vector().clone() };
        let mut reply = self.written(step, key.shard, request, made, Some(&applied));
        if let Reply::Written { is_repeated, .. } = &mut reply {
            *is_repeated = true;
        }
        Ok(reply)
    }

    /// Applies a delta that this node has made, and keeps it for the peers.
    pub(crate) fn apply_new(
        &mut self,
        step: Step<'_>,
        shard: ShardId,
        mut delta: Delta,
    ) -> Result<AppliedWrite, StorageError> {
        if let Some(unit) = &mut self.unit {
            unit.add(&mut delta, self.fresh.last());
            delta.continues &= !self.config.planted.has(Bug::UnitDivided);
        }
        let applied = AppliedWrite { dot: delta.dot, before: self.shards[shard].replica.vector().clone() };
        self.apply(step, &delta, shard)?;
        // No other job can follow from a write.
        let state = &self.shards[shard];
        if state.needs(Job::Purge) || state.needs(Job::RecoverDeltas) {
            self.update_jobs(shard);
        }
        if let Some(draft) = &mut self.homes.draft {
            draft.bytes += delta.footprint();
        }
        self.fresh.push(shard, delta);
        Ok(applied)
    }

    /// Returns the reply to a write. `applied` is `None` if it has changed nothing.
    pub(crate) fn written(
        &self,
        step: Step<'_>,
        shard: ShardId,
        request: &WriteRequest,
        made: PreparedWrite,
        applied: Option<&AppliedWrite>,
    ) -> Reply {
        let PreparedWrite { written, slots, expiry, .. } = made;
        let vector = self.shards[shard].replica.vector();
        let context = match &request.context {
            Some(context) if !written.shows_value() => {
                let mut seen = context.seen.clone();
                seen.look_up(self.shards[shard].replica.anchors());
                let seen = seen.within(applied.map_or(vector, |applied| &applied.before));
                let seen = applied.map_or(seen.clone(), |applied| seen.and(applied.dot));
                Context { seen, slots: context.slots.clone() }
            }
            _ => Context { seen: Seen::all_of(vector), slots },
        };
        let expires_in_ms = expiry.map(|expiry| expiry.ms_from(self.cluster_time(step.now)));
        Reply::Written { written, context, expires_in_ms, is_repeated: false }
    }

    /// Makes the delta of a write, without applying it. Returns `None` if what the key hides must
    /// be deleted first. Of a policy, only the time to live applies to a plain key.
    pub(crate) fn prepare(
        &mut self,
        step: Step<'_>,
        key: KeyRef<'_>,
        request: &WriteRequest,
        is_plain: bool,
    ) -> Result<Option<PreparedWrite>, Failure> {
        if key.bucket.is_queue() && !self.homes.admits(key.shard, step.now.mono_ms) {
            return Err(Refusal::NoHome.into());
        }
        let now = self.cluster_time(step.now);
        let replica = &self.shards[key.shard].replica;
        let origins = &self.origins;
        let rows = Overlay { disk: step.disk, batch: &self.turn.batch };
        let live_rows = replica.live_rows(&rows, origins);
        let view = View::new(&live_rows, replica.vector(), now, key).plain(is_plain);
        let wall_ms = self.cluster_clock.wall_ms(step.now);
        let is_pinned = key.bucket.is_queue() || request.pinning.allows(self.pin, self.config.planted);
        let is_switched = self.versions.own().has_format(11);
        let is_served = self.serves(key.shard);
        let author =
            Author { origin: replica.author(), clock: &mut self.clock, wall_ms, is_pinned, is_switched };
        let policies =
            Policies { rows: &rows, origins, replica: &self.shards[self.config.shards.system()].replica };
        let default_ttl = if !is_plain {
            policies.default_ttl(&mut self.default_ttls, key.bucket, request)?
        } else if is_switched {
            // Few databases have a policy, so none fails while the system shard is being rebuilt.
            policies.default_ttl(&mut self.default_ttls, key.bucket, request)?.or(Ok(None))
        } else {
            Ok(None)
        };
        let default_type = |write: &Write| {
            let default = if is_plain { None } else { policies.default_of(key.bucket, write)? };
            // As in `keeps`: these types need the value that the holders have.
            if !is_served
                && matches!(default, Some(Type::Bounded | Type::Json))
                && default.is_some_and(|is| write.fits(is))
            {
                return Err(Refusal::Moved.into());
            }
            Ok(default)
        };
        // Only a write to a bounded counter asks for the owners.
        let stock = Cell::new(None);
        let owners = |rights: &Rights| {
            stock.set(Some(rights.value()));
            self.settling.owners(&self.membership, now, key, rights).answering(&self.polls, step.now)
        };
        let made = write::prepare(replica, view, author, &default_type, default_ttl, &owners, request);
        if let Some(value) = stock.get() {
            // Another request could spend the same rights while the round is open.
            if self.homes.draft.is_some() && !key.bucket.is_queue() {
                return Err(Refusal::StockBesideQueue.into());
            }
            self.order.add(key, &request.write, value, &made);
        }
        if let Ok(Some(PreparedWrite { folds: count @ 1.., .. })) = made {
            self.turn.outputs.push(Output::ArraysFolded { count });
        }
        made
    }
}

/// Maximum number of buckets whose default is remembered. Beyond it, all are read again.
const DEFAULT_TTLS_MAX: usize = 1_000;

/// The time to live that policies give to keys, so that not every write has to read the policy.
/// Each is valid while the replica with the policy has the same version vector.
pub(crate) type DefaultTtls = BTreeMap<Bucket, (VersionVector, Option<Ttl>)>;

/// The policies of all buckets, as they are in this turn.
struct Policies<'a> {
    rows: &'a dyn Read,
    origins: &'a Origins,
    /// The replica of the system shard.
    replica: &'a Replica,
}

impl Policies<'_> {
    /// Returns the type that the policy of a bucket gives to a key which a write creates; `None` if
    /// the policy names none. A policy that cannot be read is an error, and does not count as an
    /// empty one.
    fn default_of(&self, bucket: &Bucket, write: &Write) -> Result<Option<Type>, Failure> {
        let Some(operation) = policy::choice(write).filter(|_| !bucket.is_system()) else { return Ok(None) };
        self.read(bucket, |policy| policy::default_of(policy, operation))
    }

    /// Returns the time to live that the policy of a bucket gives to its keys. If the policy cannot
    /// be read now, the last known one counts. If there is none, the inner result is a refusal.
    fn default_ttl(
        &self,
        defaults: &mut DefaultTtls,
        bucket: &Bucket,
        request: &WriteRequest,
    ) -> Result<DefaultTtl, Failure> {
        let needs_none = matches!(request.write, Write::Delete | Write::Touch);
        let is_named = !matches!(request.lifetime, Lifetime::Usual | Lifetime::Keep(None));
        if is_named || needs_none || bucket.is_system() {
            return Ok(Ok(None));
        }
        let known = defaults.get(bucket);
        if self.replica.is_out_of_service() {
            return Ok(known.map(|(_, ttl)| *ttl).ok_or(Refusal::PolicyUnread));
        }
        if let Some((_, ttl)) = known.filter(|(read_at, _)| read_at == self.replica.vector()) {
            return Ok(Ok(*ttl));
        }
        let ttl = self.read(bucket, policy::ttl_of)?;
        if defaults.len() == DEFAULT_TTLS_MAX {
            defaults.clear();
        }
        defaults.insert(bucket.clone(), (self.replica.vector().clone(), ttl));
        Ok(Ok(ttl))
    }

    /// Reads the policy of a bucket.
    fn read<T>(
        &self,
        bucket: &Bucket,
        read: impl FnOnce(View<'_>) -> Result<T, StorageError>,
    ) -> Result<T, Failure> {
        if self.replica.is_out_of_service() {
            return Err(Refusal::PolicyUnread.into());
        }
        let policies = Bucket::policies();
        let key = policy::key_of(bucket);
        let key = KeyRef::key(self.replica.shard(), &policies, &key);
        let rows = self.replica.live_rows(self.rows, self.origins);
        // Policies do not expire.
        Ok(read(View::new(&rows, self.replica.vector(), ClusterTime(0), key))?)
    }
}

/// True if this node accepts a write to a shard that others hold, because none of them is
/// connected. It hands the write over as a former holder does. A placement has no such writes.
fn keeps(
    membership: &Membership,
    config: &Config,
    state: Option<&Shard>,
    shard: ShardId,
    operation: &Operation,
) -> bool {
    let Operation::Write(WriteRequest { write, context, overwrites, named, .. }) = operation else {
        return false;
    };
    let needs_value = matches!(named, Some(Type::Bounded | Type::Json));
    let is_accepted = only_adds(write) && !needs_value && context.is_none() && !overwrites;
    let is_member = membership.members().is_some() && membership.is_member();
    let is_alone = is_member && membership.connected_holders(shard).is_empty();
    let has_bug = config.planted.has(Bug::HintKeptOutside) && state.is_some();
    let may_store = shard.placement().is_none() || has_bug;
    is_accepted && is_alone && may_store && config.role.holds(shard, config.shards)
}

/// True if the write removes nothing but what it replaces. Then it means the same on a node that
/// does not know what the key holds.
fn only_adds(write: &Write) -> bool {
    match write {
        Write::Put { .. } | Write::Observe(_) | Write::Distinct { .. } => true,
        Write::Delete | Write::Touch | Write::Json(_) => false,
        Write::Counter(ops) => ops.iter().all(|op| matches!(op, CounterOp::Increment(_))),
        Write::Set(ops) => ops.iter().all(|op| matches!(op, SetOp::Add(_))),
        Write::Flag(ops) => ops.iter().all(|op| matches!(op, FlagOp::Enable)),
        Write::Map(ops) => ops.iter().all(|op| only_adds(&op.write)),
        Write::List(ops) => ops.iter().all(|op| matches!(op, ListOp::Push(..))),
        Write::Stream(ops) => ops.iter().all(|op| matches!(op, StreamOp::Append(NewId::Chosen, _))),
        // A score replaces increments that this node does not know.
        Write::Sorted(ops) => ops
            .iter()
            .all(|op| matches!(op, SortedOp::Increment(member, _) if member.len() <= NAMED_BYTES_MAX)),
    }
}
