//! Consistency levels: how many nodes must have a write before it is answered, and how new a read
//! must be.
//!
//! A write is applied here first, and then waits until enough nodes have it. A read waits until
//! this node has what enough nodes have, and then reads its own copy. So no other part of the API
//! knows of levels.

use super::error::ServiceError;
use super::reply::Reached;
use super::request::{Consistency, ShardSet};
use super::state::Service;
use crate::node::clock;
use meridian_api::error::Code;
use meridian_core::base::id::ShardId;
use meridian_core::cluster::coordinator::{ClusterMap, Role};
use meridian_core::node::{Condition, Level, Wait, Waited};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

/// Time after which a sync of the disk is taken to hang.
const DISK_TIME_MAX: Duration = Duration::from_secs(5);

// -- reads ----------------------------------------------------------------------------------------

/// Returns the maximum age of a listing of some shards, in milliseconds; `None` if it is unknown.
pub(super) fn staleness_ms(service: &Service, shards: &ShardSet) -> Option<u64> {
    let (membership, now_ms) = (service.node.membership(), clock::mono_ms());
    let mut ages = shards.iter().map(|shard| membership.staleness_ms(*shard, now_ms));
    ages.try_fold(0, |oldest_ms, ms| Some(ms?.max(oldest_ms)))
}

/// Waits until this node can answer a read of a shard with the level and the age that it asks for.
/// Returns the level, and the maximum age in milliseconds. A read that `has_queues` also waits for
/// the open round of the shard's queue databases.
///
/// # Errors
/// 503 if that is not reached in time.
pub(super) async fn before_read(
    service: &Service,
    shard: ShardId,
    has_queues: bool,
    consistency: &Consistency,
) -> Result<(Reached, Option<u64>), ServiceError> {
    // The age is taken before the snapshot, which may only be newer.
    let now_ms = clock::mono_ms();
    let staleness_ms = service.node.membership().staleness_ms(shard, now_ms);
    let is_new_enough = match consistency.staleness_max {
        Some(max) => staleness_ms.is_some_and(|ms| u128::from(ms) <= max.as_millis()),
        None => true,
    };
    let level = if is_new_enough { consistency.level } else { Some(Level::All) };
    let Some(level) = level else { return Ok((Reached::Local, staleness_ms)) };
    let refused = |unreached| {
        if is_new_enough {
            return unreached;
        }
        let detail = "not all nodes have answered, so newer writes may exist: read without `max_staleness`, or try \
                      again later";
        ServiceError::new(Code::TooStale, detail)
    };
    if let Some(waited) = unreachable(service, shard, level) {
        return Err(refused(unreached(level, waited)));
    }
    let until = if has_queues { Condition::Committed(level) } else { Condition::Newest(level) };
    let waited = wait(service, shard, until, consistency).await?;
    if waited.copies < waited.wanted {
        return Err(refused(unanswered(level, waited)));
    }
    // All nodes have answered after `now_ms`.
    let since_ms = clock::mono_ms().saturating_sub(now_ms);
    let staleness_ms = if level == Level::All { Some(0) } else { staleness_ms }.map(|ms| ms + since_ms);
    Ok((Reached::Level { level, acks: waited.copies }, staleness_ms))
}

// -- writes ---------------------------------------------------------------------------------------

/// Refuses a write whose level cannot be reached, before it is applied.
///
/// # Errors
/// 503.
pub(super) fn check_reachable(
    service: &Service,
    shard: ShardId,
    consistency: &Consistency,
) -> Result<(), ServiceError> {
    let Some(level) = consistency.level else { return Ok(()) };
    unreachable(service, shard, level).map_or(Ok(()), |waited| Err(unreached(level, waited)))
}

/// Returns the value of [`reachable`] if there are too few nodes. A node that has just started
/// expects to reach its own region in a moment.
fn unreachable(service: &Service, shard: ShardId, level: Level) -> Option<Waited> {
    let waited = reachable(service, shard, level);
    let is_connecting = level == Level::RegionQuorum && service.state.has_just_started();
    (waited.copies < waited.wanted && !is_connecting).then_some(waited)
}

/// Returns the number of nodes that can be reached, and the number that a level needs.
fn reachable(service: &Service, shard: ShardId, level: Level) -> Waited {
    service.node.membership().reachable(
        service.peers.own(),
        &service.state.region,
        shard,
        level,
        clock::mono_ms(),
    )
}

/// Waits until enough nodes have a write that was applied here. If that takes too long, the write
/// is unconfirmed: it is on this node's disk, and the others will get it.
pub(super) async fn after_write(service: &Service, shard: ShardId, consistency: &Consistency) -> Reached {
    let Some(level) = consistency.level else { return Reached::Local };
    // It covers the write, and all that the write has seen.
    let vector = service.node.published().replicas.vector(shard).clone();
    match wait(service, shard, Condition::Copied(vector, level), consistency).await {
        Ok(waited) if waited.copies >= waited.wanted => Reached::Level { level, acks: waited.copies },
        // Without an answer, only this node is known to have the write.
        waited => {
            let (acks, wanted) = waited.map_or((1, 0), |waited| (waited.copies, waited.wanted));
            Reached::Unconfirmed { acks, wanted: wanted.max(reachable(service, shard, level).wanted) }
        }
    }
}

/// Like [`after_write`], for a write whose wait has begun with it. The time that the own disk has
/// taken does not count, so a second wait may follow.
pub(super) async fn after_copied_write(
    service: &Service,
    shard: ShardId,
    consistency: &Consistency,
    waited: oneshot::Receiver<Waited>,
) -> Reached {
    let Some(level) = consistency.level else { return Reached::Local };
    let began = Instant::now();
    let Ok(Ok(waited)) = timeout(consistency.timeout + DISK_TIME_MAX, waited).await else {
        return Reached::Unconfirmed { acks: 1, wanted: reachable(service, shard, level).wanted };
    };
    if waited.copies >= waited.wanted {
        return Reached::Level { level, acks: waited.copies };
    }
    let rest = Consistency { timeout: consistency.timeout.saturating_sub(began.elapsed()), ..*consistency };
    if rest.timeout.is_zero() {
        return Reached::Unconfirmed { acks: waited.copies.max(1), wanted: waited.wanted };
    }
    match after_write(service, shard, &rest).await {
        Reached::Unconfirmed { acks, wanted } => {
            Reached::Unconfirmed { acks: acks.max(waited.copies), wanted }
        }
        reached => reached,
    }
}

/// Waits for other nodes.
///
/// # Errors
/// 503 if the node stops, or its disk hangs.
pub(super) async fn wait(
    service: &Service,
    shard: ShardId,
    until: Condition,
    consistency: &Consistency,
) -> Result<Waited, ServiceError> {
    let wait = Wait { shard, until, deadline_ms: clock::mono_ms() + consistency.timeout.as_millis() as u64 };
    let refused =
        || ServiceError::new(Code::NotReady, "the node is stopping, or its disk hangs: use another node");
    // The node answers in time, unless its disk hangs.
    let waited = timeout(consistency.timeout + DISK_TIME_MAX, Box::pin(service.node.wait(wait))).await;
    waited.ok().flatten().ok_or_else(refused)
}

/// Refuses a call at `region_quorum` for shards that no member in this node's region holds.
///
/// # Errors
/// 409.
pub(super) fn check_region(
    service: &Service,
    mut shards: impl Iterator<Item = ShardId>,
) -> Result<(), ServiceError> {
    let region = &service.state.region;
    // A gateway that has not met its cluster knows no data node.
    let has_data = |map: &Arc<ClusterMap>| map.members.values().any(|member| member.role == Role::Data);
    let map = service.node.membership().map().filter(has_data).ok_or_else(ServiceError::no_data_node)?;
    let in_region = || map.members.keys().filter(|node| map.is_in_region(**node, region));
    if shards.all(|shard| in_region().any(|node| map.serves(*node, shard, service.shards))) {
        return Ok(());
    }
    // A node that still fills may not be in the map yet.
    service.check_filled()?;
    let detail = format!(
        "the level `region_quorum` needs a holder in the region `{region}`, and the data has none there: use a \
         node of another region or another level, or place a copy in this region"
    );
    Err(ServiceError::new(Code::NotInRegion, detail))
}

fn unanswered(level: Level, Waited { copies, wanted, .. }: Waited) -> ServiceError {
    let level = level.as_str();
    let detail = format!(
        "the level `{level}` needs {wanted} nodes, and {copies} have answered in time with a complete copy (a new \
         or full disk must first catch up): try again later, use another node, or use the level `local`"
    );
    ServiceError::new(Code::LevelUnreachable, detail)
}

fn unreached(level: Level, Waited { copies, wanted, .. }: Waited) -> ServiceError {
    let level = level.as_str();
    let detail = format!(
        "the level `{level}` needs {wanted} nodes, and {copies} can be reached: try again later, use a node that \
         reaches more of them, or use the level `local`"
    );
    ServiceError::new(Code::LevelUnreachable, detail)
}
