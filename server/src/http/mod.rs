//! HTTP: connections, their limits, and the API.
//!
//! ```text
//! listener -> connection (stream, slots) -> hyper -> router
//! router -> kv, batch, watch, buckets, cluster, inspect: parse, call the service, render
//! ```
//!
//! Each runtime has one thread. It never writes to the database and never waits for the disk.

mod admin;
mod answer;
mod app;
mod batch;
mod body;
mod buckets;
mod cluster;
mod connection;
#[cfg(any(test, fuzzing))]
mod decoders;
mod consistency;
mod exchange;
mod forwarded;
mod guard;
mod idempotency;
mod inspect;
mod json_fields;
mod json_value;
mod kv;
mod listener;
mod names;
mod operations;
mod parameters;
mod previous;
mod route;
mod router;
mod slots;
mod stream;
mod watch;

pub use admin::with_socket;
pub use app::{App, Limits};
#[cfg(any(test, fuzzing))]
pub(crate) use decoders::DECODERS;
pub use listener::{Listener, connections_allowed, runtime_count};
pub(crate) use names::pointer;
