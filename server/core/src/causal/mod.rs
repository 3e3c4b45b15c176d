//! Causality: what a replica or a client has seen, and the deltas that change it.
//!
//! The modules are listed in reading order.

pub mod version_vector;
pub mod cell;
pub mod lives;
pub mod context;
pub mod delta;
pub mod frontier;
pub mod receipt;
