//! Runs with the option `placements`: the keys of the workload lie in the placement `eu`.
//!
//! An operator creates it, moves it between regions, and creates it again when a recovery or
//! another cluster has lost it. On some seeds nodes come back in other regions. No plan names the
//! last region before the end of the run, when all data nodes get a copy.
//!
//! The promise: no batch, disk or log of a node has anything of the bucket, unless a plan has named
//! the node's region. All other checkers judge these keys as they judge ordinary ones.

use super::Simulation;
use super::damage::Cause;
use super::machine::node_id;
use super::members::node_config;
use meridian_core::base::id::{OriginId, ShardId};
use meridian_core::base::logged_path::loggable_path;
use meridian_core::cluster::coordinator::{ClusterCommand, ClusterMap, ClusterMember, Copies, Site};
use meridian_core::node::{Input, Node, OpenError};
use meridian_core::store::storage::{Batch, MemStorage, Space};
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};

/// The state of the operator and of the logs.
#[derive(Default)]
pub(super) struct Residency {
    /// The regions that a plan has named.
    named: BTreeSet<String>,
    /// The last line in the request log of each node.
    logged: BTreeMap<usize, String>,
}

impl Simulation {
    /// Writes a request into the log of the node that a client has asked.
    pub(super) fn log_request(&mut self, at: usize, key: &str) {
        if self.options.placements {
            let path = format!("/v1/kv/{}/{key}", self.plan.bucket.as_str());
            self.residency.logged.insert(at, loggable_path(&path, self.plan.config.planted).into());
        }
    }

    /// Checks the batch of a turn, and the request log.
    pub(super) fn check_batch(&mut self, at: usize, batch: &Batch) -> Result<(), String> {
        if !self.options.placements {
            return Ok(());
        }
        if let Some(line) =
            self.residency.logged.remove(&at).filter(|line| !line.ends_with(self.plan.bucket.as_str()))
        {
            return Err(format!("residency: n{} logs {line}", at + 1));
        }
        let mut rows = batch.iter().filter_map(|(space, row, value)| Some((space, row, value?)));
        if self.is_inside(at) {
            self.figures.placed_batches += u64::from(rows.any(|row| self.is_placed(row)));
            return Ok(());
        }
        self.figures.outside_batches += u64::from(!batch.is_empty());
        self.check_rows(at, rows)
    }

    /// Checks the disk with which a node is going to start.
    pub(super) fn check_disk(&self, at: usize) -> Result<(), String> {
        let rows = |space| self.machines[at].disk.rows(space).map(move |(row, value)| (space, row, value));
        if self.is_inside(at) { Ok(()) } else { self.check_rows(at, Space::ALL.into_iter().flat_map(rows)) }
    }

    fn check_rows<'a>(
        &self,
        at: usize,
        mut rows: impl Iterator<Item = (Space, &'a [u8], &'a [u8])>,
    ) -> Result<(), String> {
        let Some((space, row, _)) = rows.find(|row| self.is_placed(*row)) else { return Ok(()) };
        let (region, named) = (self.plan.region(at), &self.residency.named);
        Err(format!(
            "residency: n{} in r{region} has {space:?} {}, outside of {named:?}",
            at + 1,
            row.escape_ascii()
        ))
    }

    fn is_inside(&self, at: usize) -> bool {
        !self.options.placements
            || at < self.plan.data_nodes() && self.residency.named.contains(&self.region_name(at))
    }

    /// True if a row lies in a shard of the placement, or names the bucket.
    fn is_placed(&self, (space, row, value): (Space, &[u8], &[u8])) -> bool {
        let name = self.plan.bucket.as_str().as_bytes();
        let shard = row.first_chunk().map(|shard| ShardId(u16::from_be_bytes(*shard)));
        space != Space::Meta && shard.and_then(ShardId::placement).is_some()
            || [row, value].iter().any(|bytes| bytes.windows(name.len()).any(|part| part == name))
    }

    fn region_name(&self, at: usize) -> String {
        format!("r{}", self.plan.region(at))
    }

    // -- the operator -----------------------------------------------------------------------------

    /// Creates the placement now and then if a node lacks it. That is rare at a node that is alone.
    pub(super) fn create_placement(&mut self, at: usize) {
        let map = self.machines[at].map();
        let odds = if map.members.len() > 1 { 60 } else { 300 };
        if self.options.placements
            && !self.is_ending
            && map.placements.is_empty()
            && self.rng.faults.random_ratio(1, odds)
        {
            self.commit_some_regions(at);
        }
    }

    /// Moves the placement or a node to other regions, stops a move, or ends a dispute.
    pub(super) fn change_placement(&mut self, at: usize) -> Result<(), String> {
        let name = self.plan.bucket.placement().expect("the run has a placement");
        match self.rng.faults.random_range(0..8) {
            _ if self.is_disputing(at) => return self.end_dispute(at),
            0 => self.send_command(at, ClusterCommand::CancelNamed(name)),
            1..4 if self.plan.moves_nodes && at < self.plan.data_nodes() => {
                let (region, may_wipe) =
                    (self.rng.faults.random_range(0..self.plan.regions), self.rng.faults.random());
                return self.move_node(at, region, may_wipe);
            }
            _ => self.commit_some_regions(at),
        }
        Ok(())
    }

    /// Does at the end of a run what the status asks for. Returns true after a new fault.
    pub(super) fn mend_placement(&mut self) -> Result<bool, String> {
        if !self.options.placements {
            return Ok(false);
        }
        let newest = self.newest();
        for at in 0..self.machines.len() {
            let map = self.machines[at].map();
            if map.lineage.founder != self.machines[newest].map().lineage.founder && self.is_disputing(at) {
                self.end_dispute(at)?;
            } else if let Some(region) = self.binding_region(at) {
                self.move_node(at, region, true)?;
            } else {
                continue;
            }
            self.start(at);
            return Ok(true);
        }
        if self.has_one_map() && self.machines[newest].map().placements.is_empty() {
            self.commit_all_regions();
        }
        Ok(false)
    }

    /// Gives each data node a copy of the placement. Returns true while one has none.
    pub(super) fn commit_all_regions(&mut self) -> bool {
        let at = self.newest();
        let map = self.machines[at].map();
        let is_everywhere = map.placements.values().any(|it| {
            it.moving() == 0
                && it.copies.regions == nodes_by_region(map)
                && it.shards.iter().all(|it| it.nodes.len() == self.plan.data_nodes())
        });
        let is_needed = self.options.placements && !is_everywhere;
        if is_needed {
            self.commit(at, nodes_by_region(map));
        }
        is_needed
    }

    fn commit_some_regions(&mut self, at: usize) {
        let mut regions = nodes_by_region(self.machines[at].map());
        regions.remove(&format!("r{}", self.plan.regions - 1));
        regions.retain(|_, count| {
            *count = self.rng.faults.random_range(0..=*count + 1).min(*count);
            *count > 0
        });
        self.commit(at, regions);
    }

    fn commit(&mut self, at: usize, regions: BTreeMap<String, u8>) {
        let name = self.plan.bucket.placement().expect("the run has a placement");
        let copies = Copies { count: regions.values().sum(), regions, ..Copies::default() };
        self.residency.named.extend(copies.regions.keys().cloned());
        self.send_command(
            at,
            ClusterCommand::PlaceNamed { name, copies, if_epoch: self.machines[at].map().epoch },
        );
    }

    fn send_command(&mut self, at: usize, command: ClusterCommand) {
        if matches!(self.machines[at].map().after(&command), Ok(Some(_))) {
            self.trace(|_| format!("the operator asks n{} for {command:?}", at + 1));
            let id = self.next_id();
            self.enqueue(at, Input::Command { id, command });
        }
    }

    fn is_disputing(&self, at: usize) -> bool {
        self.machines[at].node.standing().is_some_and(|standing| standing.disputed.is_some())
    }

    /// Starts all nodes of one of the two clusters on empty disks.
    fn end_dispute(&mut self, at: usize) -> Result<(), String> {
        self.figures.disputes += 1;
        let founder = self.machines[at].map().lineage.founder;
        for other in 0..self.machines.len() {
            if self.machines[other].map().lineage.founder == founder {
                self.trace(|_| format!("the operator wipes n{}, which disputes the placement", other + 1));
                self.replace_disk(other, Default::default(), Cause::Replaced)?;
                self.start(other);
            }
        }
        Ok(())
    }

    /// Returns the region to which a node must return, because it is the only holder there.
    fn binding_region(&self, at: usize) -> Option<usize> {
        let (map, node) = (self.machines[at].map(), node_id(at));
        let listed = map.members.get(&node).filter(|listed| listed.site.region != self.region_name(at))?;
        let member = ClusterMember {
            site: Site { region: self.region_name(at), ..Site::default() },
            ..listed.clone()
        };
        map.after(&ClusterCommand::Admit { node, member }).err()?;
        listed.site.region[1..].parse().ok()
    }

    /// Restarts a node in a region. If it refuses, it gets an empty disk or stays where it is.
    fn move_node(&mut self, at: usize, region: usize, may_wipe: bool) -> Result<(), String> {
        self.crash(at)?;
        let former = self.plan.region(at);
        self.plan.moved.insert(at, region);
        let is_refused = self.refuses_disk(at, &self.machines[at].disk);
        if is_refused && !may_wipe {
            self.plan.moved.insert(at, former);
            return Ok(());
        }
        self.figures.region_changes += u64::from(region != former);
        self.trace(|_| {
            format!("the operator moves n{} to r{region}, on an empty disk: {is_refused}", at + 1)
        });
        if is_refused { self.replace_disk(at, Default::default(), Cause::Replaced) } else { self.crash(at) }
    }

    /// True if a node does not start with a disk, because that is of another region.
    pub(super) fn refuses_disk(&self, at: usize, disk: &MemStorage) -> bool {
        let config = || node_config(&self.plan.config(at), at, 0, self.machines[at].clock, self.now_us);
        self.options.placements
            && matches!(Node::open(config(), disk, OriginId(1)), Err(OpenError::OtherRegion { .. }))
    }
}

fn nodes_by_region(map: &ClusterMap) -> BTreeMap<String, u8> {
    let mut regions = BTreeMap::new();
    map.data_nodes().for_each(|(_, member)| *regions.entry(member.site.region.clone()).or_default() += 1);
    regions
}
