//! The part of this node in the choice of Redis homes. Core ranks the nodes; these modules gather
//! the facts, publish the choice, and wait while the role moves.

pub(super) mod view;
mod handover;
mod keeper;
