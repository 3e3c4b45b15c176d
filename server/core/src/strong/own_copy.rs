//! This node's copy of the store, and all changes to it: committed rounds, a whole copy of a peer,
//! and a recovery.

use super::limits::StrongLimits;
use super::mending;
use super::request::Revision;
use super::rows::{self, AREA_PREFIX_BYTES, AreaId, Header, TOTALS, Totals};
use super::wire::CopyPart;
use crate::base::codec::Encode;
use crate::cluster::coordinator::Lineage;
use crate::cluster::round::Round;
use crate::store::rows::META_STRONG;
use crate::store::storage::{Batch, Overlay, Read, Space, StorageError, prefix_end};
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// Maximum number of rows of old copies, or of an old history, that are deleted at once.
const GARBAGE_ROWS_MAX: usize = 512;

/// The copy of this node, if it has one.
#[derive(Clone, Debug, Default)]
pub(super) struct OwnCopy {
    header: Option<Header>,
    /// The totals of the copy, as its row has them.
    totals: Totals,
    staged: Option<StagedCopy>,
    /// The highest area that may have rows.
    last_area: AreaId,
    /// The key on disk from which rows of old copies may be left.
    garbage: Option<Vec<u8>>,
    /// The revision at the last erasure, and that at the one before. The history up to the second
    /// is deleted.
    erased: [Revision; 2],
    /// True if a copy with writes was given up in this turn.
    pub(super) is_dropped: bool,
}

/// A whole copy of which some rows have come.
#[derive(Clone, Debug)]
struct StagedCopy {
    area: AreaId,
    revision: Revision,
    last_row: Vec<u8>,
    totals: Totals,
}

/// The store of the map, and its lineage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StoreName {
    pub(super) store: Lineage,
    pub(super) lineage: Lineage,
}

impl OwnCopy {
    pub(super) fn open(disk: &dyn Read) -> Result<OwnCopy, StorageError> {
        let mut copy = OwnCopy { header: rows::get_header(disk)?, ..OwnCopy::default() };
        disk.scan_back(Space::Meta, &[META_STRONG], None, &mut |key, _| {
            copy.last_area = AreaId::of(key).unwrap_or_default();
            copy.garbage = Some(Vec::new());
            Ok(ControlFlow::Break(()))
        })?;
        if let Some(header) = &mut copy.header {
            copy.last_area = copy.last_area.max(header.area);
            match header.area(disk).get(&[TOTALS]) {
                Ok(totals) => copy.totals = totals.unwrap_or_default(),
                Err(StorageError::Corrupt { .. }) => header.is_damaged = true,
                Err(error) => return Err(error),
            }
        }
        Ok(copy)
    }

    pub(super) fn header(&self) -> Option<&Header> {
        self.header.as_ref()
    }

    pub(super) fn totals(&self) -> Totals {
        self.totals
    }

    /// Returns the header, if the copy counts in a lineage.
    pub(super) fn counting(&self, lineage: Lineage) -> Option<Header> {
        self.header.filter(|header| header.counts_in(lineage))
    }

    /// Returns the revision of the copy, if it counts in a lineage.
    pub(super) fn has(&self, lineage: Lineage) -> Option<Revision> {
        self.counting(lineage).map(|header| header.revision)
    }

    /// True if the copy has revisions of a lineage, and a damaged row.
    pub(super) fn has_damaged(&self, lineage: Lineage) -> bool {
        self.header.is_some_and(|own| own.lineage == lineage && own.is_damaged && own.revision > 0)
    }

    /// Returns the revision and the last row of the whole copy that is being staged.
    pub(super) fn staged(&self) -> Option<(Revision, Vec<u8>)> {
        self.staged.as_ref().map(|staged| (staged.revision, staged.last_row.clone()))
    }

    /// Begins the copy of a store without revisions, unless there is one that counts, or a damaged
    /// one with revisions.
    pub(super) fn begin(&mut self, batch: &mut Batch, name: StoreName) {
        if self.counting(name.lineage).is_none() && !self.has_damaged(name.lineage) {
            let empty = self.next_area(0);
            self.install(batch, name, empty);
        }
    }

    /// Applies a committed round. Returns false if it is not the next one.
    pub(super) fn apply(&mut self, batch: &mut Batch, name: StoreName, round: &Round) -> bool {
        if round.from == 0 {
            self.begin(batch, name);
        }
        let header = self.counting(name.lineage).filter(|header| header.revision == round.from);
        header.inspect(|header| self.write_round(batch, *header, round)).is_some()
    }

    fn write_round(&mut self, batch: &mut Batch, mut header: Header, round: &Round) {
        assert_eq!(header.revision, round.from, "a copy takes each round once, in order");
        for change in round.revisions.iter().flatten() {
            header.area.write(batch, &change.row, change.value.clone());
            self.totals = totals_in(&change.row, change.value.as_deref()).unwrap_or(self.totals);
        }
        let bytes = round.to_bytes();
        header.revision = round.to();
        header.history_bytes += bytes.len() as u64;
        header.area.write(batch, &rows::history_row(round.to()), Some(bytes));
        self.set_header(batch, Some(header));
    }

    /// Lets the rounds go that the copy had at the last call.
    pub(super) fn age_history(&mut self) {
        self.erased = [self.header.map_or(0, |header| header.revision), self.erased[0]];
    }

    /// Deletes the oldest rounds beyond the limit of the history, and those that are too old.
    pub(super) fn cut_history(
        &mut self,
        disk: &dyn Read,
        batch: &mut Batch,
        limits: &StrongLimits,
    ) -> Result<(), StorageError> {
        let erased = self.erased[1];
        let is_old = |header: &Header| header.history_cut < erased.min(header.revision);
        let is_long = |header: &Header| header.history_bytes > limits.history_bytes_max;
        let Some(mut header) = self.header.filter(|header| is_long(header) || is_old(header)) else {
            return Ok(());
        };
        let overlay = Overlay { disk, batch };
        let area = header.area(&overlay);
        let mut oldest = Vec::new();
        area.scan_sealed(
            &[rows::HISTORY],
            &rows::history_row(header.history_cut + 1),
            &mut |row, sealed| {
                let bytes = sealed.len().saturating_sub(crate::store::rows::CHECKSUM_BYTES);
                header.history_bytes = header.history_bytes.saturating_sub(bytes as u64);
                header.history_cut =
                    rows::number_of_row(row).ok_or_else(|| area.corrupt(row))?.min(header.revision);
                oldest.push(row.to_vec());
                let goes_on = is_long(&header) || is_old(&header) && oldest.len() < GARBAGE_ROWS_MAX;
                Ok(if goes_on { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
            },
        )?;
        oldest.iter().for_each(|row| header.area.write(batch, row, None));
        if oldest.is_empty() {
            // A recovery has raised the revision without a round.
            header.history_cut = header.history_cut.max(erased.min(header.revision));
        }
        header.history_from = header.history_from.max(header.history_cut);
        self.set_header(batch, Some(header));
        Ok(())
    }

    /// Stages a part of a whole copy, and installs the copy with its last part. Returns false if
    /// the part is not the next one.
    pub(super) fn stage(&mut self, batch: &mut Batch, name: StoreName, part: CopyPart) -> bool {
        if part.after.is_empty() && self.staged.as_ref().is_none_or(|staged| staged.revision != part.revision)
        {
            self.give_up_staging();
            self.staged = Some(self.next_area(part.revision));
        }
        let is_next =
            |staged: &mut StagedCopy| staged.revision == part.revision && staged.last_row == part.after;
        let Some(mut staged) = self.staged.take_if(is_next) else { return false };
        for change in part.rows {
            staged.totals = totals_in(&change.row, change.value.as_deref()).unwrap_or(staged.totals);
            staged.area.write(batch, &change.row, change.value);
            staged.last_row = change.row;
        }
        if part.is_last {
            self.install(batch, name, staged);
        } else {
            self.staged = Some(staged);
        }
        true
    }

    pub(super) fn give_up_staging(&mut self) {
        if self.staged.take().is_some() {
            self.garbage = Some(Vec::new());
        }
    }

    fn next_area(&mut self, revision: Revision) -> StagedCopy {
        self.last_area.0 += 1;
        StagedCopy { area: self.last_area, revision, last_row: Vec::new(), totals: Totals::default() }
    }

    fn install(&mut self, batch: &mut Batch, StoreName { store, lineage }: StoreName, staged: StagedCopy) {
        let StagedCopy { area, revision, totals, .. } = staged;
        self.is_dropped |= self.header.is_some_and(|old| old.lineage != lineage && old.revision > 0);
        self.garbage = Some(Vec::new());
        self.totals = totals;
        let (history_from, history_cut) = (revision, revision);
        let header = Header {
            store,
            lineage,
            area,
            revision,
            is_damaged: false,
            history_from,
            history_cut,
            history_bytes: 0,
        };
        self.set_header(batch, Some(header));
    }

    /// Gives up the copy if it is of another store.
    pub(super) fn keep_only(&mut self, batch: &mut Batch, store: Option<Lineage>) {
        let Some(old) = self.header.filter(|old| Some(old.store) != store) else { return };
        self.is_dropped |= old.revision > 0;
        self.garbage = Some(Vec::new());
        self.totals = Totals::default();
        self.set_header(batch, None);
    }

    /// Makes the copy the first one of a new lineage, at a higher revision. `accepted` is a round
    /// that the lost voters may have committed. Damaged rows are lost.
    pub(super) fn recover(
        &mut self,
        disk: &dyn Read,
        batch: &mut Batch,
        name: StoreName,
        accepted: Option<&Round>,
        revision: Revision,
    ) -> Result<(), StorageError> {
        if self.header.is_none() {
            self.begin(batch, name);
        }
        let header = self.header.expect("the copy was begun");
        if let Some(round) = accepted.filter(|round| round.from == header.revision) {
            self.write_round(batch, header, round);
        }
        let header = self.header.expect("the copy was begun");
        if header.is_damaged {
            let changes = mending::changes(header.area(&Overlay { disk, batch }))?;
            changes.into_iter().for_each(|change| header.area.write(batch, &change.row, change.value));
        }
        let changes = mending::without_checkpoints(header.area(&Overlay { disk, batch }))?;
        changes.into_iter().for_each(|change| header.area.write(batch, &change.row, change.value));
        assert!(revision > header.revision, "fencing tokens rise through a recovery");
        self.totals.recovered = revision;
        header.area.write(batch, &[TOTALS], Some(self.totals.to_bytes()));
        let lineage = name.lineage;
        self.set_header(
            batch,
            Some(Header { lineage, revision, history_from: revision, is_damaged: false, ..header }),
        );
        Ok(())
    }

    /// Takes note of a damaged row. If the row is in the history, the history begins after it;
    /// otherwise the copy counts no more. Returns false if that changes nothing.
    pub(super) fn damage(&mut self, batch: &mut Batch, key: &[u8]) -> bool {
        let Some(header) = self.header.filter(|header| AreaId::of(key) == Some(header.area)) else {
            return false;
        };
        let next = if key.get(AREA_PREFIX_BYTES) == Some(&rows::HISTORY) {
            let damaged = rows::number_of_row(&key[AREA_PREFIX_BYTES..]).unwrap_or(header.revision);
            Header { history_from: damaged.clamp(header.history_from, header.revision), ..header }
        } else {
            Header { is_damaged: true, ..header }
        };
        self.set_header(batch, Some(next));
        next != header
    }

    fn set_header(&mut self, batch: &mut Batch, header: Option<Header>) {
        let is_in_order = |header: &Header| {
            header.history_cut <= header.history_from && header.history_from <= header.revision
        };
        assert!(header.as_ref().is_none_or(is_in_order), "the history ends at the revision: {header:?}");
        self.header = header;
        rows::put_header(batch, header.as_ref());
    }

    pub(super) fn has_garbage(&self) -> bool {
        self.garbage.is_some()
    }

    /// Deletes some rows of old copies.
    pub(super) fn collect_garbage(&mut self, disk: &dyn Read, batch: &mut Batch) -> Result<(), StorageError> {
        let Some(from) = self.garbage.take() else { return Ok(()) };
        let in_use = [self.header.map(|header| header.area), self.staged.as_ref().map(|staged| staged.area)];
        let mut old = Vec::new();
        Overlay { disk, batch }.scan(Space::Meta, &[META_STRONG], &from, &mut |key, _| {
            self.garbage = match AreaId::of(key) {
                Some(area) if in_use.contains(&Some(area)) => prefix_end(&area.key(&[])),
                _ if old.len() == GARBAGE_ROWS_MAX => Some(key.to_vec()),
                _ => None,
            };
            if self.garbage.is_some() {
                return Ok(ControlFlow::Break(()));
            }
            old.push(key.to_vec());
            Ok(ControlFlow::Continue(()))
        })?;
        old.into_iter().for_each(|key| batch.delete(Space::Meta, key));
        Ok(())
    }
}

/// Returns the totals, if this is their row.
fn totals_in(row: &[u8], value: Option<&[u8]>) -> Option<Totals> {
    Totals::from_bytes(value.filter(|_| row == [TOTALS])?).ok()
}
