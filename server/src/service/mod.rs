//! The service: everything that clients can ask of a node, as typed calls. Rights, routing, levels
//! and sessions exist here, once for all protocols. A protocol only parses and renders.
//!
//! ```text
//! http, peer --> keys, batch, list, watch --> routing --> local (this node)
//!                                                     \-> remote (frames) --> another node's peer
//! ```
//!
//! Calls for strong keys take another way, through `strong` and core to the leader.
//!
//! A call runs on the thread of its connection. A read of one key takes the newest durable
//! snapshot there, a write waits for the node, and reads of many rows run on other threads.
//!
//! The modules are listed in reading order: each uses only those above it. There are two
//! exceptions: `forward::peer` passes the calls of other nodes to all of them, and `state` and
//! `forward` use the queues and caches in `watch` and `homes`.

pub(crate) mod error;
pub(crate) mod reply;
mod needs;
pub(crate) mod request;
mod waiting_jobs;
mod pop_gate;
mod receivers;
mod state;
mod local;
mod levels;
mod rights;
mod sessions;
pub(crate) mod forward;
mod queues;
mod keys;
mod batch_writes;
mod batch_parts;
mod batch;
mod list;
mod census;
mod watch;
pub(crate) mod strong;
mod buckets;
pub(crate) mod deletion;
pub(crate) mod backup;
mod databases;
mod homes;
pub(crate) mod key_news;
pub(crate) mod jobs;
pub(crate) mod waiter;
pub(crate) mod admin;
#[cfg(any(test, fuzzing))]
pub(crate) mod decoders;

pub use state::{Service, ServiceLimits, State};
