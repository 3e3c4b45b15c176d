//! The HyperLogLog: a [sketch](crate::value::sketch) whose parts are elements.
//!
//! Concurrent values of a part merge by their maximum, so the result is that of all members. A
//! deletion leaves the parts that were written beside it.

use super::elements::replacement;
use super::{Stamp, Target, View, head_if_missing};
use crate::base::name::ContentType;
use crate::base::path::{Field, Path, PathKind};
use crate::causal::cell::{Blob, Cell, Head, Sibling};
use crate::causal::delta::{self, Effect};
use crate::store::storage::StorageError;
use crate::value::sketch::{PARTS, Sketch};
use alloc::vec::Vec;

/// The result of a write to a HyperLogLog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DistinctChange {
    /// True if the write has raised a register, or created the sketch.
    pub is_changed: bool,
    /// The estimate afterwards, if the write has asked for it.
    pub estimate: Option<u64>,
}

/// Reads all parts.
pub(crate) fn read(view: View<'_>) -> Result<Sketch, StorageError> {
    let parts = (0..PARTS).map(|number| Ok(merged(number, &view.at(&path(number)).head()?)));
    parts.collect::<Result<Vec<_>, _>>().map(Sketch::union)
}

/// Returns the effects that add the members of a sketch.
pub(crate) fn update(
    Target { view, head, .. }: &Target<'_>,
    added: &Sketch,
    estimates: bool,
    stamp: Stamp,
) -> Result<(Vec<(Path, Effect)>, DistinctChange), StorageError> {
    let put = |old: &Cell<Sibling>, part: &Sketch| {
        replacement(
            old,
            Some(Blob { content_type: ContentType::OCTET_STREAM, value: part.part_bytes() }),
            stamp,
        )
    };
    let mut effects = Vec::new();
    for (number, more) in added.parts() {
        let old = view.at(&path(number)).head()?;
        let before = merged(number, &old);
        let after = Sketch::union([before.clone(), more]);
        effects.extend((after != before).then(|| (path(number), put(&old, &after))));
    }
    // A sketch without members needs a row to exist.
    if *added == Sketch::default() && !view.parts()?.flat_kinds().any(|kind| kind == PathKind::Distinct) {
        effects.push((path(0), put(&Cell::default(), added)));
    }
    let is_changed = !effects.is_empty();
    effects
        .extend(head_if_missing(head, Head::Distinct).filter(|_| is_changed).map(|it| (Path::default(), it)));
    delta::sort(&mut effects);
    let estimate =
        estimates.then(|| read(*view)).transpose()?.map(|old| Sketch::union([old, added.clone()]).estimate());
    Ok((effects, DistinctChange { is_changed, estimate }))
}

fn path(number: u8) -> Path {
    PathKind::Distinct.element(Field::from_bytes(&[number]).expect("the name is short"))
}

fn merged(number: u8, part: &Cell<Sibling>) -> Sketch {
    Sketch::union(part.payloads().filter_map(|sibling| Sketch::from_part(number, sibling.bytes()?.1)))
}
