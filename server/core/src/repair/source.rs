//! The source of a repair, which responds from a snapshot.

use super::wire::{CanonicalRow, Leaves, RepairRefusal, RepairRequest, RepairResponse, RowKey};
use crate::base::id::ShardId;
use crate::causal::frontier::Frontier;
use crate::causal::version_vector::{AnchorRecord, VersionVector};
use crate::replica::Replica;
use crate::store::merkle::{LEAVES, NodeIndex, Seed, Tree, short};
use crate::store::rows::{self, Origins};
use crate::store::storage::{Snapshot, Space, StorageError};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// A snapshot of a replica, taken for one receiver.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    shard: ShardId,
    rows: Snapshot,
    vector: VersionVector,
    frontier: Frontier,
    /// The anchors that the receiver does not know.
    anchors: Vec<AnchorRecord>,
    tree: Tree,
    requested: RequestedRows,
    /// The response that is being assembled.
    partial: Option<PartialResponse>,
}

/// The rows that the receiver has requested.
#[derive(Clone, Debug, Default)]
struct RequestedRows {
    /// For each leaf, true if its rows are requested.
    leaves: Vec<bool>,
    /// The receiver's rows by their short hashes: their index in the request, and whether the
    /// source has them.
    known: BTreeMap<u64, Vec<(u32, bool)>>,
}

/// A response that is assembled in portions.
#[derive(Clone, Debug)]
struct PartialResponse {
    at: RowKey,
    rows: Vec<CanonicalRow>,
    bytes: usize,
}

/// The options for reading one portion.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadOptions {
    pub(crate) seed: Seed,
    pub(crate) rows_max: usize,
    /// Number of bytes of rows after which the portion ends.
    pub(crate) portion_bytes_max: usize,
    /// Maximum number of bytes of rows in one response. At least one row is sent, whatever its
    /// size.
    pub(crate) bytes_max: usize,
}

impl Source {
    /// Creates a source for a replica in service, and a receiver with the version vector `have`.
    /// The rows must be from the same moment.
    pub(crate) fn new(replica: &Replica, rows: Snapshot, tree: Tree, have: &VersionVector) -> Source {
        Source {
            shard: replica.shard(),
            rows,
            vector: replica.vector().clone(),
            frontier: replica.frontier().clone(),
            anchors: replica.anchors().after(have),
            tree,
            requested: RequestedRows::default(),
            partial: None,
        }
    }

    /// Returns the response to the opening request.
    pub(crate) fn opened(&self) -> RepairResponse {
        RepairResponse::Opened {
            vector: self.vector.clone(),
            frontier: self.frontier.clone(),
            anchors: self.anchors.clone(),
            sums: self.tree.children(0, 0),
        }
    }

    /// True if a response is being assembled.
    pub(crate) fn is_reading(&self) -> bool {
        self.partial.is_some()
    }

    /// Handles a request. Returns the response if no rows have to be read for it. `repeats` is true
    /// if the same request came before. The rows are then read again, but the record of the rows
    /// that both sides have is kept, in case the receiver continues in the middle.
    pub(crate) fn ask(&mut self, ask: &RepairRequest, repeats: bool) -> Option<RepairResponse> {
        let from = match ask {
            RepairRequest::Walk { level, nodes } => {
                return Some(RepairResponse::Sums(
                    nodes.iter().map(|node| self.tree.children(*level, *node)).collect(),
                ));
            }
            RepairRequest::Rows(leaves) => {
                if !repeats {
                    self.requested = RequestedRows::new(leaves);
                }
                RowKey { space: Space::Head, row: self.shard.0.to_be_bytes().to_vec() }
            }
            RepairRequest::More { .. } if self.requested.leaves.is_empty() => {
                return Some(RepairResponse::Refused(RepairRefusal::Gone));
            }
            RepairRequest::More { from } => from.clone(),
            RepairRequest::Open { .. } | RepairRequest::Close => return None,
        };
        self.partial = Some(PartialResponse { at: from, rows: Vec::new(), bytes: 0 });
        None
    }

    /// Reads at most `rows_max` rows. Returns the response when it is full or complete.
    ///
    /// # Errors
    /// Returns [`StorageError`] if a row is damaged.
    pub(crate) fn read_on(
        &mut self,
        origins: &Origins,
        portion: ReadOptions,
    ) -> Result<Option<RepairResponse>, StorageError> {
        let ReadOptions { seed, rows_max, portion_bytes_max, bytes_max } = portion;
        let Some(mut partial) = self.partial.take() else { return Ok(None) };
        let end_bytes = bytes_max.min(partial.bytes.saturating_add(portion_bytes_max));
        let mut seen = 0;
        let mut stopped = None;
        let requested = &mut self.requested;
        let PartialResponse { at, rows: sent, bytes } = &mut partial;
        rows::scan_shard(&self.rows, at.space, self.shard, &at.row, &mut |row, value| {
            if seen >= rows_max || *bytes >= end_bytes {
                stopped = Some(row.to_vec());
                return Ok(ControlFlow::Break(()));
            }
            seen += 1;
            if !requested.has(seed.leaf(at.space, row)) {
                return Ok(ControlFlow::Continue(()));
            }
            let Some(canonical) = rows::canonical(origins, at.space, row, value)? else {
                return Ok(ControlFlow::Continue(()));
            };
            if !requested.find(short(seed.row(at.space, row, canonical.clone()))) {
                *bytes += row.len() + canonical.len();
                sent.push(CanonicalRow { at: RowKey { space: at.space, row: row.to_vec() }, canonical });
            }
            Ok(ControlFlow::Continue(()))
        })?;
        let next = match (stopped, at.space) {
            (Some(row), space) => Some(RowKey { space, row }),
            (None, Space::Head) => {
                Some(RowKey { space: Space::Cell, row: self.shard.0.to_be_bytes().to_vec() })
            }
            (None, _) => None,
        };
        match next {
            Some(next) if partial.bytes < bytes_max => {
                self.partial = Some(PartialResponse { at: next, ..partial });
                Ok(None)
            }
            Some(_) => Ok(Some(RepairResponse::Rows { rows: partial.rows, next, differ: Vec::new() })),
            None => Ok(Some(RepairResponse::Rows {
                rows: partial.rows,
                next,
                differ: self.requested.not_found(),
            })),
        }
    }
}

impl RequestedRows {
    fn new(leaves: &Leaves) -> RequestedRows {
        let Leaves::These(leaves) = leaves else {
            return RequestedRows { leaves: alloc::vec![true; LEAVES], known: BTreeMap::new() };
        };
        let mut requested = RequestedRows { leaves: alloc::vec![false; LEAVES], known: BTreeMap::new() };
        let mut index = 0;
        for (leaf, known) in leaves {
            requested.leaves[usize::from(*leaf) % LEAVES] = true;
            for hash in known {
                requested.known.entry(*hash).or_default().push((index, false));
                index += 1;
            }
        }
        requested
    }

    fn has(&self, leaf: NodeIndex) -> bool {
        self.leaves.get(usize::from(leaf)).copied().unwrap_or_default()
    }

    /// True if the receiver has a row with this hash. Records that the source has it as well.
    fn find(&mut self, hash: u64) -> bool {
        match self.known.get_mut(&hash) {
            Some(places) => {
                places.iter_mut().for_each(|(_, found)| *found = true);
                true
            }
            None => false,
        }
    }

    fn not_found(&self) -> Vec<u32> {
        let all = self.known.values().flatten();
        let mut places: Vec<u32> = all.filter(|(_, found)| !found).map(|(index, _)| *index).collect();
        places.sort_unstable();
        places
    }
}
