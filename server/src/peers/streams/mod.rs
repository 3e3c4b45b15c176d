//! The kinds of streams on a connection, each with both of its ends.
//!
//! The modules are listed in reading order.

pub(super) mod topics;
pub(super) mod messages;
pub(super) mod detour;
pub(super) mod feed;
pub(super) mod announce;
pub(super) mod status;
pub(super) mod inspect;
pub(super) mod load;
pub(super) mod vectors;
