//! The answer to a write that was applied before.

use super::{PreparedWrite, WriteRequest};
use crate::base::id::Dot;
use crate::base::path::{Field, PathKind};
use crate::causal::cell::Type;
use crate::store::rows::{self, KeyRef};
use crate::store::storage::StorageError;
use crate::types::bounded::Rights;
use crate::types::counter::Slots;
use crate::types::distinct::{self, DistinctChange};
use crate::types::elements::{Elements, Removal};
use crate::types::list::{ListChange, ListOp};
use crate::types::shown::ShownKey;
use crate::types::stream::StreamChange;
use crate::types::{Failure, View, Write, Written, extremum, present, sorted};
use crate::value::item_id::{End, ItemId};
use crate::value::stream_entry::EntryId;
use alloc::vec::Vec;

/// Returns the present state of the key, as after a write that changes nothing. `copy` is the delta
/// that the request has made.
///
/// # Errors
/// Returns errors of the storage.
pub fn repeated(view: View<'_>, request: &WriteRequest, copy: Dot) -> Result<PreparedWrite, Failure> {
    let (key, head) = ShownKey::open(view)?;
    let view = key.view();
    let found = head.heads().map(|(_, head)| head.key_type()).find(|is| request.write.fits(*is));
    let key_type =
        found.or(request.named.filter(|named| *named >= Type::Bounded)).or(request.write.default_type());
    let slots = if key_type == Some(Type::Counter) { Slots::read(view)? } else { Slots::default() };
    let left =
        |kind| Elements::open(view, kind).map(|it| Removal { count: it.count(), ..Removal::default() });
    let written = match (&request.write, key_type) {
        (Write::Observe(numbers), Some(key_type)) => {
            Written::Extremum(key_type, extremum::update(&head, key_type, numbers).1)
        }
        (Write::Sorted(ops), _) => Written::Sorted(sorted::present(view, ops)?),
        (Write::Delete, _) | (_, None) => Written::Done,
        (Write::Touch, Some(key_type)) => present(view, &head, key_type, &slots),
        (Write::List(ops), Some(Type::List))
            if let Some(last) = ops.iter().rfind(|op| op.value().is_some()) =>
        {
            let names = stored_names(view, copy)?;
            let name = if matches!(last, ListOp::Push(End::Front, _)) { names.first() } else { names.last() };
            let id = name.and_then(|name| ItemId::from_bytes(name.as_bytes()));
            Written::List(ListChange::Stored { id, count: left(PathKind::List)?.count }.into())
        }
        (_, Some(Type::List)) => Written::List(ListChange::Removed(left(PathKind::List)?).into()),
        (write, Some(Type::Stream)) if write.adds_element() => {
            let id = stored_names(view, copy)?.last().and_then(|name| EntryId::from_bytes(name.as_bytes()));
            Written::Stream(StreamChange::Appended(id))
        }
        (_, Some(Type::Stream)) => Written::Stream(StreamChange::Removed(left(PathKind::Stream)?)),
        (_, Some(Type::Bounded)) => Written::Bounded(Rights::read(view)?.value()),
        (Write::Json(_) | Write::Map(_), Some(Type::Json)) => Written::Json(0),
        (_, Some(Type::Distinct)) => Written::Distinct(DistinctChange {
            is_changed: false,
            estimate: Some(distinct::read(view)?.estimate()),
        }),
        (_, Some(key_type)) => present(view, &head, key_type, &slots),
    };
    let exists = found.is_some() || view.is_plain && key_type == Some(Type::Counter) && head.has_type();
    let expiry = head.expiry().filter(|_| exists);
    Ok(PreparedWrite { delta: None, written, slots: slots.seen(), expiry, folds: 0 })
}

/// Returns the names of the elements that a delta has stored in the key, ascending. The list is
/// empty if the log lacks the delta.
fn stored_names(view: View<'_>, copy: Dot) -> Result<Vec<Field>, StorageError> {
    let KeyRef { shard, bucket, key, .. } = view.key_ref;
    let changes = rows::get_delta(view.rows.disk, shard, copy)?.into_iter().flat_map(|delta| delta.changes);
    let effects =
        changes.filter(|change| change.bucket == *bucket && change.key == *key).flat_map(|it| it.effects);
    Ok(effects
        .filter(|(_, effect)| effect.adds())
        .filter_map(|(path, _)| path.fields().first().cloned())
        .collect())
}
