//! The Redis protocol, RESP2 and RESP3: connections, and the commands that concern only them.
//! Commands on data are collected into jobs, which the service runs.
//!
//! ```text
//! link (bytes) --> connection --> session (MULTI, SELECT, …) --> pipeline --> service
//! ```
//!
//! The modules are listed in reading order: each uses only those above it.

mod server;
mod link;
mod subscriptions;
mod about;
mod session;
mod pipeline;
mod connection;
#[cfg(any(test, fuzzing))]
pub(crate) mod decoders;

pub(crate) use connection::serve;
pub(crate) use server::RedisServer;
