//! The calls of backups and restores. A backup has *parts*, each from one snapshot of one node.
//!
//! The modules are listed in reading order: each uses only those above it.

mod lines;
mod snapshots;
mod parts;
mod restore;

pub(crate) use lines::STALL_TIME_MAX;
