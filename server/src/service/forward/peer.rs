//! The other end of forwarding: answers the calls that peers pass on.

use super::bundle;
use super::frames::PeerCall;
use super::remote::{decode_frame, read_frame, write_frame};
use super::wire::{self, Wire};
use crate::auth::Caller;
use crate::net::budget::Share;
use crate::net::pool::{Reservation, UNCOUNTED_BYTES};
use crate::peers::CallStream;
use crate::peers::quic::frame;
use crate::saved::position::PartPosition;
use crate::service::error::ServiceError;
use crate::service::key_news::source::ServedShards;
use crate::service::local;
use crate::service::reply::{Feed, JobReply, Served};
use crate::service::request::CallOptions;
use crate::service::state::Service;
use crate::service::watch::pipe;
use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use meridian_api::error::Code;
use meridian_redis::reply::Reply;
use std::io;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

/// Answers the call on a stream, until the peer has the answer or cancels the call.
pub(crate) async fn serve(service: &Service, mut stream: CallStream) {
    let cancelled = stream.writer().stopped();
    let written = tokio::select! {
        written = respond(service, &mut stream) => written,
        _ = cancelled => return,
    };
    finish(stream, written).await;
}

/// Refuses the call on a stream. The peer then uses another node.
pub(crate) async fn refuse(mut stream: CallStream, error: ServiceError) {
    let written = write_frame(&mut stream, &refusal(error)).await;
    finish(stream, written).await;
}

async fn finish(mut stream: CallStream, written: io::Result<()>) {
    match written.and(stream.shutdown().await) {
        // A node that stops closes its connections next. An answer on its way would be lost.
        Ok(()) => drop(stream.writer().stopped().await),
        Err(error) => tracing::debug!(%error, "a forwarded request was cancelled"),
    }
}

async fn respond(service: &Service, stream: &mut CallStream) -> io::Result<()> {
    let length = stream.read_u32().await?;
    let mut share = Share::default();
    let answered = match read_call(service, stream, length, &mut share).await {
        Ok((_, PeerCall::Bundle(jobs))) if jobs.len() <= bundle::JOBS_MAX => {
            return answer_bundle(service, stream, jobs).await;
        }
        Ok((options, call)) => Box::pin(answer(service, options, call)).await,
        Err(error) => Err(error),
    };
    drop(share);
    let (frame, feed) = answered.unwrap_or_else(|error| (refusal(error), None));
    write_frame(stream, &frame).await?;
    let Some(feed) = feed else { return Ok(()) };
    pipe::send(&service.backlog, feed, stream).await
}

/// Reads a call of `length` bytes, and takes memory for it.
async fn read_call(
    service: &Service,
    stream: &mut CallStream,
    length: u32,
    share: &mut Share,
) -> Result<(CallOptions, PeerCall), ServiceError> {
    service.budget.take(share, length as usize)?;
    read_frame(service, stream, length).await.ok_or_else(unread)
}

fn unread() -> ServiceError {
    ServiceError::new(Code::NotReady, "the data node cannot read the forwarded request: try again")
}

/// Runs the jobs of a bundle at the same time. They go on while their answers wait for the link.
async fn answer_bundle(service: &Service, stream: &mut CallStream, jobs: Vec<Vec<u8>>) -> io::Result<()> {
    let (answered, answers) = mpsc::unbounded_channel();
    let run = async |position: u8, job: Vec<u8>| {
        let mut memory = Reservation::default();
        let frame = match decode_frame(job).await {
            Some(call) => {
                encode_job(service, service.run_as_home(call, None, &mut memory).await, memory).await
            }
            None => Err(unread()),
        };
        (position, frame.unwrap_or_else(refusal))
    };
    let mut running: FuturesUnordered<_> =
        (0..).zip(jobs).map(|(position, job)| run(position, job)).collect();
    let run_all = async move {
        while let Some(answer) = running.next().await {
            answered.send(answer).map_err(io::Error::other)?;
        }
        Ok(())
    };
    let mut opened = Vec::new();
    frame::put(&mut opened, &wire::encode(&Served::new(Ok(()), None)));
    tokio::try_join!(biased; run_all, bundle::send(stream, opened, answers)).map(drop)
}

/// Returns the frame of a call's answer, and the events of a watch.
async fn answer(
    service: &Service,
    options: CallOptions,
    call: PeerCall,
) -> Result<(Bytes, Option<Feed>), ServiceError> {
    let caller = &Caller::Peer;
    let opened = |feed| (wire::encode(&Served::new(Ok(()), None)).into(), Some(feed));
    let mut memory = Reservation::default();
    let frame = match call {
        PeerCall::Read(call) => encode(service, service.read(caller, options, &call).await),
        PeerCall::List(call) => encode(service, service.list(caller, options, &call).await),
        PeerCall::Buckets(call) => encode(
            service,
            service.count_buckets(caller, options, &call).await.map(|it| it.and_then(|(page, _)| Ok(page))),
        ),
        PeerCall::Write(call) => {
            encode(service, service.write(caller, options, call).await).map_err(ServiceError::applied)
        }
        PeerCall::Batch(call) => {
            encode(service, service.batch(caller, options, call).await).map_err(ServiceError::applied)
        }
        PeerCall::HomeWrite(call) => {
            encode(service, service.write_for_holder(options, call).await).map_err(ServiceError::applied)
        }
        PeerCall::HomeBatch(call) => {
            encode(service, service.batch_for_holder(options, call).await).map_err(ServiceError::applied)
        }
        PeerCall::Stale(call) => encode(service, Ok(Served::new(service.read_stale_here(call).await, None))),
        PeerCall::MisnamedBucket => encode(service, Ok(Served::new(service.misnamed_bucket().await, None))),
        PeerCall::Settle => {
            encode(service, Ok(Served::new(service.settle(caller, options, None).await, None)))
        }
        PeerCall::Job(call) => {
            encode_job(service, service.run_for_peer(call, &mut memory).await, memory).await
        }
        PeerCall::HomeJob(call) => {
            encode_job(service, service.run_as_home(call, None, &mut memory).await, memory).await
        }
        PeerCall::Repeated(repeated) => {
            let ran = service.run_as_home(repeated.call, Some(repeated.age_ms), &mut memory).await;
            encode_job(service, ran, memory).await
        }
        PeerCall::Popped(id) => encode_job(service, service.popped_reply(id), memory).await,
        PeerCall::Bundle(_) => Err(unread()),
        PeerCall::Replicas(call) => {
            encode(service, Ok(Served::new(Ok(service.count_replicas(call).await), None)))
        }
        PeerCall::Await(call) => {
            let held = service.wait_for_peer(&call).await?;
            return Ok((wire::encode(&Served::new(Ok(held.is_some()), None)).into(), held));
        }
        PeerCall::BackupShard(shard) => {
            return service.backup_shard(caller, options, shard, None).await.map(opened);
        }
        PeerCall::ShardChanges(shard, since) => {
            return service.backup_shard(caller, options, shard, PartPosition::new(since)).await.map(opened);
        }
        PeerCall::StrongChanges(revision, since) => {
            return service.backup_copy(&options, revision, PartPosition::new(since)).await.map(opened);
        }
        PeerCall::BackupStrong(revision) => {
            return service.backup_copy(&options, revision, None).await.map(opened);
        }
        PeerCall::KeyNews(shards) => {
            return ServedShards { service: service.clone(), shards }.open().await.map(opened);
        }
        PeerCall::Watch(call) => return service.watch(caller, options, &call).await.map(opened),
        PeerCall::StrongWatch(call) => return service.watch_strong_here(&call).await.map(opened),
    };
    Ok((frame?, None))
}

/// Returns the frame of an answer, if there is memory for it.
fn encode<T: Wire>(
    service: &Service,
    served: Result<Served<T>, ServiceError>,
) -> Result<Bytes, ServiceError> {
    Ok(service.budget.count(frame_of(service, served))?)
}

fn frame_of<T: Wire>(service: &Service, served: Result<Served<T>, ServiceError>) -> Vec<u8> {
    let mut served = served.unwrap_or_else(Served::from);
    served.served_by = Some(service.state.served_by.clone());
    served.share = Share::default();
    wire::encode(&served)
}

/// Returns the frame of the replies to a job, which keeps their `memory`. Another thread encodes
/// long ones.
async fn encode_job(
    service: &Service,
    ran: Result<JobReply, ServiceError>,
    mut memory: Reservation,
) -> Result<Bytes, ServiceError> {
    let replies = ran.as_ref().map_or(&[][..], |ran| &ran.replies);
    let is_long = replies.iter().any(Reply::is_long);
    if memory.bytes() > 0 {
        // For a moment, both the replies and their frame exist.
        service.replies.count(&mut memory, 2 * replies.iter().map(Reply::footprint).sum::<usize>());
    }
    let served = ran.map(|reply| Served::new(Ok(reply), None));
    let frame = if is_long {
        let service = service.clone();
        spawn_blocking(move || frame_of(&service, served))
            .await
            .map_err(|it| local::internal(&it).applied())?
    } else {
        frame_of(service, served)
    };
    service.replies.count(&mut memory, frame.len().saturating_sub(UNCOUNTED_BYTES));
    Ok(memory.hold(frame))
}

/// Returns the frame of an error. It is the same for all calls.
fn refusal(error: ServiceError) -> Bytes {
    wire::encode(&Served::<()>::from(error)).into()
}
