//! The Redis protocol, RESP2 and RESP3: connections, and the commands that concern only them.
//! Commands on data are collected into jobs, which the service runs.
//!
//! ```text
//! accept --> connection (link: bytes) --> dispatch --> pipeline --> service
//!                                                 \-> session (SELECT, AUTH, …)
//! ```
//!
//! The modules are listed in reading order: each uses only those above it.

mod server;
mod link;
mod subscriptions;
mod about;
mod session;
mod pipeline;
mod dispatch;
mod connection;
mod accept;
#[cfg(any(test, fuzzing))]
pub(crate) mod decoders;

pub(crate) use accept::serve;
pub(crate) use server::RedisServer;
