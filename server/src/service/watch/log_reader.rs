//! A watcher that is behind, and reads the delta log by itself.

use crate::node::published::{Published, ReplicaTable};
use crate::planted::planted;
use crate::service::error::ServiceError;
use crate::service::reply::{ChangedKey, key_bytes};
use crate::service::request::{Consistency, ShardSet};
use crate::service::state::Service;
use crate::service::{local, sessions};
use meridian_api::error::Code;
use meridian_api::session::Session;
use meridian_core::base::expiry::ClusterTime;
use meridian_core::base::id::{Dot, OriginId, ShardId};
use meridian_core::base::planted::Bug;
use meridian_core::query::feed::{FeedPosition, KeyChange, Progress, Resumed, Selection};
use meridian_core::query::listing::{self, ListedValue};
use meridian_core::types::{Failure, Refusal, View};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Number of bytes after which the events that are sent at once end. The last event may exceed it.
pub(super) const CHUNK_BYTES: usize = 256 << 10;
/// Number of bytes of events from which further values are left out, because one delta may change
/// many large keys.
const VALUES_BYTES_MAX: usize = 16 << 20;
/// Maximum time for which a watcher reads the log at once. Then it is another one's turn.
const READ_TIME_MAX: Duration = Duration::from_millis(50);
/// Maximum time for the node to receive the deltas that a cursor has seen. Then the cursor is
/// refused.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(5);

/// The reported deltas of each watched shard.
pub(super) type Positions = Vec<(ShardId, FeedPosition)>;

/// Returns the positions of a cursor, or the newest ones without a cursor. Waits for deltas that
/// the node has not received yet.
pub(super) async fn begin(
    service: &Service,
    shards: &ShardSet,
    cursor: Option<&Session>,
) -> Result<Positions, ServiceError> {
    if let Some(cursor) = cursor {
        let consistency = Consistency { timeout: CATCH_UP_TIME_MAX, ..Consistency::default() };
        let waited = sessions::catch_up_all(service, cursor, shards, &consistency).await;
        waited.map_err(|error| if error.problem.code == Code::SessionLost { lost() } else { error })?;
    }
    let node = service.node.clone();
    let (shards, cursor) = (shards.clone(), cursor.cloned());
    let search = move || node.read_published(|published| find(published, &shards, cursor.as_ref()));
    local::on_other_thread(&service.feed_readers, search).await?.ok_or_else(lost)
}

/// Returns the positions of a cursor; `None` if the log does not reach back to it.
fn find(
    published: &Published,
    shards: &ShardSet,
    cursor: Option<&Session>,
) -> Result<Option<Positions>, Failure> {
    let cursor = cursor.filter(|_| !planted().has(Bug::ResumedAtEnd));
    let mut positions = Vec::new();
    for shard in shards.iter().copied() {
        // A position does not depend on the time.
        let resumed = published.with_feed(ClusterTime(0), shard, |source| {
            let Some(cursor) = cursor else { return Ok(Resumed::At(FeedPosition::end(source))) };
            let Some(seen) = cursor.seen(shard.0) else { return Ok(Resumed::Lost) };
            let dots: Vec<Dot> =
                seen.iter().map(|delta| Dot::new(OriginId(delta.origin), delta.seq)).collect();
            FeedPosition::resume(source, &dots)
        })?;
        match resumed? {
            Resumed::At(position) => positions.push((shard, position)),
            Resumed::NotYet | Resumed::Lost => return Ok(None),
        }
    }
    Ok(Some(positions))
}

pub(super) fn lost() -> ServiceError {
    let detail = "this node cannot tell what has changed since the cursor: use another node, or begin again with \
                  `since=start`, which sends all keys first";
    ServiceError::new(Code::CursorTooOld, detail)
}

/// The result of reading the log.
pub(super) enum LogRead {
    /// All changes up to this state are reported.
    End(Arc<ReplicaTable>),
    /// There is more.
    More,
    /// The state of a key is unknown until its removed rows are purged.
    Purging,
    /// The log of a shard does not have all changes.
    Lost,
}

/// Reads the logs of the watched shards until there are enough events or the time is over. Rotates
/// the positions, so that busy shards do not keep others waiting.
pub(super) fn read(
    service: &Service,
    published: &Published,
    selection: &Selection,
    positions: &mut Positions,
    events: &mut Vec<ChangedKey>,
) -> Result<LogRead, Failure> {
    let now = service.node.cluster_time();
    let end = Instant::now() + READ_TIME_MAX;
    let is_plain = published.is_plain(&selection.bucket)?;
    let mut bytes = 0;
    let mut report = |change: KeyChange<'_>, view: View<'_>| -> Result<ControlFlow<()>, Failure> {
        let has_room = bytes < VALUES_BYTES_MAX;
        let mut listed = listing::entry(view.plain(is_plain), has_room)?;
        if !has_room {
            listed.value = ListedValue::PageRequired;
        }
        bytes += key_bytes(&listed);
        events.push(ChangedKey {
            key: listed,
            node: service.peers.author(change.dot),
            hlc: Some(change.hlc),
        });
        let is_enough = bytes >= CHUNK_BYTES || Instant::now() >= end;
        Ok(if is_enough { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    };
    let mut is_purging = false;
    for (index, (shard, position)) in positions.iter_mut().enumerate() {
        match published.with_feed(now, *shard, |source| position.advance(source, selection, &mut report))? {
            Ok(Progress::End) => {}
            Ok(Progress::More) => {
                positions.rotate_left(index + 1);
                return Ok(LogRead::More);
            }
            Ok(Progress::Lost) => return Ok(LogRead::Lost),
            Err(Failure::Refused(Refusal::Purging)) => is_purging = true,
            Err(error) => return Err(error),
        }
    }
    Ok(if is_purging { LogRead::Purging } else { LogRead::End(Arc::new(published.replicas.clone())) })
}
