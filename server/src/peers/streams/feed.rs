//! Publications of a data node that is reached only through a third node.
//!
//! The node with the subscribers opens two streams on a [`detour`], each with its own id first. On
//! one it gets the publications. On the other it tells its subscriptions, as it would to a peer.

use super::{detour, messages, topics};
use crate::node::outbox::{Lane, Queues};
use crate::peers::quic::frame;
use crate::peers::table::state::PeersState;
use anyhow::ensure;
use meridian_core::base::codec::Encode as _;
use meridian_core::base::id::NodeId;
use meridian_core::message::Message;
use meridian_core::node::Input;
use quinn::{RecvStream, SendStream};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// The first byte of the stream of publications.
pub(in crate::peers) const PUBLICATIONS: u8 = 21;
/// The first byte of the stream of subscriptions.
pub(in crate::peers) const TOPICS: u8 = 22;
/// Time between two looks at the nodes that are not connected.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// The queues of a node that is not connected. A connection to that node replaces them.
struct DistantQueues<'a> {
    shared: &'a PeersState,
    node: NodeId,
    queues: Arc<Queues>,
}

/// Follows each data node for as long as only a third node reaches it.
pub(in crate::peers) async fn supervise(shared: Arc<PeersState>) {
    let mut followed = BTreeMap::<NodeId, JoinHandle<()>>::new();
    loop {
        sleep(LOOK_INTERVAL).await;
        let distant: Vec<NodeId> = {
            let table = shared.table();
            table.reached().iter().map(|node| node.id).filter(|id| table.connection(*id).is_none()).collect()
        };
        let ended = followed.extract_if(.., |node, task| task.is_finished() || !distant.contains(node));
        ended.for_each(|(_, task)| task.abort());
        for node in distant {
            followed.entry(node).or_insert_with(|| {
                let shared = shared.clone();
                tokio::spawn(async move { log_end(follow(&shared, node).await) })
            });
        }
    }
}

/// Serves one of the two streams until it ends.
pub(in crate::peers) async fn answer(
    shared: &PeersState,
    kind: u8,
    send: SendStream,
    mut receive: RecvStream,
) {
    let cancelled = send.stopped();
    let served = async {
        let node = NodeId(receive.read_u128().await?);
        ensure!(shared.table().connection(node).is_none(), "the node is connected");
        match kind {
            TOPICS => topics::hear(shared, node, send, receive).await,
            _ => send_publications(shared, node, send).await,
        }
    };
    tokio::select! {
        ended = served => log_end(ended),
        _ = cancelled => {}
    }
}

/// Gets the publications of a node, from the first subscription on.
async fn follow(shared: &PeersState, node: NodeId) -> anyhow::Result<()> {
    let open = async |kind: u8| {
        let (mut send, receive) = detour::open(shared, node).await?;
        send.write_all(&[&[kind][..], &shared.own.0.to_be_bytes()].concat()).await?;
        anyhow::Ok((send, receive))
    };
    let sender = shared.node.channels().sender(node);
    let first = sender.next().await;
    let (_, mut publications) = open(PUBLICATIONS).await?;
    publications.read_u8().await?;
    let subscriptions = open(TOPICS).await?;
    tokio::select! {
        ended = topics::tell_on(subscriptions, &sender, first) => ended,
        ended = messages::read(shared, node, messages::PLAIN, publications) => ended,
    }
}

/// Confirms with one byte that publications will be sent, and sends them.
async fn send_publications(shared: &PeersState, node: NodeId, mut send: SendStream) -> anyhow::Result<()> {
    let distant = DistantQueues { shared, node, queues: shared.outbox.open(node) };
    let _dropped = distant.forget().await;
    send.write_u8(1).await?;
    loop {
        for message in distant.queues.of(Lane::Fresh).take().await {
            if matches!(message, Message::Channel(_)) {
                frame::write(&mut send, &message.to_bytes()).await?;
            }
        }
    }
}

fn log_end(ended: anyhow::Result<()>) {
    if let Err(error) = ended {
        tracing::debug!("no more publications through a third node: {error:#}");
    }
}

impl DistantQueues<'_> {
    /// Lets core forget what it has sent to the node, as at the end of a connection. The result
    /// ends when the driver has the input.
    fn forget(&self) -> oneshot::Receiver<()> {
        let (taken, is_taken) = oneshot::channel();
        // The receiver lives as long as this runtime.
        let _stopping = self.shared.inputs.send((Input::PeerDown(self.node), Some(taken)));
        is_taken
    }
}

impl Drop for DistantQueues<'_> {
    fn drop(&mut self) {
        if self.shared.outbox.close(self.node, &self.queues) {
            drop(self.forget());
        }
    }
}
