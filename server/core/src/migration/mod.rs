//! The migration of format 4, which the release 87152d8 wrote. No other module of core uses it.
//!
//! | in format 4 | the migration |
//! |---|---|
//! | cells and slots | keeps them |
//! | deltas, log ranges, version vectors in `Meta` | rewrites them (`values`) |
//! | saved Merkle trees | deletes them: the node counts its rows again |
//! | policies in the shards of their names | moves them to the system shard (`policies`) |
//! | no cluster map | founds one with the known members |
//!
//! The shell writes one batch after the other. Each batch has the position at which the next one
//! begins, and the last one has the new format. So a migration goes on after any crash.

mod values;
mod policies;
mod salvaged;

use crate::base::codec::Encode as _;
use crate::base::id::{NodeId, OriginId};
use crate::base::version::FORMAT;
use crate::cluster::coordinator::{ClusterMember, Coordinator, Role, Site, VoterId, VoterState};
use crate::node::{Config, OpenError};
use crate::store::rows::{self, ScanLimit};
use crate::store::storage::{Batch, Overlay, Read, Space, StorageError};
use alloc::vec::Vec;

pub use salvaged::AnyFormat;
pub use values::decode_context;

/// The format that is migrated.
const OLD_FORMAT: u64 = 4;

/// The row of `Meta` with the space and the key at which the next batch begins.
const POSITION: [u8; 1] = [0];

/// The spaces whose rows are rewritten, in order.
const SPACES: [Space; 3] = [Space::Log, Space::Meta, Space::Stage];

/// The migration of one node's rows.
pub struct Migration<'a> {
    /// The configuration with which the node will open. A batch rewrites up to `portion_rows` rows.
    pub config: &'a Config,
    /// The origin with which the node will open.
    pub origin: OriginId,
    /// The members that the node knew.
    pub members: Vec<(NodeId, Site)>,
}

impl Migration<'_> {
    /// Returns the next batch to write; `None` if the disk is not of format 4.
    ///
    /// # Errors
    /// The disk has another number of shards, is damaged, or cannot be read.
    pub fn next_batch(&self, disk: &dyn Read) -> Result<Option<Batch>, OpenError> {
        let Some((OLD_FORMAT, found)) = rows::get_format(disk)? else { return Ok(None) };
        let told = self.config.shards.get();
        if found != u64::from(told) {
            return Err(OpenError::ShardCount { found, told });
        }
        let mut batch = Batch::default();
        let (index, from) = position(disk)?;
        if let Some(space) = SPACES.get(usize::from(index)) {
            let next = match self.rewrite(disk, *space, &from, &mut batch)? {
                Some(last) => [&[index], &last[..], &[0]].concat(),
                None => alloc::vec![index + 1],
            };
            batch.put(Space::Meta, POSITION.to_vec(), rows::seal(Space::Meta, &POSITION, next));
        } else {
            policies::move_to_system_shard(disk, self.config, &mut batch)?;
            self.found_cluster(disk, &mut batch)?;
            batch.delete(Space::Meta, POSITION.to_vec());
            rows::put_format(&mut batch, FORMAT, self.config.shards);
        }
        batch.keep();
        Ok(Some(batch))
    }

    /// Rewrites a portion of rows. Returns the key of the last one; `None` if there were none.
    fn rewrite(
        &self,
        disk: &dyn Read,
        space: Space,
        from: &[u8],
        batch: &mut Batch,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        let mut limit = ScanLimit::rows(self.config.portion_rows);
        let mut last = None;
        disk.scan(space, &[], from, &mut |row, value| {
            if values::is_dropped(space, row) {
                batch.delete(space, row.to_vec());
            } else if let Some(value) = values::rewritten(space, row, value)? {
                batch.put(space, row.to_vec(), value);
            }
            last = Some(row.to_vec());
            Ok(limit.count(row.len() + value.len()))
        })?;
        Ok(last)
    }

    /// Writes a map with all known members, so that the first node to start does not take itself
    /// for a majority. It is the only voter. The maps of the nodes become one when they meet.
    fn found_cluster(&self, disk: &dyn Read, batch: &mut Batch) -> Result<(), StorageError> {
        let Some(own) = self.config.coordinator.clone() else { return Ok(()) };
        Coordinator::open(disk, own, Role::Data, self.origin, self.config.planted)?.end_turn(batch);
        let founded = rows::get_coordinator(&Overlay { disk, batch }, VoterState::decode)?;
        let mut founded = founded.expect("a new coordinator stores its state");
        for (node, site) in &self.members {
            founded.map.members.entry(*node).or_insert(ClusterMember {
                // No node votes under this id. The member replaces it when it asks for admission.
                voter_id: VoterId { run: self.origin, number: 0 },
                is_voter: false,
                joined: founded.map.epoch,
                site: site.clone(),
                role: Role::Data,
                is_witness: false,
            });
        }
        founded.accepted = founded.map.clone();
        rows::put_coordinator(batch, founded.to_bytes());
        Ok(())
    }
}

/// Returns the index in [`SPACES`] and the key at which the next batch begins.
fn position(disk: &dyn Read) -> Result<(u8, Vec<u8>), StorageError> {
    let Some(value) = disk.get(Space::Meta, &POSITION)? else { return Ok((0, Vec::new())) };
    rows::open_row(Space::Meta, &POSITION, &value, |input| {
        Ok((input.u8()?, input.take(input.left())?.to_vec()))
    })
}
