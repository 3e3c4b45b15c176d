//! The commands on lists.

pub(crate) mod ends;
pub(crate) mod places;
pub(crate) mod search;
