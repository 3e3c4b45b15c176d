//! Watches: the calls that begin them, the readers of the log, and the way of events between nodes.

pub(super) mod pipe;
pub(super) mod tail;
pub(super) mod recent;
mod log_reader;
mod watcher;
pub(super) mod calls;
