//! The commands on streams.

mod forms;
pub(crate) mod reads;
pub(crate) mod info;
pub(crate) mod writes;
