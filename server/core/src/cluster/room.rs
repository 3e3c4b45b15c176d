//! Free disk space, and the deltas of peers that a node takes with little of it.
//!
//! Removals free space, so they may use the disk's reserve. A change of an expiry time counts as
//! one. But deltas are applied in causal order, so a part of the reserve is also given to the
//! writes that a removal waits for.
//!
//! | free space | from clients | from peers |
//! |---|---|---|
//! | the reserve or more | everything | everything |
//! | from three quarters of it | removals, and the writes of workers | removals, and the writes that they wait for |
//! | from 16 MiB, or a quarter if that is less | removals | removals that wait for no write |
//! | less | nothing | nothing |
//!
//! The push of an `LMOVE` counts as a removal, or a full peer would take only the half that
//! removes. A worker must record the task that it has taken. So its writes are those of a script
//! after it has taken an element, and all writes to the database but pushes for a minute after a
//! blocking pop. Workers use several connections, so their writes cannot be told from others.
//!
//! The reserve grows if the next flush and compaction would leave less than 128 MiB, as after a
//! burst of writes: a compaction deletes its old tables only at its end.
//!
//! Below the reserve a node remembers which peer has what, and gives up repairs that are still
//! fetching. When there is space again, it pulls or repairs at once. A repair that is being
//! installed continues, since its data is on the disk already. The small system shard is always
//! replicated, so that the revocation of an access token does not wait.

use crate::base::id::Dot;
use crate::base::name::DATABASES_ALL;
use crate::causal::delta::Delta;
use crate::causal::version_vector::VersionVector;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// Free bytes below which not even removals are written, unless the reserve is small.
const REMOVALS_BYTES_MIN: u64 = 16 << 20;
/// Time for which a worker counts as busy after it has taken a task, in milliseconds.
const WORK_MS: u64 = 60_000;

/// The free space of the disk, by the changes that it allows. More space sorts first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Room {
    /// All changes.
    #[default]
    Enough,
    /// Removals, the writes of workers, and the deltas of peers that a removal waits for.
    Low,
    /// Only removals.
    Removals,
    /// No changes.
    None,
}

impl Room {
    /// All values, from the most space to the least.
    pub(crate) const ALL: [Room; 4] = [Room::Enough, Room::Low, Room::Removals, Room::None];

    /// Returns the room of a disk with this free space.
    pub fn of(free_bytes: u64, reserve_bytes: u64) -> Room {
        if free_bytes >= reserve_bytes {
            Room::Enough
        } else if free_bytes >= reserve_bytes / 4 * 3 {
            Room::Low
        } else if free_bytes >= REMOVALS_BYTES_MIN.min(reserve_bytes / 4) {
            Room::Removals
        } else {
            Room::None
        }
    }

    /// True if a client's write is accepted.
    pub fn takes_write(self, is_removal: bool) -> bool {
        self == Room::Enough || is_removal && self != Room::None
    }

    /// Returns the room for one shard. The small system shard may use the whole reserve, so that
    /// the revocation of an access token never waits. A shard that moves here frees nothing.
    pub(crate) fn for_shard(self, is_system: bool, moves_here: bool) -> Room {
        if is_system || self == Room::Enough {
            Room::Enough
        } else if moves_here {
            Room::None
        } else {
            self
        }
    }
}

/// For each database, the time until which a worker counts as busy, in milliseconds.
#[derive(Clone, Debug, Default)]
pub(crate) struct BusyWorkers([u64; DATABASES_ALL as usize]);

/// The workers of one database, at one moment.
pub struct Workers<'a> {
    until_ms: &'a mut u64,
    now_ms: u64,
}

impl BusyWorkers {
    pub(crate) fn of(&mut self, database: u8, now_ms: u64) -> Workers<'_> {
        Workers { until_ms: &mut self.0[usize::from(database)], now_ms }
    }
}

impl Workers<'_> {
    /// Takes note that one of them has taken a task.
    pub fn note_task(self) {
        *self.until_ms = self.now_ms + WORK_MS;
    }

    /// True if one of them may have to write.
    pub fn are_busy(self) -> bool {
        self.now_ms < *self.until_ms
    }
}

/// The deltas of one shard that wait at peers for room.
#[derive(Clone, Debug, Default)]
pub(crate) struct Backlog {
    /// True if another pull would bring nothing for which there is room.
    pub(crate) is_stalled: bool,
    /// The last removal that a peer has sent without enough room.
    removal: Option<Dot>,
}

impl Backlog {
    /// Takes note of the removals among a peer's deltas.
    pub(crate) fn note(&mut self, deltas: &[Arc<Delta>], applied: &VersionVector) {
        for delta in deltas.iter().filter(|delta| delta.is_removal() && !applied.covers(delta.dot)) {
            let is_later = |known: Dot| applied.covers(known) || delta.past().covers(known);
            if self.removal.is_none_or(is_later) {
                self.removal = Some(delta.dot);
            }
        }
    }

    /// True if a peer has a removal that is not applied here.
    pub(crate) fn has_removal(&self, applied: &VersionVector) -> bool {
        self.removal.is_some_and(|dot| !applied.covers(dot))
    }
}

/// Drops the first unit that would add data, and all after it.
pub(crate) fn keep_removals(deltas: &mut Vec<Arc<Delta>>, applied: &VersionVector) {
    let fits =
        |unit: &&[Arc<Delta>]| unit.iter().all(|delta| delta.is_removal() || applied.covers(delta.dot));
    let count = deltas.chunk_by(|_, next| next.continues).take_while(fits).map(<[_]>::len).sum();
    deltas.truncate(count);
}
