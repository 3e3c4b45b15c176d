//! A snapshot that takes writes and forgets them. Commands that run on it read about the rows that
//! they will read in a transaction.

use crate::store::{ReadReplica, Store, Writer};
use meridian_core::base::expiry::ClusterTime;
use meridian_core::base::id::{Dot, NodeId, ShardId};
use meridian_core::base::name::{Bucket, Key, ShardCount};
use meridian_core::cluster::room::Workers;
use meridian_core::node::{QueueDraft, Room};
use meridian_core::query::rehearsal;
use meridian_core::replica::write::{WriteRequest, Written};
use meridian_core::store::rows::KeyRef;
use meridian_core::types::{Failure, Refusal};

/// A snapshot in place of a transaction.
pub(crate) struct Rehearsal<'a>(pub(crate) &'a mut dyn Store);

impl Store for Rehearsal<'_> {
    fn now(&self) -> ClusterTime {
        self.0.now()
    }

    fn shards(&self) -> ShardCount {
        self.0.shards()
    }

    fn check(&self, shard: ShardId) -> Result<(), Refusal> {
        self.0.check(shard)
    }

    fn read(&mut self, shard: ShardId, read: ReadReplica<'_>) -> Result<(), Refusal> {
        self.0.read(shard, read)
    }

    fn writer(&mut self) -> Option<&mut dyn Writer> {
        Some(self)
    }
}

impl Writer for Rehearsal<'_> {
    fn room(&self, _: &Bucket) -> Room {
        Room::Enough
    }

    fn workers(&mut self, _: u8) -> Option<Workers<'_>> {
        None
    }

    fn set_removal(&mut self, _: bool) {}

    fn write(&mut self, key: KeyRef<'_>, request: &WriteRequest) -> Result<Written, Refusal> {
        let mut result = None;
        self.0.read(key.shard, &mut |source| {
            result = Some(match rehearsal::write(source, key.bucket, key.key, true, request) {
                Ok(written) => Ok(written),
                // The deletion in parts would begin anew each time, because no part takes effect.
                Err(Failure::Refused(Refusal::TooManyCounters)) => Err(Refusal::Purging),
                Err(Failure::Refused(refusal)) => Err(refusal),
                Err(Failure::Storage(error)) => return Err(error),
            });
            Ok(())
        })?;
        result.expect("the store has read")
    }

    fn flush(&mut self, _: ShardId, _: &Bucket) -> Result<(), Refusal> {
        Ok(())
    }

    fn keep(&mut self) {}

    fn undo(&mut self) {}

    fn steady_since(&mut self, _: ShardId) -> Option<Dot> {
        None
    }

    fn has_added(&self) -> bool {
        false
    }

    fn round(&self) -> Option<&QueueDraft> {
        None
    }

    fn last_dot(&self, _: ShardId) -> Option<Dot> {
        None
    }

    fn has_other_regions(&self) -> bool {
        false
    }

    fn wants_events(&mut self) -> bool {
        false
    }

    fn add_event(&mut self, _: ShardId, _: u8, _: &Key, _: &'static str) {}

    fn publish(&mut self, _: Vec<u8>, _: Vec<u8>, _: Vec<NodeId>) {}
}
