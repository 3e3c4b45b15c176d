//! The receiver of a repair: it handles the responses of the source and decides on the next
//! request.

use super::KNOWN_BYTES_MAX;
use super::wire::{CanonicalRow, Leaves, RepairRequest, RepairResponse, RowKey};
use crate::base::id::ShardId;
use crate::causal::frontier::Frontier;
use crate::causal::version_vector::VersionVector;
use crate::store::merkle::{FANOUT, LEVELS, NodeIndex, Seed, Tree, short};
use crate::store::rows::{self, Origins};
use crate::store::storage::{Snapshot, Space, StorageError};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// A replica that is being repaired.
#[derive(Clone, Debug)]
pub(crate) struct Receiver {
    shard: ShardId,
    /// The rows and the tree at the moment when the replica was frozen.
    frozen: Option<ReplicaSnapshot>,
    /// The version vector of the source, once it is known.
    theirs: VersionVector,
    /// The frontier of the source, once it is known.
    newest: Frontier,
    phase: Phase,
}

/// A snapshot of the receiver, taken when its replica is frozen.
///
/// It must be taken after the snapshot of the source. Otherwise the source could have applied and
/// killed a write that was made here in between, and neither snapshot would have the row.
#[derive(Clone, Debug)]
pub(crate) struct ReplicaSnapshot {
    pub(crate) rows: Snapshot,
    pub(crate) tree: Tree,
}

#[derive(Clone, Debug)]
enum Phase {
    /// The source was asked for a snapshot.
    Opening,
    /// The source was asked for the sums of the children of these nodes.
    Walking { level: u8, nodes: Vec<NodeIndex> },
    /// The own rows in these leaves are being read, to be listed in the next request.
    Listing { leaves: BTreeSet<NodeIndex>, at: RowKey, list: OwnRows },
    /// The source was asked for rows. The leaves in `later` are left for later requests.
    Fetching {
        known: Vec<OwnRow>,
        later: BTreeSet<NodeIndex>,
        /// The position at which the source was asked to continue. Each response must get further.
        from: Option<RowKey>,
    },
    /// All rows that differ are staged.
    Complete,
}

/// The own rows that are listed in one request.
#[derive(Clone, Debug)]
struct OwnRows {
    known: BTreeMap<NodeIndex, Vec<OwnRow>>,
    count: usize,
    bytes: usize,
    /// The last leaf that fits into the request.
    limit: NodeIndex,
}

impl OwnRows {
    fn new() -> OwnRows {
        OwnRows { known: BTreeMap::new(), count: 0, bytes: 0, limit: NodeIndex::MAX }
    }

    /// Adds a row. If there are too many, the last leaf is dropped, unless it is the only one.
    fn add(&mut self, leaf: NodeIndex, known: OwnRow, known_max: usize) {
        self.count += 1;
        self.bytes += known.at.row.len();
        self.known.entry(leaf).or_default().push(known);
        while self.known.len() > 1 && (self.count > known_max || self.bytes > KNOWN_BYTES_MAX) {
            let (leaf, dropped) = self.known.pop_last().expect("the list has two leaves");
            self.count -= dropped.len();
            self.bytes -= dropped.iter().map(|known| known.at.row.len()).sum::<usize>();
            self.limit = leaf - 1;
        }
    }
}

/// One of the receiver's own rows.
#[derive(Clone, Debug)]
pub(crate) struct OwnRow {
    pub(crate) at: RowKey,
    hash: u64,
}

/// The content of a response.
#[derive(Clone, Debug, Default)]
pub(crate) struct Received {
    /// Rows to stage.
    pub(crate) rows: Vec<CanonicalRow>,
    /// Own rows that the source does not have in the same form. If the response has no row with the
    /// same key, the source has none.
    pub(crate) differ: Vec<OwnRow>,
    /// The next request, if it is already known.
    pub(crate) ask: Option<RepairRequest>,
}

impl Receiver {
    /// Creates a receiver that waits for the source's snapshot.
    pub(crate) fn new(shard: ShardId) -> Receiver {
        Receiver {
            shard,
            frozen: None,
            theirs: VersionVector::default(),
            newest: Frontier::default(),
            phase: Phase::Opening,
        }
    }

    /// True if the source has not responded yet.
    pub(crate) fn is_opening(&self) -> bool {
        matches!(self.phase, Phase::Opening)
    }

    /// Stores the snapshot that was taken when the replica was frozen.
    pub(crate) fn freeze(&mut self, frozen: ReplicaSnapshot) {
        self.frozen = Some(frozen);
    }

    /// Returns the version vector of the source's snapshot.
    pub(crate) fn theirs(&self) -> &VersionVector {
        &self.theirs
    }

    /// Returns the frontier of the source's snapshot.
    pub(crate) fn newest(&self) -> &Frontier {
        &self.newest
    }

    /// True if own rows have to be read before the next request.
    pub(crate) fn is_listing(&self) -> bool {
        matches!(self.phase, Phase::Listing { .. })
    }

    /// True if all rows that differ are staged.
    pub(crate) fn is_complete(&self) -> bool {
        matches!(self.phase, Phase::Complete)
    }

    /// Handles a response. Returns `None` if it does not belong to the last request.
    pub(crate) fn take(&mut self, answer: RepairResponse) -> Option<Received> {
        let mut received = Received::default();
        match (&mut self.phase, answer) {
            (Phase::Opening, RepairResponse::Opened { vector, frontier, sums, .. }) => {
                self.theirs = vector;
                self.newest = frontier;
                received.ask = self.descend(0, &[0], &[sums]);
            }
            (Phase::Walking { level, nodes }, RepairResponse::Sums(sums)) if sums.len() == nodes.len() => {
                let level = *level;
                let nodes = core::mem::take(nodes);
                received.ask = self.descend(level, &nodes, &sums);
            }
            (Phase::Fetching { from: asked, .. }, RepairResponse::Rows { rows, next: Some(from), .. })
                if asked.as_ref() < Some(&from) =>
            {
                *asked = Some(from.clone());
                received.rows = rows;
                received.ask = Some(RepairRequest::More { from });
            }
            (Phase::Fetching { known, later, .. }, RepairResponse::Rows { rows, next: None, differ }) => {
                received.rows = rows;
                received.differ =
                    differ.iter().filter_map(|index| known.get(*index as usize).cloned()).collect();
                let later = core::mem::take(later);
                self.list(later);
            }
            _ => return None,
        }
        Some(received)
    }

    /// Compares the sums of the source with the own ones, and continues with the nodes that differ.
    fn descend(&mut self, level: u8, nodes: &[NodeIndex], sums: &[[u64; FANOUT]]) -> Option<RepairRequest> {
        let tree = self.frozen.as_ref().map(|frozen| frozen.tree.clone()).unwrap_or_default();
        if level == 0 && tree == Tree::default() {
            self.phase = Phase::Fetching { known: Vec::new(), later: BTreeSet::new(), from: None };
            return Some(RepairRequest::Rows(Leaves::All));
        }
        let mut differing = Vec::new();
        for (node, theirs) in nodes.iter().zip(sums) {
            let own = tree.children(level, *node);
            let children = (0..FANOUT).filter(|child| own[*child] != theirs[*child]);
            differing.extend(children.map(|child| *node * FANOUT as NodeIndex + child as NodeIndex));
        }
        if level + 1 < LEVELS && !differing.is_empty() {
            self.phase = Phase::Walking { level: level + 1, nodes: differing.clone() };
            return Some(RepairRequest::Walk { level: level + 1, nodes: differing });
        }
        self.list(differing.into_iter().collect());
        None
    }

    fn list(&mut self, leaves: BTreeSet<NodeIndex>) {
        let at = RowKey { space: Space::Head, row: self.shard.0.to_be_bytes().to_vec() };
        self.phase = if leaves.is_empty() {
            Phase::Complete
        } else {
            Phase::Listing { leaves, at, list: OwnRows::new() }
        };
    }

    /// Reads at most `rows_max` own rows in the leaves that differ. Returns the request when all
    /// are read. Leaves that do not fit into the request are left for a later one.
    ///
    /// # Errors
    /// Returns [`StorageError`] if a row is damaged.
    pub(crate) fn list_on(
        &mut self,
        origins: &Origins,
        seed: Seed,
        known_max: usize,
        rows_max: usize,
    ) -> Result<Option<RepairRequest>, StorageError> {
        let (Phase::Listing { leaves, at, list }, Some(frozen)) = (&mut self.phase, &self.frozen) else {
            return Ok(None);
        };
        let mut seen = 0;
        let mut stopped = None;
        let space = at.space;
        let from = at.row.clone();
        rows::scan_shard(&frozen.rows, space, self.shard, &from, &mut |row, value| {
            if seen >= rows_max {
                stopped = Some(row.to_vec());
                return Ok(ControlFlow::Break(()));
            }
            seen += 1;
            let leaf = seed.leaf(space, row);
            let canonical = rows::canonical(origins, space, row, value)?;
            if let Some(canonical) = canonical.filter(|_| leaf <= list.limit && leaves.contains(&leaf)) {
                let hash = short(seed.row(space, row, canonical));
                list.add(leaf, OwnRow { at: RowKey { space, row: row.to_vec() }, hash }, known_max);
            }
            Ok(ControlFlow::Continue(()))
        })?;
        let start = self.shard.0.to_be_bytes().to_vec();
        match (stopped, space) {
            (Some(row), space) => *at = RowKey { space, row },
            (None, Space::Head) => *at = RowKey { space: Space::Cell, row: start },
            (None, _) => return Ok(Some(self.fetch())),
        }
        Ok(None)
    }

    fn fetch(&mut self) -> RepairRequest {
        let Phase::Listing { leaves, list, .. } = &mut self.phase else {
            unreachable!("rows are requested after the own rows were listed")
        };
        let mut leaves = core::mem::take(leaves);
        let OwnRows { mut known, limit, .. } = core::mem::replace(list, OwnRows::new());
        let later = limit.checked_add(1).map(|next| leaves.split_off(&next)).unwrap_or_default();
        let mut named = Vec::new();
        let mut asked = Vec::new();
        for leaf in leaves {
            let of_leaf = known.remove(&leaf).unwrap_or_default();
            asked.push((leaf, of_leaf.iter().map(|known| known.hash).collect()));
            named.extend(of_leaf);
        }
        self.phase = Phase::Fetching { known: named, later, from: None };
        RepairRequest::Rows(Leaves::These(asked))
    }
}
