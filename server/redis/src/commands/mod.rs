//! The commands on data. Each gets its keys, and all its words with the name first.

pub(crate) mod arguments;
pub(crate) mod values;
mod elements;
pub(crate) mod bounded;
pub(crate) mod json;
mod content;
pub(crate) mod strings;
pub(crate) mod bits;
pub(crate) mod bitfields;
pub(crate) mod fractions;
pub(crate) mod flush;
pub(crate) mod hashes;
pub(crate) mod sets;
pub(crate) mod sorted;
pub(crate) mod lists;
pub(crate) mod streams;
pub(crate) mod distinct;
pub(crate) mod copies;
pub(crate) mod sort;
pub(crate) mod sizes;
pub(crate) mod keys;
mod cursors;
pub(crate) mod scans;
pub(crate) mod random;
pub(crate) mod others;
