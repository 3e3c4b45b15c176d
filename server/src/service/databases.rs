//! The moment from which a cluster serves Redis: it gets [the mark](meridian_core::databases), if
//! the buckets `redis-N` are unused.

use super::error::ServiceError;
use super::local;
use super::request::{CallOptions, Consistency, ListCall, ReadCall, WantsValue, WriteCall};
use super::state::Service;
use crate::auth::Caller;
use meridian_api::error::Code;
use meridian_core::databases;
use meridian_core::listing::Query;
use meridian_core::name::{Bucket, DATABASES};
use meridian_core::node::Level;
use meridian_core::replica::write::WriteRequest;

impl Service {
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
        let cause = match self.settle(&Caller::Administrator, quorum.clone()).await {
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
            if self.has_keys(&bucket).await? {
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

    async fn has_keys(&self, bucket: &Bucket) -> Result<bool, ServiceError> {
        let mut call = ListCall { bucket: bucket.clone(), query: Query { limit: 1, ..Query::default() } };
        loop {
            let page = self.list(&Caller::Administrator, CallOptions::default(), &call).await?.result?;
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
