//! The data that a node must hold to answer a call.

use meridian_core::base::id::ShardId;
use meridian_core::base::name::{Bucket, Key};
use meridian_core::base::placement_name::PlacementName;
use meridian_core::node::Request;

/// The shards that a call needs.
#[derive(Clone, Copy)]
pub(crate) enum Needs<'a> {
    /// The shard of a key. If no holder can be reached, any data node takes a call that
    /// `can_be_kept`, and hands it over later.
    Key { bucket: &'a Bucket, key: &'a Key, can_be_kept: bool },
    /// The shard in which the keys of all these requests must lie.
    OneShard(&'a [Request]),
    /// All keys of a shard.
    Shard(ShardId),
    /// The shards of the keys of these requests. Several nodes may answer, as for the next two.
    Keys(&'a [Request]),
    /// All shards of a placement, or all ordinary ones.
    Range(Option<PlacementName>),
    /// The ordinary shards, and those of all placements.
    Everything,
    /// The system's own data, which every data node holds.
    System,
}

impl Needs<'_> {
    /// Iterates over the placements that the call names.
    pub(super) fn placements(self) -> impl Iterator<Item = PlacementName> {
        let (one, requests): (_, &[Request]) = match self {
            Needs::Key { bucket, .. } => (bucket.placement(), &[]),
            Needs::OneShard(requests) | Needs::Keys(requests) => (None, requests),
            Needs::Shard(shard) => (shard.placement(), &[]),
            Needs::Range(placement) => (placement, &[]),
            Needs::Everything | Needs::System => (None, &[]),
        };
        one.into_iter().chain(requests.iter().filter_map(|request| request.bucket.placement()))
    }
}
