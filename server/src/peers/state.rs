//! The state that the tasks of the peers' thread share.

use super::call::CallStream;
use super::claim::NameClaim;
use super::hello::Handshake;
use super::presence::HomeSignals;
use super::quic::endpoint::PeerEndpoint;
use super::quic::faults::Cuts;
use super::table::PeerTable;
use crate::disk::data_dir::DataDir;
use crate::metrics::Metrics;
use crate::node::cold::ColdReaders;
use crate::node::handle::NodeHandle;
use crate::node::outbox::Outbox;
use meridian_core::base::id::NodeId;
use meridian_core::node::Input;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{Notify, Semaphore, mpsc, oneshot, watch};

/// State that all tasks of the peers' thread share.
pub(super) struct PeersState {
    pub(super) own: NodeId,
    pub(super) region: String,
    /// True if messages to other regions are compressed.
    pub(super) compresses: bool,
    pub(super) value_bytes_max: usize,
    /// True if this node announces the data nodes that it reaches.
    pub(super) passes_on: bool,
    pub(super) handshake: Handshake,
    pub(super) join: Vec<String>,
    pub(super) fault_names: Option<PathBuf>,
    pub(super) has_new_addresses: Notify,
    /// The result of the table's `claim_answers`, which every call reads.
    pub(super) name_claim: watch::Sender<NameClaim>,
    pub(super) node: NodeHandle,
    /// The threads that fetch the rows of deltas. Clients have others.
    pub(super) cold: ColdReaders,
    pub(super) outbox: Arc<Outbox>,
    pub(super) data_dir: Arc<DataDir>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) endpoint: PeerEndpoint,
    pub(super) cuts: Option<Arc<Cuts>>,
    pub(super) table: Mutex<PeerTable>,
    /// Inputs for the node, in order. The sender with an input is dropped when the driver has it.
    pub(super) inputs: mpsc::UnboundedSender<(Input, Option<oneshot::Sender<()>>)>,
    /// Permits for `RECEIVED_BYTES_MAX` bytes.
    pub(super) memory: Arc<Semaphore>,
    pub(super) is_incomplete: AtomicBool,
    pub(super) is_filling: AtomicBool,
    pub(super) has_met_untagged: AtomicBool,
    pub(super) calls: mpsc::UnboundedSender<CallStream>,
    pub(super) homes: HomeSignals,
    pub(super) on_conflict: Box<dyn Fn() + Send + Sync>,
}

impl PeersState {
    pub(super) fn publish_claim(&self) {
        let claim = self.table().claim_answers.claim();
        self.name_claim.send_if_modified(|known| std::mem::replace(known, claim) != claim);
    }

    pub(super) fn table(&self) -> MutexGuard<'_, PeerTable> {
        // No code that holds the lock can panic in the middle of a change.
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
