//! The Redis protocol, RESP2 and RESP3: connections, and the commands that concern only them.
//! Commands on data are collected into jobs, which the service runs.
//!
//! ```text
//! accept --> requests (link: bytes) --> dispatch --> pipeline --> connection --> service
//!                |                              \-> answers, session (SELECT, AUTH, INFO, …)
//!                \-> tally --> metrics, logs, stats, slowlog
//! service --> news --> channels --> subscriptions
//!                  \-> tracked --> tracking
//! ```
//!
//! The modules are listed in reading order: each uses only those above it.

mod subcommands;
mod stats;
mod clients;
mod slowlog;
mod keyspace;
mod barrier;
mod tracked;
mod tracking;
mod news;
mod server;
mod holdings;
mod link;
mod subscriptions;
mod info;
mod about;
mod scripts;
mod session;
mod tally;
mod pipeline;
mod dispatch;
mod blocking;
mod connection;
mod answers;
mod requests;
mod accept;
#[cfg(any(test, fuzzing))]
pub(crate) mod decoders;

pub(crate) use accept::serve;
pub(crate) use server::RedisServer;
