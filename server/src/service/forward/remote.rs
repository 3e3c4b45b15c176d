//! One attempt to have another node answer a call, on a QUIC stream of its own. Dropping the stream
//! cancels the call.

use super::frames::PeerCall;
use super::wire::{self, Wire};
use crate::net::budget::Share;
use crate::net::pool::{MemoryPool, Reservation, UNCOUNTED_BYTES};
use crate::peers::quic::frame;
use crate::peers::{CallStream, DataNode};
use crate::service::error::ServiceError;
use crate::service::reply::{Feed, JobReply, Served};
use crate::service::request::CallOptions;
use crate::service::state::Service;
use crate::service::waiting_jobs::Relayed;
use crate::service::watch::pipe;
use futures_util::StreamExt as _;
use meridian_core::base::id::NodeId;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

/// Bytes of a frame beyond which another thread decodes it.
const LONG_FRAME_BYTES: usize = 1 << 20;

/// Time for a data node to begin its answer to a forwarded request. Ten round trips, 2 s for each
/// MB and the wait for a level come on top. Then the data node counts as failed, and a request that
/// can be repeated is sent to another one.
pub(in crate::service) const PATIENCE: Duration = Duration::from_millis(500);
/// Number of round trips that are added to [`PATIENCE`]: a long call needs several.
const ROUND_TRIPS_MAX: u32 = 10;
/// Time that each byte of a call adds, enough for 4 Mbit/s. Otherwise a long call on a narrow link
/// would be begun at one node after the other.
const MICROS_PER_BYTE: u64 = 2;
/// Maximum time for a data node to answer a forwarded request that cannot be sent to another one.
/// Then the answer is 504 `outcome_unknown`. Data nodes answer within 30 s, and wait for a level
/// for at most 60 s.
pub(super) const ANSWER_TIME_MAX: Duration = Duration::from_secs(95);
/// Time between two checks that the node of a watch still gets the changes of the others.
const OUTDATED_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// An attempt at one node.
#[derive(Clone, Copy)]
pub(crate) struct Attempt<'a> {
    service: &'a Service,
    node: NodeId,
    /// True if the call changes nothing.
    is_read: bool,
    /// Maximum time to open the stream, and then until the answer begins.
    patience: Duration,
    /// Further time for the answer to begin, while the node already counts as failed.
    overtime: Option<Duration>,
    /// True if the answer takes memory from the budget for bodies.
    takes_share: bool,
    /// True if a node that is not connected is reached through a third node.
    takes_detour: bool,
}

/// Returns the frame of a call.
pub(in crate::service) fn call_frame(options: &CallOptions, call: &PeerCall) -> Vec<u8> {
    let mut frame = wire::encode(options);
    call.put(&mut frame);
    frame
}

/// Writes a frame. Only the reader's budget limits its length.
pub(super) async fn write_frame(stream: &mut CallStream, frame: &[u8]) -> io::Result<()> {
    stream.write_u32(frame.len().try_into().map_err(io::Error::other)?).await?;
    stream.write_all(frame).await
}

/// Reads and decodes the bytes after a frame's length. Returns `None` if they do not arrive in time
/// or are not valid.
pub(super) async fn read_frame<T: Wire>(
    service: &Service,
    stream: &mut CallStream,
    length: u32,
) -> Option<T> {
    let bytes = timeout(service.limits.transfer_time_max, frame::read_body(stream, length as usize));
    decode_frame(bytes.await.ok()?.ok()?).await
}

/// Decodes a frame. Returns `None` if it is not valid.
pub(super) async fn decode_frame<T: Wire>(bytes: Vec<u8>) -> Option<T> {
    let decoded = if bytes.len() > LONG_FRAME_BYTES {
        spawn_blocking(move || wire::decode(&bytes)).await.ok()?
    } else {
        wire::decode(&bytes)
    };
    decoded.inspect_err(|error| tracing::warn!("cannot decode a call or an answer of a peer: {error}")).ok()
}

/// Reserves memory for a home's answer of `length` bytes, and for the replies in it.
///
/// # Errors
/// The bytes that are needed and not free, if the job `is_read`. A write cannot run again, so its
/// answer is always taken.
pub(super) fn reserve_answer(
    pool: &Arc<MemoryPool>,
    length: usize,
    is_read: bool,
) -> Result<Reservation, usize> {
    let mut memory = Reservation::default();
    if length <= UNCOUNTED_BYTES {
        return Ok(memory);
    } else if is_read {
        return pool.try_reserve(2 * length).ok_or(2 * length);
    }
    pool.count(&mut memory, 2 * length);
    Ok(memory)
}

impl Relayed {
    /// Returns the replies, and moves their reservation to `memory`.
    pub(in crate::service) async fn decode(self, memory: &mut Reservation) -> Result<JobReply, ServiceError> {
        let Relayed::Whole(frame, reserved) = self else { return Err(ServiceError::unanswered(true)) };
        *memory = reserved;
        decode_frame::<Served<JobReply>>(frame).await.ok_or_else(|| ServiceError::unanswered(false))?.result
    }
}

impl<'a> Attempt<'a> {
    /// Creates an attempt at a data node. It gives up early if it `has_alternative`: another node
    /// can be asked after this one may have applied the call.
    pub(in crate::service) fn new(
        service: &'a Service,
        options: &CallOptions,
        node: DataNode,
        is_read: bool,
        has_alternative: bool,
    ) -> Self {
        let consistency = &options.consistency;
        let waits = if consistency.is_local() { Duration::ZERO } else { consistency.timeout };
        let patience = PATIENCE + ROUND_TRIPS_MAX * node.round_trip + waits;
        let overtime = (!has_alternative).then_some(ANSWER_TIME_MAX);
        Attempt {
            service,
            node: node.id,
            is_read,
            patience,
            overtime,
            takes_share: true,
            takes_detour: node.is_indirect,
        }
    }

    /// Creates an attempt at the home of Redis commands. It never gives up early, and the Redis
    /// port has its own limit for the memory of replies.
    pub(in crate::service) fn at_home(service: &'a Service, node: NodeId) -> Self {
        Attempt {
            service,
            node,
            is_read: false,
            patience: ANSWER_TIME_MAX,
            overtime: None,
            takes_share: false,
            takes_detour: true,
        }
    }

    /// Returns the node that is asked.
    pub(in crate::service) fn node(&self) -> NodeId {
        self.node
    }

    /// Returns the time after which the node counts as failed.
    pub(super) fn patience(&self) -> Duration {
        self.patience
    }

    /// Adds the time that the node may need for a long call.
    pub(in crate::service) fn with_work_time(self, work_time: Duration) -> Self {
        Attempt { patience: self.patience + work_time, ..self }
    }

    /// Sends a call, and returns the answer.
    pub(in crate::service) async fn ask<T: Wire>(self, frame: &[u8]) -> Served<T> {
        self.exchange(frame).await.map_or_else(Served::from, |(served, _)| served)
    }

    /// Sends a job, and reads the answer, unless the job `is_read` and there is no memory for that.
    pub(in crate::service) async fn relay(
        self,
        frame: &[u8],
        is_read: bool,
    ) -> Result<Relayed, ServiceError> {
        let (length, stream) = self.send(frame).await?;
        match reserve_answer(&self.service.relayed, length as usize, is_read) {
            Ok(memory) => self.read_relayed(stream, length, memory).await,
            Err(bytes) => Ok(Relayed::Dropped(bytes)),
        }
    }

    /// Sends a job for whose answer there is `memory`, and reads that answer.
    pub(in crate::service) async fn relay_into(
        self,
        frame: &[u8],
        mut memory: Reservation,
    ) -> Result<Relayed, ServiceError> {
        let (length, stream) = self.send(frame).await?;
        // The data may have changed since the length was known.
        self.service.relayed.count(&mut memory, 2 * length as usize);
        self.read_relayed(stream, length, memory).await
    }

    async fn read_relayed(
        self,
        mut stream: CallStream,
        length: u32,
        memory: Reservation,
    ) -> Result<Relayed, ServiceError> {
        let read =
            timeout(self.service.limits.transfer_time_max, frame::read_body(&mut stream, length as usize));
        let frame =
            read.await.ok().and_then(Result::ok).ok_or_else(|| ServiceError::unanswered(self.is_read))?;
        Ok(Relayed::Whole(frame, memory))
    }

    /// Begins a watch. The feed lacks its last event if the node fails.
    pub(in crate::service) async fn watch(self, frame: &[u8]) -> Served<Feed> {
        self.exchange(frame).await.map_or_else(Served::from, |(served, stream)| {
            served.and_then(|()| Ok(self.while_current(pipe::receive(self.service.backlog.clone(), stream))))
        })
    }

    /// Ends a feed when its node gets cut off from the others, and so would stay silent. A node
    /// that is cut off already was chosen because no other one holds the keys.
    fn while_current(self, feed: Feed) -> Feed {
        let (peers, node) = (self.service.peers.clone(), self.node);
        let mut was_outdated = peers.is_outdated(node);
        let outdated = async move {
            loop {
                sleep(OUTDATED_CHECK_INTERVAL).await;
                let is_outdated = peers.is_outdated(node);
                if is_outdated && !was_outdated {
                    return;
                }
                was_outdated = is_outdated;
            }
        };
        feed.take_until(outdated).boxed()
    }

    /// Sends a call, and returns the first frame of the answer with its stream.
    pub(in crate::service) async fn exchange<T: Wire>(
        self,
        frame: &[u8],
    ) -> Result<(Served<T>, CallStream), ServiceError> {
        let (length, mut stream) = self.send(frame).await?;
        let share = if self.takes_share { self.share(length as usize)? } else { Share::default() };
        let served = read_frame(self.service, &mut stream, length).await;
        Ok((Served { share, ..served.ok_or_else(|| ServiceError::unanswered(self.is_read))? }, stream))
    }

    /// Sends a call, and returns the length of the first frame of the answer with its stream.
    async fn send(self, frame: &[u8]) -> Result<(u32, CallStream), ServiceError> {
        let peers = &self.service.peers;
        let opened = if self.takes_detour {
            timeout(self.patience, peers.open_call_to_reached(self.node)).await
        } else {
            timeout(self.patience, peers.open_call(self.node)).await
        };
        let mut stream = opened.ok().and_then(Result::ok).ok_or_else(ServiceError::no_data_node)?;
        let mut is_sent = false;
        let upload = Duration::from_micros(frame.len() as u64 * MICROS_PER_BYTE);
        let length = self.with_work_time(upload).answer(async {
            // A node that refuses a long call answers before it has read it.
            is_sent = write_frame(&mut stream, frame).await.is_ok();
            stream.read_u32().await
        });
        let length = length.await;
        // A node applies no call of which it has only a part.
        let unanswered =
            || if is_sent { ServiceError::unanswered(self.is_read) } else { ServiceError::no_data_node() };
        let length = length.ok_or_else(unanswered)?;
        Ok((length, stream))
    }

    /// Waits for the beginning of the answer. Returns `None` if it does not come in time.
    async fn answer(self, length: impl Future<Output = io::Result<u32>>) -> Option<u32> {
        let mut length = pin!(length);
        let mut answered = timeout(self.patience, length.as_mut()).await;
        if let Some(overtime) = self.overtime.filter(|_| answered.is_err()) {
            // Later calls use another node meanwhile.
            self.service.peers.record_failure(self.node);
            answered = timeout(overtime, length).await;
        }
        answered.ok()?.ok()
    }

    /// Takes memory for the answer.
    fn share(self, bytes: usize) -> Result<Share, ServiceError> {
        let share = self.service.budget.take_for_answer(bytes).map_err(ServiceError::from);
        share.map_err(|error| if self.is_read { error } else { error.applied() })
    }
}
