//! The streams on which data nodes and witnesses announce their [`Presence`], and ask if a peer
//! acts on it.

use crate::peers::quic::frame;
use crate::peers::table::presence::{Presence, Settlement};
use crate::peers::table::state::PeersState;
use anyhow::Context as _;
use meridian_core::base::codec::Encode as _;
use meridian_core::base::id::NodeId;
use meridian_core::cluster::homes::Fitness;
use quinn::{Connection, RecvStream, SendStream};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::sleep;

/// The first byte of the stream of announcements.
pub(in crate::peers) const PRESENCE: u8 = 16;
/// The first byte of a question whether the peer acts on an announcement.
pub(in crate::peers) const SETTLED: u8 = 19;
/// QUIC's priority of both: that of polls, because clients may wait for them.
pub(in crate::peers) const PRIORITY: i32 = 1;
/// Maximum bytes of an announcement. A longer one ends the connection.
const PRESENCE_BYTES_MAX: usize = 64 << 10;
/// Minimum time between two announcements. Many nodes that start together share them.
const PAUSE: Duration = Duration::from_millis(50);

/// Announces this node to a peer until the connection ends.
pub(in crate::peers) async fn tell(shared: Arc<PeersState>, connection: Connection) -> anyhow::Result<()> {
    let mut own = shared.homes.own.subscribe();
    let mut send = connection.open_uni().await?;
    send.set_priority(PRIORITY)?;
    send.write_all(&[PRESENCE]).await?;
    loop {
        let bytes = own.borrow_and_update().to_bytes();
        frame::write(&mut send, &bytes).await?;
        sleep(PAUSE).await;
        own.changed().await?;
    }
}

/// Records the announcements of a peer until the stream ends.
pub(in crate::peers) async fn hear(
    shared: &PeersState,
    peer: NodeId,
    connection: &Connection,
    mut receive: RecvStream,
) -> anyhow::Result<()> {
    while let Some(length) = frame::read_length(&mut receive, PRESENCE_BYTES_MAX).await? {
        let bytes = frame::read_body(&mut receive, length).await?;
        let presence = Presence::from_bytes(&bytes).context("invalid presence")?;
        shared.table().record_presence(peer, connection, presence);
        shared.homes.news.notify_one();
    }
    Ok(())
}

/// Waits until the node at the other end acts on this fitness of the node `own`. Returns the
/// fitness with which it does so.
pub(in crate::peers) async fn ask(
    (mut send, mut receive): (SendStream, RecvStream),
    own: NodeId,
    fitness: Fitness,
) -> anyhow::Result<Fitness> {
    send.set_priority(PRIORITY)?;
    send.write_all(&[&[SETTLED][..], &own.0.to_be_bytes(), &[fitness as u8]].concat()).await?;
    Ok(Fitness::from_byte(receive.read_u8().await?)?)
}

/// Answers the question of [`ask`], unless it is cancelled first.
pub(in crate::peers) async fn answer(shared: &PeersState, mut send: SendStream, mut receive: RecvStream) {
    let cancelled = send.stopped();
    let answered = async {
        let node = NodeId(receive.read_u128().await?);
        let fitness = Fitness::from_byte(receive.read_u8().await?)?;
        let knows = |settled: &Option<Settlement>| settled.as_ref().is_some_and(|it| it.knows(node, fitness));
        let mut settlement = shared.homes.settlement.subscribe();
        let own = settlement.wait_for(knows).await?.as_ref().map(|settled| settled.fitness);
        send.set_priority(PRIORITY)?;
        anyhow::Ok(send.write_u8(own.expect("the node has settled") as u8).await?)
    };
    let answered = tokio::select! {
        answered = answered => answered,
        _ = cancelled => Ok(()),
    };
    if let Err(error) = answered {
        tracing::debug!("cannot answer a question about the home: {error}");
    }
}
