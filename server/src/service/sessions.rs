//! Sessions: a client that sends back the token of its last answer reads at every node what it has
//! read and written before, or something newer. Its writes come after what it has read.
//!
//! A token names the newest deltas that the client has seen. A node that lacks some of them fetches
//! them before it handles the request.

use super::error::ServiceError;
use super::levels;
use super::reply::Served;
use super::request::{CallOptions, Consistency, ShardSet};
use super::state::Service;
use crate::node::published::{Published, SessionToken};
use futures_util::future::join_all;
use meridian_api::error::Code;
use meridian_api::session::{DeltaName, Session};
use meridian_core::base::id::{Dot, OriginId, ShardId};
use meridian_core::causal::version_vector::VersionVector;
use meridian_core::node::{Condition, Level};
use std::sync::Arc;
use std::time::Instant;

/// Refuses a session of another cluster.
pub(super) fn check(service: &Service, options: &CallOptions) -> Result<(), ServiceError> {
    if options.session.as_ref().is_some_and(|session| session.cluster() != cluster(service)) {
        let detail = "the session belongs to another cluster: begin a new one";
        return Err(ServiceError::new(Code::SessionLost, detail));
    }
    Ok(())
}

/// Returns the first bytes of the cluster's id.
fn cluster(service: &Service) -> [u8; 4] {
    let [a, b, c, d, ..] = *service.peers.cluster().as_bytes();
    [a, b, c, d]
}

/// Waits until this node has what the session has seen of a shard. Returns the level of the
/// call, with the time that is left.
///
/// # Errors
/// 503 if that takes too long, and 409 if no node has it any more.
pub(super) async fn catch_up(
    service: &Service,
    options: &CallOptions,
    shard: ShardId,
) -> Result<Consistency, ServiceError> {
    let mut consistency = options.consistency;
    if let Some(until) = options.session.as_ref().and_then(|session| lacking(service, session, shard)) {
        let began = Instant::now();
        arrive(service, shard, until, &consistency).await?;
        consistency.timeout = consistency.timeout.saturating_sub(began.elapsed());
    }
    Ok(consistency)
}

/// Like [`catch_up`], for several shards.
pub(super) async fn catch_up_all(
    service: &Service,
    session: &Session,
    shards: &ShardSet,
    consistency: &Consistency,
) -> Result<(), ServiceError> {
    let lacking = shards.iter().filter_map(|shard| Some((*shard, lacking(service, session, *shard)?)));
    let arrive = |(shard, until)| arrive(service, shard, until, consistency);
    join_all(lacking.map(arrive)).await.into_iter().collect()
}

/// Returns what this node waits for if it lacks something that the session has seen of a shard.
fn lacking(service: &Service, session: &Session, shard: ShardId) -> Option<Condition> {
    // A long token leaves some shards out.
    let Some(seen) = session.seen(shard.0) else { return Some(Condition::Newest(Level::All)) };
    let seen: VersionVector = seen.iter().map(|delta| Dot::new(OriginId(delta.origin), delta.seq)).collect();
    let has_all = service.node.published().replicas.vector(shard).includes(&seen);
    (!has_all).then_some(Condition::Arrived(seen))
}

async fn arrive(
    service: &Service,
    shard: ShardId,
    until: Condition,
    consistency: &Consistency,
) -> Result<(), ServiceError> {
    let waited = levels::wait(service, shard, until, consistency).await?;
    if waited.copies >= waited.wanted {
        return Ok(());
    }
    if waited.is_lost {
        let detail = "no node has everything that this session has seen, because a disk was lost: begin a new \
                      session";
        return Err(ServiceError::new(Code::SessionLost, detail));
    }
    let detail = "this node does not have everything yet that this session has seen: use another node, or try again \
                  later";
    Err(ServiceError::new(Code::SessionAhead, detail))
}

/// Returns the session after a call. It includes everything that this node has of the shard.
pub(super) fn after(service: &Service, session: Option<Session>, shard: ShardId) -> Arc<SessionToken> {
    service.node.with_published(|published| {
        let token = |mut session: Session| {
            see(service, &mut session, published, shard);
            SessionToken::shared(session)
        };
        match session {
            Some(session) => token(session),
            None => published
                .replicas
                .first_token(shard)
                .get_or_init(|| token(Session::new(cluster(service))))
                .clone(),
        }
    })
}

/// Like [`after`], for a reply that shows several shards.
pub(super) fn after_all(service: &Service, session: Option<Session>, shards: &ShardSet) -> Arc<SessionToken> {
    let published = service.node.published();
    let mut session = session.unwrap_or_else(|| Session::new(cluster(service)));
    shards.iter().for_each(|shard| see(service, &mut session, &published, *shard));
    SessionToken::shared(session)
}

/// Returns the session after a call that several nodes have answered.
pub(super) fn merged<K, T>(
    service: &Service,
    options: &CallOptions,
    parts: &[(K, Served<T>)],
) -> Arc<SessionToken> {
    let sent = options.session.clone().unwrap_or_else(|| Session::new(cluster(service)));
    let mut merged = sent.clone();
    for token in parts.iter().filter_map(|(_, part)| part.session.as_ref()) {
        merged.update(&sent, &token.session);
    }
    SessionToken::shared(merged)
}

/// Notes that the session has seen everything that this node has of a shard.
fn see(service: &Service, session: &mut Session, published: &Published, shard: ShardId) {
    // A node that does not serve the shard, or does so no more, may lack what the session saw
    // before.
    let before = (!service.serves(shard)).then(|| session.clone());
    let dots = published.replicas.frontier(shard).dots().iter();
    session.set(shard.0, dots.map(|dot| DeltaName { origin: dot.origin.0, seq: dot.seq }));
    before.iter().for_each(|before| session.merge(before));
}
