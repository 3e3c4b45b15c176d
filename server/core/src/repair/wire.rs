//! The requests and responses of a repair, and their encoding.

use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::causal::frontier::Frontier;
use crate::causal::version_vector::{AnchorRecord, VersionVector};
use crate::store::merkle::{FANOUT, LEVELS, NodeIndex};
use crate::store::storage::Space;
use alloc::vec::Vec;
use core::mem::{size_of, size_of_val};

/// A request of the receiver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RepairRequest {
    /// Starts a repair.
    Open {
        /// The version vector of the receiver.
        have: VersionVector,
    },
    /// Requests the sums of the children of some nodes.
    Walk {
        /// The level of the nodes: 1 below the root, 2 above the leaves.
        level: u8,
        /// The nodes, ascending.
        nodes: Vec<NodeIndex>,
    },
    /// Requests the rows of some leaves that differ from those of the receiver.
    Rows(Leaves),
    /// Requests the rows that did not fit into the last response.
    More {
        /// The row at which to continue.
        from: RowKey,
    },
    /// Ends the repair. There is no response.
    Close,
}

/// The requested leaves of a tree, and the receiver's rows in them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Leaves {
    /// All leaves. The receiver has no rows.
    All,
    /// Some leaves, ascending, with the short hashes of the receiver's rows in each.
    These(Vec<(NodeIndex, Vec<u64>)>),
}

/// The key of a replica's row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowKey {
    /// The space of the row.
    pub space: Space,
    /// The key within the space.
    pub row: Vec<u8>,
}

/// A response of the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RepairResponse {
    /// The source has taken a snapshot.
    Opened {
        /// The version vector of the source.
        vector: VersionVector,
        /// The frontier of the source.
        frontier: Frontier,
        /// The anchors that the receiver does not know.
        anchors: Vec<AnchorRecord>,
        /// The sums of the root's children.
        sums: [u64; FANOUT],
    },
    /// The sums of the children of the requested nodes, in the same order.
    Sums(Vec<[u64; FANOUT]>),
    /// Rows of the source.
    Rows {
        /// The rows, ascending by space and key.
        rows: Vec<CanonicalRow>,
        /// The row at which to continue, or `None` if these were the last rows.
        next: Option<RowKey>,
        /// Only with the last rows: the indexes in the request of the receiver's rows that the
        /// source does not have in the same form, ascending.
        differ: Vec<u32>,
    },
    /// The source refuses the repair.
    Refused(RepairRefusal),
}

/// The reason why a source refuses a repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairRefusal {
    /// The source serves as many other repairs as it can. The receiver may retry later.
    Busy,
    /// The source's replica is out of service, or its rows are not counted yet.
    NotReady,
    /// The source does not know this repair any more. The receiver has to start a new one.
    Gone,
}

/// A row of the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CanonicalRow {
    /// The key of the row.
    pub at: RowKey,
    /// The content in canonical form.
    pub canonical: Vec<u8>,
}

impl RepairRequest {
    /// Estimates the heap memory of the request, in bytes.
    pub fn footprint(&self) -> usize {
        match self {
            RepairRequest::Open { have } => vector_bytes(have),
            RepairRequest::Walk { nodes, .. } => size_of_val(nodes.as_slice()),
            RepairRequest::Rows(Leaves::These(leaves)) => {
                let known = leaves.iter().map(|(_, known)| size_of_val(known.as_slice()));
                size_of_val(leaves.as_slice()) + known.sum::<usize>()
            }
            RepairRequest::More { from } => from.row.len(),
            RepairRequest::Rows(Leaves::All) | RepairRequest::Close => 0,
        }
    }
}

impl RepairResponse {
    /// Estimates the heap memory of the response, in bytes.
    pub fn footprint(&self) -> usize {
        match self {
            RepairResponse::Opened { vector, frontier, anchors, .. } => {
                let anchored = anchors.iter().map(|anchor| size_of_val(anchor) + vector_bytes(&anchor.past));
                vector_bytes(vector) + size_of_val(frontier.dots()) + anchored.sum::<usize>()
            }
            RepairResponse::Sums(sums) => size_of_val(sums.as_slice()),
            RepairResponse::Rows { rows, differ, .. } => {
                let bytes = rows.iter().map(|row| row.at.row.len() + row.canonical.len());
                size_of_val(rows.as_slice()) + bytes.sum::<usize>() + size_of_val(differ.as_slice())
            }
            RepairResponse::Refused(_) => 0,
        }
    }
}

fn vector_bytes(vector: &VersionVector) -> usize {
    vector.len() * size_of::<(u64, u64)>()
}

/// Maximum number of hashes of own rows in one request. A request with more is invalid.
const KNOWN_LIMIT: usize = 256 << 10;

/// Minimum number of encoded bytes of an anchor, of a leaf and of a row.
const ANCHOR_BYTES_MIN: usize = 18;
const LEAF_BYTES_MIN: usize = 3;
const ROW_BYTES_MIN: usize = 4;

impl Encode for RowKey {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.space as u8);
        codec::put_bytes(out, &self.row);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let space = match input.u8()? {
            1 => Space::Head,
            2 => Space::Cell,
            tag => return Err(DecodeError::Tag { what: "space of a row", tag }),
        };
        Ok(RowKey { space, row: input.bytes()?.to_vec() })
    }
}

impl Encode for CanonicalRow {
    fn encode(&self, out: &mut Vec<u8>) {
        self.at.encode(out);
        codec::put_bytes(out, &self.canonical);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(CanonicalRow { at: RowKey::decode(input)?, canonical: input.bytes()?.to_vec() })
    }
}

/// Encodes a level and nodes of it.
fn encode_nodes(level: u8, nodes: &[NodeIndex], out: &mut Vec<u8>) {
    out.push(level);
    codec::put_varint(out, nodes.len() as u64);
    for node in nodes {
        out.extend_from_slice(&node.to_be_bytes());
    }
}

fn node_index(input: &mut Reader<'_>, level: u8) -> Result<NodeIndex, DecodeError> {
    match NodeIndex::from_be_bytes(input.array()?) {
        index if usize::from(index) < FANOUT.pow(level.into()) => Ok(index),
        _ => Err(DecodeError::Invalid("tree: unknown node")),
    }
}

fn decode_nodes(input: &mut Reader<'_>) -> Result<RepairRequest, DecodeError> {
    let level = input.u8()?;
    if !(1..LEVELS).contains(&level) {
        return Err(DecodeError::Tag { what: "level of a tree", tag: level });
    }
    let mut nodes = Vec::new();
    for _ in 0..input.count(2)? {
        nodes.push(node_index(input, level)?);
    }
    codec::ascending(&nodes, |node| *node, "tree: nodes ascend")?;
    Ok(RepairRequest::Walk { level, nodes })
}

fn encode_leaves(leaves: &[(NodeIndex, Vec<u64>)], out: &mut Vec<u8>) {
    codec::put_varint(out, leaves.len() as u64);
    for (leaf, known) in leaves {
        out.extend_from_slice(&leaf.to_be_bytes());
        codec::put_varint(out, known.len() as u64);
        for hash in known {
            out.extend_from_slice(&hash.to_be_bytes());
        }
    }
}

fn decode_leaves(input: &mut Reader<'_>) -> Result<Leaves, DecodeError> {
    let mut leaves = Vec::new();
    let mut named = 0;
    for _ in 0..input.count(LEAF_BYTES_MIN)? {
        let leaf = node_index(input, LEVELS)?;
        let mut known = Vec::new();
        for _ in 0..input.count(8)? {
            known.push(input.u64()?);
        }
        named += known.len();
        if named > KNOWN_LIMIT {
            return Err(DecodeError::Invalid("repair: too many rows in a request"));
        }
        leaves.push((leaf, known));
    }
    codec::ascending(&leaves, |(leaf, _)| *leaf, "tree: leaves ascend")?;
    Ok(Leaves::These(leaves))
}

fn encode_sums(sums: &[u64; FANOUT], out: &mut Vec<u8>) {
    for sum in sums {
        out.extend_from_slice(&sum.to_be_bytes());
    }
}

fn decode_sums(input: &mut Reader<'_>) -> Result<[u64; FANOUT], DecodeError> {
    let mut sums = [0; FANOUT];
    for sum in &mut sums {
        *sum = input.u64()?;
    }
    Ok(sums)
}

impl Encode for RepairRequest {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            RepairRequest::Open { have } => {
                out.push(1);
                have.encode(out);
            }
            RepairRequest::Walk { level, nodes } => {
                out.push(2);
                encode_nodes(*level, nodes, out);
            }
            RepairRequest::Rows(Leaves::All) => out.push(3),
            RepairRequest::Rows(Leaves::These(leaves)) => {
                out.push(4);
                encode_leaves(leaves, out);
            }
            RepairRequest::More { from } => {
                out.push(5);
                from.encode(out);
            }
            RepairRequest::Close => out.push(6),
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match input.u8()? {
            1 => Ok(RepairRequest::Open { have: VersionVector::decode(input)? }),
            2 => decode_nodes(input),
            3 => Ok(RepairRequest::Rows(Leaves::All)),
            4 => Ok(RepairRequest::Rows(decode_leaves(input)?)),
            5 => Ok(RepairRequest::More { from: RowKey::decode(input)? }),
            6 => Ok(RepairRequest::Close),
            tag => Err(DecodeError::Tag { what: "request of a repair", tag }),
        }
    }
}

impl Encode for RepairResponse {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            RepairResponse::Opened { vector, frontier, anchors, sums } => {
                out.push(1);
                vector.encode(out);
                codec::put_list(out, frontier.dots());
                codec::put_list(out, anchors);
                encode_sums(sums, out);
            }
            RepairResponse::Sums(sums) => {
                out.push(2);
                codec::put_varint(out, sums.len() as u64);
                sums.iter().for_each(|sums| encode_sums(sums, out));
            }
            RepairResponse::Rows { rows, next: Some(next), .. } => {
                out.push(3);
                codec::put_list(out, rows);
                next.encode(out);
            }
            RepairResponse::Rows { rows, next: None, differ } => {
                out.push(4);
                codec::put_list(out, rows);
                codec::put_varint(out, differ.len() as u64);
                differ.iter().for_each(|index| codec::put_varint(out, u64::from(*index)));
            }
            RepairResponse::Refused(RepairRefusal::Busy) => out.push(5),
            RepairResponse::Refused(RepairRefusal::NotReady) => out.push(6),
            RepairResponse::Refused(RepairRefusal::Gone) => out.push(7),
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match input.u8()? {
            1 => {
                let vector = VersionVector::decode(input)?;
                let frontier = Frontier::decode(&vector, input)?;
                let anchors = input.list(ANCHOR_BYTES_MIN)?;
                RepairResponse::Opened { vector, frontier, anchors, sums: decode_sums(input)? }
            }
            2 => {
                let mut sums = Vec::new();
                for _ in 0..input.count(8 * FANOUT)? {
                    sums.push(decode_sums(input)?);
                }
                RepairResponse::Sums(sums)
            }
            3 => {
                let rows = input.list(ROW_BYTES_MIN)?;
                let next = RowKey::decode(input)?;
                RepairResponse::Rows { rows, next: Some(next), differ: Vec::new() }
            }
            4 => {
                let rows = input.list(ROW_BYTES_MIN)?;
                let mut differ = Vec::new();
                for _ in 0..input.count(1)? {
                    differ.push(u32::try_from(input.varint()?).map_err(|_| DecodeError::Number)?);
                }
                codec::ascending(&differ, |index| *index, "repair: indexes ascend")?;
                RepairResponse::Rows { rows, next: None, differ }
            }
            5 => RepairResponse::Refused(RepairRefusal::Busy),
            6 => RepairResponse::Refused(RepairRefusal::NotReady),
            7 => RepairResponse::Refused(RepairRefusal::Gone),
            tag => return Err(DecodeError::Tag { what: "response of a repair", tag }),
        })
    }
}
