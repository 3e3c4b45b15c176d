//! The `JSON.` commands, with paths that name one place.

mod path;
pub(super) mod access;
pub(crate) mod reads;
pub(crate) mod writes;
