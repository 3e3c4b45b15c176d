//! The comparison of all members' replicas.

use super::survey::{MEMBER_TIME_MAX, ask_members};
use crate::auth::{Caller, Right};
use crate::node::published::ReplicaSummary;
use crate::peers::{Member as PeerMember, PeerStatus, Vectors};
use crate::service::error::ServiceError;
use crate::service::state::Service;
use meridian_api::cluster::{Convergence, Replica, Shard};
use meridian_core::base::id::ShardId;
use meridian_core::base::name::ShardCount;
use meridian_core::cluster::coordinator::ClusterMap;
use std::collections::BTreeMap;

impl Service {
    /// Asks every member for the state of its replicas, and compares them. Returns the shards that
    /// differ, or `all` of them.
    pub(crate) async fn convergence(&self, caller: &Caller, all: bool) -> Result<Convergence, ServiceError> {
        caller.may(Right::Monitor)?;
        let mut members = self.peers.view();
        members.retain(|view| !self.node.membership().is_removed(view.member.node()));
        let asked =
            ask_members(
                self,
                &members,
                |peers, node| async move { peers.vectors(node, MEMBER_TIME_MAX).await },
            );
        let mut replicas = BTreeMap::new();
        let mut unreachable = Vec::new();
        for (member, vectors) in asked.await {
            match vectors {
                Ok(vectors) => drop(replicas.insert(member.name.clone(), (member, vectors))),
                Err(_) => unreachable.push(member.name),
            }
        }
        unreachable.sort();
        let published = self.node.published();
        let own: Vectors = published.replicas.summaries().map(|own| (*own).clone());
        let count = published.replicas.count();
        if let Some(view) = members.iter().find(|view| matches!(view.status, PeerStatus::Own)) {
            replicas.insert(view.member.name.clone(), (view.member.clone(), own));
        }
        let map = self.node.membership().map();
        let compare = |shard| compare(shard, count, map.as_deref(), &replicas);
        let shards: Vec<Shard> = published.replicas.ranges().shards().map(compare).collect();
        // An empty node does not know all members yet.
        let is_complete = unreachable.is_empty() && !self.peers.is_filling();
        let converged = is_complete && shards.iter().all(|shard| shard.converged);
        let shards = shards.into_iter().filter(|shard| all || !shard.converged).collect();
        Ok(Convergence { converged, asked: members.len(), unreachable, shards })
    }
}

/// Compares the replicas of a shard, of the members that hold it. They have converged if all are in
/// service, and have equal version vectors and equal roots, and no former holder has anything else.
fn compare(
    shard: ShardId,
    count: ShardCount,
    map: Option<&ClusterMap>,
    replicas: &BTreeMap<String, (PeerMember, Vectors)>,
) -> Shard {
    let holds = |member: &PeerMember| match map.and_then(|map| map.holders(shard)) {
        Some(holders) => holders.nodes.contains(&member.node()),
        None => member.core_role().holds(shard, count),
    };
    let (holders, others): (Vec<_>, Vec<_>) = replicas.iter().partition(|(_, (member, _))| holds(member));
    let found: Vec<(&String, &ReplicaSummary)> =
        holders.into_iter().filter_map(|(name, (_, replicas))| Some((name, replicas.get(shard)?))).collect();
    let mut others = others.into_iter().filter_map(|(_, (_, replicas))| replicas.get(shard));
    let is_equal = found.windows(2).all(|two| two[0].1 == two[1].1)
        && others.all(|other| found.first().is_none_or(|(_, holder)| holder.vector.includes(&other.vector)));
    let is_known = found.iter().all(|(_, status)| status.in_service && status.root.is_some());
    let replicas = found.into_iter().map(|(name, status)| Replica {
        node: name.clone(),
        vv: status.vector.iter().map(|dot| (dot.origin.to_string(), dot.seq)).collect(),
        root: status.root.map(|root| format!("{root:032x}")),
        quarantined: !status.in_service,
    });
    Shard { shard: shard.0.into(), converged: is_equal && is_known, replicas: replicas.collect() }
}
