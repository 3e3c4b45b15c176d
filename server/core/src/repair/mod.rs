//! Repair: copying the state of a replica to another one whose missing deltas are not in the log
//! any more. Merkle trees reduce the transfer to the rows that differ.
//!
//! ```text
//! receiver                                                 source
//!                             -- Open { have } ---------->  takes a snapshot: rows, tree, vector
//! freezes, takes a snapshot   <- Opened { vector, sums } --
//! compares with its own tree  -- Walk { level, nodes } --->
//!                             <- Sums ---------------------  twice, for all nodes that differ
//! reads its rows there        -- Rows { leaves, hashes } ->  reads its rows there
//! stages them                 <- Rows { rows } ------------  repeated until all rows are sent
//! installs, unfreezes         -- Close ------------------->  drops the snapshot
//! ```
//!
//! - The rows, the tree and the version vector of the source are from one moment. The receiver
//!   takes its snapshot after that, so it has all of the receiver's own writes that the source had
//!   applied. Until the end of the repair, deltas of other nodes wait at the receiver. Its own
//!   writes continue.
//! - The receiver sends one request at a time, and the source only responds. A request without a
//!   response is repeated a few times. Then the repair is given up, and nothing has changed.
//! - Fetched rows are staged on disk. When all of them are there, they are installed together with
//!   the source's version vector ([`crate::replica`], `install.rs`).
//! - An empty receiver asks for all leaves at once.
//!
//! The receiver keeps its own dots that the source has too or had not applied, and adds the
//! source's dots that it had not applied itself. Of a slot, the later marks win. Its log lacks what
//! the repair brought, so the low mark rises. A row of another shard, an unreadable row, or one
//! with dots that the source had not applied ends the repair.
//!
//! A source answers `Busy` at its limit of repairs, `NotReady` while its replica is out of service,
//! computes its tree or purges a large removal, and `Gone` when it has dropped the snapshot.

mod source;
mod receiver;
mod wire;
pub mod salvage;
pub mod parking;

use crate::base::id::ShardId;
use crate::base::name::ShardCount;
use crate::causal::version_vector::VersionVector;
use crate::store::rows::{self, RowContent};
use crate::store::storage::Space;

pub(crate) use receiver::{Received, Receiver, ReplicaSnapshot};
pub(crate) use source::{ReadOptions, Source};
pub use wire::{CanonicalRow, Leaves, RepairRefusal, RepairRequest, RepairResponse, RowKey};

/// Maximum number of bytes of row keys that a receiver keeps in memory while it waits for a
/// response. Further leaves are requested later.
pub const KNOWN_BYTES_MAX: usize = 4 << 20;

/// True if a row from a source is valid for the shard and contains only deltas that the source had
/// applied.
pub(crate) fn check_row(
    shards: ShardCount,
    shard: ShardId,
    sent: &CanonicalRow,
    theirs: &VersionVector,
) -> bool {
    let CanonicalRow { at: RowKey { space, row }, canonical } = sent;
    let lies_here = match rows::owner(*space, row) {
        Some((of, bucket, key)) => of == shard && shards.shard_of(&bucket, &key) == shard,
        None => *space == Space::Cell && rows::receipt_key(row).is_some_and(|(of, _)| of == shard),
    };
    let content = RowContent::from_canonical(*space, row, canonical);
    lies_here && content.is_ok_and(|content| content.canonical().is_some() && content.is_within(row, theirs))
}
