//! The functions of [`Peers`] with which nodes agree on the homes of Redis commands.

use super::Peers;
use super::connect::link;
use super::streams::vectors::Vectors;
use super::streams::{announce, detour};
use super::table::call::CallStream;
use super::table::presence::{Presence, Settlement};
use meridian_core::base::id::NodeId;
use meridian_core::cluster::homes::{Fitness, ReachedNode};
use std::mem;
use std::time::Duration;
use tokio::time::sleep;

/// Time between two checks whether a connection stays.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

impl Peers {
    /// Returns the other data nodes that this node reaches, directly or through one of them.
    pub fn reached(&self) -> Vec<ReachedNode> {
        self.0.table().reached()
    }

    /// Returns the connected nodes and gateways that hear announcements.
    pub fn listeners(&self) -> Vec<NodeId> {
        self.0.table().listeners()
    }

    /// Tells the peers the fitness of this node and of the connected ones, if that has changed.
    pub fn announce(&self, fitness: Fitness) {
        let is_catching_up = self.0.node.membership().readiness().lack().is_some();
        let presence = Presence { fitness, is_catching_up, neighbours: self.0.table().neighbours() };
        self.0.homes.own.send_if_modified(|told| mem::replace(told, presence) != *told);
    }

    /// Sets the knowledge on which this node acts; `None` while older jobs run.
    pub fn settle(&self, settlement: Option<Settlement>) {
        self.0.homes.settlement.send_replace(settlement);
    }

    /// Waits until this node is off, and runs no job.
    pub async fn settled_off(&self) {
        let is_off =
            |settled: &Option<Settlement>| settled.as_ref().is_some_and(|it| it.fitness == Fitness::Off);
        self.0.homes.settlement.subscribe().wait_for(is_off).await.expect("`self` has the sender");
    }

    /// Waits until a peer acts on this fitness of this node, and runs no job that it began before.
    /// Returns the fitness of the peer.
    ///
    /// # Errors
    /// The peer cannot be reached.
    pub async fn settled_at(&self, peer: NodeId, fitness: Fitness) -> anyhow::Result<Fitness> {
        announce::ask(detour::open(&self.0, peer).await?, self.0.own, fitness).await
    }

    /// Asks a reached node for the durable states of its replicas.
    ///
    /// # Errors
    /// The node cannot be reached.
    pub async fn vectors_of_reached(&self, peer: NodeId) -> anyhow::Result<Vectors> {
        let (send, receive) = detour::open(&self.0, peer).await?;
        send.set_priority(announce::PRIORITY)?;
        link::ask_vectors((send, receive)).await
    }

    /// Opens a stream for a call to a reached node.
    ///
    /// # Errors
    /// The node cannot be reached. Nothing was sent then.
    pub async fn open_call_to_reached(&self, peer: NodeId) -> anyhow::Result<CallStream> {
        // A write on a connection that ends has an unknown outcome.
        while self.0.table().may_end(peer) {
            sleep(CHECK_INTERVAL).await;
        }
        link::open_call(detour::open(&self.0, peer).await?).await
    }

    /// Waits until the choice of homes may be outdated.
    pub async fn home_news(&self) {
        self.0.homes.news.notified().await;
    }

    /// Ends the wait of [`Peers::home_news`].
    pub fn doubt_homes(&self) {
        self.0.homes.news.notify_one();
    }
}
