//! Recovery: repairs of replicas from peers, and rebuilds of damaged ones.

pub(super) mod open_repairs;
pub(super) mod rebuild;
pub(super) mod repairs;
pub(super) mod sources;
