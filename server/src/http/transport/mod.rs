//! The connections of HTTP clients: they read requests, pass them to the router, and send the
//! answers.
//!
//! ```text
//! connection, http2, admin -> hyper -> router
//! connection -> shortcut: the usual requests for one key
//! ```

pub(super) mod admin;
pub(super) mod connection;
mod http2;
pub(super) mod idle;
mod open_requests;
mod shortcut;

#[cfg(any(test, fuzzing))]
pub(super) use shortcut::check_head;
