//! Keeping the [order](crate::store::order) of collections equal to their rows.
//!
//! An element is placed anew from all its rows, whatever has changed them: a delta, a repair, a
//! purge or the first count.

use super::edit::Edit;
use crate::base::expiry::Generation;
use crate::base::path::{Field, Path, PathKind};
use crate::causal::delta::Spared;
use crate::store::counts::{Coverage, Weight};
use crate::store::order::{Forest, OrderTree, Placed};
use crate::store::order_tree::Pages;
use crate::store::rows::{self, KeyRef, Reweighed};
use crate::store::storage::{Read, Space, StorageError};
use crate::types::{elements, sorted};
use crate::value::score::{Place, Score};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Range;

impl Edit<'_, '_> {
    /// Places the members whose rows have changed since the last call. The rows must be counted.
    pub(super) fn reorder(&mut self) -> Result<(), StorageError> {
        let changed = core::mem::take(&mut self.tally.ranked);
        let mut keys: BTreeMap<_, BTreeSet<Path>> = BTreeMap::new();
        for row in changed.into_iter().filter(|_| *self.coverage != Coverage::Nothing) {
            let Some((_, bucket, key, path)) = rows::location(Space::Cell, &row) else {
                return Err(StorageError::Corrupt { space: Space::Cell, key: row, why: "invalid key" });
            };
            keys.entry((bucket, key)).or_default().insert(path);
        }
        let shard = self.shard;
        keys.iter()
            .try_for_each(|((bucket, key), paths)| self.reorder_key(KeyRef::key(shard, bucket, key), paths))
    }

    /// Moves the items or entries that a wipe spares from the trees `before` it into new ones, and
    /// has them counted again. The trees tell their generations, so no value is read.
    pub(super) fn keep_range(
        &mut self,
        key: KeyRef<'_>,
        spared: &Spared,
        before: &Forest,
        forest: &mut Forest,
    ) -> Result<(), StorageError> {
        let (prefix, mut pages) = (key.all_parts(), Pages::new(key));
        for (tree, places) in pages.spared(&self.rows(), before, spared)? {
            let len = places.len() as u64;
            pages.remove_first(&self.rows(), tree.root, len)?;
            forest.trees.iter_mut().filter(|old| old.root == tree.root).for_each(|old| old.len -= len);
            let root = pages.build(forest, &places);
            forest.trees.push(OrderTree { root, len, ..tree.clone() });
            let after = Weight::Live(Generation(tree.floors.end.0 - 1));
            for id in places.iter().map(Place::as_bytes) {
                rows::put_placed(
                    self.draft.batch,
                    &prefix,
                    (tree.kind, id),
                    &[Placed { root, score: Score::ZERO }],
                );
                let (_, row) =
                    key.at(&tree.kind.element(Field::from_bytes(id).map_err(|_| pages.wrong())?)).head();
                self.tally.reweighed.push(Reweighed { row, before: Weight::Dead, after, is_settled: false });
            }
        }
        pages.write(self.draft.batch);
        forest.trees.retain(|tree| tree.len > 0);
        Ok(())
    }

    fn reorder_key(&mut self, key: KeyRef<'_>, members: &BTreeSet<Path>) -> Result<(), StorageError> {
        let mut counts = self.read(|rows| rows.counts(key))?;
        let has_slots = self.coverage.may_have_ranked_slots(&counts);
        let (prefix, before) = (key.all_parts(), counts.forest.clone());
        let mut pages = Pages::new(key);
        for path in members {
            let name = (path.kind(), path.fields()[0].as_bytes());
            let scores = self.read(|rows| match path.kind() {
                PathKind::Sorted => sorted::scores_by_floor(rows, rows.origins, key.at(path), has_slots),
                _ => Ok(Vec::from_iter(
                    elements::floors(rows, rows.origins, key.at(path))?.zip(Some(Score::ZERO)),
                )),
            })?;
            let old = rows::get_placed(&self.rows(), &prefix, name)?;
            let new = place(&self.rows(), &mut pages, &mut counts.forest, name, &old, scores)?;
            if new != old {
                rows::put_placed(self.draft.batch, &prefix, name, &new);
            }
        }
        pages.write(self.draft.batch);
        counts.forest.trees.retain(|tree| tree.len > 0);
        if counts.forest != before {
            rows::put_counts(self.draft.batch, &prefix, &counts);
        }
        Ok(())
    }
}

/// Moves a member from its old places to those of its scores, and returns these.
fn place(
    disk: &dyn Read,
    pages: &mut Pages<'_>,
    forest: &mut Forest,
    (kind, name): (PathKind, &[u8]),
    old: &[Placed],
    mut scores: Vec<(Range<Generation>, Score)>,
) -> Result<Vec<Placed>, StorageError> {
    let mut new = Vec::new();
    for placed in old {
        let tree = forest.trees.iter_mut().find(|tree| tree.root == placed.root && tree.len > 0);
        let tree = tree.ok_or_else(|| pages.wrong())?;
        if let Some(at) =
            scores.iter().position(|(floors, score)| (floors, *score) == (&tree.floors, placed.score))
        {
            scores.remove(at);
            new.push(*placed);
        } else {
            // Nobody reads a wiped tree. Emptying it from the front touches the fewest pages.
            if tree.floors.is_empty() {
                pages.remove_first(disk, tree.root, 1)?;
            } else {
                pages.remove(disk, tree.root, &Place::of_element(kind, placed.score, name))?;
            }
            tree.len -= 1;
        }
    }
    for (floors, score) in scores {
        let at =
            forest.trees.iter().position(|tree| tree.kind == kind && tree.floors == floors).unwrap_or_else(
                || {
                    let root = pages.plant(forest);
                    forest.trees.push(OrderTree { kind, root, floors, len: 0 });
                    forest.trees.len() - 1
                },
            );
        forest.trees[at].len += 1;
        let root = forest.trees[at].root;
        pages.insert(disk, forest, root, Place::of_element(kind, score, name))?;
        new.push(Placed { root, score });
    }
    Ok(new)
}
