//! The state that the tasks of the peers' thread share.

use super::PeerTable;
use super::call::CallStream;
use super::claim::NameClaim;
use super::hello::Handshake;
use super::presence::HomeSignals;
use crate::disk::data_dir::DataDir;
use crate::metrics::Metrics;
use crate::node::cold::ColdReaders;
use crate::node::handle::NodeHandle;
use crate::node::outbox::Outbox;
use crate::peers::quic::endpoint::PeerEndpoint;
use crate::peers::quic::faults::Cuts;
use meridian_core::base::id::NodeId;
use meridian_core::node::Input;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{Notify, Semaphore, mpsc, oneshot, watch};

/// State that all tasks of the peers' thread share.
pub(in crate::peers) struct PeersState {
    pub(in crate::peers) own: NodeId,
    pub(in crate::peers) region: String,
    /// True if messages to other regions are compressed.
    pub(in crate::peers) compresses: bool,
    pub(in crate::peers) value_bytes_max: usize,
    /// True if this node announces the data nodes that it reaches.
    pub(in crate::peers) passes_on: bool,
    pub(in crate::peers) handshake: Handshake,
    pub(in crate::peers) join: Vec<String>,
    pub(in crate::peers) fault_names: Option<PathBuf>,
    pub(in crate::peers) has_new_addresses: Notify,
    /// Notified when the member list differs from its file.
    pub(in crate::peers) has_new_members: Notify,
    /// The result of the table's `claim_answers`, which every call reads.
    pub(in crate::peers) name_claim: watch::Sender<NameClaim>,
    pub(in crate::peers) node: NodeHandle,
    /// The threads that fetch the rows of deltas. Clients have others.
    pub(in crate::peers) cold: ColdReaders,
    pub(in crate::peers) outbox: Arc<Outbox>,
    pub(in crate::peers) data_dir: Arc<DataDir>,
    pub(in crate::peers) metrics: Arc<Metrics>,
    pub(in crate::peers) endpoint: PeerEndpoint,
    pub(in crate::peers) cuts: Option<Arc<Cuts>>,
    pub(in crate::peers) table: Mutex<PeerTable>,
    /// Inputs for the node, in order. The sender with an input is dropped when the driver has it.
    pub(in crate::peers) inputs: mpsc::UnboundedSender<(Input, Option<oneshot::Sender<()>>)>,
    /// Permits for `RECEIVED_BYTES_MAX` bytes.
    pub(in crate::peers) memory: Arc<Semaphore>,
    pub(in crate::peers) is_incomplete: AtomicBool,
    pub(in crate::peers) is_filling: AtomicBool,
    pub(in crate::peers) has_met_untagged: AtomicBool,
    pub(in crate::peers) calls: mpsc::UnboundedSender<CallStream>,
    pub(in crate::peers) homes: HomeSignals,
    pub(in crate::peers) on_conflict: Box<dyn Fn() + Send + Sync>,
}

impl PeersState {
    pub(in crate::peers) fn publish_claim(&self) {
        let claim = self.table().claim_answers.claim();
        self.name_claim.send_if_modified(|known| std::mem::replace(known, claim) != claim);
    }

    pub(in crate::peers) fn table(&self) -> MutexGuard<'_, PeerTable> {
        // No code that holds the lock can panic in the middle of a change.
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
