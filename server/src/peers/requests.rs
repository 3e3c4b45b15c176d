//! The requests that this node sends to one peer, each on a stream of its own.

use super::Peers;
use super::connect::link;
use super::streams::status::{self, StatusReport};
use super::streams::vectors::Vectors;
use super::streams::{inspect, load};
use crate::load::Sample;
use meridian_core::base::id::NodeId;
use meridian_core::base::name::{Bucket, Key};
use meridian_core::query::inspect::Inspection;
use quinn::Connection;
use std::time::Duration;
use tokio::time::timeout;

impl Peers {
    /// Sends a request to a peer, and waits for the answer.
    async fn ask<T, F: Future<Output = anyhow::Result<T>>>(
        &self,
        peer: NodeId,
        time_max: Duration,
        ask: impl FnOnce(Connection) -> F,
    ) -> Result<T, String> {
        let connection = self.0.table().connection(peer).ok_or("not connected")?;
        match timeout(time_max, ask(connection)).await {
            Ok(answer) => answer.map_err(|error| format!("{error:#}")),
            Err(_) => Err(format!("no answer within {time_max:?}")),
        }
    }

    /// Asks a peer for the durable states of its replicas.
    ///
    /// # Errors
    /// The peer is not connected, or does not answer in time.
    pub async fn vectors(&self, peer: NodeId, time_max: Duration) -> Result<Vectors, String> {
        let ask =
            |connection: Connection| async move { link::ask_vectors(connection.open_bi().await?).await };
        self.ask(peer, time_max, ask).await
    }

    /// Returns the state of this node, as this node sees it.
    pub fn own_status(&self) -> StatusReport {
        status::own(&self.0)
    }

    /// Asks a peer for its state, as the peer sees it.
    ///
    /// # Errors
    /// The peer is not connected, or does not answer in time.
    pub async fn status(&self, peer: NodeId, time_max: Duration) -> Result<StatusReport, String> {
        self.ask(peer, time_max, |connection| async move { status::ask(&connection).await }).await
    }

    /// Asks a peer for the samples of its load that end after a time.
    ///
    /// # Errors
    /// The peer is not connected, or does not answer in time.
    pub(crate) async fn load(
        &self,
        peer: NodeId,
        since_ms: u64,
        time_max: Duration,
    ) -> Result<Vec<Sample>, String> {
        self.ask(peer, time_max, |connection| async move { load::ask(&connection, since_ms).await }).await
    }

    /// Asks a peer for what its replica stores for a key.
    ///
    /// # Errors
    /// The peer is not connected, or does not answer in time.
    pub async fn inspect(
        &self,
        peer: NodeId,
        bucket: &Bucket,
        key: &Key,
        time_max: Duration,
    ) -> Result<Inspection, String> {
        self.ask(peer, time_max, |connection| async move { inspect::ask(&connection, bucket, key).await })
            .await
    }
}
