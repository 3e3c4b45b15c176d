//! Replication: deltas go to peers, and polls and pulls fetch what is missing.

pub(super) mod freshness;
pub(super) mod window;
pub(super) mod catch_up;
pub(super) mod pulls;
pub(super) mod polled_peer;
pub(super) mod polls;
pub(super) mod relay;
pub(super) mod messages;
