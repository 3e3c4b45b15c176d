//! The measurements beside the chaos run. Each starts its own nodes, and has a subcommand.
//!
//! - [`levels`]: how long requests take at each consistency level;
//! - [`lag`]: replication over long, lossy and narrow links;
//! - [`regions`]: the traffic and the delay between regions of several nodes;
//! - [`fill`]: the rates of catching up, joining and moving;
//! - [`failover`]: strong keys after a fault of their leader;
//! - [`shop`]: queues, locks, stock and documents across regions;
//! - [`soak`]: memory, files, disk and latency in an hour of steady load.

pub mod failover;
pub mod fill;
pub mod lag;
pub mod levels;
pub mod regions;
mod requests;
pub mod shop;
pub mod soak;
