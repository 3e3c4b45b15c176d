//! The commands of Redis on Meridian's data. This crate opens no socket and no file: the server
//! lends it a snapshot or a transaction.
//!
//! The modules are listed in reading order: each uses only those above it.

mod float;
pub mod reply;
pub mod output;
pub mod glob;
pub mod lua;
mod inline;
pub mod codec;
pub mod error;
pub mod terms;
pub mod channels;
pub mod events;
pub mod store;
mod rehearsal;
mod call;
mod commands;
pub mod table;
pub mod unsupported;
mod room;
pub mod command;
pub mod blocking;
pub mod heavy;
pub mod job;
pub mod division;
#[cfg(test)]
mod notes;
#[cfg(test)]
mod manual;
