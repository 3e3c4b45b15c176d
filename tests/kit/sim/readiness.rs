//! The readiness of a node that has started, checked against the true state of its peers.
//!
//! When a data node becomes ready, it has everything that a peer had at its start, if that peer has
//! answered it all the time: its writes, and a copy of the strong keys. At the end of a run, every
//! node is ready.

use super::Simulation;
use super::health::copy_of;
use super::machine::node_id;
use meridian_core::base::id::{OriginId, ShardId};
use meridian_core::causal::version_vector::VersionVector;
use meridian_core::cluster::coordinator::Lineage;
use meridian_core::node::Lack;
use meridian_core::replica::{Replica, ReplicaStatus};
use std::collections::BTreeMap;

/// The state that a node must have of each peer when it becomes ready.
#[derive(Default)]
pub(super) struct Debts {
    peers: BTreeMap<usize, PeerState>,
    /// False until the node knows of peers. One with an empty disk is ready until then.
    has_waited: bool,
}

/// The durable state of a peer at the start of a node.
struct PeerState {
    lineage: Lineage,
    has_strong_keys: bool,
    /// The author and the version vector of each replica that both nodes serve.
    replicas: BTreeMap<ShardId, (OriginId, VersionVector)>,
}

impl Simulation {
    /// Records what the peers of a data node have when it starts.
    pub(super) fn debts_at_start(&self, at: usize) -> Debts {
        let state = |peer: usize| {
            let machine = &self.machines[peer];
            let replica = |shard: ShardId| {
                Some((shard, (copy_of(machine, shard)?.0, machine.durable[shard].shown().clone())))
            };
            PeerState {
                lineage: machine.map().lineage,
                has_strong_keys: machine.node.strong_state().revision > Some(0),
                replicas: self.plan.ranges.shards().filter_map(replica).collect(),
            }
        };
        let data_nodes = 0..self.plan.data_nodes();
        let peers = data_nodes.clone().filter(|peer| data_nodes.contains(&at) && *peer != at);
        let peers = peers.filter(|peer| self.machines[*peer].is_up).map(|peer| (peer, state(peer))).collect();
        Debts { peers, has_waited: false }
    }

    /// Forgets what a node could not fetch, and checks the rest when the node has become ready.
    pub(super) fn check_readiness(&mut self, at: usize) -> Result<(), String> {
        let has_ticked_full = std::mem::take(&mut self.machines[at].has_ticked_full);
        let machine = &self.machines[at];
        let Debts { peers: debts, has_waited } = &mut self.startups[at].debts;
        *has_waited |= machine.node.lack().is_some();
        // A peer may report a damaged copy while the node still waits for others.
        for (peer, state) in debts.iter_mut() {
            state.has_strong_keys &= self.machines[*peer].node.strong_state().revision.is_some();
        }
        let has_begun = *has_waited && machine.node.lack() != Some(Lack::Peers);
        if debts.is_empty() || self.options.only_history || !has_begun {
            return Ok(());
        }
        let (freshness, now_ms) = (machine.node.freshness(), machine.clock.now(self.now_us).mono_ms);
        debts.retain(|peer, state| {
            let theirs = &self.machines[*peer];
            state.replicas.retain(|shard, (author, _)| {
                let is_kept = copy_of(theirs, *shard).is_some_and(|(now, _)| now == *author);
                let holds =
                    machine.node.holders(*shard).is_some_and(|holders| holders.contains(&node_id(*peer)));
                // A shard that has moved away is served only for the requests under way.
                let is_own = machine.node.holds(*shard) && machine.node.serves(*shard);
                let status = machine.node.replica(*shard).map(Replica::status);
                let is_installing = matches!(status, Some(ReplicaStatus::Installing { had: None, .. }));
                is_kept && holds && is_own && (is_installing || copy_of(machine, *shard).is_some())
            });
            let is_same =
                [machine, theirs].iter().all(|it| it.map().lineage == state.lineage && it.node.is_member());
            let is_connected = self.connected.contains(&(at.min(*peer), at.max(*peer)));
            is_same
                && is_connected
                && freshness.is_reachable(node_id(*peer), now_ms)
                && !machine.is_nearly_full()
                && !has_ticked_full
        });
        if machine.node.lack().is_some() {
            return Ok(());
        }
        for (peer, state) in std::mem::take(debts) {
            self.figures.readied += 1;
            let lacks =
                |what: String| Err(format!("n{} is ready without {what}, which n{} has", at + 1, peer + 1));
            let strong = machine.node.strong_state();
            if state.has_strong_keys
                && strong.revision.is_none()
                && !strong.is_damaged
                && machine.node.standing().is_some_and(|it| it.is_admitted)
            {
                return lacks("the strong keys".into());
            }
            for (shard, (_, had)) in state.replicas {
                let Some((_, own)) = copy_of(machine, shard) else {
                    return lacks(format!("{shard:?} in service"));
                };
                if let Some(dot) = had.iter().find(|dot| !own.covers(*dot)) {
                    return lacks(format!("{dot:?} of {shard:?}"));
                }
            }
        }
        Ok(())
    }
}
