//! Reads and writes of one key: first the session, then the level, then the key.

use super::error::ServiceError;
use super::forward::frames::PeerCall;
use super::forward::pinned::{PinnedCall, WritingCall as _};
use super::forward::remote::{PATIENCE, call_frame};
use super::forward::reroutes::Reroutes;
use super::forward::routing::Route;
use super::queues::OwnTenure;
use super::reply::{Found, Reached, ReadReply, Served, WriteReply};
use super::request::{
    CallOptions, Consistency, ReadCall, ServiceCall as _, WantsValue, WriteCall, check_key,
};
use super::state::Service;
use super::{levels, local, rights, sessions};
use crate::auth::Caller;
use crate::node::clock;
use crate::node::handle::CopyWait;
use crate::node::published::SessionToken;
use meridian_core::base::id::ShardId;
use meridian_core::base::name::{Bucket, Key};
use meridian_core::causal::cell::Type;
use meridian_core::node::{Operation, Reply, Request};
use meridian_core::replica::read::{ReadRequest, ReadResult};
use meridian_core::replica::write::Written;
use std::sync::Arc;

impl Service {
    /// Reads a key, or a part of it.
    pub(crate) async fn read(
        &self,
        caller: &Caller,
        options: CallOptions,
        call: &ReadCall,
    ) -> Result<Served<ReadReply>, ServiceError> {
        let reroutes = &mut Reroutes::default();
        while let Route::Forward(nodes) = self.route(caller, &options, call).await? {
            // Without the box, calls that this node answers would take more memory.
            let sent = Box::pin(self.forward_or_pause(
                &options,
                nodes,
                PeerCall::Read(call.clone()),
                |_| true,
                reroutes,
            ));
            if let Some(served) = sent.await {
                return Ok(served);
            }
        }
        let shard = self.shard_of(&call.bucket, &call.key);
        let consistency = sessions::catch_up(self, &options, shard).await?;
        let result = self.read_here(shard, &consistency, call).await;
        // A refusal shows something of the key too, like its type.
        let session = sessions::after(self, options.session, shard);
        Ok(Served { pin: self.node.membership().pin(), ..Served::new(result, Some(session)) })
    }

    /// Refuses a write that is sure to fail, before a protocol receives its value.
    pub(crate) fn expect_write(
        &self,
        caller: &Caller,
        bucket: &Bucket,
        key: &Key,
        may_remove: bool,
    ) -> Result<(), ServiceError> {
        check_key(caller, bucket, key, false)?;
        local::check_disk(self, may_remove)
            .or_else(|full| if self.serves(self.shard_of(bucket, key)) { Err(full) } else { Ok(()) })
    }

    /// Writes a key.
    pub(crate) async fn write(
        &self,
        caller: &Caller,
        options: CallOptions,
        mut call: WriteCall,
    ) -> Result<Served<WriteReply>, ServiceError> {
        if call.wants_value != WantsValue::Never && check_key(caller, &call.bucket, &call.key, true).is_err()
        {
            call.wants_value = WantsValue::Never;
        }
        if !matches!(caller, Caller::Peer) {
            local::fit_to_version(self.node.membership().version(), &mut call.request.write)?;
        }
        if let Some(write) = call.pinned(self.shards).filter(|_| !matches!(caller, Caller::Peer)) {
            let pinned = PinnedCall { service: self, options: &options, call, write };
            let served =
                Box::pin(pinned.serve(caller, |call| write_routed(self, caller, options.clone(), call)));
            return Ok(served.await?.expect("a write of one key is not divided"));
        }
        let reroutes = &mut Reroutes::default();
        while let Route::Forward(nodes) = self.route(caller, &options, &call).await? {
            let sent = Box::pin(self.forward_or_pause(
                &options,
                nodes,
                PeerCall::Write(call.clone()),
                |_| true,
                reroutes,
            ));
            if let Some(served) = sent.await {
                return Ok(served);
            }
        }
        write_routed(self, caller, options, call).await
    }

    /// Writes a key of a queue database for another holder.
    pub(super) async fn write_for_holder(
        &self,
        options: CallOptions,
        call: WriteCall,
    ) -> Result<Served<WriteReply>, ServiceError> {
        let shard = call.bucket.is_queue().then(|| self.shard_of(&call.bucket, &call.key));
        self.write_as_home(self.own_tenure(shard.ok_or_else(ServiceError::not_served)?).await?, options, call)
            .await
    }

    /// Writes a key of a queue database, and waits for a majority. Without rounds a pop does not.
    async fn write_as_home(
        &self,
        tenure: OwnTenure,
        options: CallOptions,
        call: WriteCall,
    ) -> Result<Served<WriteReply>, ServiceError> {
        let (shard, pops) = (self.shard_of(&call.bucket, &call.key), call.request.write.pops());
        tenure.check_room(&call.request.write)?;
        let mut consistency = sessions::catch_up(self, &options, shard).await?;
        consistency.level.take_if(|level| self.is_implied_in_queue(*level));
        let mut result = self.write_here(shard, true, &consistency, call).await;
        if let Ok(reply) = &mut result
            && (tenure.has_rounds || !pops)
        {
            self.confirm(tenure).await?;
            if consistency.level.is_none() {
                reply.reached = self.reached_in_queue(shard);
            }
        }
        Ok(Served::new(result, Some(sessions::after(self, options.session, shard))))
    }

    /// Returns the caller's session after a call for a key that a protocol has refused.
    pub(crate) fn session_after_refusal(
        &self,
        options: CallOptions,
        bucket: &Bucket,
        key: &Key,
    ) -> Result<Arc<SessionToken>, ServiceError> {
        sessions::check(self, &options)?;
        // The caller has seen nothing new, and this node may lack what it has seen before.
        Ok(options
            .session
            .map_or_else(|| sessions::after(self, None, self.shard_of(bucket, key)), SessionToken::shared))
    }

    async fn read_here(
        &self,
        shard: ShardId,
        consistency: &Consistency,
        call: &ReadCall,
    ) -> Result<ReadReply, ServiceError> {
        let (reached, staleness_ms) =
            levels::before_read(self, shard, call.bucket.is_queue(), consistency).await?;
        let read = local::read(self, call).await?;
        let lacks_field = local::lacks_field(self, call, &read).await?;
        self.check_kept(shard)?;
        Ok(ReadReply { found: Found { read, lacks_field }, reached, staleness_ms })
    }

    /// Applies a write, and waits for its level if this node serves the shard.
    async fn write_here(
        &self,
        shard: ShardId,
        is_served: bool,
        consistency: &Consistency,
        call: WriteCall,
    ) -> Result<WriteReply, ServiceError> {
        let WriteCall { bucket, key, request, wants_value } = call;
        levels::check_reachable(self, shard, consistency)?;
        local::check_disk(self, request.write.is_removal())?;
        if shard == self.shards.system() {
            local::check_policy(self, &bucket, &key, &request.write)?;
        } else {
            local::check_values(self, &request.write)?;
        }
        let read = (wants_value != WantsValue::Never).then(|| ReadCall {
            bucket: bucket.clone(),
            key: key.clone(),
            request: ReadRequest::whole(request.named),
        });
        // A write to a queue database is not applied in the turn that takes it.
        let level = consistency.level.filter(|_| is_served && !bucket.is_queue());
        let request = Request { bucket, key, operation: Operation::Write(request) };
        local::warm(self, std::slice::from_ref(&request)).await;
        let again = rights::may_wait(&request).then(|| Box::new(request.clone()));
        let (mut reply, mut waited) = match level {
            None => (local::send(self, request).await?, None),
            Some(level) => {
                let deadline_ms = clock::mono_ms() + consistency.timeout.as_millis() as u64;
                let (reply, waited) =
                    self.node.request_copied(request, CopyWait { shard, level, deadline_ms });
                (local::answered(reply).await?, Some(waited))
            }
        };
        if let Some(request) = again.filter(|_| rights::is_provisional(&reply)) {
            let send = || local::send(self, Request::clone(&request));
            (reply, waited) = (Box::pin(rights::repeat(self, shard, consistency, reply, send)).await?, None);
        }
        let mut reply = match reply {
            Reply::Written { written, context, expires_in_ms, is_repeated } => {
                let reached = Reached::Unconfirmed { acks: 0, wanted: 1 };
                WriteReply { written, value: None, context, expires_in_ms, is_repeated, reached }
            }
            Reply::Refused(refusal) => return Err(refusal.into()),
            other => unreachable!("a write is not answered by {other:?}"),
        };
        if let Some(read) = &read
            && (wants_value == WantsValue::Always
                || matches!(reply.written, Written::Put(Type::Register | Type::Multi)))
            && let Ok(ReadResult { value: value @ Some(_), context, expires_in_ms, .. }) =
                local::read(self, read).await
        {
            reply = WriteReply { value, context, expires_in_ms, ..reply };
            // The value may show later writes, which that wait does not cover.
            waited = None;
        }
        if let Some(waited) = waited {
            reply.reached = levels::after_copied_write(self, shard, consistency, waited).await;
        } else if is_served {
            reply.reached = levels::after_write(self, shard, consistency).await;
        }
        Ok(reply)
    }
}

/// Writes a key whose call was routed to this node.
async fn write_routed(
    service: &Service,
    caller: &Caller,
    options: CallOptions,
    call: WriteCall,
) -> Result<Served<WriteReply>, ServiceError> {
    let shard = service.shard_of(&call.bucket, &call.key);
    if call.bucket.is_queue() {
        let frame = || call_frame(&options, &PeerCall::HomeWrite(call.clone()));
        let here = |tenure| service.write_as_home(tenure, options.clone(), call.clone());
        return Ok(Box::pin(service.at_queue_home(shard, frame, here)).await);
    }
    // Otherwise this node keeps the write for holders that it cannot reach.
    let is_served = service.serves(shard);
    let mut consistency =
        if is_served { sessions::catch_up(service, &options, shard).await? } else { options.consistency };
    // The wait for rights must end before the sender lets another holder apply the write too.
    if matches!(caller, Caller::Peer)
        && consistency.is_local()
        && call.request.keyed.is_some()
        && call.is_repeatable()
        && (service.node.membership().pin().is_none() || !call.request.may_need_pin(&call.bucket))
    {
        consistency.timeout = consistency.timeout.min(PATIENCE * 3 / 4);
    }
    let result = service.write_here(shard, is_served, &consistency, call).await;
    let session = sessions::after(service, options.session, shard);
    Ok(Served { pin: service.node.membership().pin(), ..Served::new(result, Some(session)) })
}
