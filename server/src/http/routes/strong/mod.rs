//! Requests for strong keys: `/v1/kv/strong.…`, transactions, `/v1/leases` and watches.

mod render;
pub(in crate::http) mod options;
pub(in crate::http) mod operation;
pub(in crate::http) mod keys;
pub(in crate::http) mod list;
pub(super) mod transaction;
pub(in crate::http) mod leases;
pub(in crate::http) mod watch;
