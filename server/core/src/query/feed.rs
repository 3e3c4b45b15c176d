//! Feeds: the keys of a bucket that have changed since a position, read from the delta log.
//!
//! A feed has a [`FeedPosition`] in each shard. The frontier of a position is enough to find the
//! same position on another node ([`FeedPosition::resume`]), as long as that node's log reaches
//! back to it.
//!
//! - A changed key is reported with its present state, once for several deltas. So a feed does not
//!   report every value, but it always reports the last one.
//! - Changes of a key are reported in causal order: a later report includes everything that the
//!   earlier one did.
//! - The log lacks what a repair has brought. A position before that is lost on this node.
//! - The flush of a large database names no keys. A position before it is lost for that bucket.

use crate::base::expiry::ClusterTime;
use crate::base::hlc::Hlc;
use crate::base::id::{Dot, ShardId};
use crate::base::name::{Bucket, Key};
use crate::causal::delta::{Change, Delta, Effect};
use crate::causal::frontier::Frontier;
use crate::causal::version_vector::VersionVector;
use crate::replica::delta_log::{self, Missing, Reach, Rest};
use crate::store::range_tombstones::LiveRows;
use crate::store::rows::{KeyRef, damaged_delta};
use crate::store::storage::StorageError;
use crate::types::{Failure, View};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// Maximum size of the deltas that are read from the log at once, in bytes. At least one is read,
/// whatever its size.
const LOG_BYTES_MAX: usize = 256 << 10;

/// A replica at one moment.
#[derive(Clone, Copy)]
pub struct FeedSource<'a> {
    /// The rows.
    pub rows: &'a LiveRows<'a>,
    /// The shard.
    pub shard: ShardId,
    /// The range of the log.
    pub reach: Reach<'a>,
    /// The frontier.
    pub frontier: &'a Frontier,
    /// The cluster time. Expired keys are reported as deleted.
    pub now: ClusterTime,
}

/// The keys that a feed reports.
#[derive(Clone, Debug)]
pub struct Selection {
    /// The bucket.
    pub bucket: Bucket,
    /// The prefix of the keys.
    pub prefix: Vec<u8>,
}

/// The deltas of one shard that a feed has reported.
#[derive(Clone, Debug)]
pub struct FeedPosition {
    reported: VersionVector,
    frontier: Frontier,
}

/// The latest change of a key.
#[derive(Clone, Copy, Debug)]
pub struct KeyChange<'a> {
    /// The key.
    pub key: &'a Key,
    /// The delta.
    pub dot: Dot,
    /// The time at which the delta was made.
    pub hlc: Hlc,
}

/// A function that is told about changed keys, with a view of their present state.
pub type ReportChange<'a> = dyn FnMut(KeyChange<'_>, View<'_>) -> Result<ControlFlow<()>, Failure> + 'a;

/// The result of a search for the position that a frontier stands for.
#[derive(Clone, Debug)]
pub enum Resumed {
    /// The position.
    At(FeedPosition),
    /// The replica has not applied all of these deltas yet.
    NotYet,
    /// The log does not reach back to the position.
    Lost,
}

/// The result of a step of a feed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// Everything that the replica has applied is reported.
    End,
    /// There is more to report.
    More,
    /// The log lacks deltas that are not reported, or cannot be read.
    Lost,
}

impl FeedPosition {
    /// Returns the position after everything that a replica has applied.
    pub fn end(source: FeedSource<'_>) -> FeedPosition {
        FeedPosition::at(source.reach.vector, source.frontier)
    }

    /// Returns the position after everything that a replica had applied at some time.
    pub fn at(vector: &VersionVector, frontier: &Frontier) -> FeedPosition {
        FeedPosition { reported: vector.clone(), frontier: frontier.clone() }
    }

    /// Returns the position with this frontier.
    ///
    /// # Errors
    /// Returns [`StorageError::Io`].
    pub fn resume(source: FeedSource<'_>, frontier: &[Dot]) -> Result<Resumed, StorageError> {
        let FeedSource { rows, shard, reach, .. } = source;
        if !frontier.iter().all(|dot| reach.vector.covers(*dot)) {
            return Ok(Resumed::NotYet);
        }
        if source.frontier.dots().iter().all(|dot| frontier.contains(dot)) {
            return Ok(Resumed::At(FeedPosition::end(source)));
        }
        let mut seen = VersionVector::default();
        for dot in frontier {
            if reach.low.covers(*dot) {
                return Ok(Resumed::Lost);
            }
            let mut deps = delta_log::seen_by(rows.disk, shard, *dot)?;
            if !reach.vector.look_up_anchor(&mut deps) {
                return Ok(Resumed::Lost);
            }
            seen.join(&deps);
        }
        let mut reported = seen.clone();
        frontier.iter().for_each(|dot| reported.raise(*dot));
        if !reach.goes_on_after(&reported) {
            return Ok(Resumed::Lost);
        }
        let frontier = Frontier::new(&reported, &seen);
        Ok(Resumed::At(FeedPosition { reported, frontier }))
    }

    /// Returns the frontier of the reported deltas.
    pub fn frontier(&self) -> &Frontier {
        &self.frontier
    }

    /// True if everything that a version vector covers is reported.
    pub fn is_at(&self, vector: &VersionVector) -> bool {
        self.reported == *vector
    }

    /// Calls `report` for keys that have changed since this position, with a view of their present
    /// state, and moves the position. Ends early after the delta at which `report` breaks.
    ///
    /// # Errors
    /// Returns errors of the storage and of `report`. The keys of the next delta may have been
    /// reported then. They will be reported again.
    pub fn advance(
        &mut self,
        source: FeedSource<'_>,
        selection: &Selection,
        report: &mut ReportChange<'_>,
    ) -> Result<Progress, Failure> {
        let FeedSource { rows, shard, reach, now, .. } = source;
        if self.is_at(reach.vector) {
            return Ok(Progress::End);
        }
        let Some(Missing { deltas, rest }) = self.unreported(source)? else { return Ok(Progress::Lost) };
        if deltas.iter().any(|delta| delta.flush.as_ref() == Some(&selection.bucket)) {
            return Ok(Progress::Lost);
        }
        let mut latest = BTreeMap::new();
        for delta in &deltas {
            latest.extend(selection.changes(delta).map(|change| (&change.key, delta.dot)));
        }
        for delta in &deltas {
            let mut flow = ControlFlow::Continue(());
            for Change { key, .. } in
                selection.changes(delta).filter(|change| latest[&change.key] == delta.dot)
            {
                let view = View::new(rows, reach.vector, now, KeyRef::key(shard, &selection.bucket, key));
                if report(KeyChange { key, dot: delta.dot, hlc: delta.hlc }, view)?.is_break() {
                    flow = ControlFlow::Break(());
                }
            }
            self.reported.raise(delta.dot);
            self.frontier.add(delta);
            if flow.is_break() {
                return Ok(Progress::More);
            }
        }
        if rest == Rest::More {
            return Ok(Progress::More);
        }
        *self = FeedPosition::end(source);
        Ok(Progress::End)
    }

    /// Calls `visit` for each change since this position, in all buckets, until it breaks. Reads no
    /// key. Returns true if it has visited all, which it cannot after a flush.
    ///
    /// # Errors
    /// Returns errors of the storage.
    pub fn visit_all(
        mut self,
        source: FeedSource<'_>,
        visit: &mut dyn FnMut(&Delta, &Change) -> ControlFlow<()>,
    ) -> Result<bool, StorageError> {
        while let Some(Missing { deltas, rest }) = self.unreported(source)? {
            for delta in &deltas {
                if delta.flush.is_some()
                    || shown_changes(delta).try_for_each(|change| visit(delta, change)).is_break()
                {
                    return Ok(false);
                }
                self.reported.raise(delta.dot);
            }
            if rest != Rest::More {
                // The log gives a full version vector no deltas of further origins.
                return Ok(self.reported.includes(source.reach.vector));
            }
        }
        Ok(false)
    }

    /// Returns the next deltas; `None` if the log lacks some, or cannot be read.
    fn unreported(&self, source: FeedSource<'_>) -> Result<Option<Missing>, StorageError> {
        let FeedSource { rows, shard, reach, .. } = source;
        if !reach.goes_on_after(&self.reported) {
            return Ok(None);
        }
        match delta_log::missing(rows.disk, shard, reach, &self.reported, LOG_BYTES_MAX) {
            Err(error) if damaged_delta(&error, shard).is_some() => Ok(None),
            missing => missing.map(Some),
        }
    }
}

impl Selection {
    /// Returns the changes of selected keys in a delta.
    fn changes<'a>(&'a self, delta: &'a Delta) -> impl Iterator<Item = &'a Change> {
        let is_selected = |change: &&Change| {
            change.bucket == self.bucket && change.key.as_bytes().starts_with(&self.prefix)
        };
        shown_changes(delta).filter(is_selected)
    }
}

/// Returns the changes of a delta that clients see. A purge of spent slots is none.
fn shown_changes(delta: &Delta) -> impl Iterator<Item = &Change> {
    let is_shown =
        |change: &&Change| change.effects.iter().any(|(_, effect)| !matches!(effect, Effect::Drop { .. }));
    delta.changes.iter().filter(is_shown)
}
