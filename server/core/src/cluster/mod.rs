//! The decisions about the cluster: its map, its health, and which node may serve what.
//!
//! The modules are listed in reading order.

pub mod round;
pub mod coordinator;
pub mod health;
pub mod bootstrap;
pub mod room;
pub mod homes;
