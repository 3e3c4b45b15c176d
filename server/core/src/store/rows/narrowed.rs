//! Scans of one key that use its [counts](crate::store::counts) to read less.

use super::counts::entry;
use super::keys::{self, KeyRef};
use crate::base::expiry::Generation;
use crate::base::path::PathKind;
use crate::store::counts::{Counted, KeyCounts};
use crate::store::storage::{Look, Read, Space, StorageError, Visit, prefix_end};
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// Number of rows that are read through the index even if the key has few others. Those may have
/// left deletion markers.
const FEW_ROWS: u64 = 1_000;
/// Bytes of the name of a slot, at the end of its row.
const SLOT_ID_BYTES: usize = 16;

/// A view of the rows of a key. A scan may leave out the rows below `floor`, and the spent slots
/// unless it is of one field.
pub(crate) struct Narrowed<'a> {
    pub(crate) disk: &'a dyn Read,
    pub(crate) key: KeyRef<'a>,
    pub(crate) counts: &'a KeyCounts,
    pub(crate) floor: Generation,
}

/// The cheapest way to find the rows with a prefix.
enum ScanWay {
    Nothing,
    /// The prefix is a row.
    Get,
    /// The entries of these generations name the rows.
    Index(Vec<Generation>),
    Scan,
}

impl Narrowed<'_> {
    /// Chooses a way. `rest` is the part of the prefix after the key.
    fn way(&self, rest: Option<&[u8]>) -> ScanWay {
        let Some((kind, path)) = rest.and_then(<[u8]>::split_first) else { return ScanWay::Scan };
        let (field_kind, path_kind) = keys::split_kind(*kind).unwrap_or_default();
        let (shown, is_flat) = (self.counts.from(self.floor), path_kind != PathKind::Map);
        let nested = shown.of(Counted::Nested);
        let mark = keys::escaped_name(path).and_then(|name| path.get(name.len()..));
        let found = match (*kind, mark) {
            (keys::MEMBER_KIND, _) => shown.of(Counted::Members),
            (_, Some([keys::PATH_END])) if field_kind == keys::FIELD_HEAD_KIND => return ScanWay::Get,
            _ if is_flat => match (field_kind, path.last()) {
                (keys::FIELD_DOUBLE_KIND, _) => return ScanWay::Scan,
                (keys::FIELD_HEAD_KIND, Some(&keys::PATH_END)) => return ScanWay::Get,
                (keys::FIELD_SLOT_KIND, Some(&keys::PATH_END)) => {
                    let rows = Counted::slots_of(path_kind).map(|slots| shown.of(slots) + self.counts.dead());
                    return if rows > Some(0) { ScanWay::Scan } else { ScanWay::Nothing };
                }
                (_, Some(_)) if path_kind != PathKind::Json => 0,
                (keys::FIELD_HEAD_KIND, _) => Counted::heads_of(path_kind).map_or(0, |heads| shown.of(heads)),
                (keys::FIELD_SLOT_KIND, _) => Counted::slots_of(path_kind).map_or(0, |slots| shown.of(slots)),
                _ => 0,
            },
            (keys::FIELD_HEAD_KIND, Some([keys::PATH_ON, ..])) | (keys::FIELD_MEMBER_KIND, _) => nested,
            (keys::FIELD_HEAD_KIND, _) => shown.of(Counted::Heads) + nested,
            (keys::FIELD_SLOT_KIND, Some([mark, ..])) => {
                let live = if *mark == keys::PATH_END { shown.of(Counted::Slots) } else { nested };
                return if live + self.counts.dead() == 0 { ScanWay::Nothing } else { ScanWay::Scan };
            }
            (keys::FIELD_SLOT_KIND, _) => shown.of(Counted::Slots) + nested,
            _ => return ScanWay::Scan,
        };
        if found == 0 {
            return ScanWay::Nothing;
        }
        let pays = shown.rows() <= FEW_ROWS.max(self.counts.rows / 2);
        self.counts.indexed_from(self.floor).filter(|_| pays).map_or(ScanWay::Scan, ScanWay::Index)
    }

    /// Returns the rest of each generation's first entry, as `scan` finds it from its prefix.
    fn firsts(
        key: &[u8],
        generations: &[Generation],
        scan: impl Fn(Generation, Visit<'_>) -> Result<(), StorageError>,
    ) -> Result<Vec<Vec<u8>>, StorageError> {
        let mut rows = Vec::new();
        for generation in generations {
            let name_bytes = entry(key, *generation, &[]).len();
            scan(*generation, &mut |found, _| {
                rows.push([key, &found[name_bytes..]].concat());
                Ok(ControlFlow::Break(()))
            })?;
        }
        Ok(rows)
    }

    fn visit_row(&self, row: &[u8], visit: Visit<'_>) -> Result<ControlFlow<()>, StorageError> {
        self.disk.get(Space::Cell, row)?.map_or(Ok(ControlFlow::Continue(())), |value| visit(row, &value))
    }

    /// Visits the rows that the index names. With a slot come all slots of its counter.
    fn scan_index(
        &self,
        generations: &[Generation],
        prefix: &[u8],
        from: &[u8],
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        let key = &self.key.all_parts();
        let mut from = prefix.max(from).to_vec();
        while from.starts_with(prefix) {
            let firsts = Narrowed::firsts(key, generations, |generation, visit| {
                let [prefix, from] = [prefix, &from].map(|row| entry(key, generation, &row[key.len()..]));
                self.disk.scan(Space::Meta, &prefix, &from, visit)
            })?;
            let Some(row) = firsts.into_iter().min() else { break };
            let mut flow = ControlFlow::Continue(());
            if keys::is_slot(&row) {
                let counter = &row[..row.len().saturating_sub(SLOT_ID_BYTES).max(prefix.len())];
                self.disk.scan(Space::Cell, counter, &from, &mut |row, value| {
                    flow = visit(row, value)?;
                    Ok(flow)
                })?;
                from = prefix_end(counter).unwrap_or_default();
            } else {
                flow = self.visit_row(&row, visit)?;
                from = [&row[..], &[0]].concat();
            }
            if flow.is_break() {
                break;
            }
        }
        Ok(())
    }
}

impl Read for Narrowed<'_> {
    fn look(&self, space: Space, key: &[u8], look: Look<'_>) -> Result<(), StorageError> {
        self.disk.look(space, key, look)
    }

    fn scan(&self, space: Space, prefix: &[u8], from: &[u8], visit: Visit<'_>) -> Result<(), StorageError> {
        let key = self.key.all_parts();
        match self.way(prefix.strip_prefix(&key[..]).filter(|_| space == Space::Cell)) {
            ScanWay::Get if from <= prefix => self.visit_row(prefix, visit).map(drop),
            ScanWay::Nothing | ScanWay::Get => Ok(()),
            ScanWay::Index(generations) => self.scan_index(&generations, prefix, from, visit),
            ScanWay::Scan => self.disk.scan(space, prefix, from, visit),
        }
    }

    fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        let key = &self.key.all_parts();
        let is_of_members = space == Space::Cell && before.is_none() && prefix == self.key.members();
        let generations = match self.way(is_of_members.then_some(&[keys::MEMBER_KIND])) {
            ScanWay::Nothing => return Ok(()),
            ScanWay::Index(generations) => generations,
            ScanWay::Get | ScanWay::Scan => return self.disk.scan_back(space, prefix, before, visit),
        };
        let mut before: Option<Vec<u8>> = None;
        loop {
            let lasts = Narrowed::firsts(key, &generations, |generation, visit| {
                let entry = |row: &[u8]| entry(key, generation, &row[key.len()..]);
                self.disk.scan_back(
                    Space::Meta,
                    &entry(prefix),
                    before.as_deref().map(entry).as_deref(),
                    visit,
                )
            })?;
            match lasts.into_iter().max() {
                Some(row) if self.visit_row(&row, visit)?.is_continue() => before = Some(row),
                _ => return Ok(()),
            }
        }
    }
}
