//! Reading the rows that a write will need, before the node runs it.
//!
//! A rehearsal changes nothing, and may use an older state than the write. Its only purpose is that
//! the disk's cache has the rows afterwards.

use crate::base::hlc::Clock;
use crate::base::id::OriginId;
use crate::base::idempotency::ReceiptChange;
use crate::base::name::{Bucket, Key};
use crate::base::path::{Path, PathKind};
use crate::causal::delta::{Delta, Effect, Spared};
use crate::query::feed::FeedSource;
use crate::replica::write::{self, Author, WriteRequest, Written};
use crate::replica::{Replica, ReplicaConfig, StoredReplica};
use crate::store::order_tree::Pages;
use crate::store::range_tombstones::{self, TombstoneScope};
use crate::store::rows::{self, HeadRow, KeyRef};
use crate::store::storage::{Read, Space, StorageError};
use crate::types::bounded::Owners;
use crate::types::shown::StoredKey;
use crate::types::{Failure, View};
use crate::value::decimal::Decimal;
use crate::value::score::{Place, Score, ScoreText};
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// Number of rows that a removal reads before it writes a range tombstone instead, unless the node
/// is configured otherwise.
pub(crate) const REMOVAL_ROWS_MAX: usize = 1_000;
/// The author of the deltas that are made only to learn their effects.
const NOBODY: OriginId = OriginId(1);

/// Reads the rows of a client's write. Returns the result that it would have without its context,
/// and without the policy of its bucket.
///
/// # Errors
/// Those of [`write::prepare`].
pub fn write(
    source: FeedSource<'_>,
    bucket: &Bucket,
    key: &Key,
    is_plain: bool,
    request: &WriteRequest,
) -> Result<Written, Failure> {
    let FeedSource { rows, shard, reach, now, .. } = source;
    let stored = StoredReplica { vector: reach.vector.clone(), ..StoredReplica::default() };
    let config = ReplicaConfig { removal_rows_max: REMOVAL_ROWS_MAX, ..ReplicaConfig::default() };
    let replica = Replica::open(shard, NOBODY, config, stored);
    let view = View::new(rows, reach.vector, now, KeyRef::key(shard, bucket, key)).plain(is_plain);
    let author = Author {
        origin: NOBODY,
        clock: &mut Clock::default(),
        wall_ms: now.0,
        is_pinned: true,
        is_switched: true,
    };
    // The anchor of a context is known only to the real replica.
    let without_context =
        request.context.as_ref().map(|_| WriteRequest { context: None, overwrites: true, ..request.clone() });
    let request = without_context.as_ref().unwrap_or(request);
    let Some(made) =
        write::prepare(&replica, view, author, &|_| Ok(None), Ok(None), &|_| Owners::sole(), request)?
    else {
        return Ok(Written::Done);
    };
    made.delta.iter().try_for_each(|made| delta(source, made))?;
    Ok(made.written)
}

/// Reads the rows that [`Replica::apply`] needs for a delta.
///
/// # Errors
/// Returns errors of the storage.
pub fn delta(source: FeedSource<'_>, delta: &Delta) -> Result<(), StorageError> {
    let (disk, origins) = (source.rows.disk, source.rows.origins);
    for change in &delta.changes {
        let root = KeyRef::key(source.shard, &change.bucket, &change.key);
        let mut keeps_head = rows::head_row(disk, origins, root)? == HeadRow::Head;
        let stored = StoredKey::new(View::new(source.rows, source.reach.vector, source.now, root));
        let (view, is_counted) = (stored.view(), source.rows.range_tombstones.is_counted);
        let disk = view.disk;
        if is_counted && change.bucket.database().is_some() {
            rows::get_key_count(disk, source.shard, &change.bucket)?;
            source.rows.wiped().has_key(root)?;
        }
        for (path, effect) in &change.effects {
            let key = root.at(path);
            // The count of fields depends on the head and the slots of each.
            if !path.fields().is_empty() && view.counts()?.is_some() {
                rows::get_head(disk, origins, key)?;
                rows::slots(disk, key)?;
            }
            if path.is_flat() {
                places(view, path, effect)?;
            }
            match effect {
                Effect::Head { put, .. } if path.is_root() => {
                    keeps_head = put.as_ref().is_some_and(|sibling| sibling.head.is_some() || keeps_head);
                }
                Effect::Head { .. } | Effect::TakeTime { .. } | Effect::Disable { .. } => {
                    rows::get_head(disk, origins, key)?;
                }
                Effect::Member { member, .. } => {
                    view.counts()?;
                    rows::get_member(disk, origins, key, member)?;
                }
                Effect::Wipe { spared, .. } => wipe(view, spared.as_ref())?,
                Effect::Clear { .. } => removal(disk, key, TombstoneScope::Members)?,
                Effect::Remove { .. } | Effect::Purge { .. } => {
                    removal(disk, key, TombstoneScope::Members)?;
                    removal(disk, key, TombstoneScope::Subtree)?;
                    for kind in PathKind::FLAT.into_iter().filter(|_| matches!(effect, Effect::Purge { .. }))
                    {
                        removal(disk, root.at(kind.top()), TombstoneScope::Subtree)?;
                    }
                }
                Effect::Increment { .. } => drop(rows::slots(disk, key)?),
                Effect::Reset { .. } | Effect::Drop { .. } => {
                    rows::slots(disk, key)?;
                    rows::doubles(disk, key)?;
                }
            }
        }
        // A key without a head needs a placeholder if it has content.
        if !keeps_head {
            rows::look_at_parts(disk, root)?;
        }
    }
    if let Some(ReceiptChange::Add(request)) = delta.receipts {
        rows::get_receipts(disk, origins, source.shard, request.key)?;
    }
    Ok(())
}

/// Reads the counts, and the rows or pages that the spared elements need.
fn wipe(view: View<'_>, spared: Option<&Spared>) -> Result<(), StorageError> {
    let Some((counts, spared)) = view.counts()?.zip(spared) else { return Ok(()) };
    if spared.kind == PathKind::Sorted {
        for name in &*spared.names {
            let path = Path::ranked(name.clone());
            rows::get_head(view.disk, view.origins, view.key_ref.at(&path))?;
            rows::slots(view.disk, view.key_ref.at(&path))?;
            rows::get_placed(view.disk, &view.key_ref.all_parts(), (spared.kind, name.as_bytes()))?;
        }
        return Ok(());
    }
    let pages = Pages::new(view.key_ref);
    for (tree, places) in pages.spared(view.disk, &counts.forest, spared)? {
        pages.collect(view.disk, tree.root, 0..places.len() as u64, &mut Vec::new())?;
    }
    Ok(())
}

/// Reads the pages at the place that an element has, and at the one that an effect gives it.
fn places(view: View<'_>, path: &Path, effect: &Effect) -> Result<(), StorageError> {
    let ([name], Some(counts)) = (path.fields(), view.counts()?) else { return Ok(()) };
    let old = rows::get_placed(view.disk, &view.key_ref.all_parts(), (path.kind(), name.as_bytes()))?;
    let new = match effect {
        _ if !path.is_ranked() => Some(Score::ZERO),
        Effect::Head { put: Some(sibling), .. } => {
            sibling.bytes().and_then(|(_, text)| ScoreText::parse(text)).map(|it| it.score)
        }
        Effect::Increment { amount, .. } => {
            Score::new(old.last().map_or(0.0, |placed| placed.score.get()) + Decimal(*amount).to_float())
        }
        _ => None,
    };
    let pages = Pages::new(view.key_ref);
    for score in old.iter().map(|placed| placed.score).chain(new) {
        for tree in counts.forest.trees.iter().filter(|tree| tree.kind == path.kind()) {
            pages.rank(view.disk, tree.root, &Place::of_element(tree.kind, score, name.as_bytes()))?;
        }
    }
    Ok(())
}

fn removal(disk: &dyn Read, key: KeyRef<'_>, scope: TombstoneScope) -> Result<(), StorageError> {
    let mut count = 0;
    range_tombstones::prefixes(key, scope).iter().try_for_each(|prefix| {
        disk.scan(Space::Cell, prefix, &[], &mut |_, _| {
            count += 1;
            Ok(if count > REMOVAL_ROWS_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })
    })
}
