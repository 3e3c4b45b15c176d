//! A Meridian node: HTTP, peers and storage around the core, which makes all decisions.
//!
//! ```text
//!   http --> service --> driver (runs the core) --> committer (syncs, publishes) --> service
//!               \--reads--> published snapshot <--/
//! ```
//!
//! The modules are listed in reading order: each uses only those above it.

// -- for tests and fuzzers ------------------------------------------------------------------------
#[cfg(any(test, fuzzing))]
pub mod decoder;
mod planted;

// -- storage --------------------------------------------------------------------------------------
mod file_limit;
pub mod disk;

// -- the node -------------------------------------------------------------------------------------
pub mod load;
pub mod metrics;
pub mod node;

// -- peers ----------------------------------------------------------------------------------------
pub mod identity;
pub mod peers;

// -- clients --------------------------------------------------------------------------------------
pub mod token;
pub mod saved;
pub mod auth;
pub mod net;
pub mod service;
pub mod http;
pub mod resp;

// -- the process ----------------------------------------------------------------------------------
pub mod config;
pub mod bootstrap;
pub mod run;

// -- all decoders ---------------------------------------------------------------------------------
#[cfg(any(test, fuzzing))]
pub mod decoders;
