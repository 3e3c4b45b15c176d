//! Strong keys, leases and queues. Core takes each call to the leader, so every node handles calls
//! alike. Only stale reads and watches need a copy, and go to a data node if this one has none.
//!
//! The modules are listed in reading order: each uses only those above it.

mod errors;
mod calls;
mod copy;
mod watcher;
mod watch;

pub(crate) use calls::{StrongOptions, StrongServed};
