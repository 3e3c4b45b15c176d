//! The published state: the latest durable state of the node, from which clients' reads are
//! answered.
//!
//! It is a snapshot of the rows, with the origin numbers, version vectors and range tombstones of
//! the same moment. HTTP threads read it directly, with the same pure functions as the core, and
//! never wait for a write.

use crate::disk::rocks::Snapshot;
use bytes::Bytes;
use meridian_api::session::Session;
use meridian_core::base::expiry::ClusterTime;
use meridian_core::base::id::ShardId;
use meridian_core::base::name::{Bucket, Key, ShardCount};
use meridian_core::base::placement_name::PlacementName;
use meridian_core::base::shard_table::{ShardRanges, ShardTable};
use meridian_core::causal::frontier::Frontier;
use meridian_core::causal::version_vector::VersionVector;
use meridian_core::node::Node;
use meridian_core::query::feed::FeedSource;
use meridian_core::query::inspect::{Inspection, inspect};
use meridian_core::query::listing::{self, Entry, ListedKey, Position, Query, Replicas};
use meridian_core::replica::ReplicaStatus;
use meridian_core::replica::delta_log::Reach;
use meridian_core::replica::read::{self, ReadRequest, ReadResult};
use meridian_core::store::range_tombstones::{LiveRows, RangeTombstones};
use meridian_core::store::rows::{self, KeyRef, Origins};
use meridian_core::types::databases;
use meridian_core::types::{Failure, Refusal, View};
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::{Arc, LazyLock, OnceLock};

pub use meridian_core::cluster::bootstrap::ReplicaSummary;

/// A session, with its text once a client has needed it.
pub struct SessionToken {
    /// The session.
    pub session: Session,
    text: OnceLock<Bytes>,
}

impl SessionToken {
    /// Creates a token that answers can share.
    pub fn shared(session: Session) -> Arc<SessionToken> {
        Arc::new(SessionToken { session, text: OnceLock::new() })
    }

    /// Returns the token in base64url.
    pub fn text(&self) -> Bytes {
        self.text.get_or_init(|| self.session.to_string().into()).clone()
    }
}

/// The state of an own replica, as reads need it.
#[derive(Clone, Default)]
struct ReplicaView {
    summary: ReplicaSummary,
    /// True if it is out of service only because it installs a large repair.
    is_installing: bool,
    /// True if the disk has keys or deltas, also while it deletes them.
    has_rows: bool,
    /// The last truncated delta of each origin.
    low: VersionVector,
    /// The newest of the applied deltas.
    frontier: Frontier,
    /// Large removals whose rows are not purged yet. Reads must skip these rows.
    range_tombstones: RangeTombstones,
    /// See [`ReplicaTable::first_token`].
    first_token: OnceLock<Arc<SessionToken>>,
}

/// Number of replicas in a group. When one of them changes, its group is copied, and the pointers
/// to all groups.
const GROUP: usize = 8;

/// The states of all replicas. A clone is cheap, because it shares the groups that have not
/// changed.
#[derive(Clone)]
pub struct ReplicaTable {
    /// Number of updates since the start.
    updates: u64,
    origins: Arc<Origins>,
    count: ShardCount,
    ranges: ShardRanges,
    /// Groups of [`GROUP`] replicas, in the order of the shards.
    groups: Vec<Arc<[ReplicaView]>>,
}

/// The changes that a turn makes to a [`ReplicaTable`].
pub struct ReplicaChanges {
    ranges: ShardRanges,
    origins: Option<Arc<Origins>>,
    views: Vec<(ShardId, ReplicaView)>,
}

impl ReplicaChanges {
    /// Returns the state of some replicas, and the origins if there are more than `origins`.
    pub fn of(node: &Node, changed: impl IntoIterator<Item = ShardId>, origins: usize) -> Self {
        ReplicaChanges {
            ranges: node.ranges().clone(),
            origins: (node.origins().len() != origins).then(|| Arc::new(node.origins().clone())),
            views: changed.into_iter().map(|shard| (shard, replica_view(node, shard))).collect(),
        }
    }
}

impl ReplicaTable {
    /// Creates the table from the current state of the node.
    pub fn new(node: &Node, shards: ShardCount) -> Self {
        let ranges = node.ranges().clone();
        let groups = grouped(ranges.shards().map(|shard| replica_view(node, shard)));
        ReplicaTable { updates: 0, origins: Arc::new(node.origins().clone()), count: shards, ranges, groups }
    }

    /// Takes over the changes of the next turn.
    pub fn update(&mut self, ReplicaChanges { ranges, origins, views }: ReplicaChanges) {
        self.updates += 1;
        if let Some(origins) = origins {
            self.origins = origins;
        }
        if ranges != self.ranges {
            self.groups = grouped(ranges.shards().map(|shard| self.at(shard).clone()));
            self.ranges = ranges;
        }
        for (shard, view) in views {
            let index = self.ranges.position(shard).expect("a replica that has changed is open");
            Arc::make_mut(&mut self.groups[index / GROUP])[index % GROUP] = view;
        }
    }

    /// True if this is a later state than the other one.
    pub fn is_after(&self, other: &ReplicaTable) -> bool {
        self.updates > other.updates
    }

    /// Returns the shards of which the node has replicas.
    pub fn ranges(&self) -> &ShardRanges {
        &self.ranges
    }

    /// Returns the states of all replicas.
    pub fn summaries(&self) -> ShardTable<&ReplicaSummary> {
        ShardTable::new(self.ranges.clone(), self.all().map(|replica| &replica.summary))
    }

    fn all(&self) -> impl Iterator<Item = &ReplicaView> {
        self.groups.iter().flat_map(|group| group.iter())
    }

    /// Returns the state of the system shard's replica.
    pub fn system(&self) -> &ReplicaSummary {
        &self.at(self.count.system()).summary
    }

    /// Returns the version vector of a replica.
    pub fn vector(&self, shard: ShardId) -> &VersionVector {
        &self.at(shard).summary.vector
    }

    /// Returns the version vector before the first delta in the log of a replica.
    pub fn low(&self, shard: ShardId) -> &VersionVector {
        &self.at(shard).low
    }

    /// Returns the frontier of a replica.
    pub fn frontier(&self, shard: ShardId) -> &Frontier {
        &self.at(shard).frontier
    }

    /// Returns the session token of clients that have seen this state of a shard and nothing else.
    /// It is empty until the first answer needs it.
    pub fn first_token(&self, shard: ShardId) -> &OnceLock<Arc<SessionToken>> {
        &self.at(shard).first_token
    }

    /// Returns the number of shards.
    pub fn count(&self) -> ShardCount {
        self.count
    }

    /// True if a replica is in service.
    pub fn is_in_service(&self, shard: ShardId) -> bool {
        self.at(shard).summary.in_service
    }

    /// True if the disk has keys or deltas of a placement.
    pub fn has_rows(&self, name: PlacementName) -> bool {
        name.shards().any(|shard| self.at(shard).has_rows)
    }

    /// Returns the number of replicas that install a large repair, and are not damaged.
    pub fn installing(&self) -> usize {
        self.all().filter(|replica| replica.is_installing).count()
    }

    /// Returns the shards whose replicas are out of service.
    pub fn out_of_service(&self) -> impl Iterator<Item = ShardId> {
        let shards = self.ranges.shards().zip(self.all());
        shards.filter(|(_, replica)| !replica.summary.in_service).map(|(shard, _)| shard)
    }

    /// Returns the number of large removals that are not purged yet.
    pub fn range_tombstones(&self) -> usize {
        self.all().map(|replica| replica.range_tombstones.len()).sum()
    }

    /// Returns the largest number of origins in a version vector.
    pub fn origins_max(&self) -> usize {
        self.all().map(|replica| replica.summary.vector.len()).max().unwrap_or(0)
    }

    /// Returns a replica. One whose range is not open is empty and out of service.
    #[inline]
    fn at(&self, shard: ShardId) -> &ReplicaView {
        static UNOPENED: LazyLock<ReplicaView> = LazyLock::new(ReplicaView::default);
        match self.ranges.position(shard) {
            Some(index) => &self.groups[index / GROUP][index % GROUP],
            None => &UNOPENED,
        }
    }
}

fn grouped(replicas: impl Iterator<Item = ReplicaView>) -> Vec<Arc<[ReplicaView]>> {
    Vec::from_iter(replicas).chunks(GROUP).map(Arc::from).collect()
}

fn replica_view(node: &Node, shard: ShardId) -> ReplicaView {
    let replica = node.replica(shard).expect("a node has a replica of every shard");
    ReplicaView {
        is_installing: matches!(replica.status(), ReplicaStatus::Installing { had: None, .. }),
        has_rows: !replica.vector().is_empty() || replica.is_out_of_service(),
        summary: ReplicaSummary::of(replica),
        low: replica.low().clone(),
        frontier: replica.frontier().clone(),
        range_tombstones: replica.range_tombstones().clone(),
        first_token: OnceLock::new(),
    }
}

/// A durable state of the node.
pub struct Published {
    /// Snapshot of the rows.
    pub snapshot: Snapshot,
    /// Replicas at the same moment.
    pub replicas: ReplicaTable,
}

impl Published {
    /// Reads a key, or a part of one. `now` is the cluster time.
    ///
    /// # Errors
    /// As [`read::read`], and [`Refusal::Quarantined`].
    pub fn read(
        &self,
        now: ClusterTime,
        bucket: &Bucket,
        key: &Key,
        request: &ReadRequest,
    ) -> Result<ReadResult, Failure> {
        let shard = self.shard_of(bucket, key);
        if self.replicas.at(shard).summary.in_service {
            let is_plain = self.is_plain(bucket)?;
            self.with_view(now, KeyRef::key(shard, bucket, key), |view| {
                read::read(view.plain(is_plain), request)
            })
        } else {
            Err(Refusal::Quarantined.into())
        }
    }

    /// Lists a page of a bucket's keys in some shards, or in all. `now` is the cluster time, if it
    /// is known.
    ///
    /// # Errors
    /// As [`listing::page`], and [`Refusal::Quarantined`] if one of these replicas is out of
    /// service, because its keys would be missing.
    pub fn list(
        &self,
        now: ClusterTime,
        bucket: &Bucket,
        query: &Query,
        shards: Option<&BTreeSet<ShardId>>,
        take: &mut dyn FnMut(Entry) -> ControlFlow<()>,
    ) -> Result<Option<Position>, Failure> {
        let is_listed = |shard: &ShardId| shards.is_none_or(|listed| listed.contains(shard));
        let count = self.replicas.count;
        let range = count.shards_in(bucket.placement()).chain(bucket.is_system().then(|| count.system()));
        if range.clone().any(|shard| !self.replicas.is_in_service(shard) && is_listed(&shard)) {
            return Err(Refusal::Quarantined.into());
        }
        let vectors: Vec<&VersionVector> = range.clone().map(|shard| self.replicas.vector(shard)).collect();
        let range_tombstones: Vec<&RangeTombstones> =
            range.map(|shard| &self.replicas.at(shard).range_tombstones).collect();
        let origins = &self.replicas.origins;
        let replicas = Replicas {
            disk: &self.snapshot,
            origins,
            vectors: &vectors,
            range_tombstones: &range_tombstones,
            now,
            shards,
            is_plain: self.is_plain(bucket)?,
        };
        listing::page(replicas, bucket, query, take)
    }

    /// Returns a bucket whose name has a prefix, and that has a key in one of these shards.
    ///
    /// # Errors
    /// As [`Published::list`].
    pub fn bucket_with_keys(
        &self,
        now: ClusterTime,
        prefix: &str,
        shards: &BTreeSet<ShardId>,
    ) -> Result<Option<Bucket>, Failure> {
        for shard in shards {
            for bucket in rows::buckets(&self.snapshot, *shard, prefix)? {
                let mut query = Query { limit: 1, ..Query::default() };
                loop {
                    let mut has_key = false;
                    let mut take = |_| {
                        has_key = true;
                        ControlFlow::Continue(())
                    };
                    query.after = self.list(now, &bucket, &query, Some(&[*shard].into()), &mut take)?;
                    if has_key {
                        return Ok(Some(bucket));
                    } else if query.after.is_none() {
                        break;
                    }
                }
            }
        }
        Ok(None)
    }

    /// Returns a key with its value, as a listing shows it. A missing key has no types.
    ///
    /// # Errors
    /// As [`listing::entry`], and [`Refusal::Quarantined`].
    pub fn entry(&self, now: ClusterTime, bucket: &Bucket, key: &Key) -> Result<ListedKey, Failure> {
        let shard = self.shard_of(bucket, key);
        if !self.replicas.at(shard).summary.in_service {
            return Err(Refusal::Quarantined.into());
        }
        let is_plain = self.is_plain(bucket)?;
        self.with_view(now, KeyRef::key(shard, bucket, key), |view| {
            listing::entry(view.plain(is_plain), true)
        })
    }

    /// True if the cluster has begun to serve Redis.
    ///
    /// # Errors
    /// As [`databases::is_marked`].
    pub fn has_databases(&self) -> Result<bool, Failure> {
        databases::is_marked(&self.snapshot, self.replicas.count.system(), self.replicas.system().in_service)
    }

    /// True if a bucket is a database of Redis, whose keys are plain.
    ///
    /// # Errors
    /// As [`databases::is_marked`].
    pub fn is_plain(&self, bucket: &Bucket) -> Result<bool, Failure> {
        Ok(bucket.is_queue() || bucket.database().is_some() && self.has_databases()?)
    }

    /// Returns the shard of a key.
    pub fn shard_of(&self, bucket: &Bucket, key: &Key) -> ShardId {
        self.replicas.count.shard_of(bucket, key)
    }

    /// Calls `read` with a shard's replica as feeds read it.
    ///
    /// # Errors
    /// [`Refusal::Quarantined`] if the replica is out of service.
    pub fn with_feed<T>(
        &self,
        now: ClusterTime,
        shard: ShardId,
        read: impl FnOnce(FeedSource<'_>) -> T,
    ) -> Result<T, Failure> {
        let ReplicaView { summary, low, frontier, range_tombstones, .. } = self.replicas.at(shard);
        if !summary.in_service {
            return Err(Refusal::Quarantined.into());
        }
        let rows = LiveRows { disk: &self.snapshot, origins: &self.replicas.origins, range_tombstones };
        Ok(read(FeedSource {
            rows: &rows,
            shard,
            reach: Reach { low, vector: &summary.vector },
            frontier,
            now,
        }))
    }

    /// Returns what this node's replica stores for a key. `now` is the cluster time, if it is
    /// known.
    pub fn inspect(&self, now: ClusterTime, bucket: &Bucket, key: &Key) -> Inspection {
        let shard = self.shard_of(bucket, key);
        let in_service = self.replicas.at(shard).summary.in_service;
        self.with_view(now, KeyRef::key(shard, bucket, key), |view| inspect(view, in_service))
    }

    /// Calls `read` with a view of a key's rows, without the rows that range tombstones hide.
    fn with_view<T>(&self, now: ClusterTime, key_ref: KeyRef<'_>, read: impl FnOnce(View<'_>) -> T) -> T {
        let ReplicaView { summary, range_tombstones, .. } = self.replicas.at(key_ref.shard);
        let rows = LiveRows { disk: &self.snapshot, origins: &self.replicas.origins, range_tombstones };
        read(View::new(&rows, &summary.vector, now, key_ref))
    }
}
