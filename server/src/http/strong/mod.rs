//! Requests for strong keys: `/v1/kv/strong.…`, transactions, `/v1/leases` and watches.

mod render;
mod options;
pub(super) mod operation;
pub(super) mod keys;
pub(super) mod list;
pub(super) mod transaction;
pub(super) mod leases;
pub(super) mod watch;
