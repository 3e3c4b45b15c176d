//! The log line about another cluster that does not become one with this cluster.

use crate::service::Service;
use meridian_core::cluster::coordinator::ClusterError;

/// Logs an error once after such a cluster has appeared.
pub(super) fn check(Service { node, peers, .. }: &Service) {
    let (membership, rivals) = (node.membership(), node.membership().rivals());
    if !membership.has_new_rivals() || rivals.is_empty() {
        return;
    }
    let map = membership.map();
    let is_member = |node| map.as_ref().is_some_and(|map| map.members.contains_key(&node));
    let own = peers.names(|view| is_member(view.member.node()));
    let other = peers.names(|view| rivals.contains(&view.member.node()));
    match membership.standing().disputed {
        Some(name) => {
            tracing::error!(
                "there are two clusters: ({own}) and ({other}): {}",
                ClusterError::Disputed(name)
            );
        }
        None => tracing::error!(
            "there are two clusters: ({own}) and ({other}). Members of both were removed, so they do not become \
             one by themselves. Run `meridian cluster recover` on a node of the one whose members \
             shall stay, with --accept-strong-loss if either has strong keys"
        ),
    }
}
