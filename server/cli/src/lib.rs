//! The commands of `meridian` that are clients of a node, or that start a cluster on this machine.
//!
//! They are a crate of their own because no node runs them, and a change to them compiles no part
//! of the server again.

use meridian_server::saved::{elements, line, saved_stream};
use meridian_server::{auth, config, disk, http, identity};

mod signals;
pub mod dev;
pub mod cli;
