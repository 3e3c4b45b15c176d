//! The effects that the elements of flat collections may have.

use super::Effect;
use crate::base::id::NodeId;
use crate::base::path::{Path, PathKind};
use crate::causal::cell::{Head, Sibling, SlotUnit};
use crate::value::group_record;
use crate::value::item_id::ItemId;
use crate::value::json::Json;
use crate::value::score::ScoreText;
use crate::value::sketch::Sketch;
use crate::value::stream_entry::{EntryFields, EntryId, StreamState};

/// False if an effect gives a flat collection something other than its elements, or makes a field
/// such a collection.
pub(super) fn suits(effect: &Effect, path: &Path) -> bool {
    match (effect, path.fields()) {
        (Effect::Head { put: Some(Sibling { head: Some(head), .. }), .. }, _)
            if head.key_type().is_flat() =>
        {
            path.is_root()
        }
        _ if !path.is_flat() => true,
        (Effect::Remove { .. }, _) | (Effect::Head { put: None, .. }, [_, ..]) => true,
        (
            Effect::Head { put: Some(Sibling { head: Some(Head::Register(register)), .. }), .. },
            [name, ..],
        ) => is_element(path.kind(), name.as_bytes(), &register.value),
        (Effect::Increment { unit: SlotUnit::Whole, .. }, [node]) => {
            path.kind() == PathKind::Rights && node.as_bytes().len() == size_of::<NodeId>()
        }
        (Effect::Increment { unit: SlotUnit::Fine, .. }, [_, ..]) => {
            matches!(path.kind(), PathKind::Sorted | PathKind::Json)
        }
        (Effect::Reset { .. } | Effect::Drop { .. }, [_, ..]) => PathKind::WITH_SLOTS.contains(&path.kind()),
        _ => false,
    }
}

fn is_element(kind: PathKind, name: &[u8], value: &[u8]) -> bool {
    match (kind, name) {
        (PathKind::Sorted, _) => ScoreText::parse(value).is_some(),
        (PathKind::List, _) => ItemId::is_valid(name),
        (PathKind::Stream, []) => StreamState::parse(value).is_some(),
        (PathKind::Stream, _) => EntryId::from_bytes(name).is_some() && EntryFields::is_valid(value),
        (PathKind::Group, _) => group_record::is_element(name, value),
        (PathKind::Distinct, [number]) => Sketch::from_part(*number, value).is_some(),
        // A mark has no value.
        (PathKind::Json, []) => {
            value.is_empty() || Json::parse(value).is_ok_and(|json| json.as_str().len() == value.len())
        }
        (PathKind::Distinct | PathKind::Map | PathKind::Rights | PathKind::Json, _) => false,
    }
}
