//! The parts of a backup: their rights, the node that reads each, and the writes that it waits for.

use super::lines::produce;
use super::snapshots::PartReader;
use crate::auth::Caller;
use crate::node::clock;
use crate::peers::PeerStatus;
use crate::saved::line::ExportLine;
use crate::saved::position::PartPosition;
use crate::saved::vector::PartVector;
use crate::service::error::ServiceError;
use crate::service::forward::frames::PeerCall;
use crate::service::forward::remote::call_frame;
use crate::service::forward::routing::{Candidates, Route};
use crate::service::reply::{Feed, FeedEvent};
use crate::service::request::{CallOptions, ShardCall, check_reads_all};
use crate::service::state::Service;
use crate::service::strong::StrongOptions;
use crate::service::watch::calls::while_allowed;
use crate::service::{levels, local};
use futures_util::future::try_join_all;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use meridian_api::backup::{BackupParts, POLICIES_PART, SHARD_PART, STRONG_PART, TOKENS_PART};
use meridian_api::error::Code;
use meridian_core::base::id::{NodeId, ShardId};
use meridian_core::base::name::Bucket;
use meridian_core::base::placement_name::PlacementName;
use meridian_core::cluster::coordinator::Lineage;
use meridian_core::node::Condition;
use meridian_core::query::listing::{Entry, ListedKey, ListedValue, Query};
use meridian_core::strong::{Revision, StrongRequest};
use meridian_core::types::Refusal;
use meridian_core::types::policy::Policy;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Time between two checks that this node's copy of the strong keys has a revision.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// A part of a backup.
#[derive(Clone, Copy)]
pub(crate) enum BackupPart {
    /// The policies of the buckets in a placement, or of those in none.
    Policies(Option<PlacementName>),
    Tokens,
    Strong,
    Shard(ShardId),
}

impl BackupPart {
    fn name(self) -> String {
        match self {
            BackupPart::Policies(None) => POLICIES_PART.into(),
            BackupPart::Policies(Some(name)) => format!("{POLICIES_PART}-{name}"),
            BackupPart::Tokens => TOKENS_PART.into(),
            BackupPart::Strong => STRONG_PART.into(),
            BackupPart::Shard(shard) => format!("{SHARD_PART}{:03}", shard.0),
        }
    }
}

impl Service {
    /// Refuses a backup that does not say whether it is for a placement, if there are any.
    pub(crate) fn check_whole_backup(&self, caller: &Caller) -> Result<(), ServiceError> {
        check_reads_all(caller)?;
        let names =
            Vec::from_iter(self.node.membership().placements().iter().map(ToString::to_string)).join(", ");
        let detail = format!(
            "the cluster has placements ({names}): back each up in its regions with `--placement NAME`, and all \
             other data with `--without-placements`. Over HTTP, use `?placement=NAME` and `?placement=none`"
        );
        if names.is_empty() { Ok(()) } else { Err(ServiceError::new(Code::PlacementRequired, detail)) }
    }

    /// Refuses the backup of a placement at a node outside its regions.
    fn check_inside(&self, placement: Option<PlacementName>) -> Result<(), ServiceError> {
        let Some(name) = placement else { return Ok(()) };
        self.check_placement(name)?;
        let regions = self.regions_of(name);
        if regions.contains(&self.state.region) {
            return Ok(());
        }
        let detail = format!(
            "the placement `{name}` is backed up only in its regions: use a node in {}",
            regions.join(" or ")
        );
        Err(ServiceError::new(Code::NotInRegion, detail))
    }

    /// Returns the names of the parts of a placement, or of all other data.
    pub(crate) fn backup_parts(
        &self,
        caller: &Caller,
        placement: Option<PlacementName>,
    ) -> Result<BackupParts, ServiceError> {
        check_reads_all(caller)?;
        self.check_ready()?;
        self.check_inside(placement)?;
        let strong = self.check_strong_enabled();
        let has_strong = strong.is_ok() && self.node.membership().has_store();
        strong.or_else(|error| if error.problem.code == Code::NotAvailable { Ok(()) } else { Err(error) })?;
        let mut list = BackupParts::default();
        let parts = self.parts_of(placement).filter(|part| has_strong || !matches!(part, BackupPart::Strong));
        list.parts = parts.map(BackupPart::name).collect();
        list.cluster = self.peers.cluster().to_string();
        if let Some(Lineage { founded_ms, founder, .. }) = self.node.membership().map().map(|map| map.lineage)
        {
            list.founding = format!("{founded_ms}-{:x}", founder.0);
        }
        Ok(list)
    }

    /// Shows in the metrics that backups are made `every` so often, and the age of the newest.
    pub(crate) fn note_backup(
        &self,
        caller: &Caller,
        place: &str,
        every: Duration,
        age: Option<Duration>,
    ) -> Result<(), ServiceError> {
        check_reads_all(caller)?;
        let made_s = (clock::wall_ms() / 1_000).saturating_sub(age.unwrap_or_default().as_secs());
        let due_s = made_s.saturating_add(every.as_secs().saturating_mul(2));
        self.metrics.backups.set(place, age.map_or(0, |_| made_s), due_s);
        Ok(())
    }

    /// Returns the part with a name.
    pub(crate) fn backup_part(&self, name: &str) -> Option<BackupPart> {
        let placements = self.node.membership().placements().into_iter().map(Some);
        [None]
            .into_iter()
            .chain(placements)
            .flat_map(|placement| self.parts_of(placement))
            .find(|part| part.name() == name)
    }

    fn parts_of(&self, placement: Option<PlacementName>) -> impl Iterator<Item = BackupPart> {
        [BackupPart::Tokens, BackupPart::Policies(placement), BackupPart::Strong]
            .into_iter()
            .filter(move |part| placement.is_none() || matches!(part, BackupPart::Policies(_)))
            .chain(self.shards.shards_in(placement).map(BackupPart::Shard))
    }

    /// Returns the lines of a part. They have every write that a read at the level would see.
    /// With `wants_vector`, a [`PartVector`] stands before them if the holder has sent one. With
    /// `since`, a shard and the strong keys may have only their changes.
    pub(crate) async fn backup(
        &self,
        caller: &Caller,
        options: CallOptions,
        part: BackupPart,
        wants_vector: bool,
        since: Option<PartPosition>,
    ) -> Result<Feed, ServiceError> {
        check_reads_all(caller)?;
        if since.is_some() && !self.node.membership().version().has_format(11) {
            return Err(Refusal::NotSwitched("an incremental backup").into());
        }
        let system_vector =
            || PartVector::of(self.node.published().replicas.vector(self.shards.system())).line();
        let feed = match part {
            BackupPart::Shard(shard) => {
                self.check_inside(shard.placement())?;
                self.backup_shard(caller, options, shard, since).await?
            }
            BackupPart::Strong => self.backup_strong(options, since).await?,
            BackupPart::Policies(placement) => {
                self.fetch_system_shard(&options).await?;
                let vector = system_vector();
                after_line(vector, self.backup_policies(placement)?)
            }
            BackupPart::Tokens => {
                self.fetch_system_shard(&options).await?;
                let vector = system_vector();
                let mut tokens = self.access.stored(caller)?.into_iter();
                let feed = produce(self, move |lines| {
                    let _gone = tokens
                        .try_for_each(|it| lines.line(&ExportLine { token: Some(it), ..Default::default() }));
                    Ok(())
                })?;
                after_line(vector, feed)
            }
        };
        // Commands of earlier releases refuse a line that they do not know.
        let feed = if wants_vector { feed } else { feed.map(without_vector).boxed() };
        // Parts have a limit of their own, so watchers cannot keep a backup from being made.
        Ok(while_allowed(feed, self.access.clone(), caller.clone(), ()))
    }

    pub(in crate::service) async fn backup_shard(
        &self,
        caller: &Caller,
        options: CallOptions,
        shard: ShardId,
        since: Option<PartPosition>,
    ) -> Result<Feed, ServiceError> {
        if shard >= self.shards.system() && shard.placement().is_none() {
            return Err(ServiceError::not_served());
        }
        if let Route::Forward(nodes) = self.route(caller, &options, &ShardCall(shard)).await? {
            let call = since.map_or(PeerCall::BackupShard(shard), |it| PeerCall::ShardChanges(shard, it.0));
            return self.forward_part(&options, nodes, call).await;
        }
        levels::before_read(self, shard, true, &options.consistency).await?;
        let (published, now) = (self.node.published(), self.node.cluster_time());
        // A node deletes its copy only after it has stopped serving it.
        if !self.serves(shard) {
            return Err(ServiceError::not_served());
        }
        let takes_vector = !matches!(caller, Caller::Peer)
            || since.is_some()
            || self.node.membership().version().has_format(11);
        let (node, reader) = (self.node.clone(), PartReader { since, takes_vector });
        produce(self, move |lines| {
            // The snapshot is the earlier one. This reports a damaged row to the node.
            let read = node.read_published(|_| {
                let has_databases = published.has_databases()?;
                Ok(published.with_feed(now, shard, |source| reader.shard(source, has_databases, lines))??)
            });
            read.map_err(local::failed)
        })
    }

    async fn backup_strong(
        &self,
        options: CallOptions,
        since: Option<PartPosition>,
    ) -> Result<Feed, ServiceError> {
        self.check_strong_enabled()?;
        let mut current = 0;
        if options.consistency.level.is_some() {
            let asking = StrongOptions { timeout: options.consistency.timeout, ..StrongOptions::default() };
            let answer =
                self.ask_leader(&Caller::Peer, asking, StrongRequest::Transaction(Vec::new())).await?;
            answer.result?;
            current = answer.revision.expect("a majority has confirmed the reply");
        }
        match self.backup_copy(&options, current, since.clone()).await {
            Err(error) if error.problem.status >= 500 && !self.data_nodes().is_empty() => {
                let nodes = Candidates::of_read(self.data_nodes());
                let call = since
                    .map_or(PeerCall::BackupStrong(current), |it| PeerCall::StrongChanges(current, it.0));
                self.forward_part(&options, nodes, call).await
            }
            feed => feed,
        }
    }

    /// Returns the lines of this node's copy of the strong keys, as soon as it has a revision.
    pub(in crate::service) async fn backup_copy(
        &self,
        options: &CallOptions,
        current: Revision,
        since: Option<PartPosition>,
    ) -> Result<Feed, ServiceError> {
        let deadline = Instant::now() + options.consistency.timeout;
        let published = loop {
            let published = self.node.published();
            match self.read_copy(&published, |copy| Ok(copy.revision()))? {
                revision if revision >= current => break published,
                _ if Instant::now() < deadline => sleep(CHECK_INTERVAL).await,
                _ => return Err(still_fetching("the strong keys")),
            }
        };
        let takes_vector = since.is_some() || self.node.membership().version().has_format(11);
        let (service, reader) = (self.clone(), PartReader { since, takes_vector });
        produce(self, move |lines| service.read_copy(&published, |copy| reader.strong(copy, lines)))
    }

    fn backup_policies(&self, placement: Option<PlacementName>) -> Result<Feed, ServiceError> {
        let (node, shards) = (self.node.clone(), [self.shards.system()].into());
        produce(self, move |lines| {
            let mut query = Query { values: true, limit: 1_000, ..Query::default() };
            let mut flow = ControlFlow::Continue(());
            let read = node.read_published(|published| {
                if placement.is_none() && published.has_databases()? {
                    flow = lines.line(&ExportLine { redis: true, ..ExportLine::default() });
                }
                loop {
                    let mut take = |entry| {
                        if let Entry::Key(ListedKey { key, value: ListedValue::Value(value), .. }) = entry
                            && Bucket::new(&String::from_utf8_lossy(key.as_bytes()))
                                .ok()
                                .and_then(|it| it.placement())
                                == placement
                        {
                            flow = lines.policy(&key, &Policy::of(&value));
                        }
                        flow
                    };
                    query.after = published.list(
                        node.cluster_time(),
                        &Bucket::policies(),
                        &query,
                        Some(&shards),
                        &mut take,
                    )?;
                    if query.after.is_none() || flow.is_break() {
                        return Ok(());
                    }
                }
            });
            read.map_err(local::failed)
        })
    }

    /// Waits until this node has the policies and tokens that the connected members have. Gateways
    /// hold them too, and may be away for good. So a level asks for no more than that.
    pub(in crate::service) async fn fetch_system_shard(
        &self,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        self.check_ready()?;
        if self.node.membership().is_removed(self.peers.own()) {
            return Err(ServiceError::new(
                Code::NotReady,
                "this node was removed from the cluster: use another node",
            ));
        }
        let (system, consistency) = (self.shards.system(), &options.consistency);
        let fetch = |node| async move {
            let replicas = self.peers.vectors(node, consistency.timeout).await;
            let wanted = replicas.ok().and_then(|replicas| Some(replicas.get(system)?.vector.clone()));
            let wanted = wanted.ok_or_else(|| still_fetching("policies and tokens"))?;
            let waited = levels::wait(self, system, Condition::Arrived(wanted), consistency).await?;
            if waited.copies >= waited.wanted { Ok(()) } else { Err(still_fetching("policies and tokens")) }
        };
        let connected =
            self.peers.view().into_iter().filter(|it| matches!(it.status, PeerStatus::Connected { .. }));
        let is_asked =
            |node: &NodeId| consistency.level.is_some() && !self.node.membership().is_removed(*node);
        let asked = connected.map(|peer| peer.member.node()).filter(is_asked);
        try_join_all(asked.map(fetch)).await.map(drop)
    }

    async fn forward_part(
        &self,
        options: &CallOptions,
        nodes: Candidates,
        call: PeerCall,
    ) -> Result<Feed, ServiceError> {
        let frame = call_frame(options, &call);
        self.forward(options, nodes, &|attempt| attempt.watch(&frame).boxed(), |_| true).await.result
    }
}

/// Returns a feed that begins with a line in an event of its own.
fn after_line(line: Vec<u8>, feed: Feed) -> Feed {
    stream::iter([FeedEvent::Lines(line)]).chain(feed).boxed()
}

fn without_vector(mut event: FeedEvent) -> FeedEvent {
    if let FeedEvent::Lines(lines) = &mut event
        && PartVector::begins(lines)
        && let Some(end) = lines.iter().position(|byte| *byte == b'\n')
    {
        lines.drain(..=end);
    }
    event
}

fn still_fetching(what: &str) -> ServiceError {
    ServiceError::new(
        Code::NotReady,
        format!("this node is still fetching {what}: try again, or use another node"),
    )
}
