//! Finding peers, connecting to them, and serving a connection.
//!
//! The modules are listed in reading order.

pub(super) mod link;
pub(super) mod dial;
pub(super) mod search;
pub(super) mod roster;
