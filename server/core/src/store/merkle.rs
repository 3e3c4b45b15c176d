//! The Merkle tree of a replica. Two replicas compare their trees to find the rows that differ.
//!
//! The tree has a fixed shape: 16 · 16 · 16 leaves, chosen by the first bits of a row's hash. A
//! leaf is the sum of the hashes of its rows, modulo 2¹²⁸, and a node is the sum of its children.
//! So a change costs one addition, the order of changes does not matter, and nothing has to be
//! written to the disk (after DeCandia et al., *Dynamo*, 2007, §4.7; the sums after Bellare and
//! Micciancio, *Incremental Hashing*, 1997).
//!
//! - Rows are hashed in canonical form, with a seed that only the nodes of the cluster know.
//! - Roots are compared only between replicas with equal version vectors. Different roots are then
//!   reported as an error and never merged.
//! - The tree is kept in memory. After an unclean shutdown it is rebuilt in the background;
//!   [`CountProgress`] tells how far.

use crate::store::storage::Space;
use alloc::sync::Arc;
use alloc::vec::Vec;
use xxhash_rust::xxh3;

/// Number of children of a node.
pub const FANOUT: usize = 16;
/// Number of levels below the root. The last level has the leaves.
pub const LEVELS: u8 = 3;
/// Number of leaves.
pub const LEAVES: usize = FANOUT.pow(LEVELS as u32);

/// The index of a node, or of a leaf, within its level.
pub type NodeIndex = u16;

/// The seed of all hashes. It is the same on every node of a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Seed(pub u64);

impl Seed {
    /// Returns the leaf of a row.
    pub fn leaf(self, space: Space, row: &[u8]) -> NodeIndex {
        (xxh3::xxh3_64_with_seed(row, self.0 ^ space as u64) >> (64 - 4 * u32::from(LEVELS))) as NodeIndex
    }

    /// Returns the hash of a row in canonical form.
    pub fn row(self, space: Space, row: &[u8], mut canonical: Vec<u8>) -> u128 {
        // The canonical form has a definite end, so different rows never hash the same bytes.
        canonical.extend_from_slice(row);
        canonical.push(space as u8);
        xxh3::xxh3_128_with_seed(&canonical, self.0)
    }
}

/// Shortens a hash to the low half, which is sent to peers.
pub fn short(sum: u128) -> u64 {
    sum as u64
}

/// The tree. Clones share the leaves until one of them changes.
#[derive(Clone, Debug, Default)]
pub struct Tree {
    root: u128,
    /// `None` while all leaves are 0, because most shards of a small cluster are empty.
    leaves: Option<Arc<[u128]>>,
}

impl Tree {
    /// Builds a tree from its leaves.
    pub fn of_leaves(leaves: Vec<(NodeIndex, u128)>) -> Tree {
        let mut tree = Tree::default();
        for (leaf, sum) in leaves {
            tree.add(leaf, sum);
        }
        tree
    }

    /// Adds a hash to a leaf.
    pub fn add(&mut self, leaf: NodeIndex, by: u128) {
        if by == 0 {
            return;
        }
        self.root = self.root.wrapping_add(by);
        let leaves = self.leaves.get_or_insert_with(|| Arc::from(alloc::vec![0; LEAVES]));
        let sum = &mut Arc::make_mut(leaves)[usize::from(leaf) % LEAVES];
        *sum = sum.wrapping_add(by);
    }

    /// Returns the sum of all hashes.
    pub fn root(&self) -> u128 {
        self.root
    }

    /// Returns the shortened sums of a node's children. Level 0 is the root.
    pub fn children(&self, level: u8, index: NodeIndex) -> [u64; FANOUT] {
        let width = LEAVES / FANOUT.pow(u32::from(level) + 1);
        let first = usize::from(index) * FANOUT * width;
        let sum = |child: usize| {
            let leaves = self.leaves.as_deref().unwrap_or_default();
            let of_child = leaves.iter().skip(first + child * width).take(width);
            short(of_child.fold(0, |sum, leaf| sum.wrapping_add(*leaf)))
        };
        core::array::from_fn(sum)
    }

    /// Iterates over the leaves that are not 0, in ascending order.
    pub fn leaves(&self) -> impl Iterator<Item = (NodeIndex, u128)> {
        let leaves = self.leaves.as_deref().unwrap_or_default();
        leaves.iter().enumerate().filter(|(_, sum)| **sum != 0).map(|(leaf, sum)| (leaf as NodeIndex, *sum))
    }
}

impl PartialEq for Tree {
    fn eq(&self, other: &Tree) -> bool {
        match (&self.leaves, &other.leaves) {
            (Some(own), Some(others)) => own == others,
            _ => self.leaves().eq(other.leaves()),
        }
    }
}

/// The progress of rebuilding the tree from the rows of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CountProgress {
    /// All rows are counted.
    All,
    /// The rows before this one are counted.
    Before(Space, Vec<u8>),
}

impl CountProgress {
    /// True if this row is counted. Then every change of it must be counted as well.
    pub fn has(&self, space: Space, row: &[u8]) -> bool {
        match self {
            CountProgress::All => true,
            CountProgress::Before(at, next) => (space, row) < (*at, next.as_slice()),
        }
    }

    /// True if all cells are counted, even if the log is not.
    pub fn has_cells(&self) -> bool {
        matches!(self, CountProgress::All | CountProgress::Before(Space::Log, _))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn tree(rows: &[(NodeIndex, u128)]) -> Tree {
        let mut tree = Tree::default();
        for (leaf, by) in rows {
            tree.add(*leaf, *by);
        }
        tree
    }

    proptest! {
        #[test]
        fn a_node_is_the_sum_of_its_children(rows in proptest::collection::vec((0..LEAVES as NodeIndex, any::<u128>()), 0..50)) {
            let tree = tree(&rows);
            for level in 0..LEVELS {
                for index in 0..FANOUT.pow(level.into()) {
                    let sum = tree.children(level, index as NodeIndex).iter().fold(0u64, |sum, child| sum.wrapping_add(*child));
                    let own = match level.checked_sub(1) {
                        Some(above) => tree.children(above, (index / FANOUT) as NodeIndex)[index % FANOUT],
                        None => short(tree.root()),
                    };
                    prop_assert_eq!(sum, own);
                }
            }
        }

        #[test]
        fn the_order_of_changes_does_not_matter_and_removing_all_rows_gives_an_empty_tree(
            rows in proptest::collection::vec((0..LEAVES as NodeIndex, any::<u128>()), 0..50),
        ) {
            let mut tree = tree(&rows);
            let backwards: Vec<_> = rows.iter().rev().copied().collect();
            prop_assert_eq!(&tree, &self::tree(&backwards));
            prop_assert_eq!(&tree, &Tree::of_leaves(tree.leaves().collect()));
            for (leaf, by) in rows {
                tree.add(leaf, by.wrapping_neg());
            }
            prop_assert_eq!(tree.root(), 0);
            prop_assert_eq!(tree, Tree::default());
        }

        #[test]
        fn a_changed_byte_changes_the_hash(
            row in proptest::collection::vec(any::<u8>(), 1..20), canonical in proptest::collection::vec(any::<u8>(), 1..20), bit in 0..8u32,
        ) {
            let hash = |seed, row: &[u8], canonical: &[u8]| Seed(seed).row(Space::Cell, row, canonical.to_vec());
            let mut other = canonical.clone();
            other[0] ^= 1 << bit;
            prop_assert_ne!(hash(1, &row, &canonical), hash(1, &row, &other));
            prop_assert_ne!(hash(1, &row, &canonical), hash(2, &row, &canonical));
            let mut moved = row.clone();
            moved[0] ^= 1 << bit;
            prop_assert_ne!(hash(1, &row, &canonical), hash(1, &moved, &canonical));
        }
    }

    #[test]
    fn hashes_never_change() {
        // Nodes of different versions must compute the same hashes.
        let seed = Seed(7);
        assert_eq!(seed.leaf(Space::Head, b"row"), GOLDEN.0);
        assert_eq!(seed.row(Space::Head, b"row", b"content".to_vec()), GOLDEN.1);
    }

    const GOLDEN: (NodeIndex, u128) = (2392, 149967112987186752094159361088797337525);
}
