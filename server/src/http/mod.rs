//! HTTP: connections, their limits, and the API.
//!
//! ```text
//! connection, http2 -> hyper -> router
//! connection -> shortcut: the usual requests for one key
//! router -> kv, batch, watch, strong, buckets, cluster, inspect: parse, call the service, render
//! ```
//!
//! Each runtime has one thread. It never writes to the database and never waits for the disk.

mod admin;
mod admission;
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
mod contents;
mod dashboard;
mod exchange;
mod guard;
mod http2;
mod idempotency;
mod idle;
mod inspect;
mod json_fields;
mod json_value;
mod kv;
mod names;
mod open_requests;
mod openapi;
mod operations;
mod parameters;
mod proxies;
mod route;
mod router;
mod shortcut;
mod strong;
mod tokens;
mod backup;
mod watch;

pub(crate) use admin::serve as serve_admin_socket;
pub use admin::with_socket;
pub(crate) use app::App;
pub use app::Limits;
pub use connection::PROTOCOLS;
pub(crate) use connection::serve;
#[cfg(any(test, fuzzing))]
pub(crate) use decoders::DECODERS;
pub use names::{field, member, pointer};
