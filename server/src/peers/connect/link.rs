//! A connection in use: its streams, and its end.
//!
//! | stream | first byte | content |
//! |---|---|---|
//! | unidirectional | 1 | the core's messages, each in a frame, until the connection ends |
//! | unidirectional | 2 | the member list, as JSON in one frame |
//! | unidirectional | 3 | like 1, but compressed (`messages`) |
//! | unidirectional | 16 | the fitness to be a Redis home (`announce`), until the connection ends |
//! | bidirectional | 1 | a request for the version vectors; the answer is one frame |
//! | bidirectional | 2 | a request to inspect a key (`inspect`); a frame for request and answer |
//! | bidirectional | 4 | a request for the state of the node (`status`); the answer is one frame |
//! | bidirectional | 5 | a call of the service that the peer forwards, and the answer, in frames |
//! | bidirectional | 16 | a request for the newest certificate (`trust`); the answer is one frame |
//! | bidirectional | 18 | the subscriptions to channels, and their confirmations (`topics`) |
//! | bidirectional | 19 | a question whether the peer acts on that fitness (`announce`) |
//! | bidirectional | 20 | a request for a third node, and its answer (`detour`) |
//! | bidirectional | 21, 22 | publications for a node that is not connected, and its topics (`feed`) |
//! | bidirectional | 23 | a request for the samples of the load (`load`); the answer is one frame |
//!
//! A stream of an unknown kind is refused, and the connection goes on.
//!
//! An invalid message closes the connection. The answer with the version vectors has for each shard
//! a byte of flags, perhaps the root of its Merkle tree (16 bytes), and its vector (`vectors`).

use crate::node::outbox::{Lane, Queues};
use crate::peers::members::Member;
use crate::peers::quic::endpoint::{OWN_REQUESTS_MAX, REQUESTS_MAX};
use crate::peers::quic::frame::{self, FRAME_BYTES_MAX};
use crate::peers::streams::messages::{self, SendTerms};
use crate::peers::streams::vectors::{self, Vectors};
use crate::peers::streams::{announce, detour, feed, inspect, load, status, topics};
use crate::peers::table::call::CallStream;
use crate::peers::table::hello::CloseReason;
use crate::peers::table::state::PeersState;
use crate::peers::table::trust;
use anyhow::Context as _;
use meridian_core::base::id::NodeId;
use meridian_core::node::Input;
use quinn::{Connection, RecvStream, SendStream};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Once};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

const MEMBERS: u8 = 2;
const VECTORS: u8 = 1;
const CALL: u8 = 5;
/// Maximum bytes of a member list. A longer one ends the connection.
const MEMBERS_BYTES_MAX: usize = 256 << 10;
/// Serves a connection until it ends. Reads nothing before the sender of `peer_is_up` is dropped:
/// then the driver knows that the peer is connected.
pub(in crate::peers) async fn serve(
    shared: Arc<PeersState>,
    peer: NodeId,
    name: String,
    terms: SendTerms,
    connection: Connection,
    queues: Arc<Queues>,
    peer_is_up: oneshot::Receiver<()>,
) {
    connection.set_max_concurrent_bi_streams(OWN_REQUESTS_MAX.into());
    let mut tasks = JoinSet::new();
    for lane in Lane::ALL {
        tasks.spawn(messages::write(shared.clone(), connection.clone(), terms, queues.clone(), lane));
    }
    let reader = read_streams(shared.clone(), peer, connection.clone());
    tasks.spawn(async move {
        let _dropped = peer_is_up.await;
        reader.await
    });
    tasks.spawn(answer_requests(shared.clone(), peer, connection.clone()));
    tasks.spawn(topics::tell(shared.clone(), peer, connection.clone()));
    if shared.passes_on {
        tasks.spawn(announce::tell(shared.clone(), connection.clone()));
    }
    let reason = tokio::select! {
        error = connection.closed() => error.to_string(),
        Some(ended) = tasks.join_next() => match ended {
            Ok(Err(error)) => format!("{error:#}"),
            Ok(Ok(())) => "the stream of messages ended".into(),
            Err(panicked) => format!("bug: a task panicked: {panicked}"),
        },
    };
    tasks.shutdown().await;
    if connection.close_reason().is_none() {
        tracing::warn!(peer = name, "closing the connection: {reason}");
        connection.close(CloseReason::Invalid.code(), reason.as_bytes());
    }
    let mut table = shared.table();
    if table.remove(peer, &connection) {
        shared.outbox.close(peer, &queues);
        shared.homes.news.notify_one();
        // The receiver lives as long as this runtime.
        let _stopping = shared.inputs.send((Input::PeerDown(peer), None));
        tracing::info!(peer = name, "disconnected: {reason}");
    }
}

// -- messages -------------------------------------------------------------------------------------

async fn read_streams(shared: Arc<PeersState>, peer: NodeId, connection: Connection) -> anyhow::Result<()> {
    let mut readers = JoinSet::new();
    loop {
        tokio::select! {
            stream = connection.accept_uni() => {
                readers.spawn(read_stream(shared.clone(), peer, connection.clone(), stream?));
            }
            Some(ended) = readers.join_next() => {
                ended??;
            }
        }
    }
}

async fn read_stream(
    shared: Arc<PeersState>,
    peer: NodeId,
    connection: Connection,
    mut stream: RecvStream,
) -> anyhow::Result<()> {
    match first_byte(&mut stream).await? {
        kind @ (messages::PLAIN | messages::COMPRESSED) => messages::read(&shared, peer, kind, stream).await,
        announce::PRESENCE => announce::hear(&shared, peer, &connection, stream).await,
        MEMBERS => {
            let bytes = frame::read(&mut stream, MEMBERS_BYTES_MAX).await?;
            let members: Vec<Member> = serde_json::from_slice(&bytes).context("invalid member list")?;
            shared.merge_members(&mut shared.table(), &members);
            Ok(())
        }
        kind => {
            refuse_stream(kind, &mut stream);
            Ok(())
        }
    }
}

fn refuse_stream(kind: u8, stream: &mut RecvStream) {
    tracing::warn!(kind, "refused a stream of an unknown kind: the peer may run a later release");
    let _ended = stream.stop(CloseReason::Invalid.code());
}

async fn first_byte(stream: &mut RecvStream) -> anyhow::Result<u8> {
    let mut kind = [0];
    stream.read_exact(&mut kind).await?;
    Ok(kind[0])
}

// -- the member list ------------------------------------------------------------------------------

/// Sends the member list to a peer. If the connection ends first, the next one begins with the
/// list.
pub(super) async fn send_members(connection: Connection, members: Vec<Member>) {
    let bytes = serde_json::to_vec(&members).expect("strings and numbers are serializable");
    let sent = async {
        let mut stream = connection.open_uni().await?;
        let mut out = vec![MEMBERS];
        frame::put(&mut out, &bytes);
        stream.write_all(&out).await?;
        anyhow::Ok(stream.finish()?)
    };
    if let Err(error) = sent.await {
        tracing::debug!("cannot send the member list to a peer: {error}");
    }
}

// -- requests -------------------------------------------------------------------------------------

async fn answer_requests(
    shared: Arc<PeersState>,
    peer: NodeId,
    connection: Connection,
) -> anyhow::Result<()> {
    let (mut answers, first_call) = (JoinSet::new(), Arc::new(Once::new()));
    loop {
        tokio::select! {
            streams = connection.accept_bi() => {
                let (connection, first_call) = (connection.clone(), first_call.clone());
                answers.spawn(answer_request(shared.clone(), peer, connection, first_call, streams?));
            }
            Some(ended) = answers.join_next() => {
                ended??;
            }
        }
    }
}

async fn answer_request(
    shared: Arc<PeersState>,
    peer: NodeId,
    connection: Connection,
    first_call: Arc<Once>,
    (mut send, mut receive): (SendStream, RecvStream),
) -> anyhow::Result<()> {
    // The peer may cancel the request before its first byte, or later. That does not end the
    // connection.
    let Ok(kind) = first_byte(&mut receive).await else { return Ok(()) };
    if matches!(kind, CALL | detour::REQUEST) {
        first_call.call_once(|| connection.set_max_concurrent_bi_streams(REQUESTS_MAX.into()));
    }
    match kind {
        VECTORS => {
            let membership = shared.node.membership();
            // A node that was removed gets no writes.
            let is_behind = membership.is_removed(shared.own) || membership.is_returning();
            let is_filling = shared.is_filling.load(Ordering::Relaxed) || is_behind;
            let is_incomplete = shared.is_incomplete.load(Ordering::Relaxed);
            let bytes =
                vectors::encode(&vectors::told(&shared.node.published().replicas, is_filling, is_incomplete));
            if frame::write(&mut send, &bytes).await.is_ok() {
                let _cancelled = send.finish();
            }
            Ok(())
        }
        trust::REQUEST => {
            let bundle = shared.endpoint.bundles.borrow().clone();
            trust::answer(&connection, &bundle, send).await
        }
        topics::REQUEST => topics::hear(&shared, peer, send, receive).await,
        inspect::REQUEST => inspect::answer(shared, send, receive).await,
        status::REQUEST => {
            status::answer(&shared, send).await;
            Ok(())
        }
        load::REQUEST => {
            load::answer(&shared, send, receive).await;
            Ok(())
        }
        announce::SETTLED => {
            announce::answer(&shared, send, receive).await;
            Ok(())
        }
        detour::REQUEST => {
            detour::pass_on(&shared, send, receive).await;
            Ok(())
        }
        feed::PUBLICATIONS | feed::TOPICS => {
            feed::answer(&shared, kind, send, receive).await;
            Ok(())
        }
        CALL => {
            // The receiver lives as long as the process.
            let _ended = shared.calls.send(tokio::io::join(receive, send));
            Ok(())
        }
        kind => {
            refuse_stream(kind, &mut receive);
            let _cancelled = send.reset(CloseReason::Invalid.code());
            Ok(())
        }
    }
}

/// Asks a peer for the states of its replicas.
pub(in crate::peers) async fn ask_vectors(
    (mut send, mut receive): (SendStream, RecvStream),
) -> anyhow::Result<Vectors> {
    send.write_all(&[VECTORS]).await?;
    let bytes = frame::read(&mut receive, FRAME_BYTES_MAX).await?;
    vectors::decode(&bytes).context("invalid version vectors")
}

/// Begins a call on a new stream.
pub(in crate::peers) async fn open_call(
    (mut send, receive): (SendStream, RecvStream),
) -> anyhow::Result<CallStream> {
    send.write_all(&[CALL]).await?;
    Ok(tokio::io::join(receive, send))
}
