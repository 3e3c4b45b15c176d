//! The commands about the [region of the queue databases](super::queues).

use super::error::ClusterError;
use super::map::{ClusterCommand, ClusterMap};
use super::queues::{IN_REGION_MIN, QueueRegion};
use crate::base::id::NodeId;
use alloc::collections::BTreeSet;

impl ClusterMap {
    /// Does the work of [`ClusterMap::after`] for these commands.
    pub(super) fn after_queues(&self, command: &ClusterCommand) -> Result<Option<ClusterMap>, ClusterError> {
        let (mut queues, epoch) = (self.queues.clone(), self.epoch + 1);
        match command {
            ClusterCommand::Queues { wanted: Some(region), .. } if self.data_nodes_in(&region.name) == 0 => {
                return Err(ClusterError::NoRegion);
            }
            ClusterCommand::Queues { wanted, is_forced } => {
                queues.want(wanted.clone(), *is_forced, epoch);
                self.check_holders(queues.alone())?;
            }
            ClusterCommand::QueueAliases(aliases) => queues.aliases = *aliases,
            ClusterCommand::QueuesCopied { copied, shards, since } if *since == queues.since => {
                queues.copy(copied, &shards.queue_shards().collect(), epoch);
            }
            _ => {}
        }
        Ok((queues != self.queues).then(|| ClusterMap { epoch, queues, ..self.clone() }))
    }

    /// Checks that a plan leaves enough holders in the regions that count, or are going to. The
    /// present holders may be too few: the plan may be the remedy for that.
    pub(super) fn check_queue_holders(&self) -> Result<(), ClusterError> {
        let mut moved = self.clone();
        for holders in moved.placement.iter_mut().flat_map(|placement| &mut placement.shards) {
            if let Some(next) = holders.next.take() {
                holders.nodes = next.nodes;
            }
        }
        moved.check_holders(self.queues.alone()).and(moved.check_holders(self.queues.majority.region()))
    }

    /// Lets all holders count again if a region has lost too many members, and forgets a region
    /// that has lost all.
    pub(super) fn keep_queues_held(&mut self) {
        let is_short = self.check_holders(self.queues.alone()).is_err();
        let is_gone = self.queues.majority.region().is_some_and(|region| self.fewest_holders_in(region) == 0);
        let wanted = self.queues.wanted.clone().filter(|region| self.data_nodes_in(&region.name) > 0);
        if is_short || is_gone || wanted != self.queues.wanted {
            let wanted = wanted.map(|region| QueueRegion { counts_alone: false, ..region });
            self.queues.want(wanted, is_gone, self.epoch);
        }
    }

    fn check_holders(&self, region: Option<&str>) -> Result<(), ClusterError> {
        let has_enough = region.is_none_or(|region| self.fewest_holders_in(region) >= IN_REGION_MIN);
        has_enough.then_some(()).ok_or(ClusterError::FewInRegion)
    }

    /// Returns the lowest number of holders that a shard has in a region, now or after its move.
    fn fewest_holders_in(&self, region: &str) -> usize {
        let count =
            |nodes: &BTreeSet<NodeId>| nodes.iter().filter(|node| self.is_in_region(**node, region)).count();
        let placed = self.placement.iter().flat_map(|placement| &placement.shards);
        let sets =
            placed.flat_map(|holders| holders.next.iter().map(|next| &next.nodes).chain([&holders.nodes]));
        sets.map(count).min().unwrap_or_else(|| self.data_nodes_in(region))
    }

    fn data_nodes_in(&self, region: &str) -> usize {
        self.data_nodes().filter(|(_, member)| member.site.region == region).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::OriginId;
    use crate::base::name::ShardCount;
    use crate::cluster::coordinator::{
        ClusterMember, Copies, Holders, Lineage, Placement, QueueMajority, Role, Site, VoterId,
    };

    #[test]
    fn a_plan_may_give_a_region_back_the_copies_that_it_lacks() {
        let member = |number| ClusterMember {
            voter_id: VoterId { run: OriginId(1), number },
            is_voter: true,
            joined: 1,
            site: Site { region: "eu".into(), zone: "a".into() },
            role: Role::Data,
            is_witness: false,
        };
        let mut map = ClusterMap::founded(Lineage::founded(1, OriginId(1)), NodeId(1), member(1));
        map.members.insert(NodeId(2), member(2));
        let holders = Holders { nodes: [NodeId(1)].into(), half: 1, since: 1, next: None };
        let copies = Copies::anywhere(2);
        map.placement =
            Some(Placement { earlier: copies.clone(), copies: copies.clone(), shards: [holders].into() });
        map.queues.majority = QueueMajority::Leaving("eu".into());
        assert_eq!(map.check_queue_holders(), Err(ClusterError::FewInRegion));
        let plan = ClusterCommand::Place { copies, shards: ShardCount::new(1).unwrap(), if_epoch: map.epoch };
        assert!(map.after(&plan).unwrap().is_some());
    }
}
