//! HTTP: connections, their limits, and the API.
//!
//! ```text
//! transport -> router -> kv, batch, watch, strong, buckets, cluster, inspect: parse, call the service, render
//! ```
//!
//! Each runtime has one thread. It never writes to the database and never waits for the disk.

mod admission;
mod answer;
mod app;
mod batch;
mod body;
mod buckets;
mod cluster;
#[cfg(any(test, fuzzing))]
mod decoders;
mod consistency;
mod contents;
mod dashboard;
mod exchange;
mod guard;
mod idempotency;
mod inspect;
mod json_fields;
mod json_value;
mod kv;
mod names;
mod openapi;
mod operations;
mod parameters;
mod proxies;
mod route;
mod router;
mod transport;
mod strong;
mod tokens;
mod backup;
mod watch;

pub(crate) use app::App;
pub use app::Limits;
#[cfg(any(test, fuzzing))]
pub(crate) use decoders::DECODERS;
pub use names::{field, member, pointer};
pub(crate) use transport::admin::serve as serve_admin_socket;
pub use transport::admin::with_socket;
pub use transport::connection::PROTOCOLS;
pub(crate) use transport::connection::serve;
