//! The placements that a node has opened, and the region that its disk belongs to.
//!
//! A node opens the shards of a placement when its map or a salvaged delta names them, and never
//! closes them: a recovery may lose a placement whose rows are still here.

use crate::base::id::OriginId;
use crate::base::placement_name::PlacementName;
use crate::base::shard_table::ShardRanges;
use crate::cluster::coordinator::Coordinator;
use crate::node::shard::{JobQueue, Shard, Shards};
use crate::node::{Config, OpenError, Turn, stored};
use crate::replica::{Replica, ReplicaConfig, StoredReplica};
use crate::store::rows;
use crate::store::storage::{Batch, Read};
use alloc::string::String;

/// The facts that are needed to open shards.
#[derive(Clone, Debug)]
pub(crate) struct Residence {
    region: String,
    origin: OriginId,
    replicas: ReplicaConfig,
}

impl Residence {
    /// Loads all shards that the disk has opened.
    ///
    /// # Errors
    /// [`OpenError::OtherRegion`] if the disk holds a placement of another region.
    pub(crate) fn load(
        disk: &dyn Read,
        config: &Config,
        origin: OriginId,
        coordinator: Option<&mut Coordinator>,
        batch: &mut Batch,
    ) -> Result<(Residence, Shards), OpenError> {
        let Config { seed, removal_rows_max, origins_listed, planted, .. } = *config;
        let replicas = ReplicaConfig { seed, removal_rows_max, origins_listed, planted };
        let own = config.coordinator.clone().unwrap_or_default();
        let region = own.site.region;
        let (former, opened) = rows::get_residence(disk)?.unwrap_or_else(|| (region.clone(), [].into()));
        let ranges = ShardRanges::new(config.shards, opened);
        let [staged, retained] = rows::staged_shards(disk)?;
        let loaded = ranges.shards().zip(stored::load(disk, &ranges, batch)?).map(|(shard, found)| Shard {
            has_staged: staged.contains(&shard),
            has_retained: retained.contains(&shard),
            ..Shard::new(Replica::open(shard, origin, replicas, found))
        });
        let shards = Shards::new(ranges, loaded);
        if let Some(coordinator) = coordinator.filter(|_| former != region) {
            let map = coordinator.map();
            let listed = map.placements_on(own.node).filter(|_| map.is_in_region(own.node, &former));
            if let Some(placement) = shards.placements_with_rows(|_| true).chain(listed).next() {
                return Err(OpenError::OtherRegion { placement, region: former });
            }
            // The map may list the node in this region, and the last run has held nothing.
            shards
                .ids()
                .filter(|shard| shard.placement().is_some())
                .for_each(|shard| coordinator.add_new_copy(shard));
            rows::put_residence(batch, &region, shards.ranges().placements());
        }
        batch.keep();
        Ok((Residence { region, origin, replicas }, shards))
    }

    /// Opens the shards of a placement, unless they are open.
    pub(crate) fn open(
        &self,
        name: PlacementName,
        shards: &mut Shards,
        jobs: &mut JobQueue,
        turn: &mut Turn,
    ) {
        let empty =
            |shard| Shard::new(Replica::open(shard, self.origin, self.replicas, StoredReplica::default()));
        if shards.open(name, name.shards().map(empty)) {
            rows::put_residence(&mut turn.batch, &self.region, shards.ranges().placements());
            turn.batch.keep();
            name.shards().for_each(|shard| jobs.update(shard, &shards[shard]));
            turn.changed.extend(name.shards());
        }
    }
}

impl Shards {
    /// Iterates over the wanted placements of which the disk has keys or deltas.
    pub(crate) fn placements_with_rows(
        &self,
        is_wanted: impl FnMut(&PlacementName) -> bool,
    ) -> impl Iterator<Item = PlacementName> {
        let has_rows = |state: &Shard| {
            !state.replica.vector().is_empty()
                || state.replica.is_out_of_service()
                || state.has_staged
                || state.has_retained
        };
        self.ranges()
            .placements()
            .iter()
            .copied()
            .filter(is_wanted)
            .filter(move |name| name.shards().any(|shard| has_rows(&self[shard])))
    }
}
