//! One write to a document: runs its operations, and keeps each array within its limits.

use super::draft::{ArraySize, Document, DocumentRoom, RemovalScope};
use super::effects::effects;
use super::operation::{JsonAction, JsonOp, JsonStep};
use super::place::{self, PlaceName, TreePlace};
use super::write::DocumentEdit;
use crate::base::path::Path;
use crate::base::planted::{Bug, Planted};
use crate::causal::delta::Effect;
use crate::types::{Failure, Refusal, Stamp, Target, View};
use crate::value::item_id::ItemId;
use crate::value::json::{Json, JsonKind, NESTING_MAX};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// Maximum number of pushes and edits of a document's array since it was last set. Beyond it, an
/// array with edits is stored as one value. Without edits a push is 413: set the array, or use a
/// list. Concurrent writes may exceed the limit.
const ARRAY_ROWS_MAX: usize = 10_000;
/// Maximum size of an array with its pushes and edits, in bytes. The effect is the same, and the
/// array must still fit into one value.
const ARRAY_BYTES_MAX: usize = 4 << 20;
/// The amount that one write may read and store. A larger write is refused.
const ROOM: DocumentRoom = DocumentRoom { fields: 100_000, bytes: 32 << 20 };

/// The result of a write to a document.
pub(crate) struct EditedDocument {
    pub(crate) effects: Vec<(Path, Effect)>,
    /// Number of values that were set or removed.
    pub(crate) changed: u64,
    /// Number of arrays that an edit has stored as one value, which does not merge by item.
    pub(crate) folds: u64,
}

/// The rows that a write adds to one array.
#[derive(Default)]
struct ArrayGrowth {
    size: ArraySize,
    /// True if one of them needs data format 11.
    needs_switch: bool,
    /// True if one of them cannot be stored at all.
    is_unfit: bool,
}

/// Runs the operations of a write. `stored` has the hidden rows too. Unless the cluster
/// `is_switched` to format 11, no item gets a place.
pub(crate) fn update(
    target: &Target<'_>,
    stored: View<'_>,
    ops: &[JsonOp],
    (stamp, is_switched): (Stamp, bool),
    planted: Planted,
) -> Result<EditedDocument, Failure> {
    if !is_switched && ops.iter().any(JsonOp::is_update) {
        return Err(Refusal::NotSwitched("`update`").into());
    }
    let context = target.context.filter(|_| !target.overwrites);
    // An increment or a push that arrives later would count beside the value that contains it.
    if context.is_some_and(|context| !context.has_summands_in(target.view.vector))
        && ops.iter().any(JsonOp::may_store_sum)
        && !planted.has(Bug::ContextNotAwaited)
    {
        return Err(Refusal::ContextUnmet.into());
    }
    let document = Document { dot: stamp.dot, planted, ..Document::open(target.view, ROOM) };
    let mut edit = DocumentEdit {
        document,
        changed: 0,
        folds: 0,
        updated: 0,
        scope: RemovalScope::Context,
        context,
        stamp,
        runs: 0,
    };
    let may_edit = is_switched && !planted.has(Bug::EditFoldsArray);
    match edit.run_all(ops).and_then(|()| edit.limit_arrays(may_edit)) {
        Err(Failure::Refused(Refusal::PageRequired { .. })) => return Err(Refusal::DocumentWork.into()),
        result => result?,
    }
    let effects = effects(&edit.document.changes, (target, stored), context, stamp, planted)?;
    Ok(EditedDocument { effects, changed: edit.changed, folds: edit.folds })
}

impl DocumentEdit<'_> {
    fn run_all(&mut self, ops: &[JsonOp]) -> Result<(), Failure> {
        let pushes = |op: &JsonOp| matches!(op.action, JsonAction::Push(_));
        // Each push is a row, so a series of them becomes one.
        for series in ops.chunk_by(|one, next| pushes(one) && pushes(next) && one.path == next.path) {
            let items = || Json::joined(series.iter().filter_map(JsonOp::value).cloned());
            let joined = (series.len() > 1).then(|| JsonAction::Push(items()));
            self.scope = if series[0].is_update() { RemovalScope::All } else { RemovalScope::Context };
            self.run(&series[0].path, joined.as_ref().unwrap_or(&series[0].action))?;
            self.changed += series.len() as u64 - 1;
        }
        Ok(())
    }

    fn run(&mut self, path: &[JsonStep], action: &JsonAction) -> Result<(), Failure> {
        if path.len() > NESTING_MAX {
            return Err(Refusal::DocumentTooDeep.into());
        }
        let at = match action {
            JsonAction::Remove => return self.remove(path),
            JsonAction::Update(update) => return self.update(path, update),
            _ => self.reach(path)?,
        };
        match action {
            JsonAction::Merge(patch) if patch.kind() == JsonKind::Null && !path.is_empty() => {
                return self.remove(path);
            }
            JsonAction::Merge(patch) => return self.merge(&at, patch.clone()),
            JsonAction::Set(value) => self.replace(&at, value.clone())?,
            JsonAction::Increment(amount) => self.increment(&at, *amount)?,
            JsonAction::Push(items) => self.push(&at, items.clone())?,
            JsonAction::Insert(position, items) => self.insert(&at, *position, items.clone())?,
            JsonAction::Remove | JsonAction::Update(_) => unreachable!("they follow their paths themselves"),
        }
        self.changed += 1;
        Ok(())
    }

    /// Stores each changed array as one value if its items cannot have places.
    fn limit_arrays(&mut self, may_edit: bool) -> Result<(), Failure> {
        for (array, growth) in self.growths() {
            let before = self.document.sizes.get(&array).copied().unwrap_or_default();
            let mut must_fold = growth.is_unfit || growth.needs_switch && !may_edit;
            // The sum also counts the rows that the write replaces.
            let is_beyond = |rows, bytes| rows > ARRAY_ROWS_MAX || bytes > ARRAY_BYTES_MAX;
            if !must_fold
                && growth.size.rows > 0
                && is_beyond(before.rows + growth.size.rows, before.bytes + growth.size.bytes)
            {
                let size = self.measure(&array)?;
                must_fold = is_beyond(size.rows, size.bytes);
                if must_fold && !size.is_edited {
                    return Err(Refusal::ArrayTooLong.into());
                }
            }
            let bytes_max = before.bytes.max(ARRAY_BYTES_MAX);
            if must_fold && !growth.needs_switch && !growth.is_unfit {
                self.fold_before_pushes(&TreePlace::of(array), bytes_max.saturating_sub(growth.size.bytes))?;
            } else if must_fold {
                self.fold(&TreePlace::of(array), bytes_max)?;
            }
        }
        Ok(())
    }

    /// Folds an array without the pushes of this write, so that they outlast a concurrent fold.
    fn fold_before_pushes(&mut self, array: &TreePlace, bytes_max: usize) -> Result<(), Failure> {
        let is_push = |path: &Path, _: &mut _| array.path.leads_to(path) && *path != array.path;
        let pushes = Vec::from_iter(self.document.changes.registers.extract_if(.., is_push));
        self.fold(array, bytes_max)?;
        self.document.changes.registers.extend(pushes);
        Ok(())
    }

    /// Returns the changes of each array that lies in no other.
    fn growths(&self) -> BTreeMap<Path, ArrayGrowth> {
        let changes = &self.document.changes;
        let registers = changes.registers.iter().map(|(path, new)| (path, Some(new.as_str())));
        let increments = changes.increments.keys().map(|path| (path, Some("")));
        let removals = changes.removed.keys().map(|path| (path, None));
        let mut growths: BTreeMap<Path, ArrayGrowth> = BTreeMap::new();
        for (path, value) in registers.chain(increments).chain(removals) {
            let Some(array) = place::array_around(path) else { continue };
            let names = &path.fields()[array.fields().len()..];
            let growth = growths.entry(array).or_default();
            value.iter().for_each(|value| growth.size.add(names, value.len()));
            growth.needs_switch |=
                !matches!(PlaceName::of(&names[0]), PlaceName::Push(id) if ItemId::is_appended(id));
            let is_object_text = value.is_some_and(|value| value.starts_with('{') && value != "{}");
            growth.is_unfit |= !path.is_valid() || is_object_text;
        }
        growths
    }

    fn measure(&mut self, array: &Path) -> Result<ArraySize, Failure> {
        let mut size = ArraySize::default();
        self.document.visit(array, &mut |names, row| {
            size.add(names, row.bytes());
            ControlFlow::Continue(())
        })?;
        Ok(size)
    }
}
