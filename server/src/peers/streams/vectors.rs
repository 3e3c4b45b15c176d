//! The answer to a peer that asks for the states of this node's replicas.

use crate::node::published::{ReplicaSummary, ReplicaTable};
use crate::peers::quic::frame;
use meridian_core::base::codec::Encode;
use meridian_core::base::placement_name::PlacementName;
use meridian_core::base::shard_table::ShardTable;
use meridian_core::causal::version_vector::VersionVector;

/// Flag before a version vector: the replica is out of service.
const OUT_OF_SERVICE: u8 = 1;
/// Flag before a version vector: the root of the Merkle tree follows.
const ROOT: u8 = 2;

/// The byte before the name of a placement, whose replicas follow.
const PLACEMENT: u8 = 4;

/// The states of a node's replicas.
pub type Vectors = ShardTable<ReplicaSummary>;

/// Returns the states of all replicas. Those of a node that lacks data are out of service for its
/// peers. They have no roots if the node lost the data.
pub(in crate::peers) fn told(replicas: &ReplicaTable, is_filling: bool, is_incomplete: bool) -> Vectors {
    replicas.summaries().map(|replica| ReplicaSummary {
        in_service: replica.in_service && !is_filling && !is_incomplete,
        root: replica.root.filter(|_| !is_incomplete),
        // The peer may not know the anchor.
        vector: replica.vector.expanded(),
    })
}

pub(in crate::peers) fn encode(replicas: &Vectors) -> Vec<u8> {
    let mut out = Vec::new();
    for (shard, replica) in replicas.iter() {
        if let Some(name) = shard.placement().filter(|_| shard.offset() == 0) {
            out.push(PLACEMENT);
            out.extend(name.characters());
        }
        let flags = if replica.in_service { 0 } else { OUT_OF_SERVICE };
        out.push(flags | if replica.root.is_some() { ROOT } else { 0 });
        out.extend(replica.root.iter().flat_map(|root| root.to_be_bytes()));
        frame::put(&mut out, &replica.vector.to_bytes());
    }
    out
}

pub(in crate::peers) fn decode(mut bytes: &[u8]) -> Option<Vectors> {
    let mut ordinary = Vec::new();
    while bytes.first().is_some_and(|flags| *flags != PLACEMENT) {
        ordinary.push(decode_replica(&mut bytes)?);
    }
    let mut vectors =
        Some(Vectors::from_iter(ordinary)).filter(|all| all.ids().all(|it| it.placement().is_none()))?;
    while let [PLACEMENT, first, second, rest @ ..] = bytes {
        bytes = rest;
        let name = PlacementName::new(&[*first, *second])
            .filter(|name| Some(name) > vectors.ranges().placements().last())?;
        vectors.open(name, name.shards().map(|_| decode_replica(&mut bytes)).collect::<Option<Vec<_>>>()?);
    }
    bytes.is_empty().then_some(vectors)
}

fn decode_replica(bytes: &mut &[u8]) -> Option<ReplicaSummary> {
    let (flags, rest) = bytes.split_first().filter(|(flags, _)| *flags & !(OUT_OF_SERVICE | ROOT) == 0)?;
    let (root, rest) = match flags & ROOT {
        0 => (None, rest),
        _ => rest.split_first_chunk().map(|(root, rest)| (Some(u128::from_be_bytes(*root)), rest))?,
    };
    let (length, rest) = rest.split_first_chunk::<4>()?;
    let (vector, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
    *bytes = rest;
    Some(ReplicaSummary {
        vector: VersionVector::from_bytes(vector).ok()?,
        root,
        in_service: flags & OUT_OF_SERVICE == 0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_core::base::id::{Dot, OriginId};

    #[test]
    fn truncated_or_invalid_version_vectors_are_refused() {
        let vector: VersionVector = [Dot::new(OriginId(7), 3)].into_iter().collect();
        let replicas = [(Some(5), true), (None, false), (None, true)]
            .map(|(root, in_service)| ReplicaSummary { vector: vector.clone(), root, in_service });
        let ends = [0, 1, 2, 3].map(|count| encode(&replicas[..count].iter().cloned().collect()).len());
        let (mut all, name) = (Vectors::from_iter(replicas.clone()), PlacementName::new(b"eu").unwrap());
        all.open(name, name.shards().map(|shard| replicas[shard.offset() % 3].clone()));
        let mut bytes = encode(&all);
        assert_eq!(decode(&bytes), Some(all));
        for end in (0..bytes.len()).filter(|end| !ends.contains(end)) {
            assert!(decode(&bytes[..end]).is_none(), "{end} of {} bytes", bytes.len());
        }
        bytes[0] = 9;
        assert!(decode(&bytes).is_none());
    }
}
