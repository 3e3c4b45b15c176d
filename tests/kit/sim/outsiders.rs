//! The exception that core's `types::expiry` has for counters: a node that is no member, and is
//! away beyond the expiry grace, loses its increments of counters that were reset meanwhile.

use super::Simulation;
use super::damage::Cause;
use super::machine::node_id;
use crate::history::{Asked, End, Fact, Op};
use std::collections::BTreeMap;

/// The absences of data nodes, as each of the others sees them.
#[derive(Default)]
pub(super) struct Outsiders {
    /// For a node and a peer: when they were last connected, and when the peer was last that or a
    /// member.
    seen_us: BTreeMap<(usize, usize), (u64, u64)>,
    /// The ends of the absences that have outlasted the grace, by the absent node and their start.
    absences_us: BTreeMap<(usize, u64), u64>,
}

impl Outsiders {
    /// True if an absence of a node has outlasted the grace.
    pub(super) fn is_given_up(&self, node: usize) -> bool {
        self.absences_us.keys().any(|(absent, _)| *absent == node)
    }
}

impl Simulation {
    /// Takes note of the peers for which a data node no longer waits.
    pub(super) fn follow_outsiders(&mut self, at: usize) {
        let (data_nodes, now_us) = (self.plan.data_nodes(), self.now_us);
        for peer in (0..data_nodes).filter(|peer| *peer != at && at < data_nodes) {
            let is_connected = self.is_connected(at, peer);
            let (connected_us, known_us) = self.outsiders.seen_us.entry((at, peer)).or_default();
            if is_connected {
                (*connected_us, *known_us) = (now_us, now_us);
            } else if self.machines[at].map().members.contains_key(&node_id(peer)) {
                *known_us = now_us;
            } else if (now_us - *known_us) / 1_000 >= self.plan.config.expiry_grace_ms {
                self.outsiders.absences_us.insert((peer, *connected_us), now_us);
            }
        }
    }

    /// Excuses the increments of such an absence, if another node has reset their key in it.
    pub(super) fn excuse_late_increments(&mut self) {
        for (&(absent, from_us), &until_us) in &self.outsiders.absences_us {
            let during = self.history.ops.iter().filter(|op| (from_us..=until_us).contains(&op.began));
            let (own, others): (Vec<&Op>, _) = during.partition(|op| op.node as usize == absent + 1);
            let is_reset = |op: &Op| {
                let mut resets = others.iter().filter(|it| it.asked == Asked::TakeAll && it.key == op.key);
                resets.any(|it| !matches!(it.ended, Some((_, End::Fail { .. }))))
            };
            let adds = |op: &Op| {
                matches!(op.asked, Asked::Increment(_))
                    && op.node as usize == absent + 1
                    && !matches!(op.ended, Some((_, End::Fail { .. })))
            };
            // Only a counter that the node has incremented before has a row that can be dropped.
            let earlier = Vec::from_iter(self.history.ops.iter().filter(|op| op.began < from_us && adds(op)));
            let goes_on = |op: &Op| earlier.iter().any(|it| it.key == op.key && it.path == op.path);
            for late in own.iter().filter(|op| adds(op) && is_reset(op) && goes_on(op)) {
                if self.excused.insert(late.op, Cause::Outside).is_none() {
                    self.history.facts.push((self.now_us, Fact::Destroyed { op: late.op }));
                }
            }
        }
    }
}
