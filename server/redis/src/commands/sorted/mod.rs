//! The commands on sorted sets.

mod replies;
pub(crate) mod combine;
pub(crate) mod ranges;
pub(crate) mod reads;
pub(crate) mod writes;
