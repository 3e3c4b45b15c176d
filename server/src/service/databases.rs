//! The moment from which a cluster serves Redis: it gets [the
//! mark](meridian_core::types::databases), if the buckets `redis-N` are unused.

use super::error::ServiceError;
use super::local;
use super::request::{CallOptions, Consistency, ListCall, ReadCall, WantsValue, WriteCall};
use super::state::Service;
use crate::auth::Caller;
use meridian_api::error::Code;
use meridian_core::base::name::{Bucket, DATABASES};
use meridian_core::node::Level;
use meridian_core::query::listing::Query;
use meridian_core::replica::write::WriteRequest;
use meridian_core::types::databases;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Number of nodes that check the buckets at the same time.
const NODES_PER_TURN: usize = 3;
/// Minimum length of a turn, for each member of the cluster.
const TURN_TIME_PER_MEMBER: Duration = Duration::from_millis(50);
/// Time between two looks at the mark.
const MARK_CHECK_INTERVAL: Duration = Duration::from_millis(20);

impl Service {
    /// Waits until the cluster has the mark, or it is this node's turn to check the buckets.
    /// `attempt_time` is the duration of its last check.
    ///
    /// A check asks every node about every shard, and one is enough. All at once would overload a
    /// large cluster, so that none ends in time.
    pub(crate) async fn wait_for_turn_to_open(&self, attempt_time: Duration) {
        let began = Instant::now();
        let waiting_time = || {
            let Some(map) = self.node.membership().map() else { return Duration::ZERO };
            let rank = map.members.range(..self.peers.own()).count();
            time_before_turn(rank, map.members.len(), attempt_time)
        };
        // The check reports a failure to read the mark.
        while began.elapsed() < waiting_time() && matches!(local::has_databases(self), Ok(false)) {
            sleep(MARK_CHECK_INTERVAL).await;
        }
    }

    /// Makes the buckets `redis-N` databases of Redis for good, unless they are already. Only the
    /// first time needs other nodes: a majority of the holders of each shard.
    ///
    /// # Errors
    /// [`Code::MembersConflict`] if one of the buckets has keys or a policy, and errors that may
    /// pass, like [`Code::NotReady`].
    pub(crate) async fn open_databases(&self) -> Result<(), ServiceError> {
        if local::has_databases(self)? {
            return Ok(());
        }
        self.check_ready()?;
        let consistency = Consistency { level: Some(Level::Quorum), ..Consistency::default() };
        let quorum = CallOptions { consistency, ..CallOptions::default() };
        let mut found = self.first_use().await?;
        if found.is_none() {
            // This node may lack keys that others have.
            self.catch_up(&quorum).await?;
            found = self.first_use().await?;
        }
        let Some(found) = found else { return self.write_mark().await };
        // The keys may be those of a node that has just written the mark.
        self.fetch_system_shard(&quorum).await?;
        if local::has_databases(self)? {
            return Ok(());
        }
        Err(ServiceError::new(Code::MembersConflict, format!("cannot begin to serve Redis while {found}")))
    }

    async fn catch_up(&self, quorum: &CallOptions) -> Result<(), ServiceError> {
        let cause = match self.settle(&Caller::Administrator, quorum.clone(), None).await {
            Ok(true) => return self.fetch_system_shard(quorum).await,
            Ok(false) => "the nodes are still catching up".into(),
            Err(error) if error.problem.code == Code::LevelUnreachable => "most nodes must be up".to_owned(),
            Err(error) => return Err(error),
        };
        Err(ServiceError::new(
            Code::NotReady,
            format!("cannot check that the buckets redis-N are unused: {cause}"),
        ))
    }

    /// Describes the first of the buckets that has keys or a policy, and the remedy.
    async fn first_use(&self) -> Result<Option<String>, ServiceError> {
        for bucket in (0..DATABASES).map(Bucket::of_database) {
            let name = bucket.as_str();
            if self.has_keys(&bucket, CallOptions::default()).await? {
                return Ok(Some(format!(
                    "the bucket `{name}` has keys: save them with `meridian export {name}`, and delete them with \
                     `meridian del {name} --all`"
                )));
            }
            let call = ReadCall::policy(&bucket);
            let policy = self.read(&Caller::Administrator, CallOptions::default(), &call).await?.result?;
            if policy.found.read.value.is_some() {
                return Ok(Some(format!(
                    "the bucket `{name}` has a policy: delete it with `meridian bucket forget {name}`"
                )));
            }
        }
        Ok(None)
    }

    pub(super) async fn has_keys(&self, bucket: &Bucket, options: CallOptions) -> Result<bool, ServiceError> {
        let mut call = ListCall { bucket: bucket.clone(), query: Query { limit: 1, ..Query::default() } };
        loop {
            let page = self.list(&Caller::Administrator, options.clone(), &call).await?.result?;
            if !page.entries.is_empty() || page.next.is_none() {
                return Ok(!page.entries.is_empty());
            }
            call.query.after = page.next;
        }
    }

    async fn write_mark(&self) -> Result<(), ServiceError> {
        let (bucket, key, write) = databases::mark();
        let call =
            WriteCall { bucket, key, request: WriteRequest::of(write), wants_value: WantsValue::Never };
        self.write(&Caller::Administrator, CallOptions::default(), call).await?.result?;
        tracing::info!("the buckets redis-0 to redis-15 are databases of Redis from now on");
        Ok(())
    }
}

/// Returns the time for which a node waits if `rank` members have a lower id. Those may serve no
/// Redis, so the wait has an end.
fn time_before_turn(rank: usize, members: usize, attempt_time: Duration) -> Duration {
    attempt_time.max(TURN_TIME_PER_MEMBER * members as u32) * (rank / NODES_PER_TURN) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_nodes_check_at_once_and_the_others_leave_them_time() {
        let waits_ms = |members, attempt_ms| -> Vec<u128> {
            let wait = |rank| time_before_turn(rank, members, Duration::from_millis(attempt_ms));
            (0..members).map(|rank| wait(rank).as_millis()).collect()
        };
        assert_eq!(waits_ms(3, 5_000), [0; 3]);
        assert_eq!(waits_ms(5, 0), [0, 0, 0, 250, 250]);
        assert_eq!(waits_ms(30, 0)[2..7], [0, 1_500, 1_500, 1_500, 3_000]);
        assert_eq!(waits_ms(30, 5_000)[2..7], [0, 5_000, 5_000, 5_000, 10_000]);
    }
}
