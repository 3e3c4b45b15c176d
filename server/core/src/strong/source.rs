//! The answers to nodes whose copies are behind: rounds from the history, or a whole copy in parts.

use super::copy;
use super::request::Revision;
use super::rows::{self, Header};
use super::wire::{CopyPart, StrongContent};
use crate::base::id::NodeId;
use crate::cluster::round::RowChange;
use crate::store::storage::{Batch, Disk, Overlay, Snapshot, StorageError};
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// Time for which a snapshot is kept for a peer that asks nothing, in milliseconds.
const IDLE_MS: u64 = 30_000;
/// Speed of the narrowest link on which an answer arrives before it is repeated: 1 Mbit/s.
const BYTES_PER_MS_MIN: usize = 125;

/// The transfers to peers: at most one for each.
#[derive(Clone, Debug, Default)]
pub(super) struct CopySource {
    copies: BTreeMap<NodeId, SentCopy>,
    /// The last answered request of each peer, and the time until which the answer may be on its
    /// way, in milliseconds.
    under_way: BTreeMap<NodeId, (FetchPosition, u64)>,
}

/// The revision of a peer's copy, and the place that it has reached in a whole copy.
type FetchPosition = (Option<Revision>, Option<(Revision, Vec<u8>)>);

/// A whole copy at one revision.
#[derive(Clone, Debug)]
struct SentCopy {
    header: Header,
    snapshot: Snapshot,
    /// The time of the last request for a further part, or of the snapshot, in milliseconds.
    asked_ms: u64,
}

/// A peer's request for what it lacks.
pub(super) struct Fetcher {
    pub(super) peer: NodeId,
    pub(super) now_ms: u64,
    pub(super) has: Option<Revision>,
    pub(super) staged: Option<(Revision, Vec<u8>)>,
    pub(super) part_bytes_max: usize,
}

impl CopySource {
    /// Answers a peer from this node's copy; `None` if the peer lacks nothing, or if it repeats a
    /// request whose answer may be on its way.
    pub(super) fn answer(
        &mut self,
        disk: &dyn Disk,
        batch: &Batch,
        header: Header,
        fetcher: Fetcher,
    ) -> Result<Option<StrongContent>, StorageError> {
        let Fetcher { peer, now_ms, .. } = fetcher;
        let position = (fetcher.has, fetcher.staged.clone());
        if self.under_way.get(&peer).is_some_and(|(last, until_ms)| *last == position && now_ms < *until_ms) {
            return Ok(None);
        }
        let answer = self.read(disk, batch, header, fetcher)?;
        let bytes = answer.as_ref().map_or(0, StrongContent::footprint);
        self.under_way.insert(peer, (position, now_ms + (bytes / BYTES_PER_MS_MIN) as u64));
        Ok(answer)
    }

    /// Takes note that a connection has begun or ended, so that nothing is on its way.
    pub(super) fn reconnect(&mut self, peer: NodeId) {
        self.under_way.remove(&peer);
    }

    fn read(
        &mut self,
        disk: &dyn Disk,
        batch: &Batch,
        header: Header,
        Fetcher { peer, now_ms, has, staged, part_bytes_max }: Fetcher,
    ) -> Result<Option<StrongContent>, StorageError> {
        if has >= Some(header.revision) {
            return Ok(None);
        }
        if let Some(has) = has.filter(|has| *has >= header.history_from) {
            let rounds = copy::history(header.area(&Overlay { disk, batch }), &header, has)?;
            return Ok(Some(StrongContent::Rounds(rounds.into_iter().map(Arc::new).collect())));
        }
        let begun = self.copies.remove(&peer).filter(|sent| Some(sent.header.revision) > has);
        let sent = begun.unwrap_or_else(|| SentCopy {
            header,
            snapshot: Snapshot::take(disk, batch),
            asked_ms: now_ms,
        });
        let staged = staged.filter(|(revision, _)| *revision == sent.header.revision);
        let asked_ms = if staged.is_some() { now_ms } else { sent.asked_ms };
        let part = sent.part(staged.map(|(_, row)| row).unwrap_or_default(), part_bytes_max)?;
        if !part.is_last {
            self.copies.insert(peer, SentCopy { asked_ms, ..sent });
        }
        Ok(Some(StrongContent::Part(part)))
    }

    /// Drops the snapshots that nobody asks for.
    pub(super) fn tick(&mut self, now_ms: u64) {
        self.copies.retain(|_, sent| now_ms < sent.asked_ms + IDLE_MS);
    }
}

impl SentCopy {
    /// Returns the rows after a row, without the history.
    fn part(&self, after: Vec<u8>, bytes_max: usize) -> Result<CopyPart, StorageError> {
        let area = self.header.area(&self.snapshot);
        let first = [&after[..], &[0]].concat();
        let mut part = CopyPart { revision: self.header.revision, after, rows: Vec::new(), is_last: true };
        let mut bytes = 0;
        area.scan_sealed(&[], &first, &mut |row, sealed| {
            let is_history = row.first() >= Some(&rows::HISTORY);
            if is_history || bytes >= bytes_max {
                part.is_last = is_history;
                return Ok(ControlFlow::Break(()));
            }
            let change = RowChange { row: row.to_vec(), value: Some(area.unseal(row, sealed)?) };
            bytes += change.footprint();
            part.rows.push(change);
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(part)
    }
}
