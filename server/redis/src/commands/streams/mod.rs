//! The commands on streams.

mod forms;
pub(crate) mod reads;
pub(crate) mod writes;
mod group;
pub(crate) mod groups;
pub(crate) mod deliveries;
pub(crate) mod claims;
pub(crate) mod pending;
pub(crate) mod info;
