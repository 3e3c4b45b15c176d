//! The state of one key on every replica.

use super::survey::{MEMBER_TIME_MAX, ask_members};
use crate::auth::{Caller, Right};
use crate::peers::{PeerStatus, PeerView, Peers};
use crate::service::error::ServiceError;
use crate::service::state::Service;
use meridian_api::cluster::Role;
use meridian_core::base::name::{Bucket, Key};
use meridian_core::query::inspect::{Inspection, agree};
use std::collections::BTreeMap;

/// The answers of the data nodes that hold a key.
pub(crate) struct KeyInspection {
    /// The state on each node, by its name.
    pub(crate) found: BTreeMap<String, Inspection>,
    /// The names of the nodes that did not answer.
    pub(crate) unreachable: Vec<String>,
    /// True if all have the same content; `None` if only a part of it was compared.
    pub(crate) agree: Option<bool>,
}

impl Service {
    /// Asks every node that holds a key for its state, and compares the answers.
    pub(crate) async fn inspect(
        &self,
        caller: &Caller,
        bucket: &Bucket,
        key: &Key,
    ) -> Result<KeyInspection, ServiceError> {
        caller.may(Right::Read(bucket, key.as_bytes()))?;
        let shard = self.shard_of(bucket, key);
        let membership = self.node.membership();
        bucket.placement().map(|name| self.check_placement(name)).transpose()?;
        let mut holders = self.peers.view();
        holders.retain(|PeerView { member, .. }| {
            let node = member.node();
            member.role == Role::Data && !membership.is_removed(node) && membership.serves(node, shard)
        });
        let own = holders.iter().find(|view| matches!(view.status, PeerStatus::Own));
        let mut found: BTreeMap<String, Inspection> =
            own.map(|view| (view.member.name.clone(), self.node.inspect(bucket, key))).into_iter().collect();
        let mut unreachable = Vec::new();
        let inspect = |peers: Peers, node| {
            let (bucket, key) = (bucket.clone(), key.clone());
            async move { peers.inspect(node, &bucket, &key, MEMBER_TIME_MAX).await }
        };
        for (member, answer) in ask_members(self, &holders, inspect).await {
            match answer {
                Ok(inspection) => drop(found.insert(member.name, inspection)),
                Err(why) => {
                    tracing::debug!("cannot inspect a key on {}: {why}", member.name);
                    unreachable.push(member.name);
                }
            }
        }
        unreachable.sort();
        // An empty node does not know all members yet.
        let is_complete = unreachable.is_empty() && !self.peers.is_filling();
        let agree = if is_complete { agree(&found.values().collect::<Vec<_>>()) } else { Some(false) };
        Ok(KeyInspection { found, unreachable, agree })
    }
}
